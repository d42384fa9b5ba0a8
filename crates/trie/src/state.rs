//! The tries of a state: the account trie, and a storage trie for each account that has storage.

use std::sync::Arc;

use alloy_primitives::{Address, B256, Bytes, U256, map::B256Map};
use alloy_trie::{Nibbles, TrieAccount};
use rayon::prelude::*;
use warpline_crypto::keccak256;
use warpline_primitives::Account;

use crate::{
    AccountProof, NodeSource, SlotProof, StorageUpdates, TrieError, TrieId, TrieKey, TrieUpdates,
    commit::Uncommitted,
    leaf::{account_leaf, decode_leaf, storage_leaf},
    node::Link,
    source::Source,
    update,
    walk::{MIN_PARALLEL_KEYS, Walk},
    witness::Nodes,
};

mod apply;
mod cache;
mod keys;
mod nodes;

/// The state of a chain after one block, as a trie.
///
/// The trie contains the complete state, the part that a witness proves, or the nodes that it has
/// loaded from a database.
///
/// Reads take `&self` and no lock, so any number of threads can read at once. Clones share their
/// nodes: a clone is cheap, and a change copies only the nodes on the path to the changed keys.
///
/// # Threads
/// Large changes run in parallel on the caller's current rayon pool, or on the global pool if there
/// is none. Choose another pool with `rayon::ThreadPool::install`. Results do not depend on the
/// number of threads.
///
/// A job of a rayon pool must call [`set_parallel(false)`](Self::set_parallel) first if other jobs
/// of that pool wait for it. While a thread waits in rayon it may start any other job of the pool.
/// If it starts a job that waits for the caller, both wait forever.
#[derive(Clone, Debug, Default)]
pub struct StateTrie {
    accounts: Link,
    uncommitted: Uncommitted,
    /// Approximate number of accounts that changed since the last call of `root`.
    unhashed: usize,
    /// Storage tries with loaded or changed nodes, by hashed address. The roots of all other
    /// storage tries are in the leaves of their accounts.
    storages: B256Map<Storage>,
    /// Hashed addresses of the storage tries with uncommitted changes.
    changed: Vec<B256>,
    source: Source,
    sequential: bool,
    /// Number of calls of `shrink`.
    generation: u64,
    /// Number of calls of `commit`.
    commits: u32,
}

/// The storage trie of one account.
#[derive(Clone, Debug, Default)]
struct Storage {
    /// Always has an encoding, except while changes are applied.
    root: Link,
    uncommitted: Uncommitted,
    /// The generation of the last change or prefetch.
    used: u64,
}

/// What a state has about one address. Reading its slots through [`StateTrie::storage_of`] needs no further walk
/// through the trie of the accounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AccountLeaf {
    /// The address.
    pub address: Address,
    /// The account, or `None` if it does not exist.
    pub account: Option<Account>,
    /// The storage root; the root of an empty trie if the account does not exist.
    pub storage_root: B256,
    /// The hash of the address.
    key: B256,
}

/// An account with its storage. All keys are hashed.
pub(crate) struct HashedAccount {
    pub(crate) key: B256,
    pub(crate) account: Account,
    pub(crate) slots: Vec<(B256, U256)>,
}

impl StateTrie {
    /// Builds the trie of a complete state from all accounts with their storage slots.
    ///
    /// Slots with the value zero are skipped; empty accounts are kept. The first
    /// [`commit`](Self::commit) lists all nodes as new.
    pub fn from_accounts<S>(accounts: impl IntoIterator<Item = (Address, Account, S)>) -> Self
    where
        S: IntoIterator<Item = (U256, U256)>,
    {
        Self::from_hashed(accounts.into_iter().map(|(address, account, slots)| {
            let slots = slots.into_iter().filter(|(_, value)| !value.is_zero());
            let slots = slots.map(|(slot, value)| (hash_slot(slot), value)).collect();
            HashedAccount { key: keccak256(address), account, slots }
        }))
    }

    pub(crate) fn from_hashed(accounts: impl Iterator<Item = HashedAccount>) -> Self {
        let mut trie = Self::default();
        let leaves = accounts.map(|HashedAccount { key, account, slots }| {
            let weight = slots.len();
            let slots = slots.into_iter().map(|(slot, value)| (slot, storage_leaf(value)));
            let mut root = update::build(slots.collect(), 0);
            let storage_root = root.hash(weight);
            if root.is_empty() {
                trie.storages.remove(&key);
            } else {
                let uncommitted = Uncommitted { changed: true, weight, ..Uncommitted::default() };
                trie.storages.insert(key, Storage { root, uncommitted, used: 0 });
                trie.changed.push(key);
            }
            (key, account_leaf(&account, storage_root))
        });
        let leaves: Vec<_> = leaves.collect();
        trie.unhashed = leaves.len();
        trie.uncommitted.weight = leaves.len();
        trie.accounts = update::build(leaves, 0);
        trie
    }

