//! `warpline db snapshot` and `warpline init --snapshot`, with real processes.
#![cfg(unix)]

#[cfg(feature = "cluster")]
mod cluster;
#[cfg(feature = "peg")]
mod peg;

use std::{
    fs,
    io::Write as _,
    path::Path,
    process::{Command, Stdio},
};

use alloy_primitives::{B256, U64};
use serde_json::{Value, json};
use tempfile::TempDir;
use warpline_testkit::{
    Service, files_in,
    harness::{Process, Request, wait_until},
    sample, wait_for,
};

use crate::{
    stderr, stdout,
    upgrade_node::{read_json, run},
};

/// A snapshot of this block lacks the blocks 1 to 43.
const BLOCK: u64 = 300;

/// A running node, whose log is `NAME.log`.
struct Node {
    process: Service,
    address: String,
}

impl Node {
    fn start(folder: &Path, name: &str, options: &str) -> Self {
        let http = "--http --http.port 0 --http.api all";
        let line = format!("exec \"$0\" node --datadir {name} {http} {options} 2>{name}.log");
        let mut command = Command::new("sh");
        command.current_dir(folder).arg("-c").arg(line).arg(crate::program());
        let mut process = Service::start(&mut command).unwrap();
        Self { address: process.announced("http:").replace("http://", ""), process }
    }

    fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    fn answer(&self, method: &str, params: &Value) -> Value {
        Request::rpc(method, params).send(&self.address).json()
    }

    fn call(&self, method: &str, params: &Value) -> Value {
        let answer = self.answer(method, params);
        answer.get("result").unwrap_or_else(|| panic!("{method}: {answer}")).clone()
    }

    fn head(&self) -> u64 {
        serde_json::from_value::<U64>(self.call("eth_blockNumber", &json!([]))).unwrap().to()
    }

    /// Waits for a block, and returns its hash.
    fn hash(&self, number: u64) -> String {
        let block = || self.call("eth_getBlockByNumber", &json!([U64::from(number), false]));
        wait_for("a block", || block()["hash"].as_str().map(str::to_owned))
    }
}

fn wait_for_log(folder: &Path, name: &str, text: &str) {
    let log = || fs::read_to_string(folder.join(format!("{name}.log"))).unwrap();
    wait_until(text, || log().contains(text));
}

fn output(folder: &Path, line: &str) -> String {
    stdout(&run(folder, line).success())
}

#[track_caller]
fn assert_refused(folder: &Path, line: &str, reason: &str) {
    let error = stderr(&run(folder, line).code(2));
    assert!(error.contains(reason), "{line}: {error}");
}

/// Allows many blocks in a second.
fn allow_equal_timestamps(folder: &Path) {
    let mut genesis = read_json(&folder.join("genesis.json"));
    genesis["config"]["equalTimestamps"] = true.into();
    fs::write(folder.join("genesis.json"), genesis.to_string()).unwrap();
}

/// A folder whose database `old` has a short chain with contracts and logs. `next.hex` continues it.
fn short_chain() -> TempDir {
    let folder = sample("420feae/node");
    allow_equal_timestamps(folder.path());
    output(folder.path(), "init genesis.json --datadir old");
    output(folder.path(), "import chain.rlp --datadir old");
    folder
}

/// Sends the transaction in `next.hex`, and returns its receipt.
fn send_next(folder: &Path, node: &Node) -> Value {
    let signed = fs::read_to_string(folder.join("next.hex")).unwrap();
    let hash = node.call("eth_sendRawTransaction", &json!([signed]));
    let receipt = || node.call("eth_getTransactionReceipt", &json!([hash]));
    let receipt = wait_for("the receipt", || Some(receipt()).filter(Value::is_object));
    assert_eq!(receipt["logs"].as_array().unwrap().len(), 1, "{receipt}");
    receipt
}

fn init_line(datadir: &str, file: &str, hash: &str) -> String {
    format!("init genesis.json --datadir {datadir} --snapshot {file} --block-hash {hash}")
}

