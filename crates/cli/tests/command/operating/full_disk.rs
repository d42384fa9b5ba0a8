//! A node whose disk has had no room for a write.

use std::process::Command;

use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::json;
use warpline_testkit::{free_port, harness::retry};

use super::{World, payment};
use crate::{node::Node, upgrade_node::run};

#[test]
fn a_node_goes_on_by_itself_when_there_is_room_again() {
    let world = World::new();
    let data = world.path().join("primary");
    run(world.path(), "init genesis.json --datadir primary").success();
    // A limit on the size of files acts like a full disk, if the process ignores its signal.
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"trap "" XFSZ; exec "$0" "$@""#]).arg(crate::program());
    let options = ["--mine", "auto", "--http.port", &free_port().to_string()];
    let mut node = Node::start_with(shell, &data, &options);
    node.child.drain_stderr();
    let pid = Pid::from_raw(node.child.id().cast_signed());
    let limit_files = |bytes| {
        prlimit(pid, Resource::Fsize, Rlimit { current: bytes, maximum: None }).unwrap();
    };
    let pay = |node: &Node, nonce| {
        node.call("eth_sendRawTransactionSync", &json!([payment(nonce).raw, 30_000]))
    };
    let receipt = pay(&node, 0)["result"].take();
    assert_eq!(receipt["status"], "0x1");

    limit_files(Some(1));
    // A backup makes the node write its database.
    run(world.path(), "db backup copy --datadir primary").failure();
    let refusal = retry(|| match pay(&node, 1)["error"]["message"].as_str() {
        Some(message) => Ok(message.to_owned()),
        None => Err("the node takes transactions".to_owned()),
    });
    assert!(!refusal.contains("primary"), "a sender learns no path: {refusal}");

    limit_files(None);
    assert_eq!(node.announced("http: http://"), node.http);
    assert_eq!(
        node.call("eth_getTransactionReceipt", &json!([payment(0).hash]))["result"],
        receipt
    );
    assert_eq!(pay(&node, 1)["result"]["status"], "0x1");
}
