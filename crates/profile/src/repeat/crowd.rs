//! The executed copies of a call, and their dependencies.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use revm::context::result::ResultAndState;
use warpline_engine::Progress;
use warpline_savings::{Dependencies, Need, Place};

use crate::{
    causes::speedup,
    sandbox::Slot,
    uses::{Observed, Usage},
};

/// Two speed-ups that differ by this factor are different verdicts.
pub(super) const OTHER_VERDICT: f64 = 1.5;

/// One successful call.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) observed: Observed,
    pub(crate) gas: u64,
    pub(crate) reads: BTreeSet<Place>,
    pub(crate) writes: BTreeSet<Place>,
}

/// The copies of a call, in their order.
#[derive(Debug, Default)]
pub(crate) struct Crowd {
    pub(crate) members: Vec<Member>,
    /// The slots that were copied for a user.
    pub(super) own: BTreeSet<Slot>,
    /// The parameters in which each copy has its own account or id.
    pub(crate) own_arguments: Vec<String>,
    pub(crate) has_one_sender: bool,
}

impl Member {
    /// Follows the engine's rule: payments commute, and a sender's nonce causes no conflict.
    #[expect(clippy::iter_over_hash_type, reason = "the results are sorted sets")]
    pub(super) fn new(observed: Observed, outcome: &ResultAndState, sender: Place) -> Self {
        let mut reads = BTreeSet::from_iter(observed.uses.keys().copied());
        let mut writes =
            BTreeSet::from_iter(observed.keys.changes.keys().map(|it| Place::Slot(it.0, it.1)));
        for (address, account) in &outcome.state {
            let (before, place) = (account.original_info(), Place::Account(*address));
            writes.extend(
                (before.balance != account.info.balance).then_some(Place::Balance(*address)),
            );
            if place != sender {
                reads.insert(place);
                writes.extend((before.nonce != account.info.nonce).then_some(place));
            }
        }
        Self { observed, gas: outcome.result.gas().tx_gas_used(), reads, writes }
    }

    pub(super) fn stores_input(&self, place: &Place) -> bool {
        self.observed.uses.get(place).is_some_and(|it| it.takes_input)
    }
}

/// The dependencies of calls with these reads and writes.
pub(crate) fn link<'p>(calls: impl Iterator<Item = [&'p BTreeSet<Place>; 2]>) -> Dependencies {
    let mut writers = BTreeMap::new();
    let needs = calls.enumerate().map(|(index, [reads, writes])| {
        let need = |place: &Place| {
            Some(Need { on: *writers.get(place)?, place: *place, at: Progress::default() })
        };
        let needs = reads.iter().filter_map(need).collect();
        writers.extend(writes.iter().map(|it| (*it, index)));
        needs
    });
    Dependencies::from_needs(needs.collect())
}

impl Crowd {
    pub(crate) fn times(&self) -> Vec<Duration> {
        self.members.iter().map(|it| Duration::from_nanos(it.gas)).collect()
    }

    pub(crate) fn dependencies(&self) -> Dependencies {
        link(self.members.iter().map(|it| [&it.reads, &it.writes]))
    }

    pub(super) fn speedup(&self) -> f64 {
        speedup(&self.times(), &self.dependencies())
    }

    /// Whether the first copy writes more than the last.
    pub(super) fn has_pioneer(&self) -> bool {
        self.members.first().map(|it| it.writes.len())
            > self.members.last().map(|it| it.writes.len())
    }

    /// Whether the copies conflict, but only by overwriting each other's values, as two approvals of one NFT do.
    pub(super) fn only_overwrites(&self) -> bool {
        let (Some(first), Some(last)) = (self.members.first(), self.members.last()) else {
            return false;
        };
        let mut shared = first
            .writes
            .intersection(&last.writes)
            .filter_map(|it| last.observed.uses.get(it))
            .peekable();
        shared.peek().is_some() && shared.all(Usage::is_only_overwritten)
    }

    /// A place that could change the verdict, and that real users may treat differently than the copies.
    pub(super) fn doubt(&self) -> Option<Doubt> {
        let (first, last) = (self.members.first()?, self.members.last()?);
        let (times, dependencies) = (self.times(), self.dependencies());
        let is_own = |it: &Place| matches!(*it, Place::Slot(address, slot) if self.own.contains(&(address, slot)));
        let is_linked = |place: &Place| {
            last.observed.uses.get(place).is_some_and(|it| {
                it.key_sources.iter().any(is_own)
                    || it.address_sources.iter().any(is_own)
                        && !last.observed.is_token_balance(*place)
            })
        };
        let found = speedup(&times, &dependencies);
        if speedup(&times, &dependencies.without(|_, need| is_linked(&need.place)))
            > OTHER_VERDICT * found
        {
            return first.writes.iter().copied().find(is_linked).map(Doubt::Linked);
        }
        let is_record = |it: &Place| {
            first.stores_input(it) && last.reads.contains(it) && !last.writes.contains(it)
        };
        first.writes.iter().copied().find(is_record).filter(|_| found > 2.0).map(Doubt::Record)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Doubt {
    /// The caller's own state points to this place, as in `accounts[idOf[user]]`, so all copies share it.
    Linked(Place),
    /// Only the first copy has stored its input here, as in `if (bid > best) best = bid`.
    Record(Place),
}
