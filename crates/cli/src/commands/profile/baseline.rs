//! The file of `--save` and `--check`. It has no line numbers, so that most edits leave it unchanged.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use warpline_analysis::layout::printable;
use warpline_limits::FileLimit;
use warpline_profile::{Figures, Kind, Summary};

/// The second version has verdicts. A file without them keeps the first.
const SCHEMAS: [&str; 2] = ["warpline.profile-baseline.v1", "warpline.profile-baseline.v2"];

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
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Function {
    name: String,
    speedup: f64,
    variables: BTreeSet<String>,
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

    pub(super) fn differences(&self, saved: &Self, tolerance_percent: u8) -> Vec<String> {
        let mut all = Vec::from_iter(other_speedup(self.speedup, saved.speedup, tolerance_percent));
        all.extend(other_variables(&self.variables, &saved.variables));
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
        // A file of the first version says nothing about single functions.
        for name in
            BTreeSet::from_iter(now.keys().filter(|_| !before.is_empty()).chain(before.keys()))
        {
            let (now, before) = (now.get(name), before.get(name));
            let speedup = other_speedup(
                now.map(|it| it.speedup),
                before.map(|it| it.speedup),
                tolerance_percent,
            );
            let variables = now
                .zip(before)
                .into_iter()
                .flat_map(|(now, before)| other_variables(&now.variables, &before.variables));
            all.extend(
                speedup.into_iter().chain(variables).map(|it| format!("{}: {it}", printable(name))),
            );
        }
        all
    }
}

/// The names of the hot variables, without the numbers that tell equal names apart.
fn hot(figures: &Figures) -> impl Iterator<Item = String> {
    let variables = figures.bottlenecks.iter().flat_map(|it| &it.variables);
    variables.filter_map(|it| it.name.split(" #").next()).map(str::to_owned)
}

fn other_speedup(now: Option<f64>, saved: Option<f64>, tolerance_percent: u8) -> Option<String> {
    let is_near = now.zip(saved).is_some_and(|(now, saved)| {
        (now - saved).abs() <= saved * f64::from(tolerance_percent) / 100.0
    });
    let shown = |it: Option<f64>| it.map_or_else(|| "unknown".to_owned(), |it| format!("{it:.2}x"));
    (!is_near && now != saved)
        .then(|| format!("the speed-up is {} instead of {}", shown(now), shown(saved)))
}

/// An entry with another key may replace a saved one, as in `volume[day]`.
fn other_variables(now: &BTreeSet<String>, saved: &BTreeSet<String>) -> Vec<String> {
    let (mut new, mut gone) =
        (Vec::from_iter(now.difference(saved)), Vec::from_iter(saved.difference(now)));
    new.retain(|name| {
        let replaced = gone.iter().position(|it| without_keys(it) == without_keys(name));
        replaced.map(|at| gone.remove(at)).is_none()
    });
    let new = new.into_iter().map(|it| format!("{} is a new hot variable", printable(it)));
    new.chain(gone.into_iter().map(|it| format!("{} is no longer hot", printable(it)))).collect()
}

/// The parts of a name, without the keys that have digits. A slot's number is kept unless it is computed.
fn without_keys(name: &str) -> Vec<&str> {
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
            assert_eq!(other_variables(&now, &saved).len(), differences, "{now:?}");
        }
    }
}
