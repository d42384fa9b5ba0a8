//! `warpline db backup` and `warpline db restore`.
#![cfg(unix)]

use std::{
    fs,
    io::{Read as _, Write as _},
    os::unix::net::UnixStream,
    path::Path,
    process::{Command, Stdio},
    thread,
};

use serde_json::json;
use warpline_storage::{Database, DatabaseOptions};
use warpline_testkit::{files_in, harness::Process, sample, wait_for};

use crate::{
    dev::{ALICE, BOB, Dev},
    node::Node,
    stderr, stdout,
    upgrade_node::{assert_answers, read_json, run},
};

#[track_caller]
fn assert_refused(folder: &Path, line: &str, reason: &str) {
    let before = files_in(folder).unwrap();
    let error = stderr(&run(folder, line).code(2));
    assert!(error.contains(reason), "{line}: {error}");
    assert!(files_in(folder).unwrap() == before, "{line} changes files");
}

fn tables(folder: &Path, datadir: &str) -> String {
    stdout(&run(folder, &format!("db export --datadir {datadir}")).success())
}

#[test]
fn backups_under_load_have_all_blocks_that_clients_saw() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    // Too long for the address of a Unix socket.
    let data = if cfg!(target_os = "linux") { "d".repeat(120) } else { "d".into() };
    let dev = Dev::start(&["--datadir", folder.join(&data).to_str().unwrap()]);
    let send = || dev.call("eth_sendTransaction", json!([{ "from": ALICE, "to": BOB }]));
    let back_up = |name: &str| {
        dev.call("evm_mine", json!([]));
        let mut seen = dev.call("eth_getBlockByNumber", json!(["latest", false]));
        // Only a development node has this member.
        seen.as_object_mut().unwrap().remove("totalDifficulty");
        run(folder, &format!("db backup {name} --datadir {data}")).success();
        run(folder, &format!("db check --datadir {name}")).success();
        run(folder, &format!("db restore {name} --datadir restored/{name}")).success();
        let restored = Node::start(&folder.join("restored").join(name), &[]);
        let found = restored.call("eth_getBlockByNumber", &json!([seen["number"], false]));
        assert_eq!(found["result"], seen);
    };
    thread::scope(|scope| {
        let backups = ["a", "b"].map(|name| scope.spawn(move || back_up(name)));
        for _ in (0..500).take_while(|_| !backups.iter().all(|it| it.is_finished())) {
            send();
        }
    });
    for command in ["export out.rlp", "db stats", "db check"] {
        let error = stderr(&run(folder, &format!("{command} --datadir {data}")).code(2));
        assert!(error.contains("warpline db backup"), "{error}");
    }
}

#[test]
fn a_killed_and_a_running_node_give_the_same_tables() {
    let sample = sample("420feae/node");
    let folder = sample.path();
    fs::write(folder.join("data/jwt.hex"), "secret").unwrap();
    fs::create_dir(folder.join("data/consensus")).unwrap();
    let before = files_in(&folder.join("data")).unwrap();
    let printed = stdout(&run(folder, "db backup killed --datadir data").success());
    assert!(printed.contains("not included: jwt.hex"), "{printed}");
    assert!(printed.contains("not included: consensus/"), "{printed}");
    assert!(printed.contains("its release cannot open this backup"), "{printed}");
    assert!(files_in(&folder.join("data")).unwrap() == before, "the backup changes its source");

    fs::create_dir_all(folder.join("volume/lost+found")).unwrap();
    run(folder, "db restore killed --datadir volume").success();
    let node = Node::start(&folder.join("volume"), &[]);
    assert_answers(&node, &folder.join("answers.json"));
    run(folder, "db backup running --datadir volume").success();
    assert!(tables(folder, "running") == tables(folder, "killed"));
}

