//! Finds blocks that reach an operator hours late, so that none of them becomes final (`docs/design/finality.md`).
//!
//! Deadlines in contracts follow the time of blocks. If a sequencer stalls right after a block with
//! the claim of a swap, that claim stays valid for ever, while the hub's Lightning HTLC expires.
//!
//! A block is *late* if it has transactions, and the operator has watched its node lack the block
//! for [`LATE_S`] after the block's time. An operator that was away has seen no such thing, so an
//! outage of the operators discards no block. What it has seen [stays true](Lack) after a restart.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use warpline_coin::ChainNodeError;
use warpline_peg::Anchor;

use crate::chain::source::{Candidate, ChainSource};

/// A hub has about nine hours between the deadline of a claim and the expiry of its Lightning HTLC.
pub(crate) const LATE_S: u64 = 2 * 3_600;
/// After a longer pause between two answers of its nodes, the operator's watch begins again.
const MAX_PAUSE: Duration = Duration::from_secs(300);
/// How long an operator refuses a late block while a quorum is present and decides nothing.
const PATIENCE: Duration = Duration::from_secs(120);
/// The time that the sequencer gets to obey a repetition.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);
/// How often an operator stores what its node lacks during a stall, in seconds.
const STORE_INTERVAL_S: u64 = 300;
/// The most headers in one request.
const BATCH_BLOCKS: u64 = 128;

/// Whether a block with the time `timestamp` is late for an operator that has watched since
/// `since`, and whose node has lacked the block at `lacked_at`. All are in Unix seconds.
pub(crate) fn is_late(timestamp: u64, since: u64, lacked_at: u64) -> bool {
    lacked_at.saturating_sub(timestamp.max(since)) >= LATE_S
}

/// An operator's answer to a late block. It votes for a *repetition* of the last decision, which
/// makes all nodes remove the blocks after the final one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Objection {
    /// The number of the first late block.
    pub(super) block: u64,
    /// Whether the operator refuses that block and its descendants. It gives way if no quorum
    /// agrees. Otherwise two halves that have seen different things would stop finality for ever.
    pub(super) is_firm: bool,
    /// Whether it proposes a repetition now.
    pub(super) is_due: bool,
}

/// One poll of an operator.
#[derive(Clone, Copy, Debug)]
pub(super) struct Poll {
    pub(super) newest: Candidate,
    /// The monotonic time.
    pub(super) now: Duration,
    /// The clock, in Unix seconds.
    pub(super) time: u64,
    /// The height of the last decision.
    pub(super) height: u64,
    pub(super) has_quorum: bool,
    /// Without its bitcoin node, a node cannot import the blocks that the sequencer offers.
    pub(super) reads_bitcoin: bool,
}

/// A node's newest block after a watch of at least [`LATE_S`]. Any further block that was that old by then is late.
///
/// During a stall, the operator keeps it in `signer.stall`, because a stall is a likely reason for a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lack {
    newest: Anchor,
    /// The time of that block, and the time of the poll, in Unix seconds.
    timestamp: u64,
    seen_at: u64,
}

/// What an operator has seen of its node.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    last: Option<Poll>,
    lack: Option<Lack>,
    /// What the next start finds.
    pub(crate) stored: Option<Lack>,
    /// The start of the watch, in Unix seconds.
    since: u64,
    /// The monotonic time of the last poll that has continued the watch.
    continued_at: Duration,
    /// The number and the time of a final block. No later block is older.
    floor: (u64, u64),
    /// The first late block that is not final, and its time.
    late: Option<(Anchor, u64)>,
    /// The monotonic time of the last decision.
    decided_at: Duration,
    /// The monotonic time from which [`PATIENCE`] counts.
    undecided_since: Duration,
}

impl Watch {
    pub(crate) fn resume(stored: Option<Lack>) -> Self {
        Self { lack: stored, stored, ..Self::default() }
    }

