//! State files of the development node.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use alloy_primitives::{B256, U256, hex};
use serde_json::{Value, json};
use tempfile::TempDir;
use warpline_testkit::harness::{Process, wait_until};

use crate::dev::{ALICE, BOB, Dev, ETHER};

/// Stores the number of the block in slot 0, emits a log, and calls [`REVERTER`].
const LOGGER: &str = "0xc0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0";
const REVERTER: &str = "0xd0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0";
/// An account without a key.
const WHALE: &str = "0x1111111111111111111111111111111111111111";
/// The head after [`fill`].
const HEIGHT: u64 = 6;

/// The path of a state file in a new folder.
struct File(TempDir, String);

impl File {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state.json").to_str().unwrap().to_owned();
        Self(folder, path)
    }

    fn with(json: &Value) -> Self {
        let file = Self::new();
        fs::write(&file.1, json.to_string()).unwrap();
        file
    }

    fn json(&self) -> Value {
        serde_json::from_slice(&fs::read(&self.1).unwrap()).unwrap()
    }

    fn beside(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }
}

pub(crate) fn anvil(arguments: &[&str], home: &Path) -> Dev {
    Dev::start_command(
        Command::new(crate::tools::foundry("anvil")).env("HOME", home).args(arguments),
    )
}

/// Sends a transaction, and waits for its receipt as anvil needs it.
pub(crate) fn send(dev: &Dev, transaction: Value) -> Value {
    let hash = dev.call("eth_sendTransaction", json!([transaction]));
    wait(|| dev.call("eth_getTransactionReceipt", json!([hash])).is_object());
    hash
}

fn wait(is_done: impl Fn() -> bool) {
    wait_until("the node", is_done);
}

/// Makes [`HEIGHT`] blocks with several kinds of transactions. Returns their hashes.
fn fill(dev: &Dev) -> Vec<Value> {
    let logger = format!("0x43600055600760006000a16000600060006000600073{}5af100", &REVERTER[2..]);
    dev.call("anvil_setCode", json!([LOGGER, logger]));
    dev.call("anvil_setCode", json!([REVERTER, "0x602a60005260206000fd"]));
    dev.call("anvil_setBalance", json!([WHALE, ETHER]));
    dev.call("anvil_impersonateAccount", json!([WHALE]));
    let transactions = [
        json!({"from": ALICE, "to": LOGGER}),
        json!({"from": ALICE, "to": BOB, "value": "0x1"}),
        json!({"from": ALICE, "data": "0x6001600155600160005360016000f3"}),
        json!({"from": ALICE, "to": REVERTER}),
        json!({"from": WHALE, "to": BOB, "gasPrice": "0xb2d05e00"}),
        json!({"from": WHALE, "to": LOGGER}),
    ];
    let send = |mut transaction: Value| {
        transaction["gas"] = json!("0x30000");
        if transaction.get("gasPrice").is_none() {
            transaction["maxFeePerGas"] = json!("0xb2d05e00");
            transaction["maxPriorityFeePerGas"] = json!("0x1");
        }
        send(dev, transaction)
    };
    transactions.map(send).into()
}

/// What clients of any node see of the chain of [`fill`].
fn seen(dev: &Dev) -> Vec<Value> {
    let pick = |value: &Value, names: &[&str]| names.iter().map(|it| value[it].clone()).collect();
    let mut seen = vec![dev.call("eth_blockNumber", json!([])), slot(dev, "latest").into()];
    for number in 1..=HEIGHT {
        let block = dev.call("eth_getBlockByNumber", json!([format!("{number:#x}"), true]));
        seen.push(pick(&block, &["hash", "parentHash", "stateRoot", "timestamp", "baseFeePerGas"]));
        let hash = &block["transactions"][0]["hash"];
        let transaction = dev.call("eth_getTransactionByHash", json!([hash]));
        seen.push(pick(&transaction, &["hash", "from", "to", "input", "blockHash", "r"]));
        let receipt = dev.call("eth_getTransactionReceipt", json!([hash]));
        seen.push(pick(&receipt, &["status", "gasUsed", "from", "contractAddress", "logsBloom"]));
    }
    let logs = dev.call("eth_getLogs", json!([{"fromBlock": "0x0", "address": LOGGER}]));
    let logs = logs.as_array().unwrap();
    assert_eq!(logs.len(), 2);
    seen.extend(logs.iter().map(|log| pick(log, &["blockHash", "transactionHash", "topics"])));
    seen.extend([ALICE, BOB, WHALE].map(|it| dev.call("eth_getBalance", json!([it, "latest"]))));
    seen
}

