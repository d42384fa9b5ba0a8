//! Reading and writing chain files, including malformed ones.

use std::{
    fs,
    io::{self, Cursor, Read, Write},
};

use alloy_rlp::Header;
use proptest::prelude::*;
use warpline_chain::ChainSpec;
use warpline_replay::{
    ChainFile, ChainFileError, ChainFileWriter, MAX_BLOCK_BYTES, RawBlock, decode_block,
};

use crate::common::{TempDir, gzip, shared_data};

/// An RLP list with `length` bytes in it.
fn list(length: usize) -> Vec<u8> {
    let mut rlp = Vec::new();
    Header { list: true, payload_length: length }.encode(&mut rlp);
    rlp.resize(rlp.len() + length, 7);
    rlp
}

fn reader(bytes: impl Into<Vec<u8>>) -> ChainFile {
    ChainFile::from_reader(Cursor::new(bytes.into()))
}

/// The blocks before the first error, and the error.
fn read(file: ChainFile) -> (Vec<RawBlock>, Option<ChainFileError>) {
    let mut blocks = Vec::new();
    let mut file = file;
    while let Some(block) = file.next() {
        match block {
            Ok(block) => blocks.push(block),
            Err(error) => {
                assert!(file.next().is_none(), "a block after an error");
                return (blocks, Some(error));
            }
        }
    }
    (blocks, None)
}

fn error(bytes: impl Into<Vec<u8>>) -> String {
    read(reader(bytes)).1.unwrap().to_string()
}

/// Hands out a few bytes at a time, as a pipe does.
struct Pipe(Cursor<Vec<u8>>, usize);

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = buffer.len().min(self.1);
        self.0.read(&mut buffer[..length])
    }
}

#[test]
fn errors_name_the_offset() {
    let after = |bytes: &[u8]| [&list(3), bytes].concat();
    assert_eq!(
        error(after(&[0x83, 1, 2, 3])),
        "no block starts at byte 4: found 0x83, an RLP list starts with 0xc0 or more"
    );
    let rows: [(&[u8], &str); 7] = [
        (&[0xf8], "the block at byte 4 is cut off after 1 of 2 bytes"),
        (&[0xfa, 1, 0], "the block at byte 4 is cut off after 3 of 4 bytes"),
        (&[0xc3, 1, 0], "the block at byte 4 is cut off after 3 of 4 bytes"),
        (&[0xf8, 55], "the block at byte 4 has a malformed length"),
        (&[0xf9, 0, 99], "the block at byte 4 has a malformed length"),
        (
            &[0xfb, 0xc0, 0, 0, 0],
            "the block at byte 4 has 3221225477 bytes, the limit is 268435456",
        ),
        (&[0xff; 9], "the block at byte 4 has 18446744073709551615 bytes, the limit is 268435456"),
    ];
    for (bytes, expected) in rows {
        assert_eq!(error(after(bytes)), expected);
        assert_eq!(read(reader(after(bytes))).0.len(), 1);
    }
    // A wrong length within the limit does not cause a large allocation.
    let claim = u32::try_from(MAX_BLOCK_BYTES - 5).unwrap().to_be_bytes();
    assert!(error([&[0xfb], &claim[..]].concat()).contains("5 of 268435456 bytes"));
    assert!(read(reader([])).0.is_empty());
}

#[test]
fn truncated_compressed_files_are_errors() {
    let noise: Vec<_> = (0..9_999_u32).flat_map(|n| n.wrapping_mul(n).to_be_bytes()).collect();
    let mut bytes = list(3);
    Header { list: true, payload_length: noise.len() }.encode(&mut bytes);
    bytes.extend(noise);
    let compressed = gzip(&bytes);
    assert_eq!(read(reader(compressed.clone())).0.len(), 2);
    let (blocks, error) = read(reader(&compressed[..compressed.len() / 2]));
    assert_eq!(blocks.len(), 1);
    assert!(matches!(error, Some(ChainFileError::Unreadable { offset: 4, .. })));
}

#[test]
fn plain_and_compressed_files_have_the_same_offsets() {
    let dir = TempDir::new("chain-file");
    let bytes = [list(3), list(60), list(0)].concat();
    let plain = dir.write("chain.rlp", &bytes);
    let packed = dir.write("chain.rlp.gz", &gzip(&bytes));
    for path in [&plain, &packed] {
        let (blocks, error) = read(ChainFile::open(path).unwrap());
        let places: Vec<_> = blocks.iter().map(|block| (block.offset, block.end())).collect();
        assert_eq!(places, [(0, 4), (4, 66), (66, 67)]);
        assert!(error.is_none());
    }
    let missing = ChainFile::open(dir.path().join("nothing.rlp")).err().unwrap();
    assert!(missing.to_string().starts_with("the chain file cannot be read from byte 0"));
}

#[test]
fn the_writer_accepts_only_complete_lists() {
    let mut writer = ChainFileWriter::plain(Vec::new());
    for bytes in [&[][..], &[0x80], &[0xc1], &[0xc0, 0xc0], &[0xf8, 1, 1]] {
        assert!(matches!(writer.append(bytes), Err(ChainFileError::NotABlock { .. })));
    }
    assert!(writer.finish().unwrap().is_empty());
}

