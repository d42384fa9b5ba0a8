//! `warpline report` and `replay --report`.

use std::{fs, path::Path, process::Command};

use serde_json::Value;
use tempfile::TempDir;

use crate::{
    sample::Sample,
    small_chain::{BLOCKS, small_chain},
    stderr, stdout, warpline,
};

/// The contents of the page and of the files beside it.
fn beside(folder: &Path, name: &str) -> [String; 4] {
    let read = |end: &str| fs::read_to_string(folder.join(format!("{name}{end}"))).unwrap();
    [".html", ".json", "-blocks.csv", "-conflicts.csv"].map(read)
}

#[test]
fn a_report_on_generated_blocks_names_the_conflicts() {
    let folder = TempDir::new().unwrap();
    let page = folder.path().join("mints.html");
    let mut command = warpline();
    command.args([
        "report",
        "--txs",
        "40",
        "--repeat",
        "1",
        "--threads",
        "2,1,2",
        "--currency",
        "BTC",
    ]);
    for workload in ["nft-mint", "game-naive", "game-parallel"] {
        command.args(["--workload", workload]);
    }
    let assert = command.arg("-o").arg(&page).assert().code(0);
    assert_eq!(stdout(&assert).matches("wrote").count(), 4, "{}", stdout(&assert));

    let [html, json, blocks, conflicts] = beside(folder.path(), "mints");
    for text in ["BTC", "The same task, written in two ways", "nextId", "<svg", "8 cores go"] {
        assert!(html.contains(text), "no {text}");
    }
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["schema"], "warpline.report.v1");
    assert_eq!(json["totals"]["blocks"], 3);
    let threads: Vec<_> =
        json["totals"]["measured"].as_array().unwrap().iter().map(|it| &it["threads"]).collect();
    assert_eq!(threads, [1, 2]);
    // The dependencies do not depend on the measured times.
    let share = |at: usize| json["blocks"][at]["critical_gas_share"].as_f64().unwrap();
    assert!((share(0) - 1.0).abs() < 1e-9, "each mint depends on the one before: {}", share(0));
    assert!(share(1) < 0.9 && share(2) < 0.9, "{} and {}", share(1), share(2));
    let unrepaired = |at: usize| json["blocks"][at]["bound_without_repairs"].as_f64().unwrap();
    assert!((unrepaired(1) - 1.0).abs() < 1e-9, "only repairs let the naive game run in parallel");
    assert!(unrepaired(2) > 1.0);
    assert_eq!(json["blocks"][1]["job"], "game");
    assert_eq!(blocks.lines().count(), 1 + 3 * 2);
    assert!(conflicts.lines().count() > 1 && conflicts.contains("nextId"));
}

#[test]
fn only_the_whole_block_takes_a_measured_share_of_execution() {
    let sample = Sample::of_mainnet();
    for (block, option, if_idle, if_busy) in [
        (sample.witness(), None, "measured", "assumed"),
        (sample.witness(), Some("--execution-share=0.6"), "given", "given"),
        (sample.snapshot(), None, "assumed", "assumed"),
    ] {
        let folder = TempDir::new().unwrap();
        fs::write(folder.path().join("block.json"), block.to_string()).unwrap();
        let report = ["report", "--repeat", "1", "--threads", "1", "block.json"];
        let assert = warpline().current_dir(&folder).args(report).args(option).assert().code(0);
        let [html, json, ..] = beside(folder.path(), "report");
        let json: Value = serde_json::from_str(&json).unwrap();
        let is_busy = json["busy"] == true;
        let origin = &json["answer"]["whole_block"]["execution_share"]["origin"];
        assert_eq!(origin, if is_busy { if_busy } else { if_idle });
        let share = &json["answer"]["whole_block"]["execution_share"]["value"];
        assert_eq!(json["fees"]["execution_share"], *share);
        assert_eq!(json["answer"]["assumptions"]["execution_share"], *share);
        for text in [html, stdout(&assert)] {
            assert_eq!(text.contains("computed from processor times"), is_busy);
        }
    }
}

#[test]
fn a_replay_can_write_a_report() {
    let folder = TempDir::new().unwrap();
    let page = folder.path().join("replay.html");
    let mut command = warpline();
    command.args(["replay", "--threads", "2", "--repeat", "1", "--report"]).arg(&page);
    let assert = command.arg(small_chain().path()).assert().code(0);
    assert!(stdout(&assert).contains("6 blocks"), "{}", stdout(&assert));
    let [html, json, ..] = beside(folder.path(), "replay");
    assert!(html.contains("What parallel execution saves"));
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["totals"]["blocks"], BLOCKS);
}

