use alloy_consensus::Header;
use warpline_format::frame;

use super::*;

fn block(number: u64, extra_data: Vec<u8>) -> RecoveredBlock {
    let header = Header { number, extra_data: extra_data.into(), ..Header::default() };
    let (hash, transactions, ommers) = (header.hash_slow(), Vec::new(), Vec::new());
    RecoveredBlock { hash, header, transactions, ommers, withdrawals: None }
}

fn choice(block: &RecoveredBlock) -> Choice {
    let head = BlockNumHash::new(block.number(), block.hash);
    Choice { head, finals: [head; 2], status: ChoiceStatus::Appended }
}

fn write(folder: &Path, blocks: &[RecoveredBlock]) -> BlockLog {
    let (mut log, _) = BlockLog::open(folder.join(CONSENSUS)).unwrap();
    for block in blocks {
        log.add(block).and_then(|()| log.choose(choice(block))).and_then(|()| log.sync()).unwrap();
    }
    log
}

#[test]
fn a_flipped_bit_loses_no_choice_and_uncovers_no_forged_one() {
    let forged = FileName::after(None).encode(&Record::Choice(choice(&block(9, Vec::new()))));
    let (folder, first) = (tempfile::tempdir().unwrap(), block(1, Vec::new()));
    let mut log = write(folder.path(), std::slice::from_ref(&first));
    log.add(&block(2, forged)).unwrap();
    let path = log.newest.0.path(&log.folder);
    let whole = fs::read(&path).unwrap();
    for byte in 0..whole.len() {
        let mut damaged = whole.clone();
        damaged[byte] ^= 1 << (byte % 8);
        File::options().write(true).open(&path).unwrap().write_all(&damaged).unwrap();
        assert_eq!(
            last_choice(folder.path()).unwrap().unwrap().head.hash,
            first.hash,
            "byte {byte}"
        );
    }
}

#[test]
fn records_after_a_torn_one_are_read() {
    let (folder, blocks) =
        (tempfile::tempdir().unwrap(), [block(1, Vec::new()), block(2, Vec::new())]);
    write(folder.path(), &blocks[..1]).newest.1.set_len(100).unwrap();
    write(folder.path(), &blocks[1..]);
    let mut log = write(folder.path(), &[]);
    assert_eq!(blocks.each_ref().map(|it| log.read(it.hash).unwrap().is_some()), [false, true]);
}

#[test]
fn pruning_keeps_later_blocks_and_the_last_choice() {
    let folder = tempfile::tempdir().unwrap();
    let blocks: Vec<_> = (1..=60).map(|number| block(number, Vec::new())).collect();
    let mut log = write(folder.path(), &blocks);
    log.prune(40);
    assert!(log.read(blocks[0].hash).unwrap().is_none());
    assert!(blocks[40..].iter().all(|it| log.read(it.hash).unwrap().is_some()));
    (1..=60).for_each(|number| log.add(&block(number, vec![1])).unwrap());
    log.prune(60);
    assert!(log.files.contains_key(&log.choice_file.unwrap()));
    assert_eq!(last_choice(folder.path()).unwrap(), Some(choice(&blocks[59]).synced()));
}

#[test]
fn a_newer_version_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let mut log = write(folder.path(), &[]);
    let mut data = log.newest.0.encode(&Record::Valid(B256::ZERO)).split_off(frame::HEADER_BYTES);
    data[8] += 1;
    log.newest.1.write_all(&frame::plain(&data)).unwrap();
    let error = BlockLog::open(log.folder).unwrap_err().to_string();
    assert!(error.contains("format version 2"), "{error}");
}

#[test]
fn the_removed_blocks_of_an_earlier_release_move_into_the_log() {
    let source = crate::ChainSource::Json(br#"{"config": {"chainId": 7}}"#.to_vec());
    let database = warpline_storage::Database::in_memory(&source.genesis_block().unwrap()).unwrap();
    let (folder, [whole, cut]) =
        (tempfile::tempdir().unwrap(), [1, 2].map(|it| block(it, Vec::new())));
    let path = |block: &RecoveredBlock| folder.path().join(format!("{}.rlp", block.hash));
    let rlp = alloy_rlp::encode(alloy_consensus::Block::<alloy_consensus::TxEnvelope>::uncle(
        whole.header.clone(),
    ));
    fs::write(path(&whole), &rlp).unwrap();
    fs::write(path(&cut), &rlp[..100]).unwrap();
    let open = || BlockLog::open(folder.path().to_owned()).unwrap().0;
    open().migrate(&crate::ChainReader::new(database).unwrap().view()).unwrap();
    assert_eq!(open().read(whole.hash).unwrap().unwrap().block().header, whole.header);
    assert_eq!([&whole, &cut].map(|it| path(it).exists()), [false, true]);
}
