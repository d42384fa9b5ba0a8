//! The cache of fetched blocks.

use std::{
    fs,
    process::Stdio,
    sync::atomic::{AtomicUsize, Ordering},
};

use serde_json::json;
use tempfile::TempDir;
use warpline_testkit::harness::{Process, wait_until};

use crate::{
    json,
    mock::{Fault, Mock},
    remote::{DEBUG, NUMBER, ask, change, genesis},
    sample::Sample,
    served::Served,
    stderr, stdout, warpline,
};

#[test]
fn only_a_damaged_cached_block_is_fetched_again() {
    let mock = Mock::start(Served::sample(&Sample::of_mainnet()));
    let cache = TempDir::new().unwrap();
    let fetch = || stdout(&ask("fetch", &mock, NUMBER, cache.path()).assert().code(0));
    assert!(fetch().contains("1 block fetched, 0 from disk"));
    let witnesses = mock.calls("debug_executionWitness");
    assert!(fetch().contains("0 blocks fetched, 1 from disk"));
    assert_eq!(mock.calls("debug_executionWitness"), witnesses);
    let files: Vec<_> = fs::read_dir(cache.path().join("warpline/blocks/1")).unwrap().collect();
    assert_eq!(files.len(), 1);
    let path = files[0].as_ref().unwrap().path();
    let sound = fs::read(&path).unwrap();
    let mut damaged = sound.clone();
    *damaged.last_mut().unwrap() ^= 1;
    for bytes in [&damaged[..], &sound[..sound.len() / 2], b"", &[&sound[..], b"x"].concat()] {
        fs::write(&path, bytes).unwrap();
        let said = fetch();
        assert!(said.contains("in the cache is unusable and is fetched again"), "{said}");
        assert!(said.contains("1 block fetched"), "{said}");
        assert_eq!(fs::read(&path).unwrap(), sound);
    }
    // `replay` uses the same cache.
    let report = json(&ask("replay", &mock, NUMBER, cache.path()).args(["--json", "-"]).assert());
    assert_eq!(report["summary"]["verified"], 1, "{report}");
    assert_eq!(mock.calls("debug_executionWitness"), witnesses + 4);
    // `--state traces` fetches a snapshot, but the witness stays in the cache.
    let said = stdout(
        &ask("fetch", &mock, NUMBER, cache.path()).args(["--state", "traces"]).assert().code(0),
    );
    assert!(said.contains("snapshot") && said.contains("1 block fetched"), "{said}");
    assert_eq!(fs::read(&path).unwrap(), sound);
}

#[test]
fn a_wrong_cached_snapshot_is_deleted_after_a_failed_replay() {
    let served = || Served::sample(&Sample::of_mainnet()).without(&DEBUG);
    let (wrong, right) = (Mock::start(served().without_balances()), Mock::start(served()));
    let cache = TempDir::new().unwrap();
    ask("fetch", &wrong, NUMBER, cache.path()).assert().code(0);
    let said = stdout(&ask("replay", &right, NUMBER, cache.path()).assert().code(1));
    assert!(said.contains("from the cache: fetch the block again"), "{said}");
    assert_eq!(right.calls("debug_traceBlockByHash"), 0);
    ask("replay", &right, NUMBER, cache.path()).assert().code(0);
    // A correct snapshot stays in the cache.
    ask("replay", &wrong, NUMBER, cache.path()).assert().code(0);
    // A wrong snapshot from the node does not stay either.
    let cache = TempDir::new().unwrap();
    ask("replay", &wrong, NUMBER, cache.path()).assert().code(1);
    ask("replay", &right, NUMBER, cache.path()).assert().code(0);
}

#[test]
fn a_cached_block_with_other_rules_is_fetched_again() {
    let folder = TempDir::new().unwrap();
    let (genesis, cache) = (genesis(&folder), folder.path().join("cache"));
    let mock = Mock::start(Served::small_chain());
    let fork = || {
        let mut command = ask("replay", &mock, "1", &cache);
        let command = command.args(["--json", "-", "--mode", "sequential", "--genesis"]);
        json(&command.arg(&genesis).assert())["blocks"][0]["fork"].clone()
    };
    // The header has all fields of Osaka, so only the rules differ.
    change(&genesis, "/config/osakaTime", json!(u64::MAX));
    assert_eq!(fork(), "Prague");
    change(&genesis, "/config/osakaTime", json!(0));
    assert_eq!(fork(), "Osaka");
    assert_eq!(mock.calls("debug_traceBlockByHash"), 2);
    assert_eq!(fork(), "Osaka");
    assert_eq!(mock.calls("debug_traceBlockByHash"), 2);
}

#[test]
fn a_requested_witness_replaces_a_cached_snapshot() {
    let mock = Mock::start(Served::sample(&Sample::of_mainnet()));
    let cache = TempDir::new().unwrap();
    let fetch = |state| {
        let mut command = ask("fetch", &mock, NUMBER, cache.path());
        stdout(&command.args(["--state", state]).assert().code(0))
    };
    assert!(fetch("traces").contains("1 block fetched"));
    assert!(fetch("any").contains("1 from disk"));
    assert!(fetch("witness").contains("1 block fetched"));
    let said = fetch("any");
    assert!(said.contains("1 from disk") && said.contains("witness"), "{said}");
}

