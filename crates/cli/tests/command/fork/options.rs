//! The options of a fork, and the methods that change them.

use std::{fs, process::Command};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Wire, anvil_fork, call_pools, evaluate, fork, head, pool, remote, sum_of_pools};
use crate::{
    dev::{ALICE, BOB, Dev},
    stderr, warpline,
};

/// Nothing listens on this port.
const NO_NODE: &str = "http://127.0.0.1:1";

#[test]
fn options_replace_the_values_of_the_other_chain() {
    let remote = remote();
    let options = ["--base-fee", "7", "--gas-limit", "900000", "--chain-id", "9"];
    let fork = anvil_fork(&remote.address, &options);
    assert_eq!(head(&fork), head(&remote));
    assert_eq!(["45", "46"].map(|code| evaluate(&fork, code)), [Ok(900_000), Ok(9)]);
    fork.call("evm_mine", json!([]));
    assert_eq!([&head(&fork)["baseFeePerGas"], &head(&fork)["gasLimit"]], ["0x7", "0xdbba0"]);

    let rollup = anvil_fork(&remote.address, &["--optimism", "--base-fee", "7000000"]);
    rollup.call("evm_mine", json!([]));
    assert_eq!(head(&rollup)["baseFeePerGas"], "0x6acfc0");

    let berlin = anvil_fork(&remote.address, &["--hardfork", "berlin"]);
    assert_eq!(berlin.call("eth_gasPrice", json!([])), remote.call("eth_gasPrice", json!([])));

    let later = Dev::start(&["-f", &remote.address, "--timestamp", "4000000000"]);
    later.call("evm_mine", json!([]));
    assert!(later.time() >= 4_000_000_000);
}

#[test]
fn each_way_to_name_a_block_starts_there() {
    let remote = remote();
    let table: [(&str, &[&str], u64); 4] = [
        ("@latest", &["--cups", "100", "--no-rpc-rate-limit"], 5),
        ("", &["--fork-block-number", "-2"], 3),
        ("@1", &["--fork-block-number", "4"], 4),
        ("@0", &[], 0),
    ];
    for (suffix, options, expected) in table {
        let fork = anvil_fork(&format!("{}{suffix}", remote.address), options);
        assert_eq!(fork.number("eth_blockNumber", json!([])), expected);
    }
}

#[test]
fn an_unusable_target_is_refused_with_its_cause() {
    let (remote, unknown) = (remote(), format!("0x{}", "11".repeat(32)));
    let (url, pinned) = (remote.address.as_str(), format!("{}@1", remote.address));
    let table: [(&[&str], &str); 5] = [
        (&[url, "--fork-block-number", "-6"], "the newest block is 5"),
        (&[url, "--fork-transaction-hash", &unknown], "has no transaction"),
        (&[url, "-f", &pinned], "only the first --fork-url"),
        (&["node.ipc"], "IPC socket"),
        (&["no-such-name"], "`rpc_endpoints`"),
    ];
    for (arguments, expected) in table {
        let said =
            stderr(&warpline().args(["dev", "-p", "0", "-f"]).args(arguments).assert().failure());
        assert!(said.contains(expected), "{said}");
    }
}

#[test]
fn a_fork_starts_after_a_transaction() {
    let remote = Dev::start(&["--no-mining", "--chain-id", "7"]);
    let pay = |_| {
        remote.call("eth_sendTransaction", json!([{"from": ALICE, "to": pool(7), "value": "0x1"}]))
    };
    let hashes = [0, 1, 2].map(pay);
    remote.call("evm_mine", json!([]));
    let hash = hashes[1].as_str().unwrap();
    let fork = anvil_fork(&remote.address, &["--fork-transaction-hash", hash, "--chain-id", "9"]);
    assert_eq!(head(&fork)["transactions"], json!(hashes[..2]));
    assert_eq!(fork.number("eth_getBalance", json!([pool(7), "latest"])), 2);
    assert_eq!(fork.send(json!({"from": ALICE, "to": BOB}))["blockNumber"], "0x2");
    assert_eq!(fork.number("eth_chainId", json!([])), 9);
}

