//! The positions in the queue of accepted peg-outs that [sweeps](warpline_peg::Sweep) have paid.
//!
//! A sweep may skip peg-outs that offer too little fee.

use warpline_peg::MAX_PEG_OUTS;

/// All positions below `end`, except for `deferred`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PaidPositions {
    pub(crate) end: u64,
    /// The positions that sweeps have skipped, in ascending order.
    pub(crate) deferred: Vec<u64>,
}

impl PaidPositions {
    pub(crate) fn contains(&self, position: u64) -> bool {
        position < self.end && self.deferred.binary_search(&position).is_err()
    }

    /// All other positions, in ascending order.
    pub(crate) fn unpaid(&self) -> impl Iterator<Item = u64> {
        self.deferred.iter().copied().chain(self.end..)
    }

    /// The state after a sweep with `count` peg-outs. `listed` has the positions that the sweep
    /// lists. If it is empty, the sweep pays the oldest ones.
    pub(crate) fn after(&self, count: u64, listed: &[u64]) -> Self {
        let Some(last) = listed.last() else {
            let deferred_paid = self.deferred.len().min(count.try_into().unwrap_or(usize::MAX));
            return Self {
                end: self.end.saturating_add(count - deferred_paid as u64),
                deferred: self.deferred[deferred_paid..].to_vec(),
            };
        };
        let end = self.end.max(last.saturating_add(1));
        // Operators never queue more than `MAX_PEG_OUTS` unpaid peg-outs, so the `take` only bounds
        // the work for an absurd position in `listed`.
        let deferred = self
            .unpaid()
            .take_while(|it| *it < end)
            .take(MAX_PEG_OUTS)
            .filter(|it| !listed.contains(it));
        Self { end, deferred: deferred.collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deferred_position_stays_unpaid_until_a_sweep_pays_it() {
        let mut paid = PaidPositions::default();
        for (count, listed, unpaid) in [
            (2, &[][..], [2, 3, 4, 5]),
            (2, &[3, 6], [2, 4, 5, 7]),
            (1, &[4], [2, 5, 7, 8]),
            (1, &[], [5, 7, 8, 9]),
            (2, &[], [8, 9, 10, 11]),
        ] {
            paid = paid.after(count, listed);
            assert!(paid.unpaid().take(4).eq(unpaid), "{paid:?}");
            assert!((0..=unpaid[3]).filter(|it| !paid.contains(*it)).eq(unpaid));
        }
    }
}
