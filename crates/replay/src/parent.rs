//! The state before a block.

use alloy_primitives::{Address, B256, Bytes, U256};
use warpline_primitives::{Account, MemoryState, MissingState, StateDiff, StateSource};
use warpline_trie::{EMPTY_ROOT_HASH, StateTrie, TrieError};

use crate::WitnessState;

/// The state before a block. Its form determines how much of the result can be verified.
#[derive(Clone, Debug)]
pub enum ParentState {
    /// Only the accounts and slots that the block accesses. All others are treated as empty. The
    /// state root cannot be computed.
    Snapshot(MemoryState),
    /// The part of the state that a witness proves. Reading another part is an error.
    Witness(WitnessState),
    /// The complete state.
    Complete(CompleteState),
}

/// A complete state, in hash maps for fast reads and as a trie for state roots.
#[derive(Clone, Debug, Default)]
pub struct CompleteState {
    memory: MemoryState,
    trie: StateTrie,
    root: B256,
}

/// A read from a parent state failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParentStateError {
    /// The input lacks a code or an ancestor's hash.
    #[error(transparent)]
    Missing(#[from] MissingState),
    /// The witness does not prove the account or slot.
    #[error(transparent)]
    Trie(#[from] TrieError),
}

impl CompleteState {
    /// Builds the trie of a state.
    pub fn new(memory: MemoryState) -> Self {
        let mut trie =
            StateTrie::from_accounts(memory.accounts().map(|(address, account, slots)| {
                let slots = slots.into_iter().flatten().map(|(slot, value)| (*slot, *value));
                (*address, *account, slots)
            }));
        let root = trie.root();
        Self { memory, trie, root }
    }

    /// The state root.
    pub const fn root(&self) -> B256 {
        self.root
    }

    /// The state in hash maps.
    pub const fn memory(&self) -> &MemoryState {
        &self.memory
    }

    /// The state trie.
    pub const fn trie(&self) -> &StateTrie {
        &self.trie
    }

    /// Advances to the state after a block. `trie` must already contain `changes`. Later blocks can
    /// read the block's `hash`.
    pub(crate) fn advance(
        &mut self,
        changes: &StateDiff,
        mut trie: StateTrie,
        number: u64,
        hash: B256,
    ) {
        self.memory.apply(changes);
        self.memory.insert_block_hash(number, hash);
        self.root = trie.root();
        self.trie = trie;
    }

    pub(crate) fn insert_block_hash(&mut self, number: u64, hash: B256) {
        self.memory.insert_block_hash(number, hash);
    }
}

impl ParentState {
    /// The state trie, or `None` for a snapshot.
    pub const fn trie(&self) -> Option<&StateTrie> {
        match self {
            Self::Snapshot(_) => None,
            Self::Witness(state) => Some(&state.trie),
            Self::Complete(state) => Some(&state.trie),
        }
    }
}

impl StateSource for ParentState {
    type Error = ParentStateError;

    fn account(&self, address: Address) -> Result<Option<Account>, Self::Error> {
        match self {
            Self::Snapshot(memory) | Self::Complete(CompleteState { memory, .. }) => {
                Ok(memory.account(address)?)
            }
            Self::Witness(state) => Ok(state.leaf(address)?.account),
        }
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, Self::Error> {
        match self {
            Self::Snapshot(memory) | Self::Complete(CompleteState { memory, .. }) => {
                Ok(memory.storage(address, slot)?)
            }
            Self::Witness(state) => Ok(state.trie.storage_of(&state.leaf(address)?, slot)?),
        }
    }

    fn has_storage(&self, address: Address) -> Result<bool, Self::Error> {
        match self {
            Self::Witness(state) => Ok(state.leaf(address)?.storage_root != EMPTY_ROOT_HASH),
            Self::Snapshot(_) | Self::Complete(_) => Ok(self.flat_state().has_storage(address)?),
        }
    }

    fn code(&self, code_hash: B256) -> Result<Bytes, Self::Error> {
        Ok(self.flat_state().code(code_hash)?)
    }

    fn lacks_code(&self, code_hash: B256) -> bool {
        self.flat_state().lacks_code(code_hash)
    }

    fn block_hash(&self, number: u64) -> Result<B256, Self::Error> {
        Ok(self.flat_state().block_hash(number)?)
    }
}

impl ParentState {
    /// The part that contains codes and block hashes.
    fn flat_state(&self) -> &MemoryState {
        match self {
            Self::Snapshot(memory) => memory,
            Self::Witness(state) => &state.known,
            Self::Complete(state) => &state.memory,
        }
    }
}
