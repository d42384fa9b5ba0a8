//! The file of `--save` and `--check`. It has no line numbers, so that most edits leave it unchanged.

use std::{collections::BTreeSet, path::Path};

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use warpline_analysis::layout::printable;
use warpline_limits::FileLimit;

use super::summary::Summary;

const SCHEMA: &str = "warpline.profile-baseline.v1";

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Baseline {
    schema: String,
    speedup: f64,
    functions: BTreeSet<String>,
    variables: BTreeSet<String>,
}

impl Baseline {
    pub(super) fn of(summary: &Summary) -> anyhow::Result<Self> {
        let variables = summary.bottlenecks.iter().flat_map(|it| &it.variables);
        Ok(Self {
            schema: SCHEMA.to_owned(),
            speedup: summary
                .speedup
                .context("--save and --check need a profile with enough users")?,
            functions: summary.functions.iter().map(|it| it.name.clone()).collect(),
            variables: variables.map(|it| it.name.clone()).collect(),
        })
    }

    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let read = || {
            let json: serde_json::Value =
                serde_json::from_str(&FileLimit::CONFIG.read_text(path)?)?;
            ensure!(
                json["schema"] == SCHEMA,
                "its schema is {}, but this program reads {SCHEMA}",
                json["schema"]
            );
            Ok(Self::deserialize(json)?)
        };
        read().with_context(|| {
            format!("cannot read {}, which `warpline profile --save` writes", path.display())
        })
    }

    pub(super) fn text(&self) -> serde_json::Result<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }

    pub(super) fn differences(&self, saved: &Self, tolerance_percent: u8) -> Vec<String> {
        let differs = (self.speedup - saved.speedup).abs()
            > saved.speedup * f64::from(tolerance_percent) / 100.0;
        let mut all = Vec::from_iter(differs.then(|| {
            format!("the speed-up is {:.2}x instead of {:.2}x", self.speedup, saved.speedup)
        }));
        for (one, other, verb) in [
            (&self.variables, &saved.variables, "is a new hot variable"),
            (&saved.variables, &self.variables, "is no longer hot"),
            (&self.functions, &saved.functions, "is a new call"),
            (&saved.functions, &self.functions, "is no longer called"),
        ] {
            all.extend(one.difference(other).map(|name| format!("{} {verb}", printable(name))));
        }
        all
    }
}