#[test]
fn nothing_is_overwritten_and_no_damaged_backup_is_restored() {
    let sample = sample("420feae/peg");
    let folder = sample.path();
    fs::create_dir(folder.join("node/left")).unwrap();
    fs::write(folder.join("node/left/0x01.rlp"), "block").unwrap();
    run(folder, "db backup backup --datadir node").success();
    assert_refused(folder, "db backup backup --datadir node", "not empty");
    assert_refused(folder, "db backup node --datadir node", "not empty");
    assert_refused(folder, "db backup peg.toml --datadir node", "peg.toml");
    assert_refused(folder, "db backup new --datadir absent", "no database");
    assert_refused(folder, "db restore backup --datadir node", "not empty");
    assert_refused(folder, "db restore node --datadir new", "a complete backup");
    for command in ["node --mine 1s", "import node/left/0x01.rlp", "dev"] {
        assert_refused(folder, &format!("{command} --datadir backup"), "is a backup");
    }

    let manifest = |member: &str, value| {
        let mut manifest = read_json(&folder.join("backup/backup.json"));
        manifest[member] = value;
        manifest.to_string().into_bytes()
    };
    let database = fs::read(folder.join("backup/warpline.redb")).unwrap();
    // The stored genesis file has this word.
    let mut flipped = database.clone();
    for (at, _) in database.windows(7).enumerate().filter(|(_, it)| it == b"chainId") {
        flipped[at] ^= 1;
    }
    for (file, bytes, reason) in [
        ("backup.json", manifest("version", json!(99)), "format version 99"),
        ("backup.json", manifest("block", json!(9999)), "has changed since"),
        ("backup.json", manifest("files", json!({ "../peg.toml": "" })), "is damaged"),
        ("treasury.jsonl", Vec::new(), "treasury.jsonl is damaged"),
        ("warpline.redb", database[..database.len() / 2].to_vec(), "database"),
        ("warpline.redb", flipped, "database"),
    ] {
        let path = folder.join("backup").join(file);
        let intact = fs::read(&path).unwrap();
        fs::write(&path, bytes).unwrap();
        assert_refused(folder, "db restore backup --datadir new", reason);
        fs::write(&path, intact).unwrap();
    }
    run(folder, "db restore backup --datadir new").success();
    for file in ["treasury.jsonl", "left/0x01.rlp"] {
        let [new, old] = ["new", "node"].map(|it| fs::read(folder.join(it).join(file)).unwrap());
        assert_eq!(new, old, "{file}");
    }
}

/// Starts a backup, and takes its request in the place of the node.
fn intercept(folder: &Path) -> (Process, UnixStream) {
    let mut command = Command::new(crate::program());
    command.current_dir(folder).args(["db", "backup", "backup", "--datadir", "data"]);
    let child = Process::spawn(command.stderr(Stdio::piped()));
    let mut stream = wait_for("the socket", || {
        let mut entries = fs::read_dir(folder.join("data")).unwrap().flatten();
        entries.find_map(|entry| UnixStream::connect(entry.path()).ok())
    });
    stream.read_exact(&mut [0]).unwrap();
    (child, stream)
}

#[test]
fn a_running_node_with_a_single_file_must_stop_for_its_backup() {
    let sample = sample("420feae/database");
    let folder = sample.path();
    let _node = redb::Database::open(folder.join("data/warpline.redb")).unwrap();
    let said = stderr(&run(folder, "db backup backup --datadir data").code(2));
    assert!(said.contains("older than 0.2.0") && said.contains("stop that node"), "{said}");
    assert!(!folder.join("backup").exists());
}

#[test]
fn the_backup_of_an_earlier_release_keeps_its_schema() {
    let sample = sample("6428e37b/database");
    let folder = sample.path();
    run(folder, "db backup backup --datadir data").success();
    for name in ["data", "backup"] {
        let database = Database::open_to_verify(&folder.join(name), DatabaseOptions::default());
        let mut schema = Vec::new();
        let mut find = |_, key: &[u8], value: &[u8]| {
            if key == b"schema" {
                schema = value.to_vec();
            }
        };
        database.unwrap().view().unwrap().visit_entries(&["meta"], &mut find).unwrap();
        assert_eq!(schema, [0, 0, 0, 7], "{name}");
    }
}

