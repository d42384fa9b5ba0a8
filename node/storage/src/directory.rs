//! The files of a database in its data directory, and the steps that create them.
//!
//! ```text
//! 1. warpline.db.new/   gets all tables, from a genesis block or from an older file
//! 2. warpline.redb      is created or replaced, with only the version. This step commits the new database
//! 3. warpline.db/       gets its name
//! ```
//!
//! After a crash before step 2, the next start begins again. After a later one, it does step 3.
//!
//! `warpline.redb` is the version file, and `warpline.db.new` the staging folder. Up to schema 4, the redb file held
//! all tables, so opening such a file migrates it.

use std::{
    fs::{self, File},
    io,
    ops::Bound::Unbounded,
    path::{Path, PathBuf},
    sync::Arc,
};

use redb::{Builder, DatabaseError, StorageBackend as _, backends::FileBackend};
use warpline_format::disk::{lock_folder, sync_folder};

use crate::{
    StorageError, schema,
    store::{Backend, Disk, Store},
    tables::{FILE_NAME, FOLDER_NAME, FOLDER_SCHEMA, SCHEMA_VERSION},
};

/// A migration reads each page once, so a larger cache would not help.
const REDB_CACHE_BYTES: usize = 16 << 20;
/// Files up to this size always get an integrity check. The version file is one of them.
const SMALL_FILE_BYTES: u64 = 2 << 20;

pub(crate) fn builder() -> Builder {
    let mut builder = redb::Database::builder();
    builder.set_cache_size(REDB_CACHE_BYTES);
    builder
}

pub(crate) fn open_error(path: &Path, error: DatabaseError) -> StorageError {
    let path = path.to_owned();
    match error {
        DatabaseError::DatabaseAlreadyOpen => StorageError::InUse { path },
        error => StorageError::Open { path, source: Box::new(error.into()) },
    }
}

/// Opens the redb file at `path` without changing it, and returns it with its schema. The handle
/// holds a lock that excludes writers.
pub(crate) fn inspect(
    path: &Path,
    check_integrity: bool,
) -> Result<(redb::Database, u32), StorageError> {
    let length = fs::metadata(path).map(|it| it.len()).map_err(|source| match source.kind() {
        io::ErrorKind::NotFound => StorageError::Absent { path: path.to_owned() },
        _ => StorageError::io(path)(source),
    })?;
    if length == 0 {
        return Err(open_error(path, io::Error::from(io::ErrorKind::UnexpectedEof).into()));
    }
    let mut builder = builder();
    // Without the check, redb returns data from a corrupt page or panics.
    builder.set_check_integrity_on_open(check_integrity || length <= SMALL_FILE_BYTES);
    let redb = warpline_migration::inspect(&builder, path).map_err(|it| open_error(path, it))?;
    schema::check(&redb).map(|schema| (redb, schema))
}

/// An exclusive lock on the version file. Older releases lock the same file, so it excludes them
/// too.
#[derive(Debug)]
pub(crate) struct Lock(FileBackend);

