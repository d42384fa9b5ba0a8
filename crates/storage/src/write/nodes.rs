//! Writes the changed trie nodes and their history.

use std::collections::BTreeMap;

use alloy_primitives::{B256, Bytes};
use alloy_trie::Nibbles;
use redb::{ReadableTable, Table, WriteTransaction};
use warpline_trie::{NodeUpdates, StorageUpdates, TrieKey};

use super::{ExecutedBlock, Writer, history::History};
use crate::{
    StorageError,
    nodes::{self, MAX_UNSTORED},
    state::bounds,
    tables::{self, node_key, slot_key, trie_prefix, versioned_node},
};

/// Receives the key of a changed node, with its old and its new RLP.
type Changed<'c> =
    &'c mut dyn FnMut(Vec<u8>, Option<&[u8]>, Option<&[u8]>) -> Result<(), StorageError>;

/// For each trie, the changed keys that had no leaf before a group, in order.
pub(super) type NewLeaves = BTreeMap<TrieKey, Vec<B256>>;

/// The path of a node, and its new RLP unless the node is removed.
type Change<'u> = (Nibbles, Option<&'u [u8]>);

/// Changes the stored nodes. The accounts and slots must be those of the new trie.
pub(super) struct NodeTable<'t> {
    nodes: Table<'t, &'static [u8], &'static [u8]>,
    accounts: Table<'t, &'static [u8; 32], &'static [u8]>,
    slots: Table<'t, &'static [u8; 64], &'static [u8]>,
}

/// Finds the subtrees without a stored node. Most changed nodes are in such subtrees, and one lookup
/// serves all of them up to the next stored node.
#[derive(Default)]
struct Gaps {
    /// The stored key that ends the current gap. It is empty before the first lookup.
    end: Vec<u8>,
}

impl Writer {
    /// Writes the trie after the last of some consecutive blocks, which is block `last`. Returns the
    /// keys of the changed nodes.
    pub(super) fn put_nodes(
        &self,
        last: u64,
        blocks: &[ExecutedBlock<'_>],
        new_leaves: &NewLeaves,
        history: &mut History,
    ) -> Result<Vec<Bytes>, StorageError> {
        let new_in = |trie| Some(new_leaves.get(&trie).map_or(&[][..], Vec::as_slice));
        let mut changed = Vec::new();
        let mut put = |key: Vec<u8>, old: Option<&[u8]>, new: Option<&[u8]>| {
            let version = nodes::version(old, new)
                .map_err(|error| StorageError::damaged("nodes", &key, error))?;
            history.nodes.push((versioned_node(&key, last), version));
            changed.push(key.into());
            Ok(())
        };
        let mut nodes = NodeTable::open(&self.transaction)?;
        let accounts = blocks.iter().map(|block| &block.trie.accounts);
        nodes.apply(TrieKey::Accounts, false, new_in(TrieKey::Accounts), accounts, &mut put)?;
        let mut storages: BTreeMap<B256, Vec<&StorageUpdates>> = BTreeMap::new();
        for (account, updates) in blocks.iter().flat_map(|block| &block.trie.storages) {
            storages.entry(*account).or_default().push(updates);
        }
        for (account, updates) in storages {
            let is_wiped = updates.first().is_some_and(|updates| updates.wiped);
            let updates = updates.iter().map(|updates| &updates.nodes);
            let trie = TrieKey::Storage(account);
            nodes.apply(trie, is_wiped, new_in(trie), updates, &mut put)?;
        }
        changed.sort_unstable();
        Ok(changed)
    }
}

impl<'t> NodeTable<'t> {
    pub(super) fn open(transaction: &'t WriteTransaction) -> Result<Self, StorageError> {
        Ok(Self {
            nodes: transaction.open_table(tables::NODES)?,
            accounts: transaction.open_table(tables::ACCOUNTS)?,
            slots: transaction.open_table(tables::SLOTS)?,
        })
    }

