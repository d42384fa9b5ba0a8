//! Decides which levels of the LSM tree to merge, and runs these merges in the background.
//!
//! The limits follow from the size of the last level, as with RocksDB's dynamic levels. So most bytes are in that
//! level, and removed entries give their space back also if the tree shrinks.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    thread::{self, JoinHandle},
};

use lsm_tree::compaction::{Leveled, PullDown};
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::tree::{LEVELS, Shape, Tree};
use crate::StorageError;

const LAST: usize = LEVELS - 1;
/// Tests reach each kind of merge with a small tree.
const MIB: u64 = if cfg!(test) { 1 << 9 } else { 1 << 20 };
/// A level may have this fraction of the next one. A low ratio rewrites each entry least often.
const MIN_RATIO: u64 = 4;
/// The ratio rises in a tree whose first level would exceed this, because each merge of level 0 rewrites that level.
const MAX_FIRST_BYTES: u64 = 256 * MIB;
/// A level with a smaller limit stays empty. One merge of level 0 would overfill it.
const MIN_LEVEL_BYTES: u64 = 64 * MIB;
/// Level 0 is merged at this number of flushes.
const FLUSHES: usize = 4;
/// A further flush waits for that merge.
const MAX_FLUSHES: usize = 12;
/// A merge into a larger level takes only some files. That bounds its time, and the free space that it needs.
const WHOLE_LEVEL_BYTES: u64 = 1024 * MIB;
const MIN_FILE_BYTES: u64 = 64 * MIB;
/// Files grow with the tree, because lsm-tree needs cubic time in their number to choose some.
const FILES_PER_LEVEL: u64 = 512;
/// One thread is left for level 0 during a long merge.
const THREADS: usize = 2;

/// The threads. Dropping this value stops them.
pub(super) struct Compactor {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    tree: Tree,
    /// The levels that a thread reads or writes.
    busy: Mutex<[bool; LEVELS]>,
    changed: Condvar,
}

impl Compactor {
    pub(super) fn start(tree: Tree) -> io::Result<Self> {
        let shared = Arc::new(Shared { tree, busy: Mutex::default(), changed: Condvar::new() });
        let mut compactor = Self { shared, threads: Vec::new() };
        for _ in 0..THREADS {
            let shared = Arc::clone(&compactor.shared);
            let thread = thread::Builder::new().name("compaction".into());
            compactor.threads.push(thread.spawn(move || shared.run())?);
        }
        Ok(compactor)
    }

    /// Starts the merges that are due after a flush, and waits if they are far behind.
    pub(super) fn keep_up(&self) {
        self.wait_while(|shape| shape.flushes >= MAX_FLUSHES);
    }

    /// Waits until no merge is due.
    pub(super) fn settle(&self) {
        self.wait_while(|shape| next(shape, [false; LEVELS]).is_some());
    }

    fn wait_while(&self, is_behind: impl Fn(Shape) -> bool) {
        let Shared { tree, busy, changed } = &*self.shared;
        let mut busy = busy.lock();
        changed.notify_all();
        changed.wait_while(&mut busy, |_| tree.faults.check().is_ok() && is_behind(tree.shape()));
    }
}

