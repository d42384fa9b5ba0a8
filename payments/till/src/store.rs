//! The database of a shop: one file with one writer.
//!
//! One thread runs all changes, and batches the queued ones into one transaction (group commit). So
//! many payments share one commit.
//!
//! # Invariants
//!
//! 1. Changes run one at a time, in the order of their submission. A change must not wait for
//!    another write, which would deadlock.
//! 2. A write returns `Ok` only after its commit is durable.
//! 3. A group commits atomically. If a change fails, the earlier changes of its group fail with
//!    [`StoreError::Aborted`].
//! 4. After a failed commit or a panic in a change, the writer stops until the file is reopened.
//! 5. Pages are checked against checksums when they are read from the file. After a mismatch, all
//!    new transactions fail (`docs/design/shop.md#the-database`).
//! 6. A database that is older than its sidecar file `till.age` does not open, because a revoked
//!    channel state can lose the channel's funds. For the same reason, no backup contains channels
//!    (`docs/design/shop.md#backups`).
//! 7. A file with a newer format is rejected. An older format is migrated before the first change
//!    runs (`docs/design/storage.md#stored-formats`). Only the module `migrate` knows older formats.

mod age;
mod copy;
pub(crate) mod migrate;
mod outboxes;
mod verified;

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::{Arc, mpsc},
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use redb::{Key, ReadTransaction, ReadableDatabase, ReadableTable, Table, WriteTransaction};
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::{oneshot, watch};
use warpline_coin::outbox::Concerns;
use warpline_format::Newer;

pub use self::{
    copy::{CopyError, forget_channels},
    migrate::check_version,
};

/// The name of the database in the folder of a shop.
pub const FILE: &str = "till.redb";

/// The maximum number of changes in one transaction. Later ones wait for the next.
const MAX_GROUP: usize = 1_024;
/// The writer is busy if its last two transactions had at least this many changes. It then stretches each commit to
/// [`BUSY_COMMIT`], to gather more changes. On a fast disk, small commits would take a fifth of a paywall's processor time.
const BUSY_CHANGES: usize = 16;
const BUSY_COMMIT: Duration = Duration::from_millis(5);

/// The maximum number of bytes of the file that stay in memory. With redb's default of 1 GiB, one
/// pass over all invoices would keep the whole file there.
const CACHE_BYTES: usize = 16 << 20;

fn builder() -> redb::Builder {
    let mut builder = redb::Builder::new();
    builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);
    builder
}

/// Why the database cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StoreError {
    /// The file cannot be opened. For a newer format, `source` is an I/O error with a [`Newer`].
    #[error("{}", explain(.path, .source))]
    Open {
        /// Path of the file.
        path: PathBuf,
        /// The error of redb.
        source: Arc<redb::Error>,
    },
    /// The file was replaced by an old copy.
    #[error(
        "{} is an old copy, or missing. Others could take the money in the Lightning channels. Use the newest \
         file, or read docs/shop/backup.md", .path.display()
    )]
    OldCopy {
        /// Path of the file.
        path: PathBuf,
    },
    /// redb failed, for example because the disk is full.
    #[error("database: {0}")]
    Redb(Arc<redb::Error>),
    /// An entry cannot be decoded.
    #[error("damaged entry in the table {table}: {source}")]
    Damaged {
        /// Name of the table.
        table: &'static str,
        /// The decoding error.
        source: Arc<serde_json::Error>,
    },
    /// Another change in the same transaction failed. This one can be tried again.
    #[error("another change failed at the same time: try again")]
    Aborted,
    /// The writer has ended.
    #[error("the database takes no more changes")]
    Stopped,
}

impl StoreError {
    /// Whether the file differs from what the shop has written.
    pub fn is_damage(&self) -> bool {
        let (Self::Open { source, .. } | Self::Redb(source)) = self else { return false };
        match &**source {
            redb::Error::Io(error) => {
                matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof)
            }
            error => matches!(error, redb::Error::Corrupted(_)),
        }
    }
}

