//! What the profile says about one function.

use std::collections::BTreeSet;

use serde::Serialize;
use warpline_analysis::layout::printable;
use warpline_savings::{Bottleneck, CONFLICT_CORES, HotVariable, Place, Remedy};

use crate::{
    abi::Abis,
    causes::{Causes, Figures},
    sample::{Crowd, USERS},
};

/// Calls with a lower speed-up form a chain.
const SEQUENTIAL: f64 = 1.5;
/// A first call that all others wait for, or a few equal shards, still allow this speed-up.
const PARALLEL: f64 = 0.75 * CONFLICT_CORES as f64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    Sequential,
    Limited,
    Parallel,
    /// The function is `view` or `pure`.
    ReadOnly,
    /// No call of it shows what it writes.
    #[default]
    Unknown,
    /// Nothing has called it.
    Untested,
}

#[derive(Debug, Default, Serialize)]
pub struct Verdict {
    /// Such as `Vault.deposit`. An overloaded function also has its parameters.
    pub name: String,
    pub verdict: Kind,
    /// The number of calls in the figures.
    pub users: usize,
    /// The parameters in which each call has its own account or id.
    pub own: Vec<String>,
    /// Whether only an owner or a role may call it.
    pub one_sender: bool,
    /// Of one call, as a transaction of its own.
    pub gas: Option<u64>,
    /// The keys that all calls share. Calls that differ in them run in parallel.
    pub per: BTreeSet<String>,
    /// The keys in which the calls differ.
    pub across: BTreeSet<String>,
    /// Whether a second call in the block fails or changes nothing.
    pub once: bool,
    /// Whether a copy of the call has succeeded.
    pub confirmed: bool,
    /// Whether the calls would be sequential on an engine where payments or a sender's nonces conflict.
    pub depends_on_engine: bool,
    pub accesses: Vec<Access>,
    /// Whether anybody can repeat the call without a signature, a proof or other contracts as arguments.
    #[serde(skip)]
    pub is_plain: bool,
    /// Whether only a test harness has the function.
    pub test_code: bool,
    #[serde(flatten)]
    pub figures: Figures,
    /// Why the verdict is unknown.
    pub reason: Option<String>,
}

/// A slot, a balance or a nonce that a call uses.
#[derive(Debug, Serialize)]
pub struct Access {
    pub name: String,
    pub keys: BTreeSet<String>,
    pub written: bool,
    /// Whether each user has its own.
    pub own: bool,
}

impl Verdict {
    pub(super) fn of_crowd(crowd: &Crowd<'_>, causes: &Causes<'_>) -> Self {
        let mut figures = causes.figures(&crowd.times(), &crowd.dependencies());
        let verdict = match figures.speedup.unwrap_or_default() {
            ..SEQUENTIAL => Kind::Sequential,
            // The first call may be so long that it limits the speed-up without any conflict.
            ..PARALLEL if !figures.bottlenecks.is_empty() || figures.limit >= PARALLEL => {
                Kind::Limited
            }
            _ => Kind::Parallel,
        };
        let slot = HotVariable::slot_place;
        let is_sharded =
            |it: &HotVariable| crowd.shards(slot(it).unwrap_or(Place::Account(it.address))) > 1;
        figures
            .bottlenecks
            .retain(|it| verdict < Kind::Parallel || !it.variables.iter().all(is_sharded));
        for it in figures.bottlenecks.iter_mut().flat_map(|it| &mut it.variables) {
            let has_key = slot(it).is_some_and(|it| !crowd.keys(it, causes).is_empty());
            // Such a list is one for each item already.
            it.remedy.take_if(|it| {
                crowd.is_privileged() || crowd.works_once() || *it == Remedy::List && has_key
            });
        }
        Bottleneck::set_promises(&mut figures.bottlenecks);

        let [reads, writes] = &crowd.later;
        let hot = writes.intersection(reads).filter(|_| verdict < Kind::Parallel);
        let keys = |it: &Place| {
            if crowd.shards(*it) > 1 { BTreeSet::new() } else { crowd.keys(*it, causes) }
        };
        let per =
            common(&hot.filter(|it| usize::from(crowd.shards(**it)) < USERS).map(keys).collect());
        let mut payments =
            writes.iter().filter(|it| matches!(it, Place::Balance(_)) && crowd.shards(**it) == 1);
        let depends_on_engine = match verdict {
            Kind::Sequential if per.is_empty() => false,
            Kind::Sequential => {
                crowd.is_privileged() || payments.any(|it| crowd.keys(*it, causes).is_empty())
            }
            _ => crowd.is_privileged() || payments.next().is_some(),
        };
        Self {
            verdict,
            users: USERS,
            own: crowd.own_parameters(causes),
            one_sender: crowd.is_privileged(),
            across: &crowd.own_keys(causes) - &per,
            per,
            once: crowd.works_once(),
            confirmed: crowd.is_confirmed(),
            depends_on_engine,
            figures,
            ..Self::default()
        }
    }

