//! The deposit addresses that an operator watches, and the payments that it was told about.
//!
//! Anybody can ask for an address, so the book has a limit. An address that has received a deposit
//! stays. Among the others, the book keeps those that users asked for last. All operators use the
//! same order for this, so they cannot hand an evicted address back and forth.

mod journal;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    hash::{BuildHasher as _, RandomState},
    io,
    ops::Bound,
    path::Path,
};

use bitcoin::{BlockHash, OutPoint, XOnlyPublicKey};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use warpline_peg::Terms;

use self::journal::Journal;

/// The most unused addresses, used addresses and payments, each counted separately.
const CAPACITY: usize = 1_000_000;
/// The number of bitcoin blocks for which a spent payment stays. A reorganisation can undo its sweep.
const SPENT_BLOCKS: u32 = 144;

/// What a user tells an operator about a peg-in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Notice {
    /// The terms of the address.
    pub terms: Terms,
    /// The payment, if it was made before the operator knew the address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paid: Option<OutPoint>,
}

/// A deposit address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    #[serde(flatten)]
    pub(crate) terms: Terms,
    /// The height of the next bitcoin block when a user first asked for the address.
    #[serde(default)]
    pub(crate) since: u32,
    /// The height of the next bitcoin block when a user last asked for it.
    #[serde(default)]
    pub(crate) asked: u32,
    /// Whether the address has received a deposit.
    #[serde(default)]
    pub(crate) is_used: bool,
}

/// The order of eviction, lowest first.
type Rank = (u32, [u8; 20], XOnlyPublicKey);

impl Entry {
    const fn rank(&self) -> Rank {
        (self.asked, self.terms.recipient, self.terms.owner)
    }
}

/// A line of the file. Release 420feae reads the first kind as a [`Notice`], and skips the second.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Line {
    Address {
        #[serde(rename = "terms")]
        entry: Entry,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        paid: Option<OutPoint>,
    },
    /// The blocks from this height on may contain deposits that the history has missed.
    Search {
        #[serde(deserialize_with = "Option::deserialize")]
        search_from: Option<u32>,
    },
}

/// The disk of a book in memory.
#[cfg(test)]
pub(crate) type Saved = Vec<Line>;

/// How far a reader has got in the changes of a book.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// Differs each time that the book is opened, because the disk may be a new or an old one.
    epoch: u64,
    /// The number of the last change that was read.
    change: u64,
}

/// The notices of users, in a file with one line for each.
///
/// If there are too many, new addresses replace the oldest ones that have never received a deposit.
/// Their owners can still tell an operator about a payment.
#[derive(Debug)]
pub struct AddressBook {
    book: Mutex<Book>,
    /// The bitcoin block at the last review of the payments. Also held while a search changes.
    pub(crate) reviewed: Mutex<Option<BlockHash>>,
}

#[derive(Debug)]
struct Book {
    capacity: usize,
    end: Position,
    /// The addresses, by the number of their last change.
    entries: BTreeMap<u64, Entry>,
    changes: HashMap<Terms, u64>,
    unused: BTreeSet<Rank>,
    payments: BTreeMap<OutPoint, Payment>,
    search_from: Option<u32>,
    journal: Journal<Line>,
}

#[derive(Debug)]
struct Payment {
    terms: Terms,
    /// The number of reviews in a row at which no sweep could take the output.
    misses: u32,
}

impl AddressBook {
    /// Opens the file at `path`, or creates it.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or has a newer format.
    pub fn open(path: &Path) -> io::Result<Self> {
        crate::version::check_lines(path, crate::version::ADDRESSES_VERSION)?;
        let (journal, lines) = Journal::open(path)?;
        Ok(Self::replay(journal, &lines, CAPACITY))
    }

    #[cfg(test)]
    pub(crate) fn in_memory(saved: Saved) -> Self {
        Self::replay(Journal::Memory(saved.clone()), &saved, CAPACITY)
    }

    #[cfg(test)]
    pub(crate) fn saved(&self) -> Saved {
        let Journal::Memory(lines) = &self.book.lock().journal else { panic!("not in memory") };
        lines.clone()
    }

    fn replay(journal: Journal<Line>, lines: &[Line], capacity: usize) -> Self {
        let end = Position { epoch: RandomState::new().hash_one(()), change: 0 };
        let (entries, changes, unused, payments, search_from) = Default::default();
        let mut book =
            Book { capacity, end, entries, changes, unused, payments, search_from, journal };
        lines.iter().for_each(|line| book.apply(line, &mut |_, _| {}));
        Self { book: Mutex::new(book), reviewed: Mutex::default() }
    }

    pub(crate) fn addresses(&self) -> Vec<Terms> {
        self.book.lock().entries.values().map(|it| it.terms).collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.book.lock().entries.len()
    }

    pub(crate) fn contains(&self, terms: &Terms) -> bool {
        self.book.lock().changes.contains_key(terms)
    }

