//! The log of blocks on which the machines agree, in a database of its own.
//!
//! Each change is on the disk before the call returns. The chain's own database may lag behind: after a crash,
//! the machine executes the blocks of the log again, starting at the last [`Note`].
//!
//! Each entry and each value is a frame that also has its key, because redb verifies pages only at the start. Small
//! entries first go to a [write-ahead file](wal), and the next commit takes them along.

mod adapter;
mod error;
mod migrate;
#[cfg(test)]
mod tests;
mod wal;

use std::{
    collections::BTreeMap,
    fs::File,
    ops::{Bound, RangeBounds},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use alloy_eips::BlockNumHash;
use alloy_primitives::B256;
use openraft::{LogState, entry::RaftEntry};
use parking_lot::Mutex;
use redb::{
    Database, ReadableDatabase as _, ReadableTable as _, ReadableTableMetadata as _,
    TableDefinition, TableError, WriteTransaction, backends::FileBackend,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use warpline_format::{Newer, frame};
use warpline_migration::inspect;

pub use self::error::LogError;
use self::{
    error::ADVICE,
    wal::{Epoch, Wal},
};
use crate::{
    Failure,
    raft::{LogEntry, LogId, Member, MemberId, SnapshotMeta, Types},
};

/// The version of the tables and their values, including the [`Note`], which is Raft's snapshot.
const FORMAT_VERSION: u32 = 3;

const ENTRIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");
const VALUES: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("values");

/// The log's share of the cache of a node.
pub(crate) const CACHE_SHARE: usize = 32;
/// Larger entries go directly to the database, because writing them twice would cost more than a commit.
const MAX_WAL_BYTES: usize = 32 << 10;

/// The names of the values beside the entries.
pub(crate) const IDENTITY: &str = "identity";
pub(crate) const NOTE: &str = "note";
pub(crate) const FENCE: &str = "fence";
pub(crate) const VOTE: &str = "vote";
const COMMITTED: &str = "committed";
const PURGED: &str = "purged";
const EPOCH: &str = "epoch";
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

/// The log. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Log(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    database: Database,
    /// Whether a write has failed.
    has_failed: AtomicBool,
    /// Locked during each write, and before `tail`.
    wal: Mutex<Wal>,
    tail: Mutex<Tail>,
}

/// Framed rows that the database lacks. Each record of the write-ahead file is one, too.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Tail {
    entries: BTreeMap<u64, Vec<u8>>,
    committed: Option<Vec<u8>>,
}

impl Tail {
    fn store(&self, transaction: &WriteTransaction) -> Result<(), LogError> {
        let mut table = transaction.open_table(ENTRIES)?;
        for (index, entry) in &self.entries {
            table.insert(index, &**entry)?;
        }
        if let Some(committed) = &self.committed {
            transaction.open_table(VALUES)?.insert(COMMITTED, &**committed)?;
        }
        Ok(())
    }
}

impl Shared {
    /// Commits the tail and then `change`. Later entries go to the write-ahead file if there is an `epoch`.
    fn commit(
        &self,
        wal: &mut Wal,
        epoch: Option<Epoch>,
        change: impl FnOnce(&WriteTransaction) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        self.guarded(|| {
            let transaction = begin_write(&self.database)?;
            self.tail.lock().store(&transaction)?;
            change(&transaction)?;
            put_value(&transaction, EPOCH, &epoch)?;
            Ok(transaction.commit()?)
        })?;
        self.tail.lock().entries.clear();
        wal.restart(epoch);
        Ok(())
    }

    /// After a failed write, nobody knows which epoch or records the disk has. So no further write may follow.
    fn guarded<T>(&self, write: impl FnOnce() -> Result<T, LogError>) -> Result<T, LogError> {
        self.check()?;
        write().inspect_err(|_| self.has_failed.store(true, Ordering::Relaxed))
    }

    fn check(&self) -> Result<(), LogError> {
        if self.has_failed.load(Ordering::Relaxed) { Err(LogError::Failed) } else { Ok(()) }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let wal = &mut *self.wal.lock();
        if wal.is_in_use() && !std::thread::panicking() {
            // After a failure, the next start reads the write-ahead file.
            let _ = self.commit(wal, None, |_| Ok(()));
        }
    }
}

