//! The write-ahead log: a block is appended to the newest segment file before it is committed.
//!
//! The block stays there permanently, so the commit only adds a pointer to the logged bytes.

use std::path::Path;

use warpline_primitives::RecoveredBlock;

use crate::{
    BlockReader, Database, Durability, ExecutedBlock, StorageError,
    packed::Packing,
    store::{self, BlockId, Disk},
    tables::FOLDER_NAME,
};

/// A block, encoded for the write-ahead log.
#[derive(Debug)]
pub struct LogRecord {
    block: BlockId,
    bytes: Vec<u8>,
}

impl LogRecord {
    /// Encodes and compresses a block, which takes milliseconds.
    pub fn of(block: &ExecutedBlock<'_>) -> Result<Self, StorageError> {
        let packing = Packing::fastest(block.block.transactions.len());
        Ok(Self { block: block.id(), bytes: block.pack(packing)? })
    }
}

impl Database {
    /// Whether the database in `directory` may have blocks in its log.
    pub fn has_log(directory: &Path) -> bool {
        store::has_log(&directory.join(FOLDER_NAME))
    }

    /// Appends a child of the last logged block, or of the head. A later commit of it writes no second copy.
    pub fn log(&self, block: &ExecutedBlock<'_>) -> Result<(), StorageError> {
        self.log_record(&LogRecord::of(block)?)
    }

    /// As [`log`](Self::log), for a block that is compressed already.
    pub fn log_record(&self, record: &LogRecord) -> Result<(), StorageError> {
        self.disk().map_or(Ok(()), |disk| disk.log(record.block, &record.bytes))
    }

    /// Fsyncs the write-ahead log.
    pub fn sync_log(&self) -> Result<(), StorageError> {
        self.disk().map_or(Ok(()), Disk::sync_log)
    }

    /// The uncommitted blocks in the write-ahead log, oldest first.
    pub fn logged(&self) -> impl Iterator<Item = Result<RecoveredBlock, StorageError>> + use<> {
        let records = self.disk().map(Disk::log_records).unwrap_or_default();
        records.into_iter().map(|record| BlockReader::new(record)?.truncated(usize::MAX))
    }

    /// Discards the uncommitted blocks in the write-ahead log.
    pub fn end_log(&self) -> Result<(), StorageError> {
        let mut writer = self.writer()?;
        writer.batch.end_log();
        writer.commit(Durability::Durable)
    }
}
