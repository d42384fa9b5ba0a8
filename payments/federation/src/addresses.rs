//! The addresses that users may pay, with their terms.

use std::{
    collections::{BTreeMap, HashSet, VecDeque},
    fs::{File, OpenOptions},
    io::{self, BufRead as _, BufReader, Write as _},
    path::Path,
};

use bitcoin::OutPoint;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use warpline_peg::Terms;

/// The most addresses that an operator watches. They need some hundred megabytes.
const MAX_ADDRESSES: usize = 1_000_000;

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

/// The notices of users, in a file with one line for each.
///
/// If there are too many, new addresses replace the oldest ones. Their owners can still tell an operator about a
/// payment.
#[derive(Debug)]
pub struct AddressBook(Mutex<Book>);

#[derive(Debug)]
struct Book {
    /// The terms of watched addresses, oldest first.
    order: VecDeque<Terms>,
    known: HashSet<Terms>,
    paid: BTreeMap<OutPoint, Terms>,
    file: File,
}

impl AddressBook {
    /// Opens the file at `path`, or creates it.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or has a newer format.
    pub fn open(path: &Path) -> io::Result<Self> {
        crate::version::check_version(path)?;
        let file = OpenOptions::new().read(true).append(true).create(true).open(path)?;
        let (order, known, paid) = Default::default();
        let mut book = Book { order, known, paid, file: file.try_clone()? };
        for line in BufReader::new(&file).lines() {
            // A killed process may have left an incomplete line. Its user got no answer.
            if let Ok(notice) = serde_json::from_str(&line?) {
                book.apply(&notice);
            }
        }
        // The next line must not continue such a line.
        book.file.write_all(b"\n")?;
        Ok(Self(Mutex::new(book)))
    }

    pub(crate) fn addresses(&self) -> Vec<Terms> {
        self.0.lock().order.iter().copied().collect()
    }

    /// The payments that users have reported.
    pub(crate) fn paid(&self) -> Vec<(OutPoint, Terms)> {
        self.0.lock().paid.iter().map(|(outpoint, terms)| (*outpoint, *terms)).collect()
    }

    pub(crate) fn remove_paid(&self, outpoint: &OutPoint) {
        self.0.lock().paid.remove(outpoint);
    }

    /// Adds a notice, and waits until it is on disk. Returns the terms of an address that is no longer watched.
    pub(crate) fn add(&self, notice: &Notice) -> io::Result<Option<Terms>> {
        let book = &mut *self.0.lock();
        let is_known = match notice.paid {
            Some(outpoint) => book.paid.contains_key(&outpoint),
            None => book.known.contains(&notice.terms),
        };
        if is_known {
            return Ok(None);
        }
        let mut line = serde_json::to_vec(notice)?;
        line.push(b'\n');
        book.file.write_all(&line)?;
        book.file.sync_data()?;
        Ok(book.apply(notice))
    }
}

impl Book {
    fn apply(&mut self, notice: &Notice) -> Option<Terms> {
        if let Some(outpoint) = notice.paid {
            self.paid.insert(outpoint, notice.terms);
            return None;
        }
        if self.known.insert(notice.terms) {
            self.order.push_back(notice.terms);
        }
        let oldest = self.order.pop_front_if(|_| self.known.len() > MAX_ADDRESSES)?;
        self.known.remove(&oldest);
        Some(oldest)
    }
}