    /// The part of a state that a witness proves.
    ///
    /// `nodes` are RLP-encoded nodes of the account trie and of storage tries, in any order. Nodes
    /// may be missing, even the root: an operation that needs a missing node then fails with
    /// [`TrieError::MissingNode`]. Unneeded nodes are ignored. Bytes that do not encode a node are
    /// an error only when an operation needs them.
    ///
    /// # Errors
    /// [`TrieError::MalformedNode`] if `state_root` is the hash of bytes that do not encode a node.
    pub fn from_witness(
        state_root: B256,
        nodes: impl IntoIterator<Item = Bytes>,
    ) -> Result<Self, TrieError> {
        Self::from_nodes(state_root, Nodes::new(nodes))
    }

    /// As [`from_witness`](Self::from_witness), but the [threads](Self#threads) share the work.
    ///
    /// # Errors
    /// As [`from_witness`](Self::from_witness).
    pub fn from_witness_in_parallel(state_root: B256, nodes: &[Bytes]) -> Result<Self, TrieError> {
        Self::from_nodes(state_root, Nodes::in_parallel(nodes))
    }

    fn from_nodes(state_root: B256, nodes: Nodes) -> Result<Self, TrieError> {
        let accounts = Link::root(state_root);
        if !accounts.is_empty() {
            nodes.get(state_root)?;
        }
        Ok(Self { accounts, source: Source::Witness(nodes), ..Self::default() })
    }

    /// Opens the state with root `state_root` in a database.
    ///
    /// The trie reads nodes on demand. [`apply`](Self::apply) and [`prefetch`](Self::prefetch) keep
    /// the nodes in memory, reads through `&self` do not.
    pub fn from_source(state_root: B256, source: Arc<dyn NodeSource>) -> Self {
        let accounts = Link::root(state_root);
        Self { accounts, source: Source::Database(source), ..Self::default() }
    }

    /// Replaces the database, for example by a newer read transaction.
    ///
    /// The state of `source` must not be newer than the trie. It must not be older than the trie was
    /// when it was opened or last [shrunk](Self::shrink).
    pub fn set_source(&mut self, source: Arc<dyn NodeSource>) {
        self.source = Source::Database(source);
    }

    /// Allows or forbids parallel work on the current rayon pool. It is allowed by default.
    pub const fn set_parallel(&mut self, parallel: bool) {
        self.sequential = !parallel;
    }

    /// The account at `address`, or `None` if the trie proves that it does not exist.
    ///
    /// # Errors
    /// - [`TrieError::MissingNode`] if the witness or database lacks a node on the path.
    /// - [`TrieError::Source`] if the database cannot read a node.
    /// - Another [`TrieError`] if the nodes are damaged or malformed.
    pub fn account(&self, address: Address) -> Result<Option<Account>, TrieError> {
        Ok(self.account_leaf(address)?.account)
    }

    /// The account at `address` with its storage root.
    ///
    /// # Errors
    /// As [`account`](Self::account).
    pub fn account_leaf(&self, address: Address) -> Result<AccountLeaf, TrieError> {
        let key = keccak256(address);
        let leaf = self.leaf(key)?;
        let (account, storage_root) =
            (leaf.as_ref().map(account_of), leaf.unwrap_or_default().storage_root);
        Ok(AccountLeaf { address, account, storage_root, key })
    }

    /// The value of `slot` in the storage of `address`; zero if the trie proves that the slot or
    /// the account does not exist.
    ///
    /// # Errors
    /// As [`account`](Self::account), for the account trie or the storage trie.
    pub fn storage(&self, address: Address, slot: U256) -> Result<U256, TrieError> {
        let key = keccak256(address);
        if let Some(storage) = self.storages.get(&key) {
            return Self::slot_below(&storage.root, self.storage_walk(address, key), slot);
        }
        let root = Link::root(self.leaf(key)?.unwrap_or_default().storage_root);
        Self::slot_below(&root, self.storage_walk(address, key), slot)
    }

    /// As [`storage`](Self::storage). The trie must not have changed since it has returned `leaf`.
    ///
    /// # Errors
    /// As [`account`](Self::account), for the storage trie.
    pub fn storage_of(&self, leaf: &AccountLeaf, slot: U256) -> Result<U256, TrieError> {
        let root = Link::root(leaf.storage_root);
        let root = self.storages.get(&leaf.key).map_or(&root, |storage| &storage.root);
        Self::slot_below(root, self.storage_walk(leaf.address, leaf.key), slot)
    }

    fn slot_below(storage: &Link, walk: Walk<'_>, slot: U256) -> Result<U256, TrieError> {
        let slot = hash_slot(slot);
        let found = |value: &[u8]| decode_leaf(value, walk.trie, slot);
        let value = walk.get(storage, &Nibbles::unpack(slot), None, found)?;
        value.transpose().map(Option::unwrap_or_default)
    }

