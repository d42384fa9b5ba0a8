//! The development node as an OP Stack rollup.

use std::process::Command;

use alloy_consensus::{Header, proofs::ordered_trie_root_with_encoder};
use alloy_eips::Encodable2718 as _;
use alloy_primitives::{B256, Bytes, TxKind, U256, keccak256};
use serde_json::{Value, json};
use warpline_chain::OpSchedule;
use warpline_op::TxDeposit;

use crate::dev::{ALICE, BOB, Dev};

/// An account without a key and without money.
const DEPOSITOR: &str = "0x00000000000000000000000000000000000000aa";
const RECEIVER: &str = "0x00000000000000000000000000000000000000bb";
const P256_VERIFY: &str = "0x0000000000000000000000000000000000000100";
/// Logs nothing under no topic, and creates a contract of one byte.
const CREATE_LOGGING: &str = "0x60006000a060016000f3";

/// A deposit that mints 256 wei and pays 64, with the changes in `members`.
fn deposit(source: u8, members: Value) -> Value {
    let mut deposit = json!({
        "from": DEPOSITOR, "to": RECEIVER, "sourceHash": B256::with_last_byte(source),
        "mint": "0x100", "value": "0x40", "gas": "0x20000", "isSystemTx": false,
    });
    deposit.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
    deposit
}

/// The encoding of such a deposit without changes.
fn raw_deposit(source: u8) -> Bytes {
    let deposit = TxDeposit {
        source_hash: B256::with_last_byte(source),
        from: DEPOSITOR.parse().unwrap(),
        to: TxKind::Call(RECEIVER.parse().unwrap()),
        mint: 0x100,
        value: U256::from(0x40),
        gas_limit: 0x20000,
        ..TxDeposit::default()
    };
    deposit.encoded_2718().into()
}

fn balance(dev: &Dev, address: impl serde::Serialize) -> U256 {
    serde_json::from_value(dev.call("eth_getBalance", json!([address, "latest"]))).unwrap()
}

fn vaults(dev: &Dev) -> [U256; 3] {
    [OpSchedule::BASE_FEE_VAULT, OpSchedule::L1_FEE_VAULT, OpSchedule::OPERATOR_FEE_VAULT]
        .map(|vault| balance(dev, vault))
}

/// Stores an L1 base fee of 1 gwei with the scalar 1, and an operator fee of 2 wei per gas and 7 wei.
fn set_prices(dev: &Dev) {
    let million = U256::from(1_000_000);
    let operator = ((million * U256::from(2)) << 64) + U256::from(7);
    for (slot, value) in [(1, U256::from(1_000_000_000)), (3, million << 96), (8, operator)] {
        let (slot, value) = (B256::with_last_byte(slot), B256::from(value));
        dev.call("anvil_setStorageAt", json!([OpSchedule::L1_BLOCK, slot, value]));
    }
    // The account must not be empty.
    dev.call("anvil_setCode", json!([OpSchedule::L1_BLOCK, "0x60003560015500"]));
    dev.call("evm_mine", json!([]));
}

/// Waits until the database has all blocks, so that later answers come from there.
fn write_blocks(dev: &Dev) {
    dev.call("eth_getProof", json!([ALICE, [], "latest"]));
}

