//! The folders of pevm: a block and its state in two files, with codes and hashes above them.

use std::{fs, path::Path};

use alloy_primitives::{Address, B256, Bytes, keccak256};
use serde_json::{Value, json};
use warpline_replay::{Capture, Captured, Captures};

use crate::common::{TempDir, documents, gzip};

const CODES: &str = "chain/bytecodes.bincode.gz";
const HASHES: &str = "chain/block_hashes.bincode";
const BLOCK: &str = "chain/blocks/1/block.json";
const STATE: &str = "chain/blocks/1/pre_state.json";
const DELEGATE: Address = Address::repeat_byte(0xde);
/// Block 46147 can read the second and the third of these hashes.
const ANCESTORS: [u64; 5] = [45_890, 45_891, 46_146, 46_147, 1 << 40];

/// Writes bincode of version 1 or 2.
struct Bincode {
    version: u8,
    data: Vec<u8>,
}

impl Bincode {
    fn integer(&mut self, value: u64, width: usize) -> &mut Self {
        let (marker, width) = match value {
            _ if self.version == 1 => (None, width),
            ..=250 => (None, 1),
            251..=0xffff => (Some(251), 2),
            0x1_0000..=0xffff_ffff => (Some(252), 4),
            _ => (Some(253), 8),
        };
        self.data.extend(marker);
        self.raw(&value.to_le_bytes()[..width])
    }

    fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.integer(bytes.len() as u64, 8).raw(bytes)
    }

    fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.data.extend(bytes);
        self
    }

    fn contract(&mut self, hash: B256, code: &[u8]) -> &mut Self {
        let (padded, length) = ([code, &[0; 33]].concat(), code.len() as u64);
        self.bytes(&hash.0).integer(0, 4).bytes(&padded).integer(length, 8);
        let table = vec![0; code.len().div_ceil(8)];
        self.bytes(b"bitvec::order::Lsb0").raw(&[8, 0]).integer(length, 8).bytes(&table)
    }
}

/// The code ends with a zero, like the padding.
fn contract() -> Bytes {
    [vec![0x5b; 300], vec![0]].concat().into()
}

fn delegation() -> Bytes {
    [&[0xef, 1, 0], DELEGATE.as_slice()].concat().into()
}

/// The codes of the block, with `stored` in place of the contract, and a code of another block.
fn codes(version: u8, stored: &[u8]) -> Vec<u8> {
    let mut file = Bincode { version, data: Vec::new() };
    file.integer(3, 8).contract(keccak256(contract()), stored);
    file.bytes(&keccak256(delegation()).0).integer(1, 4).bytes(DELEGATE.as_slice());
    file.raw(if version == 1 { &[0] } else { &[] }).contract(keccak256([0xfe]), &[0xfe]);
    file.data
}

fn hash_of(number: u64) -> B256 {
    keccak256(number.to_be_bytes())
}

fn hashes(version: u8) -> Vec<u8> {
    let mut file = Bincode { version, data: Vec::new() };
    file.integer(ANCESTORS.len() as u64, 8);
    for number in ANCESTORS {
        file.integer(number, 8).bytes(&hash_of(number).0);
    }
    file.data
}

/// The snapshot that the files of [`folder`] describe.
fn snapshot() -> Value {
    let mut snapshot = documents::snapshot();
    for (byte, code) in [(1, contract()), (2, delegation())] {
        let hash = keccak256(&code);
        snapshot["pre_state"][Address::repeat_byte(byte).to_string()] =
            json!({"balance": "0x0", "nonce": 1, "code_hash": hash, "storage": {"0x1": "0x2"}});
        snapshot["codes"][hash.to_string()] = json!(code);
    }
    snapshot["block_hashes"] = json!({"45891": hash_of(45_891), "46146": hash_of(46_146)});
    snapshot
}

/// A chain with the same block in two folders.
fn folder(version: u8) -> TempDir {
    let (folder, snapshot) = (TempDir::new("pevm"), snapshot());
    folder.write(CODES, &gzip(&codes(version, &contract())));
    folder.write(HASHES, &hashes(version));
    for block in 1..=2 {
        for member in ["block", "pre_state"] {
            let name = format!("chain/blocks/{block}/{member}.json");
            folder.write(&name, format!("{:#}", snapshot[member]).as_bytes());
        }
    }
    folder
}

fn capture(path: &Path) -> Capture {
    match Captures::open([path]).next().unwrap().unwrap() {
        Captured::Block(_, capture) => *capture,
        other => panic!("{other:?}"),
    }
}

/// Each result as one line.
fn listing(folder: &TempDir, names: &[&str]) -> Vec<String> {
    let root = folder.path().canonicalize().unwrap();
    let lines = Captures::open(names.iter().map(|name| root.join(name))).map(|it| match it {
        Ok(Captured::Block(origin, _)) => origin.to_string(),
        Ok(Captured::Skipped(origin)) => format!("skipped {origin}"),
        Ok(other) => panic!("{other:?}"),
        Err(error) => format!("error {error}"),
    });
    lines.map(|line| line.replace(&format!("{}/", root.display()), "")).collect()
}

#[test]
fn the_files_of_a_block_equal_its_snapshot() {
    for version in [1, 2] {
        let folder = folder(version);
        let snapshot = folder.write("snapshot.json", snapshot().to_string().as_bytes());
        assert_eq!(capture(&folder.path().join(BLOCK)), capture(&snapshot), "bincode {version}");
    }
}

