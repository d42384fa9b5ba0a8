//! Reads entries and totals.

use std::ops::{Bound, RangeInclusive};

use redb::{ReadOnlyTable, ReadTransaction, ReadableTable as _};
use rust_decimal::Decimal;
use warpline_money::{Account, Currency};

use super::{
    entry::{Entry, Key, Role, Tag},
    tables::{
        AMENDMENTS, BALANCES, BY_CURRENCIES, Book, ENTRIES, Entries, LEVELS, LIVE, NAME, RATES,
        STATE, SUMS, State, UNVALUED, code, hash,
    },
};
use crate::store::{self, Store, StoreError};

type OpenEntries = Entries<ReadOnlyTable<Key, &'static [u8]>, ReadOnlyTable<(u64, u64), u64>>;

/// The journal at one moment. Its periods are booking times in Unix seconds.
pub(crate) struct Journal {
    read: ReadTransaction,
    entries: OpenEntries,
    pub(crate) state: State,
}

impl Journal {
    pub(crate) fn read(store: &Store) -> Result<Self, StoreError> {
        let read = store.read()?;
        let entries = Entries(read.open_table(ENTRIES)?, read.open_table(AMENDMENTS)?);
        Ok(Self { state: State::read(&read.open_table(STATE)?)?, entries, read })
    }

    /// The entries of a period, as they were written.
    pub(crate) fn entries(
        &self,
        period: RangeInclusive<u64>,
    ) -> Result<impl Iterator<Item = Result<Entry, StoreError>>, StoreError> {
        let rows = self.entries.0.range((*period.start(), 0)..=(*period.end(), u64::MAX))?;
        Ok(rows.map(|row| store::decode(row?.1.value(), NAME)))
    }

    /// As [`entries`](Self::entries), but an amendment is part of its movement if the period has both. A sale of a
    /// later day stays apart, so that the taxes of a day are the same in each export.
    pub(crate) fn merged(
        &self,
        period: RangeInclusive<u64>,
    ) -> Result<impl Iterator<Item = Result<Entry, StoreError>>, StoreError> {
        let (since, until) = period.clone().into_inner();
        let merge = move |entry: Entry| {
            if entry.role == Role::Movement {
                let day = entry.day;
                let is_merged = |amendment: &Entry| {
                    amendment.key.0 <= until
                        && (amendment.role != Role::Sale || amendment.day == day)
                };
                return self.entries.amended_by(entry, is_merged).map(Some);
            }
            let Some(movement) = entry.of.filter(|key| key.0 >= since) else {
                return Ok(Some(entry));
            };
            let is_apart = entry.role == Role::Sale && self.entries.get(movement)?.day != entry.day;
            Ok(is_apart.then_some(entry))
        };
        Ok(self.entries(period)?.filter_map(move |entry| entry.and_then(merge).transpose()))
    }

    /// The movements that are not reversed, the oldest first.
    pub(crate) fn live(&self, tag: Tag) -> Result<Vec<Entry>, StoreError> {
        self.entries.live(&self.read.open_table(LIVE)?, tag)
    }

    /// The entries after `start` that wait for their valuation, the oldest first.
    pub(crate) fn unvalued(
        &self,
        start: Key,
    ) -> Result<impl Iterator<Item = Result<Entry, StoreError>>, StoreError> {
        let rows = self
            .read
            .open_table(UNVALUED)?
            .range_owned((Bound::Excluded(start), Bound::Unbounded))?;
        Ok(rows.map(|row| self.entries.get(row?.0.value())))
    }

    /// Whether an exported period, or a movement that [can be booked again](super::Writer::reopen), is after a Unix time.
    pub(crate) fn is_ahead_of(&self, now: u64) -> Result<bool, StoreError> {
        let live = self.read.open_table(LIVE)?;
        Ok(now < self.state.open_since || !self.entries.booked_after(&live, now, 1)?.is_empty())
    }

    pub(crate) fn is_unvalued(&self, key: Key) -> Result<bool, StoreError> {
        Ok(self.read.open_table(UNVALUED)?.get(key)?.is_some())
    }

    /// The millisatoshis in an account.
    pub(crate) fn balance(&self, account: Account) -> Result<i128, StoreError> {
        Ok(self.read.open_table(BALANCES)?.get(&*account.to_string())?.map_or(0, |it| it.value()))
    }

    /// The sum of the stored values before a time.
    pub(crate) fn sum_before(&self, book: Book, time: u64) -> Result<Decimal, StoreError> {
        let sums = self.read.open_table(SUMS)?;
        let book = hash(book);
        let mut sum = Decimal::ZERO;
        let mut covered = 0;
        for level in LEVELS.into_iter().rev() {
            for row in sums.range((book, level, covered >> level)..(book, level, time >> level))? {
                sum = sum.saturating_add(Decimal::deserialize(row?.1.value()));
            }
            covered = time >> level << level;
        }
        Ok(sum)
    }

    /// Visits the movements of the statement for bitcoin that [`sum_before`](Self::sum_before) cannot value.
    pub(crate) fn each_without_rate(
        &self,
        currency: Currency,
        time: u64,
        mut visit: impl FnMut(Entry) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let table = self.read.open_table(BY_CURRENCIES)?;
        let mut next = table.first()?.map(|row| row.0.value().0);
        while let Some(codes) = next {
            if !codes.contains(&code(currency)) {
                for row in table.range((codes, (0, 0))..(codes, (time, 0)))? {
                    visit(self.entries.get(row?.0.value().1)?)?;
                }
            }
            next = table
                .range((codes, (u64::MAX, u64::MAX))..)?
                .next()
                .transpose()?
                .map(|row| row.0.value().0);
        }
        for entry in self.unvalued((0, 0))? {
            let entry = entry?;
            if entry.key.0 < time
                && entry.movement.valuation.is_some_and(|it| it.currency == currency)
            {
                visit(entry)?;
            }
        }
        Ok(())
    }

    /// The price of bitcoin at the last payment of a customer, at most `max_age_s` before an entry.
    pub(crate) fn last_rate(
        &self,
        currency: Currency,
        key: Key,
        max_age_s: u64,
    ) -> Result<Option<Decimal>, StoreError> {
        let keys = (code(currency), (key.0.saturating_sub(max_age_s), 0))..(code(currency), key);
        let last = self.read.open_table(RATES)?.range_owned(keys)?.next_back().transpose()?;
        Ok(last.map(|row| Decimal::deserialize(row.1.value())))
    }
}
