//! The file of `--save` and `--check`. It has no line numbers, so that most edits leave it unchanged.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use warpline_analysis::layout::printable;
use warpline_limits::FileLimit;
use warpline_profile::{Figures, Kind, Summary, Verdict};

use super::words::{listed, variables};

/// The second version has verdicts. A file without them keeps the first.
const SCHEMAS: [&str; 2] = ["warpline.profile-baseline.v1", "warpline.profile-baseline.v2"];
/// A file of 0.3.0 has drawn other shards for its users, which moves a speed-up by up to this much.
const SHARD_PERCENT: u8 = 30;

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Baseline {
    schema: String,
    /// This and the next two members describe the recorded load, if it has enough users.
    speedup: Option<f64>,
    functions: BTreeSet<String>,
    variables: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    verdicts: Vec<Function>,
    /// Whether the verdicts cover signed, restricted and one-time calls. Those of 0.3.0 may lack them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    complete: bool,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Function {
    name: String,
    speedup: f64,
    variables: BTreeSet<String>,
}

impl Function {
    /// Hides the differences from a file of 0.3.0 that stem from its method: it changed the users and arguments of a call.
    fn align_with(&mut self, saved: &Self, verdict: &Verdict) {
        if other_speedup(Some(self.speedup), Some(saved.speedup), SHARD_PERCENT).is_some() {
            return;
        }
        if verdict.accesses.iter().any(|it| it.keys.contains("shard")) {
            self.speedup = saved.speedup;
        }
        let may_differ =
            |name: &String| name.contains('[') || name.ends_with(".length") || !verdict.confirmed;
        self.variables.retain(|it| !may_differ(it));
        self.variables.extend(saved.variables.iter().filter(|it| may_differ(it)).cloned());
    }
}

impl Baseline {
    pub(super) fn of(summary: &Summary) -> anyhow::Result<Self> {
        let loads = || summary.deployments.iter().filter(|it| it.figures.speedup.is_some());
        let verdicts =
            summary.verdicts.iter().filter(|it| it.verdict <= Kind::Parallel).filter_map(|it| {
                Some(Function {
                    name: it.name.clone(),
                    speedup: it.figures.speedup?,
                    variables: hot(&it.figures).collect(),
                })
            });
        let (speedup, verdicts) =
            (loads().find_map(|it| it.figures.speedup), Vec::from_iter(verdicts));
        ensure!(
            speedup.is_some() || !verdicts.is_empty(),
            "--save and --check need a load with enough users, or a verdict on a function that writes"
        );
        Ok(Self {
            schema: SCHEMAS[usize::from(!verdicts.is_empty())].to_owned(),
            speedup,
            functions: summary
                .headline
                .functions
                .iter()
                .filter(|_| speedup.is_some())
                .map(|it| it.name.clone())
                .collect(),
            variables: loads().flat_map(|it| hot(&it.figures)).collect(),
            complete: !verdicts.is_empty(),
            verdicts,
        })
    }

    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let read = || {
            let json: serde_json::Value =
                serde_json::from_str(&FileLimit::CONFIG.read_text(path)?)?;
            ensure!(
                SCHEMAS.iter().any(|it| json["schema"] == *it),
                "its schema is {}, but this program reads {}",
                json["schema"],
                SCHEMAS.join(" and ")
            );
            let file = Self::deserialize(json)?;
            ensure!(file.speedup.is_some() || !file.verdicts.is_empty(), "it has no `speedup`");
            Ok(file)
        };
        read().with_context(|| {
            format!("cannot read {}, which `warpline profile --save` writes", path.display())
        })
    }

    pub(super) fn text(&self) -> serde_json::Result<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }

    /// How `summary` differs from this saved file, or with `only_regressions`, how it is worse.
    pub(super) fn check(
        &self,
        summary: &Summary,
        tolerance_percent: u8,
        only_regressions: bool,
    ) -> anyhow::Result<Vec<String>> {
        let mut now = Self::of(summary)?;
        now.verdicts.retain(|function| {
            let is_plain =
                summary.verdicts.iter().any(|it| it.name == function.name && it.is_plain);
            // A file of the first version says nothing about single functions.
            self.complete
                || self.function(&function.name).is_some()
                || is_plain && !self.verdicts.is_empty()
        });
        for function in now.verdicts.iter_mut().filter(|_| !self.complete) {
            let verdict = summary.verdicts.iter().find(|it| it.name == function.name);
            if let Some((saved, verdict)) = self.function(&function.name).zip(verdict) {
                function.align_with(saved, verdict);
            }
        }
        let mut all = match only_regressions {
            true => now.regressions(self, summary, tolerance_percent),
            false => now.differences(self, tolerance_percent),
        };
        let may_be_corrected = !all.is_empty() && !self.complete && !self.verdicts.is_empty();
        all.extend(may_be_corrected.then(|| {
            "0.3.0 has written the file, so a difference can also be a corrected verdict".to_owned()
        }));
        Ok(all)
    }

    fn function(&self, name: &str) -> Option<&Function> {
        self.verdicts.iter().find(|it| it.name == name)
    }

    fn regressions(&self, saved: &Self, summary: &Summary, tolerance_percent: u8) -> Vec<String> {
        let worse =
            |now: Option<f64>, before: Option<f64>, [hot, was_hot]: [&BTreeSet<String>; 2]| {
                let change = other_speedup(now, before, tolerance_percent);
                if now > before && change.is_some() {
                    return Vec::new();
                }
                let [new, _] = other_variables(hot, was_hot);
                change.into_iter().chain(new).collect()
            };
        let mut all = worse(self.speedup, saved.speedup, [&self.variables, &saved.variables]);
        for it in summary.verdicts.iter().filter(|it| !it.test_code) {
            let found = match (self.function(&it.name), saved.function(&it.name)) {
                (Some(now), before)
                    if !it.is_for_users() && before.is_none_or(|it| it.speedup <= now.speedup) =>
                {
                    continue;
                }
                (Some(now), Some(before)) => worse(
                    Some(now.speedup),
                    Some(before.speedup),
                    [&now.variables, &before.variables],
                ),
                (Some(now), None) if it.verdict < Kind::Parallel => {
                    vec![format!("it is new, and waits for {}", listed(&now.variables))]
                }
                (None, Some(_)) if it.verdict > Kind::ReadOnly => {
                    vec!["it has no verdict any more".to_owned()]
                }
                _ => continue,
            };
            all.extend(found.iter().map(|text| format!("{}: {text}", it.name)));
        }
        all
    }

    fn differences(&self, saved: &Self, tolerance_percent: u8) -> Vec<String> {
        let mut all = Vec::from_iter(other_speedup(self.speedup, saved.speedup, tolerance_percent));
        all.extend(other_variables(&self.variables, &saved.variables).concat());
        for (one, other, verb) in
            [(self, saved, "is a new call"), (saved, self, "is no longer called")]
        {
            all.extend(
                one.functions
                    .difference(&other.functions)
                    .map(|name| format!("{} {verb}", printable(name))),
            );
        }
        let [now, before] = [self, saved]
            .map(|it| BTreeMap::from_iter(it.verdicts.iter().map(|it| (&it.name, it))));
        for name in BTreeSet::from_iter(now.keys().chain(before.keys())) {
            let (now, before) = (now.get(name), before.get(name));
            let speedup = other_speedup(
                now.map(|it| it.speedup),
                before.map(|it| it.speedup),
                tolerance_percent,
            );
            let variables = now.zip(before).into_iter().flat_map(|(now, before)| {
                other_variables(&now.variables, &before.variables).concat()
            });
            all.extend(
                speedup.into_iter().chain(variables).map(|it| format!("{}: {it}", printable(name))),
            );
        }
        all
    }
}

