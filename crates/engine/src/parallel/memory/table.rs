//! A hash table that workers search without a lock. Each entry has its own lock, and lies beside the other entries of the
//! worker that has added it. So a location that only one transaction uses stays in the caches of one core.

use crate::{
    parallel::prefetch,
    pool::Pool,
    sync::{
        Alone, Mutex, MutexGuard,
        atomic::{
            AtomicU64,
            Ordering::{AcqRel, Acquire},
        },
    },
};

const ARENA_BITS: u32 = 6;
const ARENAS: usize = 1 << ARENA_BITS;
/// A worker whose arena has this many entries uses the next one. So each handle has at most 29 bits.
const FULL_ARENA: usize = (1 << 23) - (1 << 16);

/// The bounds of the number of chains. The table never grows within a block.
const MIN_CHAINS: u64 = if cfg!(feature = "model") { 4 } else { 1 << 14 };
const MAX_CHAINS: u64 = if cfg!(feature = "model") { 4 } else { 1 << 20 };
/// A new location costs at least 1,900 gas since Berlin. So a block's gas bounds the mean length of a chain.
const GAS_PER_CHAIN: u64 = 8_192;

/// An entry, which keeps its place until the table is cleared. Its *handle* combines its arena and its index there.
#[derive(Debug)]
pub(super) struct Node<K, E> {
    pub(super) key: K,
    /// The entry that was the first of the chain before.
    next: Option<u32>,
    entry: Mutex<E>,
}

impl<K, E> Node<K, E> {
    pub(super) fn lock(&self) -> MutexGuard<'_, E> {
        self.entry.lock()
    }
}

/// The entries that one worker has added.
type Arena<K, E> = Alone<boxcar::Vec<Node<K, E>>>;

#[derive(Debug)]
pub(super) struct Table<K, E> {
    /// For each chain, a generation in the high half, and the handle of its first entry in the low one. A chain of
    /// another generation is empty, so clearing the table writes to none.
    chains: Vec<AtomicU64>,
    /// One less than the number of chains in use, which is a power of two.
    mask: usize,
    generation: u32,
    arenas: Box<[Arena<K, E>]>,
}

impl<K, E> Default for Table<K, E> {
    fn default() -> Self {
        let arenas = (0..ARENAS).map(|_| Alone(boxcar::Vec::new())).collect();
        Self { chains: vec![AtomicU64::new(0)], mask: 0, generation: 1, arenas }
    }
}

impl<K: Eq + Copy, E> Table<K, E> {
    /// Prepares the empty table for a block that can spend this gas.
    pub(super) fn prepare(&mut self, gas: u64) {
        let chains = (gas / GAS_PER_CHAIN).clamp(MIN_CHAINS, MAX_CHAINS).next_power_of_two();
        self.mask = usize::try_from(chains - 1).unwrap_or_default();
        if self.chains.len() <= self.mask {
            self.chains.resize_with(self.mask + 1, || AtomicU64::new(0));
        }
    }

    #[inline]
    pub(super) fn get(&self, handle: u32) -> &Node<K, E> {
        &self.arenas[handle as usize % ARENAS][(handle >> ARENA_BITS) as usize]
    }

    #[inline]
    pub(super) fn find(&self, hash: u64, key: &K) -> Option<(u32, &Node<K, E>)> {
        // Acquire pairs with the release of the insertion.
        self.search(self.chain(hash).load(Acquire), key)
    }

    /// If two workers insert a key at once, both get the entry of one. The other entry stays unused.
    #[inline]
    pub(super) fn find_or_insert(
        &self,
        hash: u64,
        key: K,
        new: impl Fn() -> E,
    ) -> (u32, &Node<K, E>) {
        let chain = self.chain(hash);
        let mut before = chain.load(Acquire);
        loop {
            if let Some(found) = self.search(before, &key) {
                return found;
            }
            let handle =
                self.push(Node { key, next: self.first(before), entry: Mutex::new(new()) });
            let after = u64::from(self.generation) << u32::BITS | u64::from(handle);
            match chain.compare_exchange(before, after, AcqRel, Acquire) {
                Ok(_) => {
                    let node = self.get(handle);
                    prefetch::to_write_after(node);
                    return (handle, node);
                }
                Err(now) => before = now,
            }
        }
    }

