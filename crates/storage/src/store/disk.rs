//! Tables in a folder.
//!
//! ```text
//! tree/       the LSM tree: the state, the indices, and the places of the records
//! blocks/     segment files with the records of blocks
//! history/    segment files with change sets and old trie nodes
//! ```
//!
//! A commit appends its records, and puts its entries into the memtable. A flush syncs the segment files, and then
//! writes the memtable together with their lengths. A commit that causes a flush gives its entries directly to it.
//! After a crash, the database is as after the last flush.

use std::{
    fs, mem,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use warpline_format::{disk::sync_folder, resources};

use super::{
    BlockId, Record,
    batch::{Changes, Rows},
    compaction::{Compactor, MAX_MERGE_BYTES},
    faults::Faults,
    log::{Log, Parse},
    manifest, record,
    segments::{Extent, Place, Segment, Stream},
    spill::{self, Spill},
    tree::{self, Tree},
};
use crate::{
    StorageError, frame,
    tables::{Table, version_of},
};

pub(super) const TREE: &str = "tree";
pub(super) const STREAMS: [&str; 2] = ["blocks", "history"];
/// The shares of the memory budget for the cache of the tree, and for its memtable.
const CACHE_SHARE: usize = 6;
const MEMTABLE_SHARE: usize = 32;
/// With a smaller memtable, compactions would write too much. With a larger one, a restart would take long.
const MIN_MEMTABLE_BYTES: usize = 4 << 20;
const MAX_MEMTABLE_BYTES: usize = 128 << 20;
/// A pointer and a frame are not much smaller than this.
const MAX_INLINE_BYTES: usize = 40;
/// The records of a commit are written in pieces of about this size.
const WRITE_BYTES: usize = 1 << 20;
/// The space for the small files of a start and a stop.
const MIN_RESERVE_BYTES: u64 = 1 << 20;

/// The space on the disk of a database, in bytes.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct Space {
    /// What the file system has left.
    pub free: u64,
    /// What a flush, a compaction and the first step of a prune may need.
    pub reserve: u64,
}

/// The index of the stream with the records of `table`.
pub(super) fn stream_of(table: Table) -> usize {
    usize::from(table != Table::Blocks)
}

pub(crate) struct Disk {
    folder: PathBuf,
    tree: Tree,
    memtable_bytes: u64,
    /// Locked before `log`.
    writing: Mutex<Writing>,
    log: Mutex<Log>,
    current: Mutex<Arc<Snapshot>>,
}

struct Writing {
    history: Stream,
    /// Starts with the first flush, so that reading changes no file.
    compactor: Option<Compactor>,
    /// Files that only the last flush still needs.
    expired: Vec<Arc<Segment>>,
    is_flushed: bool,
}

pub(crate) struct Snapshot {
    pub(super) tree: tree::Snapshot,
    segments: [Arc<Vec<Arc<Segment>>>; 2],
}

impl Snapshot {
    fn new(tree: tree::Snapshot, log: &Log, history: &Stream) -> Arc<Self> {
        Arc::new(Self { tree, segments: [&log.stream, history].map(|it| Arc::clone(&it.segments)) })
    }

    pub(super) fn segments(&self, table: Table) -> &[Arc<Segment>] {
        &self.segments[stream_of(table)]
    }
}

/// The files of a database at one time. They stay on the disk while this value exists.
#[doc(hidden)]
pub struct Checkpoint {
    /// The files.
    pub files: Vec<CheckpointFile>,
    _kept: (tree::Files, Arc<Snapshot>),
}

/// A file of a [`Checkpoint`].
#[doc(hidden)]
#[derive(Clone, Debug, alloy_rlp::RlpDecodable, alloy_rlp::RlpEncodable)]
#[rlp(trailing)]
pub struct CheckpointFile {
    /// The path within the folder of the database.
    pub name: String,
    /// The bytes that belong to the checkpoint. The file may grow.
    pub length: u64,
    /// The contents of a file that the database replaces.
    pub contents: Option<alloy_primitives::Bytes>,
}

