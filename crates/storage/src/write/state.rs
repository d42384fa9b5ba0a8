//! Writes the changed accounts and slots, and their history.

use alloy_primitives::{B256, Bytes, U256};
use alloy_rlp::{RlpDecodable, RlpEncodable};
use alloy_trie::EMPTY_ROOT_HASH;
use redb::{ReadableTable, Table};
use warpline_crypto::keccak256_each;
use warpline_primitives::AccountDiff;
use warpline_trie::TrieKey;

use super::{ExecutedBlock, Writer, history::History, nodes::NewLeaves};
use crate::{
    StorageError, StoredAccount, codec,
    tables::{self, slot_key, versioned},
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
    history: History,
    new_leaves: NewLeaves,
}

struct SlotTable<'t>(Table<'t, &'static [u8; 64], &'static [u8]>);

impl Writer {
    /// Writes the states of consecutive blocks, and the trie after the last one. Only the first block
    /// may remove all slots of an account. Returns the old values, which the caller must write.
    pub(super) fn put_states(&self, blocks: &[ExecutedBlock<'_>]) -> Result<History, StorageError> {
        let (Some(first), Some(last)) = (blocks.first(), blocks.last()) else {
            return Ok(History::default());
        };
        let (first, last) = (first.block.number(), last.block.number());
        let tables = &self.transaction;
        let mut new_codes: Vec<_> = blocks.iter().flat_map(|block| block.state.codes()).collect();
        new_codes.sort_unstable_by_key(|(hash, _)| **hash);
        let mut codes = tables.open_table(tables::CODES)?;
        for (hash, code) in new_codes {
            codes.insert(&hash.0, code.as_ref())?;
        }
        drop(codes);

        let changed = blocks.iter().map(|_| Changed::default()).collect();
        let mut group =
            Group { first, changed, history: History::default(), new_leaves: NewLeaves::new() };
        self.put_accounts(blocks, &mut group)?;
        let Group { mut changed, mut history, new_leaves, .. } = group;
        if let Some(changed) = changed.last_mut() {
            changed.nodes = self.put_nodes(last, blocks, &new_leaves, &mut history)?;
        }
        let mut changes = tables.open_table(tables::CHANGES)?;
        for (number, changed) in (first..).zip(&changed) {
            changes.insert(number, &*alloy_rlp::encode(changed))?;
        }
        tables.open_table(tables::TRIES)?.insert(last, first)?;
        Ok(history)
    }

    /// Writes accounts and slots in the order of their keys, which is fastest.
    fn put_accounts(
        &self,
        blocks: &[ExecutedBlock<'_>],
        group: &mut Group,
    ) -> Result<(), StorageError> {
        let mut accounts = self.transaction.open_table(tables::ACCOUNTS)?;
        let mut slots = SlotTable(self.transaction.open_table(tables::SLOTS)?);
        let changes = blocks.iter().enumerate().flat_map(|(block, executed)| {
            let keys = keccak256_each(executed.state.accounts().map(|(address, _)| address));
            let accounts = executed.state.accounts().zip(keys);
            accounts.map(move |((_, diff), key)| AccountChange { key, block, diff })
        });
        let mut changes: Vec<_> = changes.collect();
        changes.sort_unstable_by_key(|change| (change.key, change.block));
        for changes in changes.chunk_by(|a, b| a.key == b.key) {
            let key = changes[0].key;
            let mut stored = accounts.get(&key.0)?.map_or_else(Vec::new, |old| old.value().into());
            let mut storage_root = EMPTY_ROOT_HASH;
            if stored.is_empty() {
                group.new_leaves.entry(TrieKey::Accounts).or_default().push(key);
            } else {
                let decoded = StoredAccount::decode(&stored)
                    .map_err(|error| StorageError::damaged("accounts", &key.0, error))?;
                storage_root = decoded.storage_root;
            }
            let is_wiped = storage_root != EMPTY_ROOT_HASH && changes[0].wipes_storage();
            slots.put(changes, is_wiped, group)?;
            for &AccountChange { block, diff, .. } in changes {
                group.history.accounts.push((versioned(&key.0, group.number(block)), stored));
                group.changed[block].accounts.push(key);
                let changed = blocks[block].trie.storages.get(&key);
                storage_root = changed.map_or(storage_root, |storage| storage.root);
                stored = match diff.account {
                    Some(account) => StoredAccount { account, storage_root }.encode(),
                    None => Vec::new(),
                };
            }
            match &*stored {
                [] => drop(accounts.remove(&key.0)?),
                stored => drop(accounts.insert(&key.0, stored)?),
            }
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

impl SlotTable<'_> {
    /// Writes the changed slots of an account. `is_wiped` removes all its old slots first.
    fn put(
        &mut self,
        changes: &[AccountChange<'_>],
        is_wiped: bool,
        group: &mut Group,
    ) -> Result<(), StorageError> {
        let account = changes[0].key;
        let mut values: Vec<(B256, usize, U256)> = Vec::new();
        if is_wiped {
            let (first, end) =
                (slot_key(account, B256::ZERO), slot_key(account, B256::repeat_byte(0xff)));
            for entry in self.0.range::<&[u8; 64]>(&first..=&end)? {
                values.push((B256::from_slice(&entry?.0.value()[32..]), 0, U256::ZERO));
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
            let old = match versions.last() {
                Some((.., value)) if !value.is_zero() => {
                    self.0.insert(&key, &*codec::encode_slot(*value))?
                }
                _ => self.0.remove(&key)?,
            };
            if old.is_none() {
                group.new_leaves.entry(TrieKey::Storage(account)).or_default().push(slot);
            }
            let mut stored = old.map_or_else(Vec::new, |old| old.value().into());
            for (_, block, value) in versions {
                group.history.slots.push((versioned(&key, group.number(*block)), stored));
                group.add_slot(*block, account, slot);
                stored = codec::encode_slot(*value);
            }
        }
        Ok(())
    }
}
