//! Decides which levels of the LSM tree to merge, and runs these merges in the background.
//!
//! The size limit of each level follows from the size of the last level, as with RocksDB's dynamic levels. So most
//! bytes are in the last level, and the space of deleted entries is reclaimed even if the tree shrinks. Level 0 is
//! merged into a level of about its own size, so the small flushes of an idle chain never rewrite a large level.
//!
//! Each merge is one step of lsm-tree's strategy [`Leveled`]. That strategy picks a level itself, so this module gives
//! it artificial limits under which it picks the wanted one.

use std::{
    io,
    ops::RangeInclusive,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    thread::{self, JoinHandle},
};

use lsm_tree::compaction::Leveled;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::tree::{LEVELS, LevelStats, Tree};
use crate::StorageError;

const LAST_LEVEL: usize = LEVELS - 1;
/// The unit of all limits. Tests shrink it, so that a small tree reaches each kind of merge.
const MIB: u64 = if cfg!(test) { 1 << 9 } else { 1 << 20 };
/// The smallest size ratio between adjacent levels. A low ratio keeps the write amplification low.
const MIN_RATIO: u64 = 4;
/// The size ratio grows until the limit of level 1 is at most this, because each merge of level 0
/// rewrites the next level.
const MAX_BASE_LEVEL_BYTES: u64 = 256 * MIB;
/// Level 0 is merged at this number of flushes.
const L0_COMPACTION_TRIGGER: usize = 4;
/// Writes stall at this number of flushes in level 0.
const L0_STALL_TRIGGER: usize = 12;
/// The free space that a merge needs in a large tree, where it takes only some files of each level.
pub(super) const MAX_MERGE_BYTES: u64 = 2048 * MIB;
const MIN_FILE_BYTES: u64 = 64 * MIB;
/// Files grow with the tree, because lsm-tree needs cubic time in their number to choose some.
const FILES_PER_LEVEL: u64 = 512;
/// One thread is left for level 0 during a long merge.
const THREADS: usize = 2;

// A stalled writer would wait for ever if no merge of level 0 were due.
const _: () = assert!(L0_COMPACTION_TRIGGER <= L0_STALL_TRIGGER);

/// The background threads for compaction. Dropping this value stops them.
pub(super) struct Compactor {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    tree: Tree,
    plan: Mutex<Plan>,
    changed: Condvar,
}

/// The scheduling state that the compaction threads share.
#[derive(Clone, Copy, Default)]
struct Plan {
    /// The levels that a thread reads or writes.
    busy: [bool; LEVELS],
    /// The levels that must be emptied first. [`Leveled`] merges only files within the key range of
    /// the next level. A level whose range has shrunk can therefore block the level above it.
    draining: [bool; LEVELS],
}

/// A compaction of level `from` into level `to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Merge {
    from: usize,
    to: usize,
}

impl Compactor {
    pub(super) fn start(tree: Tree) -> io::Result<Self> {
        let shared = Arc::new(Shared { tree, plan: Mutex::default(), changed: Condvar::new() });
        let mut compactor = Self { shared, threads: Vec::new() };
        for _ in 0..THREADS {
            let shared = Arc::clone(&compactor.shared);
            let thread = thread::Builder::new().name("compaction".into());
            compactor.threads.push(thread.spawn(move || shared.run())?);
        }
        Ok(compactor)
    }

    /// Starts the merges that are due after a flush, and waits if they are far behind.
    pub(super) fn apply_backpressure(&self) {
        self.wait_while(|_, level_stats| level_stats.flushes >= L0_STALL_TRIGGER);
    }

    /// Waits until no merge is due.
    pub(super) fn settle(&self) {
        self.wait_while(|plan, level_stats| {
            plan.busy.contains(&true)
                || plan.next(level_stats, self.shared.tree.free_bytes()).is_some()
        });
    }

    fn wait_while(&self, is_behind: impl Fn(&Plan, LevelStats) -> bool) {
        let Shared { tree, plan, changed } = &*self.shared;
        let mut plan = plan.lock();
        changed.notify_all();
        changed.wait_while(&mut plan, |plan| {
            tree.faults.check().is_ok() && is_behind(plan, tree.level_stats())
        });
    }
}

