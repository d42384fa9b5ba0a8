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
    keys::{Key, Keys},
    run::Run,
    sharing::{Access, Sharing},
};
use crate::{
    causes::Causes,
    rules::Rules,
    traffic::Calling,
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
    /// `stated` is the function's traffic, with the names of its keys.
    pub(crate) fn new(
        sample: &'c Sample<'c>,
        joined: &BTreeSet<Place>,
        stated: Option<(&Calling, &Causes<'_>)>,
        rules: &Rules,
    ) -> Self {
        let original = &sample.original;
        let mut sharing = Sharing::new(sample, joined);
        if let Some((calling, causes)) = stated {
            sharing.assume(sample, calling, causes);
        }
        // A copy may find a queue empty, because the test has filled it for only one user.
        let serves_user = original.writes.iter().any(|it| sharing.is_own(*it));
        let copy = sample.copy(|place| sharing.is_own(place));
        let copy = copy.filter(|it| !it.writes.is_empty() || !serves_user);
        if let Some(copy) = &copy {
            sharing.add_places(sample, copy, copy.reads().chain(copy.writes.iter().copied()));
        }
        let nonce = (!rules.payments_commute).then_some(Place::Account(sample.call.sender));
        sharing.add_places(sample, original, nonce.into_iter());
        let is_shared = |place: &Place| !sharing.is_own(*place);
        let [first, mut later]: [[BTreeSet<Place>; 2]; 2] =
            [original, copy.as_ref().unwrap_or(original)].map(|run| {
                let writes =
                    BTreeSet::from_iter(run.writes.iter().copied().chain(nonce).filter(is_shared));
                let also_read = writes.iter().copied().filter(|_| !rules.payments_commute);
                [run.reads().filter(is_shared).chain(also_read).collect(), writes]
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
        let mut crowd = Self { sample, copy, sharing, first, later };
        if rules.has_repairs {
            let repaired = crowd.repaired();
            crowd.later[0].retain(|place| !repaired.contains(place));
        }
        crowd
    }

    /// The global places that only the first call writes.
    pub(crate) fn written_once(&self) -> impl Iterator<Item = &Place> {
        self.first[1].difference(&self.later[1]).filter(|place| !self.has_keys(**place))
    }

    /// The call of each user but the first.
    pub(crate) fn usual(&self) -> &Run {
        self.copy.as_ref().unwrap_or(&self.sample.original)
    }

    /// What a user pays. The test's call may also pay for the first use of a shared slot, and a copy may write less.
    pub(crate) fn gas(&self) -> u64 {
        let original = &self.sample.original;
        let is_shard = |place: Place| self.shards(place) > 1;
        let has_shard = original.writes.iter().copied().any(is_shard);
        // Another user has another shard, and finds it as the test has found its own.
        let in_other_shard =
            || self.sample.copy(|place| self.sharing.is_own(place) || is_shard(place));
        let sharded = has_shard.then(in_other_shard);
        let copy = sharded.as_ref().unwrap_or(&self.copy).as_ref();
        copy.filter(|it| it.writes.len() >= original.writes.len()).unwrap_or(original).gas()
    }

    pub(crate) const fn is_confirmed(&self) -> bool {
        self.copy.is_some()
    }

    pub(crate) const fn access(&self) -> Access {
        self.sharing.access
    }

    /// Whether the call takes no payment, and adds to no sum.
    pub(crate) fn only_sets(&self) -> bool {
        let Run { observed, writes, .. } = &self.sample.original;
        let adds = |place: &Place| {
            observed.change(*place).is_some_and(|change| observed.uses[place].adds(change))
        };
        self.sample.call.value.is_zero() && !writes.iter().any(adds)
    }

    /// Whether an owner or a role sets global values, such as a fee. That is no traffic.
    pub(crate) fn is_setting(&self) -> bool {
        let is_global = |place: &Place| self.sharing.keys[place].is_empty();
        self.access() != Access::Anybody
            && self.only_sets()
            && self.sample.original.writes.iter().all(is_global)
    }

    /// Whether two calls can reach different places. A shard is a matter of chance, and no such key.
    pub(crate) fn has_keys(&self, place: Place) -> bool {
        self.sharing.keys.get(&place).into_iter().flatten().any(|key| !matches!(key, Key::Shard(_)))
    }

    /// The keys of a place that are accounts other than the caller's, such as a receiver.
    pub(crate) fn people(&self, place: Place, causes: &Causes<'_>) -> BTreeSet<String> {
        self.sharing.names(self.sample, self.other_people(place), causes)
    }

    pub(crate) fn is_of_a_person(&self, place: Place) -> bool {
        self.other_people(place).next().is_some()
    }

    fn other_people(&self, place: Place) -> impl Iterator<Item = &Key> {
        let caller = Key::Person(self.sample.call.sender);
        let keys = self.sharing.keys.get(&place).into_iter().flatten();
        keys.filter(move |key| (key.is_person() || **key == Key::Counterparty) && **key != caller)
    }

    /// The names of the arguments, with each member of a struct.
    pub(crate) fn parameters(&self) -> BTreeSet<String> {
        self.sample.arguments.iter().map(|argument| argument.name.clone()).collect()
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
        self.names(&needed, causes)
    }

    /// The parameters in which each user has its own account or id, in their order.
    pub(crate) fn own_parameters(&self, causes: &Causes<'_>) -> Vec<String> {
        let all = self.separators().into_iter().flatten().flatten().cloned().collect();
        let own = &self.names(&all, causes) | &self.own_keys(causes);
        let names = self.sample.arguments.iter().map(|it| &*it.name);
        let mut names = Vec::from_iter(
            names.filter(|it| own.contains(*it)).filter_map(|it| it.split('.').next()),
        );
        names.dedup();
        names.into_iter().map(str::to_owned).collect()
    }

    /// The keys of a place, in the words of the source code.
    pub(crate) fn keys(&self, place: Place, causes: &Causes<'_>) -> BTreeSet<String> {
        self.sharing.names(self.sample, self.sharing.keys.get(&place).into_iter().flatten(), causes)
    }

    fn names(&self, keys: &Keys, causes: &Causes<'_>) -> BTreeSet<String> {
        self.sharing.names(self.sample, keys, causes)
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