#[test]
fn a_deposit_has_its_own_hash_encoding_and_receipt() {
    let dev = Dev::start(&["--optimism"]);
    let (raw, hash) = (raw_deposit(1), keccak256(raw_deposit(1)));
    assert_eq!(dev.call("eth_signTransaction", json!([deposit(1, json!({}))])), json!(raw));
    assert_eq!(dev.send(deposit(1, json!({})))["transactionHash"], json!(hash));
    assert_eq!([balance(&dev, DEPOSITOR), balance(&dev, RECEIVER)], [0xc0, 0x40].map(U256::from));
    for _ in ["in memory", "in the database"] {
        assert_eq!(dev.call("eth_getRawTransactionByHash", json!([hash])), json!(raw));
        let transaction = dev.call("eth_getTransactionByHash", json!([hash]));
        let expected = deposit(1, json!({"type": "0x7e", "hash": hash, "isSystemTx": null}));
        for (member, value) in expected.as_object().unwrap() {
            assert_eq!(&transaction[member], value, "{member}");
        }
        let block = dev.call("eth_getBlockByNumber", json!(["0x1", true]));
        assert_eq!(block["transactions"], json!([transaction]));
        let receipt = dev.call("eth_getTransactionReceipt", json!([hash]));
        let members =
            ["type", "status", "depositNonce", "depositReceiptVersion", "effectiveGasPrice"];
        assert_eq!(members.map(|it| receipt[it].clone()), ["0x7e", "0x1", "0x0", "0x1", "0x0"]);

        let root =
            |items: &[Bytes]| ordered_trie_root_with_encoder(items, |it, out| out.extend(it));
        let receipts = dev.call("debug_getRawReceipts", json!(["0x1"]));
        let receipts: Vec<Bytes> = serde_json::from_value(receipts).unwrap();
        let rlp = dev.call("debug_getRawBlock", json!(["0x1"]));
        let bytes: Bytes = serde_json::from_value(rlp.clone()).unwrap();
        let decoded = warpline_op::decode_block(&bytes).unwrap();
        let Header { transactions_root, receipts_root, .. } = decoded.header;
        assert_eq!(
            [transactions_root, receipts_root],
            [root(std::slice::from_ref(&raw)), root(&receipts)]
        );
        assert_eq!((receipts[0][0], &block["size"]), (0x7e, &json!(U256::from(bytes.len()))));
        let traces = dev.call("debug_traceBlock", json!([rlp, {"tracer": "callTracer"}]));
        assert_eq!(traces[0]["txHash"], json!(hash));
        write_blocks(&dev);
    }
    dev.call("anvil_rollback", json!([1]));
    dev.send(json!({"from": ALICE, "to": BOB}));
    assert_eq!(dev.call("eth_getTransactionReceipt", json!([hash])), Value::Null);
    assert_eq!(balance(&dev, DEPOSITOR), U256::ZERO);
}

#[test]
fn a_failed_deposit_mints_and_raises_the_nonce() {
    let dev =
        Dev::start(&["-n", "optimism", "--hardfork", "Regolith", "--disable-pool-balance-checks"]);
    let failures = [
        (json!({"to": null, "input": "0x60006000fd"}), "0xcf46"),
        (json!({"to": null, "input": "0xfe"}), "0x20000"),
        (json!({"isSystemTx": true}), "0x20000"),
        (json!({"gas": "0x5208", "input": "0x11"}), "0x5208"),
        (json!({"value": "0xffff"}), "0x20000"),
    ];
    for (nonce, (members, gas)) in (0..).zip(failures) {
        let receipt = dev.send(deposit(nonce, members));
        let found = ["status", "gasUsed", "depositNonce"].map(|it| receipt[it].clone());
        assert_eq!(found, ["0x0", gas, &format!("{nonce:#x}")]);
        assert_eq!(balance(&dev, DEPOSITOR), U256::from(nonce + 1) << 8);
    }
    let receipt = dev.send(deposit(9, json!({"to": null, "input": CREATE_LOGGING, "gas": null})));
    assert_eq!(dev.call("eth_getCode", json!([receipt["contractAddress"], "latest"])), "0x00");
    write_blocks(&dev);
    let logs = dev.call("eth_getLogs", json!([{"fromBlock": "0x0"}]));
    assert_eq!(logs[0]["transactionHash"], receipt["transactionHash"]);
}

#[test]
fn signed_transactions_pay_the_vaults() {
    let dev = Dev::start(&["--optimism"]);
    set_prices(&dev);
    let before = balance(&dev, ALICE);
    let receipt = dev.send(json!({"from": ALICE, "to": BOB, "gas": "0x8000"}));
    let block = dev.call("eth_getBlockByNumber", json!(["latest", false]));
    let number = |value: &Value| serde_json::from_value::<U256>(value.clone()).unwrap();
    let gas = U256::from(21_000);
    // Each empty block lowers the base fee by 1/250. Fjord counts at least 100 bytes, at 16 gas each.
    assert_eq!(number(&block["baseFeePerGas"]), U256::from(992_016_000));
    let (l1, operator) = (U256::from(1_600_000_000_000_u64), U256::from(42_007));
    assert_eq!(vaults(&dev), [gas * number(&block["baseFeePerGas"]), l1, operator]);
    let for_gas = gas * number(&receipt["effectiveGasPrice"]);
    assert_eq!(before - balance(&dev, ALICE), for_gas + l1 + operator);

    let tracer = json!({"tracer": "prestateTracer", "tracerConfig": {"diffMode": true}});
    let diff = dev.call("debug_traceTransaction", json!([receipt["transactionHash"], tracer]));
    assert_eq!(diff["post"][format!("{:#x}", OpSchedule::L1_FEE_VAULT)]["balance"], json!(l1));

    // Enough for the gas, but not for L1.
    dev.call("anvil_setBalance", json!([BOB, gas * U256::from(1_000_000_000)]));
    let poor = json!([{"from": BOB, "to": ALICE, "gas": gas, "gasPrice": "0x3b9aca00"}]);
    assert!(dev.error("eth_sendTransaction", poor).contains("insufficient funds"));

    let new_price = json!({"from": ALICE, "to": OpSchedule::L1_BLOCK, "input": B256::ZERO});
    assert_eq!(dev.send(new_price)["status"], "0x1");
    let paid = vaults(&dev)[1];
    dev.send(json!({"from": ALICE, "to": BOB}));
    assert_eq!(vaults(&dev)[1], paid);
}

