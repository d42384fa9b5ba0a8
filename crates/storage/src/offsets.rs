//! The positions of the transactions and receipts in the stored values of a block.
//!
//! RLP has no index, so finding an item takes a step for each item before it. The database takes
//! these steps once, and keeps the positions of recently read blocks.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
};

use alloy_primitives::B256;
use alloy_rlp::Header;
use parking_lot::Mutex;

use crate::codec::{self, Malformed};

/// Upper bound on the items whose positions the cache keeps. An item takes at most 16 bytes.
const MAX_CACHED_ITEMS: usize = 1 << 20;

/// The fixed size of a cached list, in items. Without it, empty blocks would never leave the cache.
const ITEMS_PER_LIST: usize = 16;

/// A stored list with one item for each transaction of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum List {
    Transactions,
    Receipts,
}

/// The positions of the items of a list.
#[derive(Debug)]
pub(crate) struct Offsets {
    /// The start of each item in the stored value, and then the end of the last item.
    bounds: Vec<usize>,
    /// For receipts, the number of logs before each item.
    logs_before: Vec<usize>,
}

/// The offsets of recently read blocks. The oldest entry leaves first.
///
/// The hash of a block determines its transactions and receipts. So all views share the cache, and a
/// reorganisation makes no entry wrong.
#[derive(Debug, Default)]
pub(crate) struct OffsetCache(Mutex<Cached>);

#[derive(Debug, Default)]
struct Cached {
    lists: HashMap<(B256, List), Arc<Offsets>>,
    oldest_first: VecDeque<(B256, List)>,
    items: usize,
}

impl Offsets {
    /// Finds the items of `list` in a value of the table `bodies` or `receipts`.
    pub(crate) fn find(list: List, value: &[u8]) -> Result<Self, Malformed> {
        let mut after = value;
        let mut items = Header::decode_bytes(&mut after, true)?;
        if !after.is_empty() {
            return Err(Malformed::UnexpectedLength);
        }
        if list == List::Transactions {
            after = items;
            items = Header::decode_bytes(&mut after, true)?;
        }
        let end = value.len() - after.len();
        let (mut bounds, mut logs_before, mut logs) = (Vec::new(), Vec::new(), 0);
        while !items.is_empty() {
            bounds.push(end - items.len());
            let item = codec::raw_item(&mut items)?;
            if list == List::Receipts {
                logs_before.push(logs);
                logs += codec::count_logs(item)?;
            }
        }
        bounds.push(end);
        bounds.shrink_to_fit();
        logs_before.shrink_to_fit();
        Ok(Self { bounds, logs_before })
    }

    /// Number of items.
    pub(crate) const fn len(&self) -> usize {
        self.bounds.len() - 1
    }

    /// Returns the RLP of an item of `value`, or `None` after the last item.
    pub(crate) fn item<'v>(&self, value: &'v [u8], index: usize) -> Option<&'v [u8]> {
        let [start, end] = *self.bounds.get(index..)?.first_chunk()?;
        value.get(start..end)
    }

    /// Number of logs in the receipts before receipt `index`.
    pub(crate) fn logs_before(&self, index: usize) -> usize {
        self.logs_before.get(index).copied().unwrap_or_default()
    }

    const fn weight(&self) -> usize {
        ITEMS_PER_LIST + self.len()
    }
}

impl OffsetCache {
    /// Returns the offsets of a list of the block with this hash. Calls `find` if the cache lacks them.
    pub(crate) fn get(
        &self,
        key: (B256, List),
        find: impl FnOnce() -> Result<Offsets, Malformed>,
    ) -> Result<Arc<Offsets>, Malformed> {
        if let Some(offsets) = self.0.lock().lists.get(&key) {
            return Ok(Arc::clone(offsets));
        }
        // Without the lock, so that a large block does not delay the readers of other blocks.
        let offsets = Arc::new(find()?);
        let mut cached = self.0.lock();
        if !cached.lists.contains_key(&key) {
            while cached.items + offsets.weight() > MAX_CACHED_ITEMS
                && let Some(oldest) = cached.oldest_first.pop_front()
            {
                cached.items -= cached.lists.remove(&oldest).map_or(0, |it| it.weight());
            }
            cached.items += offsets.weight();
            cached.oldest_first.push_back(key);
            cached.lists.insert(key, Arc::clone(&offsets));
        }
        Ok(offsets)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads blocks of `items` transactions each. Returns how many of them the cache lacked.
    fn misses(cache: &OffsetCache, blocks: impl IntoIterator<Item = u8>, items: usize) -> usize {
        let mut misses = 0;
        for block in blocks {
            let find = || {
                misses += 1;
                Ok(Offsets { bounds: vec![0; items + 1], logs_before: Vec::new() })
            };
            cache.get((B256::repeat_byte(block), List::Transactions), find).unwrap();
        }
        misses
    }

    #[test]
    fn a_block_is_searched_once() {
        assert_eq!(misses(&OffsetCache::default(), [1, 2, 1, 1, 2], 30_000), 2);
    }

    #[test]
    fn the_oldest_blocks_leave_a_full_cache() {
        let (cache, items) = (OffsetCache::default(), MAX_CACHED_ITEMS / 4 - ITEMS_PER_LIST);
        assert_eq!(misses(&cache, 1..=6, items), 6);
        assert_eq!(cache.0.lock().items, MAX_CACHED_ITEMS);
        assert_eq!(misses(&cache, 3..=6, items), 0);
        assert_eq!(misses(&cache, [2], items), 1);
    }

    #[test]
    fn a_truncated_value_is_malformed() {
        let body = alloy_rlp::encode(vec![vec![vec![1_u64, 2], vec![300]], vec![]]);
        let offsets = Offsets::find(List::Transactions, &body).unwrap();
        assert_eq!(offsets.item(&body, 1), Some(&*alloy_rlp::encode(vec![300_u64])));
        assert_eq!((offsets.item(&body, 2), offsets.item(&body, usize::MAX)), (None, None));
        for length in 0..body.len() {
            assert!(Offsets::find(List::Transactions, &body[..length]).is_err(), "{length}");
        }
    }
}