    /// Passes the lack to `write` if the stored one is outdated. A working chain has none.
    pub(super) fn store<E>(
        &mut self,
        write: impl FnOnce(&Option<Lack>) -> Result<(), E>,
    ) -> Result<(), E> {
        let lack = self.lack.filter(|it| is_late(it.timestamp, 0, it.seen_at));
        let is_outdated = match (self.stored, lack) {
            (Some(old), Some(new)) => old.seen_at.abs_diff(new.seen_at) >= STORE_INTERVAL_S,
            (old, new) => old != new,
        };
        // The node has a late block by now, so only the stored lack lets the next start find it.
        if is_outdated && self.late.is_none() {
            write(&lack)?;
            self.stored = lack;
        }
        Ok(())
    }

    /// Judges the blocks that the node has added since the last poll.
    ///
    /// After an error, the operator must not vote for `poll.newest`. The next poll judges the same blocks.
    pub(super) fn observe(
        &mut self,
        chain: &dyn ChainSource,
        poll: Poll,
    ) -> Result<Option<Objection>, ChainNodeError> {
        let Poll { newest, now, time, .. } = poll;
        if self.last.is_none() || now.saturating_sub(self.continued_at) > MAX_PAUSE {
            (self.since, self.continued_at) = (time, now);
        } else if poll.reads_bitcoin {
            self.continued_at = now;
        }
        // This, and the second case below, follow the correction of a clock that was ahead.
        self.lack.take_if(|it| it.seen_at > time + MAX_PAUSE.as_secs());
        self.late.take_if(|(block, timestamp)| {
            block.block <= newest.finalized.block || !is_late(*timestamp, 0, time)
        });
        let last = self.last.unwrap_or(poll);
        if last.height != poll.height {
            self.decided_at = now;
        }
        if self.late.is_none() || last.height != poll.height || !poll.has_quorum {
            self.undecided_since = now;
        }
        if self.last.is_none_or(|it| it.newest.candidate != newest.candidate)
            && !self.late.map_or(Ok(false), |(block, _)| chain.contains(&block))?
        {
            self.late = self.find_late(chain, &newest)?;
            if let Some((Anchor { block, .. }, _)) = self.late {
                tracing::warn!(block, "refusing a block that has appeared hours late");
            }
        }
        self.last = Some(poll);
        if is_late(0, self.since, time) {
            let (newest, timestamp) = (newest.candidate, newest.timestamp);
            self.lack = Some(Lack { newest, timestamp, seen_at: time });
        }
        Ok(self.late.map(|(Anchor { block, .. }, _)| Objection {
            block,
            is_firm: now.saturating_sub(self.undecided_since) < PATIENCE,
            is_due: now.saturating_sub(self.decided_at) >= REPEAT_INTERVAL,
        }))
    }

    /// The first late block among those that the node has lacked.
    fn find_late(
        &mut self,
        chain: &dyn ChainSource,
        newest: &Candidate,
    ) -> Result<Option<(Anchor, u64)>, ChainNodeError> {
        let Some(lack) = self.lack else { return Ok(None) };
        let finalized = newest.finalized.block;
        let is_old = |timestamp| is_late(timestamp, 0, lack.seen_at);
        // The floor spares a working chain all requests, except one in each `LATE_S`.
        if is_old(self.floor.1) && self.floor.0 != finalized {
            let time = chain.block(finalized)?.map_or(0, |it| it.header.timestamp);
            self.floor = (finalized, time);
        }
        if !is_old(self.floor.1) {
            return Ok(None);
        }
        let known = Some(lack.newest).filter(|it| it.block > finalized);
        let mut first = 1 + match known {
            Some(known) if chain.contains(&known)? => known.block,
            _ => finalized,
        };
        while first <= newest.candidate.block {
            let end = newest.candidate.block.min(first.saturating_add(BATCH_BLOCKS - 1));
            let blocks = chain.blocks(first..=end)?;
            if blocks.len() as u64 != end - first + 1 {
                return Err(ChainNodeError::Format("eth_getBlockByNumber"));
            }
            for block in blocks {
                if !is_old(block.header.timestamp) {
                    return Ok(None);
                }
                if block.header.gas_used > 0 {
                    return Ok(Some((block.anchor(), block.header.timestamp)));
                }
            }
            first = end + 1;
        }
        Ok(None)
    }
}