#[test]
fn the_backup_of_a_killed_earlier_release_keeps_its_files_and_all_blocks() {
    for name in ["4da4289e/node", "4bf447b9/node", "6428e37b/node"] {
        let sample = sample(name);
        let folder = sample.path();
        assert!(Database::has_log(&folder.join("data")), "{name}");
        let said = stderr(&run(folder, "db backup backup --datadir data").success());
        assert!(said.contains("keeps the format of its release"), "{said}");
        assert_refused(folder, "db check --datadir backup", "db restore");
        run(folder, "db restore backup --datadir restored").success();
        let tables = |datadir: &str| {
            let files = files_in(&folder.join(datadir).join(Database::FOLDER_NAME)).unwrap();
            Vec::from_iter(files.into_values())
        };
        for copy in ["backup", "restored"] {
            assert!(tables(copy) == tables("data"), "{name}: {copy}");
        }
        assert_answers(&Node::start(&folder.join("restored"), &[]), &folder.join("answers.json"));
    }
}

#[test]
fn an_interrupted_backup_leaves_nothing_under_its_name() {
    let sample = sample("420feae/database");
    let folder = sample.path();
    let database = Database::open(&folder.join("data"), DatabaseOptions::default()).unwrap();
    let mut answer = vec![1];
    answer.extend(alloy_rlp::encode(database.checkpoint().unwrap().unwrap().files.clone()));
    answer.pop();
    let unfinished = folder.join(".backup.warpline-unfinished");

    for (answer, reason) in
        [(&answer[..], "cannot reach the node"), (b"broken disk", "broken disk")]
    {
        let (child, mut node) = intercept(folder);
        node.write_all(answer).unwrap();
        drop(node);
        let error = String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap();
        assert!(error.contains(reason), "{error}");
        assert!(!folder.join("backup").exists() && !unfinished.exists());
    }

    let (child, mut node) = intercept(folder);
    node.write_all(&answer).unwrap();
    let second = stderr(&run(folder, "db backup backup --datadir data").code(2));
    assert!(second.contains("another command is writing"), "{second}");
    drop(child);
    assert!(!folder.join("backup").exists() && !Database::exists(&unfinished));
    drop(database);
    // A process that another test is starting can hold the lock for a moment.
    wait_for("the lock", || Database::lock(&folder.join("data"), DatabaseOptions::default()).ok());

    // A limit on the size of files acts like a full disk.
    let line = r#"trap '' XFSZ; ulimit -f 8; exec "$0" db backup backup --datadir data"#;
    let mut limited = Command::new("sh");
    limited.current_dir(folder).args(["-c", line]).arg(crate::program());
    assert_eq!(limited.output().unwrap().status.code(), Some(2));
    assert!(!folder.join("backup").exists() && !unfinished.exists());
    run(folder, "db backup backup --datadir data").success();
}

#[test]
#[cfg(feature = "cluster")]
fn a_restored_member_joins_its_cluster_as_a_new_machine() {
    use crate::{
        ready::Watched,
        upgrade_node::{result, send_next},
    };

    let sample = sample("420feae/node");
    let folder = sample.path();
    let [a, b] = [(); 2].map(|()| format!("127.0.0.1:{}", warpline_testkit::free_port()));
    let start = |name: &str, address: &str| {
        Watched::start(&folder.join(name), &["--mine", "auto", "--cluster.listen", address])
    };
    let order = |line: String| {
        warpline_testkit::harness::retry(|| match run(folder, &format!("cluster {line}")) {
            done if done.get_output().status.success() => Ok(stdout(&done)),
            failed => Err(stderr(&failed)),
        })
    };
    let first = start("data", &a);
    order(format!("init --at {a}"));
    run(folder, "db backup backup --datadir data").success();
    let receipt = send_next(&first.node, folder);

    run(folder, "db restore backup --datadir restored").success();
    let alone = stderr(&run(folder, "node --mine auto --datadir restored").code(2));
    assert!(alone.contains("belongs to a cluster"), "{alone}");
    let second = start("restored", &b);
    assert!(order(format!("status --at {b}")).contains("belongs to no cluster"));
    second.await_syncing("no leader");
    order(format!("add {b} --at {a}"));
    let hash = json!([receipt["transactionHash"]]);
    assert_eq!(result(&second.node, "eth_getTransactionReceipt", &hash), receipt);
    second.await_ready();
}
