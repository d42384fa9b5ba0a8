//! Files of checksummed, versioned records: certificates, the mempool journal, and the
//! payloads and the write-ahead log `blocks-N.log` of older releases. This release has its
//! write-ahead log in the [database](Database::log).
//!
//! ```text
//! record   a frame with the payload
//! payload  RLP of the content ++ RLP of the version (absent: 1)
//! content  in version 1, the list: block, senders of its transactions
//! ```
//!
//! A frame adds a length and a checksum. Later versions may change only the content, so every release can tell a newer
//! record from a damaged one. The version comes last, because the old release at commit 420feae knows no versions and
//! ignores trailing bytes.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use alloy_consensus::{Block, BlockBody};
use alloy_primitives::Address;
use alloy_rlp::{Decodable, Encodable, RlpDecodable};
use warpline_format::{Newer, frame};
use warpline_primitives::{RecoveredBlock, Transaction};
use warpline_storage::{Database, StorageError};

/// The version of a record's content.
const VERSION: u32 = 1;

/// A log record that is damaged, or whose block the chain rejects. The records before it are valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: cannot restore the block at byte {offset}", .path.display())]
pub(super) struct DamagedLog {
    /// The path of the file.
    pub(super) path: PathBuf,
    /// The start of the record.
    pub(super) offset: usize,
}

/// Why an intact record cannot be read. Going on without it would lose blocks that clients have seen.
#[derive(Debug, thiserror::Error)]
enum UnknownRecord {
    #[error(transparent)]
    Newer(#[from] Newer),
    #[error(
        "{} has an intact record that does not fit format version {VERSION}: start and stop the \
         warpline that wrote it. The file is unchanged",
        .0.display()
    )]
    Layout(PathBuf),
}

#[derive(RlpDecodable)]
struct Payload {
    block: Block<Transaction>,
    senders: Vec<Address>,
}

/// Frames `content` as a record.
pub(crate) fn encode_record(content: &impl Encodable) -> Vec<u8> {
    let mut payload = alloy_rlp::encode(content);
    VERSION.encode(&mut payload);
    frame::plain(&payload)
}

/// The payload of the first record, and the bytes after it. `None` if it is damaged or incomplete.
fn unframe(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    frame::split_plain(bytes).or_else(|| frame::legacy::split_record(bytes))
}

fn version(mut payload: &[u8]) -> Option<u32> {
    let content = alloy_rlp::Header::decode(&mut payload).ok()?;
    match payload.get(content.payload_length..)? {
        [] => Some(1),
        mut version => u32::decode(&mut version).ok(),
    }
}

/// Decodes a payload from the file `name`.
fn decode(name: &Path, payload: &[u8]) -> Result<RecoveredBlock, UnknownRecord> {
    content(name, payload).map(Payload::into_block)
}

fn content<T: Decodable>(name: &Path, payload: &[u8]) -> Result<T, UnknownRecord> {
    let layout = || UnknownRecord::Layout(name.to_owned());
    Newer::check(name, version(payload).ok_or_else(layout)?, VERSION)?;
    T::decode(&mut &*payload).map_err(|_| layout())
}

impl Payload {
    fn into_block(self) -> RecoveredBlock {
        let Self { block, senders } = self;
        let transactions = block.body.transactions.into_iter().zip(senders);
        let transactions =
            transactions.map(|(tx, sender)| warpline_storage::with_sender(tx, sender));
        RecoveredBlock {
            hash: block.header.hash_slow(),
            header: block.header,
            transactions: transactions.collect(),
            ommers: block.body.ommers,
            withdrawals: block.body.withdrawals,
        }
    }
}

/// Reads a file with one record. Returns `None` if the file is missing or damaged.
///
/// Fails if the record has a newer or unknown format.
pub(super) fn read_record<T: Decodable>(path: &Path) -> Result<Option<T>, StorageError> {
    let failed = |source| StorageError::Io { path: path.to_owned(), source };
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(failed)?,
    };
    let Some((payload, _)) = unframe(&bytes) else {
        tracing::error!(file = %path.display(), "the file is damaged, and is left out");
        return Ok(None);
    };
    let unknown = |error| failed(io::Error::new(io::ErrorKind::Unsupported, error));
    content(path, payload).map(Some).map_err(unknown)
}