#[test]
fn a_failed_block_is_not_in_the_report() {
    let folder = TempDir::new().unwrap();
    let [file, page] = ["witness.json", "page.html"].map(|name| folder.path().join(name));
    let spoiled = Sample::of_mainnet().with_header(|header| header.gas_used += 1);
    fs::write(&file, spoiled.witness().to_string()).unwrap();
    let assert = warpline().arg("report").arg(&file).arg("-o").arg(&page).assert().code(1);
    assert!(stdout(&assert).contains("failed"), "{}", stdout(&assert));
    assert!(!page.exists(), "a report without blocks");
}

#[test]
fn a_block_can_be_left_out() {
    let folder = TempDir::new().unwrap();
    let [file, page] = ["witness.json", "page.html"].map(|name| folder.path().join(name));
    let sample = Sample::of_mainnet();
    fs::write(&file, sample.witness().to_string()).unwrap();
    let without = |number: u64| {
        let mut command = warpline();
        command.args(["report", "--repeat", "1", "--threads", "1", "--without"]);
        command.arg(number.to_string()).arg(&file).arg("-o").arg(&page).assert()
    };
    let number = sample.block.number();
    assert!(stderr(&without(number).code(2)).contains("no blocks to report on"));
    let said = stdout(&without(7).code(0));
    assert!(said.contains("--without 7: the input has no such block"), "{said}");
}

#[test]
fn unusable_arguments_are_refused() {
    let folder = TempDir::new().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let table: [(Vec<String>, &str); 8] = [
        (vec!["-o".into(), path("page.json")], "is the name of a data file"),
        (vec!["--base-fee-gwei=inf".into(), "-o".into(), path("a.html")], "--base-fee-gwei is inf"),
        (vec!["-o".into(), path("no-such/page.html")], "page.html"),
        (vec!["-o".into(), path("page")], "has no extension"),
        (vec!["--price-core-hour=-1".into(), "-o".into(), path("a.html")], "core-hour costs -1"),
        (vec!["--execution-share=2".into(), "-o".into(), path("a.html")], "--execution-share is 2"),
        (vec!["--elasticity=0".into(), "-o".into(), path("a.html")], "--elasticity is 0"),
        (vec![path("missing.json"), "-o".into(), path("a.html")], "missing.json"),
    ];
    for (args, complaint) in table {
        let assert = warpline().arg("report").args(&args).assert().code(2);
        let told = stderr(&assert) + &stdout(&assert);
        assert!(told.contains(complaint), "{args:?}: {told}");
    }
}

#[test]
fn json_and_report_need_different_files() {
    let folder = TempDir::new().unwrap();
    let [json, page] = ["may.json", "may.html"].map(|name| folder.path().join(name));
    let mut command = warpline();
    let assert = command.arg("replay").arg("--json").arg(&json).arg("--report").arg(&page).assert();
    assert!(stderr(&assert.code(2)).contains("both write"));
}

/// Renders the page in light and dark mode.
#[test]
#[ignore = "needs Chromium"]
fn a_browser_renders_the_page() {
    let browsers = ["chromium", "chromium-browser", "google-chrome"];
    let is_installed = |name: &&&str| Command::new(name).arg("--version").output().is_ok();
    let browser = browsers.iter().find(is_installed).expect("Chromium is installed");
    let folder = TempDir::new().unwrap();
    let page = folder.path().join("page.html");
    let report =
        ["report", "--txs", "60", "--repeat", "1", "--threads", "2", "--workload", "mixed"];
    warpline().args(report).arg("-o").arg(&page).assert().code(0);
    let pictures = ["light", "dark"].map(|scheme| {
        let picture = folder.path().join(format!("{scheme}.png"));
        let scheme = if scheme == "dark" { 0 } else { 1 };
        let status = Command::new(browser)
            .args([
                "--headless",
                "--no-sandbox",
                "--disable-gpu",
                "--no-first-run",
                "--hide-scrollbars",
            ])
            .args([
                "--disable-background-networking",
                "--disable-component-update",
                "--disable-sync",
            ])
            .arg(format!("--blink-settings=preferredColorScheme={scheme}"))
            .arg(format!("--user-data-dir={}", folder.path().join("profile").display()))
            .arg("--window-size=900,3000")
            .arg(format!("--screenshot={}", picture.display()))
            .arg(format!("file://{}", page.display()))
            .output()
            .unwrap();
        assert!(status.status.success(), "{}", String::from_utf8_lossy(&status.stderr));
        fs::read(picture).unwrap()
    });
    for picture in &pictures {
        // A picture of an empty page has a tenth of this size.
        assert!(picture.starts_with(b"\x89PNG") && picture.len() > 60_000, "{}", picture.len());
    }
    assert_ne!(pictures[0], pictures[1], "both modes look the same");
}

#[test]
#[cfg(not(feature = "survey"))]
fn a_build_without_surveys_says_how_to_read_their_answers() {
    let answers = TempDir::new().unwrap();
    fs::write(answers.path().join("_survey.json"), "{}").unwrap();
    let assert = warpline().arg("report").arg(answers.path()).assert().code(2);
    assert!(stderr(&assert).contains("build it with the feature `survey`"));
}
