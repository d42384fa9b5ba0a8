//! Crash recovery. Each block enters the write-ahead log before readers see it. The next start
//! replays the log, which also verifies its state roots.
//!
//! A block is confirmed once it is fsynced to the log, because clients may then have its receipts. A node that has lost
//! confirmed blocks is healing until it has them again.

mod choices;

use std::path::Path;

use warpline_primitives::RecoveredBlock;
use warpline_storage::{Database, StorageError};

use super::{
    Chain, ImportError, IncomingBlock,
    block_log::{ChoiceStatus, last_choice, loss, migrate::write_ahead},
    writer::Logging,
};
use crate::knowledge::Stage;

fn has_write_ahead_log(directory: &Path) -> bool {
    Database::has_log(directory) || write_ahead::exists(directory)
}

/// Whether `directory` has a log. The database beside it may then lack the newest blocks.
pub fn has_log(directory: &Path) -> bool {
    // The replay reports an unreadable log.
    has_write_ahead_log(directory)
        || loss::is_needed(directory)
        || !last_choice(directory)
            .is_ok_and(|it| it.is_none_or(|it| it.status == ChoiceStatus::Closed))
}

impl Chain {
    /// Makes the chain fsync each new block to the write-ahead log before a reader sees it. A
    /// database in memory has no log.
    ///
    /// # Errors
    /// Fails if the earlier blocks cannot be written.
    pub fn log_blocks(&self) -> Result<(), StorageError> {
        self.log(Logging::Synced)
    }

    /// As [`log_blocks`](Self::log_blocks), without fsync. This is for a cluster, whose Raft log
    /// has the blocks.
    pub(crate) fn log_unsynced(&self) -> Result<(), StorageError> {
        self.log(Logging::Unsynced)
    }

    fn log(&self, logging: Logging) -> Result<(), StorageError> {
        if self.database().path().parent().is_some() {
            self.reader().written(None)?;
            self.writer.set_logging(logging);
        }
        Ok(())
    }

    /// Runs `import` as a group commit, with one fsync at the end. Until then, none of its blocks
    /// is `finalized`. The blocks must exist elsewhere, because a crash can lose them.
    pub(crate) fn with_group_commit<T>(
        &mut self,
        import: impl FnOnce(&mut Self) -> T,
    ) -> Result<T, StorageError> {
        self.writer.defer_sync();
        let result = import(self);
        self.logs.sync()?;
        self.writer.sync().map(|()| result)
    }

    /// Fails if the node has confirmed blocks that the chain lacks. New blocks would replace them.
    pub fn check_complete(&self) -> Result<(), StorageError> {
        let head = self.head().header.number;
        let Stage::Healing(last) = self.reader().knowledge().stage else {
            return Ok(());
        };
        let directory = self.database().path().parent().map(Into::into).unwrap_or_default();
        Err(StorageError::LostBlocks { directory, head, last })
    }

    /// Imports lost blocks from the damaged database that a repair has set aside. It may have the
    /// only copy, because a sequencer can stop before any follower has fetched its last blocks.
    pub(crate) fn salvage(&mut self) -> Result<(), ImportError> {
        let Stage::Healing(last) = self.reader().knowledge().stage else { return Ok(()) };
        let folder = self
            .database()
            .path()
            .with_file_name(Database::FOLDER_NAME)
            .with_added_extension("damaged");
        let blocks = Database::salvage(&folder, self.head().header.number + 1);
        blocks.take_while(|it| it.number() <= last).try_for_each(|block| self.restore_block(block))
    }

    /// Replays the write-ahead log after a crash: first the files of older releases, then the
    /// database's log.
    pub(super) fn replay_log(&mut self) -> Result<(), ImportError> {
        let (database, head) = (self.database(), self.head().header.number);
        let Some(directory) = database.path().parent().filter(|path| has_write_ahead_log(path))
        else {
            return Ok(());
        };
        self.set_restoring(true);
        let damaged = self.replay_old_log(directory)?;
        let confirmed = self.view.stored().lost_until();
        for block in database.logged() {
            let block = block?;
            let is_confirmed = confirmed >= Some(block.number());
            match self.restore_block(block) {
                Ok(()) => {}
                Err(error @ ImportError::Storage(_)) => return Err(error),
                // Clients may have receipts of this block, so the node must not continue without
                // it.
                Err(error) if is_confirmed => return Err(error),
                // The block was not confirmed, so it can be dropped. For example, a crash has interrupted the commit of
                // a block with state changes from `anvil_setBalance`, which a replay cannot reproduce.
                Err(error) => {
                    tracing::warn!(%error, "an unconfirmed block of the log is left out");
                    break;
                }
            }
        }
        self.set_restoring(false);
        // The blocks are committed before their log is removed, or a second crash would lose them.
        self.commit()?;
        database.end_log()?;
        write_ahead::remove(directory, &damaged)?;
        let restored = self.head().header.number.saturating_sub(head);
        if restored > 0 {
            tracing::info!(blocks = restored, "restored blocks after a crash");
        }
        Ok(())
    }

    pub(super) fn restore_block(&mut self, block: RecoveredBlock) -> Result<(), ImportError> {
        self.import(IncomingBlock { block, encoded_len: None }).map(drop)
    }
}
