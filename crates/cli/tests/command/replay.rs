//! `warpline replay` on valid blocks: the table, the JSON and the ways of execution.

use serde_json::Value;
use tempfile::TempDir;

use crate::{
    keys, replay_json,
    sample::Sample,
    small_chain::{BLOCKS, small_chain},
    stdout, warpline,
};

/// The members of every row of `blocks`.
const BLOCK: [&str; 16] = [
    "executions",
    "fork",
    "gas_used",
    "hash",
    "identical",
    "number",
    "parallel_ms",
    "proof",
    "reexecutions",
    "sequential_ms",
    "source",
    "speedup",
    "txs",
    "validations",
    "verified",
    "width",
];

/// The members of a row of `blocks`, with members that only some rows have.
fn block_keys(more: &[&'static str]) -> Vec<&'static str> {
    let mut keys = [&BLOCK[..], more].concat();
    keys.sort_unstable();
    keys
}

/// Replays the small chain once.
fn replay_small_chain(options: &[&str]) -> Value {
    let options = [&["--repeat", "1"], options].concat();
    let (assert, report) = replay_json(&options, &[small_chain().path()]);
    assert.code(0);
    report
}

#[test]
fn without_inputs_ten_real_blocks_are_replayed_in_order() {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("report.json");
    let mut command = warpline();
    let assert = command.args(["replay", "--repeat", "1", "--json"]).arg(&file).assert().code(0);
    let text = stdout(&assert);
    let rows = text.lines().filter(|line| line.ends_with(" root")).count();
    assert_eq!(rows, 10, "{text}");
    assert!(text.contains("\n10 real blocks ran with identical results, "), "{text}");

    let report: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    let blocks = report["blocks"].as_array().unwrap();
    assert!(blocks.is_sorted_by_key(|block| block["number"].as_u64()), "{report}");
    for block in blocks {
        assert_eq!((&block["identical"], &block["verified"]), (&true.into(), &true.into()));
        assert_eq!(block.get("error"), None, "{block}");
    }
}

#[test]
fn the_report_has_exactly_the_documented_fields() {
    let report = replay_small_chain(&[]);
    assert_eq!(keys(&report), ["blocks", "engine", "schema", "summary", "unusable"]);
    assert_eq!(report["schema"], "warpline.replay.v2");
    assert_eq!(keys(&report["engine"]), ["threads", "version"]);
    assert_eq!(report["engine"]["version"], env!("CARGO_PKG_VERSION"));
    for block in report["blocks"].as_array().unwrap() {
        assert_eq!(keys(block), block_keys(&[]));
        assert_eq!(block["identical"], true);
        assert_eq!(block["verified"], true);
        assert_eq!(block["proof"], "state-root");
        assert_eq!(block["speedup"], Value::Null, "a single run says nothing about speed");
    }
    assert_eq!(
        keys(&report["summary"]),
        [
            "blocks",
            "busy",
            "failed",
            "identical",
            "mismatched",
            "over_1_ms",
            "parallel_ms",
            "sequential_ms",
            "speedup_first",
            "speedup_geomean",
            "speedup_max",
            "speedup_min",
            "speedup_total",
            "verified",
            "verified_to",
        ]
    );
    assert_eq!(report["summary"]["blocks"], BLOCKS);
    assert_eq!(report["summary"]["failed"], 0);
    assert_eq!(
        report["summary"]["verified_to"],
        serde_json::json!({"state_root": BLOCKS, "receipts_root": 0, "gas_and_bloom": 0})
    );
    assert_eq!(report["unusable"], serde_json::json!([]));
}

#[test]
fn blocks_over_a_millisecond_are_summed_up_on_their_own() {
    let (assert, report) = replay_json(&["--repeat", "2"], &[small_chain().path()]);
    assert.code(0);
    let blocks = report["blocks"].as_array().unwrap();
    let is_long = |block: &&Value| {
        let [sequential_ms, core_share] =
            ["sequential_ms", "core_share"].map(|member| block[member].as_f64().unwrap());
        sequential_ms > 1.0 && core_share >= 0.9
    };
    let long: Vec<_> = blocks.iter().filter(is_long).collect();
    let summary = &report["summary"]["over_1_ms"];
    let Some(slowest) = long.iter().min_by(|one, other| {
        one["speedup"].as_f64().unwrap().total_cmp(&other["speedup"].as_f64().unwrap())
    }) else {
        assert_eq!(*summary, Value::Null, "{report}");
        return;
    };
    assert_eq!(keys(summary), ["blocks", "noise_max", "noise_min", "slowest", "speedup_min"]);
    assert_eq!(summary["blocks"], long.len());
    assert_eq!(summary["slowest"], slowest["number"]);
    assert_eq!(summary["speedup_min"], slowest["speedup"]);
    assert!(summary["noise_min"].is_number(), "{summary}");
}

#[test]
fn repeated_executions_add_measurements() {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("witness.json");
    std::fs::write(&file, Sample::of_mainnet().witness().to_string()).unwrap();
    let (assert, report) = replay_json(&["--repeat", "2"], &[file]);
    assert.code(0);
    let more = [
        "again_ms",
        "cold_ms",
        "core_share",
        "cpu_ms",
        "first_parallel_ms",
        "first_sequential_ms",
        "noise",
        "parallel_1_ms",
        "revm_ms",
    ];
    let block = &report["blocks"][0];
    assert_eq!(keys(block), block_keys(&more));
    let [sequential, again, noise, revm, parallel, speedup] =
        ["sequential_ms", "again_ms", "noise", "revm_ms", "parallel_ms", "speedup"]
            .map(|member| block[member].as_f64().unwrap());
    assert!((noise - sequential / again).abs() < 1e-9, "{block}");
    assert!((speedup - sequential.min(revm) / parallel).abs() < 1e-9, "{block}");
}

#[test]
fn blocks_are_verified_with_slow_reads() {
    let report = replay_small_chain(&["--read-latency-us", "20", "--threads", "2"]);
    for block in report["blocks"].as_array().unwrap() {
        assert_eq!(keys(block), block_keys(&["read_depth"]));
        assert_eq!(block["proof"], "state-root");
    }
    assert!(report["summary"]["read_depth"].is_u64(), "{report}");
}

#[test]
fn blocks_are_verified_with_generated_access_lists() {
    let chain = small_chain();
    for more in [["--read-latency-us", "20"], ["--repeat", "2"]] {
        let options = [&["--with-access-list", "--threads", "2"], &more[..]].concat();
        let (assert, report) = replay_json(&options, &[chain.path()]);
        assert.code(0);
        for block in report["blocks"].as_array().unwrap() {
            assert_eq!(
                (&block["identical"], &block["proof"]),
                (&true.into(), &"state-root".into())
            );
            assert_eq!(block["validations"], 0, "a list leaves nothing to validate: {block}");
        }
    }
}

#[test]
fn with_one_way_of_execution_there_is_no_comparison() {
    for (mode, run, other) in [
        ("parallel", "parallel_ms", "sequential_ms"),
        ("sequential", "sequential_ms", "parallel_ms"),
    ] {
        let report = replay_small_chain(&["--mode", mode]);
        for block in report["blocks"].as_array().unwrap() {
            assert!(block[run].is_number(), "{mode}: {block}");
            for member in [other, "speedup", "identical"] {
                assert_eq!(block[member], Value::Null, "{mode}: {block}");
            }
            assert_eq!(block["verified"], true, "{mode}: {block}");
        }
        assert_eq!(report["summary"]["speedup_total"], Value::Null);
    }
}

#[test]
fn one_thread_is_enough() {
    let report = replay_small_chain(&["--threads", "1"]);
    assert_eq!(report["engine"]["threads"], 1);
    assert_eq!(report["summary"]["verified"], BLOCKS);
}

#[test]
fn a_speed_up_is_shown_only_for_repeated_runs_on_an_idle_machine() {
    let chain = small_chain();
    let replay = |repeat: &str| {
        let mut command = warpline();
        command.args(["replay", "--threads", "2", "--repeat", repeat]).arg(chain.path());
        stdout(&command.assert().code(0))
    };
    let results = "with identical results, verified by state root.\n";
    let text = replay("1");
    assert!(text.contains(&format!("\n6 blocks ran {results}")), "{text}");
    let text = replay("2");
    let judged = text.contains(&format!(" times as fast on 2 threads, {results}"));
    let refused = text.contains(&format!("\n6 blocks ran {results}The machine is too busy"));
    assert!(judged || refused, "{text}");
}
