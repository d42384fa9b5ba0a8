//! A log of the blocks that the database may not have yet.
//!
//! Writing a block to the database changes many pages. Appending it to a file takes one system
//! call. So the node appends a block to the log before clients see it, and writes it to the
//! database later. After a crash, the node executes the blocks of the log again, which also proves
//! their state roots.
//!
//! ```text
//! blocks-901.log   record 901, 902 ... 964    deleted when the database has block 964
//! blocks-965.log   record 965, 966 ...        new blocks
//!
//! record   length of the payload (4 bytes) ++ CRC-32 of the payload (4 bytes) ++ payload
//! payload  RLP of the content ++ RLP of the version (absent: 1)
//! content  in version 1, the list: block, senders of its transactions
//! ```
//!
//! Later versions may change only the content. So every release can tell a newer record from a
//! damaged one. The version comes last, where release 420feae ignores it.
//!
//! If the process is killed, the operating system still writes the file. A power failure can lose
//! records that are not synced yet. A thread syncs the newest file as often as the disk allows.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::Duration,
};

use alloy_consensus::{Block, BlockBody};
use alloy_primitives::Address;
use alloy_rlp::{Decodable, Encodable, RlpDecodable, RlpEncodable};
use parking_lot::{Condvar, Mutex};
use warpline_format::{Newer, disk};
use warpline_primitives::{RecoveredBlock, Transaction};
use warpline_storage::StorageError;

use crate::health::{Concern, Health};

/// The node is not ready while a write or a sync of the log takes longer.
pub(super) const MAX_WRITE_TIME: Duration = Duration::from_secs(30);
/// The version of a record's content.
const VERSION: u32 = 1;
const HEADER_BYTES: usize = 8;
/// A larger record is damaged. The largest valid block is much smaller.
const MAX_RECORD_BYTES: usize = 1 << 30;

/// A record of the log that is damaged, or whose block does not fit. The records before it are valid.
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

#[derive(RlpEncodable, RlpDecodable)]
struct Payload {
    block: Block<Transaction>,
    senders: Vec<Address>,
}

/// The files of the log. Dropping it keeps them.
#[derive(Debug)]
pub(super) struct BlockLog {
    directory: PathBuf,
    /// Older files with the number of their last block.
    older: Vec<(PathBuf, u64)>,
    /// The newest file. `None` until there is a block.
    current: Option<LogFile>,
    syncer: Arc<Syncer>,
}

#[derive(Debug)]
struct LogFile {
    path: PathBuf,
    file: Arc<File>,
    /// The length of all complete records.
    length: u64,
    /// The number of the last block.
    last: u64,
}

impl BlockLog {
    /// Starts a log in `directory`, which must have none.
    pub(super) fn create(directory: &Path) -> Result<Self, StorageError> {
        let syncer = Arc::new(Syncer::default());
        let shared = Arc::clone(&syncer);
        let thread = thread::Builder::new().name("sync".into()).spawn(move || shared.run());
        thread.map_err(|source| StorageError::Io { path: directory.to_owned(), source })?;
        Ok(Self { directory: directory.to_owned(), older: Vec::new(), current: None, syncer })
    }

    /// Reports failed syncs to `health`.
    pub(super) fn report_to(&self, health: Health) {
        self.syncer.state.lock().health = health;
    }

    /// Appends a block.
    pub(super) fn append(&mut self, block: &RecoveredBlock) -> Result<(), StorageError> {
        let number = block.number();
        if self.current.is_none() {
            let path = self.directory.join(format!("blocks-{number}.log"));
            let file = OpenOptions::new().create(true).append(true).open(&path);
            let file = file.map_err(|source| StorageError::Io { path: path.clone(), source })?;
            self.current = Some(LogFile { path, file: Arc::new(file), length: 0, last: number });
        }
        let Some(LogFile { path, file, length, last }) = &mut self.current else { return Ok(()) };
        let record = encode(block);
        if let Err(source) = (&**file).write_all(&record) {
            // Later records must not follow an incomplete one.
            let _ = disk::truncate(file, path, *length);
            return Err(StorageError::Io { path: path.clone(), source });
        }
        *length += record.len() as u64;
        *last = number;
        self.syncer.sync(file);
        Ok(())
    }

    /// Makes the deletion of files durable.
    pub(super) fn sync_directory(&self) -> Result<(), StorageError> {
        let synced = disk::sync_folder(&self.directory);
        synced.map_err(|source| StorageError::Io { path: self.directory.clone(), source })
    }

    /// Lets later blocks go to a new file.
    pub(super) fn rotate(&mut self) {
        self.older.extend(self.current.take().map(|LogFile { path, last, .. }| (path, last)));
    }

    /// Deletes the older files whose last block is at most `number`: the database has their blocks.
    pub(super) fn forget(&mut self, number: u64) {
        self.older.retain(|(path, last)| {
            // A file that stays is harmless: its blocks are known after a restart.
            *last > number || fs::remove_file(path).is_err()
        });
    }
}

impl Drop for BlockLog {
    fn drop(&mut self) {
        self.syncer.end();
    }
}

/// Syncs files on a thread of its own.
#[derive(Debug, Default)]
struct Syncer {
    state: Mutex<Pending>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Pending {
    files: Vec<Arc<File>>,
    ends: bool,
    health: Health,
}

impl Syncer {
    fn sync(&self, file: &Arc<File>) {
        let mut state = self.state.lock();
        if !state.files.iter().any(|waiting| Arc::ptr_eq(waiting, file)) {
            state.files.push(Arc::clone(file));
            self.changed.notify_one();
        }
    }

