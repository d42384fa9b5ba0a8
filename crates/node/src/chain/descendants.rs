//! Valid blocks after the head that are not part of the chain yet.
//!
//! A consensus client sends a block first and chooses it later. So the chain executes the block at
//! once, and keeps the result until [`set_head`](Chain::set_head):
//!
//! ```text
//! head ──▶ A ──▶ B      set_head(B) publishes A and B without executing them again
//!     └──▶ C            C is then a side block
//! ```
//!
//! Blocks with any other parent are [side blocks](super::side) from the start.

use std::sync::Arc;

use alloy_consensus::{Header, transaction::Recovered};
use alloy_eip7928::BlockAccessList;
use alloy_primitives::{B256, Bytes, map::B256Map};
use warpline_engine::Budget;
use warpline_primitives::{RecoveredBlock, Transaction};
use warpline_storage::StorageError;
use warpline_trie::StateTrie;

use super::{
    Arrival, BlockAttributes, BuildError, Chain, ChainView, ImportError, Imported, IncomingBlock,
    NewBlock, Publish,
    build::{AttributesWithSlot, BuildLimits, Sealed},
    execute::Executed,
    metrics,
    payload_store::PayloadRecord,
    recent::RecentBlock,
    side::{MAX_BLOCKS, MAX_BYTES, SideBlock, no_room, without_source},
};

/// The blocks, by hash. The parent of each is the head or another descendant.
#[derive(Debug, Default)]
pub(super) struct Descendants(B256Map<Descendant>);

#[derive(Debug)]
struct Descendant {
    block: Arc<RecentBlock>,
    /// The trie after the block, detached from the database.
    trie: StateTrie,
    /// Whether the node has built the block, and no client has sent it back yet.
    is_proposal: bool,
}

impl Descendant {
    fn parent(&self) -> B256 {
        self.block.header.header.parent_hash
    }
}

impl Descendants {
    pub(super) fn get(&self, hash: B256) -> Option<&RecoveredBlock> {
        Some(&self.0.get(&hash)?.block.contents.block)
    }

    /// Marks a descendant as sent by a client. Returns false if the block is no descendant.
    fn accept(&mut self, hash: B256) -> bool {
        let block = self.0.get_mut(&hash);
        block.map(|block| block.is_proposal = false).is_some()
    }

    /// Returns the blocks from the first one after the head to block `hash`.
    fn branch(&self, hash: B256) -> Vec<&Descendant> {
        let mut branch = Vec::new();
        let mut next = hash;
        while let Some(block) = self.0.get(&next) {
            next = block.parent();
            branch.push(block);
        }
        branch.reverse();
        branch
    }

    /// Keeps only the descendants of the new head. Returns the others as side blocks, and drops
    /// those that are only proposals.
    pub(super) fn rebase(&mut self, head: B256) -> Vec<SideBlock> {
        if self.0.is_empty() {
            return Vec::new();
        }
        self.0.remove(&head);
        let follows = |hash: B256| {
            let first = self.branch(hash).first().map(|first| first.parent());
            first == Some(head)
        };
        let others: Vec<_> = self.0.keys().copied().filter(|hash| !follows(*hash)).collect();
        let others = others.into_iter().filter_map(|hash| self.0.remove(&hash));
        let others = others.filter(|other| !other.is_proposal);
        others.map(|other| SideBlock::unexecuted(&other.block.contents)).collect()
    }

    /// Adds a block. Only the newest proposal stays.
    fn add(&mut self, new: Descendant) -> Result<(), ImportError> {
        if new.is_proposal {
            self.0.retain(|_, block| !block.is_proposal);
        }
        let bytes: usize = self.0.values().map(|block| block.block.bytes).sum();
        if self.0.len() >= MAX_BLOCKS || bytes + new.block.bytes > MAX_BYTES {
            return Err(no_room(new.block.number()));
        }
        self.0.insert(new.block.header.hash, new);
        Ok(())
    }
}

impl Chain {
    /// Checks and executes a block without changing the chain. [`set_head`](Self::set_head) can
    /// then make it the head.
    ///
    /// # Errors
    /// As for [`import`](Self::import).
    pub fn verify(&mut self, incoming: IncomingBlock) -> Result<Imported, ImportError> {
        self.verify_listed(incoming, None)
    }