#[test]
fn deposits_wait_in_the_pool_and_return_with_a_snapshot() {
    let dev = Dev::start_as_anvil(&["--optimism", "--no-mining"]);
    let send = |transaction: Value| dev.call("eth_sendTransaction", json!([transaction]));
    let first = dev.call("eth_sendRawTransaction", json!([raw_deposit(1)]));
    let second = send(deposit(2, json!({"from": ALICE})));
    let signed = send(json!({"from": ALICE, "to": BOB}));
    assert_eq!(dev.call("eth_getTransactionByHash", json!([first]))["type"], "0x7e");
    assert_eq!(dev.call("txpool_contentFrom", json!([DEPOSITOR]))["pending"]["0"]["hash"], first);
    assert_eq!(dev.number("eth_getBalance", json!([RECEIVER, "pending"])), 0x80);
    let snapshot = dev.call("evm_snapshot", json!([]));
    for is_last in [false, true] {
        dev.call("evm_mine", json!([]));
        let block = dev.call("eth_getBlockByNumber", json!(["latest", false]));
        assert_eq!(block["transactions"], json!([signed, first, second]));
        assert_eq!(dev.call("txpool_status", json!([]))["pending"], "0x0");
        assert_eq!(dev.call("evm_revert", json!([snapshot])), !is_last);
    }
    let traces = dev.call("debug_traceBlockByNumber", json!(["0x1", {"tracer": "callTracer"}]));
    assert_eq!(traces[1]["result"]["value"], "0x40");
    assert_eq!(dev.call("trace_transaction", json!([second]))[0]["action"]["to"], RECEIVER);
    assert_eq!(dev.call("ots_traceTransaction", json!([first]))[0]["from"], DEPOSITOR);
    assert_eq!(dev.call("warpline_explainBlock", json!(["0x1"]))["number"], 1);
    // The depositor has money only after its deposit.
    let payment = json!({"from": DEPOSITOR, "to": BOB, "value": "0xc0"});
    let options = json!({"tracer": "callTracer", "txIndex": "0x2"});
    assert_eq!(dev.call("debug_traceCall", json!([payment, "0x1", options]))["value"], "0xc0");

    send(deposit(3, json!({})));
    dev.call("anvil_removePoolTransactions", json!([DEPOSITOR]));
    assert_eq!(dev.call("txpool_status", json!([]))["pending"], "0x0");
    dev.call("anvil_reorg", json!([1, [[deposit(4, json!({})), 0], [raw_deposit(5), 0]]]));
    assert_eq!(balance(&dev, DEPOSITOR), U256::from(0x180));
}

#[test]
fn the_name_anvil_reports_the_fork_of_the_rollup() {
    let dev = Dev::start_as_anvil(&["--optimism"]);
    assert_eq!(dev.call("anvil_nodeInfo", json!([]))["hardFork"], "Isthmus");
}

