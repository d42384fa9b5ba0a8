//! A sequencer and its followers over time: restarts, damage, expiry, and a way back.
#![cfg(all(unix, feature = "rpc"))]

#[cfg(target_os = "linux")]
mod full_disk;
mod policy;
mod quarantine;
mod replicas;

use std::{fs, os::unix::fs::MetadataExt as _, path::Path, process::Command};

use alloy_primitives::{Address, B256, U64};
use serde_json::{Value, json};
use tempfile::TempDir;
use warpline_testkit::{
    files_in, free_port,
    harness::{Process, retry},
};
use warpline_workloads::{Call, Key, LoadKind, Payload, Terms};

use crate::{
    ready::Watched,
    stderr, stdout,
    upgrade_node::{read_json, release, result, run},
};

/// A folder with a genesis file, and a data directory for each node.
struct World(TempDir);

fn payer() -> Key {
    Key::new(B256::with_last_byte(1))
}

fn payment(nonce: u64) -> Payload {
    let terms = Terms { chain_id: 7, max_fee: 10_000_000_000 };
    LoadKind::Ether.transfer(terms, &payer(), nonce, Address::repeat_byte(7))
}

impl World {
    fn new() -> Self {
        let config = json!({"chainId": 7, "terminalTotalDifficulty": 0, "shanghaiTime": 0, "equalTimestamps": true});
        let alloc = json!({payer().address.to_string(): {"balance": "0xffffffffffffffffff"}});
        let world = Self(tempfile::tempdir().unwrap());
        let genesis = json!({"config": config, "gasLimit": "0x1c9c380", "alloc": alloc});
        fs::write(world.path().join("genesis.json"), genesis.to_string()).unwrap();
        world
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// Sets a member of `config` in the genesis file.
    fn set_config(&self, name: &str, value: Value) {
        let path = self.path().join("genesis.json");
        let mut genesis = read_json(&path);
        genesis["config"][name] = value;
        fs::write(path, genesis.to_string()).unwrap();
    }

    fn start(&self, name: &str, options: &str) -> Watched {
        let chain = format!("--chain={}", self.path().join("genesis.json").display());
        Watched::start(
            &self.path().join(name),
            &options.split_whitespace().chain([&*chain]).collect::<Vec<_>>(),
        )
    }

    /// The first file of a node's block log.
    fn log_of(&self, name: &str) -> std::path::PathBuf {
        let files = files_in(&self.path().join(name).join("consensus")).unwrap();
        files.into_keys().next().unwrap()
    }

    /// Flips a bit in the logged block of this payment.
    fn damage_log(&self, name: &str, nonce: u64) {
        let mut bytes = fs::read(self.log_of(name)).unwrap();
        let raw = payment(nonce).raw;
        let start = bytes.windows(raw.len()).position(|window| *window == raw[..]).unwrap();
        bytes[start] ^= 1;
        fs::write(self.log_of(name), bytes).unwrap();
    }

    /// Flips a bit in the middle of the first segment file with blocks.
    fn damage(&self, name: &str) {
        let path = self.path().join(name).join(FIRST_SEGMENT);
        let mut bytes = fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(path, bytes).unwrap();
    }

    #[track_caller]
    fn refuses(&self, line: &str, reason: &str) {
        let error = stderr(&run(self.path(), line).code(2));
        assert!(error.contains(reason), "{line}: {error}");
    }
}

const FIRST_SEGMENT: &str = "warpline.db/blocks/0000000000000000.seg";

impl Watched {
    fn url(&self) -> String {
        format!("http://{}", self.node.http)
    }

    fn send(&self, nonce: u64) -> Value {
        self.node.call("eth_sendRawTransaction", &json!([payment(nonce).raw]))
    }

    fn pay(&self, nonce: u64) -> Value {
        let answer =
            self.node.call("eth_sendRawTransactionSync", &json!([payment(nonce).raw, 30_000]));
        assert_eq!(answer["result"]["status"], "0x1", "{answer}");
        answer["result"].clone()
    }

    fn receipt(&self, nonce: u64) -> Value {
        result(&self.node, "eth_getTransactionReceipt", &json!([payment(nonce).hash]))
    }

