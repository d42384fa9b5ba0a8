//! Decides which levels of the LSM tree to merge, and runs these merges in the background.
//!
//! The limits follow from the size of the last level, as with RocksDB's dynamic levels. So most bytes are in that
//! level, and removed entries give their space back also if the tree shrinks. Level 0 goes into a level of about
//! its own size, so the small flushes of an idle chain never rewrite a large one.
//!
//! Each merge is one step of lsm-tree's strategy [`Leveled`], whose limits are set so that it takes the chosen level.

use std::{
    io,
    ops::RangeInclusive,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    thread::{self, JoinHandle},
};

use lsm_tree::compaction::Leveled;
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
/// Level 0 is merged at this number of flushes.
const FLUSHES: usize = 4;
/// A further flush waits for that merge.
const MAX_FLUSHES: usize = 12;
/// The free space that a merge needs in a large tree, where it takes only some files of each level.
pub(super) const MAX_MERGE_BYTES: u64 = 2048 * MIB;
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
    plan: Mutex<Plan>,
    changed: Condvar,
}

#[derive(Clone, Copy, Default)]
struct Plan {
    /// The levels that a thread reads or writes.
    busy: [bool; LEVELS],
    /// The levels that must become empty. [`Leveled`] merges only files within the keys of the next level, so one
    /// that has passed its first or last file on can block the level above it.
    draining: [bool; LEVELS],
}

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
    pub(super) fn keep_up(&self) {
        self.wait_while(|_, shape| shape.flushes >= MAX_FLUSHES);
    }

    /// Waits until no merge is due.
    pub(super) fn settle(&self) {
        self.wait_while(|plan, shape| {
            plan.busy.contains(&true) || plan.next(shape, self.shared.tree.free_bytes()).is_some()
        });
    }

    fn wait_while(&self, is_behind: impl Fn(&Plan, Shape) -> bool) {
        let Shared { tree, plan, changed } = &*self.shared;
        let mut plan = plan.lock();
        changed.notify_all();
        changed.wait_while(&mut plan, |plan| {
            tree.faults.check().is_ok() && is_behind(plan, tree.shape())
        });
    }
}

