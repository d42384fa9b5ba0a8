//! A trie database in memory.

use std::{
    collections::BTreeMap,
    ops::Bound,
    sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use alloy_trie::{EMPTY_ROOT_HASH, Nibbles};
use warpline_primitives::{Account, StateDiff};

use crate::{
    Leaves, NodeSource, NodeSourceError, TrieKey, TrieUpdates, account_leaf, state::hash_slot,
    storage_leaf,
};

/// An in-memory database for a [`StateTrie`](crate::StateTrie).
///
/// Tests and benchmarks use it. It is also an example for the implementation of a durable database.
#[derive(Debug, Default)]
pub struct MemoryTables(RwLock<Tables>);

/// Accounts and slots are sorted by their hashed keys, so that a leaf can be found by the first
/// nibbles of its key.
#[derive(Debug, Default)]
pub(crate) struct Tables {
    /// The RLP of branches and extensions, by trie and path.
    pub(crate) nodes: BTreeMap<(TrieKey, Nibbles), Bytes>,
    /// Accounts with their storage roots, by hashed address.
    pub(crate) accounts: BTreeMap<B256, (Account, B256)>,
    /// The values of non-zero slots, by hashed address and hashed slot.
    pub(crate) slots: BTreeMap<(B256, B256), U256>,
}

impl MemoryTables {
    /// Empty tables, which represent the empty state.
    pub fn new() -> Self {
        Self::default()
    }

    /// Number of stored branches and extensions.
    pub fn nodes(&self) -> usize {
        self.read().nodes.len()
    }

    /// Writes a commit. `diffs` are all state diffs since the previous commit, in the order in
    /// which they were applied to the trie.
    pub fn write<'d>(&self, diffs: impl IntoIterator<Item = &'d StateDiff>, updates: &TrieUpdates) {
        let mut tables = self.write_tables();
        for (address, change) in diffs.into_iter().flat_map(StateDiff::sorted_accounts) {
            let slots = change.storage.iter().map(|(slot, value)| (hash_slot(*slot), *value));
            tables.change(keccak256(address), change.account, change.storage_wiped, slots);
        }
        tables.update(updates);
    }

    /// Writes a complete state to empty tables.
    ///
    /// `accounts` are the accounts that were passed to
    /// [`StateTrie::from_accounts`](crate::StateTrie::from_accounts), and `updates` is the first
    /// commit of that trie.
    pub fn write_state<S>(
        &self,
        accounts: impl IntoIterator<Item = (Address, Account, S)>,
        updates: &TrieUpdates,
    ) where
        S: IntoIterator<Item = (U256, U256)>,
    {
        let mut tables = self.write_tables();
        for (address, account, slots) in accounts {
            let slots = slots.into_iter().map(|(slot, value)| (hash_slot(slot), value));
            tables.change(keccak256(address), Some(account), true, slots);
        }
        tables.update(updates);
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Tables> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn write_tables(&self) -> RwLockWriteGuard<'_, Tables> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl NodeSource for MemoryTables {
    fn node(
        &self,
        trie: TrieKey,
        path: &Nibbles,
        _: B256,
    ) -> Result<Option<Bytes>, NodeSourceError> {
        let tables = self.read();
        Ok(tables.nodes.get(&(trie, *path)).cloned().or_else(|| tables.leaf(trie, path)))
    }
}

impl Tables {
    /// Writes the changes of one account, except for its storage root: [`update`](Self::update)
    /// writes that.
    pub(crate) fn change(
        &mut self,
        key: B256,
        account: Option<Account>,
        wiped: bool,
        slots: impl IntoIterator<Item = (B256, U256)>,
    ) {
        if wiped || account.is_none() {
            let range = (key, B256::ZERO)..=(key, B256::repeat_byte(0xff));
            let removed: Vec<_> = self.slots.range(range).map(|(key, _)| *key).collect();
            removed.iter().for_each(|key| _ = self.slots.remove(key));
        }
        let Some(account) = account else {
            self.accounts.remove(&key);
            return;
        };
        self.accounts.entry(key).or_insert((account, EMPTY_ROOT_HASH)).0 = account;
        for (slot, value) in slots {
            if value.is_zero() {
                self.slots.remove(&(key, slot));
            } else {
                self.slots.insert((key, slot), value);
            }
        }
    }

    /// Writes changed nodes and storage roots.
    pub(crate) fn update(&mut self, updates: &TrieUpdates) {
        let storages = updates.storages.iter();
        let storages = storages.map(|(key, storage)| (TrieKey::Storage(*key), &storage.nodes));
        for (key, storage) in &updates.storages {
            if storage.wiped {
                self.wipe(TrieKey::Storage(*key));
            }
            if let Some((_, root)) = self.accounts.get_mut(key) {
                *root = storage.root;
            }
        }
        for (trie, nodes) in storages.chain([(TrieKey::Accounts, &updates.accounts)]) {
            nodes.removed.iter().for_each(|path| _ = self.nodes.remove(&(trie, *path)));
            let written = nodes.written.iter();
            self.nodes.extend(written.map(|(path, rlp)| ((trie, *path), rlp.clone())));
        }
    }

    fn wipe(&mut self, trie: TrieKey) {
        let from = (Bound::Included((trie, Nibbles::new())), Bound::Unbounded);
        let nodes = self.nodes.range(from).take_while(|((other, _), _)| *other == trie);
        let removed: Vec<_> = nodes.map(|(key, _)| *key).collect();
        removed.iter().for_each(|key| _ = self.nodes.remove(key));
    }

    /// The leaf of the first key that starts with `path`.
    ///
    /// There is only one such key unless a branch is missing in the database. The caller detects
    /// that, because the leaf then has the wrong hash.
    fn leaf(&self, trie: TrieKey, path: &Nibbles) -> Option<Bytes> {
        let mut first = B256::ZERO;
        path.pack_to(&mut first[..path.byte_len()]);
        let matches = |key: &B256| Nibbles::unpack(key).starts_with(path);
        let (key, value) = match trie {
            TrieKey::Accounts => {
                let (key, (account, root)) = self.accounts.range(first..).next()?;
                (key, account_leaf(account, *root))
            }
            TrieKey::Storage(owner) => {
                let mut slots = self.slots.range((owner, first)..=(owner, B256::repeat_byte(0xff)));
                let ((_, key), value) = slots.next()?;
                (key, storage_leaf(*value))
            }
        };
        let mut leaves = Leaves::default();
        leaves.push(*key, |out| out.extend_from_slice(&value));
        matches(key).then_some(leaves)?.into_node(path.len())
    }
}