    /// Applies updates of a trie in order. `is_wiped` removes all its old nodes first. `new_leaves` are
    /// the sorted keys that the trie may have gained, if the caller knows them.
    pub(super) fn apply<'u>(
        &mut self,
        trie: TrieKey,
        is_wiped: bool,
        new_leaves: Option<&[B256]>,
        updates: impl Iterator<Item = &'u NodeUpdates>,
        changed: Changed<'_>,
    ) -> Result<(), StorageError> {
        let mut changes: Vec<Change<'_>> = Vec::new();
        if is_wiped {
            changes.extend(self.paths_of(trie)?.into_iter().map(|path| (path, None)));
        }
        for NodeUpdates { written, removed } in updates {
            changes.extend(removed.iter().map(|path| (*path, None)));
            changes.extend(written.iter().map(|(path, rlp)| (*path, Some(rlp.as_ref()))));
        }
        // Each node comes before its descendants. The sort is stable, so the last change wins.
        changes.sort_by_key(|(path, _)| *path);
        changes.dedup_by(|later, earlier| {
            let is_same = later.0 == earlier.0;
            if is_same {
                earlier.1 = later.1;
            }
            is_same
        });
        // The path of the last node with few leaves. All nodes below it have few, too.
        let mut few: Option<Nibbles> = None;
        let mut gaps = Gaps::default();
        for (index, &(path, rlp)) in changes.iter().enumerate() {
            let key = node_key(trie, &path);
            let is_in_gap = gaps.contains(&self.nodes, &key)?;
            let mut new = rlp.filter(|_| few.is_none_or(|few| !path.starts_with(&few)));
            if new.is_some() {
                // A subtree without a stored node had few leaves.
                let stays_few = is_in_gap && new_leaves.is_some_and(|new| !has_below(new, &path));
                if stays_few
                    || !proves_many_leaves(&path, &changes[index..])
                        && self.has_few_leaves(trie, &path)?
                {
                    (few, new) = (Some(path), None);
                }
            }
            if new.is_some() || !is_in_gap {
                self.put(key, new, changed)?;
            }
        }
        Ok(())
    }

    /// Replaces or removes a node.
    fn put(
        &mut self,
        key: Vec<u8>,
        new: Option<&[u8]>,
        changed: Changed<'_>,
    ) -> Result<(), StorageError> {
        let old = match new {
            Some(rlp) => self.nodes.insert(&*key, rlp)?,
            None => self.nodes.remove(&*key)?,
        };
        let old = old.as_ref().map(|old| old.value());
        if old == new { Ok(()) } else { changed(key, old, new) }
    }

    /// Whether the node at `path` has so few leaves below it that it is not stored.
    fn has_few_leaves(&self, trie: TrieKey, path: &Nibbles) -> Result<bool, StorageError> {
        let (first, last) = bounds(path);
        let mut count = 0;
        match trie {
            TrieKey::Accounts => {
                let leaves = self.accounts.range::<&[u8; 32]>(&first.0..=&last.0)?;
                for leaf in leaves.take(MAX_UNSTORED + 1) {
                    leaf?;
                    count += 1;
                }
            }
            TrieKey::Storage(account) => {
                let (first, last) = (slot_key(account, first), slot_key(account, last));
                let leaves = self.slots.range::<&[u8; 64]>(&first..=&last)?;
                for leaf in leaves.take(MAX_UNSTORED + 1) {
                    leaf?;
                    count += 1;
                }
            }
        }
        Ok(count <= MAX_UNSTORED)
    }

    /// Returns the paths of all stored nodes of a trie.
    fn paths_of(&self, trie: TrieKey) -> Result<Vec<Nibbles>, StorageError> {
        let prefix = trie_prefix(trie);
        let mut paths = Vec::new();
        for entry in self.nodes.range::<&[u8]>(&*prefix..)? {
            let (key, _) = entry?;
            // The last byte marks the end of the path.
            let Some([path @ .., _]) = key.value().strip_prefix(&*prefix) else { break };
            paths.push(Nibbles::from_nibbles(path));
        }
        Ok(paths)
    }
}

impl Gaps {
    /// Whether no node is stored at or below `key`. The caller must ask in the order of the paths, and
    /// change a node only after it has asked for it.
    fn contains(
        &mut self,
        nodes: &Table<'_, &'static [u8], &'static [u8]>,
        key: &[u8],
    ) -> Result<bool, StorageError> {
        // The last byte is larger than every nibble, so the keys of the subtree are `start..=key`.
        let start = &key[..key.len() - 1];
        if *self.end < *start {
            let next = nodes.range::<&[u8]>(start..)?.next().transpose()?;
            self.end = next.map_or_else(|| vec![u8::MAX], |(key, _)| key.value().to_vec());
        }
        Ok(*self.end > *key)
    }
}

/// Whether one of the sorted `keys` starts with `path`.
fn has_below(keys: &[B256], path: &Nibbles) -> bool {
    let (first, last) = bounds(path);
    keys.get(keys.partition_point(|key| *key < first)).is_some_and(|key| *key <= last)
}

/// Whether the changed nodes alone show that the node at `path` must be stored. `changes` are sorted,
/// and start with that node.
fn proves_many_leaves(path: &Nibbles, changes: &[Change<'_>]) -> bool {
    /// The length of a branch without children, with a header of two bytes.
    const EMPTY_BRANCH_BYTES: usize = 19;
    /// A child adds at most this length to a branch. An extension is shorter than a branch with two
    /// such children.
    const CHILD_BYTES: usize = 32;
    let below = changes.iter().take_while(|(other, _)| other.starts_with(path));
    let mut leaves = 1;
    below.filter_map(|(_, rlp)| *rlp).any(|rlp| {
        // A subtree has one leaf, and one more for each child of a branch after the first.
        let children = rlp.len().saturating_sub(EMPTY_BRANCH_BYTES) / CHILD_BYTES;
        leaves += children.saturating_sub(1);
        leaves > MAX_UNSTORED
    })
}
