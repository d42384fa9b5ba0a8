//! `init`, `import`, `export`, `db` and `node`.

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use alloy_consensus::{Signed, TxEip1559};
use alloy_primitives::{Address, Signature, TxKind, U256, keccak256};
use serde_json::json;
use tempfile::TempDir;
use warpline_chain::new_genesis::{self, GAS_LIMIT, PRESENT_FORK};
use warpline_engine::{Budget, EngineConfig};
use warpline_node::{BlockAttributes, Chain, ChainOptions, ChainSource, encode_block};
use warpline_storage::Database;
use warpline_testkit::{Key, harness::Process};

#[cfg(feature = "rpc")]
use crate::replay_json;
use crate::{node::Node, stderr, stdout, warpline};

/// The directory with a chain from Homestead to the second blob parameter fork.
pub(crate) fn rpc_compat() -> PathBuf {
    warpline_testkit::shared_data("rpc-compat")
}

/// The number of the last block of [`generated`].
pub(crate) const HEAD: u64 = 12;

/// A directory with a small chain of the present fork, in `genesis.json` and `chain.rlp`.
///
/// The transactions carry 48 KiB that cannot be compressed, so that tests can fill a disk or a pipe.
pub(crate) fn generated() -> TempDir {
    warpline_testkit::set_deadline();
    let (key, contract) = (Key::new(1), Address::repeat_byte(0xcc));
    let mut alloc = new_genesis::contracts([]);
    alloc.insert(key.address.to_string(), json!({ "balance": "0xffffffffffffffff" }));
    // Stores the number of the block, and emits a log.
    alloc.insert(contract.to_string(), json!({ "balance": "0x0", "code": "0x435f555f5fa0" }));
    let config = new_genesis::config(1337, PRESENT_FORK);
    let genesis = new_genesis::file(config, GAS_LIMIT, 7, alloc).to_string();
    let first = ChainSource::Json(genesis.clone().into_bytes()).genesis_block().unwrap();
    let (database, engine) = (Database::in_memory(&first).unwrap(), EngineConfig::with_threads(1));
    let mut chain = Chain::in_database(database, engine, ChainOptions::default()).unwrap();
    let call = |nonce: u64| {
        let noise = (0..32).flat_map(|word| keccak256((32 * nonce + word).to_be_bytes()).0);
        let transaction = TxEip1559 {
            chain_id: 1337,
            nonce,
            gas_limit: 100_000,
            max_fee_per_gas: 100,
            max_priority_fee_per_gas: 2,
            to: TxKind::Call(contract),
            value: U256::ONE,
            input: noise.collect::<Vec<_>>().into(),
            ..TxEip1559::default()
        };
        key.sign(Signed::new_unhashed(transaction, Signature::test_signature()).into())
    };
    let mut blocks = Vec::new();
    for parent in 0..HEAD {
        let timestamp = 12 * (parent + 1);
        let attributes = BlockAttributes { timestamp, gas_limit: GAS_LIMIT, ..Default::default() };
        let calls = (0..4).map(|index| call(4 * parent + index)).collect();
        let new = chain.build(attributes, calls, Budget::default()).unwrap();
        assert!(new.skipped.is_empty(), "{:?}", new.skipped);
        blocks.extend(encode_block(&new.block));
    }
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("genesis.json"), genesis).unwrap();
    fs::write(folder.path().join("chain.rlp"), blocks).unwrap();
    folder
}

/// A directory with a database that contains only the genesis block.
pub(crate) fn initialised(folder: &Path) -> TempDir {
    let data = tempfile::tempdir().unwrap();
    let mut command = warpline();
    command.arg("init").arg(folder.join("genesis.json"));
    command.arg("--datadir").arg(data.path()).assert().success();
    data
}

/// Runs `arguments` on the database in `data` and returns the standard output.
pub(crate) fn run(data: &Path, arguments: &[&str]) -> String {
    let mut command = warpline();
    stdout(&command.args(arguments).arg("--datadir").arg(data).assert().success())
}

#[test]
#[ignore = "needs shared data"]
fn an_exported_chain_can_be_imported() {
    let folder = rpc_compat();
    let file = folder.join("chain.rlp");
    let (one, two) = (initialised(&folder), initialised(&folder));
    // Some tables record which blocks were written at once. The option keeps the clock out of that.
    let printed = run(one.path(), &["import", file.to_str().unwrap(), "--durable-every", "1"]);
    assert!(printed.contains("54 blocks imported, 0 already known; 249 transactions"), "{printed}");
    assert!(printed.contains("head: block 54 0xd226371d0b15"), "{printed}");

    let exported = one.path().join("exported.rlp.gz");
    run(one.path(), &["export", exported.to_str().unwrap()]);
    run(two.path(), &["import", exported.to_str().unwrap(), "--durable-every", "1"]);
    let all = ["db", "export"];
    assert!(run(one.path(), &all) == run(two.path(), &all), "the databases differ");
    let checked = run(two.path(), &["db", "check"]);
    assert!(checked.contains("no damage: 55 blocks with 249 transactions"), "{checked}");
    let stats = run(two.path(), &["db", "stats"]);
    assert!(stats.contains("blocks 0 to 54, states from block 0"), "{stats}");
    let again = run(two.path(), &["import", file.to_str().unwrap()]);
    assert!(again.contains("0 blocks imported, 54 already known"), "{again}");
}