fn slot(dev: &Dev, block: &str) -> u64 {
    dev.number("eth_getStorageAt", json!([LOGGER, "0x0", block]))
}

fn height(dev: &Dev) -> u64 {
    dev.number("eth_blockNumber", json!([]))
}

fn head(dev: &Dev) -> Value {
    dev.call("eth_getBlockByNumber", json!(["latest", false]))
}

fn log(dev: &Dev) -> Value {
    dev.send(json!({"from": ALICE, "to": LOGGER}))
}

fn dumped(dev: &Dev) -> Value {
    let packed = hex::decode(dev.call("anvil_dumpState", json!([])).as_str().unwrap()).unwrap();
    serde_json::from_reader(flate2::read::GzDecoder::new(&packed[..])).unwrap()
}

/// The file of a chain of [`fill`], and what its clients have seen.
fn saved(options: &[&str]) -> (File, Vec<Value>) {
    let file = File::new();
    let dev = Dev::start(&[&["--state", &file.1], options].concat());
    fill(&dev);
    let seen = seen(&dev);
    dev.stop();
    (file, seen)
}

/// The items of a list in a file, in an order that does not depend on the writer.
fn sorted(list: &Value) -> Vec<String> {
    let mut items: Vec<_> = list.as_array().unwrap().iter().map(Value::to_string).collect();
    items.sort();
    items
}