#[test]
fn with_a_chain_id_a_fork_of_a_new_block_starts_from_the_cache() {
    let (remote, cache) = (Dev::start(&[]), TempDir::new().unwrap());
    let wire = Wire::default().to(&remote);
    let arguments = ["-f", &wire.url, "--fork-block-number", "0", "--fork-chain-id", "base"];
    drop(fork(&cache, &arguments));
    wire.requests();
    let second = fork(&cache, &arguments);
    assert_eq!((second.number("eth_chainId", json!([])), wire.requests()), (8_453, 0));
}

#[test]
fn several_nodes_take_turns_and_replace_each_other() {
    let remote = remote();
    let wires = [0, 1].map(|_| Wire::default().to(&remote));
    let fork = anvil_fork(NO_NODE, &["-f", &wires[0].url, "-f", &wires[1].url]);
    for index in 10..16 {
        assert_eq!(fork.number("eth_getBalance", json!([pool(index), "latest"])), 0);
    }
    assert!(wires.iter().all(|wire| wire.requests() >= 2));
}

#[test]
fn a_name_in_foundry_toml_stands_for_its_url() {
    let (remote, folder) = (remote(), TempDir::new().unwrap());
    fs::write(folder.path().join("foundry.toml"), "[rpc_endpoints]\nlocal = 'http://${NODE}'")
        .unwrap();
    let mut command = Command::new(crate::program());
    command.args(["dev", "-f", "local@2"]).current_dir(&folder).env("NODE", &remote.address);
    assert_eq!(Dev::start_command(&mut command).number("eth_blockNumber", json!([])), 2);
}

#[test]
fn a_client_moves_the_fork_to_another_node_of_its_chain() {
    let remote = remote();
    let [old, new] = [0, 1].map(|_| Wire::default().to(&remote));
    let fork = anvil_fork(&old.url, &[]);
    fork.send(json!({"from": ALICE, "to": BOB}));
    let url = format!("{}/key", new.url);
    fork.call("anvil_setRpcUrl", json!([url]));
    old.requests();
    assert_eq!((fork.call("eth_call", call_pools()), old.requests()), (sum_of_pools(), 0));
    let expected = json!({"forkUrl": url, "forkBlockNumber": 5, "forkRetryBackoff": 1000});
    assert_eq!(fork.call("anvil_nodeInfo", json!([]))["forkConfig"], expected);
    assert!(fork.error("anvil_setRpcUrl", json!([fork.address])).contains("this node"));
    assert!(fork.error("anvil_setRpcUrl", json!(["ftp://localhost"])).contains("needs a URL"));

    let dev = Dev::start(&["-f", &url, "--no-storage-caching"]);
    assert_eq!(dev.call("anvil_nodeInfo", json!([]))["forkConfig"]["forkUrl"], new.url);
}

#[test]
fn as_anvil_the_first_fork_brings_its_id_and_a_bare_reset_leaves_it() {
    let mainnet = Dev::start(&["--chain-id", "1", "--timestamp", "1700000000"]);
    mainnet.call("anvil_mine", json!([2]));
    let (other, dev) = (remote(), Dev::start_as_anvil(&[]));
    let table = [
        (json!([{"forking": {"jsonRpcUrl": mainnet.address}}]), json!(2)),
        (json!([{"jsonRpcUrl": other.address, "blockNumber": "3"}]), json!(3)),
        (json!([{}]), json!(5)),
        (json!([]), Value::Null),
    ];
    for (params, block) in table {
        dev.call("anvil_reset", params);
        assert_eq!(dev.call("anvil_nodeInfo", json!([]))["forkConfig"]["forkBlockNumber"], block);
        assert_eq!(dev.number("eth_blockNumber", json!([])), block.as_u64().unwrap_or_default());
        assert_eq!(dev.number("eth_chainId", json!([])), 1);
        assert!(evaluate(&dev, "5f5c").is_err(), "Shanghai has no TLOAD");
        assert_eq!(dev.send(json!({"from": ALICE, "to": BOB}))["status"], "0x1");
    }
}
