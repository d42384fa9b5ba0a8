//! Blocks on side branches: valid, but not part of the chain.
//!
//! A branch starts at a block of the chain, and each of its blocks stores what it changed. All of
//! them are in memory only, so after a restart they must be imported again. Three limits bound
//! them:
//!
//! - [`MAX_DISTANCE`]: a branch that starts further behind the head is removed.
//! - [`MAX_BLOCKS`] and [`MAX_BYTES`]: above these, the oldest blocks are removed, with their
//!   descendants.
//!
//! If a new block does not fit even then, the import fails.

mod state;

use std::{collections::VecDeque, mem, sync::Arc};

use alloy_eip7928::BlockAccessList;
use alloy_primitives::{B256, U256, map::B256Map};
use warpline_primitives::RecoveredBlock;
use warpline_replay::Rejection;
use warpline_storage::{StorageError, StoredHeader, View};

pub(super) use self::state::without_source;
use self::state::{BranchState, CachedTrie, trie_after};
use super::{Chain, ChainView, Executed, ImportError, IncomingBlock, recent::transaction_bytes};
use crate::event::EventBlock;

pub(super) const MAX_BLOCKS: usize = 1024;
/// Approximate size in memory.
pub(super) const MAX_BYTES: usize = 1 << 30;
pub(super) const MAX_DISTANCE: u64 = 1024;

/// All side blocks, by hash.
#[derive(Debug, Default)]
pub(super) struct SideBlocks {
    blocks: B256Map<Arc<SideBlock>>,
    cached_trie: Option<CachedTrie>,
}

#[derive(Clone, Debug)]
pub(super) struct SideBlock {
    pub(super) incoming: IncomingBlock,
    pub(super) total_difficulty: U256,
    /// The result of the execution, and the hash of the branch's canonical ancestor at that time.
    /// `None` for a block that a reorganisation removed, until it is executed again.
    pub(super) executed: Option<(Arc<Executed>, B256)>,
    /// Approximate size in memory.
    bytes: usize,
}

/// A side branch.
#[derive(Clone, Debug)]
pub(super) struct Branch {
    /// The parent of the first block. It is part of the chain.
    pub(super) ancestor: StoredHeader,
    /// The blocks, oldest first.
    pub(super) blocks: Vec<Arc<SideBlock>>,
}

impl SideBlock {
    pub(super) fn new(
        incoming: IncomingBlock,
        total_difficulty: U256,
        executed: Option<(Arc<Executed>, B256)>,
    ) -> Self {
        let result = executed.as_ref().map_or(0, |(executed, _)| executed.bytes());
        let bytes = transaction_bytes(&incoming.block) + result;
        Self { incoming, total_difficulty, executed, bytes }
    }

    /// A valid block that must be executed again if a branch needs it.
    pub(super) fn unexecuted(block: &EventBlock) -> Self {
        let total_difficulty = block.total_difficulty;
        let block = RecoveredBlock::clone(&block.block);
        Self::new(IncomingBlock { block, encoded_len: None }, total_difficulty, None)
    }

    fn stored_header(&self) -> StoredHeader {
        StoredHeader {
            header: self.incoming.block.header.clone(),
            hash: self.incoming.block.hash,
            total_difficulty: self.total_difficulty,
        }
    }
}

impl Branch {
    /// Returns the blocks with their results. All blocks must have been executed.
    pub(super) fn executed(&self) -> impl Iterator<Item = (&SideBlock, &Executed)> {
        let is_executed = |block: &Arc<SideBlock>| block.executed.is_some();
        debug_assert!(self.blocks.iter().all(is_executed), "a block was not executed");
        self.blocks.iter().filter_map(|block| Some((&**block, &*block.executed.as_ref()?.0)))
    }
}

impl SideBlocks {
    fn bytes(&self) -> usize {
        self.blocks.values().map(|block| block.bytes).sum()
    }

    pub(super) fn contains(&self, hash: B256) -> bool {
        self.blocks.contains_key(&hash)
    }

    pub(super) fn get(&self, hash: B256) -> Option<&RecoveredBlock> {
        Some(&self.blocks.get(&hash)?.incoming.block)
    }

    /// Returns the branch that ends with block `hash`, or `None` if its first parent is unknown.
    /// The branch is empty if the block is part of the chain.
    pub(super) fn branch(&self, hash: B256, view: &View) -> Result<Option<Branch>, StorageError> {
        let mut blocks = Vec::new();
        let mut next = hash;
        while let Some(block) = self.blocks.get(&next) {
            next = block.incoming.block.header.parent_hash;
            blocks.push(Arc::clone(block));
        }
        blocks.reverse();
        let Some(number) = view.number(next)? else { return Ok(None) };
        let ancestor = view.header(number)?;
        Ok(ancestor.map(|ancestor| Branch { ancestor, blocks }))
    }