impl Log {
    /// Opens or creates the log. An older one is migrated, and a newer one is refused unchanged.
    pub(crate) fn open(path: &Path, cache_bytes: usize) -> Result<Self, Failure> {
        let (mut builder, mut found) = (Database::builder(), None);
        builder.set_cache_size(cache_bytes);
        let damaged = |path: &Path, error: &dyn std::fmt::Display| {
            format!("{} is damaged: {error}. {ADVICE}", path.display())
        };
        if path.metadata().is_ok_and(|file| file.len() > 0) {
            let unchanged = match inspect(builder.set_check_integrity_on_open(true), path) {
                Err(redb::DatabaseError::Storage(error @ redb::StorageError::Corrupted(_))) => {
                    return Err(damaged(path, &error).into());
                }
                unchanged => unchanged.map_err(LogError::Open)?,
            };
            found = value(&unchanged, VERSION, |bytes| Ok(postcard::from_bytes(bytes)?))?;
        }
        let found = found.unwrap_or(1);
        Newer::check(path, found, FORMAT_VERSION)?;
        let database =
            builder.set_check_integrity_on_open(false).create(path).map_err(LogError::Open)?;
        if found < FORMAT_VERSION {
            migrate::to_newest(&database, found)?;
        }
        let wal_path = path.with_extension("wal");
        let file =
            File::options().read(true).write(true).create(true).truncate(false).open(&wal_path);
        let file = file.map_err(|error| format!("{}: {error}", wal_path.display()))?;
        warpline_format::disk::sync_folder(&path.with_file_name("."))?;
        Self::recover(database, Wal::new(FileBackend::new(file))).map_err(|error| match error {
            LogError::LostEntry => damaged(&wal_path, &error).into(),
            error => error.into(),
        })
    }

    /// Opens a log in simulated files.
    #[cfg(test)]
    pub(crate) fn in_backends(
        [database, wal]: [impl redb::StorageBackend; 2],
    ) -> Result<Self, LogError> {
        Self::recover(Database::builder().create_with_backend(database)?, Wal::new(wal))
    }

    /// Commits the entries that a crash has left in the write-ahead file.
    fn recover(database: Database, wal: Wal) -> Result<Self, LogError> {
        let log = Self(Arc::new(Shared {
            database,
            has_failed: false.into(),
            wal: wal.into(),
            tail: Mutex::default(),
        }));
        let mut wal = log.0.wal.lock();
        if let Some(epoch) = log.get(EPOCH)?.flatten() {
            let records = wal.recover(epoch).map_err(LogError::Wal)?.ok_or(LogError::LostEntry)?;
            log.0.commit(&mut wal, None, |transaction| {
                records
                    .iter()
                    .try_for_each(|it| postcard::from_bytes::<Tail>(it)?.store(transaction))
            })?;
        }
        wal.prepare().map_err(LogError::Wal)?;
        drop(wal);
        Ok(log)
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, LogError> {
        self.0.check()?;
        value(&self.0.database, name, |bytes| unseal(name.as_bytes(), bytes))
    }

    pub(crate) fn put<T: Serialize>(&self, name: &str, value: &T) -> Result<(), LogError> {
        self.change(|transaction| put_value(transaction, name, value))
    }

    fn change(
        &self,
        change: impl FnOnce(&WriteTransaction) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        let wal = &mut *self.0.wal.lock();
        let epoch = wal.is_in_use().then(rand::random);
        self.0.commit(wal, epoch, change)
    }

    /// Returns the entries in `range` until they have more than `max_bytes`, but at least one.
    pub(crate) fn read(
        &self,
        range: impl RangeBounds<u64>,
        max_bytes: usize,
    ) -> Result<Vec<LogEntry>, LogError> {
        // The tail comes first, because a commit moves its entries to the database.
        let tail = self.0.tail.lock();
        let newest = Vec::from_iter(
            tail.entries
                .iter()
                .filter(|it| range.contains(it.0))
                .map(|(index, it)| (*index, it.clone())),
        );
        let transaction = self.0.database.begin_read()?;
        drop(tail);
        let table = match transaction.open_table(ENTRIES) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(Vec::new()),
            table => table?,
        };
        let first_new = newest.first().map_or(u64::MAX, |(index, _)| *index);
        let stored = table
            .range(bounds(&range))?
            .map(|it| it.map(|(index, entry)| (index.value(), entry.value().to_vec())));
        let stored =
            stored.take_while(|it| !it.as_ref().is_ok_and(|(index, _)| *index >= first_new));
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for entry in stored.chain(newest.into_iter().map(Ok)) {
            let (index, entry) = entry?;
            bytes += entry.len();
            if bytes > max_bytes && !entries.is_empty() {
                break;
            }
            entries.push(unseal(&index.to_be_bytes(), &entry)?);
        }
        Ok(entries)
    }