/// As [`read_record`], for the intact records of a file with any number of them.
pub(crate) fn read_records<T: Decodable>(path: &Path) -> Result<Vec<T>, StorageError> {
    let failed = |source| StorageError::Io { path: path.to_owned(), source };
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read.map_err(failed)?,
    };
    let (mut records, mut rest, mut skipped) = (Vec::new(), &bytes[..], 0);
    while !rest.is_empty() {
        let Some((payload, after)) = unframe(rest) else {
            (rest, skipped) = (&rest[1..], skipped + 1);
            continue;
        };
        let unknown = |error| failed(io::Error::new(io::ErrorKind::Unsupported, error));
        records.push(content(path, payload).map_err(unknown)?);
        rest = after;
    }
    if skipped > 0 {
        tracing::error!(file = %path.display(), bytes = skipped, "damaged records are left out");
    }
    Ok(records)
}

/// As [`read_record`], for a block.
pub(super) fn read_block(path: &Path) -> Result<Option<RecoveredBlock>, StorageError> {
    Ok(read_record(path)?.map(Payload::into_block))
}

/// The files of the log, oldest first.
fn files(directory: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let io = |source| StorageError::Io { path: directory.to_owned(), source };
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).map_err(io)? {
        let path = entry.map_err(io)?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let number = name.strip_prefix("blocks-").and_then(|name| name.strip_suffix(".log"));
        let number = number.and_then(|number| number.parse::<u64>().ok());
        files.extend(number.map(|number| (number, path.clone())));
    }
    files.sort_unstable();
    Ok(files.into_iter().map(|(_, path)| path).collect())
}

/// Whether `directory` has the write-ahead log of a sequencer or follower.
pub(super) fn exists(directory: &Path) -> bool {
    Database::has_log(directory) || files(directory).is_ok_and(|files| !files.is_empty())
}

/// Deletes the log, after the database has its blocks. Damaged files are kept under other names.
pub(super) fn remove(directory: &Path, damaged: &[DamagedLog]) -> Result<(), StorageError> {
    for path in files(directory)? {
        let removed = match damaged.iter().any(|damaged| damaged.path == path) {
            true => fs::rename(&path, path.with_extension("damaged")),
            false => fs::remove_file(&path),
        };
        removed.map_err(|source| StorageError::Io { path, source })?;
    }
    Ok(())
}

/// Passes the blocks of the log to `add`, in order. `add` returns `false` if it rejects a block.
///
/// Skips the rest of a file after a damaged record or a rejected block, and returns these offsets.
/// A power failure can leave a torn record at the end of the newest file, and undo deletions.
///
/// Fails before the first block if any record has a newer or unknown format.
pub(super) fn read<E: From<StorageError>>(
    directory: &Path,
    add: impl FnMut(RecoveredBlock) -> Result<bool, E>,
) -> Result<Vec<DamagedLog>, E> {
    // The first pass only checks the formats.
    visit::<E>(directory, |_| Ok(true))?;
    visit(directory, add)
}

fn visit<E: From<StorageError>>(
    directory: &Path,
    mut add: impl FnMut(RecoveredBlock) -> Result<bool, E>,
) -> Result<Vec<DamagedLog>, E> {
    let unknown = |error| {
        let source = io::Error::new(io::ErrorKind::Unsupported, error);
        StorageError::Io { path: directory.to_owned(), source }
    };
    let mut damaged = Vec::new();
    for path in files(directory)? {
        let bytes =
            fs::read(&path).map_err(|source| StorageError::Io { path: path.clone(), source })?;
        let name = path.strip_prefix(directory).unwrap_or(&path);
        let mut offset = 0;
        while let Some((payload, after)) = unframe(&bytes[offset..])
            && add(decode(name, payload).map_err(unknown)?)?
        {
            offset = bytes.len() - after.len();
        }
        if offset < bytes.len() {
            damaged.push(DamagedLog { path, offset });
        }
    }
    Ok(damaged)
}

/// Encodes a block as RLP.
pub fn encode_block(block: &RecoveredBlock) -> Vec<u8> {
    alloy_rlp::encode(plain_block(block))
}