impl Drop for Compactor {
    fn drop(&mut self) {
        self.shared.tree.stop();
        // Under the lock, no thread is between its check of the stop flag and its wait.
        let plan = self.shared.plan.lock();
        self.shared.changed.notify_all();
        drop(plan);
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

impl Shared {
    fn run(&self) {
        let (tree, mut plan) = (&self.tree, self.plan.lock());
        while !tree.is_stopped() && tree.faults.check().is_ok() {
            let level_stats = tree.level_stats();
            let Some(merge) = plan.next(level_stats, tree.free_bytes()) else {
                self.changed.wait(&mut plan);
                continue;
            };
            plan.busy[merge.levels(level_stats)].fill(true);
            match MutexGuard::unlocked(&mut plan, || {
                catch_unwind(AssertUnwindSafe(|| merge.run(tree, level_stats)))
            }) {
                Ok(Ok(is_blocked)) => plan.record_result(merge, is_blocked, tree.level_stats()),
                // `Tree::faults` has recorded the error, which ends this loop.
                Ok(Err(_)) => {}
                Err(_) => _ = tree.failed(io::Error::other("a compaction has panicked").into()),
            }
            plan.busy[merge.levels(level_stats)].fill(false);
            self.changed.notify_all();
        }
        self.changed.notify_all();
    }
}

impl LevelStats {
    /// The first level after 0 that has files. [`Leveled`] counts levels from there.
    fn base_level(&self) -> usize {
        (1..LAST_LEVEL).find(|level| self.bytes[*level] > 0).unwrap_or(LAST_LEVEL)
    }
}

impl Plan {
    /// The next merge: that of the level furthest above its limit, among those that are not busy. `free_bytes` is the
    /// free space on the disk.
    fn next(&self, level_stats: LevelStats, free_bytes: u64) -> Option<Merge> {
        let LevelStats { bytes, flushes, .. } = level_stats;
        let target_bytes = |level: usize, ratio| {
            (level..LAST_LEVEL).fold(bytes[LAST_LEVEL], |bytes, _| bytes / ratio)
        };
        let ratio =
            (MIN_RATIO..u64::MAX).find(|ratio| target_bytes(1, *ratio) <= MAX_BASE_LEVEL_BYTES)?;
        let limit =
            |level: usize| if self.draining[level] { 1 } else { target_bytes(level, ratio).max(1) };
        let first = level_stats.base_level();
        let opens_level = first > 1 && limit(first - 1).min(bytes[first] / 2) >= bytes[0];
        let l0_merge = Merge { from: 0, to: first - usize::from(opens_level) };
        let merges = (first..LAST_LEVEL).filter(|from| !self.draining[from + 1]);
        let l0_percent = (flushes * 100 / L0_COMPACTION_TRIGGER) as u64;
        let merges = merges.map(|from| {
            let mut percent = bytes[from] * 100 / limit(from);
            // Level 0 rewrites all of its target level, so a full one moves down first. Otherwise, steady
            // writes would let that level grow, and each merge of level 0 with it.
            if from == l0_merge.to && percent >= 100 {
                percent = percent.max(l0_percent + 1);
            }
            (percent, Merge { from, to: from + 1 })
        });
        // Postpone a merge that does not fit on the disk. Its failure would stop all writes,
        // including the pruning that frees space.
        let fits = |it: &Merge| (bytes[it.from] + bytes[it.to]).min(MAX_MERGE_BYTES) < free_bytes;
        merges
            .chain([(l0_percent, l0_merge)])
            .filter(|(percent, it)| {
                *percent >= 100 && !self.busy[it.levels(level_stats)].contains(&true)
            })
            .filter(|(_, it)| fits(it) || it.from == 0 && flushes >= L0_STALL_TRIGGER)
            .max()
            .map(|(_, merge)| merge)
    }

    fn record_result(&mut self, merge: Merge, is_blocked: bool, after: LevelStats) {
        self.draining[merge.to] |= is_blocked;
        self.draining.iter_mut().zip(after.bytes).for_each(|(it, bytes)| *it &= bytes > 0);
        assert!(!self.draining[LAST_LEVEL], "the last level has no next one");
    }
}

impl Merge {
    /// The levels that the merge may change. The base level shares its settings with level 0, so
    /// [`Leveled`] may merge level 0 instead.
    fn levels(self, level_stats: LevelStats) -> RangeInclusive<usize> {
        if self.from <= level_stats.base_level() {
            0..=self.to.max(level_stats.base_level())
        } else {
            self.from..=self.to
        }
    }

    /// Returns whether the level `to` has blocked the merge.
    fn run(self, tree: &Tree, before: LevelStats) -> Result<bool, StorageError> {
        tree.compact(&self.strategy(before))?;
        if tree.level_stats() != before {
            Ok(false)
        } else if self.to < before.base_level() {
            Self { to: before.base_level(), ..self }.run(tree, before)
        } else if self.to == LAST_LEVEL {
            tree.merge_all().map(|()| false).map_err(|error| tree.failed(error))
        } else {
            Ok(true)
        }
    }

    /// Settings that make [`Leveled`] run this merge. It merges the level that is furthest above its limit. The limit
    /// of level 0 is a number of files, that of the base level is this number times the size of a file, and ratios give
    /// the others.
    fn strategy(self, level_stats: LevelStats) -> Leveled {
        const UNLIMITED: u64 = 1 << 60;
        const TINY: u64 = 2;
        let (bytes, first) = (level_stats.bytes, level_stats.base_level());
        let default_file_bytes = (bytes[LAST_LEVEL] / FILES_PER_LEVEL).max(MIN_FILE_BYTES);
        let mut limits = [UNLIMITED; LEVELS];
        let (files, file_bytes) = if self.to < first {
            // `Leveled` starts a new base level if all others exceed their limits. Each level then
            // gets the limit of the next one.
            (first..LEVELS)
                .for_each(|level| limits[level - first + 1] = bytes[level] + bytes[level] / 64 + 1);
            (1, default_file_bytes.min(bytes[first] - bytes[first] / 8 - 1))
        } else if self.from == 0 {
            let files = u8::try_from(level_stats.flushed_files).unwrap_or(u8::MAX).max(1);
            (files, default_file_bytes.max(bytes[first] / u64::from(files) + 1))
        } else if self.from == first && first > 1 && level_stats.flushes > 0 {
            // `Leveled` would prefer level 0, which shares its settings with the base level. So we let all
            // levels exceed their limits, as above, and `from` gets the tiny limit of the next one. The other
            // limits are low, because `Leveled` does not count the files of a running merge.
            limits[1] = TINY;
            for level in (first + 2..LEVELS).filter(|level| bytes[*level] > 0) {
                limits[level - first] = bytes[level] / 8;
            }
            (1, default_file_bytes.min(bytes[first] - 1))
        } else if self.from == first {
            // The base level wins if its bytes would fill more files than level 0 has.
            let file_bytes = (bytes[first] - 1) / (level_stats.flushed_files as u64 + 1);
            (1, file_bytes.clamp(1, default_file_bytes))
        } else {
            limits[self.from - first] = TINY;
            (u8::MAX, default_file_bytes)
        };
        limits[0] = u64::from(files) * file_bytes;
        Leveled::default()
            .with_l0_threshold(files)
            .with_table_target_size(file_bytes)
            .with_level_ratio_policy(
                limits.windows(2).map(|it| it[1] as f32 / it[0] as f32).collect(),
            )
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use alloy_primitives::keccak256;

    use super::*;
    use crate::{
        store::{MAX_KEY, batch::Rows},
        tables::Table,
    };

    /// A tree, its expected entries, and the bytes that its merges have written.
    struct Workload {
        folder: tempfile::TempDir,
        tree: Tree,
        plan: Plan,
        expected: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
        count: u32,
        merges: Vec<u64>,
    }

    impl Workload {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            let tree = Tree::open(folder.path(), 0, Arc::default()).unwrap();
            Self {
                folder,
                tree,
                plan: Plan::default(),
                expected: BTreeMap::new(),
                count: 0,
                merges: Vec::new(),
            }
        }

        fn files(&self) -> BTreeSet<(u64, String)> {
            let size = |name: &str| self.folder.path().join(name).metadata().unwrap().len();
            self.tree.pin().unwrap().0.names().map(|name| (size(&name), name)).collect()
        }

        /// Returns the bytes of the flushed keys and values.
        fn flush(&mut self, entries: u32) -> u64 {
            let (mut rows, mut flushed) = (Rows::default(), 0);
            for index in self.count..self.count + entries {
                let key = keccak256(if index % 4 == 0 { index / 3 } else { index }.to_be_bytes());
                let words = (0..6).map(|word| keccak256((6 * index + word).to_le_bytes()));
                let value = (index % 8 != 0).then(|| words.flatten().collect::<Vec<_>>());
                flushed += 32 + value.as_ref().map_or(0, |it| it.len() as u64);
                rows[Table::Codes as usize].insert(key.0.into(), value.clone().map(Into::into));
                self.expected.insert(key.to_vec(), value);
            }
            self.count += entries;
            // Each flush of a database has its first and its last table.
            for table in [Table::Internal, Table::Segments] {
                rows[table as usize].insert("key".into(), Some("value".into()));
            }
            self.tree.flush(rows).unwrap();
            flushed
        }

        /// Runs the next merge. Returns `false` if none is due.
        fn merge(&mut self) -> bool {
            let Some(merge) = self.plan.next(self.tree.level_stats(), u64::MAX) else {
                return false;
            };
            let before = self.files();
            let is_blocked = merge.run(&self.tree, self.tree.level_stats()).unwrap();
            self.plan.record_result(merge, is_blocked, self.tree.level_stats());
            self.merges.push(self.files().difference(&before).map(|it| it.0).sum());
            true
        }

        /// Flushes and merges. Returns how many times the merges have written the flushed bytes.
        fn run(&mut self, flushes: u32, entries: u32) -> u64 {
            let mut flushed = 0;
            self.merges.clear();
            for _ in 0..flushes {
                flushed += self.flush(entries);
                while self.merge() {}
            }
            self.merges.iter().sum::<u64>() / flushed
        }

        fn assert_newest_values(self) {
            let found = self.tree.snapshot().range(Table::Codes, &[], MAX_KEY).map(Result::unwrap);
            let expected = self.expected.into_iter().filter_map(|(key, value)| Some((key, value?)));
            assert!(found.map(|(key, value)| (key.to_vec(), value.to_vec())).eq(expected));
        }
    }

    #[test]
    fn merges_stay_small_in_a_growing_tree_and_keep_the_newest_values() {
        let mut load = Workload::new();
        assert!(load.run(160, 60) < 12);
        assert!(*load.merges.iter().max().unwrap() < MAX_MERGE_BYTES / 2);
        // Rewriting the last level at every fourth flush would cost over a hundred times as much as the flushes.
        assert!(load.run(120, 10) < 20);
        assert!(load.run(12, 200) < 20);
        load.assert_newest_values();
    }

    #[test]
    fn most_bytes_reach_the_last_level_although_flushes_arrive_during_each_merge() {
        for flushes_per_merge in [2, L0_STALL_TRIGGER] {
            let mut load = Workload::new();
            for flush in 1..=160 {
                load.flush(30);
                if flush % flushes_per_merge == 0 {
                    load.merge();
                }
                while load.tree.level_stats().flushes >= L0_STALL_TRIGGER {
                    assert!(load.merge());
                }
            }
            let bytes = load.tree.level_stats().bytes;
            let upper: u64 = bytes[1..LAST_LEVEL].iter().sum();
            assert!(upper < bytes[LAST_LEVEL] / 2, "{flushes_per_merge}: {bytes:?}");
            load.assert_newest_values();
        }
    }

    #[test]
    fn each_base_level_moves_down_while_level_0_has_files() {
        for base in 1..LAST_LEVEL {
            let mut load = Workload::new();
            for (to, entries) in (base..LEVELS).rev().zip([640, 320, 160, 80, 40, 20]) {
                load.flush(entries);
                Merge { from: 0, to }.run(&load.tree, load.tree.level_stats()).unwrap();
            }
            (0..3).for_each(|_| _ = load.flush(10));
            let before = load.tree.level_stats();
            assert_eq!(before.base_level(), base);
            Merge { from: base, to: base + 1 }.run(&load.tree, before).unwrap();
            let after = load.tree.level_stats();
            let changed = (0..LEVELS).filter(|it| before.bytes[*it] != after.bytes[*it]);
            // The next level keeps its size if the merge only overwrites entries.
            assert!(changed.filter(|it| *it != base + 1).eq([base]), "{before:?} {after:?}");
            assert!(after.bytes[base] < before.bytes[base]);
            load.assert_newest_values();
        }
    }

    #[test]
    fn concurrent_merges_and_flushes_keep_the_newest_values() {
        let mut load = Workload::new();
        let compactor = Compactor::start(load.tree.clone()).unwrap();
        // Small flushes open the upper levels, and large ones overfill them.
        for entries in [80, 1, 40, 2, 80] {
            for _ in 0..40 {
                load.flush(entries);
                compactor.apply_backpressure();
            }
        }
        compactor.settle();
        load.tree.faults.check().unwrap();
        load.assert_newest_values();
    }

    #[test]
    fn a_flush_keeps_the_newest_value_of_each_key_and_old_snapshots_keep_theirs() {
        let folder = tempfile::tempdir().unwrap();
        let tree = Tree::open(folder.path(), 1 << 20, Arc::default()).unwrap();
        let (mut expected, mut snapshots) = (BTreeMap::new(), Vec::new());
        for step in 0..=24_u8 {
            let mut rows = Rows::default();
            for random in &keccak256([step])[..12] {
                let (table, key) =
                    ([Table::Accounts, Table::Codes][usize::from(random & 1)], random >> 4);
                let value = (random & 6 != 0).then_some(step);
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
            let (random, mut rows) = (keccak256([step]), Rows::default());
            let row = &mut rows[table as usize];
            let removed = match random[0] % 8 {
                0 => [versions.pop_first(), None],
                1 | 2 => [versions.pop_last(), versions.pop_last()],
                _ => [None; 2],
            };
            removed.into_iter().flatten().for_each(|(block, _)| row.insert([block].into(), None));
            let block = versions.keys().last().unwrap_or(&0) + 1 + random[1] % 3;
            versions.insert(block, step);
            row.insert([block].into(), Some([step].into()));
            tree.write(rows);
            if step % 2 == 0 {
                tree.flush(Rows::default()).unwrap();
            }
            if step % 30 == 0 {
                tree.merge_all().unwrap();
            } else if step % 6 == 0 {
                Merge { from: 0, to: 5 }.run(&tree, tree.level_stats()).unwrap();
            }
            let snapshot = tree.snapshot();
            for first in 0..block + 4 {
                if let Some(found) = snapshot.oldest(table, &[first], MAX_KEY).unwrap() {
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
            (3, [48, 0, 0, 0], None, None),
            (4, [64, 0, 0, 50], None, Some((0, 6))),
            (4, [1, 0, 0, 50], None, Some((0, 5))),
            (4, [64, 0, 0, 300], None, Some((0, 5))),
            (4, [64, 0, 200, 1200], None, Some((0, 4))),
            (4, [64, 0, 400, 1200], None, Some((5, 6))),
            (4, [64, 0, 400, 1200], Some(6), Some((0, 4))),
            // A full base level goes before level 0, unless it must wait for another merge.
            (8, [128, 0, 400, 1200], None, Some((5, 6))),
            (8, [128, 0, 400, 1200], Some(6), Some((0, 5))),
            // Terabytes need a higher ratio.
            (0, [0, 0, 600_000, 4_000_000], None, Some((5, 6))),
            // After the tree has shrunk, new entries must not pass older ones.
            (8, [64, 1, 1, 50], None, Some((0, 4))),
            (0, [0, 9, 1, 50], None, Some((4, 5))),
        ] {
            let bytes = [mib[0], 0, 0, 0, mib[1], mib[2], mib[3]].map(|it: u64| it * MIB);
            let plan =
                Plan { busy: std::array::from_fn(|level| Some(level) == busy), ..Plan::default() };
            let level_stats = LevelStats { bytes, flushes, flushed_files: flushes };
            assert_eq!(
                plan.next(level_stats, u64::MAX).map(|it| (it.from, it.to)),
                expected,
                "{flushes} {mib:?}"
            );
            assert_eq!(plan.next(level_stats, 0), None, "a full disk postpones the merge");
        }
    }
}
