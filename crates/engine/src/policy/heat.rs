//! How transactions share a slot.
//!
//! ```text
//!              third read                      3 credits
//!   Private ---------------> Constant    Trial ----------> Repaired
//!      |                                 ^ ^ | <----------
//!      +---------------------------------+ | |   strikes, or far writes
//!        a conflict, or          32 writes | v a pin, or strikes
//!        two near reads in a row          Exact
//! ```

/// How an execution reads a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    /// The transactions that use the slot are few, or far apart.
    Private,
    /// Many read it, and none has written it. Workers keep copies, and take no lock.
    Constant,
    /// Transactions contend for it. Executions record what they do with it, and publish their writes.
    Trial,
    /// Repairs succeed. Executions record what they do with their worker's copy, and only the commit writes the slot.
    Repaired,
    /// Repairs fail. Executions need its true value, and its conflicts count against their class.
    Exact,
}

impl Sharing {
    /// Whether the commit can repair an execution that has read the slot in this way.
    pub const fn is_recorded(self) -> bool {
        matches!(self, Self::Trial | Self::Repaired)
    }
}

/// Where the last write of a slot lies, seen from a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Distance {
    /// The block has not written the slot.
    Unwritten,
    /// So close that both transactions may well run at the same time.
    Near,
    /// A conflict is so unlikely that recording would cost more than it saves.
    Far,
}

/// A write is near within this many transactions for each worker.
const NEAR_FOR_EACH_WORKER: usize = 8;

impl Distance {
    /// The distance of a write that lies `gap` transactions back.
    pub const fn of(gap: usize, workers: usize) -> Self {
        if gap <= NEAR_FOR_EACH_WORKER * workers { Self::Near } else { Self::Far }
    }
}

/// What an execution has shown about a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// An execution that has not recorded the slot must be repeated.
    Conflict,
    /// A repair, or a try of one, has succeeded.
    Credit,
    /// A transaction has changed a repaired slot, whose last write lies at this distance.
    Used(Distance),
    /// A repair, or a try of one, has failed.
    Strike,
    /// The execution pins the value.
    Pinned,
}

/// A slot is constant after this many reads.
const CONSTANT_FROM: u8 = if cfg!(feature = "model") { 1 } else { 3 };
/// A slot is on trial after this many near reads in a row. Accounts that are chosen at random rarely have two.
const TRIAL_FROM: u8 = if cfg!(feature = "model") { 1 } else { 2 };
/// The least score of a repaired slot. In real blocks, a slot often gets one payment, and then an exact read.
const REPAIRED_FROM: i8 = if cfg!(feature = "model") { 1 } else { 3 };
/// A failed repair repeats a transaction in the serial part, and loses what this many repairs gain.
const STRIKE: i8 = 4;
const EXACT: i8 = -2 * STRIKE;
const MAX_SCORE: i8 = 4 * STRIKE;
/// An exact slot gets a new trial after this many writes. So a few unusual calls cannot spoil it for ever.
const RETRY_AFTER: u8 = 32;

/// What a block has shown about a slot so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct Heat {
    /// The only part that outlasts the block.
    pub(crate) score: i8,
    /// The reads of an unwritten slot.
    reads: u8,
    /// The last reads in a row that were near.
    near_reads: u8,
    /// The writes since the slot has become exact.
    exact_writes: u8,
    has_conflicted: bool,
    /// Whether a worker may have a copy of the unwritten slot.
    pub(crate) is_copied: bool,
    /// Whether the slot's repairs have had a verdict in this block.
    is_judged: bool,
}

impl Heat {
    /// The heat of a slot that has ended an earlier block with this score.
    pub(crate) fn with_score(score: i8) -> Self {
        Self { score, ..Self::default() }
    }

    /// Counts a read.
    pub const fn read(&mut self, last_write: Distance) -> Sharing {
        if self.is_repaired() {
            return Sharing::Repaired;
        }
        if self.is_exact() {
            return Sharing::Exact;
        }
        match last_write {
            Distance::Unwritten => self.reads = self.reads.saturating_add(1),
            Distance::Near => self.near_reads = self.near_reads.saturating_add(1),
            Distance::Far => self.near_reads = 0,
        }
        if self.has_conflicted || self.near_reads >= TRIAL_FROM {
            Sharing::Trial
        } else if matches!(last_write, Distance::Unwritten) && self.reads >= CONSTANT_FROM {
            self.is_copied = true;
            Sharing::Constant
        } else {
            Sharing::Private
        }
    }

    /// Counts a write.
    pub const fn write(&mut self) {
        if self.is_exact() {
            self.exact_writes += 1;
            if self.exact_writes >= RETRY_AFTER {
                self.exact_writes = 0;
                self.score += STRIKE;
            }
        }
    }

    /// Returns whether this is the block's first verdict on the slot's repairs.
    pub fn judge(&mut self, verdict: Verdict) -> bool {
        let score = match verdict {
            Verdict::Conflict => {
                self.has_conflicted = true;
                return false;
            }
            Verdict::Used(Distance::Far | Distance::Unwritten) if !self.has_conflicted => {
                self.score - 1
            }
            Verdict::Credit | Verdict::Used(_) => self.score + 1,
            Verdict::Strike => self.score - STRIKE,
            Verdict::Pinned => EXACT,
        };
        self.score = score.clamp(EXACT, MAX_SCORE);
        !std::mem::replace(&mut self.is_judged, true)
    }

    pub(crate) const fn is_repaired(self) -> bool {
        self.score >= REPAIRED_FROM
    }

    /// Whether the slot's conflicts count against the class of a call.
    pub const fn is_exact(self) -> bool {
        self.score == EXACT
    }
}

#[cfg(all(test, not(feature = "model")))]
mod tests {
    use super::{Distance::*, Sharing::*, *};

    #[test]
    fn only_contention_puts_a_slot_on_trial() {
        let mut heat = Heat::default();
        let reads = [Unwritten, Unwritten, Unwritten, Near, Far, Near, Near, Far];
        let expected = [Private, Private, Constant, Private, Private, Private, Trial, Private];
        assert_eq!(reads.map(|distance| heat.read(distance)), expected);
        heat.judge(Verdict::Conflict);
        assert_eq!(heat.read(Far), Trial);
    }

    #[test]
    fn a_slot_is_repaired_while_most_repairs_succeed() {
        let mut heat = Heat::default();
        for round in 0..100 {
            heat.judge(if round % 10 == 9 { Verdict::Strike } else { Verdict::Used(Near) });
            assert_eq!(heat.read(Near) == Repaired, round >= 2, "{round}");
        }
        (0..5).for_each(|_| _ = heat.judge(Verdict::Strike));
        assert_eq!(heat.read(Near), Exact);
    }

    #[test]
    fn a_slot_that_has_cooled_down_is_no_longer_recorded() {
        let mut score = MAX_SCORE;
        for _block in 0..MAX_SCORE {
            let mut heat = Heat::with_score(score);
            if heat.read(Unwritten) == Repaired {
                heat.judge(Verdict::Used(Unwritten));
            }
            score = heat.score;
        }
        assert_eq!(Heat::with_score(score).read(Unwritten), Private);
    }

    #[test]
    fn an_exact_slot_gets_another_trial() {
        let mut heat = Heat::default();
        heat.judge(Verdict::Conflict);
        heat.judge(Verdict::Pinned);
        for _ in 0..RETRY_AFTER {
            assert_eq!(heat.read(Near), Exact);
            heat.write();
        }
        assert_eq!(heat.read(Near), Trial);
    }
}
