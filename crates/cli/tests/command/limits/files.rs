//! Files, devices, pipes and archives beyond their limits.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::Path,
    process::Stdio,
    thread,
};

use serde_json::json;
use tar::{EntryType, GnuExtSparseHeader, Header};
use tempfile::TempDir;
use warpline_testkit::harness::Process;

use super::capped;
use crate::{sample::Sample, stdout, warpline};

/// The cap on the heap and the stacks. It is far below the limit for a document.
const MEMORY_MIB: u64 = 400;
const REPLAY: &str = "replay --threads 1 input";

/// Runs a command whose standard input never ends.
fn assert_refused(folder: &Path, arguments: &str, expected: &str) {
    let mut command = capped(MEMORY_MIB);
    command.args(arguments.split(' ')).current_dir(folder);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = Process::spawn(&mut command);
    let mut input = child.stdin.take().unwrap();
    thread::spawn(move || while input.write_all(&[b' '; 1 << 16]).is_ok() {});
    let output = child.wait_with_output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(text.contains(expected), "{arguments}: expected {expected:?} in {text:?}");
    assert_eq!(output.status.code(), Some(2), "{arguments}: {text}");
}

fn folder_with(input: &[u8]) -> TempDir {
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("input"), input).unwrap();
    folder
}

fn packed(bytes: &[u8]) -> Vec<u8> {
    zstd::encode_all(bytes, 1).unwrap()
}

/// A file that unpacks to `head` and 6 GiB of `unit`.
fn bomb(head: &[u8], unit: &[u8]) -> Vec<u8> {
    [packed(head), packed(&unit.repeat((1 << 20) / unit.len())).repeat(6 << 10)].concat()
}

fn header(kind: EntryType, name: &str, bytes: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_path(name).unwrap();
    header.set_size(bytes);
    header.set_cksum();
    header
}

/// A member that consists of one huge hole.
fn sparse(name: &str, is_extended: bool) -> Header {
    let mut header = header(EntryType::GNUSparse, name, 0);
    let gnu = header.as_gnu_mut().unwrap();
    gnu.set_real_size(1 << 60);
    gnu.sparse[0].set_offset(1 << 60);
    gnu.sparse[0].set_length(0);
    gnu.set_is_extended(is_extended);
    header.set_cksum();
    header
}

#[test]
fn archives_have_limits() {
    let headers = "1 MiB, the limit for the headers";
    let mut endless_map = GnuExtSparseHeader::new();
    endless_map.set_is_extended(true);
    for (header, expected) in [
        (header(EntryType::GNULongName, "a", 6 << 30), headers),
        (header(EntryType::GNULongLink, "a", 6 << 30), headers),
        (header(EntryType::XHeader, "a", 6 << 30), headers),
        (header(EntryType::XGlobalHeader, "a", 6 << 30), headers),
        (sparse("a.json", true), headers),
        (sparse("a.json", false), "a.json is sparse"),
        (header(EntryType::Regular, "a.json", 6 << 30), "the limit for a document"),
        (header(EntryType::Regular, "README", 1 << 50), "the limit for a skipped archive member"),
    ] {
        let folder = folder_with(&bomb(header.as_bytes(), endless_map.as_bytes()));
        assert_refused(folder.path(), REPLAY, expected);
    }
}

#[test]
fn long_names_skipped_holes_and_byte_order_marks_are_read() {
    let json = format!("\u{feff}{}", Sample::of_mainnet().snapshot());
    let mut archive = tar::Builder::new(Vec::new());
    archive.append(&sparse("disk.img", false), io::empty()).unwrap();
    let mut header = header(EntryType::Regular, "a", json.len() as u64);
    archive.append_data(&mut header, "folder/".repeat(500) + "a.json", json.as_bytes()).unwrap();
    let folder = folder_with(&archive.into_inner().unwrap());
    let output = capped(MEMORY_MIB).args(REPLAY.split(' ')).current_dir(&folder).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn compression_has_limits() {
    let window_of_2_gib = vec![0x28, 0xb5, 0x2f, 0xfd, 0, 21 << 3, 1, 0, 0];
    for (input, expected) in [
        (bomb(b"{", b" "), "1073741824 bytes when decompressed, the limit for a document"),
        (window_of_2_gib, "the limit for a zstd window is 128 MiB"),
        ((0..5).fold(b"{}".to_vec(), |bytes, _| packed(&bytes)), "more than 4 compression layers"),
    ] {
        assert_refused(folder_with(&input).path(), REPLAY, expected);
    }
}

#[test]
fn every_named_file_has_a_limit() {
    let folder = folder_with(b"0x00");
    File::create(folder.path().join("large.json")).unwrap().set_len(5 << 30).unwrap();
    for (arguments, kind) in [
        ("init large.json --datadir a", "a genesis file"),
        ("node --chain large.json --datadir b", "a genesis file"),
        ("node --config large.json", "a configuration file"),
        ("replay --threads 1 large.json", "a document"),
        ("replay --threads 2 --bounds large.json", "a list"),
        ("conformance --skips large.json input", "a list"),
        ("analyze contract large.json", "a contract file"),
        ("analyze contract input --abi large.json", "a contract file"),
        ("dev -p 0 --abi .", "a contract file"),
        ("dev -p 0 --load-state large.json", "a state dump"),
        #[cfg(feature = "cluster")]
        ("cluster keys large.json a.pem", "a key file"),
        #[cfg(feature = "peg")]
        ("peg genesis large.json --chain-id 7001", "a configuration file"),
        #[cfg(feature = "survey")]
        ("survey input --ask gas --gas-schedule large.json -o c", "a configuration file"),
        #[cfg(feature = "payments")]
        ("till bank check --list large.json input", "a list"),
        #[cfg(feature = "payments")]
        ("till audit check --file large.json", "an audit log"),
    ] {
        assert_refused(folder.path(), arguments, &format!("the limit for {kind}"));
    }
}

#[test]
fn endless_devices_and_pipes_are_refused() {
    let folder = TempDir::new().unwrap();
    for (arguments, expected) in [
        ("init /dev/zero --datadir a", "a genesis file is UTF-8 text of at most 1024 MiB"),
        ("node --config /dev/stdin", "4 MiB, the limit for a configuration file"),
        ("analyze contract -", "64 MiB, the limit for a contract file"),
        ("analyze contract /dev/zero", "64 MiB, the limit for a contract file"),
    ] {
        assert_refused(folder.path(), arguments, expected);
    }
}

#[test]
fn a_genesis_file_may_come_from_windows() {
    let config = json!({"chainId": 7, "homesteadBlock": 0});
    let text = json!({"config": config, "gasLimit": "0x5208", "difficulty": "0x1", "alloc": {}});
    let init = |bytes: Vec<u8>| {
        let folder = folder_with(&bytes);
        let arguments = ["init", "input", "--datadir", "data"];
        stdout(&warpline().args(arguments).current_dir(&folder).assert().success())
    };
    let (expected, marked) = (init(text.to_string().into()), format!("\u{feff}{text}\r\n"));
    assert_eq!(init(marked.encode_utf16().flat_map(u16::to_le_bytes).collect()), expected);
    assert_eq!(init(marked.into()), expected);
}