#[test]
fn unusable_input_is_refused_with_the_reason() {
    let empty = tempfile::tempdir().unwrap();
    let refused = |arguments: &[&str], code: i32, reason: &str| {
        let mut command = warpline();
        let assert = command.args(arguments).arg("--datadir").arg(empty.path()).assert().code(code);
        let said = stderr(&assert) + &stdout(&assert);
        assert!(said.contains(reason), "{arguments:?}: {said}");
    };
    refused(&["import", "x.rlp"], 2, "write its file with `warpline genesis`");
    refused(&["db", "check"], 2, "no database at");
    refused(&["init", "--chain", "nowhere.json"], 2, "neither `mainnet` nor a genesis file");
    refused(&["node"], 2, "no database at");

    let genesis = empty.path().join("genesis.json");
    fs::write(&genesis, r#"{"config": {"chainId": 5, "berlinBlock": 1, "londonBlock": 1}}"#)
        .unwrap();
    let data = tempfile::tempdir().unwrap();
    let genesis = genesis.to_str().unwrap();
    let one = r#"{"config": {"chainId": 5}, "extraData": "0x01"}"#;
    let other = empty.path().join("other.json");
    fs::write(&other, one).unwrap();
    let mut command = warpline();
    command.args(["init", "--chain", other.to_str().unwrap()]);
    command.arg("--datadir").arg(data.path()).assert().success();
    let mut command = warpline();
    let assert = command.args(["init", "--chain", "mainnet"]).arg("--datadir").arg(data.path());
    let said = stderr(&assert.assert().code(2));
    assert!(said.contains("choose another --datadir"), "{said}");
    refused(&["init", "--chain", genesis], 2, "homestead");
    // Future forks can be added. Active forks cannot be moved.
    let later = r#"{"config": {"chainId": 5, "homesteadBlock": 9}, "extraData": "0x01"}"#;
    let begun = r#"{"config": {"chainId": 5, "homesteadBlock": 0}, "extraData": "0x01"}"#;
    let init = |file: &str| {
        fs::write(&other, file).unwrap();
        let mut command = warpline();
        command.args(["init", "--chain", other.to_str().unwrap(), "--datadir"]);
        command.arg(data.path()).assert()
    };
    assert!(stdout(&init(one).success()).contains("already has this chain"));
    assert!(stdout(&init(later).success()).contains("its forks are updated"));
    assert!(stderr(&init(begun).code(2)).contains("Homestead starts at a different block"));

    let garbage = empty.path().join("garbage.rlp");
    fs::write(&garbage, b"not a chain").unwrap();
    let mut command = warpline();
    command.args(["import", garbage.to_str().unwrap()]).arg("--datadir").arg(data.path());
    let said = stdout(&command.assert().code(1));
    assert!(said.contains("failed") && said.contains("head: block 0"), "{said}");
}

#[test]
fn an_error_in_the_configuration_names_the_file_and_the_key() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("node.toml");
    for (content, complaint) in [
        ("foo = 1", "node.toml: unknown key `foo`"),
        ("[http]\nenabled = 'yes'", "node.toml: `http.enabled`: expected true or false"),
        ("config = 'other.toml'", "node.toml: `config`: a file cannot name another one"),
        ("[http", "node.toml: TOML parse error at line 1"),
    ] {
        fs::write(&file, content).unwrap();
        let mut command = warpline();
        let assert = command.args(["node", "--config"]).arg(&file).assert().code(2);
        let said = stderr(&assert);
        assert!(said.contains(complaint) && !said.contains("--help"), "{content}: {said}");
    }
}

#[test]
fn damage_is_reported() {
    let generated = generated();
    let folder = generated.path();
    let data = initialised(folder);
    run(data.path(), &["import", folder.join("chain.rlp").to_str().unwrap()]);
    let mut segments = fs::read_dir(data.path().join("warpline.db/blocks")).unwrap();
    let path = segments.next().unwrap().unwrap().path();
    let mut bytes = fs::read(&path).unwrap();
    let length = bytes.len();
    for byte in bytes.iter_mut().step_by(512) {
        *byte ^= 0xff;
    }
    fs::write(&path, &bytes).unwrap();
    let mut command = warpline();
    let checked = command.args(["db", "check", "--datadir"]).arg(data.path()).assert().code(1);
    assert!(stdout(&checked).contains("damaged"), "{length} bytes: {checked}");
    let mut command = warpline();
    let read = command.args(["db", "export", "--datadir"]).arg(data.path()).assert().code(2);
    assert!(stderr(&read).contains("error: "), "{read}");
}

