//! Caches the state tries of a development node's newest snapshots, so that `evm_revert` needs no
//! database.

use std::{collections::VecDeque, sync::Arc};

use alloy_primitives::{B256, Bytes};
use parking_lot::Mutex;
use warpline_trie::{Nibbles, NodeSource, NodeSourceError, StateTrie, TrieKey};

/// Maximum number of tries. Each keeps the nodes in memory that later blocks have replaced.
const MAX_TRIES: usize = 8;

/// Tries by the hash of their block, oldest first. They are detached from the database, so call `set_source` on a trie
/// before you read it.
#[derive(Debug, Default)]
pub(super) struct SnapshotTries(Mutex<VecDeque<(B256, StateTrie)>>);

/// An empty source for a cached trie. A view of the database would keep old files from being
/// deleted.
#[derive(Debug)]
struct Detached;

impl NodeSource for Detached {
    fn node(&self, _: TrieKey, _: &Nibbles, _: B256) -> Result<Option<Bytes>, NodeSourceError> {
        Ok(None)
    }
}

impl SnapshotTries {
    /// Keeps the trie after the block `hash`.
    pub(super) fn keep(&self, hash: B256, trie: &StateTrie) {
        let mut tries = self.0.lock();
        tries.retain(|(block, _)| *block != hash);
        if tries.len() == MAX_TRIES {
            tries.pop_front();
        }
        let mut trie = trie.clone();
        trie.set_source(Arc::new(Detached));
        tries.push_back((hash, trie));
    }

    /// Returns the trie after the block `hash`, and evicts all later ones.
    pub(super) fn return_to(&self, hash: B256) -> Option<StateTrie> {
        let mut tries = self.0.lock();
        let index = tries.iter().position(|(block, _)| *block == hash)?;
        tries.truncate(index + 1);
        Some(tries[index].1.clone())
    }

    /// Evicts all tries. A trie loads its nodes lazily, and a revert of the database may remove nodes that a cached
    /// trie still has to load.
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}
