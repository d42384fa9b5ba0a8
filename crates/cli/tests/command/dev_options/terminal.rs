//! What the node prints about transactions and calls.

use std::{
    fs,
    io::{BufReader, Read as _},
    process::ChildStdout,
};

use alloy_primitives::{hex, keccak256};
use serde_json::json;

use super::{CONTRACT, anvil};
use crate::dev::{ALICE, BOB, Dev};

/// Calls `console.log(7)`.
const LOGS_SEVEN: &str = "0x63f82c50f15f5260076020525f5f6024601c6a636f6e736f6c652e6c6f675afa00";

fn start(arguments: &[&str]) -> (Dev, BufReader<ChildStdout>) {
    Dev::start_with_output(anvil().args(arguments))
}

/// Ends the node, and returns all that it has printed.
fn end((dev, mut output): (Dev, BufReader<ChildStdout>)) -> String {
    // The method waits for the earlier output.
    dev.call("anvil_setLoggingEnabled", json!([false]));
    dev.stop();
    let mut text = String::new();
    output.read_to_string(&mut text).unwrap();
    text
}

#[test]
fn console_log_appears_for_transactions_and_calls() {
    for (arguments, expected) in [(&[][..], 2), (&["--no-console-log"], 0)] {
        let node = start(arguments);
        let call = json!({"from": ALICE, "to": CONTRACT});
        node.0.call("anvil_setCode", json!([CONTRACT, LOGS_SEVEN]));
        node.0.send(call.clone());
        node.0.call("eth_call", json!([call]));
        node.0.call("eth_call", json!([{"to": BOB}]));
        let text = end(node);
        assert_eq!(text.matches("    console.log: 7\n").count(), expected, "{text}");
        assert_eq!(text.matches("eth_call").count(), expected / 2, "{text}");
    }
}

#[test]
fn a_client_switches_the_output_off_and_on() {
    let node = start(&[]);
    for is_on in [true, false, true] {
        node.0.call("anvil_setLoggingEnabled", json!([is_on]));
        node.0.send(json!({"from": ALICE, "to": BOB}));
    }
    let text = end(node);
    assert_eq!(
        ["block 1:", "block 2:", "block 3:"].map(|it| text.contains(it)),
        [true, false, true]
    );
}

#[test]
fn traces_and_errors_have_the_names_of_the_project() {
    let selector = |signature| hex::encode(&keccak256(signature)[..4]);
    let reverts = format!("0x63{}5f5260026020526024601cfd", selector("TooLittle(uint256)"));
    // Emits an event, and calls the other contract with its own input.
    let calls = format!("0x7f{:x}5f5fa1365f5f375f5f365f5f60cc5af100", keccak256("Begun()"));
    let number = json!([{"name": "missing", "type": "uint256"}]);
    let abi = json!([
        {"type": "error", "name": "TooLittle", "inputs": number},
        {"type": "event", "name": "Begun", "inputs": [], "anonymous": false},
        {"type": "function", "name": "pay", "inputs": [], "outputs": [], "stateMutability": "payable"},
    ]);
    let folder = tempfile::tempdir().unwrap();
    for (name, code) in [("Vault.json", &reverts), ("Shop.json", &calls)] {
        fs::write(
            folder.path().join(name),
            json!({"abi": abi, "deployedBytecode": code}).to_string(),
        )
        .unwrap();
    }
    let shop = "0x00000000000000000000000000000000000000dd";
    let run = |option: &str, to: &str| {
        let node = start(&["--abi", folder.path().to_str().unwrap(), option]);
        node.0.call("anvil_setCode", json!([CONTRACT, reverts]));
        node.0.call("anvil_setCode", json!([shop, calls]));
        let data = format!("0x{}", selector("pay()"));
        let call = json!({"from": ALICE, "to": to, "data": data, "gas": "0x20000"});
        node.0.send(call.clone());
        node.0.answer("eth_call", &json!([call]));
        end(node)
    };
    let text = run("-vv", CONTRACT);
    assert!(text.ends_with("gas\n    reverted: TooLittle(missing: 2)\n"), "{text}");
    let tree = "] Shop.pay()
    ├─ emit Begun()
    ├─ [29] Vault.pay()
    │  └─ ← reverted: TooLittle(missing: 2)
    └─ ← done
";
    let text = run("--print-traces", shop);
    assert_eq!(text.matches(tree).count(), 2, "{text}");
}
