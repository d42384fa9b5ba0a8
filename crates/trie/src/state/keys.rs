//! Hashes the addresses and slots of many accounts together. Their hashes are the keys of the tries.

use alloy_primitives::{Address, B256, U256};
use alloy_trie::Nibbles;
use rayon::prelude::*;
use warpline_crypto::keccak256_each;
use warpline_primitives::{Account, StateDiff};

use crate::{leaf::storage_leaf, update::Change, walk::each};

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
        let keys = hashes_of(&accounts, parallel, |(address, _)| **address);
        let (mut slots, mut order) = (Vec::new(), Vec::with_capacity(keys.len()));
        for (key, account) in keys.iter().flatten().zip(&accounts) {
            order.push((key, account, slots.len()));
            slots.extend(&account.1.storage);
        }
        let slot_keys = hashes_of(&slots, parallel, |(slot, _)| B256::from(*slot));
        sort(&mut order, parallel, |(key, ..)| U256::from_be_bytes(key.0));
        each(order.len(), parallel, |at| {
            let (key, (address, change), first) = order[at];
            let mut slots = each(change.storage.len(), parallel, |at| {
                let (at, value) = (first + at, slots[first + at].1);
                let key = Nibbles::unpack(slot_keys[at / KEYS_PER_PART][at % KEYS_PER_PART]);
                Change { key, value: (!value.is_zero()).then(|| storage_leaf(value)) }
            });
            sort(&mut slots, parallel, |change| change.key);
            Self {
                address: **address,
                key: *key,
                account: change.account,
                wiped: change.storage_wiped,
                slots,
            }
        })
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

/// The hashes, in parts of [`KEYS_PER_PART`].
fn hashes_of<T: Sync, B: AsRef<[u8]>>(
    items: &[T],
    parallel: bool,
    bytes: fn(&T) -> B,
) -> Vec<Vec<B256>> {
    let hash = |part: &[T]| keccak256_each(part.iter().map(bytes));
    if parallel && items.len() > KEYS_PER_PART {
        return items.par_chunks(KEYS_PER_PART).map(hash).collect();
    }
    items.chunks(KEYS_PER_PART).map(hash).collect()
}

fn sort<T: Send, K: Ord>(items: &mut [T], parallel: bool, key: impl Fn(&T) -> K + Sync) {
    if parallel && items.len() > KEYS_PER_PART {
        items.par_sort_unstable_by_key(key);
    } else {
        items.sort_unstable_by_key(key);
    }
}
