//! The log of blocks on which the machines agree, in a database of its own.
//!
//! Each change is on the disk before the call returns. The chain's own database may lag behind: after a crash,
//! the machine executes the blocks of the log again, starting at the last [`Note`].
//!
//! Each entry and each value ends with the CRC-32 of its key and itself, because redb verifies pages only at the start.

use std::{
    fmt::Debug,
    io,
    ops::RangeBounds,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use alloy_eips::BlockNumHash;
use alloy_primitives::B256;
use openraft::{
    LogState, OptionalSend, RaftLogId as _, RaftLogReader, StorageIOError,
    storage::{LogFlushed, RaftLogStorage},
};
use redb::{
    Database, Durability, ReadableDatabase as _, ReadableTable as _, ReadableTableMetadata as _,
    TableDefinition, TableError, WriteTransaction,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use warpline_format::{Newer, Step, inspect, migrate};

use crate::{
    Failure,
    raft::{LogEntry, LogId, MemberId, SnapshotMeta, StorageError, Types, Vote},
};

/// The version of the tables and their values, including the [`Note`], which is Raft's snapshot.
const FORMAT_VERSION: u32 = 2;
/// The migrations. The first one leads from version 1 to 2.
const STEPS: [Step<LogError>; FORMAT_VERSION as usize - 1] = [add_checksums];

const ENTRIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");
const VALUES: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("values");

/// The log's share of the cache of a node.
pub(crate) const CACHE_SHARE: usize = 32;
/// Upper bound on the size of a message with several blocks, in bytes.
const MAX_READ: usize = 4 << 20;

/// The names of the values beside the entries.
pub(crate) const IDENTITY: &str = "identity";
pub(crate) const NOTE: &str = "note";
pub(crate) const FENCE: &str = "fence";
pub(crate) const VOTE: &str = "vote";
const COMMITTED: &str = "committed";
const PURGED: &str = "purged";
const VERSION: &str = "version";

/// The identity of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) id: MemberId,
    /// The cluster's number; `None` until the machine joins one.
    pub(crate) cluster: Option<u64>,
    /// The first block and the rules of the chain.
    pub(crate) rules: B256,
    /// Whether the machine still has to found its cluster.
    pub(crate) is_founding: bool,
}

/// The chain after an entry of the log. The disk has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Note {
    pub(crate) meta: SnapshotMeta,
    pub(crate) head: BlockNumHash,
}

/// A member that has forgotten a vote or an entry would void the guarantees of Raft.
const ADVICE: &str = "Empty the file cluster.redb, remove this machine with `warpline cluster remove`, and add it again";

/// Why the log cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The database cannot be opened. The node may be running.
    #[error("cannot open the cluster's log: {0}")]
    Open(#[from] redb::DatabaseError),
    /// The database cannot be read or written.
    #[error("the cluster's log: {0}")]
    Database(#[from] redb::Error),
    /// A write has failed earlier. The machine must stop, and reads the log again when it starts.
    #[error(
        "an earlier write to the cluster's log has failed: check the disk, and start the node again"
    )]
    Failed,
    /// A value is damaged.
    #[error("the cluster's log is damaged: {0}. {ADVICE}")]
    Damaged(#[from] postcard::Error),
}

/// Implements the conversion that `?` needs for each error of `redb`.
macro_rules! database_errors {
    ($($error:ident),*) => {
        $(impl From<redb::$error> for LogError {
            fn from(error: redb::$error) -> Self {
                Self::Database(error.into())
            }
        })*
    };
}
database_errors!(TransactionError, TableError, StorageError, CommitError, SetDurabilityError);

/// The log, and whether a value could not be written. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Log(Arc<Database>, Arc<AtomicBool>);

