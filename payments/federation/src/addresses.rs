//! The address book: the deposit addresses that an operator watches, and the deposits that users
//! have reported.
//!
//! Anybody can register an address, so the book has a capacity. An address that has received a
//! deposit stays. Among the others, the least recently requested one is evicted. All operators use
//! the same order, so their sync cannot pass an evicted address back and forth.
//!
//! The book is an append-only journal with an index as its cache. An address derives from its
//! [terms](warpline_peg::Terms).

mod entry;
mod index;
mod journal;

use std::{
    collections::BTreeMap,
    fs,
    hash::{BuildHasher as _, RandomState},
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
};

use bitcoin::{BlockHash, OutPoint, Script};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use warpline_peg::{Peg, Terms};

pub(crate) use self::entry::{Entry, Line};
use self::{
    index::{Index, IndexResult, Tables},
    journal::Journal,
};

/// The most unused addresses, used addresses and payments, each counted separately.
const CAPACITY: u64 = 1_000_000;
/// The number of bitcoin blocks for which a spent payment stays. A reorganisation can undo its sweep.
const SPENT_BLOCKS: u32 = 144;

/// A user's registration of a deposit address, optionally with a payment to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Notice {
    /// The terms of the address.
    pub terms: Terms,
    /// The payment, if it was made before the operator knew the address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paid: Option<OutPoint>,
}

/// The journal of an in-memory book.
#[cfg(test)]
pub(crate) type JournalBytes = Vec<u8>;

/// A peer's cursor in the book's change feed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// A random id of the open index. It invalidates cursors, because a rebuilt or restored index
    /// has other change numbers.
    epoch: u64,
    /// The number of the last change that was read.
    change: u64,
}

/// The notices of users, in a file with one line for each. An index with the extension `redb` is beside it.
///
/// If there are too many, new addresses replace the oldest ones that have never received a deposit.
/// Their owners can still tell an operator about a payment.
#[derive(Debug)]
pub struct AddressBook {
    book: Mutex<Store>,
    /// The bitcoin tip at the last check of the reported payments. The lock also serializes updates
    /// of the rescan height.
    pub(crate) rescanned_at: Mutex<Option<BlockHash>>,
}

#[derive(Debug)]
struct Store {
    capacity: u64,
    journal: Journal,
    /// `None` for an index in memory.
    index_path: Option<PathBuf>,
    index: Option<Index>,
    epoch: u64,
}

impl AddressBook {
    /// Opens the file at `path`, or creates it.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or has a newer format.
    pub fn open(path: &Path) -> io::Result<Self> {
        Self::new(Journal::open(path)?, Some(path.with_added_extension("redb")), CAPACITY)
    }

    #[cfg(test)]
    pub(crate) fn in_memory(saved: JournalBytes) -> Self {
        Self::new(Journal::Memory(saved), None, CAPACITY).unwrap()
    }

    #[cfg(test)]
    pub(crate) fn saved(&self) -> JournalBytes {
        let Journal::Memory(bytes) = &self.book.lock().journal else { panic!("not in memory") };
        bytes.clone()
    }

    fn new(journal: Journal, index_path: Option<PathBuf>, capacity: u64) -> io::Result<Self> {
        let mut book = Store { capacity, journal, index_path, index: None, epoch: 0 };
        book.with_index(|_, _| Ok(()))?;
        Ok(Self { book: Mutex::new(book), rescanned_at: Mutex::default() })
    }

    /// Runs `operation` on the index, and returns the default after an error. [`find`](Self::find)
    /// reports the same error, and stops the operator.
    fn with_index_or_default<T: Default>(
        &self,
        operation: impl Fn(&mut Tables<'_>) -> IndexResult<T>,
    ) -> T {
        self.book.lock().with_index(|tables, _| operation(tables)).unwrap_or_default()
    }

    /// The terms of those `scripts` that are deposit addresses of one of the `pegs`.
    pub(crate) fn find<'s>(
        &self,
        pegs: &[Peg],
        scripts: &[&'s Script],
    ) -> io::Result<BTreeMap<&'s Script, Terms>> {
        self.book.lock().with_index(|tables, _| tables.find(pegs, scripts))
    }

    pub(crate) fn count(&self) -> usize {
        self.with_index_or_default(|it| Ok(it.counts()?.0.try_into()?))
    }

    pub(crate) fn contains(&self, terms: &Terms) -> bool {
        self.with_index_or_default(|it| Ok(it.get(terms)?.is_some()))
    }

    /// Up to `count` addresses that have changed after `position`, and the position after them.
    pub(crate) fn changes_after(&self, position: Position, count: usize) -> (Vec<Entry>, Position) {
        let epoch = self.book.lock().epoch;
        let start = if position.epoch == epoch { position.change } else { 0 };
        let found: Vec<_> = self.with_index_or_default(|it| it.after(start)?.take(count).collect());
        let change = found.last().map_or(start, |(change, _)| *change);
        (found.into_iter().map(|(_, it)| it).collect(), Position { epoch, change })
    }

