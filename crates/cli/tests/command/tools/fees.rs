//! Wallets pay with their default fees on a quiet chain that has a minimum tip.

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};
use tempfile::TempDir;
use warpline_testkit::{harness::wait_until, wait_for};

use super::{foundry, installed};
use crate::node::Node;

const KEY: &str = "0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80";
const ACCOUNT: &str = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266";
const SEQUENCER: &str = "--mine auto --txpool.minimum-priority-fee 500000";
const MINIMUM: &str = "0x7a120";

/// A folder with a genesis file.
fn folder() -> TempDir {
    let folder = warpline_testkit::sample("420feae/peg");
    let path = folder.path().join("genesis.json");
    let mut genesis: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    // Without the peg, the chain needs no bitcoin node.
    genesis["alloc"].as_object_mut().unwrap().remove(&warpline_chain::PEG_ADDRESS.to_string());
    genesis["alloc"][ACCOUNT] = json!({ "balance": "0xde0b6b3a7640000" });
    fs::write(path, genesis.to_string()).unwrap();
    folder
}

fn start(folder: &Path, name: &str, options: &str) -> Node {
    let genesis = folder.join("genesis.json");
    let mut arguments = vec!["--chain", genesis.to_str().unwrap()];
    arguments.extend(options.split(' '));
    let mut node = Node::start(&folder.join(name), &arguments);
    // A full pipe would stop the node.
    let mut log = node.child.stderr.take().unwrap();
    std::thread::spawn(move || std::io::copy(&mut log, &mut std::io::sink()));
    node
}

/// A follower that is not told the minimum.
fn follow(folder: &Path, name: &str, other: &Node) -> Node {
    start(folder, name, &format!("--follow http://{}", other.http))
}

fn assert_suggests(node: &Node, tip: &str) {
    wait_until(tip, || node.call("eth_maxPriorityFeePerGas", &json!([]))["result"] == tip);
    let history = node.call("eth_feeHistory", &json!(["0xa", "latest", [20, 90]]));
    let rewards = history["result"]["reward"].as_array().unwrap();
    assert!(rewards.iter().all(|it| *it == json!([tip, tip])), "{history}");
}

#[test]
fn followers_learn_the_minimum_tip_of_the_block_maker() {
    for (options, tip) in [(SEQUENCER, MINIMUM), ("--mine auto", "0x0")] {
        let folder = folder();
        let sequencer = start(folder.path(), "primary", options);
        let first = follow(folder.path(), "first", &sequencer);
        let second = follow(folder.path(), "second", &first);
        for node in [&sequencer, &first, &second] {
            assert_suggests(node, tip);
        }
    }
}

/// cast reads `eth_feeHistory`, and with `--legacy` `eth_gasPrice`. ethers and viem read `eth_maxPriorityFeePerGas`.
fn assert_wallets_pay(folder: &Path, node: &Node) {
    assert_suggests(node, MINIMUM);
    let url = format!("http://{}", node.http);
    let run = |command: &mut Command| {
        let output = command.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    for legacy in [None, Some("--legacy")] {
        let send =
            ["send", ACCOUNT, "--value", "1", "--async", "--private-key", KEY, "--rpc-url", &url];
        let hash = run(Command::new(foundry("cast"))
            .env_clear()
            .env("HOME", folder)
            .args(send)
            .args(legacy));
        let receipt = || node.call("eth_getTransactionReceipt", &json!([hash]))["result"].take();
        let receipt = wait_for("the receipt", || Some(receipt()).filter(Value::is_object));
        assert_eq!(receipt["effectiveGasPrice"], format!("{:#x}", 500_007));
    }
    let script = installed("viem").join("fees.mjs");
    assert_eq!(run(Command::new("node").arg(script).args([&url, KEY])), "1.0500147");
}

#[test]
#[ignore = "needs cast, ethers and viem"]
fn wallets_pay_through_the_block_maker() {
    let folder = folder();
    assert_wallets_pay(folder.path(), &start(folder.path(), "primary", SEQUENCER));
}

#[test]
#[ignore = "needs cast, ethers and viem"]
fn wallets_pay_through_a_follower() {
    let folder = folder();
    let sequencer = start(folder.path(), "primary", SEQUENCER);
    assert_wallets_pay(folder.path(), &follow(folder.path(), "follower", &sequencer));
}

#[cfg(feature = "cluster")]
#[test]
#[ignore = "needs cast, ethers and viem"]
fn wallets_pay_through_a_member_of_a_cluster() {
    use crate::upgrade_node::run;

    let folder = folder();
    let folder = folder.path();
    run(folder, "cluster keys authority.pem 0.pem 1.pem").success();
    let [(first, _leader), (second, member)] = ["0", "1"].map(|name| {
        let address = format!("127.0.0.1:{}", warpline_testkit::free_port());
        let keys = folder.join(format!("{name}.pem"));
        let options =
            format!("{SEQUENCER} --cluster.listen {address} --cluster.keys {}", keys.display());
        (address, start(folder, name, &options))
    });
    for order in ["init", &format!("add {second}")] {
        let line = format!("cluster {order} --at {first} --keys 0.pem");
        wait_for(order, || run(folder, &line).try_success().ok());
    }
    assert_wallets_pay(folder, &member);
}