impl Disk {
    /// Creates empty tables in a new folder.
    pub(crate) fn create(folder: &Path, budget: usize, parse: Parse) -> Result<Self, StorageError> {
        drop(Tree::open(&folder.join(TREE), 0, Arc::default())?);
        Self::open(folder, budget, false, parse)
    }

    /// Opens the tables. `budget` is the memory of the whole node in bytes, and `is_thorough` reads all files.
    pub(crate) fn open(
        folder: &Path,
        budget: usize,
        is_thorough: bool,
        parse: Parse,
    ) -> Result<Self, StorageError> {
        let faults = Arc::new(Faults::default());
        manifest::check(&folder.join(TREE), is_thorough, &faults)?;
        manifest::move_foreign_files(&folder.join(TREE), &folder.join("foreign"))?;
        spill::clean(folder);
        let tree = Tree::open(&folder.join(TREE), budget / CACHE_SHARE, Arc::clone(&faults))?;
        let snapshot = tree.snapshot();
        let [blocks, history] = STREAMS.map(|name| {
            let stored = snapshot.get(Table::Segments, name.as_bytes())?;
            let extents = stored.map(|it| alloy_rlp::decode_exact::<Vec<Extent>>(&*it)).transpose();
            let extents = extents.map_err(|error| faults.damaged(&folder.join(TREE), error))?;
            let extents = extents.unwrap_or_default();
            Stream::open(folder.join(name), &extents, is_thorough, Arc::clone(&faults))
        });
        let (history, log) = (history?, Log::recover(folder, blocks?, parse)?);
        history.trim()?;
        log.stream.trim()?;
        sync_folder(folder).map_err(StorageError::io(folder))?;
        let memtable_bytes =
            (budget / MEMTABLE_SHARE).clamp(MIN_MEMTABLE_BYTES, MAX_MEMTABLE_BYTES);
        Ok(Self {
            folder: folder.to_owned(),
            tree,
            memtable_bytes: memtable_bytes as u64,
            current: Snapshot::new(snapshot, &log, &history).into(),
            writing: Writing { history, compactor: None, expired: vec![], is_flushed: true }.into(),
            log: log.into(),
        })
    }

    pub(crate) fn space(&self) -> Option<Space> {
        let tree = &self.snapshot().tree;
        let reserve = MIN_RESERVE_BYTES + tree.memtable_bytes + tree.bytes.min(MAX_MERGE_BYTES);
        Some(Space { free: resources::free_bytes(&self.folder)?, reserve })
    }

    pub(super) fn snapshot(&self) -> Arc<Snapshot> {
        Arc::clone(&self.current.lock())
    }

