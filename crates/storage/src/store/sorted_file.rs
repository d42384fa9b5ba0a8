//! Writes, opens and deletes the sorted files (SSTs) of a tree. The crate lsm-tree defines their format.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use lsm_tree::{Cache, Checksum, CompressionType, DescriptorTable, Slice, table::Writer};

use super::{
    manifest::{BlockRange, FileEntry, check_toc, file_name},
    merge::Item,
};
use crate::tables::{Table, block_number_of};

/// The folder of a tree, and the caches that its files share.
pub(super) struct Folder {
    pub(super) path: PathBuf,
    cache: Arc<Cache>,
    descriptors: Arc<DescriptorTable>,
    next_id: AtomicU64,
    retired_bytes: Arc<AtomicU64>,
}

/// How a reader gets the index and the Bloom filter of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Index {
    /// They stay in memory.
    Pinned,
    /// The cache takes single pages.
    Paged,
}

/// An immutable file. The first byte of each key is its table.
pub(super) struct SortedFile {
    pub(super) entry: FileEntry,
    pub(super) table: lsm_tree::Table,
    retired_bytes: Arc<AtomicU64>,
}

/// The blocks of all keys from `first` to `last`, if these keys differ only in a block number at their end.
pub(super) fn blocks_between(first: &[u8], last: &[u8]) -> Option<BlockRange> {
    let (prefix, _) = first.split_last_chunk::<8>()?;
    let table = Table::ALL.get(usize::from(*prefix.first()?))?;
    (table.ends_with_block() && last.len() == first.len() && last.starts_with(prefix))
        .then(|| BlockRange { first: block_number_of(first), last: block_number_of(last) })
}

impl Folder {
    /// At most `open_files` stay open for reading.
    pub(super) fn new(path: &Path, cache_bytes: usize, open_files: usize) -> Self {
        Self {
            path: path.to_owned(),
            cache: Arc::new(Cache::with_capacity_bytes(cache_bytes as u64)),
            descriptors: Arc::new(DescriptorTable::new(open_files)),
            next_id: AtomicU64::new(0),
            retired_bytes: Arc::default(),
        }
    }

    /// The size of the [retired](SortedFile::retire) files that readers still hold.
    pub(super) fn retired_bytes(&self) -> u64 {
        self.retired_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn open(&self, entry: FileEntry) -> lsm_tree::Result<Arc<SortedFile>> {
        self.next_id.fetch_max(entry.id + 1, Ordering::Relaxed);
        let table = self.open_table(&entry, Arc::clone(&self.cache), true)?;
        Ok(Arc::new(SortedFile { entry, table, retired_bytes: Arc::clone(&self.retired_bytes) }))
    }

    /// Opens a file again without the cache, so that a merge evicts no page of another reader.
    pub(super) fn uncached(&self, file: &SortedFile) -> lsm_tree::Result<lsm_tree::Table> {
        check_toc(&file.table.path)?;
        self.open_table(&file.entry, Arc::new(Cache::with_capacity_bytes(0)), false)
    }

    fn open_table(
        &self,
        entry: &FileEntry,
        cache: Arc<Cache>,
        pins: bool,
    ) -> lsm_tree::Result<lsm_tree::Table> {
        let path = self.path.join(file_name(entry.id));
        let checksum = Checksum::from_raw(entry.checksum);
        let descriptors = Some(Arc::clone(&self.descriptors));
        lsm_tree::Table::recover(path, checksum, 0, 0, cache, descriptors, pins, pins)
    }

    /// Writes and syncs a file with these sorted entries, unless there are none. A failure leaves no file.
    pub(super) fn write(
        &self,
        index: Index,
        entries: impl Iterator<Item = Item>,
    ) -> lsm_tree::Result<Option<Arc<SortedFile>>> {
        let mut entries = entries.peekable();
        if entries.peek().is_none() {
            return Ok(None);
        }
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let path = self.path.join(file_name(id));
        let mut writer =
            Writer::new(path.clone(), id, 0)?.use_data_block_compression(CompressionType::Lz4);
        if index == Index::Paged {
            writer = writer.use_partitioned_index().use_partitioned_filter();
        }
        let written = fill(writer, entries).and_then(|it| it.map(|it| self.open(it)).transpose());
        // If the removal fails too, the next start repeats it.
        written.inspect_err(|_| drop(fs::remove_file(path)))
    }
}

fn fill(
    mut writer: Writer,
    entries: impl Iterator<Item = Item>,
) -> lsm_tree::Result<Option<FileEntry>> {
    let mut values = BlockRange::EMPTY;
    let mut tombstones = BlockRange::EMPTY;
    for entry in entries {
        let mut entry = entry?;
        let key = &*entry.key.user_key;
        if Table::ALL[usize::from(key[0])].ends_with_block() {
            let blocks = if entry.is_tombstone() { &mut tombstones } else { &mut values };
            blocks.include(block_number_of(key));
        }
        // The order of the runs tells which entry is newer.
        entry.key.seqno = 0;
        writer.write(entry)?;
    }
    let finished = writer.finish()?;
    Ok(finished.map(|(id, checksum)| FileEntry {
        id,
        checksum: checksum.into_u128(),
        values,
        tombstones,
    }))
}

impl SortedFile {
    pub(super) fn first_key(&self) -> &Slice {
        self.table.metadata.key_range.min()
    }

    pub(super) fn last_key(&self) -> &Slice {
        self.table.metadata.key_range.max()
    }

    /// The size without the index and the filter.
    pub(super) fn bytes(&self) -> u64 {
        self.table.metadata.file_size
    }

    /// Whether a search in these `blocks` must read the file. `None` stands for a search that is not by block.
    pub(super) fn may_have(&self, blocks: Option<BlockRange>) -> bool {
        blocks.is_none_or(|it| it.overlaps(self.entry.values) || it.overlaps(self.entry.tombstones))
    }

    /// Lets the last reader delete the file. The manifest must no longer list it.
    pub(super) fn retire(&self) {
        if !self.table.is_deleted.swap(true, Ordering::AcqRel) {
            self.retired_bytes.fetch_add(self.bytes(), Ordering::Relaxed);
        }
    }
}

impl Drop for SortedFile {
    fn drop(&mut self) {
        if self.table.is_deleted.load(Ordering::Acquire) {
            self.retired_bytes.fetch_sub(self.bytes(), Ordering::Relaxed);
        }
    }
}