#[test]
fn the_cache_directory_follows_the_environment() {
    let mock = Mock::start(Served::sample(&Sample::of_mainnet()));
    let home = TempDir::new().unwrap();
    let mut command = warpline();
    command.args(["fetch", "--rpc", &mock.url, "--blocks", NUMBER]);
    command.env_remove("XDG_CACHE_HOME").env("HOME", home.path()).assert().code(0);
    assert!(home.path().join(".cache/warpline/blocks/1").is_dir());
    command.env("XDG_CACHE_HOME", home.path().join("there")).assert().code(0);
    assert!(home.path().join("there/warpline/blocks/1").is_dir());
    let named = home.path().join("named");
    warpline()
        .args(["fetch", "--rpc", &mock.url, "--blocks", NUMBER, "--cache"])
        .arg(&named)
        .assert()
        .code(0);
    assert!(named.join("1").is_dir());
    let message = stderr(&command.arg("--no-cache").assert().code(2));
    assert!(message.contains("nowhere to store the blocks"), "{message}");
}

#[test]
fn without_a_cache_only_fetch_without_output_fails() {
    let folder = TempDir::new().unwrap();
    let mock = Mock::start(Served::sample(&Sample::of_mainnet()));
    let file = folder.path().join("file");
    fs::write(&file, "").unwrap();
    // A file has the path of the directory, and a directory has the path of a file.
    let taken = folder.path().join("taken");
    let hash = format!("{:x}", Sample::of_mainnet().block.hash);
    fs::create_dir_all(taken.join(format!("warpline/blocks/1/{NUMBER}-{hash}.capture"))).unwrap();
    let reasons = [(&file, "cannot create the cache"), (&taken, "to the cache (--no-cache dis")];
    for (cache, complaint) in reasons {
        let said = stdout(&ask("replay", &mock, NUMBER, cache).assert().code(0));
        assert!(said.contains("not cached: cannot ") && said.contains(complaint), "{said}");
        let out = folder.path().join("it.capture");
        let said = stdout(&ask("fetch", &mock, NUMBER, cache).arg("-o").arg(&out).assert().code(0));
        assert!(said.contains("not cached: cannot ") && out.exists(), "{said}");
        let message = stderr(&ask("fetch", &mock, NUMBER, cache).assert().code(2));
        assert!(message.contains(complaint), "{message}");
    }
    let homeless = |command| {
        let mut asked = ask(command, &mock, NUMBER, folder.path());
        asked.env_remove("XDG_CACHE_HOME").env_remove("HOME").assert()
    };
    assert!(stdout(&homeless("replay").code(0)).contains("no cache directory"));
    assert!(stderr(&homeless("fetch").code(2)).contains("no cache directory"));
}

#[test]
fn an_interrupted_fetch_can_continue() {
    static TRACED: AtomicUsize = AtomicUsize::new(0);
    let folder = TempDir::new().unwrap();
    let (genesis, cache) = (genesis(&folder), folder.path().join("cache"));
    // This node does not answer from the third block on.
    let slow = Mock::faulty(Served::small_chain(), |methods| {
        let is_trace = methods.iter().any(|method| method == "debug_traceBlockByHash");
        let is_late = is_trace && TRACED.fetch_add(1, Ordering::Relaxed) >= 2;
        if is_late { Fault::Silence } else { Fault::None }
    });
    let child = Process::spawn(
        std::process::Command::new(crate::program())
            .args(["fetch", "--fetch-ahead", "1", "--blocks", "1..=6", "--rpc", &slow.url])
            .env("XDG_CACHE_HOME", &cache)
            .arg("--genesis")
            .arg(&genesis)
            .stdout(Stdio::null()),
    );
    wait_until("block 3", || TRACED.load(Ordering::Relaxed) >= 3);
    drop(child);

    let mock = Mock::start(Served::small_chain());
    let out = folder.path().join("blocks.capture");
    let mut command = ask("fetch", &mock, "1..=6", &cache);
    command.arg("--genesis").arg(&genesis).arg("-o").arg(&out);
    let said = stdout(&command.assert().code(0));
    assert!(said.contains("4 blocks fetched, 2 from disk"), "{said}");
    assert_eq!(mock.calls("debug_traceBlockByHash"), 4);

    // Captures contain the rules of their chain, so `replay` needs no genesis file.
    let report = json(&warpline().args(["replay", "--json", "-"]).arg(&out).assert().code(0));
    assert_eq!(report["summary"]["verified"], 6, "{report:#}");
    assert_eq!(report["blocks"][0]["fork"], "Osaka");
}

#[test]
fn a_larger_sample_is_added_to_the_same_directory() {
    let folder = TempDir::new().unwrap();
    let (genesis, out) = (genesis(&folder), folder.path().join("blocks"));
    let mock = Mock::start(Served::small_chain());
    let fetch = |size: &str| {
        let mut command = ask("fetch", &mock, "1..=6", folder.path());
        command.args(["--no-cache", "--sample", size, "--genesis"]).arg(&genesis);
        stdout(&command.arg("-o").arg(&out).assert().code(0))
    };
    let said = fetch("2");
    assert!(said.contains("2 blocks fetched, 0 from disk"), "{said}");
    let said = fetch("5");
    assert!(said.contains("3 blocks fetched, 2 from disk"), "{said}");
    let report = json(&warpline().args(["replay", "--json", "-"]).arg(&out).assert().code(0));
    assert_eq!(report["summary"]["verified"], 5, "{report:#}");
}