fn explain(path: &Path, error: &redb::Error) -> String {
    // Suggest a backup only for corruption, because a backup cannot restore Lightning channels.
    match error {
        redb::Error::DatabaseAlreadyOpen => {
            format!("{} is already open in another process: stop that shop first", path.display())
        }
        redb::Error::Io(error) if error.raw_os_error().is_some() => {
            format!("cannot open {}: {error}. Check its permissions and the disk", path.display())
        }
        redb::Error::Io(error) if error.get_ref().is_some_and(|it| it.is::<Newer>()) => {
            error.to_string()
        }
        redb::Error::Corrupted(_) => format!(
            "cannot open {}: it is damaged ({error}). Check the disk, and read docs/shop/backup.md",
            path.display()
        ),
        _ => format!(
            "cannot open {}: {error}. If the file is damaged, read docs/shop/backup.md",
            path.display()
        ),
    }
}

macro_rules! from_redb {
    ($($error:ident),*) => {
        $(impl From<redb::$error> for StoreError {
            fn from(error: redb::$error) -> Self {
                Self::Redb(Arc::new(error.into()))
            }
        })*
    };
}

from_redb!(CommitError, StorageError, TableError, TransactionError);

/// Tells the caller whether the transaction is durable.
type Reply = Box<dyn FnOnce(Result<(), StoreError>) + Send>;

/// Runs a change in a transaction, if there is one. `Err` contains the reply of a change that has
/// failed.
type Job = Box<dyn FnOnce(Result<&WriteTransaction, StoreError>) -> Result<Reply, Reply> + Send>;

/// The database of a shop. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Store {
    database: Arc<redb::Database>,
    path: Arc<Path>,
    jobs: mpsc::Sender<Job>,
    /// Closed when the writer ends.
    ended: watch::Receiver<()>,
    damage_signal: verified::DamageSignal,
    outboxes: Arc<Mutex<Vec<Concerns>>>,
}

impl Store {
    /// Opens the database at `path`, and creates it if there is none. It migrates an older format.
    ///
    /// # Errors
    /// Fails if the file is damaged, cannot be written, is in use by another process, is an old
    /// copy, or has a newer format.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        let damage_signal = verified::DamageSignal::default();
        let database = Arc::new(migrate::open(path, migrate::STEPS, &damage_signal)?);
        let (jobs, waiting) = mpsc::channel();
        let (running, ended) = watch::channel(());
        let writer = Arc::clone(&database);
        // The thread is detached. It ends when the last `Store` drops its sender.
        thread::spawn(move || {
            write_groups(&writer, &waiting);
            // Drop the database first, so that the file lock is released when `close` returns.
            drop(writer);
            drop(running);
        });
        let store = Self {
            database,
            path: path.into(),
            jobs,
            ended,
            damage_signal,
            outboxes: Arc::default(),
        };
        let file = Arc::clone(&store.path);
        let age = store.write_blocking(move |transaction| age::increment(transaction, &file))?;
        // Only after the commit: a sidecar that is ahead after a crash would reject this database.
        age::write_sidecar(path, age.ok_or_else(|| StoreError::OldCopy { path: path.to_owned() })?);
        Ok(store)
    }

    /// Advances the rollback counter, so that [`open`](Self::open) rejects any earlier copy of the
    /// database.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn outdate_copies(&self) -> Result<(), StoreError> {
        let path = Arc::clone(&self.path);
        if let Some(age) = self.write(move |transaction| age::increment(transaction, &path)).await?
        {
            age::write_sidecar(&self.path, age);
        }
        Ok(())
    }

    /// Waits until the database takes no more changes, because it is damaged, or the disk has failed or is full. It
    /// must be opened again then.
    pub async fn failed(&self) {
        let (mut ended, mut damage_signal) = (self.ended.clone(), self.damage_signal.subscribe());
        tokio::select! {
            // Nothing is sent on this channel, so it can only close.
            _ = ended.changed() => {}
            _ = damage_signal.wait_for(Option::is_some) => {}
        }
    }

    /// Waits until the file can be opened again. All clones must be dropped for that.
    pub async fn close(self) {
        let mut ended = self.ended.clone();
        drop(self);
        while ended.changed().await.is_ok() {}
    }

    /// Starts a read transaction on a snapshot.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or has shown damage.
    pub fn read(&self) -> Result<ReadTransaction, StoreError> {
        verified::check(&self.damage_signal).map_err(|it| StoreError::Redb(Arc::new(it.into())))?;
        Ok(self.database.begin_read()?)
    }

    /// Runs `change`, and returns its result when it is durable. Changes have the order of these
    /// calls, and run also if the caller drops the future.
    ///
    /// If `change` fails, the whole transaction is rolled back, with the changes of other callers.
    /// So return an expected rejection inside `Ok`.
    ///
    /// # Errors
    /// The error of `change`, or that of the disk.
    pub fn write<T: Send + 'static>(
        &self,
        change: impl FnOnce(&WriteTransaction) -> Result<T, StoreError> + Send + 'static,
    ) -> impl Future<Output = Result<T, StoreError>> + Send + 'static {
        let (sender, receiver) = oneshot::channel();
        // Sending fails only if the caller no longer waits.
        let submitted = self.submit(change, |result| drop(sender.send(result)));
        async move {
            submitted?;
            receiver.await.map_err(|_| StoreError::Stopped)?
        }
    }

    /// The same as [`write`](Self::write) for threads. It blocks until the change is durable.
    ///
    /// # Errors
    /// The errors of [`write`](Self::write).
    pub fn write_blocking<T: Send + 'static>(
        &self,
        change: impl FnOnce(&WriteTransaction) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (sender, receiver) = mpsc::sync_channel(1);
        self.submit(change, move |result| drop(sender.send(result)))?;
        receiver.recv().map_err(|_| StoreError::Stopped)?
    }

    fn submit<T: Send + 'static>(
        &self,
        change: impl FnOnce(&WriteTransaction) -> Result<T, StoreError> + Send + 'static,
        reply: impl FnOnce(Result<T, StoreError>) + Send + 'static,
    ) -> Result<(), StoreError> {
        let job: Job = Box::new(move |transaction| match transaction.and_then(change) {
            Ok(value) => Ok(Box::new(move |written| reply(written.map(|()| value)))),
            Err(error) => Err(Box::new(move |_| reply(Err(error)))),
        });
        self.jobs.send(job).map_err(|_| StoreError::Stopped)
    }
}

