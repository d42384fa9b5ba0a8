//! The hints that came with a block, as far as the engine uses them.
//!
//! Hints can come from anybody, so the engine limits them: a transaction waits for earlier ones only,
//! and times are within bounds.

use warpline_primitives::{AccessHints, Chance, TransactionHints};

use crate::block::position::TxIndex;

/// The bounds of a transaction's time, in nanoseconds.
const TIMES_NS: std::ops::RangeInclusive<u64> = 1_000..=60_000_000_000;

/// The hints at a block, if there are any.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BoundedHints<'b> {
    hints: Option<&'b AccessHints>,
    /// Whether a transaction with a late conflict waits before it starts. Otherwise it starts at
    /// once, because the other one has probably ended before the conflict.
    waits_early: bool,
}

impl<'b> From<Option<&'b AccessHints>> for BoundedHints<'b> {
    fn from(hints: Option<&'b AccessHints>) -> Self {
        Self { hints, ..Self::NONE }
    }
}

impl<'b> BoundedHints<'b> {
    /// No hints.
    pub(crate) const NONE: Self = Self { hints: None, waits_early: false };

    /// The same hints, for slow reads, which make all times uncertain.
    pub(crate) const fn waiting_early(self) -> Self {
        Self { waits_early: true, ..self }
    }

    /// Whether there are hints.
    pub(crate) const fn are_given(&self) -> bool {
        self.hints.is_some()
    }

    /// The hints at each transaction, in block order.
    pub(crate) fn transactions(&self) -> &'b [TransactionHints] {
        self.hints.map(|hints| &*hints.transactions).unwrap_or_default()
    }

    fn of(&self, tx: usize) -> Option<&'b TransactionHints> {
        self.hints?.of(tx)
    }

    /// The expected time of the transaction at index `tx`, in nanoseconds.
    pub(crate) fn time_ns(&self, tx: usize) -> Option<u64> {
        self.of(tx)?.time_ns.map(|ns| ns.clamp(*TIMES_NS.start(), *TIMES_NS.end()))
    }

    /// The earlier transaction after which `tx` should start.
    pub(crate) fn starts_after(&self, tx: TxIndex) -> Option<TxIndex> {
        let hints = self.of(tx.get()).filter(|hints| self.waits_early || !hints.is_late)?;
        hints.after.filter(|after| *after < tx.get()).map(TxIndex::new)
    }

    /// Whether `tx` is expected to read what others change.
    pub(crate) fn is_likely_to_conflict(&self, tx: TxIndex) -> bool {
        self.of(tx.get()).is_some_and(|hints| hints.conflict > Chance::EVEN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hints(transactions: impl IntoIterator<Item = TransactionHints>) -> AccessHints {
        AccessHints { transactions: transactions.into_iter().collect() }
    }

    #[test]
    fn a_transaction_waits_for_earlier_ones_only() {
        let after = |after| TransactionHints { after, ..TransactionHints::default() };
        let given = [Some(0), Some(0), Some(2), Some(7), Some(usize::MAX), None, Some(5)];
        let hints = hints(given.map(after));
        let hints = BoundedHints::from(Some(&hints));
        let found: Vec<_> =
            (0..8).map(|tx| hints.starts_after(TxIndex(tx)).map(TxIndex::get)).collect();
        assert_eq!(found, [None, Some(0), None, None, None, None, Some(5), None]);
        assert_eq!(BoundedHints::NONE.starts_after(TxIndex(1)), None);
    }

    #[test]
    fn a_transaction_that_conflicts_late_waits_only_if_reads_are_slow() {
        let late =
            TransactionHints { after: Some(0), is_late: true, ..TransactionHints::default() };
        let hints = hints([TransactionHints::default(), late]);
        let hints = BoundedHints::from(Some(&hints));
        assert_eq!(hints.starts_after(TxIndex(1)), None);
        assert_eq!(hints.waiting_early().starts_after(TxIndex(1)), Some(TxIndex(0)));
    }

    #[test]
    fn times_are_within_bounds() {
        let time = |time_ns| TransactionHints { time_ns, ..TransactionHints::default() };
        let hints = hints([Some(0), Some(u64::MAX), Some(5_000), None].map(time));
        let hints = BoundedHints::from(Some(&hints));
        let found = [0, 1, 2, 3, 4].map(|tx| hints.time_ns(tx));
        let [least, most] = [*TIMES_NS.start(), *TIMES_NS.end()];
        assert_eq!(found, [Some(least), Some(most), Some(5_000), None, None]);
    }
}