impl Log {
    /// Opens or creates the log. An older one is migrated, and a newer one is refused unchanged.
    pub(crate) fn open(path: &Path, cache_bytes: usize) -> Result<Self, Failure> {
        let (mut builder, mut found) = (Database::builder(), None);
        builder.set_cache_size(cache_bytes);
        if path.metadata().is_ok_and(|file| file.len() > 0) {
            let unchanged = match inspect(builder.set_check_integrity_on_open(true), path) {
                Err(redb::DatabaseError::Storage(error @ redb::StorageError::Corrupted(_))) => {
                    return Err(format!("{} is damaged: {error}. {ADVICE}", path.display()).into());
                }
                unchanged => Self::new(unchanged.map_err(LogError::Open)?),
            };
            found = unchanged.value(VERSION, |bytes| Ok(postcard::from_bytes(bytes)?))?;
        }
        let found = found.unwrap_or(1);
        Newer::check(path, found, FORMAT_VERSION)?;
        let log = Self::new(
            builder.set_check_integrity_on_open(false).create(path).map_err(LogError::Open)?,
        );
        migrate(&log.0, found, &STEPS, |transaction, version| {
            transaction
                .open_table(VALUES)?
                .insert(VERSION, &*seal(VERSION.as_bytes(), &version)?)?;
            Ok(())
        })?;
        warpline_format::disk::sync_folder(&path.with_file_name("."))?;
        Ok(log)
    }

    /// After a commit in one phase, redb takes a damaged page for a torn one, and silently returns to the commit before.
    fn begin_write(&self) -> Result<WriteTransaction, LogError> {
        let mut transaction = self.0.begin_write()?;
        transaction.set_two_phase_commit(true);
        Ok(transaction)
    }

    fn new(database: Database) -> Self {
        Self(Arc::new(database), Arc::default())
    }

    /// Opens a log in a simulated file.
    #[cfg(test)]
    pub(crate) fn in_backend(backend: impl redb::StorageBackend) -> Result<Self, LogError> {
        Ok(Self::new(Database::builder().create_with_backend(backend)?))
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, LogError> {
        self.value(name, |bytes| unseal(name.as_bytes(), bytes))
    }

    fn value<T>(
        &self,
        name: &str,
        decode: impl Fn(&[u8]) -> Result<T, LogError>,
    ) -> Result<Option<T>, LogError> {
        if self.1.load(Ordering::Relaxed) {
            return Err(LogError::Failed);
        }
        let transaction = self.0.begin_read()?;
        let values = match transaction.open_table(VALUES) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(None),
            values => values?,
        };
        let value = values.get(name)?;
        value.map(|value| decode(value.value())).transpose()
    }

    pub(crate) fn put<T: Serialize>(&self, name: &str, value: &T) -> Result<(), LogError> {
        let written = self.put_with(name, value, Durability::Immediate);
        self.1.fetch_or(written.is_err(), Ordering::Relaxed);
        written
    }

    fn put_with<T: Serialize>(
        &self,
        name: &str,
        value: &T,
        durability: Durability,
    ) -> Result<(), LogError> {
        let mut transaction = self.begin_write()?;
        transaction.set_durability(durability)?;
        transaction.open_table(VALUES)?.insert(name, &*seal(name.as_bytes(), value)?)?;
        Ok(transaction.commit()?)
    }

