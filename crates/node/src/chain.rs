//! Imports blocks into the chain of a node.
//!
//! The parent of a new block decides what happens:
//!
//! ```text
//! the head             check ─▶ execute ─▶ state root ─▶ append to the chain
//! an older block, or
//! a side branch        check ─▶ execute ─▶ state root ─▶ keep on the side branch
//!                                                          │ if the branch is better than the chain
//!                                                          ▼
//!                                                        revert to its start and append the branch
//! unknown              error
//! ```
//!
//! An invalid block changes nothing. Readers see the chain before or after a block, never in
//! between. The database gets new blocks later, many at a time: see [`writer`].
//!
//! A chain with a peg is a Bitcoin sidechain. It never reverts an anchored block, which is one to which a transaction
//! of the peg's multisig commits.

mod arrival;
mod build;
mod certified;
mod descendants;
mod durability;
mod edit;
mod execute;
pub(crate) mod expected;
mod finality;
mod forced;
pub(crate) mod fork;
mod health_checks;
mod history;
mod layers;
mod loaded;
pub(crate) mod log;
pub(crate) mod metrics;
pub(crate) mod open;
mod optimistic_root;
mod parts;
mod payload_store;
mod peg;
mod prefetch;
mod recent;
mod reorged;
mod reverts;
mod rules;
mod side;
mod snapshot_tries;
mod steps;
mod view;
pub(crate) mod witness;
mod writer;

use std::{
    mem,
    sync::{Arc, mpsc::Sender},
};

use alloy_primitives::B256;
use warpline_chain::{ChainConfig, ChainSpec, Ethash, Tip};
use warpline_engine::{Engine, Ethereum, Strategy};
use warpline_primitives::{RecoveredBlock, StateDiff};
use warpline_replay::Rejection;
use warpline_storage::{Database, Durability, StorageError, StoredHeader};
use warpline_trie::StateTrie;

pub use self::{
    arrival::Arrival,
    build::{BlockAttributes, BuildError, NewBlock, Publish},
    edit::{Edit, Snapshot},
    finality::Finality,
    history::History,
    log::{encode_block, has_log},
    open::{Adopted, ChainSource, OpenError},
    view::{ChainState, ChainView},
    writer::ChainReader,
};

pub(crate) use self::{
    build::BuildLimits,
    expected::{ExpectedReads, Keys},
    layers::Layers,
    loaded::LoadedBlock,
    parts::BlockParts,
};
use self::{
    descendants::Descendants,
    execute::Executed,
    peg::Peg,
    recent::RecentBlock,
    side::{Branch, SideBlock, SideBlocks},
    snapshot_tries::SnapshotTries,
    writer::Writer,
};
use crate::event::{ChainEvent, EventBlock, EventSender};

/// A chain, and the engine that executes new blocks.
///
/// Only one `Chain` may exist per database. Others read it through its [`reader`](Self::reader).
/// Dropping the chain writes all blocks to the database.
#[derive(Debug)]
pub struct Chain {
    writer: Writer,
    config: ChainConfig,
    engine: Engine<Ethereum>,
    options: ChainOptions,
    /// The chain after the last change.
    view: Arc<ChainView>,
    /// The trie after the head, with the nodes that it has read. `None` at the start and
    /// after a failure. The next block then reads it from the database.
    trie: Option<StateTrie>,
    /// The tries of a development node's newest `evm_snapshot` calls.
    snapshot_tries: SnapshotTries,
    /// Number of trie nodes that have changed since `shrink_trie` last counted the cached ones.
    changed_nodes: usize,
    side_blocks: SideBlocks,
    /// Executed blocks on top of the head that wait for a forkchoice update.
    descendants: Descendants,
    /// Persists the payloads of the Engine API. `None` without a consensus client.
    payload_store: Option<payload_store::PayloadStore>,
    /// The edits since the head: state changes without a transaction, such as `anvil_setBalance`. The next block
    /// contains them.
    edited: StateDiff,
    /// Verifies proof of work, if enabled.
    ethash: Option<Ethash>,
    /// Checks every change of a chain with a peg.
    peg: Option<Peg>,
    events: Option<EventSender>,
    /// Receives each new block with its pre-state.
    captures: Option<Sender<BlockOnParent>>,
    /// How the engine executes new blocks.
    pub(crate) strategy: Strategy,
    /// Whether the chain is replaying its write-ahead log after a crash.
    replays_log: bool,
}

/// A block of the chain, with the state before it.
#[derive(Debug)]
pub struct BlockOnParent {
    /// The block.
    pub block: Arc<RecoveredBlock>,
    pub(crate) state: ChainState,
    /// The trie of `state`.
    pub(crate) trie: StateTrie,
}

