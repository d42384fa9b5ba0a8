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
pub(super) const ARENAS: usize = 1 << ARENA_BITS;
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

/// The start of a chain, which fits into one atomic word.
#[derive(Clone, Copy)]
struct Head {
    /// A chain of another generation than the table's is empty, so clearing the table writes to none.
    generation: u16,
    /// The [tags](tag) of the chain's keys. So a search for a new key rarely draws other entries from another core.
    tags: u16,
    first: u32,
}

impl Head {
    #[expect(clippy::cast_possible_truncation, reason = "each field has its own bits")]
    const fn unpack(word: u64) -> Self {
        Self { generation: (word >> 48) as u16, tags: (word >> 32) as u16, first: word as u32 }
    }

    const fn pack(self) -> u64 {
        (self.generation as u64) << 48 | (self.tags as u64) << 32 | self.first as u64
    }
}

/// One of 16 bits, chosen by a part of the hash that does not select the chain.
const fn tag(hash: u64) -> u16 {
    1 << (hash >> 60)
}

#[derive(Debug)]
pub(super) struct Table<K, E> {
    /// The [`Head`] of each chain.
    chains: Vec<AtomicU64>,
    /// One less than the number of chains in use, which is a power of two.
    mask: usize,
    generation: u16,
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
        self.search(self.head(self.chain(hash).load(Acquire)), hash, key)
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
            let head = self.head(before);
            if let Some(found) = self.search(head, hash, &key) {
                return found;
            }
            let next = head.map(|head| head.first);
            let handle = self.push(Node { key, next, entry: Mutex::new(new()) });
            let tags = head.map_or(0, |head| head.tags) | tag(hash);
            let after = Head { generation: self.generation, tags, first: handle };
            match chain.compare_exchange(before, after.pack(), AcqRel, Acquire) {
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

    /// Fetches the entries of `handles` together, before the caller locks them one by one. A lock waits for all earlier
    /// loads, and [`get`](Self::get) loads from the entry. So misses between two locks would not overlap.
    pub(super) fn expect_entries(&self, handles: impl IntoIterator<Item = u32>) {
        handles.into_iter().for_each(|handle| prefetch::to_write(self.get(handle)));
    }

    /// The number of entries. No worker may be adding one.
    pub(super) fn len(&self) -> usize {
        self.arenas.iter().map(|arena| arena.count()).sum()
    }

    /// All entries. No worker may be adding one.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &Node<K, E>> {
        self.arenas.iter().flat_map(|arena| arena.iter()).map(|(_, node)| node)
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

    /// `None` for an empty chain.
    fn head(&self, word: u64) -> Option<Head> {
        Some(Head::unpack(word)).filter(|head| head.generation == self.generation)
    }

    #[inline]
    fn search(&self, head: Option<Head>, hash: u64, key: &K) -> Option<(u32, &Node<K, E>)> {
        let mut handle = head.filter(|head| head.tags & tag(hash) != 0)?.first;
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
        let own = own_arena();
        let mut arenas = (own..own + ARENAS).map(|arena| arena % ARENAS);
        #[expect(clippy::expect_used, reason = "so many entries take over 100 GB")]
        let arena = arenas
            .find(|arena| self.arenas[*arena].count() < FULL_ARENA)
            .expect("a block uses fewer than 500 million locations");
        handle(arena, self.arenas[arena].push(node))
    }
}

/// The arena of the calling worker. Workers share one only if they are very many.
pub(super) fn own_arena() -> usize {
    rayon::current_thread_index().map_or(0, |index| (index + 1) % ARENAS)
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
        for generation in [1, u16::MAX] {
            table.generation = generation;
            pool.for_each(4, 4_000, |index| {
                let (handle, node) = table.find_or_insert(HASH, index / 8, || 0);
                *node.lock() += 1;
                assert_eq!(table.get(handle).key, index / 8);
            });
            assert!((0..500).all(|key| *table.find(HASH, &key).unwrap().1.lock() == 8));
            assert_eq!(table.nodes().map(|node| *node.lock()).sum::<u32>(), 4_000);
            table.clear(&pool);
            assert!(table.find(HASH, &0).is_none() && table.len() == 0);
        }
    }

    #[test]
    fn a_chain_keeps_the_tags_of_all_its_keys() {
        let table = Table::default();
        let hash = |key: u64| key << 60;
        for key in 0..16 {
            assert!(table.find(hash(key), &key).is_none());
            table.find_or_insert(hash(key), key, || ());
            assert!((0..=key).all(|earlier| table.find(hash(earlier), &earlier).is_some()));
        }
    }
}