    /// The storage root of `address`; the root of an empty trie if the account does not exist.
    ///
    /// # Errors
    /// As [`account`](Self::account).
    pub fn storage_root(&self, address: Address) -> Result<B256, TrieError> {
        Ok(self.account_leaf(address)?.storage_root)
    }

    /// Proves the account at `address` and some of its slots against the state root.
    ///
    /// After changes, call [`root`](Self::root) before a series of proofs. Otherwise each proof
    /// computes the missing hashes again.
    ///
    /// # Errors
    /// As [`account`](Self::account).
    pub fn proof(&self, address: Address, slots: &[U256]) -> Result<AccountProof, TrieError> {
        let key = keccak256(address);
        let mut root = self.accounts.clone();
        root.hash(self.weight(self.unhashed));
        let (leaf, nodes) = self.accounts_walk().prove_account(&root, key)?;
        let account = leaf.as_ref().map(account_of);
        let storage_root = leaf.unwrap_or_default().storage_root;
        let fetched = Link::root(storage_root);
        let storage = self.storages.get(&key).map_or(&fetched, |storage| &storage.root);
        let walk = self.storage_walk(address, key);
        let slots = slots.iter().map(|slot| {
            let (value, nodes) = walk.prove_slot(storage, hash_slot(*slot))?;
            Ok(SlotProof { slot: *slot, value, nodes })
        });
        let slots = slots.collect::<Result<_, TrieError>>()?;
        Ok(AccountProof { address, account, storage_root, nodes, slots })
    }

    /// Computes the state root. Only nodes that changed since the last call are hashed.
    pub fn root(&mut self) -> B256 {
        let root = self.accounts.hash(self.weight(self.unhashed));
        self.unhashed = 0;
        root
    }

    /// Lists the nodes that the database must write, with the new state root.
    ///
    /// The list covers all changes since the trie was opened, built or last committed. The trie keeps
    /// the listed nodes in memory, so the database can write them later.
    pub fn commit(&mut self) -> TrieUpdates {
        let root = self.root();
        self.commits += 1;
        let number = self.commits;
        self.uncommitted.weight = self.weight(self.uncommitted.weight);
        let accounts = self.uncommitted.commit(&mut self.accounts, number);
        let mut changed = std::mem::take(&mut self.changed);
        changed.sort_unstable();
        let storages = changed.into_iter();
        let storages = storages.filter_map(|key| Some((key, self.storages.remove(&key)?)));
        let storages: Vec<_> = storages.collect();
        let commit = |(key, mut storage): (B256, Storage)| {
            let wiped = storage.uncommitted.wiped;
            let root = storage.root.hash(0);
            storage.uncommitted.weight = self.weight(storage.uncommitted.weight);
            let nodes = storage.uncommitted.commit(&mut storage.root, number);
            (key, storage, StorageUpdates { root, wiped, nodes })
        };
        let weight: usize = storages.iter().map(|(_, storage)| storage.uncommitted.weight).sum();
        let storages: Vec<_> = if self.weight(weight) < MIN_PARALLEL_KEYS {
            storages.into_iter().map(commit).collect()
        } else {
            storages.into_par_iter().map(commit).collect()
        };
        let mut updates = TrieUpdates { root, accounts, ..TrieUpdates::default() };
        for (key, storage, update) in storages {
            updates.storages.insert(key, update);
            if !storage.root.is_empty() {
                self.storages.insert(key, storage);
            }
        }
        updates
    }

    /// Number of [commits](Self::commit) so far.
    pub const fn commits(&self) -> u32 {
        self.commits
    }

    /// The leaf of the account with the hashed address `key`.
    fn leaf(&self, key: B256) -> Result<Option<TrieAccount>, TrieError> {
        let walk = self.accounts_walk();
        let found = |value: &[u8]| decode_leaf(value, walk.trie, key);
        walk.get(&self.accounts, &Nibbles::unpack(key), None, found)?.transpose()
    }

    const fn accounts_walk(&self) -> Walk<'_> {
        let (trie, key) = (TrieId::Accounts, TrieKey::Accounts);
        Walk { source: &self.source, trie, key, parallel: !self.sequential }
    }

    /// `key` is the hash of `address`.
    const fn storage_walk(&self, address: Address, key: B256) -> Walk<'_> {
        let (trie, key) = (TrieId::Storage(address), TrieKey::Storage(key));
        Walk { source: &self.source, trie, key, parallel: !self.sequential }
    }

    /// The weight of changes to `keys` keys, on which parallel work is based. Zero means that all
    /// work stays on this thread.
    const fn weight(&self, keys: usize) -> usize {
        if self.sequential { 0 } else { keys }
    }
}

pub(crate) fn hash_slot(slot: U256) -> B256 {
    keccak256(slot.to_be_bytes::<32>())
}

const fn account_of(leaf: &TrieAccount) -> Account {
    Account { balance: leaf.balance, nonce: leaf.nonce, code_hash: leaf.code_hash }
}

#[cfg(test)]
mod tests;