/// How a [`Chain`] checks and stores blocks.
#[derive(Clone, Copy, Debug)]
pub struct ChainOptions {
    /// Number of blocks before the head whose states are kept; `None` for all.
    pub keep_states: Option<u64>,
    /// Approximate number of trie nodes that stay in memory between blocks.
    pub cached_nodes: usize,
    /// Whether to verify the proof of work of blocks before the merge, and of their ommers. This
    /// takes milliseconds per block, and a second or more per 30,000 blocks.
    pub verify_pow: bool,
}

impl Default for ChainOptions {
    fn default() -> Self {
        Self { keep_states: None, cached_nodes: 1 << 18, verify_pow: false }
    }
}

/// The effect of importing a valid block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Imported {
    /// Nothing changed: the block was imported before.
    Known,
    /// The block is the new head, and its parent was the old one.
    Extended,
    /// The block is on a side branch.
    SideBranch,
    /// The block is the new head, and its branch replaced a part of the chain.
    Reorganised {
        /// Number of the last common block of the old and the new chain.
        ancestor: u64,
        /// Number of blocks removed from the chain.
        removed: u64,
    },
}

/// Why a block was not imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The block is invalid, or its parent is unknown. The chain did not change.
    #[error("block refused: {0}")]
    Rejected(#[from] Rejection),
    /// The block is on a side branch and too old. It was not checked.
    #[error(
        "block {number} does not follow the head, block {head}, and is too old: side branches may \
         start at most {max} blocks before the head"
    )]
    TooFarBehind {
        /// Number of the block.
        number: u64,
        /// Number of the head.
        head: u64,
        /// Maximum distance to the head.
        max: u64,
    },
    /// The block is valid so far, but its side branch exceeds a limit.
    #[error(
        "block {number} does not follow the head, and its side branch is too large: at most \
         {max_blocks} blocks and {max_bytes} bytes fit in memory"
    )]
    NoRoom {
        /// Number of the block, or of an ancestor on the side branch.
        number: u64,
        /// Maximum number of blocks on side branches.
        max_blocks: usize,
        /// Maximum size of all side branches.
        max_bytes: usize,
    },
    /// The database failed. The block may be valid.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The engine failed, or the chain's [peg](Self::peg_refusal) cannot judge the block yet. The block
    /// may be valid.
    #[error("the block could not be executed: {0}")]
    Failed(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// A block to import.
#[derive(Clone, Debug)]
pub struct IncomingBlock {
    /// The block.
    pub block: RecoveredBlock,
    /// Length of its RLP in bytes, if known. Some forks limit it.
    pub encoded_len: Option<usize>,
}

impl Chain {
    /// Gives other threads the newest view of the chain.
    pub const fn reader(&self) -> &ChainReader {
        self.writer.reader()
    }

    /// The database of the chain. It may lack the newest blocks: see [`finish`](Self::finish).
    pub fn database(&self) -> Database {
        self.reader().database()
    }

    /// The chain's rules, for blocks on any branch.
    pub const fn config(&self) -> &ChainConfig {
        &self.config
    }

    /// Gives later blocks another chain id. The database keeps its own.
    pub fn set_chain_id(&mut self, chain_id: u64) {
        self.config =
            ChainSpec::clone(self.config.rules_at_genesis()).with_chain_id(chain_id).into();
        self.publish_rules();
    }

    /// Tells readers that the blocks after the head have the current rules.
    fn publish_rules(&self) {
        self.writer.set_rules(self.head().header.number + 1, self.config.clone());
    }

    /// The engine that executes new blocks.
    pub const fn engine(&self) -> &Engine<Ethereum> {
        &self.engine
    }

    /// The last block of the chain.
    pub fn head(&self) -> &StoredHeader {
        self.view.head()
    }

    /// The changes of the last block, if they are in memory.
    pub(crate) fn head_changes(&self) -> Option<&StateDiff> {
        Some(&self.view.recent().last()?.state)
    }

    /// The last block, if it is in memory.
    pub(crate) fn head_block(&self) -> Option<Arc<RecoveredBlock>> {
        Some(Arc::clone(&self.view.recent().last()?.contents.block))
    }

    /// Whether the block with this hash is part of the chain.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn has(&self, hash: B256) -> Result<bool, StorageError> {
        Ok(self.view.number(hash)?.is_some())
    }

    /// The receiver of later changes of the head.
    pub(crate) fn events(&self) -> Option<EventSender> {
        self.events.clone()
    }

    /// Sends every later change of the head to `events`.
    pub fn announce_to(&mut self, events: EventSender) {
        self.events = Some(events);
    }

    /// Sends every block that extends the chain later to `captures`, before [`import`](Self::import) returns.
    ///
    /// Each of them keeps the trie before it in memory, so the receiver should be fast.
    pub fn capture_to(&mut self, captures: Sender<BlockOnParent>) {
        self.captures = Some(captures);
    }

    /// Imports a block. The database gets it later: see [`finish`](Self::finish).
    ///
    /// # Errors
    /// [`ImportError::Rejected`] for an invalid block. After any other error, the block may be
    /// valid and can be imported again.
    pub fn import(&mut self, incoming: IncomingBlock) -> Result<Imported, ImportError> {
        self.import_arrival(incoming.into())
    }

    pub(crate) fn import_arrival(&mut self, arrival: Arrival) -> Result<Imported, ImportError> {
        let imported = self.import_inner(arrival);
        metrics::imported(&imported);
        imported
    }

    fn import_inner(&mut self, arrival: Arrival) -> Result<Imported, ImportError> {
        // The writer thread may have committed blocks since this view was taken.
        self.view = self.reader().view();
        let hash = arrival.block().hash;
        if self.view.number(hash)?.is_some() {
            return Ok(Imported::Known);
        }
        let is_known = self.side_blocks.contains(hash);
        if !is_known && arrival.block().header.parent_hash == self.head().hash {
            return self.extend(arrival);
        }
        // A side branch executes on the stored state of its ancestor, so the database needs all
        // blocks.
        self.commit()?;
        if !is_known {
            self.add_side_block(self.recovered(arrival)?, None)?;
        }
        let branch = self.execute_branch(hash)?;
        // Blocks that were executed again take more memory than before.
        self.side_blocks.enforce_limits(&self.view, Some(hash))?;
        let tip = branch.blocks.last().and_then(|last| Some(last.executed.as_ref()?.0.tip));
        match tip {
            Some(tip) if tip.replaces(self.tip()) => self.reorganise(&branch),
            _ if is_known => Ok(Imported::Known),
            _ => Ok(Imported::SideBranch),
        }
    }

    /// Waits until all blocks of the chain are on the disk.
    ///
    /// # Errors
    /// Fails if a block cannot be written. It stays part of the chain until the program ends.
    pub fn finish(&mut self) -> Result<(), StorageError> {
        self.reader().written(None)?;
        self.view = self.reader().view();
        Ok(())
    }

    /// Waits until the database has committed all blocks, without an fsync. After a crash, the
    /// write-ahead log restores them.
    fn commit(&mut self) -> Result<(), StorageError> {
        self.reader().committed(None)?;
        self.view = self.reader().view();
        Ok(())
    }

    /// The values of the head that the fork choice compares.
    fn tip(&self) -> Tip {
        let StoredHeader { header, total_difficulty, .. } = self.view.head();
        let is_merged = if header.number == 0 {
            // The genesis block has no parent on which the rules could depend.
            self.config.rules_at_genesis().is_merged(0)
        } else {
            let of_parent = total_difficulty.saturating_sub(header.difficulty);
            self.config.rules_after(header.number - 1, of_parent).is_merged(header.number)
        };
        Tip { total_difficulty: *total_difficulty, is_merged }
    }

    /// Executes a child of the head, and makes it the new head.
    fn extend(&mut self, arrival: Arrival) -> Result<Imported, ImportError> {
        let trie = self.take_trie()?;
        let state = self.view.state();
        let parent = self.captures.clone().map(|captures| (captures, trie.clone()));
        let (block, executed, trie) =
            self.execute_arrival((arrival, None), self.view.head(), &state, trie)?;
        let block = self.publish(block, executed, trie)?;
        if let Some((captures, trie)) = parent {
            // This fails only if there is no receiver.
            let _ = captures.send(BlockOnParent { block: Arc::clone(&block.block), state, trie });
        }
        Ok(Imported::Extended)
    }

    /// Takes the trie out of the chain, because changing a clone would copy the shared nodes. If
    /// the next block is invalid, the trie is lost, and the block after it reads the nodes again.
    fn take_trie(&mut self) -> Result<StateTrie, StorageError> {
        if let Some(mut trie) = self.trie.take() {
            // The trie holds all nodes that have changed since the stored state, so it can load the others from that
            // state.
            trie.set_source(Arc::new(self.view.stored().state()));
            return Ok(trie);
        }
        self.commit()?;
        Ok(self.view.state().trie())
    }

    /// Makes a valid child of the head the new head. `trie` is the trie after it.
    fn publish(
        &mut self,
        block: RecoveredBlock,
        executed: Executed,
        trie: StateTrie,
    ) -> Result<Arc<EventBlock>, StorageError> {
        let block = Arc::new(RecentBlock::new(block, executed, trie.commits(), &self.view));
        self.append(block, trie)
    }

    /// Makes an executed child of the head the new head. `trie` is the trie after it.
    fn append(
        &mut self,
        block: Arc<RecentBlock>,
        trie: StateTrie,
    ) -> Result<Arc<EventBlock>, StorageError> {
        self.log_and_show(&block)?;
        self.adopt_head(&block, trie)
    }

    /// Logs a child of the head, and shows it to readers. After a failure, the chain is unchanged.
    fn log_and_show(&mut self, block: &Arc<RecentBlock>) -> Result<(), StorageError> {
        // Crash recovery may use the reserved disk space. Otherwise a node with a full disk could
        // not start.
        if !self.replays_log {
            self.reader().check_space()?;
        }
        // Recovery executes logged blocks again, which cannot reproduce edits. So a block with
        // edits skips the log, and is flushed at once.
        self.view = self.writer.publish(Arc::clone(block), self.edited.is_empty())?;
        Ok(())
    }

    /// Updates all that depends on the head, once `block` is [visible](Self::log_and_show).
    fn adopt_head(
        &mut self,
        block: &RecentBlock,
        trie: StateTrie,
    ) -> Result<Arc<EventBlock>, StorageError> {
        // Blocks that compete with the new head become side blocks. This comes before any step that can fail, because
        // `descendants` must hold only blocks that build on the head.
        self.side_blocks.add(self.descendants.rebase(block.header.hash));
        self.changed_nodes += block.changed_nodes();
        let has_edits = !mem::take(&mut self.edited).is_empty();
        if has_edits && self.writer.has_log() {
            self.finish()?;
        }
        self.trie = Some(trie);
        metrics::head(block.number());
        self.update_peg_record([(&*block.contents.block, &block.contents.receipts[..])])?;
        self.announce(Vec::new(), vec![Arc::clone(&block.contents)]);
        self.side_blocks.enforce_limits(&self.view, None)?;
        self.shrink_trie();
        Ok(Arc::clone(&block.contents))
    }

    /// Drops nodes of the trie if too many are in memory.
    fn shrink_trie(&mut self) {
        let limit = self.options.cached_nodes;
        // Counting the nodes takes milliseconds, and is pointless while few have changed.
        if self.changed_nodes <= limit / 2 {
            return;
        }
        self.changed_nodes = 0;
        let Some(trie) = &mut self.trie else { return };
        let unwritten = self.view.recent().first();
        let written = unwritten.map_or_else(|| trie.commits(), |block| block.commit - 1);
        trie.halve_above(limit, || (Arc::new(self.view.stored().state()), written));
    }

    /// Sends an event, if there are receivers.
    fn announce(&self, removed: Vec<Arc<EventBlock>>, added: Vec<Arc<EventBlock>>) {
        if let Some(events) = &self.events {
            // This fails only if there is no receiver.
            let _ = events.send(Arc::new(ChainEvent { removed, added }));
        }
    }

    /// Replaces the blocks after the ancestor of `branch` by the branch. All blocks must be
    /// written.
    fn reorganise(&mut self, branch: &Branch) -> Result<Imported, ImportError> {
        assert!(self.view.recent().is_empty(), "a reorganisation would lose unwritten blocks");
        let (ancestor, head) = (branch.ancestor.header.number, self.head().header.number);
        // Bitcoin may have anchored a block while the branch was executed.
        self.check_revert_to(ancestor)?;
        branch.blocks.iter().try_for_each(|block| self.check_anchor(&block.incoming.block))?;
        let removed = self.blocks_after(ancestor)?;
        // Save the removed blocks before the revert. A pending bitcoin transaction may still anchor one of them, and
        // the node must then restore that block.
        self.save_reorged(&removed)?;
        let new_side_blocks = removed.iter().map(|removed| SideBlock::unexecuted(removed));
        let new_side_blocks = new_side_blocks.collect();
        let added: Vec<_> = branch.executed().collect();
        // One transaction reverts and appends, so a crash leaves the old branch or the new one.
        let mut writer = self.database().writer()?;
        writer.revert_to(ancestor)?;
        let blocks = added.iter().map(|(block, executed)| executed.stored(&block.incoming.block));
        writer.append(&blocks.collect::<Vec<_>>())?;
        writer.commit(Durability::Durable)?;
        self.trie = None;
        self.snapshot_tries.clear();
        self.view = self.writer.reload()?;
        metrics::head(self.head().header.number);
        self.side_blocks.replace(branch, new_side_blocks);
        self.update_peg_record(
            added.iter().map(|(it, done)| (&it.incoming.block, &done.receipts[..])),
        )?;
        self.side_blocks.add(self.descendants.rebase(self.view.head().hash));
        self.side_blocks.enforce_limits(&self.view, None)?;
        let event = |(block, executed): &(&SideBlock, &Executed)| {
            Arc::new(EventBlock {
                block: Arc::new(block.incoming.block.clone()),
                receipts: Arc::new(executed.receipts.clone()),
                total_difficulty: block.total_difficulty,
            })
        };
        let added = added.iter().map(event).collect();
        self.announce(removed, added);
        Ok(match head - ancestor {
            0 => Imported::Extended,
            removed => Imported::Reorganised { ancestor, removed },
        })
    }
}
