//! Requests about the blocks before a fork.

use serde_json::{Value, json};

use super::{Wire, anvil_fork, head, pool};
use crate::dev::{ALICE, BOB, Dev};

/// A node whose blocks 1 to 3 each have a transaction with a log. The contract `pool(2)` reverts with a word.
fn remote() -> (Dev, Vec<Value>) {
    let remote = Dev::start(&[]);
    remote.call("anvil_setCode", json!([pool(1), "0x5f5fa0"]));
    remote.call("anvil_setCode", json!([pool(2), "0x60075f5260205ffd"]));
    let receipts = (0..3).map(|_| remote.send(json!({"from": ALICE, "to": pool(1)}))).collect();
    (remote, receipts)
}

#[test]
fn a_fork_answers_about_earlier_blocks_as_the_other_node() {
    let (remote, receipts) = remote();
    let fork = Dev::start(&["-f", &format!("{}@2", remote.address)]);
    fork.send(json!({"from": BOB, "to": pool(1)}));
    for receipt in &receipts[..2] {
        let [hash, block, number] =
            ["transactionHash", "blockHash", "blockNumber"].map(|it| &receipt[it]);
        for (method, params) in [
            ("eth_getBlockByHash", json!([block, true])),
            ("eth_getHeaderByNumber", json!([number])),
            ("eth_getHeaderAndWithdrawals", json!([number])),
            ("eth_getHeaderAndWithdrawals", json!([block])),
            ("eth_getHeaderAndWithdrawals", json!([{"blockHash": block}])),
            ("eth_getBlockReceipts", json!([block])),
            ("eth_getBlockTransactionCountByHash", json!([block])),
            ("eth_getRawTransactionByHash", json!([hash])),
            ("eth_getRawTransactionByBlockHashAndIndex", json!([block, "0x0"])),
            ("eth_getRawTransactionByBlockNumberAndIndex", json!([number, "0x0"])),
            ("debug_getRawTransaction", json!([hash])),
            ("debug_getRawReceipts", json!([number])),
            ("eth_getLogs", json!([{"blockHash": block}])),
            ("eth_getProof", json!([pool(1), [], number])),
            ("eth_getAccountInfo", json!([pool(1), number])),
            ("eth_getStorageValues", json!([{pool(1).to_string(): ["0x0"]}, number])),
            ("eth_getCode", json!([pool(1), {"blockHash": block}])),
            ("ots_hasCode", json!([pool(1), number])),
            ("eth_feeHistory", json!([2, number, [50]])),
            ("eth_call", json!([{"to": pool(2)}, number])),
        ] {
            assert_eq!(
                fork.answer(method, &params),
                remote.answer(method, &params),
                "{method} {params}"
            );
        }
    }
    // The third block is later than the fork.
    let (hash, block) = (&receipts[2]["transactionHash"], &receipts[2]["blockHash"]);
    assert_eq!(fork.call("eth_getRawTransactionByHash", json!([hash])), Value::Null);
    assert!(fork.error("eth_getBalance", json!([BOB, {"blockHash": block}])).contains("not found"));
    assert!(fork.error("eth_getLogs", json!([{"blockHash": block}])).contains("not found"));
}

#[test]
fn a_range_covers_both_chains() {
    let (remote, _) = remote();
    let fork = anvil_fork(&format!("{}@2", remote.address), &[]);
    let own = fork.send(json!({"from": BOB, "to": pool(1)}));
    let found = |method, filter: Value| {
        let found = fork.call(method, json!([filter]));
        found.as_array().unwrap().iter().map(|it| it["blockHash"].clone()).collect::<Vec<_>>()
    };
    let logs = found("eth_getLogs", json!({"fromBlock": "earliest"}));
    assert_eq!((logs.len(), &logs[2]), (3, &own["blockHash"]));
    assert_eq!(found("trace_filter", json!({"fromBlock": "0x1"})), logs);
    assert_eq!(
        found("trace_filter", json!({"fromBlock": "0x1", "after": 1, "count": 2})),
        logs[1..]
    );
}

#[test]
fn the_final_block_of_a_fork_can_belong_to_the_other_chain() {
    let (remote, _) = remote();
    let fork = anvil_fork(&remote.address, &["--slots-in-an-epoch", "1"]);
    let number = |tag| fork.call("eth_getBlockByNumber", json!([tag, false]))["number"].take();
    assert_eq!(["safe", "finalized"].map(number), ["0x2", "0x1"]);
    assert_eq!(fork.number("eth_getTransactionCount", json!([ALICE, "finalized"])), 1);
}

#[test]
fn a_search_by_nonce_covers_the_own_blocks() {
    let (remote, _) = remote();
    let fork = anvil_fork(&remote.address, &[]);
    let own = fork.send(json!({"from": ALICE, "to": BOB}));
    let find = |nonce| fork.call("ots_getTransactionBySenderAndNonce", json!([ALICE, nonce]));
    assert_eq!([find(0), find(3)], [Value::Null, own["transactionHash"].clone()]);
}

#[test]
fn methods_of_development_nodes_work_with_a_plain_provider() {
    let (remote, receipts) = remote();
    let fork = anvil_fork(&Wire { is_plain: true, ..Wire::default() }.to(&remote).url, &[]);
    let hash = json!([receipts[0]["transactionHash"]]);
    let raw = remote.call("debug_getRawTransaction", hash.clone());
    assert_eq!(fork.call("debug_getRawTransaction", hash), raw);
    assert_eq!(fork.call("ots_hasCode", json!([pool(1), "0x1"])), true);
    assert_eq!(fork.call("erigon_getHeaderByNumber", json!([3]))["hash"], head(&remote)["hash"]);
}
