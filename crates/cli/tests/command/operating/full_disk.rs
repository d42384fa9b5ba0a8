//! A node whose disk has had no room for a write.

use std::process::Command;

use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::json;
use warpline_testkit::{free_port, harness::retry};

use super::{World, payment};
use crate::{node::Node, ready::Watched, upgrade_node::run};

/// A limit on the size of files acts like a full disk, if the process ignores its signal.
fn limitable_program() -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"trap "" XFSZ; exec "$0" "$@""#]).arg(crate::program());
    shell
}

fn limit_files(node: &Node, bytes: Option<u64>) {
    let pid = Pid::from_raw(node.child.id().cast_signed());
    prlimit(pid, Resource::Fsize, Rlimit { current: bytes, maximum: None }).unwrap();
}

#[test]
fn a_maker_that_cannot_log_its_block_is_not_ready_until_it_can() {
    let world = World::new();
    run(world.path(), "init genesis.json --datadir primary").success();
    let data = world.path().join("primary");
    let sequencer = Watched::start_with(limitable_program(), &data, &["--mine", "auto"]);
    let first = sequencer.pay(0);
    // The log gets a part of the next record.
    let length = world.log_of("primary").metadata().unwrap().len();
    limit_files(&sequencer.node, Some(length + 100));
    assert!(sequencer.send(1)["result"].is_string());
    sequencer.await_state(503, "blocks cannot be written", false);
    limit_files(&sequencer.node, None);
    sequencer.await_ready();
    let second = sequencer.receipt(1);
    drop(sequencer);
    let restarted = world.start("primary", "--mine 60m");
    assert_eq!([0, 1].map(|nonce| restarted.receipt(nonce)), [first, second]);
}

#[test]
fn a_node_goes_on_by_itself_when_there_is_room_again() {
    let world = World::new();
    let data = world.path().join("primary");
    run(world.path(), "init genesis.json --datadir primary").success();
    let options = ["--mine", "auto", "--http.port", &free_port().to_string()];
    let mut node = Node::start_with(limitable_program(), &data, &options);
    node.child.drain_stderr();
    let pay = |node: &Node, nonce| {
        node.call("eth_sendRawTransactionSync", &json!([payment(nonce).raw, 30_000]))
    };
    let receipt = pay(&node, 0)["result"].take();
    assert_eq!(receipt["status"], "0x1");

    limit_files(&node, Some(1));
    // A backup makes the node write its database.
    run(world.path(), "db backup copy --datadir primary").failure();
    let refusal = retry(|| match pay(&node, 1)["error"]["message"].as_str() {
        Some(message) => Ok(message.to_owned()),
        None => Err("the node takes transactions".to_owned()),
    });
    assert!(!refusal.contains("primary"), "a sender learns no path: {refusal}");

    limit_files(&node, None);
    assert_eq!(node.announced("http: http://"), node.http);
    assert_eq!(
        node.call("eth_getTransactionReceipt", &json!([payment(0).hash]))["result"],
        receipt
    );
    assert_eq!(pay(&node, 1)["result"]["status"], "0x1");
}