#[test]
fn calls_have_the_mint_and_the_precompiles_of_the_fork() {
    for (fork, gas) in [("ecotone", 0), ("fjord", 3_450), ("karst", 6_900)] {
        let dev = Dev::start(&["--optimism", "--hardfork", fork]);
        assert_eq!(
            dev.call("anvil_nodeInfo", json!([]))["hardFork"].as_str().unwrap().to_lowercase(),
            fork
        );
        let call = json!({"from": ALICE, "to": P256_VERIFY});
        let traced = dev.call("debug_traceCall", json!([call, "latest", {"tracer": "callTracer"}]));
        let used = json!(U256::from(21_000 + gas));
        assert_eq!([&traced["gasUsed"], &dev.send(call)["gasUsed"]], [&used; 2], "{fork}");
        let minting = deposit(1, json!({"gas": null}));
        assert_eq!(dev.number("eth_estimateGas", json!([minting])), 21_000);
        let error = dev.error("eth_call", json!([deposit(1, json!({"mint": "0x1"}))]));
        assert!(error.contains("insufficient funds"), "{error}");
    }
}

#[test]
fn a_state_file_keeps_deposits() {
    let (first, second) = (Dev::start(&["--optimism"]), Dev::start(&["--optimism"]));
    first.send(deposit(1, json!({"isSystemTx": true})));
    let receipt = first.send(deposit(2, json!({"to": null, "input": CREATE_LOGGING})));
    second.call("anvil_loadState", json!([first.call("anvil_dumpState", json!([]))]));
    let hash = json!([receipt["transactionHash"]]);
    assert_eq!(second.call("eth_getTransactionReceipt", hash), receipt);
    for number in ["0x1", "0x2"] {
        let block = |dev: &Dev| dev.call("eth_getBlockByNumber", json!([number, true]));
        assert_eq!(block(&second), block(&first));
    }
}

#[test]
#[cfg(feature = "rpc")]
fn a_fork_has_the_rules_the_prices_and_the_deposits_of_its_chain() {
    // At this time, OP Mainnet had the rules of Holocene, without an operator fee.
    let origin = Dev::start(&["--optimism", "--chain-id", "10", "--timestamp", "1740000000"]);
    set_prices(&origin);
    let hash = origin.send(deposit(1, json!({})))["transactionHash"].clone();
    let url = format!("http://{}", origin.address);
    let place = ["--fork-url", &url, "--fork-transaction-hash", hash.as_str().unwrap()];
    let fork = Dev::start(&[&place[..], &["--optimism", "--no-storage-caching"]].concat());
    assert_eq!(fork.call("anvil_nodeInfo", json!([]))["hardFork"], "holocene");
    assert_eq!(fork.call("eth_getTransactionReceipt", json!([hash]))["type"], "0x7e");
    fork.send(deposit(2, json!({})));
    assert_eq!(balance(&fork, RECEIVER), U256::from(0x80));
    fork.send(json!({"from": ALICE, "to": BOB}));
    assert_eq!(vaults(&fork)[1..], [U256::from(1_600_000_000_000_u64), U256::ZERO]);
}

#[test]
fn transactions_that_the_chain_cannot_take_are_refused() {
    let (plain, rollup) = (Dev::start(&["--chain-id", "10"]), Dev::start(&["--optimism"]));
    let typed = |kind| json!({"from": ALICE, "to": BOB, "type": kind});
    let list = json!({"accessList": [{"address": BOB, "storageKeys": []}]});
    for (dev, request, reason) in [
        (&plain, typed("0x7e"), "--optimism"),
        (&plain, deposit(1, json!({})), "--optimism"),
        (&plain, typed("0x76"), "transaction type not supported: 0x76"),
        (&rollup, typed("0x5"), "transaction type not supported: 0x5"),
        (&rollup, typed("0x7e"), "needs a sourceHash"),
        (&rollup, deposit(1, json!({"mint": U256::MAX})), "deposit: "),
        (&rollup, deposit(1, json!({"value": "0x101"})), "insufficient funds"),
        (&rollup, deposit(1, json!({"gas": "0x10"})), "intrinsic gas too low"),
        (&rollup, deposit(1, list), "no access list"),
    ] {
        for method in ["eth_sendTransaction", "eth_call"] {
            let error = dev.error(method, json!([request]));
            assert!(error.contains(reason), "{method} {request}: {error}");
        }
    }
    assert!(plain.error("eth_sendRawTransaction", json!([raw_deposit(1)])).contains("--optimism"));
    // The envelope in which the node keeps a deposit: type 2, with the chain id 0 and `s` = 0.
    let envelope = "0x02ce80808080825208808080c0800180";
    assert!(rollup.error("eth_sendRawTransaction", json!([envelope])).contains("invalid sender"));
    assert_eq!(plain.number("eth_blockNumber", json!([])), 0);
    rollup.send(deposit(1, json!({})));
    assert!(rollup.error("debug_executionWitness", json!(["0x1"])).contains("--optimism"));
}