    fn end(&self) {
        self.state.lock().ends = true;
        self.changed.notify_one();
    }

    fn run(&self) {
        let mut state = self.state.lock();
        loop {
            match state.files.pop() {
                Some(file) => {
                    let (health, sync) = (state.health.clone(), || file.sync_data());
                    let sync = || health.watch_write(Concern::BlockLogSync, MAX_WRITE_TIME, sync);
                    let synced = parking_lot::MutexGuard::unlocked(&mut state, sync);
                    if let Err(error) = synced {
                        tracing::error!(%error, "the block log cannot be synced");
                    }
                }
                None if state.ends => return,
                None => self.changed.wait(&mut state),
            }
        }
    }
}

pub(super) fn encode(block: &RecoveredBlock) -> Vec<u8> {
    let senders = block.transactions.iter().map(|transaction| transaction.signer()).collect();
    record_of(&Payload { block: plain_block(block), senders })
}

/// The record of a `content`, which is an RLP list.
pub(super) fn record_of(content: &impl Encodable) -> Vec<u8> {
    let mut payload = alloy_rlp::encode(content);
    VERSION.encode(&mut payload);
    frame(&payload)
}

fn frame(payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
    let mut record = Vec::with_capacity(HEADER_BYTES + payload.len());
    record.extend_from_slice(&length.to_be_bytes());
    record.extend_from_slice(&crc32fast::hash(payload).to_be_bytes());
    record.extend_from_slice(payload);
    record
}

/// Returns the payload of the first record. `None` if it is damaged or incomplete.
fn unframe(bytes: &[u8]) -> Option<&[u8]> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
    let payload = rest.get(..length).filter(|_| length <= MAX_RECORD_BYTES)?;
    // A power failure can leave zeros, which look like an empty payload with its checksum.
    (length > 0 && crc32fast::hash(payload) == u32::from_be_bytes(*checksum)).then_some(payload)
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
    let Some(payload) = unframe(&bytes) else {
        tracing::error!(file = %path.display(), "the file is damaged, and is left out");
        return Ok(None);
    };
    let unknown = |error| failed(io::Error::new(io::ErrorKind::Unsupported, error));
    content(path, payload).map(Some).map_err(unknown)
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

/// Whether `directory` has a log. The database beside it may then lack the newest blocks.
pub fn has_log(directory: &Path) -> bool {
    files(directory).is_ok_and(|files| !files.is_empty())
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

/// Passes the blocks of the log to `add`, in order. `add` returns `false` if a block does not fit.
///
/// Leaves out the rest of a file after a damaged record, or after a block that does not fit, and returns
/// the places. A power failure can leave an incomplete record at the end of the newest file, and bring
/// back deleted files.
///
/// Fails before the first block if any record has a newer or unknown format.
pub(super) fn read<E: From<StorageError>>(
    directory: &Path,
    add: impl FnMut(RecoveredBlock) -> Result<bool, E>,
) -> Result<Vec<DamagedLog>, E> {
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
        while let Some(payload) = unframe(&bytes[offset..])
            && add(decode(name, payload).map_err(unknown)?)?
        {
            offset += HEADER_BYTES + payload.len();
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
fn plain_block(block: &RecoveredBlock) -> Block<Transaction> {
    let RecoveredBlock { header, transactions, ommers, withdrawals, .. } = block;
    let transactions = transactions.iter().map(|tx| tx.inner().clone()).collect();
    let (ommers, withdrawals) = (ommers.clone(), withdrawals.clone());
    BlockBody { transactions, ommers, withdrawals }.into_block(header.clone())
}

#[cfg(test)]
mod tests {
    use alloy_consensus::Header;

    use super::*;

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
        let mut log = BlockLog::create(directory).unwrap();
        for number in 1..=count {
            log.append(&block(number)).unwrap();
            if number == 1 {
                log.rotate();
            }
        }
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
        let mut same_content = encode(&block(3)).split_off(HEADER_BYTES);
        *same_content.last_mut().unwrap() = 2;
        for (payload, expected) in [
            (&same_content[..], "blocks-2.log has format version 2,"),
            (b"\x83new\x07", "blocks-2.log has format version 7,"),
            (b"\xc1\x01", "blocks-2.log has an intact record"),
            (b"\xff", "blocks-2.log has an intact record"),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let file = write(directory.path(), 2);
            fs::write(file, [encode(&block(2)), frame(payload)].concat()).unwrap();
            let error = read::<StorageError>(directory.path(), |_| panic!("a block")).unwrap_err();
            assert!(error.to_string().contains(expected) && !error.is_damage(), "{error}");
        }
    }

    #[test]
    fn files_are_deleted_when_the_database_has_their_blocks() {
        let directory = tempfile::tempdir().unwrap();
        let mut log = BlockLog::create(directory.path()).unwrap();
        for number in 1..=4 {
            log.append(&block(number)).unwrap();
            log.rotate();
        }
        log.append(&block(5)).unwrap();
        log.forget(3);
        assert_eq!(numbers(directory.path()), (vec![4, 5], Vec::new()));
        drop(log);
        remove(directory.path(), &[]).unwrap();
        assert!(!has_log(directory.path()));
    }
}
