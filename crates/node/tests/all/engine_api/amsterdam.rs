//! Slot numbers, transfer logs, access lists and blob cells.

use alloy_consensus::{
    SidecarBuilder, Signed, SimpleCoder, TxEip4844, TxEip4844Variant, TxEnvelope,
};
use alloy_eips::{Encodable2718 as _, eip7594::BlobTransactionSidecarVariant};
use alloy_primitives::{Address, Bytes, Signature};
use serde_json::{Value, json};
use warpline_node::SequencerConfig;
use warpline_testkit::Key;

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

#[test]
fn cells_are_selected_by_their_bits() {
    let sidecar = SidecarBuilder::<SimpleCoder>::from_slice(b"some data").build_7594().unwrap();
    let hashes: Vec<_> = sidecar.versioned_hashes().collect();
    let transaction = TxEip4844 {
        chain_id: 1337,
        gas_limit: 60_000,
        max_fee_per_gas: 10_000_000_000,
        max_fee_per_blob_gas: 10,
        to: Address::repeat_byte(9),
        blob_versioned_hashes: hashes.clone(),
        ..TxEip4844::default()
    };
    let signed = Signed::new_unhashed(transaction.clone(), Signature::test_signature());
    let signature = *Key::new(1).sign(signed.into()).signature();
    let with_blob = transaction.with_sidecar(BlobTransactionSidecarVariant::from(sidecar.clone()));
    let signed = Signed::new_unhashed(TxEip4844Variant::from(with_blob), signature);
    let mut node = Driven::new(AMSTERDAM);
    node.result(
        "eth_sendRawTransaction",
        &json!([Bytes::from(TxEnvelope::from(signed).encoded_2718())]),
    );

    let cells_0_and_9 = format!("0x0102{}", "00".repeat(14));
    let found = node.result("engine_getBlobsV4", &json!([[hashes[0], ZERO], cells_0_and_9]));
    assert_eq!(found[0]["proofs"], json!([sidecar.cell_proofs[0], sidecar.cell_proofs[9]]));
    // The first half of the cells is the blob itself.
    assert_eq!(found[0]["blob_cells"][0], json!(Bytes::from(sidecar.blobs[0][..2048].to_vec())));
    assert_eq!(found[1], Value::Null);
    assert_eq!(node.error("engine_getBlobsV4", &json!([hashes, "0x01"])), -32602);
}
