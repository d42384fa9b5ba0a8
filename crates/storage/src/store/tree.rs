//! The LSM tree with all tables. The first byte of a key is its table, so one flush is atomic for all of them.
//!
//! A [`Snapshot`] pins the memtable and the SST files that exist when it is taken. lsm-tree's own snapshots, by
//! sequence number, would also pin each later memtable and file, and their reads would wait while a compaction syncs
//! the manifest.

use std::{
    borrow::Borrow,
    cell::Cell,
    fs, io, iter,
    ops::Bound,
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use lsm_tree::{
    AbstractTree as _, AnyTree, Cache, CompressionType, Config, DescriptorTable, InternalValue,
    SeqNo, SequenceNumberCounter, Slice, ValueType,
    compaction::{CompactionFilter, Factory, ItemAccessor, Leveled, Verdict, filter::Context},
    config::{CompressionPolicy, PinningPolicy},
    table::filter::standard_bloom,
};
use smallvec::SmallVec;
use warpline_format::resources::{self, FileShares};

use super::{
    Entries, Value,
    batch::Rows,
    faults::{Faults, is_data_loss, retry_open},
    manifest,
    row_cache::RowCache,
    rows::TableRows,
};
use crate::{StorageError, read_costs, tables::Table, threads};

/// Lets flushes and compactions drop all overwritten entries. Each snapshot pins its own files.
const GC_WATERMARK: SeqNo = SeqNo::MAX;
/// The row cache gets the cache size divided by this. The block cache gets the rest.
const ROW_CACHE_DIVISOR: usize = 3;
/// A flush starts a new file at the first table boundary after this number of entries. The files
/// are written in parallel.
const FILE_ENTRIES: usize = if cfg!(test) { 4 } else { 1 << 14 };
pub(super) const LEVELS: usize = 7;
/// The size of the files after a merge of the whole tree.
const MERGED_FILE_BYTES: u64 = 64 << 20;

#[derive(Clone)]
pub(super) struct Tree {
    tree: AnyTree,
    sequence: SequenceNumberCounter,
    folder: Arc<Path>,
    stop: AbortFilter,
    rows: Arc<RowCache>,
    pub(super) faults: Arc<Faults>,
}

/// The sequence numbers of a commit.
struct Commit {
    sequence: SeqNo,
    /// Its number in the row cache, assigned with its first cached row.
    cached: OnceLock<u64>,
}

/// The sizes of the levels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LevelStats {
    pub(super) bytes: [u64; LEVELS],
    /// The number of flushes in level 0. A read looks at each of them.
    pub(super) flushes: usize,
    /// The number of their files.
    pub(super) flushed_files: usize,
}

/// A key with its new value. `None` removes the entry.
pub(super) type Row = (Slice, Option<Slice>);
/// Starts to read the sorted rows of a table, if they are not in memory.
type SpilledRows<'s> =
    dyn Fn(Table) -> Option<Box<dyn Iterator<Item = Result<Row, StorageError>>>> + Sync + 's;
/// A table with its entries from the memtable, and its newer rows.
type FlushInput = (Table, Vec<InternalValue>, TableRows);

type GetFn = dyn Fn(&[u8]) -> lsm_tree::Result<Option<InternalValue>> + Send + Sync;

type OldestFn = dyn Fn(Slice, Slice) -> lsm_tree::Result<Option<InternalValue>> + Send + Sync;

/// A consistent read view. Its reads are closures, because they capture types that lsm-tree does not export.
pub(super) struct Snapshot {
    get: Box<GetFn>,
    /// Finds the first entry of a range in levels 1 and deeper. Returns `None` if the memtable or level 0 overwrites or
    /// deletes that entry.
    oldest: Box<OldestFn>,
    range: Box<dyn Fn(Key, Key) -> Entries + Send + Sync>,
    files: Arc<Files>,
    rows: Arc<RowCache>,
    commit: u64,
    pub(super) bytes: u64,
    pub(super) memtable_bytes: u64,
}

/// The files of one version of the tree. They stay on the disk while this value exists.
pub(super) struct Files {
    tables: Vec<lsm_tree::Table>,
    folder: Arc<Path>,
    faults: Arc<Faults>,
}

/// The name and the contents of a file.
type ManifestFile = (String, Vec<u8>);
type Key = SmallVec<[u8; 96]>;

