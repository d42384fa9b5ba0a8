//! The state before a step of the block, read through the memory.

use alloy_primitives::{Address, B256, Bytes, U256};
use warpline_primitives::{Account, StateSource};

use crate::{
    block::position::Version,
    parallel::memory::{Keys, Memory},
};

/// The state after all versions below `version`, which are final. Values that are not in the memory
/// come from `source`, and are not added to the memory.
pub(crate) struct StateBefore<'b, S> {
    pub(crate) memory: &'b Memory,
    pub(crate) source: &'b S,
    pub(crate) version: Version,
}

impl<S: StateSource> StateSource for StateBefore<'_, S> {
    type Error = S::Error;

    fn account(&self, address: Address) -> Result<Option<Account>, S::Error> {
        match self.memory.final_account(address, self.version) {
            Some(seen) => Ok(seen.account),
            None => self.source.account(address),
        }
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, S::Error> {
        let account = self.memory.find_account(address);
        let known = account.and_then(|at| self.memory.final_slot(at, slot, self.version));
        known.map_or_else(|| self.source.storage(address, slot), Ok)
    }

    fn has_storage(&self, address: Address) -> Result<bool, S::Error> {
        match self.memory.final_account(address, self.version) {
            Some(seen) => Ok(seen.has_storage),
            None => self.source.has_storage(address),
        }
    }

    fn code(&self, hash: B256) -> Result<Bytes, S::Error> {
        match self.memory.code(&hash, self.version) {
            Some(code) => Ok(code.original_bytes()),
            None => self.source.code(hash),
        }
    }

    fn lacks_code(&self, hash: B256) -> bool {
        self.source.lacks_code(hash) && self.memory.code(&hash, self.version).is_none()
    }

    fn block_hash(&self, number: u64) -> Result<B256, S::Error> {
        self.source.block_hash(number)
    }
}

/// A [`StateBefore`] for many reads while the memory does not change. It asks the memory only for keys that may be there,
/// because each question takes a lock.
pub(crate) struct Filtered<'b, S> {
    pub(crate) state: StateBefore<'b, S>,
    pub(crate) keys: Keys,
}

impl<S: StateSource> StateSource for Filtered<'_, S> {
    type Error = S::Error;

    fn account(&self, address: Address) -> Result<Option<Account>, S::Error> {
        let Self { state, keys } = self;
        if keys.has_account(address) {
            state.account(address)
        } else {
            state.source.account(address)
        }
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, S::Error> {
        let Self { state, keys } = self;
        if keys.has_slot(address, slot) {
            state.storage(address, slot)
        } else {
            state.source.storage(address, slot)
        }
    }

    fn has_storage(&self, address: Address) -> Result<bool, S::Error> {
        let Self { state, keys } = self;
        if keys.has_account(address) {
            state.has_storage(address)
        } else {
            state.source.has_storage(address)
        }
    }

    fn code(&self, hash: B256) -> Result<Bytes, S::Error> {
        self.state.code(hash)
    }

    fn lacks_code(&self, hash: B256) -> bool {
        self.state.lacks_code(hash)
    }

    fn block_hash(&self, number: u64) -> Result<B256, S::Error> {
        self.state.block_hash(number)
    }
}
