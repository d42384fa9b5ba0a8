//! Collects the calls of a project's tests, and keeps one verdict for each function.

mod mixes;
mod verdict;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use alloy_json_abi::{Function, StateMutability};
use alloy_primitives::{Address, B256, Bytes};
use warpline_savings::{Bottleneck, Place, Remedy};

use self::mixes::Footprint;
pub use self::{
    mixes::Mix,
    verdict::{Kind, Verdict},
};
use crate::{
    abi::Abis,
    causes::Causes,
    filter::Filter,
    repeat::{Crowd, Member, Obstacle, Sample},
    sandbox::{Call, Setting, State},
};

/// Upper bound on the executed calls of one function.
const MAX_CALLS: usize = 1_000;
/// Upper bound on the repeated calls of one function.
const MAX_LOADS: usize = 24;
/// Upper bound on the repeated calls of one shape. Random arguments of a fuzz test can rule out a load.
const MAX_TRIES: usize = 3;

#[derive(Debug)]
pub struct Verdicts<'a> {
    abis: &'a Abis,
    filter: &'a Filter,
    functions: BTreeMap<String, Candidate>,
    /// All called functions, also those that get no verdict.
    pub(crate) called: BTreeSet<String>,
    /// The called contracts without any source of the project.
    pub(crate) foreign: BTreeSet<&'a str>,
    /// The codes of the contracts that have verdicts, by name.
    contracts: BTreeMap<&'a str, BTreeSet<Bytes>>,
    /// The variables that enter the result of some user's call, each with such a function.
    in_results: BTreeMap<String, String>,
    /// The calls that need no further execution, by the hash of the code and the selector, with the result of `offer`.
    settled: BTreeMap<(B256, Option<[u8; 4]>), bool>,
}

#[derive(Debug, Default)]
struct Candidate {
    calls: usize,
    loads: usize,
    /// By shape.
    tries: BTreeMap<u64, usize>,
    best: Option<(Rank, Verdict, Footprint)>,
}

/// The lowest rank decides a function's verdict.
#[derive(Debug, PartialEq, PartialOrd)]
enum Rank {
    /// Of the most ordinary calls, the slowest counts. A transfer to a test's one receiving contract is not ordinary.
    Load {
        has_one_sender: bool,
        shared_addresses: usize,
        speedup: f64,
        has_promise: bool,
        hot_variables: Reverse<usize>,
        limit: Reverse<f64>,
    },
    ReadOnly,
    Obstacle,
    ChangesNothing,
    Reverts,
}

impl<'a> Verdicts<'a> {
    pub fn new(abis: &'a Abis, filter: &'a Filter) -> Self {
        let (functions, called, foreign, contracts, in_results, settled) = Default::default();
        Self { abis, filter, functions, called, foreign, contracts, in_results, settled }
    }

    /// Considers a call with the state before it. Returns whether it goes to a contract of the project.
    pub(crate) fn offer(&mut self, setting: &Setting, state: &dyn State, call: &Call) -> bool {
        let Some(&to) = call.to.to().filter(|it| !state.code(**it).is_empty()) else {
            return false;
        };
        let key = (state.account(to).code_hash, call.input.first_chunk().copied());
        if let Some(is_own) = self.settled.get(&key) {
            return *is_own;
        }
        let Some(mut sample) = Sample::new(setting, state, call) else { return false };
        let codes = sample.original.observed.keys.codes_of(to).to_vec();
        let function = key.1.and_then(|it| self.abis.function(&codes, it));
        let name = self.abis.overload_name(&codes, key.1);
        // forge has artefacts for all code of the project.
        let is_own = self.abis.is_own(&codes)
            && (setting.testers.is_empty() || self.abis.account(&codes).is_some());
        self.called.insert(name.clone());
        // The functions that the filter hides still decide which remedies fit the others.
        let is_foreign = !is_own && (self.filter.only.is_empty() || !self.filter.admits(&name));
        self.foreign.extend(self.abis.account(&codes).filter(|_| is_foreign));
        let mut is_settled = is_foreign;
        if !is_settled {
            if let Some(contract) = self.abis.account(&codes) {
                self.contracts.entry(contract).or_default().extend(codes.iter().cloned());
            }
            let mut candidate = self.functions.remove(&name).unwrap_or_default();
            candidate.calls += 1;
            if function.is_some_and(only_reads) && sample.original.writes.is_empty() {
                candidate.keep((Rank::ReadOnly, Verdict::read_only(), Footprint::default()));
                is_settled = true;
            } else {
                sample.decode(function);
                self.judge(&name, &sample, &mut candidate, &|| labels_of_twins(setting, state));
                is_settled = candidate.calls >= MAX_CALLS || candidate.loads >= MAX_LOADS;
            }
            self.functions.insert(name, candidate);
        }
        // The next proxy with this code may have another implementation.
        self.settled.extend((is_settled && codes.len() == 1).then_some((key, is_own)));
        is_own
    }