fn write_groups(database: &redb::Database, jobs: &mpsc::Receiver<Job>) {
    let (mut sizes, mut commit_time) = ([0; 2], Duration::ZERO);
    while let Ok(first) = jobs.recv() {
        if (BUSY_CHANGES..MAX_GROUP).contains(&(sizes[0] + sizes[1])) {
            thread::sleep(BUSY_COMMIT.saturating_sub(commit_time));
        }
        let group = std::iter::once(first).chain(jobs.try_iter()).take(MAX_GROUP);
        let (start, mut replies) = (Instant::now(), Vec::new());
        let written = write_group(database, group, &mut replies);
        (sizes, commit_time) = ([sizes[1], replies.len()], start.elapsed());
        // Reply only after the commit: a caller may acknowledge a payment or broadcast a transaction.
        replies.into_iter().for_each(|reply| reply(written.clone()));
        // redb accepts no changes after a failure of the disk until it is opened again.
        if let Err(error @ StoreError::Redb(_)) = written {
            tracing::error!(%error, "the database takes no more changes");
            return;
        }
    }
}

fn write_group(
    database: &redb::Database,
    group: impl Iterator<Item = Job>,
    replies: &mut Vec<Reply>,
) -> Result<(), StoreError> {
    let mut transaction = match database.begin_write() {
        Ok(transaction) => transaction,
        Err(error) => {
            let error = StoreError::from(error);
            replies.extend(group.map(|job| match job(Err(error.clone())) {
                Ok(reply) | Err(reply) => reply,
            }));
            return Err(error);
        }
    };
    // With a one-phase commit, recovery would mistake corruption in the last commit for a torn
    // write, and silently roll it back (`docs/design/shop.md#the-database`).
    transaction.set_two_phase_commit(true);
    for job in group {
        match job(Ok(&transaction)) {
            Ok(reply) => replies.push(reply),
            Err(reply) => {
                replies.push(reply);
                transaction.abort()?;
                return Err(StoreError::Aborted);
            }
        }
    }
    Ok(transaction.commit()?)
}

/// Reads an entry that was written with [`put`] into the table `name`.
///
/// # Errors
/// Fails if the entry is damaged, or if the file cannot be read.
pub fn get<'k, K: Key + 'static, T: DeserializeOwned>(
    table: &impl ReadableTable<K, &'static [u8]>,
    name: &'static str,
    key: impl std::borrow::Borrow<K::SelfType<'k>>,
) -> Result<Option<T>, StoreError> {
    let Some(entry) = table.get(key)? else { return Ok(None) };
    decode(entry.value(), name).map(Some)
}