    /// Whether many users can call the function in one block.
    pub const fn is_for_users(&self) -> bool {
        !self.one_sender && !self.once
    }

    /// A recorded load of this function alone shows which keys its users really share.
    pub(crate) fn yield_to(&mut self, load: &Figures) {
        if self.verdict == Kind::Parallel
            && !self.one_sender
            && load.speedup.is_some_and(|it| it < SEQUENTIAL)
        {
            let hot = Vec::from_iter(load.bottlenecks.iter().flat_map(|it| &it.variables));
            let keys = |hot: &&HotVariable| {
                self.accesses.iter().find(|it| it.name == hot.name).map(|it| it.keys.clone())
            };
            self.per = common(&hot.iter().map(|it| keys(it).unwrap_or_default()).collect());
            self.across = &self.across - &self.per;
            self.own.retain(|it| !self.per.contains(it));
            self.verdict = Kind::Sequential;
            self.figures = load.clone();
        }
    }

    pub(super) fn add_repairs(&mut self, crowd: &Crowd<'_>) {
        let repaired = crowd.repaired();
        let left = crowd.dependencies().without(|_, need| repaired.contains(&need.place));
        self.figures.add_repairs(&crowd.times(), &left, &repaired);
    }

    pub(super) fn list_accesses(&mut self, crowd: &Crowd<'_>, causes: &Causes<'_>) {
        let places = crowd
            .places()
            .filter(|it| !matches!(it.0, Place::Account(_)) || crowd.is_written(it.0));
        let access = |(place, own)| Access {
            name: causes.name(place),
            keys: crowd.keys(place, causes),
            written: crowd.is_written(place),
            own,
        };
        self.accesses = places.map(access).collect();
    }

    /// Calls that write nothing have no dependencies.
    pub(super) fn read_only() -> Self {
        let limit = CONFLICT_CORES as f64;
        Self {
            verdict: Kind::ReadOnly,
            figures: Figures {
                speedup: Some(limit),
                speedup_with_repairs: Some(limit),
                limit,
                ..Figures::default()
            },
            ..Self::default()
        }
    }

    pub(super) fn unknown(reason: &str) -> Self {
        Self { reason: Some(reason.to_owned()), ..Self::default() }
    }

    pub(super) fn of_revert(output: &[u8], abis: &Abis) -> Self {
        let error =
            abis.error(output).map(|it| printable(it.split('(').next().unwrap_or_default()));
        let error = error.map(|it| format!(" ({it})")).unwrap_or_default();
        Self::unknown(&format!("Each recorded call reverts as a transaction of its own{error}."))
    }
}

/// The keys that separate all hot places, given those of each. None does if a place is global.
fn common(places: &BTreeSet<BTreeSet<String>>) -> BTreeSet<String> {
    let is_least =
        |keys: &&BTreeSet<String>| places.iter().all(|it| it == *keys || !it.is_subset(keys));
    places.iter().filter(is_least).flatten().cloned().collect()
}
