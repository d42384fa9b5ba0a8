//! Directories with captures.

use std::{fs, path::Path};

use alloy_primitives::keccak256;
use serde_json::Value;
use warpline_replay::{CaptureFolder, IndexRow, read_index};
use warpline_testkit::sample;

use super::{SAMPLES, assert_refused, contents, read_json, run};
use crate::json;

/// The position of the last byte of a capture's version.
const VERSION: usize = 9;

fn rows(folder: &Path) -> Vec<IndexRow> {
    read_index(folder).unwrap().unwrap().map(Result::unwrap).collect()
}

fn results(report: &Value) -> Vec<[Value; 5]> {
    let members = ["hash", "txs", "gas_used", "proof", "verified"];
    let blocks = report["blocks"].as_array().unwrap();
    blocks.iter().map(|block| members.map(|member| block[member].clone())).collect()
}

#[test]
fn a_directory_opens_whole_and_takes_each_block_once() {
    for name in SAMPLES {
        let folder = sample(name);
        let replay = || results(&json(&run(&folder, "replay captures --json -").success()));
        let expected = results(&read_json(&folder, "replay.json"));
        assert_eq!(replay(), expected, "{name}");
        run(&folder, "convert captures --out same.capture").success();
        for _ in 0..2 {
            run(&folder, "convert same.capture later.capture --out captures").success();
        }
        let found = replay();
        assert_eq!((found.len(), &found[..4]), (6, &expected[..]), "{name}");
        assert_eq!(rows(&folder.path().join("captures")).len(), 6, "{name}");

        let block = include_bytes!("../../../../replay/tests/data/46147.json");
        fs::write(folder.path().join("block.json"), block).unwrap();
        run(&folder, "convert block.json --out converted").success();
        assert_eq!(results(&json(&run(&folder, "replay converted --json -"))).len(), 1, "{name}");
    }
}

#[test]
fn an_import_captures_only_the_missing_blocks() {
    let (folder, chain) = (sample(SAMPLES[0]), sample("420feae/export"));
    fs::rename(folder.path().join("captures"), chain.path().join("captures")).unwrap();
    run(&chain, "init genesis.json --datadir data").success();
    let said = crate::stdout(
        &run(&chain, "import chain.rlp --datadir data --captures captures").success(),
    );
    assert!(said.contains("2 captures added"), "{said}");
}

/// A kill or a full disk can end the index at any byte.
#[test]
fn an_interrupted_index_is_completed() {
    let folder = sample(SAMPLES[0]);
    let captures = folder.path().join("captures");
    let index = captures.join("index.csv");
    CaptureFolder::open(&captures).unwrap();
    assert_eq!(rows(&captures).len(), 4);
    let whole = contents(&captures);
    for length in 0..whole[&index].len() {
        // A new file: a child process of another test may have inherited the lock of the old one.
        fs::remove_file(&index).unwrap();
        fs::write(&index, &whole[&index][..length]).unwrap();
        CaptureFolder::open(&captures).unwrap();
        assert!(contents(&captures) == whole, "{length}");
    }
}

#[test]
fn another_compression_makes_no_other_capture() {
    let folder = sample(SAMPLES[0]);
    let path = folder.path().join("captures");
    let mut captures = CaptureFolder::open(&path).unwrap();
    let row = rows(&path).remove(0);
    let packed = row.read(&path).unwrap().bytes;
    // `docs/engine/formats.md` describes the header. Compression 0 stores the payload as it is.
    let payload = zstd::decode_all(&packed[67..]).unwrap();
    let head = [&packed[..10], &[0], &packed[11..27], &packed[19..27]].concat();
    let checksum = keccak256([&head[..], &payload].concat());
    assert!(!captures.add(row, &[&head[..], &checksum[..], &payload].concat()).unwrap());
}

#[test]
fn a_newer_directory_is_refused_and_unchanged() {
    const CONVERT: &str = "convert later.capture --out captures";
    for name in SAMPLES {
        let folder = sample(name);
        let captures = folder.path().join("captures");
        CaptureFolder::open(&captures).unwrap();
        let row = rows(&captures).remove(2);
        let (file, index) = (captures.join(&row.file), captures.join("index.csv"));
        let sound = fs::read(&file).unwrap();
        let mut newer = sound.clone();
        newer[usize::try_from(row.offset).unwrap() + VERSION] = 2;
        fs::write(&file, newer).unwrap();
        let words = [&row.file, "version 2", "newer warpline"];
        assert_refused(&folder, "replay captures", &words);
        assert_refused(&folder, CONVERT, &words);
        fs::remove_file(&index).unwrap();
        assert_refused(&folder, CONVERT, &words);

        fs::write(&file, sound).unwrap();
        fs::write(&index, "chain_id,shard\n1,").unwrap();
        assert_refused(&folder, CONVERT, &["index.csv", "newer warpline"]);
    }
}

#[test]
#[cfg(feature = "rpc")]
fn fetch_finds_single_blocks_and_keeps_newer_ones() {
    use crate::{mock::Mock, remote::NUMBER, sample::Sample, served::Served};

    let block = Sample::of_mainnet();
    let mock = Mock::start(Served::sample(&block));
    let folder = tempfile::tempdir().unwrap();
    let fetch = format!("fetch --rpc {} --blocks {NUMBER}", mock.url);
    let hash = alloy_primitives::hex::encode(&block.block.hash[..4]);
    fs::create_dir(folder.path().join("old")).unwrap();
    run(&folder, &format!("{fetch} --cache cache --out old/{NUMBER}-{hash}.capture")).success();
    let said = crate::stdout(&run(&folder, &format!("{fetch} --no-cache --out old")).success());
    assert!(said.contains("0 blocks fetched, 1 from disk"), "{said}");
    assert_eq!(contents(folder.path().join("old")).len(), 2, "the block and the index");

    let (cached, mut bytes) = contents(folder.path().join("cache")).pop_first().unwrap();
    bytes[VERSION] = 2;
    fs::write(cached, bytes).unwrap();
    assert_refused(&folder, &format!("{fetch} --cache cache"), &[&hash, "version 2"]);
}
