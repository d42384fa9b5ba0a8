//! How much history a chain keeps.

use std::{
    ops::RangeInclusive,
    time::{Duration, SystemTime},
};

use alloy_eips::BlockNumHash;
use warpline_storage::{Durability, StorageError, Writer};

use super::{Chain, ChainView};

/// The states that each mode keeps, for reorganisations and for clients that are a moment behind.
const MIN_STATES: u64 = 64;
/// The blocks of a minimal node. Wallets find their receipts in these.
const MINIMAL_BLOCKS: u64 = 1024;
/// A longer pause between two blocks may be a jump of the clock, which only a rewind undoes.
const MIN_JUMP_S: u64 = 600;
/// The state before such a jump stays for as long as the jump, but at most this long.
const MAX_HOLD_S: u64 = 24 * 3600;
/// A window ignores a pause if it is longer than this fraction of the window.
const JUMPS_PER_WINDOW: u64 = 64;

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
    /// The blocks whose timestamps are at most this far before that of the head, with their states. The longest
    /// pause between them does not count, because it may be a jump of the clock.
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
    /// Whether the state before a recent jump of the timestamps stays. The clients of a development node jump on purpose.
    keeps_way_back: bool,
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
            History::Time(time) => {
                let first = timeline(view, view.complete_from()).first_of_window(time.as_secs())?;
                // The state of block 0 goes with that of block 1.
                (if first > 1 { first } else { 0 }, head)
            }
            History::Minimal => (head, head.saturating_sub(MINIMAL_BLOCKS)),
        };
        let last_final =
            view.finality().finalized(head).unwrap_or(0).min(self.pegged.unwrap_or(head));
        let states = states.min(last_final).min(head.saturating_sub(MIN_STATES));
        let blocks = blocks.min(states).min(head.saturating_sub(self.min_blocks));
        let states = states.max(self.keep_states.map_or(0, |keep| head.saturating_sub(keep)));
        let held = if self.keeps_way_back {
            timeline(view, view.earliest_state()).last_before_jump()?
        } else {
            head
        };
        writer.expire(states.min(held), blocks)
    }
}

/// The timestamps of consecutive blocks, in seconds. They do not fall.
struct Timeline<F> {
    blocks: RangeInclusive<u64>,
    time_of: F,
}

/// A long time between a block and its child.
#[derive(Clone, Copy)]
struct Pause {
    parent: u64,
    seconds: u64,
    /// The timestamp of the child.
    end: u64,
}

impl<F: Fn(u64) -> Result<u64, StorageError>> Timeline<F> {
    /// The first block that is at most `seconds` older than the last one.
    fn first_within(&self, seconds: u64) -> Result<u64, StorageError> {
        let (mut first, mut last) = self.blocks.clone().into_inner();
        let since = (self.time_of)(last)?.saturating_sub(seconds);
        while first < last {
            let middle = first.midpoint(last);
            if (self.time_of)(middle)? < since { first = middle + 1 } else { last = middle }
        }
        Ok(first)
    }

    /// The pauses above `min` seconds that have ended in the last `seconds`. The search halves only ranges of blocks
    /// that span more than `min`, so it reads few headers.
    fn pauses(&self, seconds: u64, min: u64) -> Result<Vec<Pause>, StorageError> {
        let point = |number| (self.time_of)(number).map(|time| (number, time));
        let first = self.first_within(seconds)?.saturating_sub(1).max(*self.blocks.start());
        let (mut ranges, mut pauses) =
            (vec![(point(first)?, point(*self.blocks.end())?)], Vec::new());
        while let Some((low @ (parent, start), high @ (last, end))) = ranges.pop() {
            match end.saturating_sub(start) {
                seconds if seconds <= min => {}
                seconds if parent + 1 == last => pauses.push(Pause { parent, seconds, end }),
                _ => {
                    let middle = point(parent.midpoint(last))?;
                    ranges.extend([(low, middle), (middle, high)]);
                }
            }
        }
        Ok(pauses)
    }

    /// The first block of a window, in which the longest pause does not count.
    fn first_of_window(&self, seconds: u64) -> Result<u64, StorageError> {
        let pauses = self.pauses(seconds, seconds / JUMPS_PER_WINDOW)?;
        self.first_within(
            seconds.saturating_add(pauses.iter().map(|it| it.seconds).max().unwrap_or(0)),
        )
    }

    /// The block before the earliest recent jump, or else the last block.
    fn last_before_jump(&self) -> Result<u64, StorageError> {
        let (last, pauses) = (*self.blocks.end(), self.pauses(MAX_HOLD_S, MIN_JUMP_S)?);
        let now = (self.time_of)(last)?;
        let recent = pauses.iter().filter(|it| now.saturating_sub(it.end) < it.seconds);
        Ok(recent.map(|it| it.parent).min().unwrap_or(last))
    }
}

/// The blocks of `view` from `first` on. Block 0 is left out, because a genesis file can have any time.
fn timeline(view: &ChainView, first: u64) -> Timeline<impl Fn(u64) -> Result<u64, StorageError>> {
    let head = view.head().header.number;
    let time_of = |number| Ok(view.header(number)?.map_or(u64::MAX, |it| it.header.timestamp));
    Timeline { blocks: first.max(1).min(head)..=head, time_of }
}

impl Chain {
    /// Lets the chain remove older history while it writes new blocks. Nothing brings that history back.
    pub fn set_history(&mut self, history: History) {
        self.writer.change_expiry(|it| (it.history, it.keeps_way_back) = (history, true));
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
        let (mut expiry, mut is_due) = (self.writer.change_expiry(|expiry| *expiry), true);
        // On a full disk, the space matters more than a pause that this clock does not show as a jump.
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        expiry.keeps_way_back = self.head().header.timestamp > now
            || self.reader().space().is_none_or(|it| it.free > 2 * it.reserve);
        while is_due {
            let mut writer = self.database().writer()?;
            is_due = expiry.apply(&mut writer, &self.view)?;
            // Only a durable commit deletes files.
            let has_room = self.reader().check_space().is_ok();
            writer.commit(if is_due && has_room {
                Durability::Deferred
            } else {
                Durability::Durable
            })?;
            self.view = self.writer.reload()?;
            progress(self.view.earliest_state());
        }
        self.database().shrink()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 24 * 3600;
    const JUMP_AFTER: u64 = 100 * DAY;

    /// One block each second, and `later` ones after a jump.
    fn chain(jump: u64, later: u64) -> Timeline<impl Fn(u64) -> Result<u64, StorageError>> {
        let time_of = move |number| Ok(number + if number > JUMP_AFTER { jump } else { 0 });
        Timeline { blocks: 1..=JUMP_AFTER + later, time_of }
    }

    #[test]
    fn one_jump_does_not_shorten_a_window() {
        for jump in [0, DAY, 29 * DAY, 365 * DAY] {
            for later in [1, 80, 3 * DAY, 31 * DAY] {
                let kept =
                    JUMP_AFTER + later - chain(jump, later).first_of_window(30 * DAY).unwrap();
                assert!((30 * DAY..=30 * DAY + 1).contains(&kept), "{jump} {later} {kept}");
            }
        }
    }

    #[test]
    fn the_state_before_a_jump_stays_for_a_while() {
        for (jump, later, is_held) in [
            (300, 80, false),
            (3600, 3000, true),
            (3600, 4000, false),
            (365 * DAY, DAY, true),
            (365 * DAY, DAY + 2, false),
        ] {
            let expected = JUMP_AFTER + if is_held { 0 } else { later };
            assert_eq!(chain(jump, later).last_before_jump().unwrap(), expected, "{jump} {later}");
        }
    }
}
