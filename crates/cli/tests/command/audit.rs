//! `warpline audit`: real blocks in several processes, wrong access lists, and killed processes.

use std::path::PathBuf;

use alloy_primitives::U256;
use serde_json::Value;
use tempfile::TempDir;
use warpline_engine::{AccessListMode, Engine, EngineConfig, Ethereum, ExecuteOptions, Strategy};
use warpline_replay::{Captured, Captures};

use crate::{json, keys, run_json, sample::Sample, stdout, warpline};

#[test]
fn real_blocks_are_verified_in_parts() {
    let assert = warpline().args(["audit", "--repeat", "1", "--json", "-"]).assert().code(0);
    let report = json(&assert);
    assert_eq!(keys(&report), ["blocks", "schema", "summary", "unusable"]);
    assert_eq!(report["schema"], "warpline.audit.v1");
    let blocks = report["blocks"].as_array().unwrap();
    assert_eq!(blocks.len(), 10);
    for block in blocks {
        assert!(block["proof"].as_str().unwrap().ends_with(" root"), "{block}");
        let parts = block["parts"].as_array().unwrap();
        if block["number"] == 11_114_732 {
            assert!(parts.is_empty(), "no access list can describe this block");
            continue;
        }
        assert!((2..=8).contains(&parts.len()), "{block}");
        let sum =
            |member: &str| parts.iter().map(|part| part[member].as_u64().unwrap()).sum::<u64>();
        assert_eq!(
            [sum("txs"), sum("gas")],
            ["txs", "gas_used"].map(|it| block[it].as_u64().unwrap())
        );
        for process in parts.iter().chain([&block["join"]]) {
            assert!(process["witness"].as_f64().unwrap() < 1.0, "{block}");
            assert!(process["cpu_ms"].as_f64().unwrap() > 0.0, "{block}");
        }
    }
}

#[test]
fn the_table_shows_each_process() {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("witness.json");
    std::fs::write(&file, Sample::of_mainnet().witness().to_string()).unwrap();
    let text = stdout(&warpline().args(["audit", "--repeat", "1"]).arg(&file).assert().code(0));
    let processes: Vec<_> = text.lines().skip(1).filter_map(|line| line.get(11..18)).collect();
    let expected = ["whole  ", "part 1 ", "part 2 ", "part 3 ", "join   ", "sum    "];
    assert_eq!(processes[..6], expected, "{text}");
    assert!(text.contains("  state root\n"), "{text}");
    assert!(text.contains("\n1 block verified in parts.\n"), "{text}");
}

#[test]
#[cfg(feature = "rpc")]
#[ignore = "needs shared data"]
fn blocks_of_a_node_are_verified_in_parts() {
    use crate::{
        chain::{initialised, rpc_compat, run},
        node::Node,
    };

    let folder = rpc_compat();
    let data = initialised(&folder);
    run(data.path(), &["import", folder.join("chain.rlp").to_str().unwrap()]);
    let node = Node::start(data.path(), &["--http.api", "eth,debug"]);
    let (url, genesis) = (format!("http://{}", node.http), folder.join("genesis.json"));
    for state_source in ["witness", "traces"] {
        let options = ["--rpc", &url, "--blocks", "40..=latest", "--no-cache", "--repeat", "1"];
        let options =
            [&options[..], &["--genesis", genesis.to_str().unwrap(), "--state", state_source]]
                .concat();
        let (assert, report) = run_json::<PathBuf>("audit", &options, &[]);
        assert.code(0);
        let blocks = report["blocks"].as_array().unwrap();
        assert_eq!(blocks.len(), 15, "{state_source}: {report:#}");
        for block in blocks {
            assert!(block["proof"].as_str().unwrap().ends_with(" root"), "{state_source}: {block}");
            assert!(!block["parts"].as_array().unwrap().is_empty(), "{state_source}: {block}");
        }
    }
}

/// A capture of three payments. Its access list has another balance after the second payment.
fn with_wrong_list(folder: &TempDir) -> PathBuf {
    let file = folder.path().join("witness.json");
    std::fs::write(&file, Sample::of_mainnet().witness().to_string()).unwrap();
    let Some(Ok(Captured::Block(origin, mut capture))) = Captures::open([&file]).next() else {
        panic!("not a block")
    };
    let input = capture.clone().into_input(origin).unwrap();
    let engine = Engine::new(Ethereum::mainnet(), EngineConfig::with_threads(1)).unwrap();
    let options = ExecuteOptions::from(Strategy::Sequential).access_list(AccessListMode::Build);
    let output = engine.execute_with(&input.block, &input.parent, options).unwrap();
    let mut list = output.access_list.unwrap();
    let payer = list.iter_mut().find(|account| !account.nonce_changes.is_empty()).unwrap();
    payer.balance_changes[1].post_balance += U256::ONE;
    capture.access_list = Some(list);
    let file = folder.path().join("wrong.capture");
    std::fs::write(&file, capture.encode().unwrap()).unwrap();
    file
}

#[test]
fn the_part_that_finds_a_wrong_access_list_is_named() {
    let folder = TempDir::new().unwrap();
    let (assert, report) = run_json("audit", &["--repeat", "1"], &[with_wrong_list(&folder)]);
    assert.code(1);
    let error = report["blocks"][0]["error"].as_str().unwrap();
    let expected = "transactions 1 to 1: invalid block: block access list: step 2, balance of ";
    assert!(error.starts_with(expected), "{error}");
    assert_eq!(report["blocks"][0]["proof"], Value::Null);
}

#[test]
fn unusable_inputs_end_with_status_2() {
    let (assert, report) = run_json("audit", &[], &["no-such-file.json"]);
    assert.code(2);
    assert_eq!(report["unusable"].as_array().unwrap().len(), 1);
}

/// The audit would run for hours. The test kills the processes of its parts until it ends.
#[test]
#[cfg(target_os = "linux")]
fn a_killed_process_is_reported() {
    use std::process::{Command, Stdio};

    use warpline_testkit::harness::Process;

    let folder = TempDir::new().unwrap();
    let file = folder.path().join("witness.json");
    std::fs::write(&file, Sample::of_mainnet().witness().to_string()).unwrap();
    let mut audit = Process::spawn(
        Command::new(crate::program())
            .args(["audit", "--repeat", "1000000"])
            .arg(&file)
            .stdout(Stdio::piped()),
    );
    let tasks = format!("/proc/{}/task", audit.id());
    while audit.try_wait().unwrap().is_none() {
        // The threads that start the processes end at any time.
        let threads = std::fs::read_dir(&tasks).into_iter().flatten().flatten();
        let children =
            threads.filter_map(|it| std::fs::read_to_string(it.path().join("children")).ok());
        for child in children.collect::<String>().split_whitespace() {
            Command::new("kill").args(["-KILL", child]).stderr(Stdio::null()).status().unwrap();
        }
    }
    let output = audit.wait_with_output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("the process ended without an answer: signal: 9 (SIGKILL)"), "{text}");
}
