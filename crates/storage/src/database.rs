//! Creates and opens databases.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use redb::{Builder, DatabaseError, ReadableDatabase};

use crate::{
    SnapshotError, StorageError, View, Writer,
    genesis::GenesisBlock,
    offsets::OffsetCache,
    schema::{self, SCHEMA, WITHOUT_PEG},
    snapshot,
    tables::FILE_NAME,
};

/// How to open a database.
#[derive(Clone, Copy, Debug)]
pub struct DatabaseOptions {
    /// Size of the page cache in bytes. The operating system has its own cache, too.
    pub cache_bytes: usize,
    /// Whether to verify the checksums of all pages, which reads the whole file. Otherwise, damage
    /// on the disk may stay unnoticed.
    pub check_integrity: bool,
}

impl Default for DatabaseOptions {
    fn default() -> Self {
        Self { cache_bytes: 1 << 30, check_integrity: false }
    }
}

/// A chain with its state, in a single file. Cheap to clone: all clones share the same database.
///
/// One [`Writer`] can change the database while any number of [`View`]s read it. Only one process
/// can open the file at a time.
#[derive(Clone, Debug)]
pub struct Database {
    inner: Arc<Inner>,
}

struct Inner {
    redb: redb::Database,
    path: PathBuf,
    offsets: Arc<OffsetCache>,
}

impl Database {
    fn new(redb: redb::Database, path: PathBuf) -> Self {
        Self { inner: Arc::new(Inner { redb, path, offsets: Arc::default() }) }
    }