/// Returns a block in the form that Ethereum encodes.
fn plain_block(block: &RecoveredBlock) -> Block<&Transaction> {
    let RecoveredBlock { header, transactions, ommers, withdrawals, .. } = block;
    let transactions = transactions.iter().map(|tx| tx.inner()).collect();
    let (ommers, withdrawals) = (ommers.clone(), withdrawals.clone());
    BlockBody { transactions, ommers, withdrawals }.into_block(header.clone())
}

#[cfg(test)]
mod tests {
    use alloy_consensus::Header;

    use super::*;

    fn encode(block: &RecoveredBlock) -> Vec<u8> {
        #[derive(alloy_rlp::RlpEncodable)]
        struct Payload<'b>(Block<&'b Transaction>, Vec<Address>);
        encode_record(&Payload(plain_block(block), Vec::new()))
    }

    fn block(number: u64) -> RecoveredBlock {
        let header = Header { number, extra_data: vec![7; 20].into(), ..Header::default() };
        RecoveredBlock {
            hash: header.hash_slow(),
            header,
            transactions: Vec::new(),
            ommers: Vec::new(),
            withdrawals: None,
        }
    }

    /// Writes `count` blocks to two files, and returns the second one.
    fn write(directory: &Path, count: u64) -> PathBuf {
        fs::write(directory.join("blocks-1.log"), encode(&block(1))).unwrap();
        let later: Vec<_> = (2..=count).flat_map(|number| encode(&block(number))).collect();
        fs::write(directory.join("blocks-2.log"), later).unwrap();
        directory.join("blocks-2.log")
    }

    fn numbers(directory: &Path) -> (Vec<u64>, Vec<DamagedLog>) {
        let mut numbers = Vec::new();
        let damaged = read::<StorageError>(directory, |found| {
            assert_eq!(found.hash, block(found.number()).hash);
            numbers.push(found.number());
            Ok(true)
        });
        (numbers, damaged.unwrap())
    }

    #[test]
    fn blocks_before_the_damage_are_kept() {
        let directory = tempfile::tempdir().unwrap();
        let file = write(directory.path(), 3);
        assert_eq!(numbers(directory.path()), (vec![1, 2, 3], Vec::new()));
        let whole = fs::read(&file).unwrap();
        let second = encode(&block(2)).len();
        for length in 0..whole.len() {
            fs::write(&file, &whole[..length]).unwrap();
            let (found, damaged) = numbers(directory.path());
            assert_eq!(found.len(), 1 + usize::from(length >= second), "cut at {length}");
            assert_eq!(damaged.len() == 1, length != 0 && length != second, "cut at {length}");
        }
        for byte in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[byte] ^= 1 << (byte % 8);
            fs::write(&file, damaged).unwrap();
            let (found, damaged) = numbers(directory.path());
            assert_eq!(found.len(), 1 + usize::from(byte >= second), "bit in byte {byte}");
            assert_eq!(damaged.len(), 1, "bit in byte {byte}");
        }
    }

    #[test]
    fn zeros_after_a_power_failure_are_damage() {
        let directory = tempfile::tempdir().unwrap();
        let path = write(directory.path(), 2);
        fs::write(&path, [0; 64]).unwrap();
        assert_eq!(numbers(directory.path()), (vec![1], vec![DamagedLog { path, offset: 0 }]));
    }

    #[test]
    fn intact_records_of_other_formats_are_refused_before_any_block() {
        let mut same_content = encode(&block(3)).split_off(frame::HEADER_BYTES);
        *same_content.last_mut().unwrap() = 2;
        for (payload, expected) in [
            (&same_content[..], "blocks-2.log has format version 2,"),
            (b"\x83new\x07", "blocks-2.log has format version 7,"),
            (b"\xc1\x01", "blocks-2.log has an intact record"),
            (b"\xff", "blocks-2.log has an intact record"),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let file = write(directory.path(), 2);
            fs::write(file, [encode(&block(2)), frame::plain(payload)].concat()).unwrap();
            let error = read::<StorageError>(directory.path(), |_| panic!("a block")).unwrap_err();
            assert!(error.to_string().contains(expected) && !error.is_damage(), "{error}");
        }
    }
}
