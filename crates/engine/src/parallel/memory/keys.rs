//! A list of the locations in the memory, which a reader consults without a lock.

use alloy_primitives::{
    Address, U256,
    map::{AddressMap, U256Set},
};

use super::{Memory, table};

/// For each account in the memory its slots there, or `None` if its storage was cleared.
#[derive(Debug)]
pub(crate) struct Keys(AddressMap<Option<U256Set>>);

impl Keys {
    /// Whether the memory may know the account.
    pub(crate) fn has_account(&self, address: Address) -> bool {
        self.0.contains_key(&address)
    }

    /// Whether the memory may know the value of the slot.
    pub(crate) fn has_slot(&self, address: Address, slot: U256) -> bool {
        let slots = self.0.get(&address);
        slots.is_some_and(|slots| slots.as_ref().is_none_or(|slots| slots.contains(&slot)))
    }
}

impl Memory {
    /// The locations that are in the memory now. No transaction is being executed.
    pub(crate) fn keys(&self) -> Keys {
        let accounts = self.accounts.all();
        let entries = accounts.iter().flat_map(|shard| &shard.entries);
        let mut keys: AddressMap<_> =
            entries.map(|it| (it.address, it.wipes.is_empty().then(U256Set::default))).collect();
        for entry in self.slots.all().iter().flat_map(|shard| &shard.entries) {
            let (shard, index) = table::shard_and_index(entry.account.0);
            if let Some(Some(slots)) = keys.get_mut(&accounts[shard].entries[index].address) {
                slots.insert(entry.slot);
            }
        }
        Keys(keys)
    }
}