    /// The reported payments that wait for a sweep.
    pub(crate) fn paid(&self) -> Vec<(OutPoint, Terms)> {
        self.with_index_or_default(|it| it.payments(0))
    }

    /// All reported payments, including those that were spent recently.
    pub(crate) fn reported(&self) -> Vec<(OutPoint, Terms)> {
        self.with_index_or_default(|it| it.payments(SPENT_BLOCKS))
    }

    /// Records that a payment is spent or otherwise unsweepable. Repeated calls remove it after
    /// [`SPENT_BLOCKS`].
    pub(crate) fn mark_unsweepable(&self, outpoint: &OutPoint) {
        self.with_index_or_default(|it| it.count_miss(outpoint, SPENT_BLOCKS));
    }

    /// The bitcoin height at which the pending rescan for deposits continues, if there is one.
    pub(crate) fn search_from(&self) -> Option<u32> {
        self.with_index_or_default(|it| Ok(it.summary.search_from))
    }

    /// Appends the lines that change the book, and fsyncs the journal.
    pub(crate) fn add(&self, lines: &[Line]) -> io::Result<()> {
        if lines.is_empty() {
            return Ok(());
        }
        let book = &mut *self.book.lock();
        let (new, needs_compaction) = book.with_index(|tables, _| {
            let new = lines
                .iter()
                .filter_map(|line| tables.is_new(line).map(|it| it.then_some(*line)).transpose());
            let (addresses, payments) = tables.counts()?;
            Ok((
                new.collect::<IndexResult<Vec<_>>>()?,
                tables.summary.mark.lines > 2 * (addresses + payments) + 100,
            ))
        })?;
        if new.is_empty() {
            return Ok(());
        }
        if needs_compaction {
            // Compaction rewrites the journal from the index. Rebuild the index first, so that a
            // flipped bit in it cannot reach the journal.
            book.drop_index();
            let current = book.with_index(|tables, _| tables.lines())?;
            book.journal.replace(&current)?;
            book.drop_index();
        }
        // Write the journal first. The index is only a cache, and a lost address would leave its
        // deposit unswept.
        book.journal.append(&new)?;
        book.with_index(catch_up)
    }
}

