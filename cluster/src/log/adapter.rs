//! The log as openraft's storage traits see it.

use std::{fmt::Debug, io, ops::RangeBounds};

use openraft::{
    LogState, OptionalSend, RaftLogReader, StorageIOError,
    storage::{LogFlushed, RaftLogStorage},
};

use super::{COMMITTED, Log, LogError, VOTE, seal, unseal};
use crate::raft::{LogEntry, LogId, StorageError, Types, Vote};

/// Upper bound on the size of a message with several blocks, in bytes.
const MAX_READ: usize = 4 << 20;

fn read_failed(error: LogError) -> StorageError {
    StorageIOError::read_logs(&error).into()
}

fn write_failed(error: LogError) -> StorageError {
    StorageIOError::write_logs(&error).into()
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<LogEntry>, StorageError> {
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        self.read(range, usize::MAX).map_err(read_failed)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<LogEntry>, StorageError> {
        self.read(start..end, MAX_READ).map_err(read_failed)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError> {
        self.state().map_err(read_failed)
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        self.put(VOTE, vote).map_err(write_failed)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        self.get(VOTE).map_err(read_failed)
    }

    /// The next write stores this value, so a crash may lose it. The machine then waits until the leader repeats it.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.0.tail.lock().committed =
            Some(seal(COMMITTED.as_bytes(), &committed).map_err(write_failed)?);
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        if let Some(committed) = &self.0.tail.lock().committed {
            return unseal(COMMITTED.as_bytes(), committed).map_err(read_failed);
        }
        Ok(self.get(COMMITTED).map_err(read_failed)?.flatten())
    }

    async fn append<I>(
        &mut self,
        entries: I,
        flushed: LogFlushed<Types>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let written = self.write(entries);
        let result = written.as_ref().copied().map_err(|error| io::Error::other(error.to_string()));
        flushed.log_io_completed(result);
        written.map_err(write_failed)
    }

    async fn truncate(&mut self, first: LogId) -> Result<(), StorageError> {
        self.remove(first.index.., None).map_err(write_failed)
    }

    async fn purge(&mut self, last: LogId) -> Result<(), StorageError> {
        self.remove(..=last.index, Some(last)).map_err(write_failed)
    }
}