    fn await_block(&self, number: u64) {
        result(&self.node, "eth_getBlockByNumber", &json!([U64::from(number), false]));
    }
}

#[test]
fn a_payroll_survives_a_killed_sequencer() {
    let world = World::new();
    let sequencer = world.start("primary", "--mine 60m");
    (0..500)
        .for_each(|nonce| assert_eq!(sequencer.send(nonce)["result"], json!(payment(nonce).hash)));
    drop(sequencer);
    drop(world.start("primary", "--mine 60m --txpool.max-count 10"));
    world.start("primary", "--mine auto").receipt(499);
    let limited = world.start("primary", "--mine 60m --txpool.max-account-slots 1");
    assert!(limited.send(500)["result"].is_string());
    assert!(limited.send(501).to_string().contains("account limit exceeded"));
}

#[test]
fn a_follower_turns_to_another_upstream_node_and_keeps_its_final_blocks() {
    let (world, port) = (World::new(), free_port());
    let making = format!("--mine auto --http.port {port}");
    let sequencer = world.start("primary", &making);
    let relay = world.start("relay", &format!("--follow {}", sequencer.url()));
    let following = format!("--follow {} --follow {}", sequencer.url(), relay.url());
    let follower = world.start("follower", &following);
    follower.pay(0);
    drop(relay);
    let receipt = follower.pay(1);
    drop((sequencer, follower));

    world.refuses(
        "db rewind 1 --datadir primary",
        "would remove blocks 2 to 2 with 1 readable transaction",
    );
    world.refuses("db rewind --yes --datadir primary", "no block would be removed");
    run(world.path(), "db rewind 1 --yes --datadir primary").success();
    let other = Address::repeat_byte(9);
    let sequencer =
        world.start("primary", &format!("--mine 100ms --beneficiary {other} --http.port {port}"));
    sequencer.await_block(3);
    let follower = world.start("follower", &following);
    follower.await_syncing("the finalized block 2");
    assert_eq!(follower.receipt(1), receipt);

    // Neither the longer nor the shorter branch wins by itself.
    drop(follower);
    let shorter = world.start("follower", &format!("--mine auto --peer {}", sequencer.url()));
    shorter.await_syncing("warpline db rewind 1`");
    assert_eq!(shorter.receipt(1), receipt);
    drop(sequencer);
    world
        .start("primary", &format!("--mine auto --peer {}", shorter.url()))
        .await_syncing("warpline db rewind 1`");
}

#[test]
fn blocks_from_the_future_are_not_followed_and_can_be_removed() {
    let world = World::new();
    let mut genesis = read_json(&world.path().join("genesis.json"));
    genesis["timestamp"] = json!("0xffffffff");
    fs::write(world.path().join("genesis.json"), genesis.to_string()).unwrap();
    // A program can choose any timestamp, and a child can have that of its parent.
    let source = warpline_node::ChainSource::Json(genesis.to_string().into());
    let (data, block) = (world.path().join("primary"), source.genesis_block().unwrap());
    let database = warpline_storage::Database::create(&data, &block, Default::default()).unwrap();
    let mut chain =
        warpline_node::Chain::in_database(database, Default::default(), Default::default())
            .unwrap();
    let (timestamp, gas_limit) = (block.header.timestamp, block.header.gas_limit);
    let attributes = warpline_node::BlockAttributes { timestamp, gas_limit, ..Default::default() };
    chain.build(attributes, Vec::new(), Default::default()).unwrap();
    drop(chain);

    let sequencer = world.start("primary", "--mine 10ms");
    sequencer.await_state(503, "warpline db rewind", false);
    let follower = world.start("follower", &format!("--follow {}", sequencer.url()));
    assert_eq!(follower.await_syncing("s ahead of this node's clock")["currentBlock"], "0x0");
    drop(sequencer);
    let printed = stdout(&run(world.path(), "db rewind --yes --datadir primary").success());
    assert!(printed.contains("removed blocks 1 to 1 "), "{printed}");
}

#[test]
fn a_damaged_sequencer_leaves_service_and_heals_from_its_follower() {
    let world = World::new();
    let sequencer = world.start("primary", "--mine auto");
    let follower = world.start("follower", &format!("--follow {}", sequencer.url()));
    let receipts: Vec<_> = (0..5).map(|nonce| follower.pay(nonce)).collect();
    let heals = |options: &str| {
        let sequencer =
            world.start("primary", &format!("--mine auto --peer {} {options}", follower.url()));
        sequencer.await_ready();
        assert_eq!((0..5).map(|nonce| sequencer.receipt(nonce)).collect::<Vec<_>>(), receipts);
        drop(sequencer);
        run(world.path(), "db check --datadir primary").success();
    };
    drop(sequencer);
    // Only the log has the blocks.
    world.damage_log("primary", 2);
    for command in ["node --mine auto", "db backup backup"] {
        world.refuses(
            &format!("{command} --datadir primary"),
            "the confirmed blocks 3 to 5 are lost",
        );
    }
    heals("");

    world.damage("primary");
    let sequencer = world.start("primary", "--mine auto");
    world.refuses("db backup backup --datadir primary", FIRST_SEGMENT);
    let answer = sequencer.node.call("eth_getTransactionReceipt", &json!([payment(2).hash]));
    assert!(answer["error"].is_object(), "{answer}");
    retry(|| {
        Some(sequencer.readiness())
            .filter(|it| it.body.contains(FIRST_SEGMENT))
            .ok_or("ready".into())
    });
    drop(sequencer);
    world.refuses(
        "node --mine auto --chain genesis.json --db.heal --datadir primary",
        "needs another node",
    );
    heals("--db.heal");
}

#[test]
fn a_sequencer_whose_log_is_cut_or_gone_replaces_no_block() {
    let world = World::new();
    for (name, lost) in
        [("cut", "blocks 3 to 3"), ("gone", "blocks 1 to 3"), ("copy", "blocks 1 to 3")]
    {
        let sequencer = world.start(name, "--mine auto");
        sequencer.pay(0);
        sequencer.pay(1);
        let log = fs::File::options().write(true).open(world.log_of(name)).unwrap();
        let length = log.metadata().unwrap().len();
        sequencer.pay(2);
        drop(sequencer);
        match name {
            "cut" => log.set_len(length).unwrap(),
            "gone" => fs::remove_dir_all(world.path().join(name).join("consensus")).unwrap(),
            _ => {
                let whole = world.path().join("whole");
                fs::rename(world.path().join(name), &whole).unwrap();
                fs::create_dir(world.path().join(name)).unwrap();
                for part in ["warpline.db", "warpline.redb"] {
                    fs::rename(whole.join(part), world.path().join(name).join(part)).unwrap();
                }
            }
        }
        for command in ["db backup backup", "node --mine auto", "node --mine auto"] {
            world.refuses(&format!("{command} --datadir {name}"), &format!("{lost} are lost"));
        }
    }
}

#[test]
fn a_damaged_sequencer_takes_the_blocks_that_no_follower_has_from_its_log() {
    let world = World::new();
    let sequencer = world.start("primary", "--mine auto");
    let follower = world.start("follower", &format!("--follow {}", sequencer.url()));
    follower.pay(0);
    drop(follower);
    let receipts = [1, 2].map(|nonce| sequencer.pay(nonce));
    drop(sequencer);
    world.damage_log("primary", 0);
    fs::write(world.path().join("primary/warpline.db/tree/current"), "damaged").unwrap();
    let behind = world.start("follower", "");
    let healed = world.start("primary", &format!("--mine auto --db.heal --peer {}", behind.url()));
    healed.await_ready();
    assert_eq!([1, 2].map(|nonce| healed.receipt(nonce)), receipts);
}

#[test]
fn healing_takes_only_the_own_chain_and_keeps_the_mempool() {
    let world = World::new();
    let sequencer = world.start("primary", "--mine auto");
    let receipts: Vec<_> = (0..5).map(|nonce| sequencer.pay(nonce)).collect();
    assert!(sequencer.send(6)["result"].is_string());
    drop(sequencer);
    run(world.path(), "db check --datadir primary").success();
    let other =
        world.start("other", &format!("--mine 100ms --beneficiary {}", Address::repeat_byte(9)));
    let empty = world.start("empty", "");
    other.await_block(6);
    let heal = |peer: &Watched| format!("--mine auto --db.heal --peer {}", peer.url());
    let refuses = |peer, reason| {
        world
            .refuses(&format!("node --chain genesis.json --datadir primary {}", heal(peer)), reason)
    };

    fs::write(world.path().join("primary/warpline.db/tree/current"), "damaged").unwrap();
    refuses(&other, "its block 5 is not that of this node");
    let sequencer = world.start("primary", &heal(&empty));
    sequencer.await_ready();
    assert_eq!(sequencer.receipt(4), receipts[4]);
    sequencer.pay(5);
    sequencer.receipt(6);
    drop(sequencer);

    run(world.path(), "db check --datadir primary").success();
    fs::remove_dir_all(world.path().join("primary/warpline.db.damaged")).unwrap();
    fs::remove_file(world.path().join("primary").join(FIRST_SEGMENT)).unwrap();
    fs::remove_dir_all(world.path().join("primary/consensus")).unwrap();
    refuses(&empty, "it lacks the blocks 1 to 6");
    world.start("primary", &format!("{} --db.give-up-after 0", heal(&empty))).await_ready();
}

#[test]
fn an_evicted_transaction_does_not_return_after_a_kill() {
    let world = World::new();
    let sequencer = world.start("primary", "--mine 10ms --txpool.lifetime 1s");
    assert!(sequencer.send(1)["result"].is_string());
    let is_known = |node: &Watched| {
        node.node.call("eth_getTransactionByHash", &json!([payment(1).hash]))["result"].is_object()
    };
    retry(|| (!is_known(&sequencer)).then_some(()).ok_or("it still waits".into()));
    sequencer.pay(0);
    drop(sequencer);
    assert!(!is_known(&world.start("primary", "--mine 60m")));
}

#[test]
fn expired_data_gets_an_error_and_backups_share_their_files() {
    let world = World::new();
    let sequencer = world.start("primary", "--mine 1ms");
    let old = sequencer.pay(0);
    sequencer.await_block(
        serde_json::from_value::<U64>(old["blockNumber"].clone()).unwrap().to::<u64>() + 1000,
    );
    run(world.path(), "db backup first --datadir primary").success();
    let new = sequencer.pay(1);
    run(world.path(), "db backup second --base first --datadir primary").success();
    drop(sequencer);
    assert_eq!(fs::metadata(world.path().join("second").join(FIRST_SEGMENT)).unwrap().nlink(), 2);
    fs::remove_dir_all(world.path().join("first")).unwrap();
    run(world.path(), "db restore second --datadir window").success();
    let search = |node: &Watched, blocks: [&Value; 2]| {
        let filter = json!([{"fromBlock": blocks[0], "toBlock": blocks[1], "fromAddress": [payer().address]}]);
        let answer = node.node.call("trace_filter", &filter);
        answer["result"].as_array().unwrap_or_else(|| panic!("{answer}")).len()
    };
    let archive = world.start("window", "--http.api all");
    assert_eq!(archive.receipt(1), new);
    let head = result(&archive.node, "eth_blockNumber", &json!([]));
    assert_eq!(search(&archive, [&json!("0x1"), &head]), 2);
    drop(archive);
    world.damage("second");
    world.refuses("db restore second --datadir other", FIRST_SEGMENT);

    let size =
        || files_in(&world.path().join("window")).unwrap().values().map(Vec::len).sum::<usize>();
    run(world.path(), "export all.rlp --datadir window").success();
    run(world.path(), "export early.rlp --last 2 --datadir window").success();
    let before = size();
    run(world.path(), "db prune --history 64 --datadir window").success();
    assert!(size() < before && !world.path().join("window").join(FIRST_SEGMENT).exists());
    run(world.path(), "import all.rlp --history 64 --datadir window").success();
    world.refuses("import early.rlp --history 64 --datadir window", "have expired");
    release(world.path(), "window");
    let window = world.start("window", "--mine 60m --history 64 --http.api all");
    let (hash, block, number) = (&old["transactionHash"], &old["blockHash"], &old["blockNumber"]);
    for (method, params) in [
        ("eth_getTransactionReceipt", json!([hash])),
        ("eth_getTransactionByHash", json!([hash])),
        ("debug_traceTransaction", json!([hash])),
        ("trace_transaction", json!([hash])),
        ("eth_getBlockByHash", json!([block, false])),
        ("eth_getBlockByNumber", json!([number, false])),
        ("eth_getBlockReceipts", json!([number])),
        ("eth_getBalance", json!([Address::ZERO, number])),
        ("eth_getLogs", json!([{"fromBlock": "0x0"}])),
        ("eth_getLogs", json!([{"blockHash": block}])),
    ] {
        assert_eq!(window.node.call(method, &params)["error"]["code"], 4444, "{method}");
    }
    let waiting = window.node.call("eth_getTransactionReceipt", &json!([window.send(2)["result"]]));
    assert_eq!(waiting.get("result"), Some(&Value::Null), "{waiting}");
    drop(window);
    // The index of addresses has a run that starts with expired blocks.
    let window = world.start("window", "--mine auto --history 64 --http.api all");
    assert_eq!(search(&window, [&window.receipt(2)["blockNumber"]; 2]), 1);
    let page =
        result(&window.node, "ots_searchTransactionsBefore", &json!([payer().address, 0, 25]));
    assert_eq!(
        (&page["txs"][0]["hash"], &page["lastPage"]),
        (&json!(payment(2).hash), &json!(false))
    );
}

#[test]
#[ignore = "needs faketime"]
fn a_sequencer_waits_while_its_clock_is_ahead_of_its_peer() {
    let (world, port) = (World::new(), free_port());
    // With `faketime` as its parent, the node would outlive the test.
    let library = Command::new("faketime")
        .args(["-m", "-f", "-1d", "printenv", "LD_PRELOAD"])
        .output()
        .unwrap();
    let late = Process::spawn(
        Command::new(env!("CARGO_BIN_EXE_warpline"))
            .args(
                format!("node --chain genesis.json --datadir late --http --http.port {port}")
                    .split(' '),
            )
            .env("LD_PRELOAD", str::from_utf8(&library.stdout).unwrap().trim())
            .envs([("FAKETIME", "-1d"), ("DONT_FAKE_MONOTONIC", "1")])
            .current_dir(world.path()),
    );
    let sequencer = world.start("primary", &format!("--mine 10ms --peer http://127.0.0.1:{port}"));
    assert_eq!(sequencer.await_syncing("its clock is behind")["currentBlock"], "0x0");
    drop(late);
    let _corrected = world.start("late", &format!("--http.port {port}"));
    sequencer.await_block(1);
}

#[test]
fn the_outer_frame_of_a_trace_has_no_intrinsic_gas() {
    let world = World::new();
    let sequencer = world.start("primary", "--mine auto --http.api all");
    let terms = Terms { chain_id: 7, max_fee: 10_000_000_000 };
    // The precompile SHA-256 takes 60 gas for an empty input.
    let call = Call { gas_limit: 30_000, ..LoadKind::Ether.call(Address::with_last_byte(2)) };
    let Payload { raw, hash } = terms.sign(&payer(), 0, call);
    let ask = |method: &str, params: Value| result(&sequencer.node, method, &params);
    let block = ask("eth_sendRawTransactionSync", json!([raw, 30_000]))["blockNumber"].take();
    let gas = |frames: &Value| json!([frames[0]["action"]["gas"], frames[0]["result"]["gasUsed"]]);
    let request = json!({"to": Address::with_last_byte(2), "gas": U64::from(30_000)});
    for frames in [
        ask("trace_block", json!([block])),
        ask("trace_transaction", json!([hash])),
        json!([ask("trace_get", json!([hash, []]))]),
        ask("trace_filter", json!([{"fromBlock": block}])),
        ask("trace_replayTransaction", json!([hash, ["trace"]]))["trace"].take(),
        ask("trace_replayBlockTransactions", json!([block, ["trace"]]))[0]["trace"].take(),
        ask("trace_call", json!([request, ["trace"], "latest"]))["trace"].take(),
    ] {
        assert_eq!(gas(&frames), json!([U64::from(9_000), U64::from(60)]), "{frames}");
    }
    let of_geth = ask("debug_traceTransaction", json!([hash, {"tracer": "flatCallTracer"}]));
    assert_eq!(gas(&of_geth), json!([U64::from(30_000), U64::from(21_060)]));
}
