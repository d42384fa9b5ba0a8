//! How transactions share a slot, and what earlier blocks have shown about that.
//!
//! ```text
//!              third read                     3 credits
//!   Private ---------------> Constant   Trial ----------> Repaired
//!      |                        |        ^ ^ | <----------
//!      +------------------------+--------+ | |   strikes
//!                first write     32 writes | v a pin, or strikes
//!                                         Exact
//! ```
//!
//! All of this only chooses between correct ways to read a slot.

use alloy_primitives::{Address, U256, map::HashMap};

/// How an execution reads a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sharing {
    /// Few transactions have used the slot.
    Private,
    /// Many read it, and none has written it. Workers keep copies, and take no lock.
    Constant,
    /// A transaction has written it. Executions record what they do with it, and publish their writes.
    Trial,
    /// Repairs succeed. Executions record what they do with their worker's copy, and only the commit writes the slot.
    Repaired,
    /// Repairs fail. Executions need its true value, and its conflicts count against their class.
    Exact,
}

impl Sharing {
    pub(crate) const fn is_recorded(self) -> bool {
        matches!(self, Self::Trial | Self::Repaired)
    }
}

/// What a repair, or a try of one, has shown about a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Credit,
    Strike,
    /// The execution pins the value.
    Pinned,
}

/// A slot is constant after this many reads.
const CONSTANT_FROM: u8 = if cfg!(feature = "model") { 1 } else { 3 };
/// The least score of a repaired slot. In real blocks, a slot often gets one payment, and then an exact read.
const REPAIRED_FROM: i8 = if cfg!(feature = "model") { 1 } else { 3 };
/// A failed repair repeats a transaction in the serial part, and loses what this many repairs gain.
const STRIKE: i8 = 4;
const EXACT: i8 = -2 * STRIKE;
const MAX_SCORE: i8 = 4 * STRIKE;
/// An exact slot gets a new trial after this many writes. So a few unusual calls cannot spoil it for ever.
const RETRY_AFTER: u8 = 32;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Heat {
    score: i8,
    /// The reads of an unwritten slot, or the writes of an exact one.
    count: u8,
    /// Whether a worker may have a copy of the unwritten slot.
    pub(super) is_copied: bool,
    /// Whether the slot has had a verdict in this block.
    is_judged: bool,
}

impl Heat {
    /// Counts a read.
    pub(super) const fn read(&mut self, is_written: bool) -> Sharing {
        if self.is_repaired() {
            return Sharing::Repaired;
        }
        if self.is_exact() {
            return Sharing::Exact;
        }
        if is_written {
            return Sharing::Trial;
        }
        self.count = self.count.saturating_add(1);
        if self.count < CONSTANT_FROM {
            return Sharing::Private;
        }
        self.is_copied = true;
        Sharing::Constant
    }

    /// Counts a write.
    pub(super) const fn write(&mut self) {
        if self.is_exact() {
            self.count = self.count.saturating_add(1);
            if self.count >= RETRY_AFTER {
                self.score += STRIKE;
            }
        }
    }

    /// Returns whether this is the first verdict of the block.
    pub(super) fn judge(&mut self, verdict: Verdict) -> bool {
        let score = match verdict {
            Verdict::Credit => self.score + 1,
            Verdict::Strike => self.score - STRIKE,
            Verdict::Pinned => EXACT,
        };
        self.score = score.clamp(EXACT, MAX_SCORE);
        self.count = 0;
        !std::mem::replace(&mut self.is_judged, true)
    }

    pub(super) const fn is_repaired(self) -> bool {
        self.score >= REPAIRED_FROM
    }

    pub(super) const fn is_exact(self) -> bool {
        self.score == EXACT
    }
}

/// The most slots that the engine remembers, in less than 1 MiB.
const MAX_REMEMBERED: usize = 4_096;

/// The scores of slots in earlier blocks. A block learns nothing from a block with its own number, so a measurement that
/// repeats a block times first executions.
#[derive(Debug, Default)]
pub(super) struct Experience {
    /// The number of the block that is being executed.
    pub(super) block: u64,
    lessons: HashMap<(Address, U256), Lesson>,
    updates: u64,
}

#[derive(Debug)]
struct Lesson {
    score: i8,
    block: u64,
    /// The number of the update that has made it.
    update: u64,
}

impl Experience {
    #[inline]
    pub(super) fn heat(&self, address: Address, slot: U256) -> Heat {
        let lesson = self.lessons.get(&(address, slot)).filter(|lesson| lesson.block != self.block);
        Heat { score: lesson.map_or(0, |lesson| lesson.score), ..Heat::default() }
    }

    /// Remembers the heat of a slot at the end of a block. If there is no room, the older half goes.
    pub(super) fn remember(&mut self, address: Address, slot: U256, heat: Heat) {
        if self.lessons.len() >= MAX_REMEMBERED {
            let oldest = self.updates - MAX_REMEMBERED as u64 / 2;
            self.lessons.retain(|_, lesson| lesson.update > oldest);
        }
        self.updates += 1;
        let lesson = Lesson { score: heat.score, block: self.block, update: self.updates };
        self.lessons.insert((address, slot), lesson);
    }
}

#[cfg(all(test, not(feature = "model")))]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_repaired_while_most_repairs_succeed() {
        let mut heat = Heat::default();
        let reads = [false, false, false, true].map(|is_written| heat.read(is_written));
        assert_eq!(reads, [Sharing::Private, Sharing::Private, Sharing::Constant, Sharing::Trial]);
        for round in 0..100 {
            heat.judge(if round % 10 == 9 { Verdict::Strike } else { Verdict::Credit });
            assert_eq!(heat.read(true) == Sharing::Repaired, round >= 2, "{round}");
        }
        (0..5).for_each(|_| _ = heat.judge(Verdict::Strike));
        assert_eq!(heat.read(true), Sharing::Exact);
    }

    #[test]
    fn an_exact_slot_gets_another_trial() {
        let mut heat = Heat::default();
        heat.judge(Verdict::Pinned);
        for _ in 0..RETRY_AFTER {
            assert_eq!(heat.read(true), Sharing::Exact);
            heat.write();
        }
        assert_eq!(heat.read(true), Sharing::Trial);
    }

    #[test]
    fn the_experience_is_bounded_and_keeps_the_slots_in_use() {
        let mut experience = Experience::default();
        let repaired = Heat { score: MAX_SCORE, ..Heat::default() };
        for slot in 1..100_000_u32 {
            experience.remember(Address::ZERO, U256::from(slot), repaired);
            if slot % 1_000 == 1 {
                experience.remember(Address::ZERO, U256::ZERO, repaired);
            }
            assert!(experience.lessons.len() <= MAX_REMEMBERED);
            assert!(
                !experience.heat(Address::ZERO, U256::from(slot)).is_repaired(),
                "the same block"
            );
            experience.block += 1;
            assert!(experience.heat(Address::ZERO, U256::ZERO).is_repaired());
        }
        assert!(!experience.heat(Address::ZERO, U256::ONE).is_repaired());
    }
}