fn assert_history_is_missing(node: &Node, sender: &Value) {
    for (method, params) in [
        ("eth_getBlockByNumber", json!(["0x1", false])),
        ("eth_getBlockReceipts", json!(["0x2b"])),
        ("eth_getLogs", json!([{ "fromBlock": "earliest" }])),
        ("eth_getLogs", json!([{ "fromBlock": "0x2b", "address": sender }])),
        ("eth_getBalance", json!([sender, U64::from(BLOCK - 1)])),
        ("eth_feeHistory", json!(["0x1", "0x5", []])),
        ("eth_getTransactionBySenderAndNonce", json!([sender, "0x0"])),
        ("debug_getRawBlock", json!(["0x1"])),
        ("trace_filter", json!([{ "fromBlock": "0x0", "fromAddress": [sender] }])),
        ("ots_searchTransactionsBefore", json!([sender, 0, 25])),
        ("ots_searchTransactionsAfter", json!([sender, 0, 25])),
    ] {
        let answer = node.answer(method, &params);
        assert_eq!(answer["error"]["code"], 4444, "{method}: {answer}");
    }
    assert_eq!(node.call("eth_capabilities", &json!([]))["logs"]["oldestBlock"], "0x2c");
    assert_eq!(
        node.call("eth_feeHistory", &json!(["0x400", "0x12c", [50]]))["oldestBlock"],
        "0x2c"
    );
}

#[test]
fn a_node_from_a_snapshot_follows_makes_blocks_and_admits_what_it_lacks() {
    let folder = short_chain();
    let folder = folder.path();
    let old = Node::start(folder, "old", "--mine 5ms");
    let hash = old.hash(BLOCK);
    assert!(output(folder, "db snapshot running --block 300 --datadir old").contains(&hash));
    assert_refused(folder, "db snapshot future --block 99999999 --datadir old", "is not known");
    old.process.stop();
    output(folder, "db snapshot stopped --block 300 --datadir old");
    assert!(output(folder, &init_line("new", "running", &hash)).contains("verified block 300"));

    let old = Node::start(folder, "old", "--mine auto");
    let receipt = send_next(folder, &old);
    let new = Node::start(folder, "new", &format!("--chain genesis.json --follow {}", old.url()));
    let head = old.head();
    assert_eq!(new.hash(head), old.hash(head));
    // Returns the hash of the 256th block before that of the call.
    let block_hash = json!({ "input": "0x61010043034060005260206000f3" });
    for (method, params) in [
        ("eth_getBlockByNumber", json!(["earliest", false])),
        ("eth_getBlockByNumber", json!(["0x2c", true])),
        ("eth_getLogs", json!([{ "fromBlock": "0x2c" }])),
        ("eth_getProof", json!([receipt["to"], [B256::ZERO], "0x12c"])),
        ("eth_call", json!([block_hash, "0x12c"])),
        ("eth_config", json!([])),
    ] {
        assert_eq!(new.call(method, &params), old.call(method, &params), "{method}");
    }
    assert_history_is_missing(&new, &receipt["from"]);
    let late = Node::start(folder, "late", &format!("--chain genesis.json --follow {}", new.url()));
    wait_for_log(folder, "late", "has started from a snapshot");
    // A follower that has caught up leaves its quarantine, and can then make blocks.
    wait_until("the end of the quarantine", || !folder.join("new/restored").exists());
    drop((late, new, old));

    let new = Node::start(folder, "new", "--mine 100ms");
    let old = Node::start(folder, "old", &format!("--follow {}", new.url()));
    assert_eq!(old.hash(head + 1), new.hash(head + 1));
    assert!(output(folder, "db backup backup --datadir new").contains("blocks 0 and 44 to"));
    drop((new, old));
    output(folder, "db restore backup --datadir restored");
    output(folder, "db snapshot again --block 300 --datadir restored");
    let read = |name: &str| fs::read(folder.join(name)).unwrap();
    assert!(read("running") == read("stopped") && read("running") == read("again"));
    output(folder, "db check --datadir new");
    output(folder, "export later.rlp --first 44 --datadir new");
    assert_refused(folder, "export all.rlp --datadir new", "only --first 44 or later");
    assert_refused(folder, "import chain.rlp --datadir new", "has started from a snapshot");
    assert_refused(folder, "db snapshot early --block 299 --datadir new", "is pruned");
    // Earlier releases read no schema after 3.
    assert!(output(folder, "db export meta --datadir new").contains("\"0x00000009\""));
}

