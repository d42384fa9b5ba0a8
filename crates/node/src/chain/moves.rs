//! The moves of a chain's head that block hashes do not show: a test can revert a block, and mine the same one again.

use std::collections::VecDeque;

/// Upper bound on the remembered reverts, of which each went to a later block than the one before.
const MAX_REVERTS: usize = 1 << 16;

/// The reverts of a chain, and its switches to another chain by a reset or a load. They are numbered from 1.
#[derive(Debug, Default)]
pub(super) struct Moves {
    count: u64,
    last_switch: u64,
    /// The moves since the last switch, with the head after each. A move replaces those that went less far back.
    heads: VecDeque<(u64, u64)>,
}

/// The sum of some moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Moved {
    /// The number of the last move.
    pub(crate) count: u64,
    pub(crate) has_switched: bool,
    /// The lowest head on the current chain. All later blocks are new.
    pub(crate) lowest: Option<u64>,
}

impl Moves {
    pub(super) fn switched(&self, head: u64) -> Self {
        let count = self.count + 1;
        Self { count, last_switch: count, heads: [(count, head)].into() }
    }

    pub(super) fn revert(&mut self, head: u64) {
        self.count += 1;
        self.heads.truncate(self.heads.partition_point(|(_, earlier)| *earlier < head));
        self.heads.drain(..self.heads.len().saturating_sub(MAX_REVERTS));
        self.heads.push_back((self.count, head));
    }

    pub(super) fn after(&self, seen: u64) -> Moved {
        let first = self.heads.get(self.heads.partition_point(|(count, _)| *count <= seen));
        Moved {
            count: self.count,
            has_switched: self.last_switch > seen,
            lowest: first.map(|(_, head)| *head),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_head_is_that_of_the_unseen_moves() {
        let mut moves = Moves::default();
        [5, 3, 9, 7].into_iter().for_each(|head| moves.revert(head));
        assert_eq!(
            [0, 1, 2, 3, 4].map(|seen| moves.after(seen).lowest),
            [Some(3), Some(3), Some(7), Some(7), None]
        );
        assert_eq!(
            moves.switched(20).after(0),
            Moved { count: 5, has_switched: true, lowest: Some(20) }
        );
    }
}
