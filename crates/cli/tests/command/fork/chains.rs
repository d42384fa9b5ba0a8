//! Forks of chains whose headers and nodes differ from Ethereum's.

use alloy_primitives::{B256, U256};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Connection, Wire, anvil_fork, call_pools, evaluate, fork, head, remote, sum_of_pools};
use crate::{
    dev::{ALICE, BOB, Dev},
    stderr, warpline,
};

const PUSH0: &str = "5f";
const TLOAD: &str = "60005c";
const CLZ: &str = "60011e";
const NUMBER: &str = "43";

/// Gives a block the fields of London, and then these. `null` removes a field.
fn reshape(answer: &mut Value, fields: &Value) {
    let block = answer.get_mut("result").and_then(Value::as_object_mut);
    let Some(block) = block.filter(|block| block.contains_key("parentHash")) else { return };
    let newer = ["withdrawalsRoot", "blobGasUsed", "excessBlobGas", "requestsHash"];
    block.retain(|name, _| !newer.contains(&name.as_str()));
    block.extend(fields.as_object().unwrap().clone());
    block.retain(|_, value| !value.is_null());
}

fn through(remote: &Dev, change: fn(&Value, &mut Value)) -> Connection {
    Wire { change: Some(change), ..Wire::default() }.to(remote)
}

fn avalanche(_: &Value, answer: &mut Value) {
    let extra = format!("0x{}", "00".repeat(86));
    let fields = json!({
        "difficulty": "0x1", "extraData": extra, "extDataHash": B256::ZERO, "blobGasUsed": "0x0",
    });
    reshape(answer, &fields);
}

#[test]
fn a_fork_continues_headers_of_any_shape_and_keeps_their_hashes() {
    let remote = remote();
    let hash =
        |number: &str| remote.call("eth_getBlockByNumber", json!([number, false]))["hash"].take();
    let shapes: [fn(&Value, &mut Value); 4] = [
        avalanche,
        // Rootstock.
        |_, it| reshape(it, &json!({"mixHash": null, "nonce": null, "baseFeePerGas": null})),
        |_, it| reshape(it, &json!({"gasLimit": "0x4000000000000", "stateRoot": "0x"})),
        |_, it| reshape(it, &json!({"gasLimit": "0x0", "nonce": 0, "difficulty": 2})),
    ];
    for shape in shapes {
        let (wire, cache) = (through(&remote, shape), TempDir::new().unwrap());
        let url = format!("{}@5", wire.url);
        // The second start takes the hash from the cache.
        drop(fork(&cache, &["-f", &url]));
        let fork = fork(&cache, &["-f", &url]);
        assert_eq!(evaluate(&fork, CLZ), Ok(255));
        let simulation = json!([{"blockStateCalls": [{}]}]);
        assert_eq!(fork.call("eth_simulateV1", simulation)[0]["parentHash"], hash("0x5"));
        assert_eq!(fork.send(json!({"from": ALICE, "to": BOB}))["status"], "0x1");
        assert_eq!(head(&fork)["parentHash"], hash("0x5"));
        for number in [4, 5] {
            // The creation returns a zero byte first, because no code may start with 0xef.
            let call = json!([{"data": format!("0x600{number}4060015260215ff3")}]);
            let returned = fork.call("eth_call", call).as_str().unwrap().replacen("0x00", "0x", 1);
            assert_eq!(returned, hash(&format!("{number:#x}")));
        }
        assert_eq!(fork.call("eth_getBlockByHash", json!([hash("0x5"), false]))["number"], "0x5");
    }
}

#[test]
fn a_verifying_fork_names_the_header_that_it_cannot_verify() {
    let remote = remote();
    let url = through(&remote, avalanche).url;
    let arguments = ["dev", "-p", "0", "-f", &url, "--fork-verify", "--no-storage-caching"];
    let said = stderr(&warpline().args(arguments).assert().failure());
    assert!(said.contains("cannot verify the state root of block 5"), "{said}");
}

#[test]
fn a_fork_has_the_opcodes_of_its_chain_at_that_time() {
    for (chain_id, time, expected) in [
        ("1", "1600000000", [false, false, false]),
        ("1", "1700000000", [true, false, false]),
        ("8453", "1720000000", [true, true, false]),
        ("42161", "1750790000", [true, true, false]),
        ("137", "1700000000", [true, true, true]),
    ] {
        let remote = Dev::start(&["--chain-id", chain_id, "--timestamp", time]);
        let url = through(&remote, |_, it| reshape(it, &json!({}))).url;
        for fork in [anvil_fork(&url, &[]), Dev::start(&["-f", &url, "--no-storage-caching"])] {
            let runs = [PUSH0, TLOAD, CLZ].map(|code| evaluate(&fork, code).is_ok());
            assert_eq!(runs, expected, "chain {chain_id} at {time}");
            assert_eq!(fork.send(json!({"from": ALICE, "to": BOB}))["status"], "0x1");
        }
    }
}