    /// Fetches the start of the chain for `hash`.
    pub(super) fn expect(&self, hash: u64) {
        prefetch::to_write(self.chain(hash));
    }

    /// The number of entries. No worker may be adding one.
    pub(super) fn len(&self) -> usize {
        self.arenas.iter().map(|arena| arena.count()).sum()
    }

    /// The handles of all entries, in pieces that workers can share. No worker may be adding one.
    pub(super) fn pieces(&self) -> Vec<impl Iterator<Item = u32> + Clone + Sync + use<K, E>> {
        const LENGTH: usize = 256;
        let mut pieces = Vec::new();
        for (arena, count) in self.arenas.iter().map(|arena| arena.count()).enumerate() {
            for start in (0..count).step_by(LENGTH) {
                pieces.push((start..count.min(start + LENGTH)).map(move |at| handle(arena, at)));
            }
        }
        pieces
    }

    pub(super) fn clear(&mut self, pool: &Pool)
    where
        K: Send,
        E: Send,
    {
        /// Fewer entries are in the caches, and dropped sooner than a worker wakes.
        const PARALLEL_FROM: usize = 8192;
        let width = if self.len() < PARALLEL_FROM { 1 } else { pool.threads().min(pool.useful()) };
        let used = self.arenas.iter_mut().filter(|arena| !arena.is_empty());
        let used: Vec<_> = used.map(parking_lot::Mutex::new).collect();
        pool.for_each(width.min(used.len()), used.len(), |at| used[at].lock().0.clear());
        self.generation = self.generation.checked_add(1).unwrap_or_else(|| {
            self.chains.fill_with(|| AtomicU64::new(0));
            1
        });
    }

    #[expect(clippy::cast_possible_truncation, reason = "the lowest bits select the chain")]
    fn chain(&self, hash: u64) -> &AtomicU64 {
        &self.chains[hash as usize & self.mask]
    }

    #[expect(clippy::cast_possible_truncation, reason = "the low half is the handle")]
    fn first(&self, chain: u64) -> Option<u32> {
        (chain >> u32::BITS == u64::from(self.generation)).then_some(chain as u32)
    }

    #[inline]
    fn search(&self, chain: u64, key: &K) -> Option<(u32, &Node<K, E>)> {
        let mut handle = self.first(chain)?;
        loop {
            let node = self.get(handle);
            if node.key == *key {
                return Some((handle, node));
            }
            handle = node.next?;
        }
    }

    #[inline]
    fn push(&self, node: Node<K, E>) -> u32 {
        let own = rayon::current_thread_index().map_or(0, |index| index + 1);
        let mut arenas = (own..own + ARENAS).map(|arena| arena % ARENAS);
        #[expect(clippy::expect_used, reason = "so many entries take over 100 GB")]
        let arena = arenas
            .find(|arena| self.arenas[*arena].count() < FULL_ARENA)
            .expect("a block uses fewer than 500 million locations");
        handle(arena, self.arenas[arena].push(node))
    }
}

#[expect(clippy::cast_possible_truncation, reason = "an arena is full long before")]
const fn handle(arena: usize, index: usize) -> u32 {
    (index << ARENA_BITS | arena) as u32
}

#[cfg(all(test, not(feature = "model")))]
mod tests {
    use super::*;

    const HASH: u64 = 42;

    #[test]
    fn workers_agree_on_the_entry_of_each_key_even_if_all_hashes_collide() {
        let pool = Pool::new(4, 0, false).unwrap();
        let mut table = Table::default();
        for generation in [1, u32::MAX] {
            table.generation = generation;
            pool.for_each(4, 4_000, |index| {
                let (handle, node) = table.find_or_insert(HASH, index / 8, || 0);
                *node.lock() += 1;
                assert_eq!(table.get(handle).key, index / 8);
            });
            assert!((0..500).all(|key| *table.find(HASH, &key).unwrap().1.lock() == 8));
            let all = table.pieces().into_iter().flatten();
            assert_eq!(all.map(|handle| *table.get(handle).lock()).sum::<u32>(), 4_000);
            table.clear(&pool);
            assert!(table.find(HASH, &0).is_none() && table.len() == 0);
        }
    }
}
