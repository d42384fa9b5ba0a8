//! How much history a chain keeps.

use std::time::Duration;

use alloy_eips::BlockNumHash;
use warpline_storage::{Durability, StorageError, Writer};

use super::{Chain, ChainView};

/// The states that each mode keeps, for reorganisations and for clients that are a moment behind.
const MIN_STATES: u64 = 64;
/// The blocks of a minimal node. Wallets find their receipts in these.
const MINIMAL_BLOCKS: u64 = 1024;

/// The blocks, receipts and states that a chain keeps. Each mode keeps block 0, the last 64 states, the 256 blocks
/// before its first state, and everything from the last final block on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum History {
    /// Everything.
    #[default]
    Archive,
    /// This number of blocks before the head, with their states.
    Blocks(u64),
    /// The blocks whose timestamps are at most this far before that of the head, with their states.
    Time(Duration),
    /// The last 1,024 blocks.
    Minimal,
}

/// All rules for removing history.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Expiry {
    history: History,
    /// See [`ChainOptions::keep_states`](super::ChainOptions::keep_states).
    pub(super) keep_states: Option<u64>,
    /// The last block that a peg has made final. `None` without a peg.
    pegged: Option<u64>,
    /// The blocks before the head that stay in each mode.
    min_blocks: u64,
}

impl Expiry {
    /// Removes some of the history that `view` no longer needs. Returns whether more remains.
    pub(super) fn apply(
        &self,
        writer: &mut Writer,
        view: &ChainView,
    ) -> Result<bool, StorageError> {
        let head = view.head().header.number;
        let (states, blocks) = match self.history {
            History::Archive if self.keep_states.is_none() => return Ok(false),
            History::Archive => (0, 0),
            History::Blocks(count) => (head.saturating_sub(count), head),
            History::Time(time) => (first_within(view, time)?, head),
            History::Minimal => (head, head.saturating_sub(MINIMAL_BLOCKS)),
        };
        let last_final =
            view.finality().finalized(head).unwrap_or(0).min(self.pegged.unwrap_or(head));
        let states = states.min(last_final).min(head.saturating_sub(MIN_STATES));
        let blocks = blocks.min(states).min(head.saturating_sub(self.min_blocks));
        writer.expire(
            states.max(self.keep_states.map_or(0, |keep| head.saturating_sub(keep))),
            blocks,
        )
    }
}

/// The first block that is at most `time` older than the head.
fn first_within(view: &ChainView, time: Duration) -> Result<u64, StorageError> {
    let since = view.head().header.timestamp.saturating_sub(time.as_secs());
    let (mut first, mut last) = (view.complete_from(), view.head().header.number);
    while first < last {
        let middle = first.midpoint(last);
        match view.header(middle)?.is_some_and(|it| it.header.timestamp < since) {
            true => first = middle + 1,
            false => last = middle,
        }
    }
    Ok(first)
}

impl Chain {
    /// Lets the chain remove older history while it writes new blocks. Nothing brings that history back.
    pub fn set_history(&mut self, history: History) {
        self.writer.change_expiry(|expiry| expiry.history = history);
        self.peg().inspect(|guard| self.keep_from(guard.record().kept_block()));
    }

    /// Keeps everything from the last final block of a peg on.
    pub(super) fn keep_from(&self, last_final: Option<BlockNumHash>) {
        self.writer.change_expiry(|it| it.pegged = Some(last_final.unwrap_or_default().number));
    }

    /// Keeps the blocks that the Raft log of a cluster can repeat.
    #[doc(hidden)]
    pub fn keep_for_cluster(&self) {
        self.writer.change_expiry(|expiry| expiry.min_blocks = 8192);
    }

    /// Removes all older history now. `progress` gets the first block with a state.
    #[doc(hidden)]
    pub fn expire(&mut self, mut progress: impl FnMut(u64)) -> Result<(), StorageError> {
        self.commit()?;
        let (expiry, mut is_due) = (self.writer.change_expiry(|expiry| *expiry), true);
        while is_due {
            let mut writer = self.database().writer()?;
            is_due = expiry.apply(&mut writer, &self.view)?;
            writer.commit(if is_due { Durability::Deferred } else { Durability::Durable })?;
            self.view = self.writer.reload()?;
            progress(self.view.earliest_state());
        }
        self.database().settle()
    }
}
