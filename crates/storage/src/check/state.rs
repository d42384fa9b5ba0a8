//! Checks the current state, and the nodes of its tries.

use std::sync::Arc;

use alloy_primitives::{B256, keccak256};
use alloy_trie::{
    EMPTY_ROOT_HASH, HashBuilder, KECCAK_EMPTY, Nibbles, TrieAccount,
    nodes::{RlpNode, TrieNode},
};
use redb::{ReadableTable, ReadableTableMetadata};
use warpline_trie::TrieKey;

use super::{CheckError, CheckReport, check_count};
use crate::{
    StateView, StorageError, StoredAccount, View, codec,
    tables::{node_key, slot_key},
};

impl View {
    pub(super) fn check_state(&self, report: &mut CheckReport) -> Result<(), CheckError> {
        let mut builder = HashBuilder::default();
        for entry in self.accounts.iter()? {
            let (key, stored) = entry?;
            let key = B256::from(*key.value());
            let stored = StoredAccount::decode(stored.value())
                .map_err(|error| StorageError::damaged("accounts", key.as_slice(), error))?;
            let (expected, found) = (stored.storage_root, self.root_of_slots(key, report)?);
            if expected != found {
                return Err(CheckError::StorageRoot { account: key, expected, found });
            }
            let account = stored.account;
            self.check_code(account.code_hash)?;
            let (nonce, balance) = (account.nonce, account.balance);
            let leaf = TrieAccount::new(nonce, balance, expected, account.code_hash);
            builder.add_leaf(Nibbles::unpack(key), &alloy_rlp::encode(leaf));
            report.accounts += 1;
        }
        check_count("slots", report.slots, self.slots.len()?)?;
        let (expected, found) = (self.head().header.state_root, builder.root());
        if expected == found { Ok(()) } else { Err(CheckError::StateRoot { expected, found }) }
    }

    /// Computes the storage root of an account from its slots.
    fn root_of_slots(&self, account: B256, report: &mut CheckReport) -> Result<B256, CheckError> {
        let mut builder = HashBuilder::default();
        let first = slot_key(account, B256::ZERO);
        let last = slot_key(account, B256::repeat_byte(0xff));
        for entry in self.slots.range::<&[u8; 64]>(&first..=&last)? {
            let (key, value) = entry?;
            let value = codec::decode_slot(value.value())
                .map_err(|error| StorageError::damaged("slots", key.value(), error))?;
            let slot = Nibbles::unpack(&key.value()[32..]);
            builder.add_leaf(slot, alloy_rlp::encode_fixed_size(&value).as_ref());
            report.slots += 1;
        }
        Ok(builder.root())
    }

    fn check_code(&self, hash: B256) -> Result<(), CheckError> {
        if hash == KECCAK_EMPTY {
            return Ok(());
        }
        let code = self.codes.get(&hash.0)?;
        let code = code.ok_or_else(|| StorageError::missing("codes", hash.as_slice()))?;
        let is_intact = keccak256(code.value()) == hash;
        is_intact.then_some(()).ok_or(CheckError::Code { hash })
    }

    /// Checks that the stored nodes are exactly those that are reachable from the root.
    pub(super) fn check_nodes(
        self: &Arc<Self>,
        report: &mut CheckReport,
    ) -> Result<(), CheckError> {
        let state = self.state();
        let mut walk = Walk { state: &state, nodes: 0 };
        walk.trie(TrieKey::Accounts, state.root())?;
        for entry in self.accounts.iter()? {
            let (key, stored) = entry?;
            let key = B256::from(*key.value());
            let stored = StoredAccount::decode(stored.value())
                .map_err(|error| StorageError::damaged("accounts", key.as_slice(), error))?;
            walk.trie(TrieKey::Storage(key), stored.storage_root)?;
        }
        report.nodes = walk.nodes;
        check_count("nodes", walk.nodes, self.nodes.len()?)
    }
}

/// Visits all stored nodes from the root.
struct Walk<'s> {
    state: &'s StateView,
    nodes: u64,
}

impl Walk<'_> {
    fn trie(&mut self, trie: TrieKey, root: B256) -> Result<(), CheckError> {
        if root == EMPTY_ROOT_HASH {
            return Ok(());
        }
        self.node(trie, Nibbles::default(), root)
    }

    /// Checks the node at `path`, and all stored nodes below it. The hash of a node that is not stored
    /// already proves the accounts or slots from which it was made.
    fn node(&mut self, trie: TrieKey, path: Nibbles, expected: B256) -> Result<(), CheckError> {
        let stored = self.state.stored_node(trie, &path)?;
        let is_stored = stored.is_some();
        let rlp = match stored {
            Some(rlp) => rlp,
            None => self.state.node_above(trie, &path)?.unwrap_or_default().to_vec(),
        };
        let found = keccak256(&rlp);
        if found != expected {
            let path = path.iter().filter_map(|nibble| char::from_digit(nibble.into(), 16));
            let path = path.collect::<String>().into();
            return Err(CheckError::Node { path, expected, found });
        }
        if !is_stored && !self.stores_nodes_below(trie, &path)? {
            return Ok(());
        }
        self.nodes += u64::from(is_stored);
        self.children(trie, path, &rlp)
    }

    /// Nodes from schema 1 can outlast the node above them.
    fn stores_nodes_below(&self, trie: TrieKey, path: &Nibbles) -> Result<bool, CheckError> {
        let key = node_key(trie, path);
        // The last byte of the key is larger than every nibble.
        let below = &key[..key.len() - 1]..&key[..];
        Ok(self.state.view().nodes.range::<&[u8]>(below)?.next().transpose()?.is_some())
    }

    /// Checks the children of a node. Small children are embedded in `rlp` instead of being stored.
    fn children(&mut self, trie: TrieKey, path: Nibbles, rlp: &[u8]) -> Result<(), CheckError> {
        let node = alloy_rlp::decode_exact::<TrieNode>(rlp)
            .map_err(|error| StorageError::damaged("nodes", &path.to_vec(), error))?;
        match node {
            TrieNode::Leaf(_) | TrieNode::EmptyRoot => Ok(()),
            TrieNode::Extension(node) => self.child(trie, path.join(&node.key), &node.child),
            TrieNode::Branch(node) => {
                for (nibble, child) in node.as_ref().children() {
                    if let Some(child) = child {
                        self.child(trie, path.join(&Nibbles::from_nibbles([nibble])), child)?;
                    }
                }
                Ok(())
            }
        }
    }

    fn child(&mut self, trie: TrieKey, path: Nibbles, child: &RlpNode) -> Result<(), CheckError> {
        match child.as_hash() {
            Some(hash) => self.node(trie, path, hash),
            None => self.children(trie, path, child.as_slice()),
        }
    }
}
