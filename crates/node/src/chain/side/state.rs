//! The state after a side branch: the changes of its blocks, on top of the state of its ancestor.

use std::{collections::HashMap, sync::Arc};

use alloy_primitives::{Address, B256, Bytes, U256, map::B256Map};
use warpline_primitives::{Account, StateSource};
use warpline_storage::{StateView, StorageError};
use warpline_trie::{
    EMPTY_ROOT_HASH, Nibbles, NodeSource, NodeSourceError, StateTrie, TrieError, TrieKey,
};

use super::Branch;

/// The trie after the latest side block, for the next block of its branch.
///
/// Only one trie is cached, to save memory: each holds the storage tries of all accounts that its branch has touched.
/// The tries of other side blocks are rebuilt from their state diffs when necessary.
#[derive(Debug)]
pub(super) struct CachedTrie {
    block: B256,
    /// The hash of the branch's ancestor.
    ancestor: B256,
    trie: StateTrie,
}

impl CachedTrie {
    pub(super) fn new(block: B256, ancestor: B256, trie: StateTrie) -> Self {
        Self { block, ancestor, trie: without_source(trie) }
    }

    pub(super) const fn block(&self) -> B256 {
        self.block
    }
}

/// Returns the trie after `branch`, given the state of its ancestor. Uses the cached trie if that
/// is the right one.
pub(super) fn trie_after(
    cached: Option<CachedTrie>,
    branch: &Branch,
    base: &StateView,
) -> Result<StateTrie, TrieError> {
    let last = branch.blocks.last().map(|block| block.incoming.block.hash);
    let is_right =
        |cached: &CachedTrie| Some(cached.block) == last && cached.ancestor == branch.ancestor.hash;
    if let Some(CachedTrie { mut trie, .. }) = cached.filter(is_right) {
        trie.set_source(Arc::new(base.clone()));
        return Ok(trie);
    }
    let mut trie = base.trie();
    for (_, executed) in branch.executed() {
        trie.apply(&executed.state)?;
        // Drops the list of changed nodes, which the block has stored already.
        trie.commit();
    }
    Ok(trie)
}

/// Drops the trie's view of the database, which would keep old files from being deleted.
pub(in crate::chain) fn without_source(mut trie: StateTrie) -> StateTrie {
    trie.set_source(Arc::new(NoSource));
    trie
}

/// The source of a cached trie, which must not be read.
#[derive(Debug)]
struct NoSource;

#[derive(Debug, thiserror::Error)]
#[error("bug: a cached trie was read without a state")]
struct NoState;

impl NodeSource for NoSource {
    fn node(&self, _: TrieKey, _: &Nibbles, _: B256) -> Result<Option<Bytes>, NodeSourceError> {
        Err(NodeSourceError::new(NoState))
    }
}

/// The state after a side branch.
pub(super) struct BranchState {
    /// The state of the branch's ancestor.
    base: StateView,
    trie: StateTrie,
    codes: B256Map<Bytes>,
    hashes: HashMap<u64, B256>,
}

impl BranchState {
    /// `base` is the state of the branch's ancestor, and `trie` comes from [`trie_after`].
    pub(super) fn new(base: StateView, branch: &Branch, trie: StateTrie) -> Self {
        let mut state = Self { trie, base, codes: B256Map::default(), hashes: HashMap::new() };
        for (block, executed) in branch.executed() {
            let block = &block.incoming.block;
            state.hashes.insert(block.number(), block.hash);
            let codes = executed.state.codes().iter();
            state.codes.extend(codes.map(|(hash, code)| (*hash, code.clone())));
        }
        state
    }

    pub(super) fn into_trie(self) -> StateTrie {
        self.trie
    }
}

impl StateSource for BranchState {
    type Error = StorageError;

    fn account(&self, address: Address) -> Result<Option<Account>, StorageError> {
        Ok(self.trie.account(address)?)
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, StorageError> {
        Ok(self.trie.storage(address, slot)?)
    }

    fn has_storage(&self, address: Address) -> Result<bool, StorageError> {
        Ok(self.trie.storage_root(address)? != EMPTY_ROOT_HASH)
    }

    fn code(&self, code_hash: B256) -> Result<Bytes, StorageError> {
        match self.codes.get(&code_hash) {
            Some(code) => Ok(code.clone()),
            None => self.base.code(code_hash),
        }
    }

    fn block_hash(&self, number: u64) -> Result<B256, StorageError> {
        match self.hashes.get(&number) {
            Some(hash) => Ok(*hash),
            None => self.base.block_hash(number),
        }
    }
}
