//! Estimates and replays from the saved answers of a node.

use std::{fs, path::Path};

use alloy_primitives::U64;
use serde_json::{Value, json};

use super::check_blocks;
use crate::{dev::Dev, inputs::folder, other_chains::outcome, sample::Sample};

fn assert_says(folder: &Path, line: &str, status: i32, expected: &str) {
    let (found, text) = outcome(folder, line);
    assert!(found == status && text.contains(expected), "{line}: {found}: {text}");
}

/// Saves the answers about the first four blocks in `saved`.
fn save(dev: &Dev, folder: &Path) {
    fs::create_dir(folder.join("saved")).unwrap();
    let tracer =
        |is_diff| json!({"tracer": "prestateTracer", "tracerConfig": {"diffMode": is_diff}});
    for number in [1, 2, 3, 4].map(U64::from) {
        for (name, method, params) in [
            ("block", "eth_getBlockByNumber", json!([number, true])),
            ("receipts", "eth_getBlockReceipts", json!([number])),
            ("reads", "debug_traceBlockByNumber", json!([number, tracer(false)])),
            ("diffs", "debug_traceBlockByNumber", json!([number, tracer(true)])),
        ] {
            let path = folder.join(format!("saved/{name}-{number}.json"));
            fs::write(path, dev.call(method, params).to_string()).unwrap();
        }
    }
}

#[test]
fn saved_traces_give_the_estimate_of_their_node() {
    let dev = Dev::start(&[]);
    let live = check_blocks(&dev);
    let folder = folder(&[]);
    let folder = folder.path();
    save(&dev, folder);
    drop(dev);
    assert_says(folder, "report --estimate saved --without 1", 0, "verified nothing");
    let saved: Value =
        serde_json::from_slice(&fs::read(folder.join("report.json")).unwrap()).unwrap();
    for name in ["chain_id", "speedups", "bottlenecks", "timed", "weighted", "missing"] {
        assert_eq!(saved[name], live[name], "{name}");
    }
    for (line, status, expected) in [
        ("report saved", 0, "In 4 blocks of chain 31337"),
        ("report saved/block-3.json --without 9", 0, "--without 9: the input has no such block"),
        ("report saved --threads 2", 2, "leave out --threads"),
        ("report saved --estimate --chain mainnet", 2, "leave out --chain"),
        ("report saved -o saved/reads-2.html", 2, "choose another name"),
        ("report saved/block-3.json saved/reads-3.json", 2, "in `diffMode`, and of `eth_getBlockR"),
        ("report --estimate saved/reads-3.json", 2, "need the block"),
        ("report --estimate", 2, "--rpc"),
    ] {
        assert_says(folder, line, status, expected);
    }
    let refusal =
        json!({"jsonrpc": "2.0", "id": 1, "error": {"code": -32005, "message": "rate limit"}});
    fs::write(folder.join("saved/block-5.json"), refusal.to_string()).unwrap();
    assert_says(folder, "report --estimate saved", 2, "rate limit");
}

#[test]
fn saved_traces_suffice_for_a_replay() {
    let dev = Dev::start(&["--hardfork", "prague"]);
    check_blocks(&dev);
    let folder = folder(&[("rules.json", &dev.call("debug_getRules", json!([])))]);
    let folder = folder.path();
    save(&dev, folder);
    let line = "replay --repeat 1 --chain rules.json saved";
    assert_says(folder, line, 0, "4 blocks ran with identical results, verified by receipts root");
    let reads = folder.join("saved/reads-3.json");
    fs::write(&reads, fs::read_to_string(&reads).unwrap().replace("\"code\"", "\"x\"")).unwrap();
    assert_says(folder, line, 1, "Saved traces may lack");
}

#[test]
fn the_commands_read_a_block_beside_its_witness() {
    let sample = Sample::of_mainnet();
    let pair = folder(&[
        ("block.json", &sample.snapshot()["block"]),
        ("execution_witness.json", &sample.witness()["witness"]),
    ]);
    for (line, status, expected) in [
        ("replay --repeat 1 .", 0, "verified by state root"),
        ("replay --json execution_witness.json block.json", 2, "choose another name"),
        ("report --estimate .", 2, "beside its receipts and its traces"),
        ("survey --ask parallel --sample 1 -o answers .", 0, "1 agrees"),
        ("report --threads 1 --repeat 1 execution_witness.json block.json", 0, "wrote"),
        ("convert block.json -o 1.capture", 0, "witness"),
    ] {
        assert_says(pair.path(), line, status, expected);
    }
    fs::remove_file(pair.path().join("block.json")).unwrap();
    assert_says(pair.path(), "replay --repeat 1 .", 0, "a witness needs its block");
}