/// The message of a start that must fail.
fn refusal(arguments: &[&str]) -> String {
    warpline_testkit::set_deadline();
    let mut command = Command::new(crate::program());
    let output = command.args(["dev", "-p", "0"]).args(arguments).output().unwrap();
    assert!(!output.status.success());
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn a_restart_continues_the_chain() {
    let (file, before) = saved(&[]);
    let dev = Dev::start(&["--state", &file.1]);
    assert_eq!(seen(&dev), before);
    let sent = dev.call("eth_getTransactionBySenderAndNonce", json!([ALICE, "0x1"]));
    assert_eq!(sent["blockNumber"], "0x2");
    let parent = head(&dev);
    assert_eq!(log(&dev)["blockNumber"], "0x7");
    let child = head(&dev);
    assert_eq!(child["parentHash"], parent["hash"]);
    dev.stop();
    let dev = Dev::start(&["--load-state", &file.1]);
    assert_eq!((head(&dev), slot(&dev, "latest")), (child, 7));
    assert!(dev.printed.contains("Block:      7\n"), "{}", dev.printed);
}

#[test]
fn the_clock_and_the_values_of_the_next_block_continue() {
    let file = File::new();
    let dev = Dev::start(&["--state", &file.1]);
    dev.call("anvil_setNextBlockBaseFeePerGas", json!(["0x1f40"]));
    dev.call("evm_mine", json!([5_000_000_000_u64]));
    dev.call("evm_setBlockGasLimit", json!(["0x1000000"]));
    dev.call("anvil_setCoinbase", json!([WHALE]));
    dev.stop();
    let dev = Dev::start(&["--state", &file.1]);
    dev.call("evm_increaseTime", json!([1000]));
    dev.call("evm_mine", json!([]));
    let head = head(&dev);
    let values = json!([head["baseFeePerGas"], head["gasLimit"], head["miner"]]);
    assert_eq!(values, json!(["0x1b58", "0x1000000", WHALE]));
    assert!(dev.time() >= 5_000_001_000);
}

#[test]
fn a_rollback_keeps_the_loaded_state_and_a_reset_forgets_it() {
    let (file, before) = saved(&[]);
    let dev = Dev::start(&["--load-state", &file.1]);
    log(&dev);
    dev.call("anvil_rollback", json!([1]));
    assert_eq!(seen(&dev), before);
    for (method, params) in [
        ("anvil_rollback", json!([1])),
        ("eth_getBalance", json!([ALICE, "0x5"])),
        ("debug_traceBlockByNumber", json!(["0x6"])),
    ] {
        assert!(dev.error(method, params).contains("block 6"), "{method}");
    }
    assert_eq!(seen(&dev), before);
    dev.call("anvil_reset", json!([]));
    assert_eq!((height(&dev), slot(&dev, "latest")), (0, 0));
    assert_eq!(dumped(&dev)["blocks"].as_array().unwrap().len(), 1);
    assert_eq!(log(&dev)["blockNumber"], "0x1");
}

#[test]
fn earlier_states_serve_calls_traces_and_rollbacks_and_stay_in_the_file() {
    let (file, before) = saved(&["--preserve-historical-states"]);
    let dev = Dev::start(&["--state", &file.1]);
    assert_eq!(seen(&dev), before);
    log(&dev);
    dev.stop();
    let dev = Dev::start(&["--load-state", &file.1]);
    assert_eq!(["0x0", "0x1", "0x5", "0x6", "0x7"].map(|block| slot(&dev, block)), [0, 1, 1, 6, 7]);
    let traces = dev.call("debug_traceBlockByNumber", json!(["0x1", {"tracer": "callTracer"}]));
    assert_eq!(traces[0]["result"]["calls"][0]["to"], REVERTER);
    let removed = dev.call("eth_getBlockByNumber", json!(["0x6", false]))["transactions"][0].take();
    dev.call("anvil_rollback", json!([3]));
    assert_eq!(dev.call("eth_getTransactionReceipt", json!([removed])), Value::Null);
    assert_eq!(slot(&dev, "latest"), 1);
    log(&dev);
    let proof = dev.call("eth_getProof", json!([LOGGER, ["0x0"], "latest"]));
    assert_eq!(proof["storageProof"][0]["value"], "0x5");
    assert_eq!(dumped(&dev)["blocks"].as_array().unwrap().len(), 6);
}

#[test]
fn a_snapshot_returns_to_the_chain_before_a_load() {
    let (source, dev) = (Dev::start(&[]), Dev::start(&[]));
    fill(&source);
    dev.call("anvil_setBalance", json!([REVERTER, "0x5"]));
    dev.call("anvil_setStorageAt", json!([LOGGER, "0x9", B256::with_last_byte(9)]));
    dev.call("evm_mine", json!([]));
    let own = head(&dev);
    for _ in 0..2 {
        let snapshot = dev.call("evm_snapshot", json!([]));
        dev.call("hardhat_loadState", json!([source.call("hardhat_dumpState", json!([false]))]));
        assert_eq!(seen(&dev), seen(&source));
        assert_eq!(dev.number("eth_getStorageAt", json!([LOGGER, "0x9", "latest"])), 9);
        log(&dev);
        assert_eq!(dev.call("evm_revert", json!([snapshot])), true);
        assert_eq!((head(&dev), slot(&dev, "latest")), (own.clone(), 0));
        assert_eq!(dev.number("eth_getBalance", json!([REVERTER, "latest"])), 5);
    }
    assert_eq!(log(&dev)["blockNumber"], "0x2");
}

#[test]
fn a_node_that_loads_its_own_dump_keeps_its_history_and_higher_nonces() {
    let dev = Dev::start(&[]);
    let hashes = fill(&dev);
    let (dump, before) = (dev.call("anvil_dumpState", json!([])), seen(&dev));
    log(&dev);
    dev.call("anvil_loadState", json!([dump]));
    assert_eq!(seen(&dev), before);
    assert_eq!(dev.number("eth_getTransactionCount", json!([ALICE, "latest"])), 5);
    let trace = dev.call("debug_traceTransaction", json!([hashes[0], {"tracer": "callTracer"}]));
    assert_eq!(trace["calls"][0]["to"], REVERTER);
    dev.call("anvil_rollback", json!([1]));
    assert_eq!(slot(&dev, "latest"), 1);
}

#[test]
fn a_filter_goes_on_after_a_load() {
    let (source, dev) = (Dev::start(&[]), Dev::start(&[]));
    fill(&source);
    let filter = dev.call("eth_newBlockFilter", json!([]));
    dev.call("anvil_loadState", json!([source.call("anvil_dumpState", json!([]))]));
    let block = log(&dev)["blockHash"].take();
    assert_eq!(dev.call("eth_getFilterChanges", json!([filter])), json!([block]));
}

#[test]
fn a_dump_has_emptied_accounts_but_no_reverted_ones() {
    let file = File::new();
    let dev = Dev::start(&["--state", &file.1]);
    dev.call("anvil_setBalance", json!([BOB, "0x0"]));
    let snapshot = dev.call("evm_snapshot", json!([]));
    dev.call("anvil_setBalance", json!([WHALE, "0x1"]));
    dev.call("evm_revert", json!([snapshot]));
    dev.stop();
    assert_eq!(file.json()["accounts"].get(WHALE), None);
    assert_eq!(Dev::start(&["--state", &file.1]).number("eth_getBalance", json!([BOB])), 0);
}

#[test]
fn a_fork_keeps_cleared_slots_and_its_blocks() {
    let (remote, file) = (Dev::start(&[]), File::new());
    remote.call("anvil_setCode", json!([LOGGER, "0x600060005500"]));
    for key in ["0x0", "0x1"] {
        remote.call("anvil_setStorageAt", json!([LOGGER, key, B256::from(U256::from(1000))]));
    }
    remote.call("anvil_mine", json!([3]));
    let url = format!("http://{}", remote.address);
    let start = || Dev::start(&["--fork-url", &url, "--no-storage-caching", "--state", &file.1]);
    let dev = start();
    log(&dev);
    let last = log(&dev);
    dev.stop();

    let dev = start();
    assert_eq!((height(&dev), slot(&dev, "latest"), slot(&dev, "0x3")), (5, 0, 1000));
    assert_eq!(dev.number("eth_getStorageAt", json!([LOGGER, "0x1", "latest"])), 1000);
    assert_eq!(dev.call("eth_getTransactionReceipt", json!([last["transactionHash"]])), last);
    log(&dev);
    dev.call("anvil_rollback", json!([1]));
    assert_eq!((height(&dev), slot(&dev, "latest")), (5, 0));
    dev.stop();

    // The other chain has overtaken the file.
    remote.call("anvil_mine", json!([7]));
    let dev = start();
    assert_eq!((height(&dev), slot(&dev, "latest")), (10, 0));
    assert_eq!(log(&dev)["blockNumber"], "0xb");
    dev.stop();
    assert_eq!(file.json()["transactions"].as_array().unwrap().len(), 3);
}

#[test]
fn a_fork_loads_the_state_of_its_own_block_and_blocks_after_a_gap() {
    let (remote, file) = (Dev::start(&[]), File::new());
    remote.call("anvil_mine", json!([3]));
    let url = format!("http://{}", remote.address);
    let start = |block: &str, options: &[&str]| {
        let fork = ["--fork-url", &url, "--fork-block-number", block, "--no-storage-caching"];
        Dev::start(&[&fork, options].concat())
    };
    let dev = start("3", &["--dump-state", &file.1, "--preserve-historical-states"]);
    let hashes = fill(&dev);
    dev.stop();

    let dev = start("3", &["--load-state", &file.1]);
    let trace = dev.call("debug_traceTransaction", json!([hashes[0], {"tracer": "callTracer"}]));
    assert_eq!(trace["calls"][0]["to"], REVERTER);
    dev.call("anvil_rollback", json!([HEIGHT]));
    assert_eq!(log(&dev)["logs"][0]["blockNumber"], "0x4");

    let dev = start("1", &["--load-state", &file.1]);
    let number = |it: &str| dev.call("eth_getBlockByNumber", json!([it, false]))["number"].clone();
    assert_eq!(json!(["0x1", "0x2", "0x4"].map(number)), json!(["0x1", null, "0x4"]));
    assert_eq!((slot(&dev, "0x4"), slot(&dev, "latest")), (4, 9));
}

#[test]
fn the_first_block_can_have_any_number() {
    let file = File::new();
    let numbered = Dev::start(&["--number", "1000", "--dump-state", &file.1]);
    let check = |dev: &Dev| {
        assert_eq!(dev.call("eth_getBlockByNumber", json!(["earliest", false]))["number"], "0x3e8");
        assert_eq!(dev.call("eth_getBlockByNumber", json!(["0x3e7", false])), Value::Null);
        assert_eq!(dev.call("eth_getLogs", json!([{"fromBlock": "0x0"}]))[0]["address"], LOGGER);
        dev.call("eth_feeHistory", json!(["0x10", "latest", [50]]));
        // The code reads the hash of block 999.
        dev.call("eth_call", json!([{"data": "0x6103e74000"}, "latest"]));
    };
    fill(&numbered);
    check(&numbered);
    numbered.stop();
    let loaded = Dev::start(&["--number", "7", "--load-state", &file.1]);
    assert_eq!(height(&loaded), 1000 + HEIGHT);
    check(&loaded);
    loaded.call("anvil_reset", json!([]));
    assert_eq!(height(&loaded), 7);
    let datadir = file.beside("data");
    assert!(
        refusal(&["--number", "5", "--datadir", datadir.to_str().unwrap()]).contains("block 0")
    );
}

#[test]
fn an_old_file_has_short_numbers_and_a_height_without_blocks() {
    let account = json!({"nonce": 1, "balance": "0x5", "code": "0x00", "storage": {"0x0": "0x7"}});
    let block =
        json!({"number": "0xd", "coinbase": WHALE, "timestamp": "0x64", "gas_limit": "0x1c9c380"});
    for (json, expected) in [
        (json!({"accounts": {LOGGER: account}}), 0),
        (json!({"accounts": {LOGGER: account}, "block": block, "best_block_number": "0xd"}), 13),
    ] {
        let dev = Dev::start(&["--load-state", &File::with(&json).1]);
        log(&dev);
        dev.call("anvil_rollback", json!([1]));
        assert_eq!((height(&dev), slot(&dev, "latest")), (expected, 7));
    }
}

#[test]
fn transactions_in_an_older_form_keep_their_hashes() {
    let (file, before) = saved(&[]);
    let mut json = file.json();
    for block in json["blocks"].as_array_mut().unwrap().iter_mut().skip(1) {
        let mut fields = block["transactions"][0]["transaction"].take();
        let fields = fields.as_object_mut().unwrap();
        let name = if fields.remove("type").unwrap() == "0x0" { "Legacy" } else { "EIP1559" };
        let gas = fields.remove("gas").unwrap();
        fields.insert("gasLimit".to_owned(), gas);
        block["transactions"][0] = json!({name: fields});
    }
    assert_eq!(seen(&Dev::start(&["--load-state", &File::with(&json).1])), before);
}

#[test]
fn the_file_keeps_what_the_node_cannot_use() {
    let mut old = saved(&[]).0.json();
    let mut side = old["blocks"][0].clone();
    side["header"]["extraData"] = json!("0x01");
    old["blocks"].as_array_mut().unwrap().push(side);
    old["blocks"][2]["transactions"][0]["transaction"]["type"] = json!("0x76");
    old["historical_states"] = json!([[B256::ZERO, {"another": "form"}]]);
    for pointer in ["", "/block", &format!("/accounts/{LOGGER}")] {
        old.pointer_mut(pointer).unwrap()["remark"] = json!([pointer]);
    }
    let file = File::with(&old);
    let dev = Dev::start(&["--state", &file.1]);
    assert!(dev.printed.contains("unknown types"), "{}", dev.printed);
    let block = |number: &str| dev.call("eth_getBlockByNumber", json!([number, false]));
    assert_eq!(block("0x0")["hash"], block("0x1")["parentHash"]);
    dev.stop();
    let mut new = file.json();
    assert_eq!(sorted(&new["blocks"].take()), sorted(&old["blocks"].take()));
    assert_eq!(new, old);
}

#[test]
fn a_head_with_the_hash_of_an_older_anvil_gets_children() {
    let mut json = saved(&[]).0.json();
    let header = json["blocks"][6]["header"].as_object_mut().unwrap();
    // Older versions encode the missing root as an empty string.
    for name in ["withdrawalsRoot", "parentBeaconBlockRoot", "requestsHash"] {
        header.remove(name).unwrap();
    }
    let header: alloy_consensus::Header = serde_json::from_value(header.clone().into()).unwrap();
    let mut rlp = alloy_rlp::encode(header);
    rlp.push(alloy_rlp::EMPTY_STRING_CODE);
    let length = u16::try_from(rlp.len() - 3).unwrap();
    rlp[1..3].copy_from_slice(&length.to_be_bytes());
    let hash = json!(alloy_primitives::keccak256(rlp));
    json["transactions"][5]["block_hash"] = hash.clone();
    let dev = Dev::start(&["--load-state", &File::with(&json).1]);
    assert_eq!(head(&dev)["transactions"].as_array().unwrap().len(), 1);
    log(&dev);
    assert_eq!(head(&dev)["parentHash"], hash);
}

#[test]
fn a_dump_has_the_accounts_of_the_genesis_file() {
    let storage = json!({B256::ZERO.to_string(): B256::with_last_byte(7)});
    let alloc = json!({LOGGER: {"balance": "0x1", "storage": storage}});
    let file =
        File::with(&json!({"config": {"chainId": 31337}, "gasLimit": "0x1c9c380", "alloc": alloc}));
    assert_eq!(dumped(&Dev::start(&["--init", &file.1]))["accounts"][LOGGER]["storage"], storage);
}

#[test]
fn a_damaged_file_stays_as_it_is() {
    let mut json = saved(&[]).0.json();
    json["blocks"][2]["header"]["number"] = json!("two");
    let file = File::with(&json);
    assert!(refusal(&["--state", &file.1]).contains("blocks[2]"));
    assert_eq!(file.json(), json);
    fs::write(&file.1, &json.to_string()[..1000]).unwrap();
    assert!(refusal(&["--state", &file.1]).contains("not valid JSON"));
}

#[test]
fn a_folder_gets_the_file_at_intervals() {
    let file = File::new();
    let folder = file.0.path().to_str().unwrap();
    let dev = Dev::start(&["--state", folder, "-s", "1"]);
    dev.call("evm_mine", json!([]));
    wait(|| Path::new(&file.1).exists() && file.json()["best_block_number"] == 1);
    drop(dev);
    assert_eq!(height(&Dev::start(&["--load-state", folder])), 1);
}

#[test]
fn a_link_and_the_permissions_stay() {
    let file = File::with(&json!({"accounts": {}}));
    fs::set_permissions(&file.1, fs::Permissions::from_mode(0o640)).unwrap();
    let link = file.beside("link.json");
    symlink("state.json", &link).unwrap();
    let dev = Dev::start(&["--state", link.to_str().unwrap()]);
    dev.call("evm_mine", json!([]));
    dev.stop();
    assert!(link.is_symlink());
    assert_eq!(file.json()["best_block_number"], 1);
    assert_eq!(fs::metadata(&file.1).unwrap().permissions().mode() & 0o777, 0o640);
    assert_eq!(fs::read_dir(file.0.path()).unwrap().count(), 2);
}

#[test]
fn a_file_that_cannot_be_written_fails_the_start_or_the_end() {
    let file = File::new();
    let link = file.beside("link.json");
    symlink("missing/state.json", &link).unwrap();
    assert!(refusal(&["--dump-state", link.to_str().unwrap()]).contains("cannot be saved"));

    let mut command = Command::new(crate::program());
    command.args(["dev", "-p", "0", "--dump-state", &file.1]);
    let mut child = Process::spawn(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
    let mut lines = std::io::BufRead::lines(child.take_stdout());
    assert!(lines.any(|line| line.unwrap().starts_with("Listening on")));
    file.0.close().unwrap();
    child.signal("TERM");
    let output = child.wait_with_output().unwrap();
    assert!(!output.status.success());
    assert!(String::from_utf8_lossy(&output.stderr).contains("the state is not saved"));
}

#[test]
#[ignore = "needs anvil"]
fn the_file_of_anvil_loses_nothing() {
    let file = File::new();
    let first = anvil(&["--state", &file.1, "--preserve-historical-states"], file.0.path());
    fill(&first);
    let before = seen(&first);
    first.stop();
    let old = file.json();

    let dev = Dev::start_as_anvil(&["--state", &file.1]);
    assert_eq!(seen(&dev), before);
    assert_eq!(["0x0", "0x1", "0x5"].map(|block| slot(&dev, block)), [0, 1, 1]);
    dev.stop();
    let new = file.json();
    for list in ["blocks", "transactions", "historical_states"] {
        assert_eq!(sorted(&new[list]), sorted(&old[list]), "{list}");
    }
    assert_eq!((&new["accounts"], &new["block"]), (&old["accounts"], &old["block"]));
    assert_eq!(seen(&anvil(&["--load-state", &file.1], file.0.path())), before);
}

#[test]
#[ignore = "needs anvil"]
fn anvil_gets_the_blocks_states_and_traces_that_it_would_have_made() {
    let (file, before) = saved(&["--preserve-historical-states"]);
    let loaded = anvil(&["--load-state", &file.1], file.0.path());
    assert_eq!(seen(&loaded), before);
    assert_eq!(["0x0", "0x1", "0x5"].map(|block| slot(&loaded, block)), [0, 1, 1]);
    assert_eq!(loaded.call("eth_call", json!([{"to": LOGGER}, "0x2"])), "0x");
    let own = anvil(&[], file.0.path());
    fill(&own);
    let infos = |dump: &Value| {
        let mined = dump["transactions"].as_array().unwrap().iter();
        sorted(&mined.map(|mined| json!([mined["info"], mined["receipt"]])).collect())
    };
    assert_eq!(infos(&file.json()), infos(&dumped(&own)));
}

#[test]
fn a_restart_does_not_load_the_file_over_a_stored_chain() {
    let file = File::with(&json!({"accounts": {WHALE: {"balance": "0x5"}}}));
    let datadir = file.beside("data");
    let arguments = ["--datadir", datadir.to_str().unwrap(), "--load-state", &file.1];
    let dev = Dev::start(&arguments);
    dev.send(json!({"from": ALICE, "to": WHALE, "value": "0x64"}));
    assert!(!dev.printed.contains("--datadir"), "{}", dev.printed);
    dev.stop();
    let dev = Dev::start(&[&arguments[..], &["--hardfork", "cancun"]].concat());
    assert_eq!(dev.number("eth_getBalance", json!([WHALE, "latest"])), 105);
    assert!(dev.printed.contains("does not load the state file"), "{}", dev.printed);
    assert!(dev.printed.contains("a new directory for --hardfork."), "{}", dev.printed);
}

#[test]
fn messages_name_the_options_that_a_loaded_chain_needs() {
    let file = File::new();
    let dev = Dev::start(&["--chain-id", "777", "--state", &file.1]);
    let hash = dev.send(json!({"from": ALICE, "to": BOB}))["transactionHash"].clone();
    dev.stop();
    let dev = Dev::start(&["--load-state", &file.1]);
    assert!(dev.printed.contains("Add --chain-id 777"), "{}", dev.printed);
    let error = dev.error("debug_traceTransaction", json!([hash]));
    assert!(error.contains("--preserve-historical-states"), "{error}");
}
