//! Moves the head to a block of the [tree](super::tree).

use std::{mem, sync::Arc};

use alloy_eips::BlockNumHash;
use alloy_primitives::B256;
use warpline_replay::Rejection;
use warpline_storage::StorageError;

use super::{
    Chain, Finality, ImportError, Imported,
    branch::Branch,
    metrics,
    recent::RecentBlock,
    tree::{Blocks, MAX_DISTANCE},
};
use crate::event::ChainEvent;

/// The safe and the final block of a consensus client. A zero hash means that there is no such block yet.
pub(super) type FinalBlocks = [BlockNumHash; 2];

impl Chain {
    /// Makes a valid block the head: an ancestor of the head, a descendant, or a block on a side
    /// branch. Returns `None` if the block is unknown.
    ///
    /// # Errors
    /// Fails if the database cannot be changed, or if it no longer has the state of the block.
    pub fn set_head(&mut self, hash: B256) -> Result<Option<Imported>, ImportError> {
        self.choose(hash, None)
    }

    /// As [`set_head`](Self::set_head). The final blocks must be ancestors of the new head.
    pub(crate) fn choose(
        &mut self,
        hash: B256,
        finals: Option<FinalBlocks>,
    ) -> Result<Option<Imported>, ImportError> {
        self.refresh();
        let Some(branch) = self.executed_branch(hash)? else { return Ok(None) };
        // Bitcoin may have anchored another block since these were executed.
        branch.blocks.iter().try_for_each(|block| self.check_anchor(&block.contents.block))?;
        let (ancestor, removed) = (branch.ancestor, self.head().header.number - branch.ancestor);
        let change = if removed == 0 {
            self.extend(&branch, finals)?;
            if branch.blocks.is_empty() { Imported::Known } else { Imported::Extended }
        } else {
            self.check_revert_to(ancestor)?;
            self.check_credits_again(&branch.blocks)?;
            if self.logs.is_active() && self.view.finality().finalized(u64::MAX) > Some(ancestor) {
                return Err(ImportError::Failed(
                    "its branch lacks the final block of the consensus client".into(),
                ));
            }
            if self.logs.is_active() && branch.blocks.is_empty() {
                self.step_back_towards(ancestor, finals)?;
            }
            let old = self.reorganise(&branch, finals)?;
            self.note_head(&old, &branch.blocks)?;
            Imported::Reorganised { ancestor, removed }
        };
        finals.map(|finals| self.show_finality(finals)).transpose()?;
        Ok(Some(change))
    }

    /// Removes blocks until block `number` is at most [`MAX_DISTANCE`] behind the head. Each step reads only its own
    /// blocks from the database.
    fn step_back_towards(
        &mut self,
        number: u64,
        finals: Option<FinalBlocks>,
    ) -> Result<(), StorageError> {
        self.view.state_at(number)?;
        while let head = self.head().header.number
            && head - number > MAX_DISTANCE
        {
            let step = Branch { ancestor: head - MAX_DISTANCE / 4, blocks: Vec::new() };
            let removed = self.reorganise(&step, finals)?;
            self.note_head(&removed, &[])?;
        }
        Ok(())
    }

    /// Checks the side blocks of a sidechain against Bitcoin, which may have dropped their deposits since their execution.
    pub(super) fn check_credits_again(
        &self,
        blocks: &[Arc<RecentBlock>],
    ) -> Result<(), ImportError> {
        for block in blocks.iter().filter(|_| self.peg.is_some()) {
            let parent = self
                .header_of(block.parent())?
                .ok_or(Rejection::UnknownParent { parent: block.parent() })?;
            self.check_peg(&block.contents.block, &parent)?;
        }
        Ok(())
    }

    /// Publishes the safe and the final block. A block outside the chain counts as unset.
    pub(super) fn show_finality(&self, finals: FinalBlocks) -> Result<(), StorageError> {
        let [safe, finalized] = finals.map(|block| self.view.number(block.hash));
        self.reader().set_finality(Finality::Blocks { safe: safe?, finalized: finalized? });
        Ok(())
    }

