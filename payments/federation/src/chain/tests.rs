//! A node's incomplete answer is an error, and no default value.

use alloy_consensus::Header;
use axum::{Json, Router, routing::post};
use serde_json::{Value, json};

use super::{
    ChainNode,
    source::{ChainBlock, ChainSource as _},
};

/// What a client makes of a node with this answer to `eth_capabilities`.
async fn last_missing_block(capabilities: Value) -> Option<u64> {
    let answer =
        move |call: &Value| json!({ "jsonrpc": "2.0", "id": call["id"], "result": capabilities });
    let handler = async move |Json(body): Json<Value>| match body.as_array() {
        Some(calls) => Json(calls.iter().map(&answer).collect::<Value>()),
        None => Json(answer(&body)),
    };
    let url = warpline_testkit::harness::serve!(Router::new().route("/", post(handler)));
    let ask = move || ChainNode::new(&url).last_missing_block().ok();
    tokio::task::spawn_blocking(ask).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_oldest_block_is_not_zero() {
    for (capabilities, expected) in [
        (json!({ "blocks": { "oldestBlock": "0x8" } }), Some(7)),
        (json!({ "blocks": { "oldestBlock": "0x0" } }), Some(0)),
        (json!({ "blocks": { "oldestBlock": "soon" } }), None),
        (json!({ "blocks": {} }), None),
        (Value::Null, None),
    ] {
        assert_eq!(last_missing_block(capabilities.clone()).await, expected, "{capabilities}");
    }
}

#[test]
fn a_block_must_list_its_credits() {
    let mut block = json!(Header::default());
    let error = serde_json::from_value::<ChainBlock>(block.clone()).unwrap_err();
    assert!(error.to_string().contains("withdrawals"), "{error}");
    block["withdrawals"] = json!([]);
    serde_json::from_value::<ChainBlock>(block).unwrap();
}