/// Even root cannot read a directory or a circular link as a file.
#[test]
#[cfg(unix)]
fn an_unreadable_database_is_not_called_damaged() {
    let data = tempfile::tempdir().unwrap();
    let path = data.path().join("warpline.redb");
    let check = |code: i32| {
        let mut command = warpline();
        command.args(["db", "check", "--datadir"]).arg(data.path()).assert().code(code)
    };
    fs::create_dir(&path).unwrap();
    let refused = check(2);
    let (said, complaint) = (stdout(&refused), stderr(&refused));
    assert!(!said.contains("damaged") && complaint.contains("Is a directory"), "{refused}");
    fs::remove_dir(&path).unwrap();
    std::os::unix::fs::symlink("warpline.redb", &path).unwrap();
    let complaint = stderr(&check(2));
    assert!(complaint.contains("warpline.redb: Too many levels"), "{complaint}");
    fs::remove_file(&path).unwrap();

    for content in ["", "no database", &"no database".repeat(1000)] {
        fs::write(&path, content).unwrap();
        assert!(stdout(&check(1)).contains("damaged: cannot open the database"), "{content}");
    }
}

/// A deterministic generator for the times of the kills.
struct Dice(u64);

impl Dice {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }
}

/// After each kill, `db check` finds no damage, and the import continues to the same final
/// database. `WARPLINE_KILLS` sets the number of kills.
#[test]
fn an_import_survives_being_killed() {
    let generated = generated();
    let folder = generated.path();
    let file = folder.join("chain.rlp");
    let kills = std::env::var("WARPLINE_KILLS").ok().and_then(|kills| kills.parse().ok());
    let kills: u32 = kills.unwrap_or(8);
    let whole = initialised(folder);
    let start = Instant::now();
    run(whole.path(), &["import", file.to_str().unwrap()]);
    let takes = u64::try_from(start.elapsed().as_micros()).unwrap();
    // The other tables depend on the number of blocks that were written at once.
    let tables = "headers numbers bodies senders receipts access_lists transactions logs accounts slots \
                  codes nodes account_history slot_history";
    let export: Vec<_> = ["db", "export"].into_iter().chain(tables.split_whitespace()).collect();
    let expected = run(whole.path(), &export);
    // Short imports write all blocks at once. With parts of the chain, some end in the middle.
    let parts = [HEAD / 3, 2 * HEAD / 3, HEAD].map(|last| {
        let last = last.to_string();
        let part = whole.path().join(&last);
        run(whole.path(), &["export", part.to_str().unwrap(), "--last", &last]);
        part
    });

    let mut dice = Dice(1);
    let mut data = initialised(folder);
    let (mut interrupted, mut resumed) = (0, 0);
    for kill in 0..kills {
        let part = &parts[usize::try_from(dice.below(3)).unwrap()];
        let child = Process::spawn(
            Command::new(crate::program())
                .args(["import", part.to_str().unwrap(), "--datadir"])
                .arg(data.path())
                .stdout(Stdio::null()),
        );
        thread::sleep(Duration::from_micros(dice.below(takes)));
        drop(child);
        let checked = run(data.path(), &["db", "check"]);
        assert!(checked.contains("no damage"), "kill {kill}: {checked}");
        let stats = run(data.path(), &["db", "stats"]);
        let at = |number: u64| stats.contains(&format!("blocks 0 to {number},"));
        interrupted += u32::from((1..HEAD).any(at));
        if at(HEAD) || kill + 1 == kills {
            let last = run(data.path(), &["import", file.to_str().unwrap()]);
            resumed += u32::from(!last.contains(&format!(" {HEAD} blocks imported")));
            assert!(run(data.path(), &export) == expected, "kill {kill}");
            data = initialised(folder);
        }
    }
    println!("{kills} kills, {interrupted} in the middle of the chain, {resumed} imports resumed");
}