fn prefixed_key(table: Table, key: &[u8]) -> Key {
    let mut prefixed = Key::from_slice(&[table as u8]);
    prefixed.extend_from_slice(key);
    prefixed
}

impl Tree {
    /// Opens the tree, or creates it if `folder` has none.
    pub(super) fn open(
        folder: &Path,
        cache_bytes: usize,
        faults: Arc<Faults>,
    ) -> Result<Self, StorageError> {
        Self::open_with(folder, cache_bytes, FileShares::current().tree, faults)
    }

    /// As [`open`](Self::open). At most `open_files` stay open for reading.
    pub(super) fn open_with(
        folder: &Path,
        cache_bytes: usize,
        open_files: usize,
        faults: Arc<Faults>,
    ) -> Result<Self, StorageError> {
        let (sequence, stop) = (SequenceNumberCounter::default(), AbortFilter::default());
        // Only level 0 has its indices and Bloom filters in memory. The cache takes pages of the others.
        let (pinned, paged) =
            (PinningPolicy::new([true, false]), PinningPolicy::new([false, true]));
        let row_bytes = cache_bytes / ROW_CACHE_DIVISOR;
        let opened = Config::new(folder, sequence.clone(), SequenceNumberCounter::default())
            .use_cache(Arc::new(Cache::with_capacity_bytes((cache_bytes - row_bytes) as u64)))
            .use_descriptor_table(Some(Arc::new(DescriptorTable::new(open_files))))
            .data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4))
            .index_block_pinning_policy(pinned.clone())
            .filter_block_pinning_policy(pinned)
            .index_block_partitioning_policy(paged.clone())
            .filter_block_partitioning_policy(paged)
            .with_compaction_filter_factory(Some(Arc::new(stop.clone())))
            .open();
        let tree = opened.map_err(|error| match error {
            lsm_tree::Error::Io(error) if !is_data_loss(&error) => StorageError::io(folder)(error),
            // Only a wrong checksum or a missing file proves damage.
            error => manifest::check(folder, true, &faults)
                .err()
                .unwrap_or_else(|| StorageError::io(folder)(io::Error::other(error))),
        })?;
        sequence.set(tree.get_highest_seqno().map_or(1, |highest| highest + 1));
        let rows = Arc::new(RowCache::new(row_bytes));
        Ok(Self { tree, sequence, folder: folder.into(), stop, rows, faults })
    }

    /// Takes a snapshot. The caller must exclude concurrent writes and flushes.
    pub(super) fn snapshot(&self) -> Snapshot {
        let super_version = self.tree.get_version_history_lock().latest_version();
        let (version, sequence) = (self.tree.current_version(), self.sequence.get());
        let memtable = Arc::clone(&super_version.active_memtable);
        let files = Arc::new(self.files(version.iter_tables()));
        let runs = version.iter_levels().flat_map(|level| level.iter());
        let runs: Arc<[_]> = runs.cloned().collect();
        let (newest, count) = (Arc::clone(&runs), runs.len());
        let get_above = move |key: &[u8], run: usize| {
            if let Some(entry) = memtable.get(key, sequence) {
                return Ok(Some(entry));
            }
            let hash = standard_bloom::Builder::get_hash(key);
            let mut tables = newest[..run].iter().filter_map(|run| run.get_for_key(key));
            tables.find_map(|table| table.get(key, sequence, hash).transpose()).transpose()
        };
        let get = get_above.clone();
        let flushes = version.l0().run_count();
        let oldest = move |first: Slice, mut last: Slice| {
            let mut found = None;
            // A compaction of only some files can move higher keys to a deeper level than lower keys. So the search
            // cannot stop at the deepest level with a match.
            for run in runs[flushes..].iter().rev() {
                let keys = first.clone()..=last.clone();
                let Some((low, high)) = run.range_overlap_indexes(&keys) else { continue };
                let entry =
                    run[low..=high].iter().find_map(|table| table.range(keys.clone()).next());
                if let Some(entry) = entry.transpose()? {
                    last = found.insert(entry).key.user_key.clone();
                }
            }
            Ok(if found.is_some() && get_above(&last, flushes)?.is_none() { found } else { None })
        };
        let range_files = Arc::clone(&files);
        let range = move |first: Key, last: Key| -> Entries {
            let (keys, files) = (first..=last, Arc::clone(&range_files));
            let entries =
                lsm_tree::Tree::create_internal_range(super_version.clone(), &keys, sequence, None);
            Box::new(entries.map(move |entry| match entry {
                Ok(it) => Ok((Value::Prefixed(it.key.user_key), Value::Shared(it.value))),
                Err(error) => Err(files.diagnose(error, keys.start(), keys.end())),
            }))
        };
        Snapshot {
            get: Box::new(move |key| get(key, count)),
            oldest: Box::new(oldest),
            range: Box::new(range),
            files,
            rows: Arc::clone(&self.rows),
            commit: self.rows.last_commit(),
            bytes: self.tree.disk_space(),
            memtable_bytes: self.tree.active_memtable().size(),
        }
    }

    fn files<'t>(&self, tables: impl Iterator<Item = &'t lsm_tree::Table>) -> Files {
        let (folder, faults) = (Arc::clone(&self.folder), Arc::clone(&self.faults));
        Files { tables: tables.cloned().collect(), folder, faults }
    }

    /// The size in bytes that the memtable would have with `rows`.
    pub(super) fn memtable_bytes_with(&self, rows: &Rows) -> u64 {
        let added: usize = rows.iter().map(|rows| rows.bytes(1 + size_of::<InternalValue>())).sum();
        self.tree.active_memtable().size() + added as u64
    }

    /// Adds entries to the memtable.
    pub(super) fn write(&self, rows: Rows) {
        let (memtable, commit) = (self.tree.active_memtable(), self.next_commit());
        let count = rows.iter().map(TableRows::len).sum();
        threads::map(Table::ALL.into_iter().zip(rows), count, |(table, rows)| {
            self.entries(&commit, table, rows.into_entries())
                .for_each(|entry| _ = memtable.insert(entry));
        });
    }

    /// Writes the memtable and `rows` to level 0 atomically, with fsync. The rows are sorted
    /// already, so they bypass the memtable. After a failure, the tree must take no more changes.
    pub(super) fn flush(&self, rows: Rows) -> Result<(), StorageError> {
        self.flush_with(rows, &|_| None)
    }

    /// As [`flush`](Self::flush). `streamed` adds the rows that a large batch has spilled to disk.
    pub(super) fn flush_with(
        &self,
        rows: Rows,
        streamed: &SpilledRows<'_>,
    ) -> Result<(), StorageError> {
        let (sealed, commit) = (self.tree.rotate_memtable(), self.next_commit());
        let mut old = sealed.iter().flat_map(|memtable| memtable.iter()).peekable();
        let (mut files, mut count, mut end) = (Vec::<Vec<_>>::new(), 0, 0);
        for (table, new) in Table::ALL.into_iter().zip(rows) {
            let old = Vec::from_iter(iter::from_fn(|| {
                old.next_if(|it| it.key.user_key[0] == table as u8)
            }));
            let before = count;
            count += old.len() + new.len();
            match files.last_mut() {
                Some(file) if before < end => file.push((table, old, new)),
                _ => {
                    files.push(vec![(table, old, new)]);
                    end = before + FILE_ENTRIES;
                }
            }
        }
        assert!(old.peek().is_none(), "each entry of the memtable belongs to a table");
        let written = threads::map(files, count, |tables| {
            retry_open(|| self.write_files(&commit, &tables, streamed))
        });
        let files = written
            .into_iter()
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| self.failed(error))?
            .concat();
        let is_run =
            files.is_sorted_by(|a, b| a.metadata.key_range.max() < b.metadata.key_range.min());
        assert!(is_run, "the files of a flush are in order, and do not overlap");
        let replaced = sealed.as_ref().map(|memtable| memtable.id());
        // One change of the manifest adds all files, so a crash leaves all of them or none.
        retry_open(|| {
            self.tree.register_tables(&files, None, None, replaced.as_slice(), GC_WATERMARK)
        })
        .map_err(|error| self.failed(error))
    }

    /// Writes adjacent tables to new files, which no manifest names yet. A failed call can be repeated.
    fn write_files(
        &self,
        commit: &Commit,
        tables: &[FlushInput],
        streamed: &SpilledRows<'_>,
    ) -> lsm_tree::Result<Vec<lsm_tree::Table>> {
        let read_error = &Cell::new(None);
        let entries = tables.iter().flat_map(|(table, old, new)| {
            let stream = streamed(*table);
            assert!(stream.is_none() || new.is_empty(), "the rows of a table have one source");
            let stream = stream
                .into_iter()
                .flatten()
                .map_while(|row| row.map_err(|it| read_error.set(Some(it))).ok());
            let new =
                self.entries(commit, *table, new.iter().map(|(key, value)| (key, value.clone())));
            merge_newest(old, new.chain(self.entries(commit, *table, stream)))
        });
        let written = self.tree.flush_to_tables(entries.map(Ok))?;
        match read_error.take() {
            Some(error) => Err(io::Error::other(error).into()),
            None => Ok(written.map(|(files, _)| files).unwrap_or_default()),
        }
    }

    fn next_commit(&self) -> Commit {
        Commit { sequence: self.sequence.next(), cached: OnceLock::new() }
    }

    /// The entries for the `rows` of a table, sorted by key. The iterator also updates the cache of rows.
    fn entries(
        &self,
        commit: &Commit,
        table: Table,
        rows: impl Iterator<Item = (impl Borrow<Slice>, Option<Slice>)>,
    ) -> impl Iterator<Item = InternalValue> {
        let sequence = commit.sequence;
        rows.map(move |(key, value)| {
            let key = Slice::from(&*prefixed_key(table, key.borrow()));
            if RowCache::caches(table) {
                self.rows.put(
                    *commit.cached.get_or_init(|| self.rows.begin_commit()),
                    &key,
                    value.clone(),
                );
            }
            match value {
                Some(value) => {
                    InternalValue::from_components(key, value, sequence, ValueType::Value)
                }
                None => InternalValue::new_tombstone(key, sequence),
            }
        })
    }

    pub(super) fn level_stats(&self) -> LevelStats {
        let version = self.tree.current_version();
        let bytes = std::array::from_fn(|level| version.level(level).map_or(0, |it| it.size()));
        LevelStats {
            bytes,
            flushes: version.l0().run_count(),
            flushed_files: version.l0().table_count(),
        }
    }

    pub(super) fn free_bytes(&self) -> u64 {
        resources::free_bytes(&self.folder).unwrap_or(u64::MAX)
    }

    pub(super) fn compact(&self, strategy: &Leveled) -> Result<(), StorageError> {
        let compact = || self.tree.compact(Arc::new(strategy.clone()), GC_WATERMARK);
        retry_open(compact).map_err(|it| self.failed(it))
    }

    /// Merges all levels into the last one.
    pub(super) fn merge_all(&self) -> lsm_tree::Result<()> {
        retry_open(|| self.tree.major_compact(MERGED_FILE_BYTES, GC_WATERMARK))
    }

    /// Runs a full compaction, and ignores a full disk, because the needed space is not known in
    /// advance. The next start removes the partial output.
    pub(super) fn merge_all_if_room(&self) -> Result<(), StorageError> {
        match self.merge_all() {
            Err(lsm_tree::Error::Io(error)) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
            merged => merged.map_err(|it| self.failed(it)),
        }
    }

    /// Lets running and later compactions fail. The next start removes their files.
    pub(super) fn stop(&self) {
        self.stop.0.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stop.0.load(Ordering::Relaxed)
    }

    /// Reports a failed flush or compaction.
    pub(super) fn failed(&self, error: lsm_tree::Error) -> StorageError {
        match error {
            lsm_tree::Error::Io(error) if error.kind() != io::ErrorKind::UnexpectedEof => {
                self.faults.write_failed(&self.folder, &error)
            }
            error => {
                self.files(self.tree.current_version().iter_tables()).diagnose(error, &[], &[0xff])
            }
        }
    }

    /// Pins the current SST files. Also returns the manifest and the file `current` that belong to
    /// them.
    pub(super) fn pin(&self) -> Result<(Files, [ManifestFile; 2]), StorageError> {
        loop {
            let version = self.tree.current_version();
            let name = format!("v{}", version.id());
            let read = [&*name, manifest::CURRENT].map(|name| fs::read(self.folder.join(name)));
            // Retry if a compaction has replaced both files meanwhile.
            if version.id() == self.tree.current_version().id() {
                let [list, current] = read.map(|it| it.map_err(StorageError::io(&self.folder)));
                let manifest_files = [(name, list?), (manifest::CURRENT.into(), current?)];
                return Ok((self.files(version.iter_tables()), manifest_files));
            }
        }
    }
}

