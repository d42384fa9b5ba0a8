//! `warpline bench`.

use std::path::Path;

use serde_json::Value;
use warpline_testkit::shared_data;

use crate::{json, keys, stderr, stdout, warpline};

#[test]
fn a_small_workload_has_all_the_documented_fields() {
    let args = ["bench", "transfers-hot", "--txs", "50", "--repeat", "1", "--json", "-"];
    let report = json(&warpline().args(args).assert().code(0));
    assert_eq!(keys(&report), ["rows", "schema"]);
    assert_eq!(report["schema"], "warpline.bench.v1");
    let row = &report["rows"][0];
    assert_eq!(
        keys(row),
        [
            "again_ms",
            "core_share",
            "cpu_ms",
            "executions",
            "gas",
            "ggas_per_s",
            "handovers",
            "noise",
            "parallel_1_ms",
            "parallel_ms",
            "peak_mib",
            "reexecutions",
            "repairs",
            "resident_mib",
            "revm_ms",
            "sequential_ms",
            "speedup",
            "threads",
            "txs",
            "validations",
            "width",
            "workload",
        ]
    );
    assert_eq!(row["workload"], "transfers-hot");
    assert_eq!(row["txs"], 50);
    assert_eq!(row["gas"], 50 * 21_000);
    assert!(row["noise"].is_number(), "{row}");
    assert_eq!(row["speedup"], Value::Null, "a single run says nothing about speed");
    assert_eq!(row["peak_mib"], Value::Null, "several ways of execution share the memory");
}

#[test]
fn one_way_of_execution_has_its_own_memory() {
    for (mode, run, other) in [
        ("parallel", "parallel_ms", "sequential_ms"),
        ("sequential", "sequential_ms", "parallel_ms"),
    ] {
        let args = ["bench", "erc20-hot", "--txs", "50", "--repeat", "1", "--json", "-"];
        let report = json(&warpline().args(args).args(["--mode", mode]).assert().code(0));
        let row = &report["rows"][0];
        assert!(row[run].is_number() && row["ggas_per_s"].is_number(), "{mode}: {row}");
        for member in [other, "again_ms", "parallel_1_ms", "revm_ms", "speedup", "noise"] {
            assert_eq!(row[member], Value::Null, "{mode}: {row}");
        }
        assert!(row["executions"].as_u64() >= Some(50), "{mode}: {row}");
        if cfg!(target_os = "linux") {
            let [resident, peak] =
                ["resident_mib", "peak_mib"].map(|member| row[member].as_f64().unwrap());
            assert!(peak >= resident && resident > 1.0, "{mode}: {row}");
        }
        let two = json(&warpline().args(args).args(["nft-mint", "--mode", mode]).assert().code(0));
        assert_eq!(
            two["rows"][1]["peak_mib"],
            Value::Null,
            "two workloads share the memory: {two}"
        );
    }
}

#[test]
fn the_table_has_a_row_for_each_workload_asked_for() {
    let args = ["bench", "nft-mint", "erc20-hot", "--txs", "20", "--repeat", "1", "--threads", "1"];
    let text = stdout(&warpline().args(args).assert().code(0));
    let rows: Vec<_> = text.lines().map(|line| line.split(' ').next().unwrap()).collect();
    // On a busy machine, a warning follows.
    assert_eq!(rows[..3], ["workload", "nft-mint", "erc20-hot"]);
}

#[test]
fn a_workload_uses_more_gas_under_amsterdam() {
    let gas = |more: &[&str]| {
        let args = ["bench", "nft-mint", "--txs", "20", "--repeat", "1", "--json", "-"];
        let report = crate::json(&warpline().args(args).args(more).assert().code(0));
        report["rows"][0]["gas"].as_u64().unwrap()
    };
    assert!(gas(&["--amsterdam"]) > 2 * gas(&[]));
}

