//! Counts a [booking](crate::read::Booking) once, although several files show it.
//!
//! Files of one kind give a booking the same reference. So two references in statements are two bookings.
//! Between kinds, references differ or are missing: a statement has the sum of an order, and a notification
//! has each payment. So the number of bookings with one amount on one day is the largest number that
//! any kind of file shows.

use std::collections::{BTreeMap, BTreeSet};

use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

/// The kind of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Source {
    /// `camt.053`.
    Statement,
    /// `camt.052`.
    Report,
    /// `camt.054`.
    Notification,
    /// The sum of an order whose reference is lost.
    Unknown,
}

/// A booking of a payment as one file shows it. Store it to recognise the booking in later files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sighting {
    pub(crate) source: Source,
    /// The file has only the sum of several payments.
    pub(crate) is_sum: bool,
    /// The account and the reference of the movement.
    pub(crate) reference: String,
    /// The reference comes from the bank.
    pub(crate) has_reference: bool,
    /// The day of the booking (`YYYY-MM-DD`), or nothing.
    pub(crate) day: String,
    /// The amount of the movement, with charges and in the currency of the account.
    pub(crate) booked: Decimal,
    /// The amount of the payment. It is negative if money has left the account.
    pub(crate) amount: Decimal,
}

/// Whether a [`Sighting`] is a new booking or a duplicate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DedupResult {
    /// The same kind of file has shown the booking before.
    Known,
    /// Another kind of file has shown the booking before.
    Confirmed,
    New,
}

/// The kind of a file, and whether it shows only a batch total.
type SourceKey = (Source, bool);

/// The bookings of one payment.
#[derive(Debug, Default)]
pub(crate) struct BookingCounter {
    /// The kind of file, the reference, the day and the booked amount of each sighting.
    seen: BTreeSet<(SourceKey, String, String, Decimal)>,
    amounts: BTreeMap<Decimal, Counts>,
}

/// The bookings with one amount.
#[derive(Debug, Default)]
struct Counts {
    /// The day with which each bank reference was first seen. Later sightings count for that day, because a
    /// notification can be dated the evening before the booking.
    days: BTreeMap<String, String>,
    by_day: BTreeMap<String, BTreeMap<SourceKey, usize>>,
    by_source: BTreeMap<SourceKey, usize>,
    /// The number of bookings with a day.
    dated: usize,
}

impl Counts {
    /// The number of distinct bookings. A sighting without a day can be any of the bookings that other kinds of files
    /// show.
    fn total(&self) -> usize {
        self.by_source.values().copied().fold(self.dated, usize::max)
    }
}

impl BookingCounter {
    pub(crate) fn add(&mut self, sighting: &Sighting) -> DedupResult {
        let Sighting { reference, day, .. } = sighting.clone();
        let source_key = (sighting.source, sighting.is_sum);
        if !self.seen.insert((source_key, reference.clone(), day.clone(), sighting.booked)) {
            return DedupResult::Known;
        }
        let counts = self.amounts.entry(sighting.amount).or_default();
        let before = counts.total();
        *counts.by_source.entry(source_key).or_default() += 1;
        if !day.is_empty() {
            let day = match sighting.has_reference {
                true => counts.days.entry(reference).or_insert(day).clone(),
                false => day,
            };
            let per_source = counts.by_day.entry(day).or_default();
            let most = per_source.values().copied().max().unwrap_or_default();
            let count = per_source.entry(source_key).or_default();
            *count += 1;
            counts.dated += usize::from(*count > most);
        }
        if counts.total() > before { DedupResult::New } else { DedupResult::Confirmed }
    }

    /// Whether a booking of this amount is known for a day, or for no day.
    pub(crate) fn has(&self, amount: Decimal, day: &str) -> bool {
        let fits = |it: &Counts| day.is_empty() || it.dated == 0 || it.by_day.contains_key(day);
        self.amounts.get(&amount).is_some_and(fits)
    }

    /// The day of the last booking, which is empty if none has a day; `None` without bookings.
    pub(crate) fn last_day(&self) -> Option<&str> {
        self.seen.iter().map(|(_, _, day, _)| day.as_str()).max()
    }
}
