//! The refunds of Lagoon, type 0x7D, in blocks as JSON.

use alloy_consensus::{BlockBody, Header, proofs::calculate_transaction_root};
use alloy_primitives::{Address, B256, Bytes, Sealed};
use op_alloy_consensus::{OpTxEnvelope, SDMGasEntry, TxDeposit, build_post_exec_tx};
use serde_json::{Value, json, value::RawValue};
use warpline_chain::ChainSpec;
use warpline_replay::{
    JsonRpc, RemoteNode, RpcAnswer, RpcFault, RpcRequest, StateFrom, TransportError,
};

/// A node that has only this block, and only as JSON.
struct Node(String);

impl JsonRpc for Node {
    fn send(&self, requests: &[RpcRequest]) -> Result<Vec<RpcAnswer>, TransportError> {
        let answer = |request: &RpcRequest| match request.method {
            "eth_getBlockByNumber" => Ok(RawValue::from_string(self.0.clone()).unwrap()),
            _ => Err(RpcFault { code: -32601, message: "no such method".to_owned() }),
        };
        Ok(requests.iter().map(answer).collect())
    }
}

#[test]
fn the_refunds_are_decoded_from_their_input() {
    let refunds = build_post_exec_tx(1, vec![SDMGasEntry { index: 1, gas_refund: 7 }]);
    let specified = json!({
        "type": "0x7d", "hash": refunds.tx_hash(), "from": Address::ZERO, "gas": "0x0",
        "value": "0x0", "input": "0xc60101c3c20107", "blockNumber": "0x1",
    });
    let transactions =
        vec![TxDeposit::default().into(), OpTxEnvelope::PostExec(Sealed::new(refunds))];
    let transactions_root = calculate_transaction_root(&transactions);
    let header = Header { number: 1, transactions_root, ..Header::default() };
    let mut block = json!(header);
    block["hash"] = json!(header.hash_slow());
    block["transactions"] = json!([transactions[0], "LAST"]);
    let fetch = |last: String| {
        let node = Node(block.to_string().replace("\"LAST\"", &last));
        let node = RemoteNode::new(node, ChainSpec::by_id(10).unwrap(), StateFrom::Any);
        node.encoded_block(&node.head(1).unwrap())
    };
    let with = |name: &str, value: Value| {
        let mut changed = specified.clone();
        changed[name] = value;
        changed.to_string()
    };
    let of_op_alloy = serde_json::to_string(&transactions[1]).unwrap();
    let body = BlockBody { transactions, ommers: Vec::new(), withdrawals: None };
    let rlp = Bytes::from(alloy_rlp::encode(body.into_block(header)));
    for form in [specified.to_string(), with("type", json!("0x7D")), of_op_alloy] {
        assert_eq!(fetch(form).unwrap(), rlp);
    }
    for (form, expected) in [
        (with("hash", json!(B256::ZERO)), "hash mismatch"),
        (with("input", json!("0xc60201c3c20107")), "version"),
        (with("input", json!("0xc60101c3c2010700")), "`input`"),
    ] {
        let error = fetch(form).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