#[test]
fn each_way_to_name_a_block_finds_it_once() {
    let (folder, second) = (folder(2), "chain/blocks/2/block.json");
    let rows: [(&[&str], &[&str]); 6] = [
        (&[BLOCK], &[BLOCK]),
        (&["chain/blocks/1"], &[BLOCK]),
        (&[BLOCK, STATE], &[BLOCK]),
        (&["chain/blocks"], &[BLOCK, second]),
        (&[HASHES, "chain/blocks", CODES], &[BLOCK, second]),
        (&[""], &[BLOCK, second]),
    ];
    for (names, expected) in rows {
        assert_eq!(listing(&folder, names), expected, "{names:?}");
    }
    assert!(listing(&folder, &[STATE])[0].ends_with("name its folder or block.json"));
}

#[test]
fn shared_files_are_read_once_for_each_chain() {
    let (one, other) = (folder(2), folder(2));
    fs::remove_file(other.path().join(CODES)).unwrap();
    let mut captures = Captures::open([one.path(), other.path()]);
    let mut next = || captures.next().unwrap();
    let Captured::Block(_, first) = next().unwrap() else { panic!("not a block") };
    one.write(CODES, b"damaged");
    one.write(HASHES, b"damaged");
    assert!(matches!(next().unwrap(), Captured::Block(_, second) if second == first));
    assert!(next().unwrap_err().to_string().contains("bytecodes.bincode.gz is missing"));
}

#[test]
fn a_block_without_codes_and_hashes_needs_no_shared_files() {
    let (folder, snapshot) = (TempDir::new("pevm"), documents::snapshot());
    folder.write(STATE, snapshot["pre_state"].to_string().as_bytes());
    let block = folder.write(BLOCK, snapshot["block"].to_string().as_bytes());
    let snapshot = folder.write("snapshot.json", snapshot.to_string().as_bytes());
    assert_eq!(capture(&block), capture(&snapshot));
}

#[test]
fn missing_and_damaged_files_are_named() {
    let (good, hashes) = (codes(2, &contract()), hashes(2));
    let some = |bytes: &[u8]| Some(bytes.to_vec());
    let rows = [
        (CODES, None, "chain/bytecodes.bincode.gz is missing"),
        (CODES, some(&gzip(&good)[..40]), "chain/bytecodes.bincode.gz: "),
        (
            CODES,
            some(&good[..100]),
            "bincode.gz is not in pevm's format: expected a code at byte 38",
        ),
        (CODES, some(b"version https://git-lfs.github.com/spec/v1"), "is not in pevm's format"),
        (CODES, some(&[0]), "chain/bytecodes.bincode.gz lacks the code 0x"),
        (CODES, some(&codes(2, &[0x5b])), "chain/bytecodes.bincode.gz is damaged: its code 0x"),
        (HASHES, some(&hashes[..20]), "hashes.bincode is not in pevm's format: expected a hash"),
        (HASHES, some(&[&hashes[..], &[0]].concat()), "expected the end at byte 187"),
        (STATE, None, "block.json: pre_state.json is missing"),
        (STATE, some(b"{\n\"0x12\": {}}"), "pre_state.json: 0x12: line 2 column"),
        (STATE, some(b"{"), "pre_state.json: line 1 column 1"),
        (BLOCK, None, "pre_state.json: block.json is missing"),
        (BLOCK, some(b"{"), "block.json: line 1 column 1"),
        (BLOCK, some(b"{\n\"number\": []}"), "block.json: block.number: line 2 column"),
    ];
    for (name, content, expected) in rows {
        let folder = folder(2);
        match content {
            Some(content) => drop(folder.write(name, &content)),
            None => fs::remove_file(folder.path().join(name)).unwrap(),
        }
        let found = listing(&folder, &["chain/blocks/1"]);
        assert!(matches!(&found[..], [it] if it.contains(expected)), "{expected}: {found:?}");
    }
}

#[test]
fn no_changed_byte_of_the_codes_gives_another_block() {
    for version in [1, 2] {
        let (folder, good) = (folder(version), codes(version, &contract()));
        let block = folder.path().join(BLOCK);
        let expected = capture(&block);
        for index in 0..good.len() {
            let mut changed = good.clone();
            changed[index] ^= 0xfd;
            folder.write(CODES, &changed);
            match Captures::open([&block]).next().unwrap() {
                Ok(found) => assert!(matches!(found, Captured::Block(_, it) if *it == expected)),
                Err(error) => assert!(error.to_string().contains("bytecodes.bincode"), "{error}"),
            }
        }
    }
}

#[test]
fn a_witness_named_like_a_block_of_pevm_stays_a_witness() {
    let folder = folder(2);
    let block = folder.write(BLOCK, documents::witness().to_string().as_bytes());
    assert_eq!(capture(&block).header().unwrap().number, 10);
}

#[test]
fn an_archive_is_refused_once() {
    let folder = folder(2);
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_dir_all("chain", folder.path().join("chain")).unwrap();
    folder.write("chain.tar", &archive.into_inner().unwrap());
    let mut found = listing(&folder, &["chain.tar"]);
    found.retain(|line| !line.starts_with("skipped"));
    assert!(matches!(&found[..], [it] if it.ends_with("unpack it first")), "{found:?}");
}
