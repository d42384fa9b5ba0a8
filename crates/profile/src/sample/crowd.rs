//! A block in which many users make the same call.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    time::Duration,
};

use alloy_primitives::{U256, keccak256};
use warpline_engine::Progress;
use warpline_savings::{Dependencies, Need, Place};

use super::{
    Sample,
    arguments::Kind,
    keys::{Key, Keys},
    run::Run,
    sharing::Sharing,
};
use crate::{
    causes::Causes,
    uses::{Observed, Source},
};

/// Eight for each core.
pub(crate) const USERS: usize = 64;

/// The first user makes the test's call. All others do what its copy does.
pub(crate) struct Crowd<'c> {
    sample: &'c Sample<'c>,
    /// `None` if it has failed. The test's call then stands for all.
    copy: Option<Run>,
    sharing: Sharing,
    /// The shared places that the first call reads and writes.
    pub(crate) first: [BTreeSet<Place>; 2],
    pub(crate) later: [BTreeSet<Place>; 2],
}

impl<'c> Crowd<'c> {
    pub(crate) fn new(sample: &'c Sample<'c>, joined: &BTreeSet<Place>) -> Self {
        let original = &sample.original;
        let mut sharing = Sharing::new(sample, joined);
        // A copy may find a queue empty, because the test has filled it for only one user.
        let serves_user = original.writes.iter().any(|it| sharing.is_own(*it));
        let copy = sample.copy(&sharing).filter(|it| !it.writes.is_empty() || !serves_user);
        if let Some(copy) = &copy {
            sharing.add_places(sample, copy);
        }
        let is_shared = |it: &Place| !sharing.is_own(*it) && !sharing.once.contains(it);
        let [first, mut later] = [original, copy.as_ref().unwrap_or(original)].map(|run| {
            [
                BTreeSet::from_iter(run.reads().filter(is_shared)),
                run.writes.iter().copied().filter(is_shared).collect(),
            ]
        });
        // The copy has the same arguments and balances, but other users would store different ones.
        let origins = &copy.as_ref().unwrap_or(original).origins;
        let is_hot = |it: &Source| matches!(it, Source::Stored(slot) if later[1].contains(slot));
        let varies = |place: &&Place| {
            let follows = origins
                .written
                .get(place)
                .is_some_and(|it| origins.sources(*it).iter().any(is_hot));
            original
                .observed
                .uses
                .get(place)
                .is_some_and(|it| it.takes_input || follows && it.sums.is_empty())
        };
        let rewritten =
            Vec::from_iter(first[1].iter().filter(varies).filter(|it| later[0].contains(it)));
        if rewritten.iter().any(|it| !later[1].contains(it)) {
            let all =
                Vec::from_iter(first[1].iter().filter(varies).filter(|it| first[0].contains(it)));
            later.iter_mut().for_each(|it| it.extend(all.iter().copied()));
        }
        Self { sample, copy, sharing, first, later }
    }

    /// The call of each user but the first.
    pub(crate) fn usual(&self) -> &Run {
        self.copy.as_ref().unwrap_or(&self.sample.original)
    }

    /// What a user pays. The test's call may also pay for the first use of a shared slot, and a copy may write less.
    pub(crate) fn gas(&self) -> u64 {
        let original = &self.sample.original;
        let has_shard = original.writes.iter().any(|it| self.shards(*it) > 1);
        self.copy
            .as_ref()
            .filter(|it| it.writes.len() >= original.writes.len() && !has_shard)
            .unwrap_or(original)
            .gas()
    }

    pub(crate) const fn is_confirmed(&self) -> bool {
        self.copy.is_some()
    }

    pub(crate) const fn is_privileged(&self) -> bool {
        self.sharing.is_privileged
    }

    /// Whether the call creates a contract that later users find, such as the pair of two tokens.
    pub(crate) const fn founds(&self) -> bool {
        self.sharing.founds
    }

    fn runs(&self) -> impl Iterator<Item = &Run> {
        iter::once(&self.sample.original).chain(iter::repeat_n(self.usual(), USERS - 1))
    }

    pub(crate) fn observed(&self) -> impl Iterator<Item = &Observed> {
        self.runs().map(|it| &it.observed)
    }

    pub(crate) fn times(&self) -> Vec<Duration> {
        self.runs().map(|it| Duration::from_nanos(it.gas())).collect()
    }

    pub(crate) fn dependencies(&self) -> Dependencies {
        let calls = iter::once(&self.first).chain(iter::repeat_n(&self.later, USERS - 1));
        link(calls.map(|it| it.each_ref()), |it| self.shards(it))
    }

    /// The shared slots that each user changes, and for which the engine would repair a call that follows an equal one.
    pub(crate) fn repaired(&self) -> BTreeSet<Place> {
        self.sample.repairable(self.usual(), &self.later[1])
    }

    /// The number of places over which the users spread.
    pub(crate) fn shards(&self, place: Place) -> u16 {
        let count = |it: &Key| if let Key::Shard(count) = it { *count } else { 1 };
        self.sharing.keys.get(&place).into_iter().flatten().map(count).max().unwrap_or(1)
    }

    /// Each accessed place, and whether each user has its own.
    pub(crate) fn places(&self) -> impl Iterator<Item = (Place, bool)> {
        self.sharing.keys.keys().map(|it| (*it, self.sharing.is_own(*it)))
    }

    pub(crate) fn is_written(&self, place: Place) -> bool {
        self.runs().take(2).any(|it| it.writes.contains(&place))
    }