    /// Fails after damage, and after a failed write.
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        self.tree.faults.check()
    }

    /// The size of all files in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        let snapshot = self.snapshot();
        let files = snapshot.segments.iter().flat_map(|it| it.iter());
        let lengths = files.filter_map(|it| Some(fs::metadata(&it.path).ok()?.len()));
        snapshot.tree.bytes + lengths.sum::<u64>()
    }

    /// Appends the record of a block that a later commit adds to the tables.
    pub(crate) fn log(&self, block: BlockId, record: &[u8]) -> Result<(), StorageError> {
        self.check()?;
        self.log.lock().append(block, record)
    }

    pub(crate) fn sync_log(&self) -> Result<(), StorageError> {
        self.log.lock().sync()
    }

    /// The blocks that only the log has.
    pub(crate) fn log_records(&self) -> Vec<Record> {
        self.log.lock().records()
    }

    /// The last block that the disk had confirmed before a crash.
    pub(crate) fn confirmed(&self) -> Option<u64> {
        self.log.lock().confirmed
    }

    pub(super) fn logged(&self, block: BlockId) -> Option<Place> {
        self.log.lock().place_of(block)
    }

    pub(super) fn block_files(&self) -> Arc<Vec<Arc<Segment>>> {
        Arc::clone(&self.log.lock().stream.segments)
    }

    /// Moves rows of an unfinished commit to the disk. Their records stay unused if that commit never comes.
    pub(super) fn spill(&self, changes: &mut Changes) -> Result<(), StorageError> {
        self.check()?;
        store_records(Table::NodeHistory, &mut changes.rows, &mut self.writing.lock().history)?;
        let spill = changes.spill.take().map_or_else(|| Spill::create(&self.folder), Ok)?;
        changes.spill.insert(spill).take(&mut changes.rows)
    }

    pub(super) fn commit(
        &self,
        mut changes: Changes,
        is_durable: bool,
    ) -> Result<(), StorageError> {
        if changes.spill.is_some() {
            self.spill(&mut changes)?;
        }
        let writing = &mut *self.writing.lock();
        self.check()?;
        let Changes { mut rows, spill, logged, ends_log, kept_from } = changes;
        let fail = |error| self.noted(error);
        for table in [Table::Changes, Table::NodeHistory] {
            store_records(table, &mut rows, &mut writing.history).map_err(fail)?;
        }
        let end = writing.history.newest().end();
        writing.expired.extend(writing.history.take_before(kept_from[1], end));
        let mut log = self.log.lock();
        store_records(Table::Blocks, &mut rows, &mut log.stream).map_err(fail)?;
        log.commit(logged, ends_log);
        let end = log.committed().last().map_or(0, Extent::end);
        writing.expired.extend(log.stream.take_before(kept_from[0], end));
        drop(log);
        writing.is_flushed &= !ends_log && spill.is_none() && rows.iter().all(|it| it.is_empty());
        if is_durable
            || spill.is_some()
            || self.tree.memtable_bytes_with(&rows) >= self.memtable_bytes
        {
            self.flush_with(writing, rows, spill.as_ref())?;
        } else {
            self.tree.write(rows);
        }
        self.publish(writing);
        Ok(())
    }

    fn publish(&self, writing: &Writing) {
        let tree = self.tree.snapshot();
        let new = Snapshot::new(tree, &self.log.lock(), &writing.history);
        // Dropping the old snapshot can delete files, for which no reader should wait.
        let _old = mem::replace(&mut *self.current.lock(), new);
    }

    /// Remembers a failed write, so that the tables take no further one.
    fn noted(&self, error: StorageError) -> StorageError {
        match error {
            StorageError::Io { path, source } => self.tree.faults.unwritten(&path, &source),
            error => error,
        }
    }

    fn flush(&self, writing: &mut Writing) -> Result<(), StorageError> {
        self.flush_with(writing, Rows::default(), None)
    }

    /// Makes all commits durable. `rows` and `spill` are those of the last one, if the memtable lacks them.
    fn flush_with(
        &self,
        writing: &mut Writing,
        mut rows: Rows,
        spill: Option<&Spill>,
    ) -> Result<(), StorageError> {
        if !writing.is_flushed {
            // A failed flush loses its rows. A second one would take their blocks out of the log.
            self.check()?;
            let fail = |error| self.noted(error);
            writing.history.sync().map_err(fail)?;
            self.log.lock().stream.sync().map_err(fail)?;
            for (name, extents) in STREAMS.into_iter().zip(self.extents(writing)) {
                let extents = alloy_rlp::encode(extents).into();
                rows[Table::Segments as usize].insert(name.into(), Some(extents));
            }
            let streamed =
                |table| spill.filter(|_| spill::TABLES.contains(&table)).map(|it| it.all(table));
            self.tree.flush_with(rows, &streamed).map_err(fail)?;
            writing.is_flushed = true;
            writing.expired.drain(..).for_each(|segment| segment.expire());
            self.compactor(writing)?.keep_up();
        }
        self.log.lock().flushed();
        Ok(())
    }

    fn extents(&self, writing: &Writing) -> [Vec<Extent>; 2] {
        [self.log.lock().committed(), writing.history.extents.clone()]
    }

    fn compactor<'w>(&self, writing: &'w mut Writing) -> Result<&'w Compactor, StorageError> {
        let started =
            writing.compactor.take().map_or_else(|| Compactor::start(self.tree.clone()), Ok);
        Ok(writing.compactor.insert(started.map_err(|error| self.tree.failed(error.into()))?))
    }

    /// Makes all commits durable.
    pub(crate) fn make_durable(&self) -> Result<(), StorageError> {
        let writing = &mut *self.writing.lock();
        self.flush(writing).inspect(|()| self.publish(writing))
    }

    /// Waits for the compactions that are due.
    pub(crate) fn settle(&self) -> Result<(), StorageError> {
        let writing = &mut *self.writing.lock();
        self.compactor(writing)?.settle();
        self.check().inspect(|()| self.publish(writing))
    }

    /// Merges a small tree whole, because only the last level drops removed entries. A large one has few of them.
    pub(crate) fn shrink(&self) -> Result<(), StorageError> {
        self.settle()?;
        let writing = &mut *self.writing.lock();
        if self.snapshot().tree.bytes <= MAX_MERGE_BYTES {
            self.tree.merge_all_if_room()?;
        }
        self.publish(writing);
        Ok(())
    }

    /// Makes all commits durable, and lists the files that have them.
    pub(crate) fn checkpoint(&self) -> Result<Checkpoint, StorageError> {
        let writing = &mut *self.writing.lock();
        self.check()?;
        self.flush(writing)?;
        self.publish(writing);
        let ((tables, small), snapshot) = (self.tree.pin()?, self.snapshot());
        let mut files = Vec::new();
        for name in tables.names().map(|name| format!("{TREE}/{name}")) {
            let path = self.folder.join(&name);
            let length =
                fs::metadata(&path).map_err(|it| self.tree.faults.unread(&path, it))?.len();
            files.push(CheckpointFile { name, length, contents: None });
        }
        files.extend(small.map(|(name, bytes)| CheckpointFile {
            name: format!("{TREE}/{name}"),
            length: bytes.len() as u64,
            contents: Some(bytes.into()),
        }));
        for (stream, extents) in STREAMS.into_iter().zip(self.extents(writing)) {
            files.extend(extents.iter().map(|it| CheckpointFile {
                name: format!("{stream}/{}", super::segments::file_name(it.start)),
                length: it.length,
                contents: None,
            }));
        }
        Ok(Checkpoint { files, _kept: (tables, snapshot) })
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let writing = &mut *self.writing.lock();
        if !writing.is_flushed
            && !std::thread::panicking()
            && self.check().is_ok()
            && let Err(error) = self.flush(writing)
        {
            tracing::error!(%error, "the last commits are not on the disk");
        }
    }
}

