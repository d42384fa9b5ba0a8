//! The result of a profile. `docs/engine/json.md` describes its members.

use std::collections::BTreeSet;

use serde::Serialize;
use warpline_savings::CONFLICT_CORES;

use crate::{
    causes::{Figures, Gap},
    filter::{Filter, UnknownName},
    forge::TestCounts,
    load::{Calls, Load, Loads},
    verdicts::{Mix, Verdict, Verdicts},
};

#[derive(Debug, Serialize)]
pub struct Summary {
    schema: &'static str,
    pub cores: usize,
    /// The figures of the slowest deployment, with the calls of all. Without a recorded transaction, the slowest function.
    #[serde(flatten)]
    pub headline: Load,
    pub left_out: Vec<Calls>,
    pub deployments: Vec<Load>,
    pub verdicts: Vec<Verdict>,
    pub mixes: Vec<Mix>,
    pub foreign: Vec<String>,
    pub tests: Option<TestCounts>,
    pub notes: BTreeSet<String>,
    /// The notes that say why a variable has no remedy.
    #[serde(skip)]
    pub withdrawals: BTreeSet<String>,
}

impl Summary {
    pub fn new(loads: Loads, verdicts: Verdicts<'_>, filter: &Filter) -> Result<Self, UnknownName> {
        filter.check(&loads.called.union(&verdicts.called).collect())?;
        let foreign = verdicts.foreign.iter().map(|it| (*it).to_owned()).collect();
        let mut notes = BTreeSet::new();
        let Loads { deployments, mut functions, left_out, .. } = loads;
        let (mut verdicts, mixes) = verdicts.finish(&mut notes);
        for load in &deployments {
            let [only] = &load.functions[..] else { continue };
            verdicts
                .iter_mut()
                .filter(|it| it.name == only.name)
                .for_each(|it| it.yield_to(&load.figures));
        }
        let judged = verdicts.iter().filter_map(|it| Some((it.figures.speedup?, it)));
        let (users, figures) = match (
            deployments.first(),
            judged.min_by(|one, other| {
                other.1.is_for_users().cmp(&one.1.is_for_users()).then(one.0.total_cmp(&other.0))
            }),
        ) {
            (Some(slowest), _) => {
                // Repairs can make another deployment the slowest.
                let with_repairs =
                    deployments.iter().filter_map(|load| load.figures.speedup_with_repairs);
                let speedup_with_repairs = with_repairs.min_by(f64::total_cmp);
                (slowest.users, Figures { speedup_with_repairs, ..slowest.figures.clone() })
            }
            (None, Some((_, slowest))) if left_out.is_empty() => {
                functions.push(Calls { name: slowest.name.clone(), transactions: slowest.users });
                // Nothing was recorded, so the headline is a verdict, and keeps the profile's rule.
                let speedup_with_repairs = slowest.figures.speedup;
                (slowest.users, Figures { speedup_with_repairs, ..slowest.figures.clone() })
            }
            (None, _) => (1, Figures { limit: 1.0, ..Figures::default() }),
        };
        Ok(Self {
            schema: "warpline.profile.v1",
            cores: CONFLICT_CORES,
            headline: Load {
                transactions: functions.iter().map(|it| it.transactions).sum(),
                users,
                functions,
                figures,
            },
            left_out,
            deployments,
            verdicts,
            mixes,
            foreign,
            tests: None,
            withdrawals: notes.clone(),
            notes,
        })
    }

    /// Why some hot variables have no names or lines.
    pub fn gaps(&self) -> impl Iterator<Item = &Gap> {
        self.figures().flat_map(|it| &it.gaps)
    }

    pub fn has_promise(&self) -> bool {
        self.figures().flat_map(|it| &it.bottlenecks).any(|it| it.promise.is_some())
    }

    fn figures(&self) -> impl Iterator<Item = &Figures> {
        self.deployments
            .iter()
            .map(|it| &it.figures)
            .chain(self.verdicts.iter().map(|it| &it.figures))
    }
}