/// Decodes an entry of the table `name`.
///
/// # Errors
/// Fails if the entry is damaged.
pub fn decode<T: DeserializeOwned>(entry: &[u8], name: &'static str) -> Result<T, StoreError> {
    serde_json::from_slice(entry)
        .map_err(|source| StoreError::Damaged { table: name, source: Arc::new(source) })
}

/// Writes an entry of the table `name` as JSON.
///
/// # Errors
/// Fails if the disk fails.
pub fn put<'k, K: Key + 'static>(
    table: &mut Table<'_, K, &'static [u8]>,
    name: &'static str,
    key: impl std::borrow::Borrow<K::SelfType<'k>>,
    entry: &impl Serialize,
) -> Result<(), StoreError> {
    let entry = serde_json::to_vec(entry)
        .map_err(|source| StoreError::Damaged { table: name, source: Arc::new(source) })?;
    table.insert(key, entry.as_slice())?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use redb::TableDefinition;

    use super::*;

    const NUMBERS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("numbers");

    fn add(store: &Store, number: u64) -> Result<(), StoreError> {
        store.write_blocking(move |transaction| {
            put(&mut transaction.open_table(NUMBERS)?, "numbers", number, &number)
        })
    }

    fn count(store: &Store) -> usize {
        let read = store.read().unwrap();
        read.open_table(NUMBERS).map_or(0, |table| table.iter().unwrap().count())
    }

    #[test]
    fn changes_of_many_threads_are_on_the_disk_when_they_return() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("till.redb");
        let store = Store::open(&path).unwrap();
        thread::scope(|scope| {
            for first in 0..8 {
                let store = store.clone();
                scope.spawn(move || {
                    for number in (first..400).step_by(8) {
                        add(&store, number).unwrap();
                        let table = store.read().unwrap().open_table(NUMBERS).unwrap();
                        let found = get::<_, u64>(&table, "numbers", number).unwrap();
                        assert_eq!(found, Some(number));
                    }
                });
            }
        });
        assert_eq!(count(&store), 400);
    }

    #[test]
    fn a_failed_change_leaves_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(&directory.path().join("till.redb")).unwrap();
        let failed = store.write_blocking(|transaction| {
            put(&mut transaction.open_table(NUMBERS)?, "numbers", 1, &1)?;
            Err::<(), _>(StoreError::Stopped)
        });
        assert!(matches!(failed, Err(StoreError::Stopped)));
        assert_eq!(count(&store), 0);
        add(&store, 2).unwrap();
        assert_eq!(count(&store), 1);
    }

    #[tokio::test]
    async fn an_old_copy_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("till.redb");
        let store = Store::open(&path).unwrap();
        let copy = |to: &str| {
            let to = directory.path().join(to);
            std::fs::copy(&path, to.with_extension("redb")).unwrap();
            std::fs::copy(path.with_extension("age"), to.with_extension("age")).unwrap();
            to
        };
        let (old, new) = (copy("old"), copy("new"));
        store.outdate_copies().await.unwrap();
        std::fs::copy(path.with_extension("age"), old.with_extension("age")).unwrap();
        for _ in 0..5 {
            let error = loop {
                // The file is free a moment after it was refused.
                match Store::open(&old.with_extension("redb")).unwrap_err() {
                    StoreError::Open { .. } => thread::yield_now(),
                    error => break error,
                }
            };
            assert!(matches!(error, StoreError::OldCopy { .. }), "{error}");
        }
        Store::open(&new.with_extension("redb")).unwrap();
    }

    #[test]
    fn two_processes_cannot_use_one_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("till.redb");
        let _store = Store::open(&path).unwrap();
        let error = Store::open(&path).unwrap_err().to_string();
        assert!(error.contains("already open"), "{error}");
    }

    #[test]
    fn a_running_shop_and_a_missing_file_are_not_called_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        let _running = Store::open(&path).unwrap();
        let refusal = || Store::open(&path).unwrap_err().to_string();
        assert!(refusal().ends_with("stop that shop first"), "{}", refusal());
        std::fs::remove_file(&path).unwrap();
        assert!(refusal().contains("missing") && !path.exists(), "{}", refusal());
    }
}
