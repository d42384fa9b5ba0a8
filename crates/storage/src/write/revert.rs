//! Removes blocks from the end of the chain.

use std::{collections::BTreeMap, iter, sync::Arc};

use alloy_primitives::Bytes;
use redb::ReadableTable;
use warpline_trie::{NodeUpdates, TrieKey};

use super::{
    Writer,
    nodes::NodeTable,
    state::{Changed, ChangedSlots},
};
use crate::{
    StorageError, nodes,
    tables::{self, slot_key, versioned, versioned_node},
    view::{damaged, missing},
};

/// A group of blocks with a stored trie.
struct Group {
    first: u64,
    last: u64,
    /// The keys of the nodes that the group changed.
    nodes: Vec<Bytes>,
}

impl Writer {
    /// Removes all blocks after block `number` and restores its state. Only the code of contracts
    /// remains, because earlier blocks may use the same code.
    ///
    /// This must be the first change of the transaction.
    ///
    /// # Errors
    /// [`StorageError::Ahead`] after the head, and [`StorageError::Pruned`] if the state of the
    /// block was pruned.
    pub fn revert_to(&mut self, number: u64) -> Result<(), StorageError> {
        let view = self.database.view()?;
        let state = view.state_at(number)?;
        if view.loaded_from.is_some() {
            self.remove_roots_from(number + 1)?;
        }
        let mut divided = None;
        for block in (number + 1..=view.head().header.number).rev() {
            let changed = self.take_changes(block)?;
            self.revert_state(block, &changed)?;
            self.remove_block(block)?;
            let mut tries = self.transaction.open_table(tables::TRIES)?;
            let first = tries.remove(block)?.map(|first| first.value());
            drop(tries);
            let Some(first) = first else { continue };
            let group = Group { first, last: block, nodes: changed.nodes };
            if first <= number {
                divided = Some(group);
            } else {
                self.revert_nodes(&group)?;
            }
        }
        match (divided, state.past()?) {
            (Some(group), Some(past)) => self.shorten(group, number, &past.all(&state)?),
            _ => Ok(()),
        }
    }

    /// Restores the accounts and slots before a block.
    fn revert_state(&mut self, block: u64, changed: &Changed) -> Result<(), StorageError> {
        let tables = &self.transaction;
        let mut current = tables.open_table(tables::ACCOUNTS)?;
        let mut history = tables.open_table(tables::ACCOUNT_HISTORY)?;
        for key in &changed.accounts {
            let old_key: [u8; 40] = versioned(&key.0, block);
            let old = history.remove(&old_key)?;
            let old = old.ok_or_else(|| StorageError::missing("account_history", &old_key))?;
            match old.value() {
                [] => drop(current.remove(&key.0)?),
                old => drop(current.insert(&key.0, old)?),
            }
        }

        let mut current = tables.open_table(tables::SLOTS)?;
        let mut history = tables.open_table(tables::SLOT_HISTORY)?;
        let keys = changed.slots.iter().flat_map(|ChangedSlots { account, slots }| {
            slots.iter().map(|slot| slot_key(*account, *slot))
        });
        for key in keys {
            let old_key: [u8; 72] = versioned(&key, block);
            let old = history.remove(&old_key)?;
            let old = old.ok_or_else(|| StorageError::missing("slot_history", &old_key))?;
            match old.value() {
                [] => drop(current.remove(&key)?),
                old => drop(current.insert(&key, old)?),
            }
        }
        Ok(())
    }

    /// Restores the trie before a group.
    fn revert_nodes(&mut self, group: &Group) -> Result<(), StorageError> {
        let old = self.take_old_nodes(group)?;
        let mut current = self.transaction.open_table(tables::NODES)?;
        for (key, old) in old {
            match old {
                None => drop(current.remove(&*key)?),
                Some(old) => drop(current.insert(&*key, &*old)?),
            }
        }
        Ok(())
    }

    /// Removes the history of the nodes that a group changed. Returns the nodes before the group.
    fn take_old_nodes(
        &mut self,
        group: &Group,
    ) -> Result<BTreeMap<Vec<u8>, Option<Vec<u8>>>, StorageError> {
        let current = self.transaction.open_table(tables::NODES)?;
        let mut history = self.transaction.open_table(tables::NODE_HISTORY)?;
        let old = group.nodes.iter().map(|key| {
            let old_key = versioned_node(key, group.last);
            let version = history.remove(&*old_key)?;
            let version = version.ok_or_else(|| StorageError::missing("node_history", &old_key))?;
            let current = current.get(key.as_ref())?;
            let old = nodes::revert(version.value(), current.as_ref().map(|node| node.value()))
                .map_err(|error| StorageError::damaged("node_history", &old_key, error))?;
            Ok((key.to_vec(), old))
        });
        old.collect()
    }

    /// Makes block `number` the last one of a group whose later blocks were removed. `changes` lead
    /// from the stored trie to that after the block.
    fn shorten(
        &mut self,
        group: Group,
        number: u64,
        changes: &[(TrieKey, Arc<NodeUpdates>)],
    ) -> Result<(), StorageError> {
        let mut old = self.take_old_nodes(&group)?;
        let mut changed = |key: Vec<u8>, before: Option<&[u8]>, _: Option<&[u8]>| {
            old.entry(key).or_insert_with(|| before.map(<[u8]>::to_vec));
            Ok(())
        };
        let mut table = NodeTable::open(&self.transaction)?;
        for (trie, nodes) in changes {
            table.apply(*trie, false, None, iter::once(&**nodes), &mut changed)?;
        }
        drop(table);
        // Without the changes of the block, the states before it are pruned.
        let mut all_changes = self.transaction.open_table(tables::CHANGES)?;
        let Some(stored) = all_changes.get(number)?.map(|changes| changes.value().to_vec()) else {
            return Ok(());
        };
        let mut stored: Changed =
            alloy_rlp::decode_exact(stored).map_err(|error| damaged("changes", number, error))?;
        let current = self.transaction.open_table(tables::NODES)?;
        let mut history = self.transaction.open_table(tables::NODE_HISTORY)?;
        for (key, old) in old {
            let new = current.get(&*key)?;
            let new = new.as_ref().map(|new| new.value());
            if old.as_deref() != new {
                let version = nodes::version(old.as_deref(), new)
                    .map_err(|error| StorageError::damaged("nodes", &key, error))?;
                history.insert(&*versioned_node(&key, number), &*version)?;
                stored.nodes.push(key.into());
            }
        }
        all_changes.insert(number, &*alloy_rlp::encode(&stored))?;
        self.transaction.open_table(tables::TRIES)?.insert(number, group.first)?;
        Ok(())
    }

    /// Removes and returns the list of keys that a block changed.
    pub(super) fn take_changes(&mut self, block: u64) -> Result<Changed, StorageError> {
        let mut changes = self.transaction.open_table(tables::CHANGES)?;
        let changed = changes.remove(block)?.ok_or_else(|| missing("changes", block))?;
        alloy_rlp::decode_exact(changed.value()).map_err(|error| damaged("changes", block, error))
    }
}
