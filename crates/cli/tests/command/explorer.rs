//! What block explorers and indexers ask a development node.

use alloy_primitives::{Address, B256, U256};
use serde_json::{Value, json};

use crate::dev::{ALICE, BOB, Dev, ETHER};

/// Creates a contract that pays half of its balance to Bob, writes slot 1, and creates a contract.
const CREATE_SPLITTER: &str = "0x6035600c60003960356000f3\
    6000808080600247047370997970c51812dc3a010c7d01b50e0d17dc79c85af150\
    6007600155600060006000f060005260206000f3";

/// Deploys the contract and calls it. Returns its address, the creation and the call.
fn with_transactions(dev: &Dev) -> (String, Value, Value) {
    let created = dev.send(json!({ "from": ALICE, "data": CREATE_SPLITTER }));
    assert_eq!(created["status"], "0x1");
    let contract = created["contractAddress"].as_str().unwrap().to_owned();
    let called = dev.send(json!({ "from": ALICE, "to": contract, "value": ETHER }));
    assert_eq!(called["status"], "0x1", "{called}");
    (contract, created["transactionHash"].clone(), called["transactionHash"].clone())
}

#[test]
fn traces_have_the_format_of_openethereum() {
    let dev = Dev::start(&[]);
    let (contract, created, called) = with_transactions(&dev);
    let frames = dev.call("trace_transaction", json!([called]));
    let kinds: Vec<_> = frames.as_array().unwrap().iter().map(|it| it["type"].clone()).collect();
    assert_eq!(kinds, ["call", "call", "create"]);
    assert_eq!(frames[1]["action"]["value"], format!("{:#x}", 10_u64.pow(18) / 2));
    assert_eq!(frames[1]["traceAddress"], json!([0]));
    assert_eq!(dev.call("trace_get", json!([called, ["0x1"]])), frames[2]);
    assert_eq!(dev.call("trace_block", json!(["0x2"])), frames);
    assert_eq!(dev.call("trace_block", json!(["0x0"])), json!([]));
    assert_eq!(dev.call("trace_transaction", json!([format!("0x{:064}", 1)])), Value::Null);

    let creations =
        dev.call("trace_filter", json!([{ "fromBlock": "0x0", "toAddress": [contract] }]));
    assert_eq!(creations.as_array().unwrap().len(), 2);
    assert_eq!(creations[0]["transactionHash"], created);
    let both = json!([{ "fromBlock": "0x0", "fromAddress": [contract], "toAddress": [BOB],
        "mode": "intersection" }]);
    assert_eq!(dev.call("trace_filter", both), json!([frames[1]]));
    let second = json!([{ "fromBlock": "0x0", "after": 1, "count": 1 }]);
    assert_eq!(dev.call("trace_filter", second), json!([frames[0]]));

    let replayed =
        dev.call("trace_replayTransaction", json!([called, ["trace", "stateDiff", "vmTrace"]]));
    assert_eq!(replayed["trace"].as_array().unwrap().len(), 3);
    let slot = &replayed["stateDiff"][contract.to_lowercase()]["storage"];
    assert!(slot.to_string().contains("0000000000000007"), "{slot}");
    assert!(replayed["vmTrace"]["ops"].as_array().unwrap().len() > 20);
    let block = dev.call("trace_replayBlockTransactions", json!(["0x2", ["trace"]]));
    assert_eq!(block[0]["transactionHash"], called);
    assert_eq!(block[0]["trace"], replayed["trace"]);
    let call = json!([{ "from": ALICE, "to": BOB, "value": "0x1" }, ["trace"], "latest"]);
    assert_eq!(dev.call("trace_call", call)["trace"][0]["action"]["value"], "0x1");
    let said = dev.error("trace_replayTransaction", json!([called, ["everything"]]));
    assert!(said.contains("trace, vmTrace and stateDiff"), "{said}");
}

