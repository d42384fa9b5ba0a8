//! Writes the changed accounts and slots, and their history.

use std::collections::BTreeMap;

use alloy_primitives::{B256, Bytes, U256};
use alloy_rlp::{RlpDecodable, RlpEncodable};
use alloy_trie::{EMPTY_ROOT_HASH, Nibbles};
use warpline_crypto::keccak256_each;
use warpline_primitives::AccountDiff;
use warpline_trie::TrieKey;

use super::{ExecutedBlock, Writer, nodes::Leaves};
use crate::{
    StorageError, StoredAccount, codec,
    store::Tables,
    tables::{Table, hash_in, leaf_keys, slot_key, versioned},
    view::damaged,
};

/// The keys that a block changed. Reverting and pruning need them to find the history entries.
#[derive(Debug, Default, RlpDecodable, RlpEncodable)]
pub(crate) struct Changed {
    pub(crate) accounts: Vec<B256>,
    pub(crate) slots: Vec<ChangedSlots>,
    /// For the last block of a group, the keys of the table `nodes` that the group changed.
    pub(crate) nodes: Vec<Bytes>,
}

/// The changed slots of an account, by their hashes.
#[derive(Debug, RlpDecodable, RlpEncodable)]
pub(crate) struct ChangedSlots {
    pub(crate) account: B256,
    pub(crate) slots: Vec<B256>,
}

impl Changed {
    pub(crate) fn read(tables: &impl Tables, block: u64) -> Result<Option<Self>, StorageError> {
        let Some(record) = tables.record(Table::Changes, &block.to_be_bytes())? else {
            return Ok(None);
        };
        alloy_rlp::decode_exact(record.data()?)
            .map(Some)
            .map_err(|error| damaged("changes", block, error))
    }

    /// The keys of the accounts and slots, with their tables.
    pub(crate) fn keys(&self) -> impl Iterator<Item = (Table, Vec<u8>)> {
        let slots = self.slots.iter().flat_map(|ChangedSlots { account, slots }| {
            slots.iter().map(|slot| (Table::Slots, slot_key(*account, *slot).into()))
        });
        self.accounts.iter().map(|key| (Table::Accounts, key.to_vec())).chain(slots)
    }
}

/// The change of an account by a block of a group.
struct AccountChange<'e> {
    /// The hashed address.
    key: B256,
    /// The index of the block in the group.
    block: usize,
    diff: &'e AccountDiff,
}

/// The changes of a group.
struct Group {
    first: u64,
    /// One element for each block.
    changed: Vec<Changed>,
    has_history: bool,
    leaves: BTreeMap<TrieKey, Leaves>,
}