    fn write(&self, entries: impl IntoIterator<Item = LogEntry>) -> Result<(), LogError> {
        let (wal, mut new) = (&mut *self.0.wal.lock(), Tail::default());
        new.committed.clone_from(&self.0.tail.lock().committed);
        for entry in entries {
            let index = entry.log_id.index;
            new.entries.insert(index, seal(&index.to_be_bytes(), &entry)?);
        }
        let is_small = new.entries.values().map(Vec::len).sum::<usize>() <= MAX_WAL_BYTES;
        if is_small
            && self.0.guarded(|| wal.append(&postcard::to_vec(&new)?).map_err(LogError::Wal))?
        {
            self.0.tail.lock().entries.extend(new.entries);
            return Ok(());
        }
        self.0.commit(wal, Some(rand::random()), |transaction| new.store(transaction))
    }

    /// Removes the entries in `range`. `purged` is the last one if these are the oldest entries.
    fn remove(&self, range: impl RangeBounds<u64>, purged: Option<LogId>) -> Result<(), LogError> {
        self.change(|transaction| {
            transaction.open_table(ENTRIES)?.retain_in(bounds(&range), |_, _| false)?;
            purged.map_or(Ok(()), |purged| put_value(transaction, PURGED, &purged))
        })
    }

    /// The machines besides `own` that the last note or a later entry names.
    pub(crate) fn others(
        &self,
        note: &Note,
        own: MemberId,
    ) -> Result<BTreeMap<MemberId, Member>, LogError> {
        let later = self.read(note.meta.last_log_id.map_or(0, |it| it.index).., usize::MAX)?;
        let newest = later.iter().rev().find_map(RaftEntry::get_membership);
        let members =
            newest.as_ref().unwrap_or_else(|| note.meta.last_membership.membership()).nodes();
        Ok(members
            .filter(|(id, _)| **id != own)
            .map(|(id, member)| (*id, member.clone()))
            .collect())
    }

    /// Removes old entries if some are missing. A machine that continues from a note of the leader gets new entries
    /// at once, and a crash can prevent that it removes the old ones.
    pub(crate) fn close_gap(&self) -> Result<(), LogError> {
        let Some(note) = self.get::<Note>(NOTE)?.and_then(|note| note.meta.last_log_id) else {
            return Ok(());
        };
        let LogState { last_purged_log_id: purged, last_log_id: last } = self.state()?;
        let next = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
        let transaction = self.0.database.begin_read()?;
        let count = match transaction.open_table(ENTRIES) {
            Err(TableError::TableDoesNotExist(_)) => 0,
            table => table?.len()?,
        };
        if next(last) > next(purged) + count + self.0.tail.lock().entries.len() as u64 {
            self.remove(..=note.index, Some(note))?;
        }
        Ok(())
    }

    fn state(&self) -> Result<LogState<Types>, LogError> {
        let last_purged_log_id = self.get(PURGED)?;
        if let Some((index, entry)) = self.0.tail.lock().entries.last_key_value() {
            let entry: LogEntry = unseal(&index.to_be_bytes(), entry)?;
            return Ok(LogState { last_purged_log_id, last_log_id: Some(entry.log_id) });
        }
        let transaction = self.0.database.begin_read()?;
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

fn bounds(range: &impl RangeBounds<u64>) -> (Bound<u64>, Bound<u64>) {
    (range.start_bound().cloned(), range.end_bound().cloned())
}

/// After a commit in one phase, redb takes a damaged page for a torn one, and silently returns to the commit before.
fn begin_write(database: &Database) -> Result<WriteTransaction, LogError> {
    let mut transaction = database.begin_write()?;
    transaction.set_two_phase_commit(true);
    Ok(transaction)
}

fn value<T>(
    database: &Database,
    name: &str,
    decode: impl Fn(&[u8]) -> Result<T, LogError>,
) -> Result<Option<T>, LogError> {
    let values = match database.begin_read()?.open_table(VALUES) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(None),
        values => values?,
    };
    values.get(name)?.map(|value| decode(value.value())).transpose()
}

fn put_value(
    transaction: &WriteTransaction,
    name: &str,
    value: &impl Serialize,
) -> Result<(), LogError> {
    transaction.open_table(VALUES)?.insert(name, &*seal(name.as_bytes(), value)?)?;
    Ok(())
}

fn seal(key: &[u8], value: &impl Serialize) -> Result<Vec<u8>, LogError> {
    let mut data = key.to_vec();
    postcard::to_extend(value, &mut data)?;
    Ok(frame::plain(&data))
}

fn unseal<T: DeserializeOwned>(key: &[u8], sealed: &[u8]) -> Result<T, LogError> {
    let data = frame::split_plain(sealed).and_then(|(data, _)| data.strip_prefix(key));
    Ok(postcard::from_bytes(data.ok_or(LogError::Checksum)?)?)
}
