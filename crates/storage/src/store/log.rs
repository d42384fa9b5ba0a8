//! The write-ahead log of the chain. Blocks are stored in a stream of append-only segment files, which an LSM tree
//! indexes. The log is the tail of that stream, to which the flushed tree does not point yet.
//!
//! ```text
//! blocks in the files of the tree │ blocks in its memtable │ blocks without a commit
//!                                 └── after a crash, the node executes these again ──▶
//! ```
//!
//! A power failure can tear records that were not synced, and corruption of a synced record looks the same. To tell
//! them apart, the file `confirmed` (the sync marker) says how far the last fsync went. The marker needs no fsync
//! itself, because a stale marker only understates what is durable.

use std::{
    collections::VecDeque,
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

pub(crate) use alloy_eips::BlockNumHash as BlockId;

use super::{
    Record,
    faults::retry_open,
    segments::{Extent, RecordLocation, Stream},
};
use crate::{StorageError, frame};

const SYNC_MARKER_FILE: &str = "confirmed";

/// Checks the block with which a record starts, and returns it with its length.
pub(super) type ParseBlock = fn(Record) -> Result<(BlockId, usize), StorageError>;

/// Whether the stream in `folder` may have blocks that the tree lacks.
pub(crate) fn has_log(folder: &Path) -> bool {
    folder.join(SYNC_MARKER_FILE).exists()
}

/// The end of the synced records in `folder` and their last block, if the log is in use.
pub(super) fn last_sync(folder: &Path) -> Option<(u64, u64)> {
    read_sync_marker(&folder.join(SYNC_MARKER_FILE)).ok()?
}

pub(super) struct Log {
    pub(super) stream: Stream,
    /// The blocks without a commit, oldest first.
    pending: VecDeque<Pending>,
    /// The last block that was fsynced before this start, if it was not flushed to the tree.
    pub(super) last_synced_block: Option<u64>,
    /// The last appended block, until the next fsync.
    last_unsynced: Option<u64>,
    sync_marker: PathBuf,
}

struct Pending {
    block: BlockId,
    location: RecordLocation,
    /// The extent (valid byte range) of the newest segment file before this block was appended.
    before: Extent,
}

impl Log {
    /// Finds the intact blocks after the known end of `stream`. The caller then trims the stream.
    pub(super) fn recover(
        folder: &Path,
        stream: Stream,
        parse: ParseBlock,
    ) -> Result<Self, StorageError> {
        let sync_marker = folder.join(SYNC_MARKER_FILE);
        let synced =
            read_sync_marker(&sync_marker)?.filter(|(end, _)| *end > stream.newest().end());
        let (pending, last_synced_block) = (VecDeque::new(), synced.map(|(_, number)| number));
        let mut log = Self { stream, pending, last_synced_block, last_unsynced: None, sync_marker };
        while let Some((segment, rest)) = log.stream.tail()? {
            match parse(Record::Stored(segment.clone(), rest)) {
                Ok((block, length)) => {
                    let before = log.stream.newest();
                    let location = log
                        .stream
                        .extend_extent(&segment.read(rest.position, length)?, block.number);
                    log.pending.push_back(Pending { block, location, before });
                }
                Err(error) if !error.is_damage() => return Err(error),
                Err(_) => {
                    let (file, byte) = (segment.path.display(), rest.position - segment.start);
                    if synced.is_some_and(|(end, _)| end > rest.position) {
                        tracing::error!(%file, byte, "a confirmed block is damaged");
                        log.quarantine(&segment.path).map_err(StorageError::io(&segment.path))?;
                    } else {
                        tracing::warn!(%file, byte, "a crash has left an unfinished block");
                    }
                    break;
                }
            }
        }
        if !log.pending.is_empty() {
            log.open_sync_marker().map_err(StorageError::io(&log.sync_marker))?;
        }
        Ok(log)
    }

    /// Copies the file at `path` and the later ones for inspection, before the recovery truncates
    /// them.
    fn quarantine(&self, path: &Path) -> io::Result<()> {
        let later =
            self.stream.orphan_files()?.into_iter().map(|it| it.1).filter(|it| **it > *path);
        let mut files = later.chain([path.to_owned()]);
        files.try_for_each(|it| fs::copy(&it, it.with_extension("damaged")).map(drop))
    }

    fn open_sync_marker(&self) -> io::Result<File> {
        retry_open(|| {
            File::options().write(true).create(true).truncate(false).open(&self.sync_marker)
        })
    }

    pub(super) fn location_of(&self, block: BlockId) -> Option<RecordLocation> {
        self.index_of(block).map(|index| self.pending[index].location)
    }

    fn index_of(&self, block: BlockId) -> Option<usize> {
        let index = block.number.checked_sub(self.pending.front()?.block.number)?;
        let index = usize::try_from(index).ok()?;
        (self.pending.get(index)?.block == block).then_some(index)
    }

    /// The records of the blocks without a commit.
    pub(super) fn records(&self) -> Vec<Record> {
        self.pending
            .iter()
            .filter_map(|it| Record::at(it.location, &self.stream.segments))
            .collect()
    }

    pub(super) fn append(&mut self, block: BlockId, record: &[u8]) -> Result<(), StorageError> {
        let is_next = self.pending.back().is_none_or(|it| it.block.number + 1 == block.number);
        assert!(is_next, "the log has consecutive blocks");
        if self.pending.is_empty() {
            self.open_sync_marker().map_err(StorageError::io(&self.sync_marker))?;
        }
        let before = self.stream.newest();
        let location = self.stream.append(record, block.number)?;
        self.pending.push_back(Pending { block, location, before });
        self.last_unsynced = Some(block.number);
        Ok(())
    }

    /// Fsyncs the log. The sync marker is written afterwards, so it never claims a block that is
    /// not durable.
    pub(super) fn sync(&mut self) -> Result<(), StorageError> {
        self.stream.sync()?;
        if let Some(number) = self.last_unsynced.take() {
            let (mut sync_marker, data) = (Vec::new(), [self.stream.newest().end(), number]);
            frame::plain(&mut sync_marker, data.map(u64::to_be_bytes).as_flattened());
            // The blocks are durable, and a stale marker is safe. On a full disk, the next write
            // reports the error.
            let _ = self.open_sync_marker().and_then(|mut file| file.write_all(&sync_marker));
        }
        Ok(())
    }

    /// Removes the pending blocks up to `last`, which a commit contains. `discards_rest` removes
    /// the later ones too.
    pub(super) fn commit(&mut self, last: Option<BlockId>, discards_rest: bool) {
        let count = last
            .map_or(0, |it| 1 + self.index_of(it).expect("a commit takes its blocks from the log"));
        self.pending.drain(..if discards_rest { self.pending.len() } else { count });
        if discards_rest {
            self.last_unsynced = None;
        }
    }

    /// The extents of the segment files without the pending blocks.
    pub(super) fn committed(&self) -> Vec<Extent> {
        let mut extents = self.stream.extents.clone();
        if let Some(Pending { before, .. }) = self.pending.front() {
            extents.retain(|it| it.start < before.start);
            extents.push(*before);
        }
        extents
    }

    /// Removes the sync marker after a flush, unless blocks are still pending.
    pub(super) fn flushed(&mut self) {
        if self.pending.is_empty() {
            (self.last_synced_block, self.last_unsynced) = (None, None);
            // A leftover marker is harmless: the tree contains its block, or has recorded it as
            // lost.
            let _ = fs::remove_file(&self.sync_marker);
        }
    }
}

/// The end of the synced records, and their last block. `None` if the file is missing, torn or damaged.
fn read_sync_marker(path: &Path) -> Result<Option<(u64, u64)>, StorageError> {
    let sync_marker = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        sync_marker => sync_marker.map_err(StorageError::io(path))?,
    };
    Ok(frame::open(&sync_marker, &[]).and_then(|data| match data.as_chunks().0 {
        [end, number] => Some((u64::from_be_bytes(*end), u64::from_be_bytes(*number))),
        _ => None,
    }))
}