impl Drop for Compactor {
    fn drop(&mut self) {
        self.shared.tree.stop();
        self.wait_while(|_, _| false);
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

impl Shared {
    fn run(&self) {
        let (tree, mut plan) = (&self.tree, self.plan.lock());
        while !tree.is_stopped() && tree.faults.check().is_ok() {
            let shape = tree.shape();
            let Some(merge) = plan.next(shape, tree.free_bytes()) else {
                self.changed.wait(&mut plan);
                continue;
            };
            plan.busy[merge.levels(shape)].fill(true);
            match MutexGuard::unlocked(&mut plan, || {
                catch_unwind(AssertUnwindSafe(|| merge.run(tree, shape)))
            }) {
                Ok(Ok(is_blocked)) => plan.note(merge, is_blocked, tree.shape()),
                // The faults of the tree have the cause.
                Ok(Err(_)) => {}
                Err(_) => _ = tree.failed(io::Error::other("a compaction has panicked").into()),
            }
            plan.busy[merge.levels(shape)].fill(false);
            self.changed.notify_all();
        }
        self.changed.notify_all();
    }
}

impl Shape {
    /// The first level after 0 that has files. [`Leveled`] counts levels from there.
    fn first(&self) -> usize {
        (1..LAST).find(|level| self.bytes[*level] > 0).unwrap_or(LAST)
    }
}

impl Plan {
    /// The merge of the free level that is furthest above its limit. `free_bytes` is the space on the disk.
    fn next(&self, shape: Shape, free_bytes: u64) -> Option<Merge> {
        let Shape { bytes, flushes, .. } = shape;
        let share = |level: usize, ratio| (level..LAST).fold(bytes[LAST], |bytes, _| bytes / ratio);
        let ratio = (MIN_RATIO..u64::MAX).find(|ratio| share(1, *ratio) <= MAX_FIRST_BYTES)?;
        let limit =
            |level: usize| if self.draining[level] { 1 } else { share(level, ratio).max(1) };
        let first = shape.first();
        let opens_level = first > 1 && limit(first - 1).min(bytes[first] / 2) >= bytes[0];
        let of_flushes = Merge { from: 0, to: first - usize::from(opens_level) };
        let merges = (first..LAST).filter(|from| !self.draining[from + 1]);
        let merges =
            merges.map(|from| (bytes[from] * 100 / limit(from), Merge { from, to: from + 1 }));
        // On a full disk, a failed merge would also end the prune that makes room.
        let fits = |it: &Merge| (bytes[it.from] + bytes[it.to]).min(MAX_MERGE_BYTES) < free_bytes;
        merges
            .chain([((flushes * 100 / FLUSHES) as u64, of_flushes)])
            .filter(|(percent, it)| *percent >= 100 && !self.busy[it.levels(shape)].contains(&true))
            .filter(|(_, it)| fits(it) || it.from == 0 && flushes >= MAX_FLUSHES)
            .max()
            .map(|(_, merge)| merge)
    }

    fn note(&mut self, merge: Merge, is_blocked: bool, after: Shape) {
        self.draining[merge.to] |= is_blocked;
        self.draining.iter_mut().zip(after.bytes).for_each(|(it, bytes)| *it &= bytes > 0);
        assert!(!self.draining[LAST], "the last level has no next one");
    }
}

impl Merge {
    /// The levels that the merge may change. The first level shares its settings with level 0, which can win.
    fn levels(self, shape: Shape) -> RangeInclusive<usize> {
        if self.from <= shape.first() {
            0..=self.to.max(shape.first())
        } else {
            self.from..=self.to
        }
    }

    /// Returns whether the level `to` has blocked the merge.
    fn run(self, tree: &Tree, before: Shape) -> Result<bool, StorageError> {
        tree.compact(&self.strategy(before))?;
        if tree.shape() != before {
            Ok(false)
        } else if self.to < before.first() {
            Self { to: before.first(), ..self }.run(tree, before)
        } else if self.to == LAST {
            tree.merge_all().map(|()| false).map_err(|error| tree.failed(error))
        } else {
            Ok(true)
        }
    }

    /// [`Leveled`] merges the level that is furthest above its limit. The limit of level 0 is a number of files, that
    /// of the first level is this number times the size of a file, and ratios give the others.
    fn strategy(self, shape: Shape) -> Leveled {
        const UNLIMITED: u64 = 1 << 60;
        let (bytes, first) = (shape.bytes, shape.first());
        let usual = (bytes[LAST] / FILES_PER_LEVEL).max(MIN_FILE_BYTES);
        let mut limits = [UNLIMITED; LEVELS];
        let (files, file_bytes) = if self.to < first {
            // It opens a level if all others exceed their limits. Each of them then gets the limit of the next one.
            (first..LEVELS)
                .for_each(|level| limits[level - first + 1] = bytes[level] + bytes[level] / 64 + 1);
            (1, usual.min(bytes[first] - bytes[first] / 8 - 1))
        } else if self.from == 0 {
            let files = u8::try_from(shape.flushed_files).unwrap_or(u8::MAX).max(1);
            (files, usual.max(bytes[first] / u64::from(files) + 1))
        } else if self.from == first {
            (1, usual.min(bytes[first] - 1))
        } else {
            limits[self.from - first] = 2;
            (u8::MAX, usual)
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
        store::{LAST_KEY, batch::Rows},
        tables::Table,
    };

    /// A tree, its expected entries, and the bytes that its merges have written.
    struct Load {
        folder: tempfile::TempDir,
        tree: Tree,
        plan: Plan,
        expected: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
        count: u32,
        merges: Vec<u64>,
    }

    impl Load {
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

        /// Flushes and merges. Returns how many times the merges have written the flushed bytes.
        fn run(&mut self, flushes: u32, entries: u32) -> u64 {
            let mut flushed = 0;
            self.merges.clear();
            for _ in 0..flushes {
                let mut rows = Rows::default();
                for index in self.count..self.count + entries {
                    let key =
                        keccak256(if index % 4 == 0 { index / 3 } else { index }.to_be_bytes());
                    let words = (0..6).map(|word| keccak256((6 * index + word).to_le_bytes()));
                    let value = (index % 8 != 0).then(|| words.flatten().collect::<Vec<_>>());
                    flushed += 32 + value.as_ref().map_or(0, |it| it.len() as u64);
                    rows[Table::Codes as usize].insert(key.0.into(), value.clone().map(Into::into));
                    self.expected.insert(key.to_vec(), value);
                }
                self.count += entries;
                // Each flush of a database has its first and its last table.
                for table in [Table::Own, Table::Segments] {
                    rows[table as usize].insert("key".into(), Some("value".into()));
                }
                self.tree.flush(rows).unwrap();
                while let Some(merge) = self.plan.next(self.tree.shape(), u64::MAX) {
                    let before = self.files();
                    let is_blocked = merge.run(&self.tree, self.tree.shape()).unwrap();
                    self.plan.note(merge, is_blocked, self.tree.shape());
                    self.merges.push(self.files().difference(&before).map(|it| it.0).sum());
                }
            }
            self.merges.iter().sum::<u64>() / flushed
        }
    }

    #[test]
    fn merges_stay_small_in_a_growing_tree_and_keep_the_newest_values() {
        let mut load = Load::new();
        assert!(load.run(160, 60) < 12);
        assert!(*load.merges.iter().max().unwrap() < MAX_MERGE_BYTES / 2);
        // Rewriting the last level at every fourth flush would cost over a hundred times as much as the flushes.
        assert!(load.run(120, 10) < 20);
        assert!(load.run(12, 200) < 20);
        let found = load.tree.snapshot().range(Table::Codes, &[], LAST_KEY).map(Result::unwrap);
        let expected = load.expected.into_iter().filter_map(|(key, value)| Some((key, value?)));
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
            if step % 30 == 0 {
                tree.merge_all().unwrap();
            } else if step % 6 == 0 {
                Merge { from: 0, to: 5 }.run(&tree, tree.shape()).unwrap();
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
            (3, [48, 0, 0, 0], None, None),
            (4, [64, 0, 0, 50], None, Some((0, 6))),
            (4, [1, 0, 0, 50], None, Some((0, 5))),
            (4, [64, 0, 0, 300], None, Some((0, 5))),
            (4, [64, 0, 200, 1200], None, Some((0, 4))),
            (4, [64, 0, 400, 1200], None, Some((5, 6))),
            (4, [64, 0, 400, 1200], Some(6), Some((0, 4))),
            // Terabytes need a higher ratio.
            (0, [0, 0, 600_000, 4_000_000], None, Some((5, 6))),
            // After the tree has shrunk, new entries must not pass older ones.
            (8, [64, 1, 1, 50], None, Some((0, 4))),
            (0, [0, 9, 1, 50], None, Some((4, 5))),
        ] {
            let bytes = [mib[0], 0, 0, 0, mib[1], mib[2], mib[3]].map(|it: u64| it * MIB);
            let plan =
                Plan { busy: std::array::from_fn(|level| Some(level) == busy), ..Plan::default() };
            let shape = Shape { bytes, flushes, flushed_files: flushes };
            assert_eq!(
                plan.next(shape, u64::MAX).map(|it| (it.from, it.to)),
                expected,
                "{flushes} {mib:?}"
            );
            assert_eq!(plan.next(shape, 0), None, "a full disk postpones the merge");
        }
    }
}
