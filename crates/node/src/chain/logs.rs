//! Connects a chain to its [block logs](super::block_log), and reports their failures to the health check.

use std::{panic::resume_unwind, path::PathBuf, sync::Arc, thread};

use alloy_eips::BlockNumHash;
use alloy_primitives::B256;
use parking_lot::Mutex;
use warpline_primitives::RecoveredBlock;
use warpline_storage::StorageError;

use super::{
    Arrival, ChainReader, ImportError,
    block_log::{BlockLog, Choice, ChoiceStatus, LEFT},
    head::FinalBlocks,
    recent::RecentBlock,
    tree::MAX_DISTANCE,
    writer::MAX_LOG_TIME,
};
use crate::Concern;

/// Without a consensus client, the methods for its log do nothing.
#[derive(Debug)]
pub(super) struct Logs {
    pub(super) consensus: Option<Mutex<BlockLog>>,
    /// Opened on demand.
    left: Option<BlockLog>,
    reader: ChainReader,
}

impl Logs {
    pub(super) fn new(reader: &ChainReader) -> Self {
        Self { consensus: None, left: None, reader: reader.clone() }
    }

    /// The data directory; `None` for a database in memory.
    pub(super) fn directory(&self) -> Option<PathBuf> {
        self.reader.database().path().parent().map(Into::into)
    }

    pub(super) const fn is_active(&self) -> bool {
        self.consensus.is_some()
    }

    fn write(
        &self,
        write: impl FnOnce(&mut BlockLog) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let Some(log) = &self.consensus else { return Ok(()) };
        let log = &mut *log.lock();
        self.reader
            .health()
            .watch_write(Concern::BlockLog, MAX_LOG_TIME, || log.check().and_then(|()| write(log)))
    }

    /// Appends those of the valid `blocks` that the log lacks, such as the node's own proposal.
    pub(super) fn add(&self, blocks: &[Arc<RecentBlock>]) -> Result<(), StorageError> {
        self.write(|log| blocks.iter().try_for_each(|block| log.add(&block.contents.block)))
    }

    /// Appends `block` on another thread while `validate` executes it. That thread also `syncs` the log.
    pub(super) fn add_during<T>(
        &self,
        block: &RecoveredBlock,
        syncs: bool,
        validate: impl FnOnce() -> Result<T, ImportError>,
    ) -> Result<T, ImportError> {
        if self.consensus.as_ref().is_none_or(|log| log.lock().is_valid(block.hash)) {
            return validate();
        }
        let append = || {
            self.write(|log| {
                log.append(block).and_then(|()| if syncs { log.sync() } else { Ok(()) })
            })
        };
        let (validated, appended) = thread::scope(|scope| {
            match thread::Builder::new().name("log".into()).spawn_scoped(scope, append) {
                Ok(thread) => {
                    (validate(), thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
                }
                Err(_) => (validate(), append()),
            }
        });
        appended.and_then(|()| self.write(|log| log.judge(block.hash, validated.is_ok())))?;
        validated
    }

    /// Appends a choice. By default, it repeats the last final blocks.
    pub(super) fn choose(
        &self,
        head: BlockNumHash,
        finals: Option<FinalBlocks>,
    ) -> Result<(), StorageError> {
        self.write(|log| {
            let finals = finals.or(log.choice().map(|last| last.finals)).unwrap_or_default();
            log.choose(Choice { head, finals, status: ChoiceStatus::Appended })
        })
    }

    pub(super) fn sync(&self) -> Result<(), StorageError> {
        self.write(BlockLog::sync)
    }

    /// Deletes blocks that no choice can need, if the database's files have the chain up to block `flushed`.
    pub(super) fn prune(&self, flushed: u64) {
        if let Some(log) = &self.consensus {
            let finalized = self.reader.finality().finalized(flushed).unwrap_or(0);
            log.lock().prune(finalized.max(flushed.saturating_sub(MAX_DISTANCE + 1)));
        }
    }

    pub(super) fn parent_of(&self, hash: B256) -> Option<B256> {
        self.consensus.as_ref()?.lock().parent_of(hash)
    }

    pub(super) fn read(&self, hash: B256) -> Result<Option<Arrival>, StorageError> {
        self.consensus.as_ref().map_or(Ok(None), |log| log.lock().read(hash))
    }

    /// The log of a sidechain's removed blocks. `None` for a database in memory, or if it is missing and not `needed`.
    pub(super) fn left(&mut self, needed: bool) -> Result<Option<&mut BlockLog>, StorageError> {
        if self.left.is_none()
            && let Some(folder) =
                self.directory().map(|it| it.join(LEFT)).filter(|it| needed || it.exists())
        {
            let (mut log, _) = BlockLog::open(folder)?;
            log.migrate(&self.reader.view())?;
            self.left = Some(log);
        }
        Ok(self.left.as_mut())
    }

    /// Makes blocks durable before a sidechain removes them. A bitcoin transaction that waits in the mempool may still
    /// anchor one of them, and all nodes then need it back.
    pub(super) fn save_left(&mut self, blocks: &[Arc<RecentBlock>]) -> Result<(), StorageError> {
        let Some(log) = self.left(true)? else { return Ok(()) };
        blocks.iter().try_for_each(|block| log.add(&block.contents.block))?;
        log.sync()
    }
}
