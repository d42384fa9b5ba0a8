//! Hash tables in shards. An entry keeps its index, which is part of its handle.

use hashbrown::HashTable;

use super::Guard;
use crate::{parallel::prefetch, pool::Pool, sync::Mutex};

const SHARD_BITS: u32 = if cfg!(feature = "model") { 4 } else { 6 };
/// The number of shards of each table.
pub(super) const SHARDS: usize = 1 << SHARD_BITS;

/// The first bit of a hash that selects the shard. The table inside a shard uses the lowest bits and
/// the seven highest.
const SHARD_SHIFT: u32 = 48;

/// One shard: its entries in order of insertion, and a hash index of their positions.
#[derive(Debug)]
pub(super) struct Table<E> {
    index: HashTable<u32>,
    pub(super) entries: Vec<E>,
}

impl<E> Table<E> {
    pub(super) fn find(&self, hash: u64, is_it: impl Fn(&E) -> bool) -> Option<usize> {
        let found = self.index.find(hash, |at| {
            let entry = &self.entries[*at as usize];
            prefetch::to_write(entry);
            is_it(entry)
        });
        found.map(|at| *at as usize)
    }

    pub(super) fn find_or_insert(
        &mut self,
        hash: u64,
        is_it: impl Fn(&E) -> bool,
        new: impl FnOnce() -> E,
        hash_of: impl Fn(&E) -> u64,
    ) -> usize {
        let Self { index, entries } = self;
        let found = index.entry(
            hash,
            |at| is_it(&entries[*at as usize]),
            |at| hash_of(&entries[*at as usize]),
        );
        match found {
            hashbrown::hash_table::Entry::Occupied(at) => *at.get() as usize,
            hashbrown::hash_table::Entry::Vacant(place) => {
                let at = entries.len();
                #[expect(clippy::cast_possible_truncation, reason = "bounded by a block's gas")]
                place.insert(at as u32);
                entries.push(new());
                at
            }
        }
    }
}

/// `hash`, changed so that its shard modulo `modulus` is `residue`. `modulus` is a power of two, and
/// not greater than the number of shards.
pub(super) const fn with_shard(hash: u64, residue: usize, modulus: usize) -> u64 {
    hash & !((modulus as u64 - 1) << SHARD_SHIFT) | (residue as u64) << SHARD_SHIFT
}

/// The shard of the entry with this handle, and its index there.
pub(super) const fn shard_and_index(handle: u32) -> (usize, usize) {
    (handle as usize % SHARDS, (handle >> SHARD_BITS) as usize)
}

/// The handle of the entry at `index` of `shard`.
pub(super) const fn handle(shard: usize, index: usize) -> u32 {
    #[expect(clippy::cast_possible_truncation, reason = "2^26 entries a shard, bounded by gas")]
    let handle = (index << SHARD_BITS | shard) as u32;
    handle
}

/// A shard on its own cache lines, so that workers do not slow each other down on neighbouring shards.
#[derive(Debug)]
#[repr(align(128))]
struct Aligned<E>(Mutex<Table<E>>);

/// The shards. The *handle* of an entry combines its shard and its index there in one word.
#[derive(Debug)]
pub(super) struct Shards<E>(Box<[Aligned<E>]>);

impl<E> Default for Shards<E> {
    fn default() -> Self {
        let table = || Table { index: HashTable::new(), entries: Vec::new() };
        Self((0..SHARDS).map(|_| Aligned(Mutex::new(table()))).collect())
    }
}

impl<E> Shards<E> {
    pub(super) fn of_hash(&self, hash: u64) -> Guard<'_, E> {
        self.0[Self::shard(hash)].0.lock()
    }

    pub(super) fn of_handle(&self, handle: u32) -> (Guard<'_, E>, usize) {
        let (shard, index) = shard_and_index(handle);
        (self.0[shard].0.lock(), index)
    }

    /// Fetches the lock of the entry with this handle.
    pub(super) fn expect(&self, handle: u32) {
        prefetch::to_write(&self.0[shard_and_index(handle).0].0);
    }

    pub(super) fn handle(&self, hash: u64, index: usize) -> u32 {
        handle(Self::shard(hash), index)
    }

    pub(super) fn clear(&mut self, pool: &Pool)
    where
        E: Send,
    {
        /// Fewer entries are in the caches, and dropped sooner than a worker wakes.
        const PARALLEL_FROM: usize = 8192;
        if self.0.iter_mut().map(|shard| shard.0.get_mut().entries.len()).sum::<usize>()
            >= PARALLEL_FROM
        {
            pool.for_each(pool.threads().min(pool.useful()), SHARDS, |shard| {
                self.0[shard].0.lock().entries.clear()
            });
        }
        for shard in &mut self.0 {
            let table = shard.0.get_mut();
            if !table.index.is_empty() {
                table.index.clear();
                table.entries.clear();
            }
        }
    }

    /// All shards, locked.
    pub(super) fn all(&self) -> Vec<Guard<'_, E>> {
        self.0.iter().map(|shard| shard.0.lock()).collect()
    }

    const fn shard(hash: u64) -> usize {
        (hash >> SHARD_SHIFT) as usize % SHARDS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_whose_hashes_collide_are_told_apart() {
        const HASH: u64 = 42;
        let shards = Shards::default();
        let mut shard = shards.of_hash(HASH);
        for entry in 0..1000 {
            let new = shard.find_or_insert(HASH, |it| *it == entry, || entry, |_| HASH);
            assert_eq!(new, entry, "a new entry");
        }
        for entry in 0..1000 {
            assert_eq!(shard.find(HASH, |it| *it == entry), Some(entry));
            let again = shard.find_or_insert(HASH, |it| *it == entry, || unreachable!(), |_| HASH);
            assert_eq!(again, entry);
        }
    }
}