    /// Returns the entries in `range` until they have more than `max_bytes`, but at least one.
    pub(crate) fn read(
        &self,
        range: impl RangeBounds<u64>,
        max_bytes: usize,
    ) -> Result<Vec<LogEntry>, LogError> {
        let transaction = self.0.begin_read()?;
        let table = match transaction.open_table(ENTRIES) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(Vec::new()),
            table => table?,
        };
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for entry in table.range(range)? {
            let (index, entry) = entry?;
            bytes += entry.value().len();
            if bytes > max_bytes && !entries.is_empty() {
                break;
            }
            entries.push(unseal(&index.value().to_be_bytes(), entry.value())?);
        }
        Ok(entries)
    }

    fn write(&self, entries: impl IntoIterator<Item = LogEntry>) -> Result<(), LogError> {
        let transaction = self.begin_write()?;
        let mut table = transaction.open_table(ENTRIES)?;
        for entry in entries {
            let index = entry.get_log_id().index;
            table.insert(index, &*seal(&index.to_be_bytes(), &entry)?)?;
        }
        drop(table);
        Ok(transaction.commit()?)
    }

    /// Removes the entries in `range`. `purged` is the last one if these are the oldest entries.
    fn remove(&self, range: impl RangeBounds<u64>, purged: Option<LogId>) -> Result<(), LogError> {
        let transaction = self.begin_write()?;
        transaction.open_table(ENTRIES)?.retain_in(range, |_, _| false)?;
        if let Some(purged) = purged {
            let purged = seal(PURGED.as_bytes(), &purged)?;
            transaction.open_table(VALUES)?.insert(PURGED, &*purged)?;
        }
        Ok(transaction.commit()?)
    }

    /// Removes old entries if some are missing. A machine that continues from a note of the leader gets new entries
    /// at once, and a crash can prevent that it removes the old ones.
    pub(crate) fn close_gap(&self) -> Result<(), LogError> {
        let Some(note) = self.get::<Note>(NOTE)?.and_then(|note| note.meta.last_log_id) else {
            return Ok(());
        };
        let LogState { last_purged_log_id: purged, last_log_id: last } = self.state()?;
        let next = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
        let transaction = self.0.begin_read()?;
        let count = match transaction.open_table(ENTRIES) {
            Err(TableError::TableDoesNotExist(_)) => 0,
            table => table?.len()?,
        };
        if next(last) > next(purged) + count {
            self.remove(..=note.index, Some(note))?;
        }
        Ok(())
    }

    fn state(&self) -> Result<LogState<Types>, LogError> {
        let last_purged_log_id = self.get(PURGED)?;
        let transaction = self.0.begin_read()?;
        let last = match transaction.open_table(ENTRIES) {
            Err(TableError::TableDoesNotExist(_)) => None,
            table => match table?.last()? {
                Some((index, entry)) => {
                    let entry: LogEntry = unseal(&index.value().to_be_bytes(), entry.value())?;
                    Some(entry.log_id)
                }
                None => None,
            },
        };
        Ok(LogState { last_purged_log_id, last_log_id: last.or(last_purged_log_id) })
    }
}

fn checksum(key: &[u8], bytes: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new_with_initial(crc32fast::hash(key));
    hasher.update(bytes);
    hasher.finalize().to_be_bytes()
}

fn seal(key: &[u8], value: &impl Serialize) -> Result<Vec<u8>, LogError> {
    let mut bytes = postcard::to_stdvec(value)?;
    bytes.extend(checksum(key, &bytes));
    Ok(bytes)
}

fn unseal<T: DeserializeOwned>(key: &[u8], sealed: &[u8]) -> Result<T, LogError> {
    match sealed.split_last_chunk() {
        Some((bytes, found)) if *found == checksum(key, bytes) => Ok(postcard::from_bytes(bytes)?),
        _ => Err(postcard::Error::DeserializeBadCrc.into()),
    }
}

/// Leads from version 1 to 2.
fn add_checksums(transaction: &WriteTransaction) -> Result<(), LogError> {
    let sealed = |key: &[u8], bytes: &[u8]| [bytes, &checksum(key, bytes)].concat();
    let (mut values, mut entries) =
        (transaction.open_table(VALUES)?, transaction.open_table(ENTRIES)?);
    for name in [IDENTITY, NOTE, FENCE, VOTE, COMMITTED, PURGED] {
        let value = values.get(name)?.map(|it| sealed(name.as_bytes(), it.value()));
        value.map(|value| values.insert(name, &*value)).transpose()?;
    }
    let indices: Result<Vec<_>, _> = entries.iter()?.map(|it| it.map(|it| it.0.value())).collect();
    for index in indices? {
        let entry = entries.get(index)?.map(|it| sealed(&index.to_be_bytes(), it.value()));
        entry.map(|entry| entries.insert(index, &*entry)).transpose()?;
    }
    Ok(())
}

fn read_failed(error: LogError) -> StorageError {
    StorageIOError::read_logs(&error).into()
}