    /// Appends a branch that starts at the head. After a failure, a part of it may be appended.
    pub(super) fn extend(
        &mut self,
        branch: &Branch,
        finals: Option<FinalBlocks>,
    ) -> Result<(), StorageError> {
        self.log_choice(branch, finals)?;
        if self.logs.is_active() && branch.blocks.len() > 1 {
            // Readers must see no head that the consensus client has not chosen.
            self.writer.wait_for_room()?;
            self.view = self.writer.replace(branch.ancestor, &[], &branch.blocks)?;
            return self.note_head(&[], &branch.blocks);
        }
        for block in &branch.blocks {
            // Recovery executes logged blocks again, which cannot reproduce edits. So a block with
            // edits skips the log, and is flushed at once.
            self.writer.publish(block, self.edited.is_empty())?;
            self.refresh();
            if !mem::take(&mut self.edited).is_empty() && self.writer.has_log() {
                self.finish()?;
            }
            self.note_head(&[], std::slice::from_ref(block))?;
        }
        Ok(())
    }

    /// Replaces the blocks after the ancestor of `branch` by the branch, and returns them.
    pub(super) fn reorganise(
        &mut self,
        branch: &Branch,
        finals: Option<FinalBlocks>,
    ) -> Result<Blocks, StorageError> {
        // The log must not get a choice that a pruned state makes impossible.
        self.view.state_at(branch.ancestor)?;
        let removed = self.view.blocks_after(branch.ancestor)?;
        if self.peg.is_some() {
            self.logs.save_left(&removed)?;
        }
        self.log_choice(branch, finals)?;
        self.view = self.writer.replace(branch.ancestor, &removed, &branch.blocks)?;
        Ok(removed)
    }

    /// Makes the choice of `branch` durable before readers see it, if the node has a consensus client.
    fn log_choice(
        &self,
        Branch { ancestor, blocks }: &Branch,
        finals: Option<FinalBlocks>,
    ) -> Result<(), StorageError> {
        if !blocks.is_empty() {
            self.check_space()?;
        }
        if !self.logs.is_active() {
            return Ok(());
        }
        let head = match blocks.last() {
            Some(last) => BlockNumHash::new(last.number(), last.hash()),
            None => BlockNumHash::new(*ancestor, self.view.hash(*ancestor)?.unwrap_or_default()),
        };
        self.logs.prune(self.writer.last_flushed());
        self.logs.add(blocks)?;
        self.logs.choose(head, finals)?;
        if self.view.synced().is_some() { Ok(()) } else { self.logs.sync() }
    }

    /// Fails if the disk has only its reserve left. Crash recovery may use that, or such a node could not start.
    pub(super) fn check_space(&self) -> Result<(), StorageError> {
        if self.replays_log { Ok(()) } else { self.reader().check_space() }
    }

    /// Updates the peg's record and announces the new head, which readers already see.
    fn note_head(
        &mut self,
        removed: &[Arc<RecentBlock>],
        added: &[Arc<RecentBlock>],
    ) -> Result<(), StorageError> {
        self.update_peg_record(
            added.iter().map(|it| (&*it.contents.block, &it.contents.receipts[..])),
        )?;
        self.announce(removed, added);
        Ok(())
    }

    /// Tells the receivers of events, the metrics and the tries about the new head.
    pub(super) fn announce(&mut self, removed: &[Arc<RecentBlock>], added: &[Arc<RecentBlock>]) {
        metrics::head(self.head().header.number);
        if let Some(events) = &self.events {
            let contents = |block: &Arc<RecentBlock>| Arc::clone(&block.contents);
            let removed = removed.iter().rev().map(contents).collect();
            // This fails only if there is no receiver.
            let _ = events.send(Arc::new(ChainEvent {
                removed,
                added: added.iter().map(contents).collect(),
            }));
        }
        let changed_nodes = added.iter().map(|block| block.changed_nodes()).sum();
        self.tries.get_mut().set_head(&self.view, changed_nodes, self.options.cached_nodes);
    }
}