#[test]
fn the_first_nine_workloads_are_the_default() {
    let args = ["bench", "--txs", "2", "--repeat", "1", "--mode", "sequential", "--json", "-"];
    let names = |more: &[&str]| {
        let report = json(&warpline().args(args).args(more).assert().code(0));
        let rows = report["rows"].as_array().unwrap().clone();
        rows.iter().map(|row| row["workload"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let shapes = names(&[]);
    assert_eq!(shapes.len(), 9);
    assert!(shapes.iter().all(|name| !name.ends_with("-naive")), "{shapes:?}");
    let fields = ["consent-naive", "remittance-parallel"];
    assert_eq!(names(&fields), fields);
}

#[test]
fn slow_reads_run_at_the_same_time() {
    let args = ["bench", "erc20-independent", "--txs", "30", "--repeat", "1", "--threads", "2"];
    let slowly = |more: &[&str]| {
        warpline().args(args).args(["--read-latency-us", "100"]).args(more).assert().code(0)
    };
    let row = &json(&slowly(&["--json", "-"]))["rows"][0];
    let depth = row["read_depth"].as_u64().expect("it is reported");
    assert!((1..=32).contains(&depth), "{depth}");
    assert_eq!(row["threads"], 2);
    let text = stdout(&slowly(&[]));
    let last = text.lines().last().expect("it prints something");
    assert!(last.starts_with("up to ") && last.ends_with(" at once"), "{last}");
}

#[test]
fn each_technique_is_left_out_in_turn() {
    let folder = tempfile::TempDir::new().unwrap();
    let file = folder.path().join("witness.json");
    std::fs::write(&file, crate::sample::Sample::of_mainnet().witness().to_string()).unwrap();
    let args = ["bench", "nft-mint", "--txs", "30", "--repeat", "1", "--threads", "2", "--ablate"];
    let text = stdout(&warpline().args(args).arg("--blocks").arg(&file).assert().code(0));
    let alone = ["bench", "--repeat", "1", "--threads", "2", "--ablate", "--blocks"];
    let alone = stdout(&warpline().args(alone).arg(&file).assert().code(0));
    assert!(alone.lines().nth(1).is_some_and(|row| row.starts_with("blocks ")), "{alone}");
    let first: Vec<_> = text.lines().map(|line| line.split(' ').next().unwrap()).collect();
    assert_eq!(first[..3], ["workload", "nft-mint", "blocks"], "{text}");
    let heading = text.lines().next().unwrap();
    let names: Vec<_> = heading.split_whitespace().skip(3).collect();
    assert_eq!((names.first(), names.last()), (Some(&"all"), Some(&"none")));
    for name in &names[1..names.len() - 1] {
        assert!(text.lines().skip(3).any(|line| line.trim().starts_with(name)), "{name}: {text}");
    }

    let report = json(&warpline().args(args).args(["--json", "-"]).assert().code(0));
    assert_eq!(keys(&report), ["rows", "schema"]);
    assert_eq!(report["schema"], "warpline.ablation.v1");
    let row = &report["rows"][0];
    assert_eq!(keys(row), ["busy", "noise", "sequential_ms", "txs", "variants", "workload"]);
    let variants = row["variants"].as_array().unwrap();
    assert_eq!(variants.len(), names.len());
    for (variant, name) in variants.iter().zip(names) {
        assert_eq!(keys(variant), ["executions", "parallel_ms", "speedup", "variant"]);
        assert_eq!(variant["variant"], name);
        assert!(variant["executions"].as_u64() >= Some(30), "{variant}");
    }
}

#[test]
fn missing_blocks_for_an_ablation_are_an_error() {
    let args =
        ["bench", "nft-mint", "--txs", "2", "--repeat", "1", "--ablate", "--blocks", "nowhere"];
    let assert = warpline().args(args).assert().code(2);
    assert_eq!(stdout(&assert), "", "the error comes before any measurement");
    assert!(stderr(&assert).contains("nowhere"), "{}", stderr(&assert));
    let message = stderr(&warpline().args(["bench", "--blocks", "nowhere"]).assert().code(2));
    assert!(message.contains("nowhere"), "{message}");
}

#[test]
fn the_error_for_an_unknown_workload_lists_the_known_ones() {
    let assert = warpline().args(["bench", "swaps-cold"]).assert().code(2);
    let message = stderr(&assert);
    assert!(
        ["swaps-cold", "swaps-hot", "consent-naive"].iter().all(|name| message.contains(name)),
        "{message}"
    );
}

#[test]
fn serial_shares_add_up_and_need_two_cores() {
    let args =
        ["bench", "erc20-independent", "--txs", "300", "--repeat", "1", "--serial", "--threads"];
    assert!(stderr(&warpline().args(args).arg("1").assert().code(2)).contains("two threads"));
    let run = warpline().args(args).args(["2", "--json", "-"]).assert();
    if std::thread::available_parallelism().unwrap().get() == 1 {
        run.code(2);
        return;
    }
    let report = json(&run.code(0));
    let (whole, steps) = report["rows"][0]["serial"].as_array().unwrap().split_last().unwrap();
    assert_eq!((steps.len(), &whole["step"]), (4, &Value::from("whole")));
    let sum = |member: &str| steps.iter().map(|it| it[member].as_f64().unwrap()).sum::<f64>();
    assert!(
        (whole["ceiling"].as_f64().unwrap() * sum("serial_ms") / sum("one_thread_ms") - 1.0).abs()
            < 0.01
    );
}

#[test]
fn blocks_are_refused_where_nothing_would_measure_them() {
    for option in ["--serial", "--save=folder", "--usdc=file"] {
        let run =
            warpline().args(["bench", "mixed", "--txs=1", "--blocks=missing", option]).assert();
        assert!(stderr(&run.code(2)).contains("--blocks"), "{option}");
    }
}

/// The rows of a short run with these arguments.
fn rows(args: &[&str]) -> Vec<Value> {
    let mut command = warpline();
    command.args(["bench", "--repeat", "1", "--threads", "2", "--json", "-"]).args(args);
    json(&command.assert().code(0))["rows"].as_array().unwrap().clone()
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn a_usual_block_has_a_thousand_payments_or_sixty_bundles() {
    let rows = rows(&["payments-payouts", "payments-bundles", "--mode", "sequential"]);
    assert_eq!([&rows[0]["txs"], &rows[1]["txs"]], [1_000, 60]);
}

#[test]
fn building_gives_the_whole_block_and_is_not_compared_with_the_time_of_revm() {
    let executed = &rows(&["payments-mix", "--txs", "60"])[0];
    let built = &rows(&["payments-mix", "--txs", "60", "--build"])[0];
    assert_eq!(built["gas"], executed["gas"]);
    assert!(built["sequential_ms"].is_number() && built["parallel_ms"].is_number(), "{built}");
    assert!(executed["revm_ms"].is_number() && built["revm_ms"].is_null(), "{built}");
}

#[test]
fn saved_blocks_can_be_replayed_and_measured() {
    let folder = tempfile::TempDir::new().unwrap();
    let folder = text(folder.path());
    let workloads = ["payments-relayed", "payments-bundles", "--txs", "5"];
    let save = || warpline().arg("bench").args(workloads).args(["--save", folder]).assert();
    save().code(0);
    let table = stdout(&warpline().args(["replay", "--repeat", "1", folder]).assert().code(0));
    for file in ["  payments-relayed.json\n", "  payments-bundles.json\n"] {
        assert!(table.contains(file), "{table}");
    }
    for way in [&[][..], &["--build"], &["--mode", "parallel"], &["--with-access-list"]] {
        let rows = rows(&[&["--blocks", folder], way].concat());
        assert_eq!(rows.len(), 1, "{way:?}");
        assert_eq!(rows[0]["workload"], "blocks");
        assert_eq!(rows[0]["txs"], 10, "{way:?}");
    }
    assert!(stderr(&save().code(2)).contains("payments-relayed.json"), "no file is replaced");
}

#[test]
fn usdc_and_save_explain_what_they_need() {
    let folder = tempfile::TempDir::new().unwrap();
    let file = folder.path().join("witness.json");
    std::fs::write(&file, crate::sample::Sample::of_mainnet().witness().to_string()).unwrap();
    let table = [
        (["payments-mix", "--usdc", text(&file)], "the code of USDC's proxy"),
        (["erc20-hot", "--usdc", text(&file)], "leave out erc20-hot"),
        (["erc20-hot", "--save", text(folder.path())], "leave out erc20-hot"),
    ];
    for (args, complaint) in table {
        let message = stderr(&warpline().arg("bench").args(args).assert().code(2));
        assert!(message.contains(complaint), "{message}");
    }
}

#[test]
#[ignore = "needs shared data"]
fn usdc_makes_the_same_payments_for_about_the_same_gas() {
    let block = shared_data("blocks/mainnet/witness/24647140.json.gz");
    let usdc = ["--usdc", text(&block), "--txs", "20"];
    let rows_of_usdc = rows(&usdc);
    assert_eq!(rows_of_usdc.len(), 7);
    // A failed payment would use far less gas. For a signature, USDC also calls its library.
    for real in rows_of_usdc {
        let own = &rows(&[real["workload"].as_str().unwrap(), "--txs", "20"])[0];
        let ratio = own["gas"].as_f64().unwrap() / real["gas"].as_f64().unwrap();
        assert!((0.9..1.02).contains(&ratio), "{}: {ratio}", real["workload"]);
    }
}
