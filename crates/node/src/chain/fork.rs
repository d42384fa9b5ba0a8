//! Lets a chain continue another one.
//!
//! The database has only the changes since the first block. For the database, an account that a later
//! block has deleted looks like one of the other chain. So all changes stay in memory, and all other values
//! come from the other node.

use std::sync::Arc;

use alloy_primitives::{B256, map::B256Map};
use parking_lot::RwLock;
use warpline_primitives::StateDiff;
use warpline_trie::{StateTrie, TrieError};

use super::layers::Layers;
use crate::dev::fork::RemoteState;

/// The chain that another one continues.
#[derive(Debug)]
pub(crate) struct Fork {
    state: Arc<RemoteState>,
    /// The trie of the changes in that block. Its header has the state root of the other chain.
    /// `None` if a loaded state has replaced these changes.
    trie: Option<StateTrie>,
    /// All changes up to each block that the database has.
    changes: RwLock<B256Map<Layers>>,
}

impl Fork {
    /// A fork after the block `hash`. `changes` are those of the first block of the new chain.
    pub(super) fn new(
        state: RemoteState,
        hash: B256,
        changes: &StateDiff,
    ) -> Result<Self, TrieError> {
        // Layers up to block 0 count as stored and are dropped. So these changes get the next block's number.
        let layers = Layers::default().with_edit(state.number() + 1, changes, false);
        let mut trie = StateTrie::default();
        trie.apply(changes)?;
        trie.commit();
        let changes = RwLock::new(B256Map::from_iter([(hash, layers)]));
        Ok(Self { state: Arc::new(state), trie: Some(trie), changes })
    }

    /// This fork for a copy of the chain, which may have another state after its first block.
    pub(super) fn for_copy(&self, keeps_first_state: bool) -> Self {
        let trie = self.trie.clone().filter(|_| keeps_first_state);
        let changes = RwLock::new(self.changes.read().clone());
        Self { state: Arc::clone(&self.state), trie, changes }
    }

    /// The trie after block `number`, if the new chain starts there.
    pub(super) fn first_trie(&self, number: u64) -> Option<StateTrie> {
        (number == self.state.number()).then(|| self.trie.clone()).flatten()
    }

    pub(crate) fn state(&self) -> &RemoteState {
        &self.state
    }

    pub(super) fn remember(&self, hash: B256, changes: &Layers) {
        self.changes.write().insert(hash, changes.clone());
    }

    pub(super) fn changes_until(&self, hash: B256) -> Layers {
        self.changes.read().get(&hash).cloned().unwrap_or_default()
    }
}