    /// Up to `count` addresses that have changed after `position`, and the position after them.
    pub(crate) fn changes_after(&self, position: Position, count: usize) -> (Vec<Entry>, Position) {
        let book = self.book.lock();
        let start = if position.epoch == book.end.epoch { position.change } else { 0 };
        let found = book.entries.range((Bound::Excluded(start), Bound::Unbounded)).take(count);
        let change = found.clone().last().map_or(start, |(change, _)| *change);
        (found.map(|(_, it)| *it).collect(), Position { change, ..book.end })
    }

    /// The reported payments that wait for a sweep.
    pub(crate) fn paid(&self) -> Vec<(OutPoint, Terms)> {
        let book = self.book.lock();
        let waiting = book.payments.iter().filter(|(_, it)| it.misses == 0);
        waiting.map(|(outpoint, it)| (*outpoint, it.terms)).collect()
    }

    /// All reported payments, including those that were spent recently.
    pub(crate) fn reported(&self) -> Vec<(OutPoint, Terms)> {
        self.book.lock().payments.iter().map(|(outpoint, it)| (*outpoint, it.terms)).collect()
    }

    /// Notes that no sweep can take a payment now.
    pub(crate) fn remove_paid(&self, outpoint: &OutPoint) {
        let payments = &mut self.book.lock().payments;
        let Some(payment) = payments.get_mut(outpoint) else { return };
        payment.misses += 1;
        if payment.misses > SPENT_BLOCKS {
            payments.remove(outpoint);
        }
    }

    pub(crate) fn search_from(&self) -> Option<u32> {
        self.book.lock().search_from
    }

    /// Adds the lines that say something new, and waits until they are on disk. Calls `watch` with
    /// `true` for each new address, and with `false` for each evicted one.
    pub(crate) fn add(
        &self,
        lines: impl IntoIterator<Item = Line>,
        mut watch: impl FnMut(&Terms, bool),
    ) -> io::Result<()> {
        let book = &mut *self.book.lock();
        let lines: Vec<_> = lines.into_iter().filter(|line| book.is_new(line)).collect();
        if lines.is_empty() {
            return Ok(());
        }
        if book.journal.lines() > 2 * (book.entries.len() + book.payments.len()) + 100 {
            let current = book.lines();
            book.journal.replace(&current)?;
        }
        book.journal.append(&lines)?;
        lines.iter().for_each(|line| book.apply(line, &mut watch));
        Ok(())
    }
}

impl Book {
    /// The entry that results from `new`; `None` if the book stays the same.
    fn merged(&self, new: &Entry) -> Option<Entry> {
        let is_used = new.is_used && self.entries.len() - self.unused.len() < self.capacity;
        let Some(old) = self.changes.get(&new.terms).map(|change| self.entries[change]) else {
            let has_room = is_used
                || self.unused.len() < self.capacity
                || self.unused.first().is_some_and(|lowest| *lowest < new.rank());
            return has_room.then_some(Entry { is_used, ..*new });
        };
        let merged = Entry { asked: old.asked.max(new.asked), is_used, ..old };
        (!old.is_used && merged != old).then_some(merged)
    }

    fn takes_payment(&self, outpoint: &OutPoint) -> bool {
        self.payments.get(outpoint).map_or(self.payments.len() < self.capacity, |it| it.misses > 0)
    }

    fn is_new(&self, line: &Line) -> bool {
        match line {
            Line::Search { search_from } => *search_from != self.search_from,
            Line::Address { entry, paid } => {
                self.merged(entry).is_some() || paid.is_some_and(|it| self.takes_payment(&it))
            }
        }
    }

    fn apply(&mut self, line: &Line, watch: &mut impl FnMut(&Terms, bool)) {
        match *line {
            Line::Search { search_from } => self.search_from = search_from,
            Line::Address { entry, paid } => {
                if let Some(outpoint) = paid.filter(|it| self.takes_payment(it)) {
                    self.payments.insert(outpoint, Payment { terms: entry.terms, misses: 0 });
                }
                let is_used = entry.is_used || paid.is_some();
                if let Some(entry) = self.merged(&Entry { is_used, ..entry }) {
                    self.insert(entry, watch);
                }
            }
        }
    }

    fn insert(&mut self, entry: Entry, watch: &mut impl FnMut(&Terms, bool)) {
        if self.remove(&entry.terms).is_none() {
            watch(&entry.terms, true);
        }
        self.end.change += 1;
        self.entries.insert(self.end.change, entry);
        self.changes.insert(entry.terms, self.end.change);
        if !entry.is_used {
            self.unused.insert(entry.rank());
        }
        if self.unused.len() > self.capacity
            && let Some(&(_, recipient, owner)) = self.unused.first()
        {
            let terms = Terms { recipient, owner };
            self.remove(&terms);
            watch(&terms, false);
        }
    }

    fn remove(&mut self, terms: &Terms) -> Option<Entry> {
        let entry = self.entries.remove(&self.changes.remove(terms)?)?;
        self.unused.remove(&entry.rank());
        Some(entry)
    }