/// The requests have the form that Otterscan 2 gives them: blocks and sizes are JSON numbers.
#[test]
fn otterscan_finds_what_it_shows() {
    let dev = Dev::start(&[]);
    assert_eq!(dev.call("ots_getApiLevel", json!([])), 8);
    assert_eq!(dev.call("erigon_getHeaderByNumber", json!([0]))["number"], "0x0");
    let (contract, created, called) = with_transactions(&dev);

    // The page of a block.
    let details = dev.call("ots_getBlockDetails", json!([2]));
    assert_eq!(details["block"]["transactionCount"], 1);
    assert_ne!(details["totalFees"], "0x0");
    assert_eq!(details["issuance"]["issuance"], "0x0");
    let hash = &details["block"]["hash"];
    assert_eq!(dev.call("ots_getBlockDetailsByHash", json!([hash])), details);
    assert_eq!(dev.call("ots_getBlockDetails", json!([99])), Value::Null);
    let page = dev.call("ots_getBlockTransactions", json!([2, 0, 25]));
    assert_eq!(page["fullblock"]["transactions"][0]["hash"], called);
    assert_eq!(
        (&page["fullblock"]["transactionCount"], &page["receipts"][0]["status"]),
        (&json!(1), &json!("0x1"))
    );

    // The page of a transaction.
    let operations = dev.call("ots_getInternalOperations", json!([called]));
    assert_eq!((&operations[0]["type"], &operations[1]["type"]), (&json!(0), &json!(2)));
    assert_eq!(operations[0]["to"], json!(BOB.to_lowercase()));
    let entries = dev.call("ots_traceTransaction", json!([called]));
    assert_eq!((&entries[1]["type"], &entries[1]["depth"]), (&json!("CALL"), &json!(1)));
    assert_eq!(dev.call("ots_getTransactionError", json!([called])), "0x");
    let failed =
        dev.send(json!({ "from": ALICE, "data": "0x60aa5f5260205ffd", "gas": "0x100000" }));
    let output = dev.call("ots_getTransactionError", json!([failed["transactionHash"]]));
    assert_eq!(output, json!(B256::from(U256::from(0xaa))));

    // The page of an address.
    assert_eq!(dev.call("ots_hasCode", json!([contract, "latest"])), true);
    assert_eq!(dev.call("ots_hasCode", json!([contract, 0])), false);
    let creator = dev.call("ots_getContractCreator", json!([contract]));
    assert_eq!(creator, json!({ "hash": created, "creator": ALICE.to_lowercase() }));
    assert_eq!(dev.call("ots_getContractCreator", json!([BOB])), Value::Null);
    assert_eq!(dev.call("ots_getTransactionBySenderAndNonce", json!([ALICE, 1])), called);
    let found = dev.call("ots_searchTransactionsBefore", json!([contract, 0, 25]));
    let hashes = |found: &Value| {
        let all = found["txs"].as_array().unwrap().iter();
        all.map(|it| it["hash"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(hashes(&found), [called.clone(), created.clone()]);
    assert_eq!((&found["firstPage"], &found["lastPage"]), (&json!(true), &json!(true)));
    assert!(found["receipts"][0]["timestamp"].is_string());
    // Pages of one transaction, towards the past and back.
    let newest = dev.call("ots_searchTransactionsBefore", json!([contract, 0, 1]));
    assert_eq!((hashes(&newest), &newest["lastPage"]), (vec![called.clone()], &json!(false)));
    let older = dev.call("ots_searchTransactionsBefore", json!([contract, 2, 1]));
    assert_eq!((hashes(&older), &older["firstPage"]), (vec![created], &json!(false)));
    let newer = dev.call("ots_searchTransactionsAfter", json!([contract, 1, 25]));
    assert_eq!((hashes(&newer), &newer["firstPage"]), (vec![called], &json!(true)));
}

#[test]
fn a_state_moves_to_another_node() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("state.json");
    let file = file.to_str().unwrap();
    let dev = Dev::start(&["--state", file]);
    let (contract, ..) = with_transactions(&dev);
    dev.call("anvil_setStorageAt", json!([BOB, "0x5", B256::repeat_byte(5)]));
    let dump = dev.call("anvil_dumpState", json!([]));
    let balance = dev.call("eth_getBalance", json!([BOB, "latest"]));
    let code = dev.call("eth_getCode", json!([contract, "latest"]));
    dev.stop();

    let (from_dump, from_file) = (Dev::start(&[]), Dev::start(&["--state", file]));
    assert_eq!(from_dump.call("anvil_loadState", json!([dump])), true);
    for dev in [from_dump, from_file] {
        assert_eq!(dev.call("eth_getBalance", json!([BOB, "latest"])), balance);
        assert_eq!(dev.call("eth_getCode", json!([contract, "latest"])), code);
        assert_eq!(dev.number("eth_getTransactionCount", json!([ALICE, "latest"])), 2);
        let slot =
            |address: &str, slot| dev.call("eth_getStorageAt", json!([address, slot, "latest"]));
        assert_eq!(slot(&contract, "0x1"), json!(B256::with_last_byte(7)));
        assert_eq!(slot(BOB, "0x5"), json!(B256::repeat_byte(5)));
        assert!(dev.error("anvil_loadState", json!(["0x1234"])).contains("the dump"));
    }
}

#[test]
fn blocks_are_replaced_and_their_logs_removed() {
    let dev = Dev::start(&[]);
    // Writes an empty log.
    let logger = Address::repeat_byte(7);
    dev.call("anvil_setCode", json!([logger, "0x5f5fa000"]));
    dev.call("evm_mine", json!([]));
    let filter = dev.call("eth_newFilter", json!([{ "address": logger }]));
    let first = dev.send(json!({ "from": ALICE, "to": logger }));
    dev.send(json!({ "from": ALICE, "to": logger }));
    assert_eq!(dev.call("eth_getFilterChanges", json!([filter])).as_array().unwrap().len(), 2);

    dev.call("anvil_rollback", json!([]));
    let removed = dev.call("eth_getFilterChanges", json!([filter]));
    assert_eq!((removed.as_array().unwrap().len(), &removed[0]["removed"]), (1, &json!(true)));
    assert_eq!(dev.number("eth_blockNumber", json!([])), 2);

    let payment = json!({ "from": BOB, "to": logger });
    dev.call("anvil_mine", json!([2]));
    let old = dev.call("eth_getBlockByNumber", json!(["0x4", false]));
    dev.call("anvil_reorg", json!([3, [[payment, 1]]]));
    assert_eq!(dev.number("eth_blockNumber", json!([])), 4);
    assert_ne!(dev.call("eth_getBlockByNumber", json!(["0x4", false]))["hash"], old["hash"]);
    assert_eq!(
        dev.call("eth_getTransactionReceipt", json!([first["transactionHash"]])),
        Value::Null
    );
    let block = dev.call("eth_getBlockByNumber", json!(["0x3", true]));
    assert_eq!(block["transactions"][0]["from"], json!(BOB.to_lowercase()));
    let changes = dev.call("eth_getFilterChanges", json!([filter]));
    let removed: Vec<_> = changes.as_array().unwrap().iter().map(|it| &it["removed"]).collect();
    assert_eq!(removed, [true, false]);
    // Nothing is removed for an invalid transaction, and several requests at once do no harm.
    assert!(!dev.error("anvil_reorg", json!([2, [["0x1234", 0]]])).is_empty());
    assert_eq!(dev.number("eth_blockNumber", json!([])), 4);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| dev.call("anvil_reorg", json!([2, []])));
        }
    });
    // The node mines again at once.
    dev.send(json!({ "from": BOB, "to": ALICE }));
    assert!(dev.error("anvil_rollback", json!([9])).contains("current height 5"));
}