/// Merges sorted entries, and keeps only the newest one of each key: that from `new`, or else the first in the
/// memtable. Older entries can go, because existing snapshots keep reading the old memtable.
fn merge_newest(
    memtable: &[InternalValue],
    new: impl Iterator<Item = InternalValue>,
) -> impl Iterator<Item = InternalValue> {
    let (mut old, mut new) = (memtable.iter().peekable(), new.peekable());
    iter::from_fn(move || {
        let is_first =
            |new: &InternalValue| old.peek().is_none_or(|old| new.key.user_key <= old.key.user_key);
        let entry = new.next_if(is_first).or_else(|| old.next().cloned())?;
        while old.next_if(|old| old.key.user_key == entry.key.user_key).is_some() {}
        Some(entry)
    })
}

impl Snapshot {
    pub(super) fn get(&self, table: Table, key: &[u8]) -> Result<Option<Value>, StorageError> {
        let key = prefixed_key(table, key);
        let read = || match (self.get)(&key) {
            Ok(entry) => Ok(entry.filter(|it| !it.is_tombstone()).map(|it| it.value)),
            Err(error) => Err(self.files.diagnose(error, &key, &key)),
        };
        let value = if RowCache::caches(table) {
            self.rows.get(self.commit, &key, || read_costs::timed(read))
        } else {
            read()
        };
        Ok(value?.map(Value::Shared))
    }