    fn judge(
        &mut self,
        name: &str,
        sample: &Sample<'_>,
        candidate: &mut Candidate,
        labels: &dyn Fn() -> BTreeMap<Address, String>,
    ) {
        let repeated = match (sample.obstacle(), candidate.tries.entry(sample.shape()).or_default())
        {
            (Some(obstacle), _) => Err(obstacle),
            (None, tries) if *tries >= MAX_TRIES || candidate.loads >= MAX_LOADS => return,
            (None, tries) => {
                let repeated = sample.repeat();
                *tries = if repeated.is_ok() { MAX_TRIES } else { *tries + 1 };
                candidate.loads += 1;
                repeated
            }
        };
        let members =
            repeated.as_ref().map_or(std::slice::from_ref(&sample.original), |it| &it.members);
        let causes =
            Causes::new(self.abis, members.iter().map(|it| &it.observed)).with_labels(labels());
        candidate.keep(match &repeated {
            Ok(crowd) => self.of_crowd(name, crowd, &causes, sample.shared_addresses()),
            Err(obstacle) => {
                let rank = match obstacle {
                    Obstacle::Reverts(_) => Rank::Reverts,
                    Obstacle::ChangesNothing => Rank::ChangesNothing,
                    _ => Rank::Obstacle,
                };
                let is_restricted = matches!(obstacle, Obstacle::Restricted(_));
                let footprint = is_restricted.then(|| Footprint {
                    is_restricted,
                    ..footprint([&sample.original; 2], &causes)
                });
                (
                    rank,
                    Verdict::of_obstacle(obstacle, &causes, self.abis),
                    footprint.unwrap_or_default(),
                )
            }
        });
    }

    fn of_crowd(
        &mut self,
        name: &str,
        crowd: &Crowd,
        causes: &Causes<'_>,
        shared_addresses: usize,
    ) -> (Rank, Verdict, Footprint) {
        let [first, .., last] = &crowd.members[..] else {
            unreachable!("a crowd has a call for each core")
        };
        let verdict = Verdict::of_crowd(crowd, causes);
        // A variable that shares its slot with a price is not itself part of a result, so `Causes` judges the changed ones.
        let uses = last
            .observed
            .uses
            .iter()
            .filter(|it| first.reads.contains(it.0) && !crowd.has_one_sender);
        let in_results = uses.filter(|(place, usage)| match last.writes.contains(place) {
            true => causes.remedy(**place) == Some(Remedy::Redesign),
            false => usage.shapes_outcome(),
        });
        self.in_results.extend(in_results.map(|it| (causes.name(*it.0), name.to_owned())));
        let rank = Rank::Load {
            has_one_sender: crowd.has_one_sender,
            shared_addresses,
            speedup: verdict.figures.speedup.unwrap_or_default().round(),
            has_promise: verdict.figures.bottlenecks.iter().all(|it| it.promise.is_some()),
            hot_variables: Reverse(
                verdict.figures.bottlenecks.iter().map(|it| it.variables.len()).sum(),
            ),
            limit: Reverse(verdict.figures.limit),
        };
        (
            rank,
            verdict,
            Footprint { is_restricted: crowd.has_one_sender, ..footprint([first, last], causes) },
        )
    }

    /// The verdicts by kind and name, and the mixes of their functions. Explains withdrawn remedies in `notes`.
    pub(crate) fn finish(mut self, notes: &mut BTreeSet<String>) -> (Vec<Verdict>, Vec<Mix>) {
        self.functions.retain(|name, _| self.filter.admits(name));
        let (mut verdicts, mut footprints) = (BTreeMap::new(), BTreeMap::new());
        for (name, (_, mut verdict, footprint)) in
            self.functions.into_iter().filter_map(|it| Some((it.0, it.1.best?)))
        {
            let sets = &mut verdict.figures.bottlenecks;
            let variables = sets.iter_mut().flat_map(|it| &mut it.variables);
            for it in variables.filter(|it| it.remedy != Some(Remedy::Redesign)) {
                let Some(reader) =
                    self.in_results.get(it.name.split(" #").next().unwrap_or_default())
                else {
                    continue;
                };
                notes.insert(format!(
                    "{} has no remedy, because {reader} uses its exact value.",
                    it.name
                ));
                it.remedy = Some(Remedy::Redesign);
            }
            Bottleneck::set_promises(sets);
            verdicts.insert(name.clone(), verdict);
            footprints.insert(name, footprint);
        }
        for (contract, codes) in self.contracts {
            let mut codes = Vec::from_iter(codes);
            codes.sort_by_key(|it| self.abis.contract(it) != Some(contract));
            for function in self.abis.own_functions(&codes).filter(|it| !only_reads(it)) {
                let name = self.abis.overload_name(&codes, Some(function.selector().0));
                if self.filter.admits(&name) {
                    verdicts.entry(name).or_insert_with(|| Verdict {
                        verdict: Kind::Untested,
                        ..Verdict::default()
                    });
                }
            }
        }
        let mut verdicts =
            Vec::from_iter(verdicts.into_iter().map(|(name, it)| Verdict { name, ..it }));
        verdicts.sort_by_key(|it| it.verdict);
        (verdicts, mixes::of(&footprints))
    }
}

impl Candidate {
    fn keep(&mut self, new: (Rank, Verdict, Footprint)) {
        if self.best.as_ref().is_none_or(|it| new.0 < it.0) {
            self.best = Some(new);
        }
    }
}

const fn only_reads(function: &Function) -> bool {
    matches!(function.state_mutability, StateMutability::Pure | StateMutability::View)
}

fn footprint([first, last]: [&Member; 2], causes: &Causes<'_>) -> Footprint {
    let names =
        |one: &BTreeSet<Place>, other| one.intersection(other).map(|it| causes.name(*it)).collect();
    Footprint {
        gas: last.gas,
        reads: names(&first.reads, &last.reads),
        writes: names(&first.writes, &last.writes),
        is_restricted: false,
    }
}

/// The labels that tell contracts with the same code apart, such as two tokens.
fn labels_of_twins(setting: &Setting, state: &dyn State) -> BTreeMap<Address, String> {
    let lengths = Vec::from_iter(setting.labels.keys().map(|it| state.code(*it).len()));
    let has_twin =
        |length: usize| length > 0 && lengths.iter().filter(|it| **it == length).count() > 1;
    setting
        .labels
        .clone()
        .into_iter()
        .zip(&lengths)
        .filter(|it| has_twin(*it.1))
        .map(|it| it.0)
        .collect()
}