#[test]
#[cfg(unix)]
fn a_node_imports_serves_and_stops_at_sigterm() {
    let generated = generated();
    let folder = generated.path();
    let data = tempfile::tempdir().unwrap();
    let (genesis, chain) = (folder.join("genesis.json"), folder.join("chain.rlp"));
    let config = data.path().join("node.toml");
    fs::write(&config, "[http]\napi = ['eth', 'web3', 'debug']\n[rpc]\nmax-batch = 3\n").unwrap();
    let config = config.to_str().unwrap();
    let files = ["--chain", genesis.to_str().unwrap(), "--import", chain.to_str().unwrap()];
    let mut node = Node::start(data.path(), &[&files[..], &["--config", config]].concat());
    warpline_testkit::wait_for("the end of the import", || {
        (node.call("eth_blockNumber", &json!([]))["result"] == format!("{HEAD:#x}")).then_some(())
    });
    let block = node.call("debug_getRawHeader", &json!(["0x1"]));
    assert!(block["result"].is_string(), "{block}");
    let version = node.call("web3_clientVersion", &json!([]));
    assert!(version["result"].as_str().unwrap().starts_with("warpline/v"), "{version}");
    let hidden = node.call("txpool_status", &json!([]));
    assert_eq!(hidden["error"]["code"], -32601, "{hidden}");
    assert!(hidden["error"]["message"].as_str().unwrap().contains("--http.api"), "{hidden}");

    // The file is valid, and so the error is about the command line.
    let mut command = warpline();
    command.args(["node", "--config", config, "--rpc.max-batch", "x", "--datadir"]);
    let said = stderr(&command.arg(data.path()).assert().code(2));
    assert!(said.contains("--rpc.max-batch"), "{said}");
    // A second process cannot open the database.
    let mut command = warpline();
    let said =
        stderr(&command.args(["db", "stats", "--datadir"]).arg(data.path()).assert().code(2));
    assert!(said.contains("in use by another process"), "{said}");

    let status = node.child.stop("TERM");
    assert!(status.success(), "{status}");
    let mut logs = String::new();
    node.child.stderr.take().unwrap().read_to_string(&mut logs).unwrap();
    assert!(logs.contains("stopped"), "{logs}");
    let checked = run(data.path(), &["db", "check"]);
    assert!(checked.contains(&format!("no damage: {} blocks", HEAD + 1)), "{checked}");
}

/// The node does not wait for the rest of an incomplete block.
#[test]
#[cfg(unix)]
fn a_node_with_an_incomplete_block_stops_at_sigterm() {
    let data = initialised(generated().path());
    let mut node = Node::start(data.path(), &["--import", "-"]);
    let begun = [0xfa, 0x10, 0, 0, 0];
    node.child.stdin.as_mut().unwrap().write_all(&begun).unwrap();
    let status = node.child.stop("TERM");
    assert!(status.success(), "{status}");
    assert!(run(data.path(), &["db", "check"]).contains("no damage: 1 block"));
}

#[test]
#[cfg(unix)]
fn a_second_signal_stops_a_node_at_once() {
    let data = initialised(generated().path());
    let mut node = Node::start(data.path(), &[]);
    // After the first signal, the server waits for the rest of this incomplete request.
    let mut client = TcpStream::connect(&node.http).unwrap();
    let head = "POST / HTTP/1.1\r\nhost: localhost\r\nexpect: 100-continue\r\ncontent-length: 9\r\n\
                content-type: application/json\r\n\r\n";
    client.write_all(head.as_bytes()).unwrap();
    let mut answer = [0; 12];
    client.read_exact(&mut answer).unwrap();
    assert_eq!(&answer, b"HTTP/1.1 100");
    let status = warpline_testkit::wait_for("the end of the node", || {
        node.child.signal("INT");
        node.child.try_wait().unwrap()
    });
    assert_eq!(status.code(), Some(130));
    assert!(run(data.path(), &["db", "check"]).contains("no damage: 1 block"));
}

/// `replay --rpc` executes the whole chain of a node, from witnesses and from traces.
#[test]
#[cfg(feature = "rpc")]
#[ignore = "needs shared data"]
fn all_blocks_of_a_node_can_be_replayed() {
    let folder = rpc_compat();
    let data = initialised(&folder);
    run(data.path(), &["import", folder.join("chain.rlp").to_str().unwrap()]);
    let node = Node::start(data.path(), &["--http.api", "eth,debug"]);
    let (url, genesis) = (format!("http://{}", node.http), folder.join("genesis.json"));
    for (state_source, before_byzantium, after) in [
        ("witness", "state-root", "state-root"),
        // Receipts before Byzantium contain state roots, which traces cannot reproduce.
        ("traces", "gas-and-bloom", "receipts-root"),
    ] {
        let blocks = ["--blocks", "1..=54", "--state", state_source, "--no-cache", "--rpc", &url];
        let options = [&blocks[..], &["--genesis", genesis.to_str().unwrap()]].concat();
        let (assert, report) = replay_json::<&Path>(&options, &[]);
        assert.success();
        assert_eq!(report["summary"]["verified"], 54, "{state_source}: {report:#}");
        for block in report["blocks"].as_array().unwrap() {
            let expected =
                if block["number"].as_u64() < Some(9) { before_byzantium } else { after };
            assert_eq!(block["proof"], expected, "{state_source}: {block}");
        }
    }
}
