//! Proofs of accounts and slots in the form of `eth_getProof` (EIP-1186).

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_trie::{Nibbles, TrieAccount};
use warpline_primitives::Account;

use crate::{
    TrieError,
    leaf::decode_leaf,
    node::{Link, Node},
    walk::Walk,
};

/// An account with some of its slots, and the nodes that prove them against the state root.
///
/// A proof lists the RLP of all nodes on the path to a key, the root first. Nodes of less than 32
/// bytes are embedded in their parents and not listed.
///
/// The same nodes prove that a key is absent: the path ends at a branch without that child, or at a
/// leaf or extension of other keys. For an empty trie the list is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountProof {
    /// The account's address.
    pub address: Address,
    /// The account, or `None` if the nodes prove that it does not exist.
    pub account: Option<Account>,
    /// The storage root; the root of an empty trie if the account does not exist.
    pub storage_root: B256,
    /// The nodes of the account trie.
    pub nodes: Vec<Bytes>,
    /// The requested slots, in the order of the request.
    pub slots: Vec<SlotProof>,
}

/// The value of a storage slot, and the nodes that prove it against the
/// [`storage_root`](AccountProof::storage_root).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotProof {
    /// The slot.
    pub slot: U256,
    /// The slot's value; zero if the nodes prove that the slot is absent.
    pub value: U256,
    /// The nodes of the storage trie.
    pub nodes: Vec<Bytes>,
}

/// The value of a key, if it exists, and the nodes that prove it.
type Proven = (Option<Box<[u8]>>, Vec<Bytes>);

impl Walk<'_> {
    /// Proves the account with the hashed address `key`. `root` must have an encoding.
    pub(crate) fn prove_account(
        &self,
        root: &Link,
        key: B256,
    ) -> Result<(Option<TrieAccount>, Vec<Bytes>), TrieError> {
        let (value, nodes) = self.prove(root, key)?;
        let leaf = value.map(|value| decode_leaf(&value, self.trie, key)).transpose()?;
        Ok((leaf, nodes))
    }

    /// Proves the value of the hashed slot `key`. `root` must have an encoding.
    pub(crate) fn prove_slot(
        &self,
        root: &Link,
        key: B256,
    ) -> Result<(U256, Vec<Bytes>), TrieError> {
        let (value, nodes) = self.prove(root, key)?;
        let value = value.map(|value| decode_leaf(&value, self.trie, key)).transpose()?;
        Ok((value.unwrap_or_default(), nodes))
    }

    fn prove(&self, root: &Link, key: B256) -> Result<Proven, TrieError> {
        let mut nodes = Vec::new();
        let mut list = |link: &Link, node: &Node| {
            let embedded = matches!(link, Link::Node(loaded) if !loaded.has_hash());
            if nodes.is_empty() || !embedded {
                let mut rlp = Vec::new();
                node.encode(&mut rlp);
                nodes.push(Bytes::from(rlp));
            }
        };
        let value =
            self.get(root, &Nibbles::unpack(key), Some(&mut list), |value| Box::from(value))?;
        Ok((value, nodes))
    }
}