/// Appends the new records of `table` to `stream`, and leaves pointers in their place.
fn store_records(table: Table, rows: &mut Rows, stream: &mut Stream) -> Result<(), StorageError> {
    let mut rows = rows[table as usize].iter_mut().peekable();
    while rows.peek().is_some() {
        let (mut bytes, mut last_block, start) = (Vec::new(), 0, stream.newest().end());
        while let Some((key, value)) = rows.next_if(|_| bytes.len() < WRITE_BYTES) {
            let Some(value) = value else { continue };
            let (offset, block) = (bytes.len(), version_of(key));
            // Block 0 never expires, and would keep its file.
            match record::inline_data(value).filter(|it| it.len() > MAX_INLINE_BYTES && block > 0) {
                None => continue,
                Some(frames) if table == Table::Blocks => bytes.extend_from_slice(frames),
                Some(keys) if table == Table::Changes => frame::compressed(&mut bytes, keys, &[]),
                Some(hashes) => frame::plain(&mut bytes, hashes),
            }
            let place = Place { position: start + offset as u64, length: bytes.len() - offset };
            *value = record::pointer(place, record::is_marked(value)).into();
            last_block = last_block.max(block);
        }
        if !bytes.is_empty() {
            stream.append(&bytes, last_block)?;
        }
    }
    Ok(())
}
