//! The LSM tree with all tables. A commit adds to the memtables, and a flush writes them as one [`Run`] for each
//! [`Family`]. Both families share the manifest, so a flush is atomic for all tables.

use std::{
    fs, io, mem,
    path::Path,
    sync::{Arc, OnceLock},
};

use lsm_tree::{InternalValue, Slice, ValueType};
use parking_lot::Mutex;
use smallvec::SmallVec;

use super::{
    Entries, Value,
    batch::Rows,
    faults::{Faults, is_data_loss, retry_open},
    foreign,
    manifest::{self, Manifest},
    memtable::Memtable,
    merge::{Newest, Source},
    row_cache::RowCache,
    rows::TableRows,
    runs::{Family, Run, Runs},
    sorted_file::{Folder, Index},
};
use crate::{StorageError, read_costs, tables::Table, threads};

/// The row cache gets the cache size divided by this. The block cache gets the rest.
const ROW_CACHE_DIVISOR: usize = 3;
/// A flush starts a new file at the first table boundary after this number of entries. The files
/// are written in parallel.
const FILE_ENTRIES: usize = if cfg!(test) { 4 } else { 1 << 14 };

pub(super) struct Tree {
    pub(super) folder: Folder,
    pub(super) faults: Arc<Faults>,
    rows: RowCache,
    unflushed: Mutex<Unflushed>,
    /// The number of the manifest. Its lock is held during each change of `runs`, so no reader waits for the disk.
    manifest: Mutex<u64>,
    runs: Mutex<Arc<Runs>>,
}

/// How to open a [`Tree`].
#[derive(Clone, Copy)]
pub(super) struct TreeOptions {
    pub(super) cache_bytes: usize,
    /// At most this many files stay open for reading.
    pub(super) open_files: usize,
    /// Whether to verify all bytes first.
    pub(super) check_integrity: bool,
}

#[derive(Clone, Default)]
struct Unflushed {
    tables: [Memtable; Table::ALL.len()],
    /// The size of all commits, with the entries that later ones have replaced.
    bytes: u64,
}

/// A key with its new value. `None` removes the entry.
pub(super) type Row = (Slice, Option<Slice>);
/// Starts to read the sorted rows of a table, if they are not in memory.
type SpilledRows<'s> =
    dyn Fn(Table) -> Option<Box<dyn Iterator<Item = Result<Row, StorageError>> + Send>> + Sync + 's;

/// A consistent read view. It holds the memtables and the files that existed when it was taken.
pub(super) struct Snapshot {
    tree: Arc<Tree>,
    unflushed: Unflushed,
    runs: Arc<Runs>,
    /// The last commit, as the row cache counts them.
    commit: u64,
}

/// The name and the contents of a file.
type ManifestFile = (String, Vec<u8>);

fn prefixed_key(table: Table, key: &[u8]) -> SmallVec<[u8; 96]> {
    let mut prefixed = SmallVec::from_slice(&[table as u8]);
    prefixed.extend_from_slice(key);
    prefixed
}

impl TreeOptions {
    /// For a tree that is read little.
    pub(super) const SMALL: Self =
        Self { cache_bytes: 1 << 20, open_files: 16, check_integrity: false };
}

impl Tree {
    /// Writes the files of an empty tree.
    pub(super) fn create(path: &Path) -> Result<(), StorageError> {
        fs::create_dir_all(path.join(manifest::TABLES))
            .and_then(|()| Manifest::default().write(path, 0))
            .map_err(StorageError::io(path))
    }

    pub(super) fn open(path: &Path, options: TreeOptions) -> Result<Arc<Self>, StorageError> {
        let faults = Arc::new(Faults::default());
        let (number, manifest) = Manifest::read(path, &faults)?;
        manifest.check_files(path, options.check_integrity, &faults)?;
        foreign::clean(path, number, &manifest)?;
        let row_bytes = options.cache_bytes / ROW_CACHE_DIVISOR;
        let folder = Folder::new(path, options.cache_bytes - row_bytes, options.open_files);
        let runs = Runs::open(&folder, &manifest).map_err(|error| match error {
            lsm_tree::Error::Io(error) if !is_data_loss(&error) => StorageError::io(path)(error),
            // Only a wrong checksum or a missing file proves damage.
            error => manifest
                .check_files(path, true, &faults)
                .err()
                .unwrap_or_else(|| StorageError::io(path)(io::Error::other(error))),
        })?;
        Ok(Arc::new(Self {
            folder,
            faults,
            rows: RowCache::new(row_bytes),
            unflushed: Mutex::default(),
            manifest: number.into(),
            runs: Arc::new(runs).into(),
        }))
    }

    pub(super) fn runs(&self) -> Arc<Runs> {
        Arc::clone(&self.runs.lock())
    }

    /// Takes a snapshot. The caller must exclude concurrent writes and flushes.
    pub(super) fn snapshot(self: &Arc<Self>) -> Snapshot {
        let unflushed = self.unflushed.lock().clone();
        Snapshot {
            tree: Arc::clone(self),
            unflushed,
            runs: self.runs(),
            commit: self.rows.last_commit(),
        }
    }

