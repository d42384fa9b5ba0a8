//! A set of accounts that workers test without a lock. It has false positives, as a Bloom filter does.

use super::AccountRef;
use crate::sync::atomic::{
    AtomicU64,
    Ordering::{Acquire, Release},
};

/// The set has this power of two in bits.
const BITS: u32 = 12;

/// Only the first insertion of an account writes, so the set stays in the caches of all cores.
#[derive(Debug)]
pub(super) struct Marks([AtomicU64; 1 << (BITS - 6)]);

impl Default for Marks {
    fn default() -> Self {
        Self(std::array::from_fn(|_| AtomicU64::new(0)))
    }
}

impl Marks {
    pub(super) fn insert(&self, account: AccountRef) {
        if !self.contains(account) {
            let (word, bit) = self.place(account);
            word.fetch_or(bit, Release);
        }
    }

    /// Acquire pairs with the release of the insertion. A speculative reader can miss a concurrent insertion.
    /// That reader commits after the inserting transaction, and asks again.
    pub(super) fn contains(&self, account: AccountRef) -> bool {
        let (word, bit) = self.place(account);
        word.load(Acquire) & bit != 0
    }

    const fn place(&self, account: AccountRef) -> (&AtomicU64, u64) {
        // Fibonacci hashing mixes the shard and the index of the handle.
        let hash = account.0.wrapping_mul(0x9e37_79b9) >> (u32::BITS - BITS);
        (&self.0[hash as usize / 64], 1 << (hash % 64))
    }
}