impl Writer {
    /// Writes the states of consecutive blocks, and the trie after the last one. Only the first block
    /// may remove all slots of an account. `has_history` also writes the old values.
    pub(super) fn put_states(
        &mut self,
        blocks: &[ExecutedBlock<'_>],
        has_history: bool,
    ) -> Result<(), StorageError> {
        let (Some(first), Some(last)) = (blocks.first(), blocks.last()) else { return Ok(()) };
        let (first, last) = (first.block.number(), last.block.number());
        for (hash, code) in blocks.iter().flat_map(|block| block.state.codes()) {
            self.batch.replace(Table::Codes, &hash.0, Some(code))?;
        }
        let changed = blocks.iter().map(|_| Changed::default()).collect();
        let mut group = Group { first, changed, has_history, leaves: BTreeMap::new() };
        self.put_accounts(blocks, &mut group)?;
        let old_nodes = self.put_nodes(blocks, &group.leaves)?;
        if has_history {
            group.changed[blocks.len() - 1].nodes = self.put_old_nodes(last, old_nodes)?;
            (first..).zip(&group.changed).for_each(|(number, it)| self.put_changes(number, it));
            self.batch.add(Table::Tries, &last.to_be_bytes(), &first.to_be_bytes());
        }
        Ok(())
    }

    pub(super) fn put_changes(&mut self, block: u64, changed: &Changed) {
        self.batch.add_record(
            Table::Changes,
            &block.to_be_bytes(),
            &alloy_rlp::encode(changed),
            false,
        );
    }

    /// Replaces an account or a slot. An empty value removes it.
    fn put_leaf(
        &mut self,
        trie: TrieKey,
        key: &[u8],
        value: &[u8],
        existed: bool,
        group: &mut Group,
    ) {
        let table = if trie == TrieKey::Accounts { Table::Accounts } else { Table::Slots };
        self.batch.set(table, key, Some(value).filter(|it| !it.is_empty()), existed);
        if !existed {
            group.leaves.entry(trie).or_default().gained.push(hash_in(key));
        } else if value.is_empty() {
            group.leaves.entry(trie).or_default().lost.push(hash_in(key));
        }
    }

    /// Writes accounts and slots in the order of their keys, which is fastest.
    fn put_accounts(
        &mut self,
        blocks: &[ExecutedBlock<'_>],
        group: &mut Group,
    ) -> Result<(), StorageError> {
        let changes = blocks.iter().enumerate().flat_map(|(block, executed)| {
            let keys = keccak256_each(executed.state.accounts().map(|(address, _)| address));
            let accounts = executed.state.accounts().zip(keys);
            accounts.map(move |((_, diff), key)| AccountChange { key, block, diff })
        });
        let mut changes: Vec<_> = changes.collect();
        changes.sort_unstable_by_key(|change| (change.key, change.block));
        for changes in changes.chunk_by(|a, b| a.key == b.key) {
            let key = changes[0].key;
            let mut stored =
                self.batch.get(Table::Accounts, &key.0)?.map_or_else(Vec::new, |old| old.to_vec());
            let (mut storage_root, existed) = (EMPTY_ROOT_HASH, !stored.is_empty());
            if existed {
                let decoded = StoredAccount::decode(&stored)
                    .map_err(|error| StorageError::damaged("accounts", &key.0, error))?;
                storage_root = decoded.storage_root;
            }
            let is_wiped = storage_root != EMPTY_ROOT_HASH && changes[0].wipes_storage();
            self.put_slots(changes, is_wiped, group)?;
            for &AccountChange { block, diff, .. } in changes {
                if group.has_history {
                    self.batch.add(
                        Table::AccountHistory,
                        &versioned(&key.0, group.number(block)),
                        &stored,
                    );
                }
                group.changed[block].accounts.push(key);
                let changed = blocks[block].trie.storages.get(&key);
                storage_root = changed.map_or(storage_root, |storage| storage.root);
                stored = match diff.account {
                    Some(account) => StoredAccount { account, storage_root }.encode(),
                    None => Vec::new(),
                };
            }
            self.put_leaf(TrieKey::Accounts, &key.0, &stored, existed, group);
        }
        Ok(())
    }
}

impl AccountChange<'_> {
    fn wipes_storage(&self) -> bool {
        self.block == 0 && (self.diff.storage_wiped || self.diff.account.is_none())
    }
}

impl Group {
    /// The number of the block at `index`.
    const fn number(&self, index: usize) -> u64 {
        self.first + index as u64
    }

    fn add_slot(&mut self, block: usize, account: B256, slot: B256) {
        let slots = &mut self.changed[block].slots;
        match slots.last_mut() {
            Some(last) if last.account == account => last.slots.push(slot),
            _ => slots.push(ChangedSlots { account, slots: vec![slot] }),
        }
    }
}

impl Writer {
    /// Writes the changed slots of an account. `is_wiped` removes all its old slots first.
    fn put_slots(
        &mut self,
        changes: &[AccountChange<'_>],
        is_wiped: bool,
        group: &mut Group,
    ) -> Result<(), StorageError> {
        let account = changes[0].key;
        let mut values: Vec<(B256, usize, U256)> = Vec::new();
        if is_wiped {
            let (table, first, last) = leaf_keys(TrieKey::Storage(account), &Nibbles::default());
            for entry in self.batch.range(table, &first, &last) {
                values.push((hash_in(&entry?.0), 0, U256::ZERO));
            }
        }
        for &AccountChange { block, diff, .. } in changes {
            let slots = keccak256_each(diff.storage.iter().map(|(slot, _)| B256::from(*slot)));
            let slots = slots.into_iter().zip(diff.storage.iter());
            values.extend(slots.map(|(slot, (_, value))| (slot, block, *value)));
        }
        // A slot that is removed and set again in the same block is a single change. The sort is
        // stable, so the new value comes last.
        values.sort_by_key(|(slot, block, _)| (*slot, *block));
        values.dedup_by(|later, earlier| {
            let is_same = (later.0, later.1) == (earlier.0, earlier.1);
            if is_same {
                earlier.2 = later.2;
            }
            is_same
        });
        for versions in values.chunk_by(|a, b| a.0 == b.0) {
            let slot = versions[0].0;
            let key = slot_key(account, slot);
            let old = self.batch.get(Table::Slots, &key)?;
            let mut stored = old.as_deref().unwrap_or_default().to_vec();
            for (_, block, value) in versions {
                if group.has_history {
                    self.batch.add(
                        Table::SlotHistory,
                        &versioned(&key, group.number(*block)),
                        &stored,
                    );
                }
                group.add_slot(*block, account, slot);
                stored = codec::encode_slot(*value);
            }
            self.put_leaf(TrieKey::Storage(account), &key, &stored, old.is_some(), group);
        }
        Ok(())
    }
}