/// The names of the hot variables, without the numbers that tell equal names apart.
fn hot(figures: &Figures) -> impl Iterator<Item = String> {
    variables(figures).filter_map(|it| it.name.split(" #").next()).map(str::to_owned)
}

fn other_speedup(now: Option<f64>, saved: Option<f64>, tolerance_percent: u8) -> Option<String> {
    let is_near = now.zip(saved).is_some_and(|(now, saved)| {
        (now - saved).abs() <= saved * f64::from(tolerance_percent) / 100.0
    });
    let shown = |it: Option<f64>| it.map_or_else(|| "unknown".to_owned(), |it| format!("{it:.2}x"));
    (!is_near && now != saved)
        .then(|| format!("the speed-up is {} instead of {}", shown(now), shown(saved)))
}

/// The new variables, and those that are gone. An entry with another key may replace a saved one, as in `volume[day]`.
fn other_variables(now: &BTreeSet<String>, saved: &BTreeSet<String>) -> [Vec<String>; 2] {
    let (mut new, mut gone) =
        (Vec::from_iter(now.difference(saved)), Vec::from_iter(saved.difference(now)));
    new.retain(|name| {
        let replaced = gone.iter().position(|it| without_keys(it) == without_keys(name));
        replaced.map(|at| gone.remove(at)).is_none()
    });
    let new = new.into_iter().map(|it| format!("{} is a new hot variable", printable(it)));
    [
        new.collect(),
        gone.into_iter().map(|it| format!("{} is no longer hot", printable(it))).collect(),
    ]
}

/// The parts of a name, without the keys that have digits. A slot's number is kept unless it is computed.
pub(super) fn without_keys(name: &str) -> Vec<&str> {
    const MAX_DIGITS: usize = 3;
    let parts =
        name.split(['[', ']']).enumerate().map(|(at, part)| match part.split_once(" slot ") {
            _ if at % 2 == 1
                && part
                    .trim_start_matches(['"', '-'])
                    .starts_with(|it: char| it.is_ascii_digit()) =>
            {
                ""
            }
            Some((contract, number)) if number.len() > MAX_DIGITS => contract,
            _ => part,
        });
    parts.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_may_change_but_no_variable() {
        for (now, saved, differences) in [
            ("App.volume[20834]", "App.volume[20833]", 0),
            ("App.days[0xab12…01].sum", "App.days[0x77cd…02].sum", 0),
            ("App slot 20834", "App slot 20833", 0),
            ("App.volume[2],App.volume[3]", "App.volume[1]", 1),
            ("App.days[2].count", "App.days[1].sum", 2),
            ("Token.balances[Pool]", "Token.balances[Vault]", 2),
            ("App slot 2", "App slot 1", 2),
        ] {
            let [now, saved] = [now, saved].map(|it| it.split(',').map(str::to_owned).collect());
            assert_eq!(other_variables(&now, &saved).concat().len(), differences, "{now:?}");
        }
    }
}