    /// The size in bytes that the memtables would have with `rows`.
    pub(super) fn memtable_bytes_with(&self, rows: &Rows) -> u64 {
        let added: usize = rows.iter().map(|rows| rows.bytes(1 + size_of::<InternalValue>())).sum();
        self.unflushed.lock().bytes + added as u64
    }

    /// Adds entries to the memtables.
    pub(super) fn write(&self, rows: Rows) {
        let bytes = self.memtable_bytes_with(&rows);
        let unflushed = &mut *self.unflushed.lock();
        unflushed.bytes = bytes;
        self.add(unflushed, rows, &OnceLock::new(), Memtable::add);
    }

    fn add(
        &self,
        unflushed: &mut Unflushed,
        rows: Rows,
        commit: &OnceLock<u64>,
        add: fn(&mut Memtable, Vec<InternalValue>),
    ) {
        let count = rows.iter().map(TableRows::len).sum();
        let tables = Table::ALL.into_iter().zip(rows).zip(&mut unflushed.tables);
        threads::map(tables, count, |((table, rows), memtable)| {
            add(memtable, rows.into_entries().map(|row| self.entry(commit, table, row)).collect());
        });
    }

    /// Makes the entry for a row, and updates the row cache. The first cached row begins the `commit` there.
    fn entry(&self, commit: &OnceLock<u64>, table: Table, (key, value): Row) -> InternalValue {
        let key = Slice::from(&*prefixed_key(table, &key));
        if RowCache::caches(table) {
            self.rows.put(*commit.get_or_init(|| self.rows.begin_commit()), &key, value.clone());
        }
        match value {
            Some(value) => InternalValue::from_components(key, value, 0, ValueType::Value),
            None => InternalValue::new_tombstone(key, 0),
        }
    }