    /// Removes the blocks of `branch`, which are now part of the chain, and adds those that it
    /// replaced.
    pub(super) fn replace(&mut self, branch: &Branch, replaced: Vec<SideBlock>) {
        for block in &branch.blocks {
            self.blocks.remove(&block.incoming.block.hash);
        }
        self.add(replaced);
        // The cached trie was that of a block of `branch`, which is no side block any more.
        self.cached_trie = None;
    }

    pub(super) fn add(&mut self, blocks: Vec<SideBlock>) {
        for block in blocks {
            self.blocks.insert(block.incoming.block.hash, Arc::new(block));
        }
    }

    /// Evicts blocks until the limits hold, together with their descendants. The branch that ends at `newest` is
    /// evicted last, and from its tip backwards, because a block is useless without its ancestors.
    pub(super) fn enforce_limits(
        &mut self,
        view: &ChainView,
        newest: Option<B256>,
    ) -> Result<(), StorageError> {
        let first = view.head().header.number.saturating_sub(MAX_DISTANCE);
        let is_too_old = |block: &Arc<SideBlock>| block.incoming.block.number() < first;
        let (mut count, mut bytes) = (self.blocks.len(), self.bytes());
        let exceeds_limits = |count, bytes| count > MAX_BLOCKS || bytes > MAX_BYTES;
        if !exceeds_limits(count, bytes) && !self.blocks.values().any(is_too_old) {
            return Ok(());
        }
        let mut newest_branch = VecDeque::new();
        let mut next = newest;
        while let Some(block) = next.and_then(|hash| self.blocks.remove(&hash)) {
            next = Some(block.incoming.block.header.parent_hash);
            newest_branch.push_front(block);
        }
        let mut others: Vec<_> = mem::take(&mut self.blocks).into_values().collect();
        others.sort_unstable_by_key(|block| {
            let block = &block.incoming.block;
            (block.number(), block.hash)
        });
        let mut others = VecDeque::from(others);
        while exceeds_limits(count, bytes) {
            let removed = others.pop_front().or_else(|| newest_branch.pop_back());
            let Some(removed) = removed else { break };
            count -= 1;
            bytes = bytes.saturating_sub(removed.bytes);
        }
        // Parents come before their children, so this also removes the descendants of removed
        // blocks.
        for block in newest_branch.into_iter().chain(others) {
            let header = &block.incoming.block.header;
            let parent = header.parent_hash;
            let has_parent = self.contains(parent) || view.number(parent)?.is_some();
            if header.number >= first && has_parent {
                self.blocks.insert(block.incoming.block.hash, block);
            }
        }
        let blocks = &self.blocks;
        self.cached_trie.take_if(|trie| !blocks.contains_key(&trie.block()));
        Ok(())
    }
}

impl Chain {
    /// Executes a block whose parent is not the head, and adds it to the side blocks.
    pub(super) fn add_side_block(
        &mut self,
        incoming: IncomingBlock,
        list: Option<BlockAccessList>,
    ) -> Result<(), ImportError> {
        let (number, head) = (incoming.block.number(), self.head().header.number);
        if number < head.saturating_sub(MAX_DISTANCE) {
            return Err(ImportError::TooFarBehind { number, head, max: MAX_DISTANCE });
        }
        let branch = self.execute_branch(incoming.block.header.parent_hash)?;
        let executed = self.execute_after(&branch, &incoming, list)?;
        let total_difficulty = executed.tip.total_difficulty;
        let executed = Some((Arc::new(executed), branch.ancestor.hash));
        let block = Arc::new(SideBlock::new(incoming, total_difficulty, executed));
        let hash = block.incoming.block.hash;
        self.side_blocks.blocks.insert(hash, block);
        self.side_blocks.enforce_limits(&self.view, Some(hash))?;
        if self.side_blocks.contains(hash) { Ok(()) } else { Err(no_room(number)) }
    }

    /// Returns the branch that ends with block `hash`, with all blocks executed. Blocks are
    /// executed again if they were part of the chain before, or if their branch started at another
    /// ancestor.
    pub(super) fn execute_branch(&mut self, hash: B256) -> Result<Branch, ImportError> {
        let unknown = || ImportError::Rejected(Rejection::UnknownParent { parent: hash });
        let Branch { ancestor, blocks } =
            self.side_blocks.branch(hash, self.view.stored())?.ok_or_else(unknown)?;
        self.check_revert_to(ancestor.header.number)?;
        let base = ancestor.hash;
        let mut branch = Branch { ancestor, blocks: Vec::new() };
        let mut bytes = 0;
        for block in blocks {
            let is_cached = block.executed.as_ref().is_some_and(|(_, ancestor)| *ancestor == base);
            let block = if is_cached {
                block
            } else {
                let executed = self.execute_after(&branch, &block.incoming, None)?;
                let executed = Some((Arc::new(executed), base));
                let incoming = block.incoming.clone();
                let block = Arc::new(SideBlock::new(incoming, block.total_difficulty, executed));
                self.side_blocks.blocks.insert(block.incoming.block.hash, Arc::clone(&block));
                block
            };
            bytes += block.bytes;
            if bytes > MAX_BYTES {
                return Err(no_room(block.incoming.block.number()));
            }
            branch.blocks.push(block);
        }
        Ok(branch)
    }

