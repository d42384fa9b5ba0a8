//! A filter of the locations in the memory, which a reader consults without a lock.

use alloy_primitives::{Address, U256};

use super::Memory;

/// A Bloom filter with one hash, and a word for each location. A false positive costs only a lock.
#[derive(Debug)]
pub(crate) struct Keys {
    /// Their number is a power of two.
    words: Vec<u64>,
    /// Whether the storage of any account was cleared. The memory knows all slots of such an account.
    has_wipes: bool,
}

impl Keys {
    /// Whether the memory may know the account.
    pub(crate) fn has_account(&self, address: Address) -> bool {
        self.has(address, U256::MAX)
    }

    /// Whether the memory may know the value of the slot.
    pub(crate) fn has_slot(&self, address: Address, slot: U256) -> bool {
        self.has(address, slot) || self.has_wipes && self.has_account(address)
    }

    fn has(&self, address: Address, slot: U256) -> bool {
        let (word, bit) = self.place(address, slot);
        self.words[word] & bit != 0
    }

    fn add(&mut self, address: Address, slot: U256) {
        let (word, bit) = self.place(address, slot);
        self.words[word] |= bit;
    }

    fn place(&self, address: Address, slot: U256) -> (usize, u64) {
        let key = U256::from_be_bytes(address.into_word().0) ^ slot;
        let hash = key.as_limbs()[0].wrapping_mul(0x9e37_79b9_7f4a_7c15);
        ((hash >> 32) as usize & (self.words.len() - 1), 1 << (hash >> 58))
    }
}

impl Memory {
    /// The locations that are in the memory now. No transaction is being executed.
    pub(crate) fn keys(&self) -> Keys {
        let count = self.accounts.len() + self.slots.len();
        let mut keys = Keys { words: vec![0; count.next_power_of_two()], has_wipes: false };
        for node in self.accounts.nodes() {
            keys.add(node.key, U256::MAX);
            keys.has_wipes |= !node.lock().wipes.is_empty();
        }
        for node in self.slots.nodes() {
            let (account, slot) = node.key;
            keys.add(self.accounts.get(account.0).key, slot);
        }
        keys
    }
}
