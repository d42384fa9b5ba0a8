//! Slot numbers, transfer logs and access lists.

use serde_json::{Value, json};
use warpline_node::SequencerConfig;

use super::{
    node::{Driven, FORKS, Fork, ZERO, genesis},
    two_nodes::{follow, hash},
};
use crate::rpc::chain::Served;

const AMSTERDAM: Fork = FORKS[5];

#[test]
fn a_block_has_the_chosen_slot_and_a_log_for_each_payment() {
    let (mut maker, mut other) = (Driven::new(AMSTERDAM), Driven::new(AMSTERDAM));
    // A payment to a new account also pays for its state (EIP-8037).
    let payment = crate::sequencer::signed(1, 0, |transaction| transaction.gas_limit = 300_000);
    maker.result("eth_sendRawTransaction", &json!([payment]));
    let built = maker.build(&json!(maker.head()), 28);
    assert_eq!(built["executionPayload"]["slotNumber"], "0x7");
    follow(&mut other, &built);
    assert_eq!(other.result("eth_getBlockByNumber", &json!(["0x1", false]))["slotNumber"], "0x7");
    let receipts = other.result("eth_getBlockReceipts", &json!(["0x1"]));
    assert_eq!(receipts[0]["logs"].as_array().unwrap().len(), 1, "{receipts}");
    let bodies = other.result("engine_getPayloadBodiesByHashV2", &json!([[hash(&built)]]));
    assert_eq!(bodies[0]["blockAccessList"], built["executionPayload"]["blockAccessList"]);
}

#[test]
fn the_slot_number_is_required() {
    let mut node = Driven::new(AMSTERDAM);
    let head = json!(node.head());
    let mut payload = node.build(&head, 12)["executionPayload"].take();
    payload["slotNumber"] = Value::Null;
    assert_eq!(node.error("engine_newPayloadV5", &json!([payload, [], ZERO, []])), -32602);
    let mut attributes = node.attributes(12);
    attributes["slotNumber"] = Value::Null;
    let state = json!({"headBlockHash": head, "safeBlockHash": ZERO, "finalizedBlockHash": ZERO});
    assert_eq!(node.error("engine_forkchoiceUpdatedV4", &json!([state, attributes])), -38003);
}

#[test]
fn a_chain_with_only_access_lists_has_no_slot_numbers() {
    let file = String::from_utf8(genesis(AMSTERDAM)).unwrap();
    let served = Served::new(file.replace("amsterdamTime", "blockAccessListsTime").as_bytes());
    let chain = served.open();
    let mut node = Driven::start(served.sequenced(chain, SequencerConfig::default()), AMSTERDAM);
    let mut attributes = node.attributes(12);
    attributes["slotNumber"] = Value::Null;
    let chosen = node.choose(&json!(node.head()), ZERO, attributes);
    let built = node.result("engine_getPayloadV6", &json!([chosen["payloadId"]]));
    assert_eq!(built["executionPayload"].get("slotNumber"), None);
    follow(&mut node, &built);
}
