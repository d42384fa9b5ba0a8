//! A state held in memory, for tests, fixtures and snapshots.

use alloy_primitives::{
    Address, B256, Bytes, U256, keccak256,
    map::{AddressMap, B256Map, HashMap, U256Map},
};

use crate::{Account, StateDiff, StateSource};

/// A complete state in hash maps. An account or slot that is not in the maps does not exist.
#[derive(Clone, Debug, Default)]
pub struct MemoryState {
    accounts: AddressMap<Account>,
    storage: AddressMap<U256Map<U256>>,
    codes: B256Map<Bytes>,
    block_hashes: HashMap<u64, B256>,
}

/// A [`MemoryState`] lacks code or a block hash that was asked for.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MissingState {
    /// The code with this hash was never inserted.
    #[error("code {0} is not in the state")]
    Code(B256),
    /// The hash of the ancestor with this number was never inserted.
    #[error("the hash of block {0} is not in the state")]
    BlockHash(u64),
}

impl MemoryState {
    /// Adds or replaces an account. Its storage stays as it is.
    pub fn insert_account(&mut self, address: Address, account: Account) {
        self.accounts.insert(address, account);
    }

    /// Sets a storage slot. The value zero removes the slot.
    pub fn insert_storage(&mut self, address: Address, slot: U256, value: U256) {
        if !value.is_zero() {
            self.storage.entry(address).or_default().insert(slot, value);
        } else if let Some(slots) = self.storage.get_mut(&address) {
            slots.remove(&slot);
        }
    }

    /// Adds code and returns its hash.
    pub fn insert_code(&mut self, code: Bytes) -> B256 {
        let hash = keccak256(&code);
        self.codes.insert(hash, code);
        hash
    }

    /// Adds the hash of an ancestor block.
    pub fn insert_block_hash(&mut self, number: u64, hash: B256) {
        self.block_hashes.insert(number, hash);
    }

    /// All accounts with their non-zero slots, in no particular order.
    pub fn accounts(&self) -> impl Iterator<Item = (&Address, &Account, Option<&U256Map<U256>>)> {
        self.accounts.iter().map(|(address, account)| (address, account, self.storage.get(address)))
    }

    /// All code by hash.
    pub const fn codes(&self) -> &B256Map<Bytes> {
        &self.codes
    }

    /// Applies the changes of a block. The state is then the state after that block.
    #[expect(clippy::iter_over_hash_type, reason = "each entry is applied on its own")]
    pub fn apply(&mut self, diff: &StateDiff) {
        for (hash, code) in diff.codes() {
            self.codes.insert(*hash, code.clone());
        }
        for (address, change) in diff.accounts() {
            if change.storage_wiped || change.account.is_none() {
                self.storage.remove(address);
            }
            match change.account {
                Some(account) => self.insert_account(*address, account),
                None => {
                    self.accounts.remove(address);
                }
            }
            for (slot, value) in change.storage.iter() {
                self.insert_storage(*address, *slot, *value);
            }
        }
    }
}

impl StateSource for MemoryState {
    type Error = MissingState;

    fn account(&self, address: Address) -> Result<Option<Account>, Self::Error> {
        Ok(self.accounts.get(&address).copied())
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, Self::Error> {
        let slots = self.storage.get(&address);
        Ok(slots.and_then(|slots| slots.get(&slot)).copied().unwrap_or_default())
    }

    fn has_storage(&self, address: Address) -> Result<bool, Self::Error> {
        Ok(self.storage.get(&address).is_some_and(|slots| !slots.is_empty()))
    }

    fn code(&self, code_hash: B256) -> Result<Bytes, Self::Error> {
        self.codes.get(&code_hash).cloned().ok_or(MissingState::Code(code_hash))
    }

    fn lacks_code(&self, code_hash: B256) -> bool {
        !self.codes.contains_key(&code_hash)
    }

    fn block_hash(&self, number: u64) -> Result<B256, Self::Error> {
        self.block_hashes.get(&number).copied().ok_or(MissingState::BlockHash(number))
    }
}