    /// Executes a block on the state after `branch`.
    fn execute_after(
        &mut self,
        branch: &Branch,
        incoming: &IncomingBlock,
        list: Option<BlockAccessList>,
    ) -> Result<Executed, ImportError> {
        let base = self.view.stored().state_at(branch.ancestor.header.number)?;
        let (executed, trie) = match branch.blocks.last() {
            None => self.execute_with_access_list(
                (incoming, list),
                &branch.ancestor,
                &base,
                base.trie(),
            )?,
            Some(last) => {
                let trie = trie_after(self.side_blocks.cached_trie.take(), branch, &base);
                let trie = trie.map_err(StorageError::Trie)?;
                let state = BranchState::new(base, branch, trie.clone());
                match self.execute_with_access_list(
                    (incoming, list),
                    &last.stored_header(),
                    &state,
                    trie,
                ) {
                    Ok(executed) => executed,
                    Err(error) => {
                        // Cached again, for another child of the same parent.
                        let (parent, base) = (last.incoming.block.hash, branch.ancestor.hash);
                        let trie = CachedTrie::new(parent, base, state.into_trie());
                        self.side_blocks.cached_trie = Some(trie);
                        return Err(error);
                    }
                }
            }
        };
        let trie = CachedTrie::new(incoming.block.hash, branch.ancestor.hash, trie);
        self.side_blocks.cached_trie = Some(trie);
        Ok(executed)
    }
}

pub(super) const fn no_room(number: u64) -> ImportError {
    ImportError::NoRoom { number, max_blocks: MAX_BLOCKS, max_bytes: MAX_BYTES }
}

#[cfg(test)]
mod tests {
    use alloy_consensus::Header;
    use warpline_primitives::StateDiff;
    use warpline_storage::{Database, GenesisBlock};

    use super::*;

    fn genesis_view() -> ChainView {
        let header = Header::default();
        let genesis = GenesisBlock {
            config: Box::default(),
            header,
            state: StateDiff::default(),
            is_forked: false,
        };
        ChainView::new(Database::in_memory(&genesis).unwrap().view().unwrap(), None)
    }

    /// An empty block that claims to take `bytes` of memory.
    fn side_block(parent: B256, number: u64, bytes: usize) -> SideBlock {
        let extra_data = bytes.to_be_bytes().into();
        let header = Header { parent_hash: parent, number, extra_data, ..Header::default() };
        let block = RecoveredBlock {
            hash: header.hash_slow(),
            header,
            transactions: Vec::new(),
            ommers: Vec::new(),
            withdrawals: None,
        };
        let incoming = IncomingBlock { block, encoded_len: None };
        SideBlock { bytes, ..SideBlock::new(incoming, U256::ZERO, None) }
    }

    impl SideBlocks {
        fn add_one(&mut self, block: SideBlock) -> B256 {
            let hash = block.incoming.block.hash;
            self.add(vec![block]);
            hash
        }
    }

    #[test]
    fn the_oldest_blocks_are_removed_with_their_descendants() {
        let view = genesis_view();
        let mut side_blocks = SideBlocks::default();
        let first = side_blocks.add_one(side_block(view.head().hash, 1, MAX_BYTES / 2));
        let second = side_blocks.add_one(side_block(first, 2, MAX_BYTES / 2));
        side_blocks.enforce_limits(&view, None).unwrap();
        assert!(side_blocks.contains(first) && side_blocks.contains(second));
        side_blocks.add_one(side_block(second, 3, 1));
        side_blocks.enforce_limits(&view, None).unwrap();
        assert_eq!(side_blocks.blocks.len(), 0);
    }

    #[test]
    fn the_newest_branch_is_removed_last_and_from_its_end() {
        let view = genesis_view();
        let mut side_blocks = SideBlocks::default();
        let mut add = |parent, number, bytes| {
            let added = side_blocks.add_one(side_block(parent, number, bytes));
            side_blocks.enforce_limits(&view, Some(added)).unwrap();
            let mut sizes: Vec<_> = side_blocks.blocks.values().map(|block| block.bytes).collect();
            sizes.sort_unstable();
            (added, sizes)
        };
        let (half, quarter) = (MAX_BYTES / 2, MAX_BYTES / 4);
        let genesis = view.head().hash;
        let (first, _) = add(genesis, 1, half);
        let (_, sizes) = add(genesis, 1, quarter);
        assert_eq!(sizes, [quarter, half]);
        let (second, sizes) = add(first, 2, half);
        assert_eq!(sizes, [half, half]);
        let (_, sizes) = add(second, 3, 1);
        assert_eq!(sizes, [half, half]);
    }
}