    /// Whether a block has room for only one such call, as for an initialiser or an accrual of interest.
    pub(crate) fn works_once(&self) -> bool {
        let Run { observed, writes, .. } = &self.sample.original;
        let is_for_users = |it: &Place| {
            !self.sharing.keys[it].is_empty()
                || observed.uses.get(it).is_some_and(|it| it.takes_input && it.is_examined())
                || observed.change(*it).is_some_and(|change| observed.uses[it].accumulates(change))
        };
        let is_latch = |it: &Place| {
            observed.change(*it) == Some([U256::ZERO, U256::ONE])
                && !is_for_users(it)
                && observed.uses[it].is_examined()
        };
        !writes.is_empty()
            && match &self.copy {
                Some(copy) => copy.writes.is_empty() && self.later[1].is_empty(),
                None => !writes.iter().any(is_for_users) || writes.iter().any(is_latch),
            }
    }

    /// For each written place, the sets of keys that make it a user's own.
    fn separators(&self) -> Vec<Vec<&Keys>> {
        let written = self.sharing.keys.iter().filter(|it| self.is_written(*it.0));
        written
            .map(|it| self.sharing.own.iter().filter(|own| own.is_subset(it.1)).collect())
            .collect()
    }

    /// The keys in which the users must differ.
    pub(crate) fn own_keys(&self, causes: &Causes<'_>) -> BTreeSet<String> {
        let caller = Key::Person(self.sample.call.sender);
        let mut needed = Keys::from([Key::Fresh]);
        let mut places = self.separators();
        places.sort_by_key(Vec::len);
        for sets in places {
            let best =
                sets.into_iter().min_by_key(|it| (!it.is_subset(&needed), !it.contains(&caller)));
            needed.extend(best.into_iter().flatten().cloned());
        }
        let mut names = self.names(&needed, causes);
        let is_party = |(place, is_own)| {
            is_own
                && self.is_written(place)
                && self.sharing.keys[&place].contains(&Key::Counterparty)
        };
        names.extend(self.places().any(is_party).then(|| "counterparty".to_owned()));
        names
    }

    /// The parameters in which each user has its own account or id, in their order.
    pub(crate) fn own_parameters(&self, causes: &Causes<'_>) -> Vec<String> {
        let all = self.separators().into_iter().flatten().flatten().cloned().collect();
        let own = &self.names(&all, causes) | &self.own_keys(causes);
        let names = self.sample.arguments.iter().map(|it| &*it.name).chain(["counterparty"]);
        let mut names = Vec::from_iter(
            names.filter(|it| own.contains(*it)).filter_map(|it| it.split('.').next()),
        );
        names.dedup();
        names.into_iter().map(str::to_owned).collect()
    }

    /// The keys of a place, in the words of the source code.
    pub(crate) fn keys(&self, place: Place, causes: &Causes<'_>) -> BTreeSet<String> {
        self.names(&self.sharing.keys[&place], causes)
    }

    fn names(&self, keys: &Keys, causes: &Causes<'_>) -> BTreeSet<String> {
        let Sample { arguments, call, target, .. } = self.sample;
        let mut names = BTreeSet::new();
        let mut seen = BTreeSet::new();
        let mut open = Vec::from_iter(keys.iter().map(|it| (it, "")));
        while let Some((key, prefix)) = open.pop() {
            let name = match key {
                Key::Person(address) => {
                    match arguments.iter().find(|it| it.kind == Kind::Address(*address)) {
                        Some(argument) => argument.name.clone(),
                        None if address == target => "wallet".to_owned(),
                        None if *address == call.sender => "caller".to_owned(),
                        None => "signer".to_owned(),
                    }
                }
                Key::Id(index) | Key::Choice(index) => arguments[*index].name.clone(),
                Key::StoredId(slot) | Key::StoredChoice(slot) if self.sharing.is_own(*slot) => {
                    causes.name(*slot).split(['[', ']']).step_by(2).collect()
                }
                Key::StoredId(slot) | Key::StoredChoice(slot) => {
                    let inner = self.sharing.keys.get(slot).filter(|_| seen.insert(slot));
                    open.extend(inner.into_iter().flatten().map(|it| (it, prefix)));
                    continue;
                }
                Key::Range(inner) => {
                    open.extend(inner.iter().map(|it| (it, "range of ")));
                    continue;
                }
                Key::Shard(_) => "shard".to_owned(),
                Key::Counterparty | Key::Fresh => continue,
            };
            names.insert(format!("{prefix}{name}"));
        }
        names
    }
}

/// The dependencies of calls with these reads and writes. Each call uses a random one of a place's `shards`.
pub(crate) fn link<'p>(
    calls: impl Iterator<Item = [&'p BTreeSet<Place>; 2]>,
    shards: impl Fn(Place) -> u16,
) -> Dependencies {
    let mut writers = BTreeMap::new();
    let needs = calls.enumerate().map(|(index, [reads, writes])| {
        let random = U256::from_be_bytes(keccak256(index.to_string()).0).wrapping_to::<u16>();
        let key = |place: &Place| (*place, random % shards(*place));
        let need = |place: &Place| {
            Some(Need { on: *writers.get(&key(place))?, place: *place, at: Progress::default() })
        };
        let needs = reads.iter().filter_map(need).collect();
        writers.extend(writes.iter().map(|it| (key(it), index)));
        needs
    });
    Dependencies::from_needs(needs.collect())
}