#[test]
fn options_for_other_rules_are_refused_by_name() {
    let folder = tempfile::tempdir().unwrap();
    for (arguments, reason) in [
        (&["--celo"][..], "--celo"),
        (&["--network", "tempo"], "--network tempo"),
        (&["--tempo"], "--tempo"),
        (&["--hardfork", "fjord"], "add --optimism"),
        (&["--optimism", "--hardfork", "cancun"], "such as isthmus"),
        (&["--optimism", "--hardfork", "bedrock"], "--hardfork bedrock"),
        (&["--optimism", "--hardfork", "interop"], "--hardfork interop"),
        (&["--optimism", "--network", "ethereum"], "cannot be used with"),
        (&["--optimism", "--datadir", folder.path().to_str().unwrap()], "--datadir"),
    ] {
        let mut command = Command::new(crate::program());
        let output = command.args(["dev", "-p", "0"]).args(arguments).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(reason), "{arguments:?}: {error}");
    }
}

/// Mines each transaction in a block of its own. Returns the answers that both programs must agree on.
fn transcript(dev: &Dev) -> Vec<Value> {
    set_prices(dev);
    let long = Bytes::from_iter((0..20_u8).flat_map(|it| keccak256([it]).0));
    let requests = [
        deposit(1, json!({})),
        deposit(2, json!({"gas": null, "mint": "0x0"})),
        deposit(3, json!({"to": null, "input": CREATE_LOGGING})),
        deposit(4, json!({"to": null, "input": "0x60006000fd"})),
        deposit(5, json!({"to": null, "input": "0xfe"})),
        deposit(6, json!({"isSystemTx": true})),
        deposit(7, json!({"gas": "0x5208", "input": "0x11"})),
        deposit(8, json!({"from": ALICE})),
        json!({"from": ALICE, "to": BOB, "value": "0x1"}),
        json!({"from": ALICE, "to": BOB, "input": long, "gas": "0x20000"}),
        json!({"from": ALICE, "to": P256_VERIFY, "gas": "0x20000", "type": "0x0", "gasPrice": "0x77359400"}),
    ];
    let only =
        |object: &Value, members: &str| members.split(' ').map(|it| object[it].clone()).collect();
    let mut answers = Vec::new();
    for request in requests {
        let hash = json!([dev.call("eth_sendTransaction", json!([request]))]);
        dev.call("evm_mine", json!([]));
        let mut transaction = dev.call("eth_getTransactionByHash", hash.clone());
        transaction.as_object_mut().unwrap().retain(|member, _| !member.starts_with("block"));
        let receipt = dev.call("eth_getTransactionReceipt", hash);
        let block = dev.call("eth_getBlockByNumber", json!(["latest", false]));
        answers.extend([
            transaction,
            only(
                &receipt,
                "status gasUsed effectiveGasPrice contractAddress logsBloom depositReceiptVersion",
            ),
            only(&block, "transactionsRoot baseFeePerGas gasUsed excessBlobGas"),
            json!((vaults(dev), [ALICE, DEPOSITOR, RECEIVER].map(|it| balance(dev, it)))),
        ]);
    }
    answers
}

#[test]
#[ignore = "needs anvil"]
fn deposits_and_fees_equal_those_of_anvil() {
    let (arguments, home) = (["--optimism", "--no-mining"], tempfile::tempdir().unwrap());
    let anvil = || crate::dev_state::anvil(&arguments, home.path());
    let (ours, theirs) = (Dev::start_as_anvil(&arguments), anvil());
    for (index, (ours, theirs)) in
        transcript(&ours).into_iter().zip(transcript(&theirs)).enumerate()
    {
        assert_eq!(ours, theirs, "request {}", index / 4);
    }
    let hash = json!([keccak256(raw_deposit(1))]);
    for (from, to) in [(ours, anvil()), (theirs, Dev::start_as_anvil(&arguments))] {
        to.call("anvil_loadState", json!([from.call("anvil_dumpState", json!([]))]));
        let deposit = |dev: &Dev| dev.call("eth_getTransactionByHash", hash.clone());
        assert_eq!(deposit(&to), deposit(&from));
        assert_eq!(
            to.call("eth_getTransactionReceipt", hash.clone())["depositReceiptVersion"],
            "0x1"
        );
    }
}