fn write_failed(error: LogError) -> StorageError {
    StorageIOError::write_logs(&error).into()
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<LogEntry>, StorageError> {
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        self.read(range, usize::MAX).map_err(read_failed)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<LogEntry>, StorageError> {
        self.read(start..end, MAX_READ).map_err(read_failed)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError> {
        self.state().map_err(read_failed)
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        self.put(VOTE, vote).map_err(write_failed)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        self.get(VOTE).map_err(read_failed)
    }

    /// A crash may lose this value. The machine then waits until the leader repeats it.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.put_with(COMMITTED, &committed, Durability::None).map_err(write_failed)
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(self.get(COMMITTED).map_err(read_failed)?.flatten())
    }

    async fn append<I>(
        &mut self,
        entries: I,
        flushed: LogFlushed<Types>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let written = self.write(entries);
        let result = written.as_ref().copied().map_err(|error| io::Error::other(error.to_string()));
        flushed.log_io_completed(result);
        written.map_err(write_failed)
    }

    async fn truncate(&mut self, first: LogId) -> Result<(), StorageError> {
        self.remove(first.index.., None).map_err(write_failed)
    }

    async fn purge(&mut self, last: LogId) -> Result<(), StorageError> {
        self.remove(..=last.index, Some(last)).map_err(write_failed)
    }
}

#[cfg(test)]
mod tests {
    use openraft::{
        CommittedLeaderId, EntryPayload,
        testing::{StoreBuilder, Suite},
    };

    use super::{
        BlockNumHash, FENCE, Log, LogEntry, LogError, LogId, NOTE, Note, SnapshotMeta,
        StorageError, Types,
    };
    use crate::{
        machine::{Heads, Machine},
        simulation::{Chain, Disk},
    };

    struct Empty;

    impl StoreBuilder<Types, Log, Machine<Chain>> for Empty {
        async fn build(&self) -> Result<((), Log, Machine<Chain>), StorageError> {
            let log = Log::in_backend(Disk::default()).unwrap();
            let machine = Machine::new(Chain::alone(), log.clone(), Heads::default()).unwrap();
            Ok(((), log, machine))
        }
    }

    /// `openraft` does not write on a machine without a cluster, so it does not notice the failure.
    #[test]
    fn a_failed_write_stops_the_machine() {
        let disk = Disk::default();
        let log = Log::in_backend(disk.clone()).unwrap();
        disk.fail_after(0);
        assert!(log.put(FENCE, &"reason").is_err());
        // Each machine looks for its fence all the time.
        assert!(matches!(log.get::<String>(FENCE), Err(LogError::Failed)));
    }

    #[test]
    fn a_note_closes_a_gap_between_old_and_new_entries() {
        let id = |index| LogId::new(CommittedLeaderId::new(1, 1), index);
        let entry = |index| LogEntry { log_id: id(index), payload: EntryPayload::Blank };
        let log = Log::in_backend(Disk::default()).unwrap();
        log.write((0..=2).map(entry)).unwrap();
        let meta = SnapshotMeta { last_log_id: Some(id(5)), ..SnapshotMeta::default() };
        log.put(NOTE, &Note { meta, head: BlockNumHash::default() }).unwrap();
        // Without a gap, the old entries stay, because other machines may need them.
        log.close_gap().unwrap();
        assert_eq!(log.state().unwrap().last_purged_log_id, None);
        log.write((6..=7).map(entry)).unwrap();
        log.close_gap().unwrap();
        let state = log.state().unwrap();
        assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(id(5)), Some(id(7))));
        assert_eq!(log.read(.., usize::MAX).unwrap().len(), 2);
    }

    #[test]
    fn a_flipped_bit_in_the_last_entry_is_noticed_by_a_read_and_after_a_crash() {
        let folder = tempfile::tempdir().unwrap();
        let [path, killed] = ["log", "killed"].map(|name| folder.path().join(name));
        let log = Log::open(&path, 0).unwrap();
        for index in 0..3_u8 {
            let payload = EntryPayload::Normal(crate::raft::Entry([0xa0 + index; 64].into()));
            log.write([LogEntry {
                log_id: LogId::new(CommittedLeaderId::new(1, 1), index.into()),
                payload,
            }])
            .unwrap();
        }
        let mut bytes = std::fs::read(&path).unwrap();
        let at = bytes.windows(64).position(|it| it == [0xa2; 64]).unwrap();
        bytes[at] ^= 1;
        [&path, &killed].iter().for_each(|file| std::fs::write(file, &bytes).unwrap());
        assert!(matches!(log.read(2.., usize::MAX), Err(LogError::Damaged(_))));
        let error = Log::open(&killed, 0).unwrap_err().to_string();
        assert!(error.contains("killed is damaged"), "{error}");
    }

    #[test]
    fn log_and_machine_pass_the_tests_of_openraft() {
        Suite::test_all(Empty).unwrap();
    }
}
