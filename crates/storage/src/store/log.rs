//! The stream of blocks, whose end is the write-ahead log of the chain.
//!
//! ```text
//! blocks in the files of the tree │ blocks in its memtable │ blocks without a commit
//!                                 └── after a crash, the node executes these again ──▶
//! ```
//!
//! A power failure can tear records that were not synced, and a flipped bit looks the same. So the file `confirmed`
//! says how far the last sync went. It is not synced itself, because it may safely be behind.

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
    segments::{Extent, Place, Stream},
};
use crate::{StorageError, frame};

const CONFIRMED: &str = "confirmed";

/// Checks the block with which a record starts, and returns it with its length.
pub(super) type Parse = fn(Record) -> Result<(BlockId, usize), StorageError>;

/// Whether the stream in `folder` may have blocks that the tree lacks.
pub(crate) fn has_log(folder: &Path) -> bool {
    folder.join(CONFIRMED).exists()
}

/// The end of the synced records in `folder` and their last block, if the log is in use.
pub(super) fn last_sync(folder: &Path) -> Option<(u64, u64)> {
    read_mark(&folder.join(CONFIRMED)).ok()?
}

pub(super) struct Log {
    pub(super) stream: Stream,
    /// The blocks without a commit, oldest first.
    pending: VecDeque<Pending>,
    /// The last block that the disk had confirmed before the start, if the tree lacked it then.
    pub(super) confirmed: Option<u64>,
    /// The last appended block, until a sync.
    unconfirmed: Option<u64>,
    mark: PathBuf,
}

struct Pending {
    block: BlockId,
    place: Place,
    /// The newest file without this block.
    before: Extent,
}

impl Log {
    /// Finds the intact blocks after the known end of `stream`. The caller then trims the stream.
    pub(super) fn recover(
        folder: &Path,
        stream: Stream,
        parse: Parse,
    ) -> Result<Self, StorageError> {
        let mark = folder.join(CONFIRMED);
        let synced = read_mark(&mark)?.filter(|(end, _)| *end > stream.newest().end());
        let (pending, confirmed) = (VecDeque::new(), synced.map(|(_, number)| number));
        let mut log = Self { stream, pending, confirmed, unconfirmed: None, mark };
        while let Some((segment, rest)) = log.stream.tail()? {
            match parse(Record::Stored(segment.clone(), rest)) {
                Ok((block, length)) => {
                    let before = log.stream.newest();
                    let place =
                        log.stream.note(&segment.read(rest.position, length)?, block.number);
                    log.pending.push_back(Pending { block, place, before });
                }
                Err(error) if !error.is_damage() => return Err(error),
                Err(_) => {
                    let (file, byte) = (segment.path.display(), rest.position - segment.start);
                    if synced.is_some_and(|(end, _)| end > rest.position) {
                        tracing::error!(%file, byte, "a confirmed block is damaged");
                        log.set_aside(&segment.path).map_err(StorageError::io(&segment.path))?;
                    } else {
                        tracing::warn!(%file, byte, "a crash has left an unfinished block");
                    }
                    break;
                }
            }
        }
        if !log.pending.is_empty() {
            log.open_mark().map_err(StorageError::io(&log.mark))?;
        }
        Ok(log)
    }

    /// Keeps the file at `path` and the later ones for inspection.
    fn set_aside(&self, path: &Path) -> io::Result<()> {
        let later = self.stream.strays()?.into_iter().map(|it| it.1).filter(|it| **it > *path);
        let mut files = later.chain([path.to_owned()]);
        files.try_for_each(|it| fs::copy(&it, it.with_extension("damaged")).map(drop))
    }

    fn open_mark(&self) -> io::Result<File> {
        retry_open(|| File::options().write(true).create(true).truncate(false).open(&self.mark))
    }

    pub(super) fn place_of(&self, block: BlockId) -> Option<Place> {
        self.index_of(block).map(|index| self.pending[index].place)
    }

    fn index_of(&self, block: BlockId) -> Option<usize> {
        let index = block.number.checked_sub(self.pending.front()?.block.number)?;
        let index = usize::try_from(index).ok()?;
        (self.pending.get(index)?.block == block).then_some(index)
    }

    /// The records of the blocks without a commit.
    pub(super) fn records(&self) -> Vec<Record> {
        self.pending.iter().filter_map(|it| Record::at(it.place, &self.stream.segments)).collect()
    }

    pub(super) fn append(&mut self, block: BlockId, record: &[u8]) -> Result<(), StorageError> {
        let is_next = self.pending.back().is_none_or(|it| it.block.number + 1 == block.number);
        assert!(is_next, "the log has consecutive blocks");
        if self.pending.is_empty() {
            self.open_mark().map_err(StorageError::io(&self.mark))?;
        }
        let before = self.stream.newest();
        let place = self.stream.append(record, block.number)?;
        self.pending.push_back(Pending { block, place, before });
        self.unconfirmed = Some(block.number);
        Ok(())
    }

    /// Waits until the disk has all blocks.
    pub(super) fn sync(&mut self) -> Result<(), StorageError> {
        self.stream.sync()?;
        if let Some(number) = self.unconfirmed.take() {
            let (mut mark, data) = (Vec::new(), [self.stream.newest().end(), number]);
            frame::plain(&mut mark, data.map(u64::to_be_bytes).as_flattened());
            // The blocks are safe. On a full disk, the next write reports the cause.
            let _ = self.open_mark().and_then(|mut file| file.write_all(&mark));
        }
        Ok(())
    }

    /// Notes a commit that has the blocks up to `last`, or `ends` the log.
    pub(super) fn commit(&mut self, last: Option<BlockId>, ends: bool) {
        let count = last
            .map_or(0, |it| 1 + self.index_of(it).expect("a commit takes its blocks from the log"));
        self.pending.drain(..if ends { self.pending.len() } else { count });
        self.unconfirmed.take_if(|_| ends);
    }

    /// The contents of the files without the pending blocks.
    pub(super) fn committed(&self) -> Vec<Extent> {
        let mut extents = self.stream.extents.clone();
        if let Some(Pending { before, .. }) = self.pending.front() {
            extents.retain(|it| it.start < before.start);
            extents.push(*before);
        }
        extents
    }

    /// Notes that the files of the tree have all commits.
    pub(super) fn flushed(&mut self) {
        if self.pending.is_empty() {
            (self.confirmed, self.unconfirmed) = (None, None);
            // A mark that stays names a block that the tree has, or knows as lost.
            let _ = fs::remove_file(&self.mark);
        }
    }
}

/// The end of the synced records, and their last block. `None` if the file is missing, torn or damaged.
fn read_mark(path: &Path) -> Result<Option<(u64, u64)>, StorageError> {
    let mark = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        mark => mark.map_err(StorageError::io(path))?,
    };
    Ok(frame::open(&mark, &[]).and_then(|data| match data.as_chunks().0 {
        [end, number] => Some((u64::from_be_bytes(*end), u64::from_be_bytes(*number))),
        _ => None,
    }))
}
