//! `warpline replay --whole`, whole blocks in the report, and the choice of vector instructions.

use serde_json::Value;
use warpline_crypto::Simd;

use crate::{inputs::folder, json, replay_json, sample::Sample, stderr, stdout, warpline};

/// The steps that took time.
fn steps(times: &Value) -> Vec<&str> {
    let times = times.as_object().unwrap().iter();
    let mut names: Vec<_> =
        times.filter(|(_, ms)| **ms != 0.0).map(|(name, _)| name.as_str()).collect();
    names.sort_unstable();
    names
}

#[test]
fn each_valid_block_has_the_steps_that_its_input_allows() {
    let block = Sample::of_mainnet();
    let wrong = Sample::of_mainnet().with_header(|header| header.gas_used += 1).witness();
    let folder =
        folder(&[("a.json", &block.snapshot()), ("b.json", &block.witness()), ("c.json", &wrong)]);
    let (assert, report) =
        replay_json(&["--whole", "--repeat", "1", "--threads", "2"], &[folder.path()]);
    assert.code(1);
    let [snapshot, witness, wrong] = [0, 1, 2].map(|index| &report["blocks"][index]);
    let all =
        ["decode_ms", "execution_ms", "roots_ms", "senders_ms", "state_root_ms", "witness_ms"];
    for side in ["whole_steps", "whole_baseline_steps"] {
        assert_eq!(
            (steps(&snapshot[side]), steps(&witness[side])),
            (all[..4].to_vec(), all.to_vec())
        );
    }
    assert_eq!(wrong.get("whole_ms"), None);
    let whole = &report["summary"]["whole"];
    assert_eq!((&whole["blocks"], &whole["threads"]), (&2.into(), &2.into()));
    for side in ["whole_ms", "whole_baseline_ms"] {
        let [first, second, sum] = [snapshot, witness, whole].map(|it| it[side].as_f64().unwrap());
        assert!(first > 0.0 && second > 0.0 && (first + second - sum).abs() < 1e-9, "{report}");
    }
}

#[test]
fn the_built_in_blocks_are_validated_whole_by_default_with_each_set_of_instructions() {
    for simd in Simd::supported() {
        let mut command = warpline();
        command.env("WARPLINE_SIMD", simd.name()).args(["replay", "--repeat", "2", "--json", "-"]);
        let report = json(&command.assert().code(0));
        let is_whole = |block: &&Value| block["verified"] == true && block["whole_ms"].is_number();
        assert_eq!(
            report["blocks"].as_array().unwrap().iter().filter(is_whole).count(),
            10,
            "{simd}"
        );
        assert_eq!(report["summary"]["whole"]["simd"], simd.name());
    }
}

#[test]
fn the_table_and_the_report_show_whole_blocks() {
    let folder = folder(&[("block.json", &Sample::of_mainnet().witness())]);
    let mut command = warpline();
    command.current_dir(folder.path()).args([
        "replay",
        "--whole",
        "--repeat",
        "1",
        "--report",
        "r.html",
        "block.json",
    ]);
    let text = stdout(&command.assert().code(0));
    for part in ["baseline       whole  speed-up  verified", "\n     senders "] {
        assert!(text.contains(part), "no {part} in {text}");
    }
    assert!(!text.contains("times as fast"), "a single run gives no speed-up: {text}");
    let read = |name| std::fs::read_to_string(folder.path().join(name)).unwrap();
    assert!(read("r.html").contains("<h2>Whole blocks</h2>"));
    assert_eq!(read("r.json").parse::<Value>().unwrap()["whole"]["blocks"], 1);
}

#[test]
fn options_that_cannot_be_obeyed_are_refused() {
    for option in ["--with-access-list", "--read-latency-us=5", "--mode=parallel"] {
        let message = stderr(&warpline().args(["replay", "--whole", option]).assert().code(2));
        assert!(message.contains(option.split('=').next().unwrap()), "{message}");
    }
    let message = stderr(&warpline().env("WARPLINE_SIMD", "sse").arg("replay").assert().code(2));
    assert!(message.contains("WARPLINE_SIMD: `sse`") && message.contains("portable"), "{message}");
}
