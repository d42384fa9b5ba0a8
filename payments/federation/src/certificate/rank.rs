//! Which of two certificates is the later one (ADR 0084).
//!
//! A restored disk or a doubled key can give one height two decisions. If only one of them has a change, heights alone would keep
//! the two sides apart for ever. So the *epoch* counts first: the number of earlier changes, which each ballot signs.

/// The order of the fields is the order of certificates.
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
    /// Former operators can only repeat their change at a greater height, and only until their successors have decided. Without
    /// that, successors who start at two heights might have a quorum at neither.
    pub(crate) fn supersedes(self, last: Self, has_same_change: bool) -> bool {
        self > last
            && (self.epoch == last.next_epoch() || self.epoch == last.epoch && has_same_change)
    }
}
