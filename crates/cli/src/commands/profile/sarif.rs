//! The findings of a profile in SARIF 2.1.0, which code hosts show beside the source.

use std::{env, path::Path};

use alloy_primitives::keccak256;
use serde_json::{Value, json};
use warpline_profile::{Figures, Kind, Summary, Traffic, plain_name};
use warpline_savings::HotVariable;

use super::words;

/// The id, the level and the description. The second one is for a verdict with keys.
const RULES: [(&str, &str, &str); 2] = [
    ("global-conflict", "warning", "All calls of a function wait for one variable."),
    ("keyed-conflict", "note", "Calls with the same key wait for one variable."),
];

/// A finding without a line stands on `config`, the project's configuration file.
pub(super) fn of(summary: &Summary, traffic: &Traffic, config: Option<&str>) -> Value {
    let mut results = Vec::new();
    for load in summary.deployments.iter().filter(|it| it.figures.speedup.is_some()) {
        let name = words::listed(load.functions.iter().map(|it| &it.name));
        let verdict = format!("{:.1}x, as recorded", load.figures.speedup.unwrap_or_default());
        results.extend(findings(&name, &verdict, 0, &load.figures, traffic, config));
    }
    let slow = summary.verdicts.iter().filter(|it| it.verdict < Kind::Parallel);
    for it in slow.filter(|it| it.is_for_users() && !it.test_code) {
        let is_open = !it.per.is_empty() && it.speedup_apart.is_some();
        let verdict = format!("{}, {}", words::speedup(it), words::verdict(it));
        results.extend(findings(
            &it.name,
            &verdict,
            usize::from(is_open),
            &it.figures,
            traffic,
            config,
        ));
    }
    let rules = RULES.map(|(id, _, text)| json!({ "id": id, "shortDescription": { "text": text }, "help": { "text": words::rules(&summary.rules) } }));
    let driver =
        json!({ "name": "warpline", "version": env!("CARGO_PKG_VERSION"), "rules": rules });
    json!({
        "$schema": "https://docs.oasis-open.org/sarif/sarif/v2.1.0/errata01/os/schemas/sarif-schema-2.1.0.json",
        "version": "2.1.0",
        "runs": [{ "tool": { "driver": driver }, "results": results }],
    })
}

fn findings(
    name: &str,
    verdict: &str,
    rule: usize,
    figures: &Figures,
    traffic: &Traffic,
    config: Option<&str>,
) -> Vec<Value> {
    let finding = |it: &HotVariable| {
        let mut text = vec![format!("{name} waits for {}: {verdict}.", it.name)];
        if let Some(price) = figures.prices.iter().find(|price| price.variable == it.name) {
            text.push(price.remedy.advice().to_owned());
            text.extend(words::price(&[price]));
        }
        text.extend(words::owners([it]).into_iter().chain(words::repaired([it])));
        // Brackets would start a link.
        let text = text.join(" ").replace('\\', "\\\\").replace('[', "\\[").replace(']', "\\]");
        let line = it.lines.last().map(|it| (&*it.file, it.line)).or(config.zip(Some(1)));
        let location = line.map(|(file, line)| {
            let place = json!({ "artifactLocation": { "uri": uri(file) }, "region": { "startLine": line } });
            json!({ "physicalLocation": place })
        });
        let hash = keccak256(format!("{name} {}", plain_name(&it.name).replace(['[', ']'], "")));
        json!({
            "ruleId": RULES[rule].0,
            "level": RULES[rule].1,
            "message": { "text": text },
            "locations": location.as_slice(),
            "partialFingerprints": { "variable/v1": hash },
        })
    };
    words::variables(figures).filter(|hot| !traffic.accepts(&hot.name)).map(finding).collect()
}

/// The path from the root of the repository, in which the project may be a folder.
fn uri(file: &str) -> String {
    let here = env::current_dir().unwrap_or_default();
    let root = here.ancestors().find(|it| it.join(".git").exists()).unwrap_or(&here);
    let path = here.strip_prefix(root).unwrap_or_else(|_| Path::new("")).join(file);
    let escaped = |byte: u8| match byte {
        b'\\' => "/".to_owned(),
        _ if byte.is_ascii_alphanumeric() || b"/-._~@".contains(&byte) => {
            char::from(byte).to_string()
        }
        _ => format!("%{byte:02X}"),
    };
    path.to_string_lossy().bytes().map(escaped).collect()
}