    /// Writes the memtables, `rows` and the `spilled` rows of the same commit atomically, with fsync. After a failure,
    /// the tree must take no more changes and no snapshot.
    pub(super) fn flush(&self, rows: Rows, spilled: &SpilledRows<'_>) -> Result<(), StorageError> {
        let has_one_source =
            |table: Table| rows[table as usize].is_empty() || spilled(table).is_none();
        assert!(
            Table::ALL.into_iter().all(has_one_source),
            "a commit spills all rows of a table, or none"
        );
        let commit = &OnceLock::new();
        let mut unflushed = mem::take(&mut *self.unflushed.lock());
        self.add(&mut unflushed, rows, commit, Memtable::push);
        let entries = |&(table, ref memtable): &(Table, Memtable)| {
            let entry = move |row: Result<Row, _>| {
                Ok(self.entry(commit, table, row.map_err(io::Error::other)?))
            };
            let mut sources =
                Vec::from_iter(spilled(table).map(|rows| Box::new(rows.map(entry)) as Source<'_>));
            memtable.all().for_each(|source| sources.push(source));
            Newest::of(sources)
        };
        let count = unflushed.tables.iter().map(Memtable::len).sum();
        let written = threads::map(unflushed.into_files(), count, |(family, tables)| {
            (
                family,
                retry_open(|| self.folder.write(Index::Pinned, tables.iter().flat_map(entries))),
            )
        });
        let mut files = Family::ALL.map(|_| Vec::new());
        for (family, file) in written {
            files[family as usize].extend(file.map_err(|error| self.failed(error))?);
        }
        self.change(|runs| {
            for (runs, files) in runs.0.iter_mut().zip(files).filter(|it| !it.1.is_empty()) {
                runs.insert(0, Run::new(files));
            }
        })
    }

    /// Changes the runs durably, and retires the files that they no longer have.
    pub(super) fn change(&self, change: impl FnOnce(&mut Runs)) -> Result<(), StorageError> {
        let mut number = self.manifest.lock();
        // After a failed change, the disk may have its manifest as the current one, which we must not overwrite.
        self.faults.check()?;
        let old = self.runs();
        let mut new = Runs::clone(&old);
        change(&mut new);
        new.manifest()
            .write(&self.folder.path, *number + 1)
            .map_err(|error| self.failed(error.into()))?;
        *number += 1;
        let kept = new.files();
        old.files()
            .iter()
            .filter(|(id, _)| !kept.contains_key(id))
            .for_each(|(_, file)| file.retire());
        *self.runs.lock() = Arc::new(new);
        Ok(())
    }

    /// The current runs, with their manifest and the file `current`.
    pub(super) fn pin(&self) -> Result<(Arc<Runs>, [ManifestFile; 2]), StorageError> {
        let number = self.manifest.lock();
        let [list, current] =
            [manifest::manifest_name(*number), manifest::CURRENT.into()].map(|name| {
                let path = self.folder.path.join(&name);
                fs::read(&path).map(|bytes| (name, bytes)).map_err(StorageError::io(&path))
            });
        Ok((self.runs(), [list?, current?]))
    }

    /// Reports a failed flush or compaction.
    pub(super) fn failed(&self, error: lsm_tree::Error) -> StorageError {
        use io::ErrorKind::{InvalidData, UnexpectedEof};
        match error {
            lsm_tree::Error::Io(error) if !matches!(error.kind(), InvalidData | UnexpectedEof) => {
                self.faults.write_failed(&self.folder.path, &error)
            }
            error => self.diagnose(&self.runs(), error, &[], &[u8::MAX]),
        }
    }

    /// Converts a failed read of `first..=last` into an error that names the corrupt file.
    fn diagnose(
        &self,
        runs: &Runs,
        error: lsm_tree::Error,
        first: &[u8],
        last: &[u8],
    ) -> StorageError {
        let folder = &self.folder.path;
        match error {
            lsm_tree::Error::Io(error) if !is_data_loss(&error) => StorageError::io(folder)(error),
            error => self.faults.damage().unwrap_or_else(|| {
                let files = runs.files().into_values();
                let mut files =
                    files.filter(|it| **it.first_key() <= *last && *first <= **it.last_key());
                let damage = files.find_map(|it| {
                    let error = manifest::check_file(&it.table.path, it.entry.checksum).err()?;
                    Some(self.faults.damaged(&it.table.path, error))
                });
                damage.unwrap_or_else(|| self.faults.damaged(folder, error))
            }),
        }
    }
}

impl Unflushed {
    /// Divides the memtables among the files of a flush.
    fn into_files(self) -> Vec<(Family, Vec<(Table, Memtable)>)> {
        let mut files = Vec::<(Family, Vec<(Table, Memtable)>)>::new();
        for (table, memtable) in Table::ALL.into_iter().zip(self.tables) {
            let family = Family::of(table);
            match files.iter_mut().rfind(|file| file.0 == family) {
                Some((_, tables))
                    if tables.iter().map(|it| it.1.len()).sum::<usize>() < FILE_ENTRIES =>
                {
                    tables.push((table, memtable));
                }
                _ => files.push((family, vec![(table, memtable)])),
            }
        }
        files
    }
}

impl Snapshot {
    /// The approximate size of the files.
    pub(super) fn bytes(&self) -> u64 {
        self.runs.files().values().map(|file| file.bytes()).sum()
    }

    pub(super) const fn memtable_bytes(&self) -> u64 {
        self.unflushed.bytes
    }

    pub(super) fn get(&self, table: Table, key: &[u8]) -> Result<Option<Value>, StorageError> {
        let key = prefixed_key(table, key);
        let read = || {
            let entry = match self.unflushed.tables[table as usize].get(&key) {
                None => self.runs.get(Family::of(table), &key)?,
                entry => entry.cloned(),
            };
            Ok(entry.filter(|it| !it.is_tombstone()).map(|it| it.value))
        };
        let value = match RowCache::caches(table) {
            true => self.tree.rows.get(self.commit, &key, || read_costs::timed(read)),
            false => read(),
        };
        Ok(value
            .map_err(|error| self.tree.diagnose(&self.runs, error, &key, &key))?
            .map(Value::Shared))
    }

    /// The first value from `first` to `last`. If the keys end with a block, a match in an old run spares the search
    /// of all runs with later blocks.
    pub(super) fn first(
        &self,
        table: Table,
        first: &[u8],
        last: &[u8],
    ) -> Result<Option<Value>, StorageError> {
        let [low, high] = [first, last].map(|key| Slice::from(&*prefixed_key(table, key)));
        let mut found = None::<InternalValue>;
        for run in self.runs.of(Family::of(table)).iter().rev() {
            let high = found.as_ref().map_or(&high, |it| &it.key.user_key);
            let entry = run.range(&low, high).and_then(|mut it| it.next()).transpose();
            found =
                entry.map_err(|error| self.tree.diagnose(&self.runs, error, &low, high))?.or(found);
        }
        let high = found.as_ref().map_or(&high, |it| &it.key.user_key);
        let mut in_memory =
            Newest::of(self.unflushed.tables[table as usize].range(&low, high).collect());
        let found = in_memory.next().map(|it| it.expect("no source reads a file")).or(found);
        if found.as_ref().is_some_and(InternalValue::is_tombstone) {
            return self.range(table, first, last).next().map(|entry| Ok(entry?.1)).transpose();
        }
        Ok(found.map(|it| Value::Shared(it.value)))
    }

    pub(super) fn range(&self, table: Table, first: &[u8], last: &[u8]) -> Entries {
        let [first, last] = [first, last].map(|key| Slice::from(&*prefixed_key(table, key)));
        let in_files =
            self.runs.of(Family::of(table)).iter().filter_map(|run| run.range(&first, &last));
        let sources =
            self.unflushed.tables[table as usize].range(&first, &last).chain(in_files).collect();
        let tree = Arc::clone(&self.tree);
        let runs = Arc::clone(&self.runs);
        Box::new(Newest::of(sources).filter_map(move |entry| match entry {
            Ok(it) if it.is_tombstone() => None,
            Ok(it) => Some(Ok((Value::Prefixed(it.key.user_key), Value::Shared(it.value)))),
            Err(error) => Some(Err(tree.diagnose(&runs, error, &first, &last))),
        }))
    }
}