impl Drop for Compactor {
    fn drop(&mut self) {
        self.shared.tree.stop();
        self.wait_while(|_| false);
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

impl Shared {
    fn run(&self) {
        let (tree, mut busy) = (&self.tree, self.busy.lock());
        while !tree.is_stopped() && tree.faults.check().is_ok() {
            let Some((from, to)) = next(tree.shape(), *busy) else {
                self.changed.wait(&mut busy);
                continue;
            };
            busy[from..=to].fill(true);
            let merge = AssertUnwindSafe(|| merge(tree, from, to));
            // The faults of the tree have the cause of an error.
            if MutexGuard::unlocked(&mut busy, || catch_unwind(merge)).is_err() {
                tree.failed(io::Error::other("a compaction has panicked").into());
            }
            busy[from..=to].fill(false);
            self.changed.notify_all();
        }
        self.changed.notify_all();
    }
}

/// The level that is furthest above its limit, and the level that takes its entries.
fn next(shape: Shape, busy: [bool; LEVELS]) -> Option<(usize, usize)> {
    let share =
        |level: usize, ratio| (level..LAST).fold(shape.bytes[LAST], |bytes, _| bytes / ratio);
    let ratio = (MIN_RATIO..u64::MAX).find(|ratio| share(1, *ratio) <= MAX_FIRST_BYTES)?;
    let limit = |level| share(level, ratio);
    let is_used = |level: &usize| shape.bytes[*level] > 0 || limit(*level) >= MIN_LEVEL_BYTES;
    let top = (1..LAST).find(is_used).unwrap_or(LAST);
    let percent = |level: usize| shape.bytes[level] * 100 / limit(level).max(1);
    let merges = (top..LAST).map(|level| (percent(level), level, level + 1));
    let merges = merges.chain([((shape.flushes * 100 / FLUSHES) as u64, 0, top)]);
    let due = merges.filter(|(percent, from, to)| *percent >= 100 && !busy[*from] && !busy[*to]);
    due.max().map(|(_, from, to)| (from, to))
}

fn merge(tree: &Tree, from: usize, to: usize) -> Result<(), StorageError> {
    let before = tree.shape().bytes;
    if from > 0 && before[to] > WHOLE_LEVEL_BYTES {
        // lsm-tree takes the level that is furthest above its limit, and counts levels from the first one with
        // files. That level's limit is the product of the two other settings. These ratios let `from` win.
        let above = (1..from).skip_while(|level| before[*level] == 0).count();
        let ratios = (1..LAST).map(|level| match level {
            _ if level == above => 1e-6,
            _ if level == above + 1 => 1e12,
            _ => 1.0,
        });
        let strategy = Leveled::default()
            .with_table_target_size((before[LAST] / FILES_PER_LEVEL).max(MIN_FILE_BYTES))
            .with_l0_threshold(if above == 0 { 1 } else { u8::MAX })
            .with_level_ratio_policy(ratios.collect());
        tree.compact(strategy)?;
        if tree.shape().bytes != before {
            return Ok(());
        }
    }
    let [from, to] = [from, to].map(|level| u8::try_from(level).unwrap_or(u8::MAX));
    tree.compact(PullDown(from, to))
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use alloy_primitives::keccak256;

    use super::*;
    use crate::{
        store::{LAST_KEY, batch::Rows},
        tables::Table,
    };

    #[test]
    fn a_large_tree_merges_parts_of_its_levels_and_keeps_the_newest_values() {
        let folder = tempfile::tempdir().unwrap();
        let tree = Tree::open(folder.path(), 0, Arc::default()).unwrap();
        let files = || {
            let size = |name: &str| folder.path().join(name).metadata().unwrap().len();
            tree.pin().unwrap().0.names().map(|name| (size(&name), name)).collect::<BTreeSet<_>>()
        };
        let (mut expected, mut partial) = (BTreeMap::new(), 0);
        for flush in 0..140_u32 {
            let mut rows = Rows::default();
            for index in 100 * flush..100 * (flush + 1) {
                let key = keccak256(if index % 4 == 0 { index / 3 } else { index }.to_be_bytes());
                let words = (0..12).map(|word| keccak256((12 * index + word).to_le_bytes()));
                let value = (index % 8 != 0).then(|| words.flatten().collect::<Vec<_>>());
                rows[Table::Codes as usize].insert(key.0.into(), value.clone().map(Into::into));
                expected.insert(key.to_vec(), value);
            }
            // Each flush of a database has its first and its last table.
            for table in [Table::Own, Table::Segments] {
                rows[table as usize].insert("key".into(), Some("value".into()));
            }
            tree.flush(rows).unwrap();
            // The files of a whole merge do not shrink with `MIB`, so the tree starts large, and with small ones.
            if flush == 100 {
                tree.compact(Leveled::default().with_table_target_size(MIN_FILE_BYTES)).unwrap();
            }
            while flush > 100
                && let Some((from, to)) = next(tree.shape(), [false; LEVELS])
            {
                let (before, bytes) = (files(), tree.shape().bytes);
                merge(&tree, from, to).unwrap();
                assert!(tree.shape().bytes[from] < bytes[from], "{from} of {bytes:?}");
                let written: u64 = files().difference(&before).map(|it| it.0).sum();
                partial += usize::from(written < bytes[to] / 8);
            }
        }
        // Later, a level with a single file makes the tree fall back to whole merges.
        assert!(partial >= 4, "{partial}");
        let found = tree.snapshot().range(Table::Codes, &[], LAST_KEY).map(Result::unwrap);
        let expected = expected.into_iter().filter_map(|(key, value)| Some((key, value?)));
        assert!(found.map(|(key, value)| (key.to_vec(), value.to_vec())).eq(expected));
    }

    #[test]
    fn a_flush_keeps_the_newest_value_of_each_key_and_old_snapshots_keep_theirs() {
        let folder = tempfile::tempdir().unwrap();
        let tree = Tree::open(folder.path(), 1 << 20, Arc::default()).unwrap();
        let (mut expected, mut snapshots) = (BTreeMap::new(), Vec::new());
        for step in 0..=24_u8 {
            let mut rows = Rows::default();
            for dice in &keccak256([step])[..12] {
                let (table, key) =
                    ([Table::Accounts, Table::Codes][usize::from(dice & 1)], dice >> 4);
                let value = (dice & 6 != 0).then_some(step);
                rows[table as usize].insert([key].into(), value.map(|it| [it].into()));
                expected.insert((table as usize, key), value);
            }
            if step % 4 == 0 {
                tree.flush(rows).unwrap()
            } else {
                tree.write(rows)
            }
            snapshots.push((tree.snapshot(), expected.clone()));
        }
        snapshots
            .push((Tree::open(folder.path(), 0, Arc::default()).unwrap().snapshot(), expected));
        for (snapshot, expected) in snapshots {
            for ((table, key), value) in expected {
                assert_eq!(snapshot.get(Table::ALL[table], &[key]).unwrap().map(|it| it[0]), value);
            }
        }
    }

    #[test]
    fn the_shortcut_to_a_version_agrees_with_a_search_after_reverts_and_expiry() {
        let folder = tempfile::tempdir().unwrap();
        let tree = Tree::open(folder.path(), 0, Arc::default()).unwrap();
        let (table, mut versions, mut shortcuts) =
            (Table::AccountHistory, BTreeMap::<u8, u8>::new(), 0);
        for step in 0..120_u8 {
            let (dice, mut rows) = (keccak256([step]), Rows::default());
            let row = &mut rows[table as usize];
            let removed = match dice[0] % 8 {
                0 => [versions.pop_first(), None],
                1 | 2 => [versions.pop_last(), versions.pop_last()],
                _ => [None; 2],
            };
            removed.into_iter().flatten().for_each(|(block, _)| row.insert([block].into(), None));
            let block = versions.keys().last().unwrap_or(&0) + 1 + dice[1] % 3;
            versions.insert(block, step);
            row.insert([block].into(), Some([step].into()));
            tree.write(rows);
            if step % 2 == 0 {
                tree.flush(Rows::default()).unwrap();
            }
            for (every, from, to) in [(6, 0, 5), (30, 5, 6)] {
                if step % every == 0 {
                    merge(&tree, from, to).unwrap();
                }
            }
            let snapshot = tree.snapshot();
            for first in 0..block + 4 {
                if let Some(found) = snapshot.oldest(table, &[first], LAST_KEY).unwrap() {
                    assert_eq!(
                        found.first(),
                        versions.range(first..).next().map(|it| it.1),
                        "{step} {first}"
                    );
                    shortcuts += 1;
                }
            }
        }
        assert!(shortcuts > 1000, "{shortcuts}");
    }

    #[test]
    fn the_fullest_free_level_is_merged() {
        for (flushes, mib, busy, expected) in [
            (3, [0, 0, 0], None, None),
            (4, [0, 0, 50], None, Some((0, 6))),
            (4, [0, 0, 300], None, Some((0, 5))),
            (4, [0, 50, 1200], None, Some((0, 4))),
            (4, [0, 400, 1200], None, Some((5, 6))),
            (4, [0, 400, 1200], Some(6), Some((0, 4))),
            // Terabytes need a higher ratio.
            (0, [0, 600_000, 4_000_000], None, Some((5, 6))),
            // After the tree has shrunk, new entries must not pass older ones.
            (8, [1, 1, 50], None, Some((0, 4))),
            (0, [9, 1, 50], None, Some((4, 5))),
        ] {
            let bytes = [0, 0, 0, 0, mib[0], mib[1], mib[2]].map(|it: u64| it * MIB);
            let busy = std::array::from_fn(|level| Some(level) == busy);
            assert_eq!(next(Shape { bytes, flushes }, busy), expected, "{flushes} {mib:?}");
        }
    }
}
