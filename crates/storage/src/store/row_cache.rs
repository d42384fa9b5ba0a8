//! A write-through cache of hot rows. A lookup in the LSM tree asks each run.
//!
//! Each commit overwrites its keys here, so a cached row is always the newest value. Any snapshot taken at or after the
//! commit that cached the row can use it. Older snapshots read the tree.

use alloy_primitives::map::DefaultHashBuilder;
use lsm_tree::Slice;
use parking_lot::RwLock;
use quick_cache::{
    Weighter,
    sync::{Cache, DefaultLifecycle},
};
use smallvec::SmallVec;

use crate::tables::Table;

/// The memory of an entry without its key and value.
const ENTRY_BYTES: usize = 128;
/// Upper bound on the entries that a new cache preallocates.
const MAX_RESERVED: usize = 1 << 18;

/// The key of a storage slot fits inline, which saves each read a CPU cache miss.
type Key = SmallVec<[u8; 72]>;

pub(super) struct RowCache {
    rows: Cache<Key, Row, SizeWeighter, DefaultHashBuilder>,
    /// The number of the last commit that has begun.
    commit: RwLock<u64>,
}

#[derive(Clone)]
struct Row {
    valid_from_commit: u64,
    value: Option<Slice>,
}

#[derive(Clone)]
struct SizeWeighter;

impl Weighter<Key, Row> for SizeWeighter {
    fn weight(&self, key: &Key, row: &Row) -> u64 {
        (ENTRY_BYTES + key.len() + row.value.as_deref().map_or(0, <[u8]>::len)) as u64
    }
}

impl RowCache {
    pub(super) fn new(bytes: usize) -> Self {
        let (count, hasher) = (bytes / (2 * ENTRY_BYTES), DefaultHashBuilder::default());
        let rows =
            Cache::with(count, bytes as u64, SizeWeighter, hasher, DefaultLifecycle::default());
        // Preallocate, because a rehash would stall the execution of a block.
        rows.reserve(count.min(MAX_RESERVED));
        Self { rows, commit: RwLock::new(0) }
    }

    pub(super) const fn caches(table: Table) -> bool {
        matches!(table, Table::Accounts | Table::Slots | Table::Nodes | Table::Blocks)
    }

    pub(super) fn last_commit(&self) -> u64 {
        *self.commit.read()
    }

    /// Begins a commit, which then [puts](Self::put) each of its keys.
    pub(super) fn begin_commit(&self) -> u64 {
        let mut commit = self.commit.write();
        *commit += 1;
        *commit
    }

    pub(super) fn put(&self, commit: u64, key: &[u8], value: Option<Slice>) {
        self.rows.insert(Key::from_slice(key), Row { valid_from_commit: commit, value });
    }

    /// The value after `commit`. `read` finds it in the tree.
    pub(super) fn get<E>(
        &self,
        commit: u64,
        key: &[u8],
        read: impl FnOnce() -> Result<Option<Slice>, E>,
    ) -> Result<Option<Slice>, E> {
        if let Some(row) = self.rows.get(key).filter(|row| row.valid_from_commit <= commit) {
            return Ok(row.value);
        }
        let (value, last) = (read()?, self.commit.read());
        // A reader of an older snapshot must not overwrite a newer value. The read lock keeps the
        // next commit out until the insert is done.
        if *last == commit {
            // Without a copy, the value would keep its whole page in memory.
            self.put(commit, key, value.as_deref().map(Slice::from));
        }
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_neither_sees_nor_undoes_a_later_commit() {
        let (cache, old) = (RowCache::new(1 << 20), Ok(Some(Slice::from("old"))));
        let read_during_commit = || {
            cache.put(cache.begin_commit(), b"key", None);
            old.clone()
        };
        assert_eq!(cache.get(0, b"key", read_during_commit), old);
        assert_eq!(cache.get(0, b"key", || Err("read")), Err("read"));
        assert_eq!(cache.get(1, b"key", || Err("read")), Ok(None));
        assert_eq!(cache.get(1, b"other", || old.clone()), old);
        assert_eq!(cache.get(cache.begin_commit(), b"other", || Err("read")), old);
    }
}