    /// The lines that give this book.
    fn lines(&self) -> Vec<Line> {
        let addresses = self.entries.values().map(|&entry| Line::Address { entry, paid: None });
        let payments = self.payments.iter().map(|(outpoint, it)| Line::Address {
            entry: Entry { terms: it.terms, since: 0, asked: 0, is_used: true },
            paid: Some(*outpoint),
        });
        addresses.chain(payments).chain([Line::Search { search_from: self.search_from }]).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const OWNER: &str = "79be667ef9dcbbac55a06295ce870b07029bfcdb2dce28d959f2815b16f81798";

    fn terms(user: u8) -> Terms {
        Terms { recipient: [user; 20], owner: OWNER.parse().unwrap() }
    }

    fn line(user: u8, asked: u32, paid: Option<OutPoint>) -> Line {
        let entry = Entry { terms: terms(user), since: asked, asked, is_used: false };
        Line::Address { entry, paid }
    }

    fn small(lines: &[Line]) -> AddressBook {
        AddressBook::replay(Journal::Memory(Vec::new()), lines, 3)
    }

    fn users(book: &AddressBook) -> BTreeSet<u8> {
        book.addresses().iter().map(|it| it.recipient[0]).collect()
    }

    /// Copies a page of two addresses, and returns its length.
    fn pull(to: &AddressBook, from: &AddressBook, position: &mut Position) -> usize {
        let (entries, next) = from.changes_after(*position, 2);
        *position = next;
        let lines = entries.iter().map(|&entry| Line::Address { entry, paid: None });
        to.add(lines, |_, _| {}).unwrap();
        entries.len()
    }

    #[test]
    fn a_flood_evicts_no_used_address_and_does_not_fill_the_disk() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("addresses.jsonl");
        let open = || {
            let (journal, lines) = Journal::open(&path).unwrap();
            AddressBook::replay(journal, &lines, 3)
        };
        let (book, mut watched) = (open(), BTreeSet::new());
        let mut lines =
            vec![line(0, 0, Some(OutPoint::null())), Line::Search { search_from: Some(7) }];
        lines.extend((1..=250).map(|user| line(user, user.into(), None)));
        for lines in lines.chunks(25) {
            let watch = |terms: &Terms, is_new| {
                let user = terms.recipient[0];
                assert!(if is_new { watched.insert(user) } else { watched.remove(&user) });
            };
            book.add(lines.iter().copied(), watch).unwrap();
        }
        assert_eq!(watched, [0, 248, 249, 250].into());
        assert!(fs::read_to_string(&path).unwrap().lines().count() < 150);
        let book = open();
        assert_eq!((users(&book), book.search_from()), (watched, Some(7)));
        assert_eq!(book.paid(), [(OutPoint::null(), terms(0))]);
    }

    #[test]
    fn full_books_agree_and_fall_silent() {
        let a = small(&[line(1, 1, None), line(3, 3, None), line(5, 5, None), line(1, 9, None)]);
        let b = small(&[line(2, 2, None), line(4, 4, None), line(6, 6, None)]);
        let (mut in_a, mut in_b) = Default::default();
        assert!((0..10).any(|_| pull(&a, &b, &mut in_b) + pull(&b, &a, &mut in_a) == 0));
        assert_eq!((users(&a), users(&b)), ([1, 5, 6].into(), [1, 5, 6].into()));
    }

    #[test]
    fn a_reader_starts_again_when_its_peer_has_another_disk() {
        let (reader, mut position) = (AddressBook::in_memory(Saved::new()), Position::default());
        pull(&reader, &small(&[line(1, 1, None)]), &mut position);
        pull(&reader, &small(&[line(2, 1, None)]), &mut position);
        assert_eq!(users(&AddressBook::in_memory(reader.saved())), [1, 2].into());
    }

    #[test]
    fn a_spent_payment_stays_for_a_day() {
        let payment = OutPoint::null();
        let book = small(&[line(1, 1, Some(payment))]);
        (0..SPENT_BLOCKS).for_each(|_| book.remove_paid(&payment));
        assert_eq!((book.paid().len(), book.reported().len()), (0, 1));
        book.add([line(1, 1, Some(payment))], |_, _| {}).unwrap();
        assert_eq!(book.paid().len(), 1);
        (0..=SPENT_BLOCKS).for_each(|_| book.remove_paid(&payment));
        assert_eq!(book.reported(), []);
    }

    #[test]
    fn the_lines_are_notices_and_survive_a_torn_write() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("addresses.jsonl");
        let old = serde_json::to_vec(&Notice { terms: terms(1), paid: None }).unwrap();
        fs::write(&path, [&old[..], b"\n{\"terms\xff"].concat()).unwrap();
        AddressBook::open(&path).unwrap().add([line(2, 5, None)], |_, _| {}).unwrap();
        assert_eq!(users(&AddressBook::open(&path).unwrap()), [1, 2].into());
        let text = String::from_utf8_lossy(&fs::read(&path).unwrap()).into_owned();
        let notice: Notice = serde_json::from_str(text.lines().last().unwrap()).unwrap();
        assert_eq!(notice.terms, terms(2));
    }
}