#[test]
fn a_fork_continues_a_block_with_the_refunds_of_lagoon() {
    let remote = Dev::start(&[]);
    let paid = remote.send(json!({"from": ALICE, "to": BOB}))["transactionHash"].take();
    let wire = through(&remote, |call, answer| {
        if call["method"] == "eth_getTransactionByHash" {
            answer["result"] = json!({"blockNumber": "0x1"});
        } else if call["params"][1] == true {
            let refunds = json!({"type": "0x7d", "hash": B256::ZERO, "input": "0xc60101c3c20107"});
            answer["result"]["transactions"].as_array_mut().unwrap().push(refunds);
        }
    });
    let block = anvil_fork(&wire.url, &[]).call("eth_getBlockByNumber", json!(["0x1", true]));
    assert_eq!(block["transactions"][1]["type"], "0x7d");
    let fork = anvil_fork(&wire.url, &["--fork-transaction-hash", paid.as_str().unwrap()]);
    assert_eq!(head(&fork)["transactions"], json!([paid]));
    let refunds = B256::ZERO.to_string();
    let arguments = ["dev", "-p", "0", "-f", &wire.url, "--fork-transaction-hash", &refunds];
    let said = stderr(&warpline().args(arguments).assert().failure());
    assert!(said.contains("--fork-block-number 1"), "{said}");
}

#[test]
fn on_arbitrum_the_block_number_is_that_of_ethereum() {
    let remote = Dev::start(&["--chain-id", "42161"]);
    remote.call("anvil_mine", json!([9]));
    let fields = |_: &Value, it: &mut Value| {
        reshape(it, &json!({"l1BlockNumber": "0x3", "mixHash": B256::ZERO}));
    };
    let fork = anvil_fork(&through(&remote, fields).url, &[]);
    assert_eq!(evaluate(&fork, NUMBER), Ok(3));
    fork.call("evm_mine", json!([]));
    assert_eq!(evaluate(&fork, NUMBER), Ok(4));
    assert_eq!([&head(&fork)["number"], &head(&fork)["l1BlockNumber"]], ["0xa", "0x4"]);
}

#[test]
fn on_bnb_smart_chain_prevrandao_is_the_difficulty() {
    let remote = Dev::start(&["--chain-id", "56"]);
    let wire = through(&remote, |_, it| reshape(it, &json!({"difficulty": U256::from(2)})));
    assert_eq!(evaluate(&anvil_fork(&wire.url, &[]), "44"), Ok(2));
}

#[test]
fn a_fork_reads_from_a_node_that_takes_only_block_numbers() {
    let remote = remote();
    let wire = through(&remote, |request, answer| {
        if request["params"].to_string().contains("blockHash") {
            let error = json!({"code": -32602, "message": "invalid argument"});
            *answer = json!({"jsonrpc": "2.0", "id": answer["id"], "error": error});
        }
    });
    assert_eq!(anvil_fork(&wire.url, &[]).call("eth_call", call_pools()), sum_of_pools());
}

#[test]
fn a_fork_does_not_read_the_state_of_a_block_that_has_replaced_its_own() {
    let remote = remote();
    let fork = anvil_fork(&remote.address, &[]);
    remote.call("anvil_rollback", json!([1]));
    remote.send(json!({"from": ALICE, "to": BOB}));
    assert!(fork.error("eth_call", call_pools()).contains("not found"));
}

#[test]
fn a_verifying_fork_names_the_proof_window_of_reth() {
    let remote = remote();
    let wire = through(&remote, |call, answer| {
        if call["method"] == "eth_getProof" {
            let message = "distance to target block exceeds maximum proof window";
            *answer = json!({"id": answer["id"], "error": {"code": -32602, "message": message}});
        }
    });
    let arguments = ["dev", "-p", "0", "-f", &wire.url, "--fork-verify", "--no-storage-caching"];
    let said = stderr(&warpline().args(arguments).assert().failure());
    assert!(said.contains("--rpc.eth-proof-window"), "{said}");
}
