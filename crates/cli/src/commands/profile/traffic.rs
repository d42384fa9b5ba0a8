//! Reads the file in which a team states its traffic, and proposes one.

use std::{fmt::Write as _, path::Path};

use anyhow::Context as _;
use toml::Value;
use warpline_limits::FileLimit;
use warpline_profile::{Summary, Traffic};

pub(super) const FILE: &str = "warpline-traffic.toml";

const HEAD: &str = r#"# The traffic that `warpline profile` assumes. The values come from the recorded calls, so correct them.
#   calls    the function's weight in the mix
#   callers  "many", or "one" for an operator
#   shared   the keys that all calls in a block share. They differ in the others

# The hot variables that need no advice, no finding and no failed check.
accepted = []
"#;

/// Reads the `named` file, or else the usual one if it exists.
pub(super) fn read(named: Option<&Path>) -> anyhow::Result<Traffic> {
    let Some(path) = named.or_else(|| Some(Path::new(FILE)).filter(|path| path.exists())) else {
        return Ok(Traffic::default());
    };
    let text = FileLimit::CONFIG
        .read_text(path)
        .with_context(|| format!("cannot read {}", path.display()))?;
    toml::from_str(&text).with_context(|| {
        format!("{} is no traffic file. --propose writes one with the right form", path.display())
    })
}

pub(super) fn propose(summary: &Summary) -> anyhow::Result<String> {
    let mut text = HEAD.to_owned();
    let mut verdicts = Vec::from_iter(summary.verdicts.iter().filter(|verdict| !verdict.test_code));
    verdicts.sort_by_key(|verdict| &verdict.name);
    for verdict in verdicts {
        let Some((calling, keys)) = &verdict.proposal else { continue };
        writeln!(text, "\n[functions.{}]", Value::from(&*verdict.name))?;
        if !keys.is_empty() {
            writeln!(
                text,
                "# keys: {}",
                Vec::from_iter(keys.iter().map(String::as_str)).join(", ")
            )?;
        }
        text += &toml::to_string(calling)?;
    }
    anyhow::ensure!(
        text.len() > HEAD.len(),
        "no function has a verdict, so there is no traffic to propose: use --tests"
    );
    Ok(text)
}
