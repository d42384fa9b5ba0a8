//! Learning from conflicts: the calls of a [`Class`] that keeps conflicting run one after the other.
//!
//! The engine sorts a block's transactions into classes at its first conflict, or at its start if earlier blocks have had
//! conflicts. While the [score](ClassScore) of a class says so, it runs *serially*: a transaction starts only after the
//! one before it is committed. This costs parallelism only, and only until the score has fallen.

use std::sync::OnceLock;

use alloy_primitives::map::HashMap;

use crate::{
    block::position::TxIndex,
    policy::{Class, ClassScore, Experience},
    sync::atomic::{AtomicI32, Ordering::Relaxed},
};

/// The map of classes starts with room for this many at most.
const USUAL_CLASSES: usize = 256;

/// What the block has shown about conflicts so far.
#[derive(Debug, Default)]
pub(crate) struct Conflicts {
    classes: OnceLock<Classes>,
}

/// The classes of a block's transactions.
#[derive(Debug)]
pub(crate) struct Classes {
    members: Vec<Member>,
    /// Each class with its [`ClassScore`]. Relaxed, because a lost update only costs time.
    scores: Vec<(Class, AtomicI32)>,
}

/// A transaction's place in `scores`, and the transaction before it in its class.
#[derive(Clone, Copy, Debug)]
struct Member {
    class: usize,
    previous: Option<TxIndex>,
}

impl Classes {
    /// Sorts transactions that belong to these classes.
    pub(crate) fn new(transactions: impl IntoIterator<Item = Class>) -> Self {
        let transactions = transactions.into_iter();
        let room = transactions.size_hint().0.min(USUAL_CLASSES);
        let mut last: HashMap<Class, Member> = HashMap::default();
        last.reserve(room);
        let mut scores = Vec::new();
        let member = |(index, class): (usize, Class)| {
            let member = last.entry(class).or_insert_with(|| {
                scores.push((class, AtomicI32::new(0)));
                Member { class: scores.len() - 1, previous: None }
            });
            let next = Member { class: member.class, previous: Some(TxIndex::new(index)) };
            std::mem::replace(member, next)
        };
        let members = transactions.enumerate().map(member).collect();
        Self { members, scores }
    }

    fn score(&self, tx: TxIndex) -> &AtomicI32 {
        &self.scores[self.members[tx.get()].class].1
    }

    fn judge(&self, tx: TxIndex, depended: bool) {
        let score = self.score(tx);
        let before = ClassScore(score.load(Relaxed));
        let after = before.after(depended);
        // Most scores rest at a bound. Without a store, they stay in the caches of all cores.
        if after != before {
            score.store(after.0, Relaxed);
        }
    }
}

impl Conflicts {
    /// Starts a block with the scores of earlier ones. `make` builds the classes.
    pub(crate) fn recall(
        &self,
        experience: &Experience<Class, ClassScore>,
        make: impl FnOnce() -> Classes,
    ) {
        if !experience.is_empty() {
            for (class, score) in &self.classes.get_or_init(make).scores {
                score.store(experience.score(class).0, Relaxed);
            }
        }
    }

    /// Keeps for later blocks which classes wait.
    pub(crate) fn teach(&self, experience: &mut Experience<Class, ClassScore>) {
        for (class, score) in self.classes.get().into_iter().flat_map(|classes| &classes.scores) {
            experience.remember(*class, ClassScore(score.load(Relaxed)).in_next_block());
        }
    }

    /// Whether the transactions in the class of `tx` run one after the other.
    pub(crate) fn runs_serially(&self, tx: TxIndex) -> bool {
        let classes = self.classes.get();
        classes.is_some_and(|classes| ClassScore(classes.score(tx).load(Relaxed)).waits())
    }

    /// The transaction that `tx` should wait for: the one before it, if their class runs serially.
    pub(crate) fn predecessor(&self, tx: TxIndex) -> Option<TxIndex> {
        if self.runs_serially(tx) { self.previous(tx) } else { None }
    }

    /// The transaction before `tx` in its class. `None` if there is none, or no conflict yet.
    pub(crate) fn previous(&self, tx: TxIndex) -> Option<TxIndex> {
        self.classes.get()?.members[tx.get()].previous
    }

    /// Remembers that `tx` had read an outdated value. At the first conflict of the block, `make` builds the classes.
    pub(crate) fn conflict(&self, tx: TxIndex, make: impl FnOnce() -> Classes) {
        self.classes.get_or_init(make).judge(tx, true);
    }

    /// Remembers whether `tx` `depended` on the transaction before it in its class, which was executed
    /// earlier.
    pub(crate) fn executed(&self, tx: TxIndex, depended: bool) {
        if let Some(classes) = self.classes.get() {
            classes.judge(tx, depended);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloy_primitives::Address;

    use super::{super::test_plan::tx, *};

    fn classes(functions: &str) -> Classes {
        Classes::new(functions.bytes().map(|function| Class::of(Address::ZERO, None, &[function])))
    }

    #[test]
    fn a_class_that_conflicts_runs_serially_until_it_stops() {
        let conflicts = Conflicts::default();
        assert_eq!(conflicts.predecessor(tx(2)), None, "no conflict, no classes");
        conflicts.conflict(tx(2), || classes("abaab"));
        assert_eq!(conflicts.predecessor(tx(3)), Some(tx(2)));
        assert_eq!(conflicts.predecessor(tx(2)), Some(tx(0)));
        assert_eq!(conflicts.predecessor(tx(0)), None, "the first of its class");
        assert_eq!(conflicts.predecessor(tx(4)), None, "the other class did not conflict");
        for _ in 0..4 {
            assert_eq!(conflicts.predecessor(tx(3)), Some(tx(2)));
            conflicts.executed(tx(3), false);
        }
        assert_eq!(conflicts.predecessor(tx(3)), None);
    }

    #[test]
    fn the_next_block_knows_which_classes_wait() {
        let mut experience = Experience::default();
        let first = Conflicts::default();
        first.recall(&experience, || unreachable!("there is nothing to recall"));
        first.conflict(tx(1), || classes("aab"));
        first.teach(&mut experience);
        experience.block += 1;
        let second = Conflicts::default();
        second.recall(&experience, || classes("bbaa"));
        assert_eq!([1, 3].map(|index| second.predecessor(tx(index))), [None, Some(tx(2))]);
        (0..4).for_each(|_| second.executed(tx(3), false));
        second.teach(&mut experience);
        assert!(experience.is_empty(), "waiting has not paid");
    }
}
