//! Calls that build on each other, and conditional transactions.

use alloy_primitives::B256;
use serde_json::{Value, json};

use crate::dev::{ALICE, Dev};

const COUNTER: &str = "0x00000000000000000000000000000000000000cc";

/// A node with a contract that adds the block's number to slot 0, and returns the sum.
fn start() -> Dev {
    let dev = Dev::start(&["--fund-accounts", &format!("{COUNTER}:2"), &format!("{ALICE}:3")]);
    assert_eq!(
        [COUNTER, ALICE]
            .map(|it| dev.number("eth_getBalance", json!([it, "latest"])) / 10_u64.pow(18)),
        [2, 3]
    );
    dev.call("anvil_setCode", json!([COUNTER, "0x5f544301805f555f5260205ff3"]));
    dev
}

fn word(value: u8) -> Value {
    json!(B256::with_last_byte(value))
}

fn signed(dev: &Dev, nonce: &str) -> Value {
    let request = json!({"from": ALICE, "to": COUNTER, "nonce": nonce, "gas": "0x20000", "maxFeePerGas": "0x100000000", "maxPriorityFeePerGas": "0x2"});
    dev.call("eth_signTransaction", json!([request]))
}

#[test]
fn each_call_sees_the_changes_before_it() {
    let (dev, call) = (start(), json!({"to": COUNTER}));
    let bundles = json!([{"transactions": [call, call], "blockOverride": {"number": "0x5"}}, {"transactions": [call]}]);
    let state = json!({COUNTER: {"stateDiff": {B256::ZERO.to_string(): word(100)}}});
    assert_eq!(
        dev.call("eth_callMany", json!([bundles, null, state])),
        json!([[{"value": word(105)}, {"value": word(110)}], [{"value": word(116)}]])
    );
    assert!(
        dev.error("eth_callMany", json!([bundles, {"transactionIndex": 0}]))
            .contains("transactionIndex")
    );

    let traces = dev.call("trace_callMany", json!([[[call, ["trace"]], [call, ["stateDiff"]]]]));
    assert_eq!(traces[0]["trace"][0]["result"]["output"], word(1));
    assert_eq!(
        traces[1]["stateDiff"][COUNTER]["storage"][B256::ZERO.to_string()]["*"],
        json!({"from": word(1), "to": word(2)})
    );

    let bundle = |nonces: [&str; 2]| json!([{"txs": nonces.map(|it| signed(&dev, it)), "blockNumber": "0x7", "stateBlockNumber": "latest"}]);
    let answer = dev.call("eth_callBundle", bundle(["0x0", "0x1"]));
    assert_eq!(answer["results"][1]["value"], word(14));
    assert_eq!(answer["coinbaseDiff"], (2 * answer["totalGasUsed"].as_u64().unwrap()).to_string());
    assert!(dev.error("eth_callBundle", bundle(["0x0", "0x0"])).contains("must be 1"));
    assert_eq!(dev.call("eth_getStorageAt", json!([COUNTER, "0x0", "latest"])), word(0));
}

#[test]
fn a_conditional_transaction_needs_its_conditions() {
    let (dev, method) = (start(), "eth_sendRawTransactionConditional");
    let slot = |value| json!({"knownAccounts": {COUNTER: {"0x0": word(value)}}});
    for wrong in [
        slot(1),
        json!({"blockNumberMin": "0x2"}),
        json!({"timestampMax": "0x1"}),
        json!({"knownAccounts": {COUNTER: word(1)}}),
    ] {
        assert!(
            dev.error(method, json!([signed(&dev, "0x0"), wrong])).contains("failed condition")
        );
    }
    dev.call(method, json!([signed(&dev, "0x0"), slot(0)]));
    dev.call("evm_setAutomine", json!([false]));
    assert!(dev.error(method, json!([signed(&dev, "0x1"), slot(1)])).contains("automine"));
}