    /// As [`verify`](Self::verify). With the block's access list (EIP-7928), the transactions of a descendant of the
    /// head need not wait for each other.
    ///
    /// # Errors
    /// As for [`import`](Self::import).
    pub fn verify_listed(
        &mut self,
        incoming: IncomingBlock,
        list: Option<BlockAccessList>,
    ) -> Result<Imported, ImportError> {
        self.verify_arrival(incoming.into(), list)
    }

    pub(crate) fn verify_arrival(
        &mut self,
        arrival: Arrival,
        list: Option<BlockAccessList>,
    ) -> Result<Imported, ImportError> {
        let mut record = None;
        let verified = self.verify_inner(arrival, list, &mut record);
        metrics::imported(&verified);
        let imported = verified?;
        // The block is durable before the answer VALID, because the client will not resend it (ADR
        // 0056).
        record.map(|record| self.persist_payload(record)).transpose()?;
        Ok(imported)
    }

    /// Sets `record` if the block must be persisted, as soon as its senders are known.
    fn verify_inner(
        &mut self,
        arrival: Arrival,
        list: Option<BlockAccessList>,
        record: &mut Option<PayloadRecord>,
    ) -> Result<Imported, ImportError> {
        // The writer thread may have committed blocks since this view was taken.
        self.view = self.reader().view();
        let (hash, parent) = (arrival.block().hash, arrival.block().header.parent_hash);
        let is_known = self.descendants.accept(hash) || self.header_of(hash)?.is_some();
        if is_known || parent != self.head().hash && !self.descendants.0.contains_key(&parent) {
            let incoming = self.recovered(arrival)?;
            *record = self.payload_record(&incoming.block)?;
            if is_known {
                return Ok(Imported::Known);
            }
            // A side branch executes on the stored state of its ancestor.
            self.commit()?;
            self.add_side_block(incoming, list)?;
            return Ok(Imported::SideBranch);
        }
        let (view, trie) = self.view_and_trie_at(parent)?;
        let (block, executed, trie) =
            self.execute_arrival((arrival, list), view.head(), &view.state(), trie)?;
        self.add_descendant(block, executed, trie, &view, false)?;
        *record =
            self.descendants.get(hash).map_or(Ok(None), |block| self.payload_record(block))?;
        Ok(Imported::SideBranch)
    }

    /// Builds a child of the head like [`build`](Self::build), but without changing the chain. Keeps
    /// the block, so that the node need not execute it when a consensus client sends it back.
    ///
    /// # Errors
    /// Fails if the block cannot be built.
    pub fn propose(
        &mut self,
        attributes: BlockAttributes,
        candidates: Vec<Recovered<Transaction>>,
        budget: Budget,
    ) -> Result<(NewBlock, Option<Bytes>), BuildError> {
        self.propose_in_slot(attributes, None, candidates, budget)
    }

    /// As [`propose`](Self::propose), with the slot number that a consensus client has chosen (EIP-7843). `None` means
    /// the [next one](warpline_chain::ChainSpec::next_slot_number).
    ///
    /// # Errors
    /// Fails if the block cannot be built.
    pub fn propose_in_slot(
        &mut self,
        attributes: BlockAttributes,
        slot: Option<u64>,
        candidates: Vec<Recovered<Transaction>>,
        budget: Budget,
    ) -> Result<(NewBlock, Option<Bytes>), BuildError> {
        self.propose_if((attributes, slot), candidates, budget.into(), |_| true)
    }

    /// As [`propose_in_slot`](Self::propose_in_slot). The block replaces the last proposal only if it `is_better`.
    pub(crate) fn propose_if(
        &mut self,
        attributes: AttributesWithSlot,
        candidates: Vec<Recovered<Transaction>>,
        limits: BuildLimits<'_>,
        is_better: impl FnOnce(&NewBlock) -> bool,
    ) -> Result<(NewBlock, Option<Bytes>), BuildError> {
        self.view = self.reader().view();
        let Sealed { block, executed, trie, requests, skipped, .. } =
            self.seal_next(attributes, candidates, limits, Publish::Never)?;
        let access_list = executed.access_list.as_ref().map(|list| alloy_rlp::encode(list).into());
        let receipts = Arc::new(executed.receipts.clone());
        let new = NewBlock { block: Arc::new(block.clone()), receipts, requests, skipped };
        // The client may have sent the same block, and the next proposal must not displace that.
        if is_better(&new)
            && self.header_of(block.hash)?.is_none()
            && let Err(error) =
                self.add_descendant(block, executed, trie, &Arc::clone(&self.view), true)
        {
            // The block is only cached. Without it, the node executes the payload again when the client sends it back.
            tracing::debug!(%error, "a proposal is not kept");
        }
        Ok((new, access_list))
    }

