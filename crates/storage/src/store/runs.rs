//! The order of the files in a tree.

use std::{collections::BTreeMap, sync::Arc};

use lsm_tree::{InternalValue, SeqNo, Slice, table::filter::standard_bloom};

use super::{
    manifest::{Manifest, RunEntry},
    merge::{Item, Source},
    sorted_file::{Folder, SortedFile, blocks_between},
};
use crate::tables::Table;

/// Tables that share their files, like a column family of RocksDB. A merge never rewrites the other family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Family {
    /// The tables whose entries are overwritten.
    State,
    /// The tables that grow with each block.
    History,
}

/// Sorted files whose keys do not overlap. A run has the changes of consecutive flushes, and so of a range of blocks.
#[derive(Clone)]
pub(super) struct Run {
    pub(super) files: Vec<Arc<SortedFile>>,
    /// Empty, unless the run is an input of an unfinished merge. Its lower keys then do not count. They have moved to
    /// the merge's output, which stands directly before the inputs.
    pub(super) start: Slice,
}

/// The runs of each [`Family`], the newest one first. Their files stay on the disk while this value exists.
#[derive(Clone, Default)]
pub(super) struct Runs(pub(super) [Vec<Arc<Run>>; 2]);

impl Family {
    pub(super) const ALL: [Self; 2] = [Self::State, Self::History];

    pub(super) const fn of(table: Table) -> Self {
        match table.ends_with_block() || matches!(table, Table::Numbers | Table::Transactions) {
            true => Self::History,
            false => Self::State,
        }
    }

    /// Whether the keys from `first` to `last` include a table of this family.
    pub(super) fn is_among(self, first: &[u8], last: &[u8]) -> bool {
        Table::ALL[first[0].into()..=last[0].into()].iter().any(|table| Self::of(*table) == self)
    }
}

impl Run {
    pub(super) fn new(files: Vec<Arc<SortedFile>>) -> Arc<Self> {
        assert!(
            files.is_sorted_by(|a, b| a.last_key() < b.first_key()),
            "the files of a run do not overlap"
        );
        Arc::new(Self { files, start: Slice::empty() })
    }

    pub(super) fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes()).sum()
    }

    /// The files that have `key` or a higher one.
    pub(super) fn files_from(&self, key: &[u8]) -> &[Arc<SortedFile>] {
        &self.files[self.files.partition_point(|file| **file.last_key() < *key)..]
    }

    /// The entries from `first` to `last`; `None` if no file can have one. The caller must keep the run meanwhile.
    pub(super) fn range(&self, first: &Slice, last: &Slice) -> Option<Source<'static>> {
        let blocks = blocks_between(first, last);
        let first = Some(first.max(&self.start)).filter(|first| *first <= last)?;
        let files = self.files_from(first).iter().take_while(|file| file.first_key() <= last);
        let mut tables = files.filter(|file| file.may_have(blocks)).map(|file| &file.table);
        // With an upper bound, lsm-tree would search the index and each page twice.
        let mut entries = tables.next()?.range(first.clone()..);
        let mut tables = Vec::from_iter(tables.cloned()).into_iter();
        let last = last.clone();
        Some(Box::new(std::iter::from_fn(move || -> Option<Item> {
            loop {
                match entries.next() {
                    Some(Ok(entry)) if *entry.key.user_key > *last => return None,
                    None => entries = tables.next()?.range(Slice::empty()..),
                    entry => return entry,
                }
            }
        })))
    }
}

impl Runs {
    /// Opens the files of a manifest. A file of schema 6 or older can belong to both families.
    pub(super) fn open(folder: &Folder, manifest: &Manifest) -> lsm_tree::Result<Self> {
        let mut opened = BTreeMap::new();
        for file in manifest.files() {
            opened.insert(file.id, folder.open(file)?);
        }
        let runs = |family: Family, entries: &[RunEntry]| {
            Vec::from_iter(entries.iter().map(|run| {
                let files = run.files.iter().map(|file| Arc::clone(&opened[&file.id]));
                let files = files.filter(|it| family.is_among(it.first_key(), it.last_key()));
                Arc::new(Run { files: files.collect(), start: Slice::from(&**run.start) })
            }))
        };
        Ok(Self([runs(Family::State, &manifest.state), runs(Family::History, &manifest.history)]))
    }

    pub(super) fn manifest(&self) -> Manifest {
        let entry = |run: &Arc<Run>| RunEntry {
            start: run.start.to_vec().into(),
            files: run.files.iter().map(|file| file.entry).collect(),
        };
        let [state, history] = self.0.each_ref().map(|runs| runs.iter().map(entry).collect());
        Manifest { state, history }
    }

    pub(super) fn of(&self, family: Family) -> &[Arc<Run>] {
        &self.0[family as usize]
    }

    /// All files by their numbers.
    pub(super) fn files(&self) -> BTreeMap<u64, &SortedFile> {
        let files = self.0.iter().flatten().flat_map(|run| &run.files);
        files.map(|file| (file.entry.id, &**file)).collect()
    }

    /// The newest entry with this key.
    pub(super) fn get(
        &self,
        family: Family,
        key: &[u8],
    ) -> lsm_tree::Result<Option<InternalValue>> {
        let hash = standard_bloom::Builder::get_hash(key);
        let blocks = blocks_between(key, key);
        let runs = self.of(family).iter().filter(|run| *run.start <= *key);
        runs.filter_map(|run| run.files_from(key).first())
            .filter(|file| **file.first_key() <= *key && file.may_have(blocks))
            .find_map(|file| file.table.get(key, SeqNo::MAX, hash).transpose())
            .transpose()
    }
}
