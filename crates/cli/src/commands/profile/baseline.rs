//! The file of `--save` and `--check`. It has no line numbers, so that most edits leave it unchanged.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use warpline_analysis::layout::printable;
use warpline_limits::FileLimit;
use warpline_profile::{Figures, Kind, Rules, Summary, Traffic, plain_name};

use super::words::{listed, variables};

/// The second version has verdicts, and the third has their keys.
const SCHEMAS: [&str; 3] = ["warpline.profile-baseline.v1", "warpline.profile-baseline.v2", SCHEMA];
const SCHEMA: &str = "warpline.profile-baseline.v3";
/// A file of 0.3.0 has drawn other shards for its users, which moves a speed-up by up to this much.
const SHARD_PERCENT: u8 = 30;

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Baseline {
    schema: String,
    #[serde(default)]
    rules: Option<String>,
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
    /// The speed-up if the calls share no key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    speedup_apart: Option<f64>,
    /// The sets of keys under which calls conflict on each variable.
    #[serde(default)]
    conflicts: BTreeMap<String, BTreeSet<BTreeSet<String>>>,
}

impl Function {
    /// Describes this function as a file without keys has: with one figure, for which it has guessed what calls share.
    fn without_keys(&mut self, saved: &Self, is_complete: bool) {
        let is_keyed = |name: &String| {
            self.conflicts
                .get(&plain_name(name))
                .is_some_and(|sets| sets.iter().all(|keys| !keys.is_empty()))
        };
        // 0.3.0 has also changed the users and the arguments of a call.
        let may_differ = |name: &String| {
            is_keyed(name) || !is_complete && (name.contains('[') || name.ends_with(".length"))
        };
        let certain = self.variables.iter().filter(|name| !may_differ(name));
        let variables = certain
            .chain(saved.variables.iter().filter(|name| may_differ(name)))
            .cloned()
            .collect();
        self.variables = variables;
        let apart = self.speedup_apart.take().unwrap_or(self.speedup);
        self.speedup = saved.speedup.clamp(self.speedup, apart.max(self.speedup));
        if !is_complete
            && other_speedup(Some(self.speedup), Some(saved.speedup), SHARD_PERCENT).is_none()
        {
            self.speedup = saved.speedup;
        }
        self.conflicts.clear();
    }

    /// The conflicts that `other` lacks. A conflict under fewer or other shared keys counts as new.
    fn conflicts_beyond<'f>(
        &'f self,
        other: &'f Self,
    ) -> impl Iterator<Item = (&'f String, &'f BTreeSet<String>)> {
        let all = self
            .conflicts
            .iter()
            .flat_map(|(name, sets)| sets.iter().map(move |keys| (name, keys)));
        all.filter(|(name, keys)| {
            !other.conflicts.get(*name).into_iter().flatten().any(|known| known.is_subset(keys))
        })
    }
}