impl Lock {
    pub(crate) fn take(path: &Path) -> Result<Self, StorageError> {
        let file = File::options().read(true).write(true).open(path);
        let lock = Self(FileBackend::new(file.map_err(|error| open_error(path, error.into()))?));
        // Some file systems have no locks.
        match lock.0.try_lock_range(Unbounded, Unbounded) {
            Ok(false) => Err(StorageError::InUse { path: path.to_owned() }),
            Ok(true) | Err(_) => Ok(lock),
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Unlock explicitly, because a child process can have inherited the descriptor.
        let _ = self.0.close();
    }
}

/// Keeps writers away from a database, so that its directory can be copied. Dropping it ends the lock.
#[derive(Debug)]
pub struct ReadLock {
    pub(crate) _open: redb::Database,
}

fn staging_folder(directory: &Path) -> PathBuf {
    directory.join(FOLDER_NAME).with_added_extension("new")
}

/// The schema in the version file of `directory`.
pub(crate) fn version(directory: &Path, check_integrity: bool) -> Result<u32, StorageError> {
    let has_tables = directory.join(FOLDER_NAME).exists();
    match inspect(&directory.join(FILE_NAME), false) {
        // A corrupt version file is not fatal, because the table `meta` also has the version.
        Err(error) if error.is_damage() && has_tables && !check_integrity => {
            tracing::warn!(%error, "this file has only the version: check the disk, and copy the file from a new data directory");
            Ok(SCHEMA_VERSION)
        }
        // The advice for a new folder would hide that this one has a chain.
        Err(absent @ StorageError::Absent { .. }) => {
            require_no_tables(directory, "is missing").and(Err(absent))
        }
        inspected => Ok(inspected?.1),
    }
}

/// Opens the folder with the tables in `directory`.
pub(crate) fn open(
    directory: &Path,
    memory_budget_bytes: usize,
    check_integrity: bool,
) -> Result<(Arc<Store>, Lock), StorageError> {
    let (path, folder) = (directory.join(FILE_NAME), directory.join(FOLDER_NAME));
    let lock = Lock::take(&path)?;
    if !folder.exists() && staging_folder(directory).exists() {
        let renamed =
            fs::rename(staging_folder(directory), &folder).and_then(|()| sync_folder(directory));
        renamed.map_err(StorageError::io(&folder))?;
    }
    let disk = Disk::open(&folder, memory_budget_bytes, check_integrity)?;
    Ok((Store::new(Backend::Disk(disk.into())), lock))
}

/// Fails if new tables would replace a chain.
pub(crate) fn require_no_tables(
    directory: &Path,
    problem: &'static str,
) -> Result<(), StorageError> {
    let folder = directory.join(FOLDER_NAME);
    if folder.exists() { Err(StorageError::StrayTables { folder, problem }) } else { Ok(()) }
}

/// Fills the staging folder and commits it (steps 1 and 2 above). The result of `fill` lives until
/// the end, so that it can hold a lock.
pub(crate) fn build<T>(
    directory: &Path,
    memory_budget_bytes: usize,
    fill: impl FnOnce(&Arc<Store>) -> Result<T, StorageError>,
) -> Result<(), StorageError> {
    let (path, folder) = (directory.join(FILE_NAME), staging_folder(directory));
    let (io, in_use) = (StorageError::io(&folder), || StorageError::InUse { path: path.clone() });
    fs::create_dir_all(&folder).map_err(&io)?;
    let lock = lock_folder(&folder, &folder.with_added_extension("lock")).map_err(&io)?;
    let _lock = lock.ok_or_else(in_use)?;
    if path.exists() && inspect(&path, false)?.1 >= FOLDER_SCHEMA {
        // Another process was faster.
        return Err(in_use());
    }
    let version_file = folder.join(FILE_NAME);
    let _guard = fill_staging_folder(directory, memory_budget_bytes, |store| {
        write_version_file(&version_file).and_then(|()| fill(store))
    })?;
    fs::rename(version_file, &path).and_then(|()| sync_folder(directory)).map_err(&io)
}

/// Fills the staging folder (step 1 above), and removes it after a failure.
fn fill_staging_folder<T>(
    directory: &Path,
    memory_budget_bytes: usize,
    fill: impl FnOnce(&Arc<Store>) -> Result<T, StorageError>,
) -> Result<T, StorageError> {
    let folder = staging_folder(directory);
    let io = StorageError::io(&folder);
    let fill_staging_folder = || {
        for entry in
            fs::create_dir_all(&folder).and_then(|()| fs::read_dir(&folder)).map_err(&io)?
        {
            let old = entry.map_err(&io)?.path();
            fs::remove_file(&old).or_else(|_| fs::remove_dir_all(&old)).map_err(&io)?;
        }
        let store = Store::new(Backend::Disk(Disk::create(&folder, memory_budget_bytes)?.into()));
        let guard = fill(&store)?;
        store.disk().map_or(Ok(()), Disk::settle)?;
        sync_folder(directory).map_err(&io)?;
        // The data directory can be new, too. Its parent need not be readable.
        let _ = sync_folder(&directory.join(".."));
        Ok(guard)
    };
    // After a full disk, the operator needs the space back.
    fill_staging_folder().inspect_err(|_: &StorageError| drop(fs::remove_dir_all(&folder)))
}

/// Replaces damaged tables, which stay under another name.
pub(crate) fn replace(
    directory: &Path,
    memory_budget_bytes: usize,
    fill: impl FnOnce(&Arc<Store>) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let (_lock, folder) = (Lock::take(&directory.join(FILE_NAME))?, directory.join(FOLDER_NAME));
    let quarantine = folder.with_added_extension("damaged");
    if quarantine.exists() {
        return Err(StorageError::EarlierDamage { folder: quarantine });
    }
    fill_staging_folder(directory, memory_budget_bytes, fill)?;
    fs::rename(&folder, quarantine)
        .and_then(|()| sync_folder(directory))
        .map_err(StorageError::io(&folder))
}

/// Rewrites the version file if it is corrupt. This loses nothing, because the table `meta` also
/// has the version.
pub(crate) fn repair_version_file(directory: &Path) -> Result<(), StorageError> {
    let (path, folder) = (directory.join(FILE_NAME), directory.join(FOLDER_NAME));
    if !folder.exists() || !inspect(&path, false).is_err_and(|error| error.is_damage()) {
        return Ok(());
    }
    let (_lock, new) = (Lock::take(&path)?, folder.join(FILE_NAME));
    File::create(&new).map_err(StorageError::io(&new))?;
    write_version_file(&new)?;
    fs::rename(new, &path).map_err(StorageError::io(&path))
}

/// Creates the redb file that has only the version.
pub(crate) fn write_version_file(path: &Path) -> Result<(), StorageError> {
    let mut redb = builder().create(path).map_err(|error| open_error(path, error))?;
    let transaction = redb.begin_write()?;
    schema::write_version(&transaction)?;
    transaction.commit()?;
    redb.compact(redb::CompactionMode::Balanced)
        .map_err(|error| StorageError::Redb(Box::new(error.into())))?;
    Ok(())
}