    /// Creates a database with the genesis block in `directory`.
    ///
    /// # Errors
    /// [`StorageError::Exists`] if there already is a database. Also fails if the file cannot be
    /// written.
    pub fn create(
        directory: &Path,
        genesis: &GenesisBlock,
        options: DatabaseOptions,
    ) -> Result<Self, StorageError> {
        let io = |source| StorageError::Io { path: directory.to_owned(), source };
        fs::create_dir_all(directory).map_err(io)?;
        let path = directory.join(FILE_NAME);
        if path.exists() {
            return Err(StorageError::Exists { path });
        }
        // The file has a temporary name until it is complete, so that a crash leaves no broken
        // database.
        let unfinished = directory.join(format!("{FILE_NAME}.{}", std::process::id()));
        match fs::remove_file(&unfinished) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(io(error)),
            _ => {}
        }
        let redb =
            builder(options).create(&unfinished).map_err(|error| open_error(&path, error))?;
        let database = Self::new(redb, unfinished.clone());
        database.create_tables(genesis)?;
        drop(database);
        // Unlike a rename, this does not replace a database that another process has created
        // meanwhile.
        let linked = fs::hard_link(&unfinished, &path);
        fs::remove_file(&unfinished).map_err(io)?;
        linked.map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => StorageError::Exists { path: path.clone() },
            _ => io(error),
        })?;
        warpline_format::disk::sync_folder(directory).map_err(io)?;
        Self::open(directory, options)
    }

    /// Whether `directory` contains a database.
    pub fn exists(directory: &Path) -> bool {
        directory.join(FILE_NAME).exists()
    }

    /// Opens the database in `directory`, and migrates it if it has an older schema.
    ///
    /// # Errors
    /// [`StorageError::Absent`] if there is no database, [`StorageError::InUse`] if another process
    /// has opened it, [`StorageError::Schema`] if its schema is newer, and
    /// [`StorageError::Open`] if it is damaged or cannot be read. [`StorageError::Io`] if a
    /// migration cannot write; the next call then repeats it.
    pub fn open(directory: &Path, options: DatabaseOptions) -> Result<Self, StorageError> {
        let path = directory.join(FILE_NAME);
        let length = match fs::metadata(&path) {
            Ok(metadata) => metadata.len(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(StorageError::Absent { path });
            }
            Err(source) => return Err(StorageError::Io { path, source }),
        };
        let (builder, failed) = (builder(options), |error| open_error(&path, error));
        // redb writes to each file that it opens, so a newer one is refused first.
        if length > 0 {
            schema::check(&warpline_format::inspect(&builder, &path).map_err(failed)?)?;
        }
        let redb = builder.open(&path).map_err(failed)?;
        schema::migrate(&redb, &path)?;
        Ok(Self::new(redb, path))
    }

    /// Opens a database on any storage, and creates it if the storage is empty. Tests use this to
    /// simulate failures.
    ///
    /// # Errors
    /// The errors of [`open`](Self::open).
    pub fn on_backend(
        backend: impl redb::StorageBackend,
        genesis: &GenesisBlock,
    ) -> Result<Self, StorageError> {
        let database = Self::without_file(backend)?;
        let is_new = database.inner.redb.begin_read()?.list_tables()?.next().is_none();
        if is_new {
            database.create_tables(genesis)?;
        } else {
            schema::migrate(&database.inner.redb, database.path())?;
        }
        Ok(database)
    }

    /// Creates a database in memory.
    ///
    /// # Errors
    /// The errors of [`create`](Self::create).
    pub fn in_memory(genesis: &GenesisBlock) -> Result<Self, StorageError> {
        Self::on_backend(redb::backends::InMemoryBackend::new(), genesis)
    }

    /// Creates a database in memory with the contents of `view`.
    ///
    /// # Errors
    /// Fails if the view cannot be read.
    pub fn copy_of(view: &View) -> Result<Self, StorageError> {
        let database = Self::without_file(redb::backends::InMemoryBackend::new())?;
        snapshot::copy(view, &database.inner.redb).map_err(|error| match error {
            SnapshotError::Storage(error) => error,
            error => StorageError::Io { path: PathBuf::new(), source: io::Error::other(error) },
        })?;
        Ok(database)
    }

    fn without_file(backend: impl redb::StorageBackend) -> Result<Self, StorageError> {
        let path = PathBuf::new();
        let options = DatabaseOptions { cache_bytes: 16 << 20, ..DatabaseOptions::default() };
        let redb = builder(options)
            .create_with_backend(backend)
            .map_err(|error| open_error(&path, error))?;
        Ok(Self::new(redb, path))
    }

    fn create_tables(&self, genesis: &GenesisBlock) -> Result<(), StorageError> {
        let mut writer = Writer::begin(self, &self.inner.redb)?;
        writer.put_meta(SCHEMA, &WITHOUT_PEG.to_be_bytes())?;
        writer.put_genesis(genesis)?;
        if !genesis.is_forked && genesis.header.number > 0 {
            writer.start_at(genesis.header.number)?;
        }
        writer.commit(Durability::Durable)
    }

    /// The path of the file.
    pub fn path(&self) -> &Path {
        &self.inner.path
    }

    /// Opens a snapshot of the current contents.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn view(&self) -> Result<Arc<View>, StorageError> {
        View::new(&self.inner.redb, Arc::clone(&self.inner.offsets)).map(Arc::new)
    }

    /// Starts a write transaction. Waits until the previous one has ended.
    ///
    /// # Errors
    /// Fails if the transaction cannot be started.
    pub fn writer(&self) -> Result<Writer, StorageError> {
        Writer::begin(self, &self.inner.redb)
    }
}

/// Whether a commit waits for the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The commit returns when the data is on the disk. No crash or power failure can lose it.
    Durable,
    /// The commit returns early, and views see it. After a power failure, the database is in the
    /// state of the last durable commit.
    Deferred,
}

pub(crate) fn builder(options: DatabaseOptions) -> Builder {
    let mut builder = redb::Database::builder();
    builder.set_cache_size(options.cache_bytes);
    builder.set_check_integrity_on_open(options.check_integrity);
    builder
}

pub(crate) fn open_error(path: &Path, error: DatabaseError) -> StorageError {
    let path = path.to_owned();
    match error {
        DatabaseError::DatabaseAlreadyOpen => StorageError::InUse { path },
        error => StorageError::Open { path, source: Box::new(error.into()) },
    }
}

impl std::fmt::Debug for Inner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Inner").field("path", &self.path).finish_non_exhaustive()
    }
}