fn describe((name, keys): (&String, &BTreeSet<String>)) -> String {
    match keys.is_empty() {
        true => format!("all calls conflict on {}", printable(name)),
        false => {
            format!("calls with one {} conflict on {}", printable(&listed(keys)), printable(name))
        }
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
                    speedup_apart: it.speedup_apart,
                    conflicts: it.conflicts.clone(),
                })
            });
        let (speedup, verdicts) =
            (loads().find_map(|it| it.figures.speedup), Vec::from_iter(verdicts));
        ensure!(
            speedup.is_some() || !verdicts.is_empty(),
            "--save and --check need a load with enough users, or a verdict on a function that writes"
        );
        Ok(Self {
            schema: SCHEMA.to_owned(),
            rules: Some(summary.rules.name.to_owned()),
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
                SCHEMAS.join(", ")
            );
            let file = Self::deserialize(json)?;
            ensure!(file.speedup.is_some() || !file.verdicts.is_empty(), "it has no `speedup`");
            Ok(file)
        };
        read().with_context(|| {
            format!("cannot read {}, which `warpline profile --save` writes", path.display())
        })
    }

    /// The rules of this file. Those that the user has `named` must be the same.
    pub(super) fn rules(&self, named: Option<Rules>) -> anyhow::Result<Rules> {
        let saved = self.rules.as_deref().unwrap_or(Rules::ETHEREUM.name);
        let is_same = |rules: &Rules| named.is_none_or(|named| named.name == rules.name);
        Rules::named(saved).filter(is_same).with_context(|| {
            format!(
                "the file of --check has the rules `{}`: leave out --rules, or save it again",
                printable(saved)
            )
        })
    }

    pub(super) fn text(&self) -> serde_json::Result<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }

    /// How `summary` differs from this saved file, or with `only_regressions`, how it is worse.
    pub(super) fn check(
        &self,
        summary: &Summary,
        traffic: &Traffic,
        tolerance_percent: u8,
        only_regressions: bool,
    ) -> anyhow::Result<Vec<String>> {
        let mut now = Self::of(summary)?;
        let has_keys = self.schema == SCHEMA;
        // An earlier file may lack a function, or have it under the name of its harness.
        now.verdicts.retain(|function| {
            let is_global = function.conflicts.values().flatten().any(BTreeSet::is_empty);
            has_keys || self.function(&function.name).is_some() || self.complete && is_global
        });
        for function in now.verdicts.iter_mut().filter(|_| !has_keys) {
            if let Some(saved) = self.function(&function.name) {
                function.without_keys(saved, self.complete);
            }
        }
        let mut all = match only_regressions {
            true => now.regressions(self, summary, traffic, tolerance_percent),
            false => now.differences(self, tolerance_percent),
        };
        let may_be_corrected = !all.is_empty() && !has_keys && !self.verdicts.is_empty();
        all.extend(may_be_corrected.then(|| {
            "an earlier release has written the file, so a difference can also be a corrected verdict".to_owned()
        }));
        Ok(all)
    }

    fn function(&self, name: &str) -> Option<&Function> {
        self.verdicts.iter().find(|it| it.name == name)
    }

    fn regressions(
        &self,
        saved: &Self,
        summary: &Summary,
        traffic: &Traffic,
        tolerance_percent: u8,
    ) -> Vec<String> {
        let open = |variables: &BTreeSet<String>| {
            BTreeSet::from_iter(variables.iter().filter(|name| !traffic.accepts(name)).cloned())
        };
        let worse =
            |now: Option<f64>, before: Option<f64>, [hot, was_hot]: [&BTreeSet<String>; 2]| {
                let change = other_speedup(now, before, tolerance_percent);
                let is_accepted = !hot.is_empty() && open(hot).is_empty();
                if now > before && change.is_some() || is_accepted {
                    return Vec::new();
                }
                let [new, _] = other_variables(&open(hot), was_hot);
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
                (Some(now), Some(before)) => {
                    let mut found = worse(
                        Some(now.speedup),
                        Some(before.speedup),
                        [&now.variables, &before.variables],
                    );
                    let new =
                        now.conflicts_beyond(before).filter(|(name, _)| !traffic.accepts(name));
                    found.extend(new.map(describe));
                    found
                }
                (Some(now), None)
                    if it.verdict < Kind::Parallel && !open(&now.variables).is_empty() =>
                {
                    vec![format!("it is new, and waits for {}", listed(open(&now.variables)))]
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
                let gone = before
                    .conflicts_beyond(now)
                    .map(|gone| format!("it no longer holds that {}", describe(gone)));
                let conflicts = now.conflicts_beyond(before).map(describe).chain(gone).collect();
                [other_variables(&now.variables, &before.variables).concat(), conflicts].concat()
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
        let replaced = gone.iter().position(|it| plain_name(it) == plain_name(name));
        replaced.map(|at| gone.remove(at)).is_none()
    });
    let new = new.into_iter().map(|it| format!("{} is a new hot variable", printable(it)));
    [
        new.collect(),
        gone.into_iter().map(|it| format!("{} is no longer hot", printable(it))).collect(),
    ]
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