    /// Makes a valid block the head: an ancestor of the head, a descendant, or a block on a side
    /// branch. Returns `None` if the block is unknown.
    ///
    /// # Errors
    /// Fails if the database cannot be changed, or if it no longer has the state of the block.
    pub fn set_head(&mut self, hash: B256) -> Result<Option<Imported>, ImportError> {
        self.view = self.reader().view();
        if hash == self.head().hash {
            return Ok(Some(Imported::Known));
        }
        let branch = self.descendants.branch(hash);
        if !branch.is_empty() {
            branch.iter().try_for_each(|it| self.check_anchor(&it.block.contents.block))?;
            debug_assert_eq!(branch[0].parent(), self.head().hash, "descendants continue the head");
            let blocks: Vec<_> = branch.iter().map(|it| Arc::clone(&it.block)).collect();
            for block in blocks {
                // Log the block before removing it from `descendants`. If a full disk fails the write, the client's
                // retry must still find the block, or it would append the block's child to the wrong head.
                self.log_and_show(&block)?;
                if let Some(Descendant { trie, .. }) = self.descendants.0.remove(&block.header.hash)
                {
                    self.adopt_head(&block, trie)?;
                }
            }
            return Ok(Some(Imported::Extended));
        }
        if self.header_of(hash)?.is_none() {
            return Ok(None);
        }
        self.commit()?;
        let branch = self.execute_branch(hash)?;
        self.reorganise(&branch).map(Some)
    }

    /// Returns the header of a valid block on any branch, or `None` if the block is unknown.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn header_of(&self, hash: B256) -> Result<Option<Header>, StorageError> {
        if let Some(block) = self.descendants.0.get(&hash) {
            return Ok(Some(block.block.header.header.clone()));
        }
        if let Some(block) = self.side_blocks.get(hash) {
            return Ok(Some(block.header.clone()));
        }
        let Some(number) = self.view.number(hash)? else { return Ok(None) };
        Ok(self.view.header(number)?.map(|stored| stored.header))
    }

    /// Returns the number of block `hash` if it is `head` or an ancestor of it, on any branch.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn number_on_branch(&self, head: B256, hash: B256) -> Result<Option<u64>, StorageError> {
        let mut next = head;
        loop {
            if let Some(last) = self.view.number(next)? {
                return Ok(self.view.number(hash)?.filter(|number| *number <= last));
            }
            let Some(header) = self.header_of(next)? else { return Ok(None) };
            if next == hash {
                return Ok(Some(header.number));
            }
            next = header.parent_hash;
        }
    }

    /// Returns the chain as it would be with the head or a descendant as its last block, and the
    /// trie after that block.
    fn view_and_trie_at(
        &mut self,
        hash: B256,
    ) -> Result<(Arc<ChainView>, StateTrie), StorageError> {
        let branch = self.descendants.branch(hash);
        let Some(last) = branch.last() else {
            // This takes the head's cached trie instead of cloning it. A second child of the head is rare, and reads
            // its nodes from the database.
            let trie = self.take_trie()?;
            return Ok((Arc::clone(&self.view), trie));
        };
        let mut trie = last.trie.clone();
        trie.set_source(Arc::new(self.view.stored().state()));
        let add = |view: Arc<ChainView>, next: &Descendant| {
            Arc::new(view.with_block(Arc::clone(&next.block)))
        };
        Ok((branch.into_iter().fold(Arc::clone(&self.view), add), trie))
    }

    /// Keeps an executed child of the head of `view`.
    fn add_descendant(
        &mut self,
        block: RecoveredBlock,
        executed: Executed,
        trie: StateTrie,
        view: &ChainView,
        is_proposal: bool,
    ) -> Result<(), ImportError> {
        let block = Arc::new(RecentBlock::new(block, executed, trie.commits(), view));
        if !is_proposal && self.writer.has_log() {
            block.prepare_record();
        }
        self.descendants.add(Descendant { block, trie: without_source(trie), is_proposal })
    }
}
