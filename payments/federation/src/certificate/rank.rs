//! Which of two certificates is the later one (`docs/design/finality.md`).
//!
//! An operator can equivocate after a restore from a backup, or if its key runs twice. One height
//! can then have two [decisions](crate::certificate::Decision). If only one has a change, an order
//! by height would never reunite the two sides. So the epoch, which each vote signs, counts first.

/// The sort key of a commit certificate. The derived `Ord` depends on the order of the fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Rank {
    pub(crate) epoch: usize,
    pub(crate) has_change: bool,
    pub(crate) height: u64,
}

impl Rank {
    /// The epoch of the next decision.
    pub(crate) const fn next_epoch(self) -> usize {
        self.epoch + self.has_change as usize
    }

    /// Whether a node takes this certificate after `last`.
    ///
    /// It must sort after `last`, and normally belongs to the epoch of the next decision. There is
    /// one exception: while `last` is a change, the outgoing validators may certify the same change
    /// at a greater height. Otherwise, the new validators could start at two different heights, and
    /// have a quorum at neither.
    pub(crate) fn supersedes(self, last: Self, has_same_change: bool) -> bool {
        self > last
            && (self.epoch == last.next_epoch() || self.epoch == last.epoch && has_same_change)
    }
}
