//! Hashes the addresses and slots of many accounts together. Their hashes are the keys of the tries.

use alloy_primitives::{Address, B256, U256};
use alloy_trie::Nibbles;
use rayon::prelude::*;
use warpline_crypto::keccak256_each;
use warpline_primitives::{Account, StateDiff};

use crate::{leaf::storage_leaf, update::Change};

/// The keys that one thread hashes at a time. They take longer than waking a thread does.
const KEYS_PER_PART: usize = if cfg!(test) { 3 } else { 512 };

/// The changes of one account, with hashed keys.
pub(crate) struct HashedChange {
    /// Only for error messages.
    pub(crate) address: Address,
    pub(crate) key: B256,
    pub(crate) account: Option<Account>,
    pub(crate) wiped: bool,
    /// Sorted by key.
    pub(crate) slots: Vec<Change>,
}

/// The hashed keys of one account and some of its slots.
pub(crate) struct HashedKeys {
    /// Only for error messages.
    pub(crate) address: Address,
    pub(crate) key: B256,
    pub(crate) slots: Vec<Nibbles>,
}

impl HashedChange {
    /// The changes of `diff`, sorted by key.
    pub(super) fn of(diff: &StateDiff, parallel: bool) -> Vec<Self> {
        let accounts: Vec<_> = diff.accounts().collect();
        let addresses: Vec<Address> = accounts.iter().map(|(address, _)| **address).collect();
        let slots = accounts.iter().flat_map(|(_, change)| change.storage.iter());
        let (slots, values): (Vec<B256>, Vec<&U256>) =
            slots.map(|(slot, value)| (B256::from(*slot), value)).unzip();
        let mut slots =
            hashes_of(&slots, parallel).into_iter().zip(values).map(|(key, value)| Change {
                key: Nibbles::unpack(key),
                value: (!value.is_zero()).then(|| storage_leaf(*value)),
            });
        let keys = hashes_of(&addresses, parallel);
        let changes = accounts.into_iter().zip(keys).map(|((address, change), key)| {
            let mut slots: Vec<_> = slots.by_ref().take(change.storage.len()).collect();
            if parallel && slots.len() > KEYS_PER_PART {
                slots.par_sort_unstable_by_key(|change| change.key);
            } else {
                slots.sort_unstable_by_key(|change| change.key);
            }
            Self {
                address: *address,
                key,
                account: change.account,
                wiped: change.storage_wiped,
                slots,
            }
        });
        let mut changes: Vec<_> = changes.collect();
        changes.sort_unstable_by_key(|change| change.key);
        changes
    }
}

impl HashedKeys {
    /// The hashes of these addresses and their slots, in the same order.
    pub(super) fn of(accounts: Vec<(Address, Vec<U256>)>) -> Vec<Self> {
        let keys = keccak256_each(accounts.iter().map(|(address, _)| address));
        let slots = accounts.iter().flat_map(|(_, slots)| slots).map(|slot| B256::from(*slot));
        let mut hashes = keccak256_each(slots).into_iter().map(Nibbles::unpack);
        let hashed = accounts.into_iter().zip(keys).map(|((address, slots), key)| Self {
            address,
            key,
            slots: hashes.by_ref().take(slots.len()).collect(),
        });
        hashed.collect()
    }
}

fn hashes_of<T: AsRef<[u8]> + Sync>(inputs: &[T], parallel: bool) -> Vec<B256> {
    if parallel && inputs.len() > KEYS_PER_PART {
        return inputs.par_chunks(KEYS_PER_PART).flat_map_iter(keccak256_each).collect();
    }
    keccak256_each(inputs)
}