#[test]
fn a_refused_or_killed_start_leaves_no_database() {
    let folder = short_chain();
    let folder = folder.path();
    let printed = output(folder, "db snapshot good --datadir old");
    let hash = printed.split(' ').find(|word| word.starts_with("0x")).unwrap();
    let good = fs::read(folder.join("good")).unwrap();
    let mut falsified = good.clone();
    falsified[good.len() - 6] ^= 1;
    let mut other = read_json(&folder.join("genesis.json"));
    other["config"]["chainId"] = 5.into();
    fs::write(folder.join("other.json"), other.to_string()).unwrap();
    fs::write(folder.join("falsified"), falsified).unwrap();
    fs::write(folder.join("cut"), &good[..good.len() / 2]).unwrap();

    let before = files_in(folder).unwrap();
    for (line, reason) in [
        (init_line("new", "falsified", hash), "damaged or falsified"),
        (init_line("new", "cut", hash), "cut off"),
        (init_line("new", "chain.rlp", hash), "no file from `warpline db snapshot`"),
        (init_line("new", "absent", hash), "absent"),
        (init_line("new", "good", &B256::ZERO.to_string()), "--block-hash is 0x00"),
        (init_line("new", "good", hash).replace("genesis.json", "other.json"), "another chain"),
        (init_line("new", "good", hash).replace("genesis.json ", ""), "name the genesis file"),
        (init_line("old", "good", hash), "not empty"),
        ("init genesis.json --datadir new --snapshot good".into(), "a node that you trust"),
        (format!("init genesis.json --datadir new --block-hash {hash}"), "--snapshot"),
        ("db snapshot good.gz --datadir old".into(), "not compressed"),
        ("db snapshot old/warpline.redb --datadir old".into(), "is an input"),
    ] {
        assert_refused(folder, &line, reason);
        assert!(files_in(folder).unwrap() == before, "{line} changes files");
    }
    assert_refused(folder, "db snapshot good --block 0 --datadir old", "needs no snapshot");
    assert!(fs::read(folder.join("good")).unwrap() == good);

    let mut command = Command::new(crate::program());
    command.current_dir(folder).args(init_line("new", "-", hash).split(' '));
    let killed = Process::spawn(command.stdin(Stdio::piped()));
    killed.stdin.as_ref().unwrap().write_all(&good[..good.len() - 1]).unwrap();
    let unfinished = folder.join(".new.warpline-unfinished/warpline.redb");
    wait_until("the unfinished database", || unfinished.exists());
    drop(killed);
    assert_refused(folder, "db check --datadir new", "no database");
    output(folder, &init_line("new", "good", hash));
    assert!(!unfinished.exists());
    let tables = |datadir| {
        let tables = "headers bodies senders receipts transactions logs accounts slots nodes";
        output(folder, &format!("db export {tables} --datadir {datadir}"))
    };
    assert!(tables("new") == tables("old"));
}

#[test]
fn a_start_from_a_snapshot_does_not_guess_the_system_calls() {
    let folder = short_chain();
    let folder = folder.path();
    output(folder, "db snapshot --datadir old chain.snapshot");
    let mut genesis = read_json(&folder.join("genesis.json"));
    let stores_gas = json!({"balance": "0x0", "code": "0x5a5f55"});
    genesis["alloc"]["0x000064d678505ad48f8ccb093bc65613800e8282"] = stores_gas;
    fs::write(folder.join("genesis.json"), genesis.to_string()).unwrap();
    let line = init_line("new", "chain.snapshot", &B256::ZERO.to_string());
    assert_refused(folder, &line, "error: genesis.json: the chain has its own system contracts");
}
