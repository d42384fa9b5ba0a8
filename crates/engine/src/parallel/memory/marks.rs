//! A set of handles that workers test without a lock. It has false positives, as a Bloom filter does.

use crate::sync::atomic::{
    AtomicU64,
    Ordering::{Acquire, Release},
};

/// The set has this power of two in bits.
const BITS: u32 = 12;

/// Only the first insertion of a handle writes, so the set stays in the caches of all cores.
#[derive(Debug)]
pub(super) struct Marks([AtomicU64; 1 << (BITS - 6)]);

impl Default for Marks {
    fn default() -> Self {
        Self(std::array::from_fn(|_| AtomicU64::new(0)))
    }
}

impl Marks {
    pub(super) fn insert(&self, handle: u32) {
        if !self.contains(handle) {
            let (word, bit) = self.place(handle);
            word.fetch_or(bit, Release);
        }
    }

    /// Acquire pairs with the release of the insertion. A speculative reader can miss a concurrent insertion.
    /// That reader commits after the inserting transaction, and asks again.
    pub(super) fn contains(&self, handle: u32) -> bool {
        let (word, bit) = self.place(handle);
        word.load(Acquire) & bit != 0
    }

    const fn place(&self, handle: u32) -> (&AtomicU64, u64) {
        // Fibonacci hashing mixes the shard and the index of the handle.
        let hash = handle.wrapping_mul(0x9e37_79b9) >> (u32::BITS - BITS);
        (&self.0[hash as usize / 64], 1 << (hash % 64))
    }
}