#[test]
#[ignore = "needs shared data"]
fn all_blocks_of_the_rpc_compat_chain_are_read() {
    let path = shared_data("rpc-compat/chain.rlp");
    let whole = fs::read(&path).unwrap();
    let blocks: Vec<_> = ChainFile::open(&path).unwrap().map(Result::unwrap).collect();
    assert_eq!(blocks.len(), 54);
    let joined: Vec<_> = blocks.iter().flat_map(|block| block.rlp.clone()).collect();
    assert_eq!(joined, whole);
    let chain = ChainSpec::mainnet();
    for (index, block) in blocks.iter().enumerate() {
        let decoded = decode_block(&block.rlp, &chain).unwrap();
        assert_eq!(usize::try_from(decoded.number()).unwrap(), index + 1);
    }
}

proptest! {
    #[test]
    fn written_blocks_are_read_back(
        lengths in prop::collection::vec(0..300_usize, 0..12),
        pieces in 1..70_usize,
        packed: bool,
    ) {
        let lists: Vec<_> = lengths.into_iter().map(list).collect();
        let mut writer = if packed {
            ChainFileWriter::gzip(Vec::new())
        } else {
            ChainFileWriter::plain(Vec::new())
        };
        let mut expected = Vec::new();
        for rlp in lists {
            let offset = writer.append(&rlp).unwrap();
            expected.push(RawBlock { offset, rlp });
        }
        let bytes = writer.finish().unwrap();
        let (blocks, error) = read(ChainFile::from_reader(Pipe(Cursor::new(bytes), pieces)));
        prop_assert!(error.is_none());
        prop_assert_eq!(&blocks, &expected);
    }

    #[test]
    fn a_truncated_file_gives_all_complete_blocks(
        lengths in prop::collection::vec(0..300_usize, 1..6),
        cut: prop::sample::Index,
    ) {
        let lists: Vec<_> = lengths.into_iter().map(list).collect();
        let bytes = lists.concat();
        let cut = cut.index(bytes.len());
        let (blocks, error) = read(reader(&bytes[..cut]));
        let whole = blocks.last().map_or(0, RawBlock::end);
        match error {
            None => prop_assert_eq!(whole, cut as u64),
            Some(ChainFileError::Truncated { offset, expected, found }) => {
                prop_assert_eq!(offset, whole);
                prop_assert_eq!(offset + found, cut as u64);
                prop_assert!(found < expected);
            }
            Some(error) => prop_assert!(false, "{}", error),
        }
    }

    #[test]
    fn the_reader_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..600)) {
        drop(read(ChainFile::from_reader(Cursor::new(bytes))));
    }
}

/// An entry of an era1 file. Headers and bodies are compressed.
fn era1_entry(kind: [u8; 2], data: &[u8]) -> Vec<u8> {
    let mut data = data.to_vec();
    if matches!(kind, [3 | 4, 0]) {
        let mut encoder = snap::write::FrameEncoder::new(Vec::new());
        encoder.write_all(&data).unwrap();
        data = encoder.into_inner().unwrap();
    }
    let length = u32::try_from(data.len()).unwrap().to_le_bytes();
    [&kind[..], &length, &[0, 0], &data].concat()
}

#[test]
fn an_era1_file_is_a_chain_file() {
    let block = |number: u8| {
        let (header, body) = (era1_entry([3, 0], &[0xc1, number]), [0xc2, 0xc0, 0xc0]);
        [header, era1_entry([4, 0], &body), era1_entry([6, 0], &[9; 32])].concat()
    };
    let file = [era1_entry(*b"e2", &[]), block(1), block(2), era1_entry(*b"f2", &[0; 32])].concat();
    let (blocks, error) = read(reader(file.repeat(2)));
    assert!(error.is_none(), "{error:?}");
    let found: Vec<_> = blocks.into_iter().map(|block| block.rlp).collect();
    assert_eq!(found, [1, 2, 1, 2].map(|number| [0xc4, 0xc1, number, 0xc0, 0xc0]));
    for length in 4..file.len() {
        let error = read(reader(&file[..length])).1.unwrap().to_string();
        assert!(error.contains("the era1 file"), "{length}: {error}");
    }
    let beacon = [era1_entry(*b"e2", &[]), era1_entry([2, 0], &[1])].concat();
    assert!(read(reader(beacon)).1.unwrap().to_string().contains("beacon blocks"));
}

#[test]
fn an_error_in_an_era1_file_names_the_entry_and_the_last_block() {
    let header = |number| {
        let header = alloy_consensus::Header { number, ..Default::default() };
        era1_entry([3, 0], &alloy_rlp::encode(header))
    };
    let (body, receipts) = (era1_entry([4, 0], &[0xc2, 0xc0, 0xc0]), era1_entry([5, 0], &[7; 999]));
    let good =
        [era1_entry(*b"e2", &[]), header(8192), body.clone(), receipts, header(8193)].concat();
    let mut damaged = body.clone();
    *damaged.last_mut().unwrap() ^= 1;
    for (rest, problem) in [(&damaged[..], "is damaged"), (&body[..12], "is cut off")] {
        let (blocks, error) = read(reader([&good, rest].concat()));
        let (error, at) = (error.unwrap().to_string(), good.len());
        assert_eq!(blocks.len(), 1);
        let expected = format!("from byte {at}: after block 8192, the era1 file {problem}");
        assert!(error.contains(&expected), "{error}");
    }
}