impl Store {
    /// Runs `work` on the index. After a failure, it builds the index again: first on the disk, and then in memory.
    fn with_index<T>(
        &mut self,
        work: impl Fn(&mut Tables<'_>, &Journal) -> IndexResult<T>,
    ) -> io::Result<T> {
        let mut was_rebuilt = false;
        loop {
            // redb panics on some damaged pages.
            let attempt = catch_unwind(AssertUnwindSafe(|| self.try_with_index(&work)));
            let error = match attempt.unwrap_or_else(|_| Err("a page is damaged".into())) {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            self.drop_index();
            if was_rebuilt {
                if self.index_path.is_none() {
                    return Err(io::Error::other(error));
                }
                self.index_path = None;
            }
            was_rebuilt = true;
            tracing::warn!(%error, "building the index of the deposit addresses again");
        }
    }

    fn try_with_index<T>(
        &mut self,
        work: impl Fn(&mut Tables<'_>, &Journal) -> IndexResult<T>,
    ) -> IndexResult<T> {
        let mut index = match self.index.take() {
            Some(index) => index,
            None => {
                let mut index = Index::open(self.index_path.as_deref(), self.capacity)?;
                index.transact(|tables| catch_up(tables, &self.journal))?;
                self.epoch = RandomState::new().hash_one(());
                index
            }
        };
        let result = index.transact(|tables| work(tables, &self.journal))?;
        self.index = Some(index);
        Ok(result)
    }

    fn drop_index(&mut self) {
        self.index = None;
        // If the removal fails, the next attempt falls back to an index in memory.
        if let Some(path) = &self.index_path {
            let _ = fs::remove_file(path);
        }
    }
}

/// Replays the journal's new lines into the index.
fn catch_up(tables: &mut Tables<'_>, journal: &Journal) -> IndexResult<()> {
    tables.summary.mark = journal.read(tables.summary.mark, |line| tables.apply(line))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use warpline_peg::Version;

    use super::*;

    const OWNER: &str = "79be667ef9dcbbac55a06295ce870b07029bfcdb2dce28d959f2815b16f81798";

    fn terms(user: u8) -> Terms {
        Terms { recipient: [user; 20], owner: OWNER.parse().unwrap() }
    }

    fn line(user: u8, asked: u32, paid: Option<OutPoint>) -> Line {
        let entry = Entry { terms: terms(user), since: asked, asked, is_used: false };
        Line::Address { entry, paid }
    }

    fn small_book(lines: &[Line]) -> AddressBook {
        let book = AddressBook::new(Journal::Memory(Vec::new()), None, 3).unwrap();
        book.add(lines).unwrap();
        book
    }

    fn users(book: &AddressBook) -> BTreeSet<u8> {
        book.changes_after(Position::default(), usize::MAX)
            .0
            .iter()
            .map(|it| it.terms.recipient[0])
            .collect()
    }

    fn watched(book: &AddressBook) -> BTreeSet<u8> {
        let peg = crate::Description::new(crate::description::tests::config(), Version::V2).peg();
        let scripts: Vec<_> =
            (0..=250).map(|user| peg.address(&terms(user)).script_pubkey()).collect();
        let scripts: Vec<_> = scripts.iter().map(|it| it.as_script()).collect();
        book.find(&[peg], &scripts).unwrap().values().map(|it| it.recipient[0]).collect()
    }

    /// Copies a page of two addresses, and returns its length.
    fn pull(to: &AddressBook, from: &AddressBook, position: &mut Position) -> usize {
        let (entries, next) = from.changes_after(*position, 2);
        *position = next;
        let lines = entries.iter().map(|&entry| Line::Address { entry, paid: None });
        to.add(&lines.collect::<Vec<_>>()).unwrap();
        entries.len()
    }

    #[test]
    fn a_flood_evicts_no_used_address_and_does_not_fill_the_disk() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("addresses.jsonl");
        let open = || {
            AddressBook::new(Journal::open(&path).unwrap(), Some(path.with_extension("redb")), 3)
                .unwrap()
        };
        let book = open();
        let mut lines =
            vec![line(0, 0, Some(OutPoint::null())), Line::Search { search_from: Some(7) }];
        lines.extend((1..=250).map(|user| line(user, user.into(), None)));
        for lines in lines.chunks(25) {
            book.add(lines).unwrap();
            assert_eq!(watched(&book), users(&book));
        }
        let watched = watched(&book);
        drop(book);
        assert_eq!(watched, [0, 248, 249, 250].into());
        assert!(fs::read_to_string(&path).unwrap().lines().count() < 150);
        let book = open();
        assert_eq!((users(&book), book.search_from()), (watched, Some(7)));
        assert_eq!(book.paid(), [(OutPoint::null(), terms(0))]);
    }

    #[test]
    fn the_index_follows_the_journal_whatever_happens_to_either() {
        let folder = tempfile::tempdir().unwrap();
        let [path, index] =
            ["addresses.jsonl", "addresses.jsonl.redb"].map(|it| folder.path().join(it));
        let add = |user| AddressBook::open(&path).unwrap().add(&[line(user, 1, None)]).unwrap();
        add(1);
        let (old_journal, old_index) = (fs::read(&path).unwrap(), fs::read(&index).unwrap());
        add(2);
        let zeroed = [&old_index[..4096], &vec![0; old_index.len() - 4096]].concat();
        for (file, bytes, users) in [
            (&index, old_index.clone(), &[1, 2][..]),
            (&index, old_index[..old_index.len() / 2].to_vec(), &[1, 2]),
            (&index, zeroed, &[1, 2]),
            (&path, old_journal, &[1]),
            (&path, small_book(&[line(3, 1, None), line(4, 1, None)]).saved(), &[3, 4]),
        ] {
            fs::write(file, bytes).unwrap();
            assert!(watched(&AddressBook::open(&path).unwrap()).iter().eq(users));
        }
    }

    #[test]
    fn full_books_agree_and_fall_silent() {
        let a =
            small_book(&[line(1, 1, None), line(3, 3, None), line(5, 5, None), line(1, 9, None)]);
        let b = small_book(&[line(2, 2, None), line(4, 4, None), line(6, 6, None)]);
        let (mut in_a, mut in_b) = Default::default();
        assert!((0..10).any(|_| pull(&a, &b, &mut in_b) + pull(&b, &a, &mut in_a) == 0));
        assert_eq!((users(&a), users(&b)), ([1, 5, 6].into(), [1, 5, 6].into()));
    }

    #[test]
    fn a_reader_starts_again_when_its_peer_has_another_disk() {
        let (reader, mut position) =
            (AddressBook::in_memory(JournalBytes::new()), Position::default());
        pull(&reader, &small_book(&[line(1, 1, None)]), &mut position);
        pull(&reader, &small_book(&[line(2, 1, None)]), &mut position);
        assert_eq!(users(&AddressBook::in_memory(reader.saved())), [1, 2].into());
    }

    #[test]
    fn a_spent_payment_stays_for_a_day() {
        let payment = OutPoint::null();
        let book = small_book(&[line(1, 1, Some(payment))]);
        (0..SPENT_BLOCKS).for_each(|_| book.mark_unsweepable(&payment));
        assert_eq!((book.paid().len(), book.reported().len()), (0, 1));
        book.add(&[line(1, 1, Some(payment))]).unwrap();
        assert_eq!(book.paid().len(), 1);
        (0..=SPENT_BLOCKS).for_each(|_| book.mark_unsweepable(&payment));
        assert_eq!(book.reported(), []);
    }

    #[test]
    fn old_and_new_lines_survive_a_torn_write() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("addresses.jsonl");
        let old = serde_json::to_vec(&Notice { terms: terms(1), paid: None }).unwrap();
        fs::write(&path, [&old[..], b"\n{\"terms\xff"].concat()).unwrap();
        AddressBook::open(&path).unwrap().add(&[line(2, 5, None)]).unwrap();
        assert_eq!(users(&AddressBook::open(&path).unwrap()), [1, 2].into());
    }
}