    /// The fast path of [`first_version`](super::Snapshot::first_version): the first value of the range, if it is
    /// deeper than level 0. After `None`, the caller must scan all levels.
    pub(super) fn oldest(
        &self,
        table: Table,
        first: &[u8],
        last: &[u8],
    ) -> Result<Option<Value>, StorageError> {
        let [first, last] = [first, last].map(|key| prefixed_key(table, key));
        let entry = (self.oldest)(Slice::from(&*first), Slice::from(&*last));
        let entry = entry.map_err(|error| self.files.diagnose(error, &first, &last))?;
        Ok(entry.filter(|it| !it.is_tombstone()).map(|it| Value::Shared(it.value)))
    }

    pub(super) fn range(&self, table: Table, first: &[u8], last: &[u8]) -> Entries {
        (self.range)(prefixed_key(table, first), prefixed_key(table, last))
    }
}

impl Files {
    /// The paths within the folder of the tree.
    pub(super) fn names(&self) -> impl Iterator<Item = String> {
        self.tables.iter().map(|it| format!("tables/{}", it.id()))
    }

    /// Converts a failed read of `first..=last` into an error that names the corrupt file.
    fn diagnose(&self, error: lsm_tree::Error, first: &[u8], last: &[u8]) -> StorageError {
        match error {
            lsm_tree::Error::Io(error) if !is_data_loss(&error) => {
                StorageError::io(&self.folder)(error)
            }
            error => self.faults.damage().unwrap_or_else(|| {
                let keys = (Bound::Included(first), Bound::Included(last));
                let tables = self.tables.iter();
                let mut tables =
                    tables.filter(|it| it.metadata.key_range.overlaps_with_bounds(&keys));
                let damage = tables.find_map(|it| {
                    let error = manifest::check_file(&it.path, it.checksum().into_u128()).err()?;
                    Some((PathBuf::clone(&it.path), error.to_string()))
                });
                let (path, cause) =
                    damage.unwrap_or((self.folder.to_path_buf(), error.to_string()));
                self.faults.damaged(&path, cause)
            }),
        }
    }
}

/// A compaction filter that aborts the compaction with an error. lsm-tree's own stop signal would
/// install the partial result.
#[derive(Clone, Default)]
struct AbortFilter(Arc<AtomicBool>);

impl Factory for AbortFilter {
    fn name(&self) -> &'static str {
        "stop"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(self.clone())
    }
}

impl CompactionFilter for AbortFilter {
    fn filter_item(&mut self, _: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        match self.0.load(Ordering::Relaxed) {
            true => Err(io::Error::other("the database is closed").into()),
            false => Ok(Verdict::Keep),
        }
    }
}
