//! Restores a chain from its [block logs](crate::chain::block_log).

use alloy_primitives::{B256, map::B256Set};
use warpline_storage::{Durability, StorageError};

use crate::chain::{
    Chain, ChainView, ImportError, Purpose, Snapshot,
    block_log::{BlockLog, CONSENSUS, Choice, ChoiceStatus, last_choice, loss},
    writer::Logging,
};

/// The last block of the chain before block `hash`, and the logged blocks after it. `None` if one is missing.
fn path_to(
    log: &BlockLog,
    view: &ChainView,
    mut hash: B256,
) -> Result<Option<(u64, Vec<B256>)>, StorageError> {
    let mut path = Vec::new();
    loop {
        if let Some(ancestor) = view.number(hash)? {
            path.reverse();
            return Ok(Some((ancestor, path)));
        }
        let Some(parent) = log.parent_of(hash) else { return Ok(None) };
        path.push(hash);
        hash = parent;
    }
}

impl Chain {
    /// Restores the head that a consensus client had chosen before a crash.
    pub(in crate::chain) fn replay_choices(&mut self) -> Result<(), ImportError> {
        let Some(directory) = self.logs.directory() else { return Ok(()) };
        loss::notice_loss(&directory)?;
        if last_choice(&directory)?.is_some_and(|last| last.status != ChoiceStatus::Closed) {
            let (mut log, choices) = BlockLog::open(directory.join(CONSENSUS))?;
            self.replay(&mut log, &choices)?;
        }
        Ok(())
    }

    /// Follows the newest of `choices` whose blocks continue the database, and closes the log. A choice that reverts
    /// the database is durable there before its answer.
    fn replay(&mut self, log: &mut BlockLog, choices: &[Choice]) -> Result<(), ImportError> {
        let (head, mut followed, mut lost) = (self.head().header.number, None, None);
        let mut broken = B256Set::default();
        for choice in choices.iter().rev() {
            let mut hash = choice.head.hash;
            if choice.status == ChoiceStatus::Closed {
                followed = followed.or(Some(choice));
                break;
            }
            match if broken.contains(&hash) { None } else { path_to(log, &self.view, hash)? } {
                Some((ancestor, path)) if ancestor == head => {
                    self.import_logged(&path, true, |_, hash| log.read(hash))?;
                    followed = Some(choice);
                    break;
                }
                // The crash has interrupted a revert, so the choice before it counts. Or an import has outrun the log.
                Some((_, path)) => followed = followed.or(path.is_empty().then_some(choice)),
                None => {
                    let is_lost = choice.status == ChoiceStatus::Synced && followed.is_none();
                    lost = lost.or(is_lost.then_some(choice.head.number));
                    while broken.insert(hash)
                        && let Some(parent) = log.parent_of(hash)
                    {
                        hash = parent;
                    }
                }
            }
        }
        self.finish()?;
        if lost > self.view.stored().lost_until().max(Some(self.head().header.number)) {
            let mut writer = self.database().writer()?;
            writer.set_lost_until(lost)?;
            writer.commit(Durability::Durable)?;
            self.view = self.writer.reload()?;
        }
        if let blocks @ 1.. = self.head().header.number - head {
            tracing::info!(blocks, "restored blocks after a crash");
        }
        Ok(log.close(followed.or(choices.first()).copied())?)
    }

    /// Imports the blocks of `path`. If they are `trusted`, a sidechain skips their checks against Bitcoin.
    fn import_logged(
        &mut self,
        path: &[B256],
        trusted: bool,
        mut read: impl FnMut(&mut Self, B256) -> Result<Option<crate::Arrival>, StorageError>,
    ) -> Result<(), ImportError> {
        self.set_restoring(trusted);
        let imported = path.iter().try_for_each(|hash| {
            let damaged =
                || ImportError::Failed(format!("the record of block {hash} is damaged").into());
            let block = read(self, *hash)?.ok_or_else(damaged)?;
            self.import_arrival(block).map(drop)
        });
        self.set_restoring(false);
        imported
    }

    /// Logs each valid block and each choice from now on. First restores the side blocks and the final blocks of the
    /// last run. Does nothing for a database in memory.
    pub(crate) fn log_choices(&mut self) -> Result<(), ImportError> {
        let Some(directory) = self.logs.directory() else { return Ok(()) };
        let (mut log, _) = BlockLog::open(directory.join(CONSENSUS))?;
        log.migrate(&self.view)?;
        let last = log.choice();
        self.replay(&mut log, last.as_slice())?;
        let finals = last.map(|last| last.finals).unwrap_or_default();
        self.show_finality(finals)?;
        for hash in log.valid_after(finals[1].number.max(self.lowest_side_block() - 1)) {
            // A block that fails here stays in the log, and gets another try when the client names it.
            if !self.has(hash)?
                && self.header_of(log.parent_of(hash).unwrap_or_default())?.is_some()
                && let Some(block) = log.read(hash)?
                && let Err(error) = self.insert(block, Purpose::Ancestor)
            {
                tracing::warn!(%hash, %error, "a side block is not restored yet");
            }
        }
        self.log(Logging::Choices)?;
        self.logs.consensus = Some(log.into());
        Ok(())
    }

    /// Writes all blocks to the database, so that other commands need no replay.
    pub(crate) fn close_log(mut self) -> Result<(), StorageError> {
        let Some(mut log) = self.logs.consensus.take().map(|it| it.into_inner()) else {
            return Ok(());
        };
        self.finish()?;
        // After a failed choice, the next start decides.
        let last = log.choice().filter(|last| last.head.hash == self.head().hash);
        log.close(last)
    }

    /// Makes a block that a sidechain has removed the head again. Does nothing if the node has not kept its branch.
    pub(crate) fn restore_left(&mut self, hash: B256) -> Result<(), ImportError> {
        let Some(log) = self.logs.left(false)? else { return Ok(()) };
        let Some((ancestor, path)) = path_to(log, &self.view, hash)? else { return Ok(()) };
        let Some(ancestor) = self.view.header(ancestor)?.filter(|_| !path.is_empty()) else {
            return Ok(());
        };
        self.check_revert_to(ancestor.header.number)?;
        // The branch may exceed the limits of the tree. So the chain reverts first.
        self.restore(&Snapshot::without_edits(&ancestor))?;
        // A block that quorum certificates have made final may refer to a bitcoin block that has become stale.
        let trusted = self.reader().view().certified().is_some();
        self.import_logged(&path, trusted, |chain, hash| {
            chain.logs.left(false)?.map_or(Ok(None), |log| log.read(hash))
        })
    }
}
