//! Aggregates for the books: balances, sums and earlier rates. With them, a report need not read
//! the records outside its period.
//!
//! An entry is one double-entry booking. An entry without an exchange rate can fall back on the
//! rate of an earlier customer payment.
//!
//! The tables count each payment that is in a bitcoin block. Its confirmations change without a
//! transaction for its invoice, so a [`View`] takes out the payments that are not final yet.

use std::{collections::BTreeMap, ops::RangeInclusive};

use redb::{ReadOnlyTable, ReadTransaction, ReadableTable as _, TableDefinition, WriteTransaction};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use warpline_money::{
    Currency, Msat, Rate,
    internal::{Account, Payment, balance},
};

use super::search;
use crate::{
    InvoiceId, Record, Transfer, TransferId,
    ledger::{
        TransferOptions,
        bookings::{self, Entry},
        journal, record,
    },
    store::{self, StoreError},
};

/// A [`Source`], in the order that the books have within a second.
type SourceKey = (u8, [u8; 32], u64);
/// The code of the currency of an entry's rate, or zeros.
type CurrencyCode = [u8; 3];
/// An entry's [`CurrencyCode`] and [`Position`].
type EntryKey = (CurrencyCode, u64, SourceKey, u32);

const ROWS_NAME: &str = "index: bookings";
/// The [`Row`]s that each source has added to the other tables.
const ROWS: TableDefinition<'_, SourceKey, &[u8]> = TableDefinition::new(ROWS_NAME);
/// The sources by the Unix times of their entries.
const TIMES: TableDefinition<'_, (u64, SourceKey), ()> =
    TableDefinition::new("index: booking times");
/// The bitcoin price of each entry that provides a fallback rate.
const RATES: TableDefinition<'_, EntryKey, [u8; 16]> = TableDefinition::new("index: rates");
/// The entries that have lines in a bank statement.
const CHANGES: TableDefinition<'_, EntryKey, (i8, u64, u64)> =
    TableDefinition::new("index: changes");
/// The sums of [`CHANGES`] at their own rates, by currency, level, and `time >> level`.
const SUMS: TableDefinition<'_, (CurrencyCode, u8, u64), i128> =
    TableDefinition::new("index: sums");
/// The sums of [`Row::accounts`].
const BALANCES: TableDefinition<'_, (), [i128; 3]> = TableDefinition::new("index: balances");

/// The shifts that give time buckets of a second, four minutes, 18 hours and 194 days. A prefix sum
/// reads fewer than 256 buckets on each level.
const LEVELS: [u8; 4] = [0, 8, 16, 24];
/// The decimals of a sum. No currency has more.
const SCALE: u32 = 8;
/// A larger sum fits neither a `Decimal` nor a bank statement.
const MAX_SUM: i128 = 10_i128.pow(28);
/// The index books Lightning payments to this account. [`View::balance`] maps it to the configured
/// one.
const LIGHTNING_ACCOUNT: Account = Account::Lightning;

/// The record from which some entries follow.
#[derive(Clone, Copy)]
pub(crate) enum Source {
    Invoice { created_at: u64, id: InvoiceId },
    Transfer { created_at: u64, id: TransferId },
    Journal(journal::Key),
}

impl Source {
    fn of(record: &Record) -> Self {
        Self::Invoice { created_at: record.invoice.terms.created_at, id: record.id }
    }

    fn key(self) -> SourceKey {
        let pair = |time: u64, id: u128| {
            let mut bytes = [0; 32];
            bytes[..8].copy_from_slice(&time.to_be_bytes());
            bytes[16..].copy_from_slice(&id.to_be_bytes());
            bytes
        };
        match self {
            Self::Invoice { created_at, id } => (0, pair(created_at, id.0), 0),
            // The complement sorts the newest transfer first.
            Self::Transfer { created_at, id } => (1, pair(!created_at, !id.0), 0),
            Self::Journal((cause, number)) => (2, cause, number),
        }
    }

    fn read((kind, bytes, number): SourceKey) -> Self {
        // The inverse of `key`: bytes 0..8 are the time, and bytes 16..32 the identifier.
        let time = u64::from_be_bytes(std::array::from_fn(|it| bytes[it]));
        let id = u128::from_be_bytes(std::array::from_fn(|it| bytes[16 + it]));
        match kind {
            0 => Self::Invoice { created_at: time, id: InvoiceId(id) },
            1 => Self::Transfer { created_at: !time, id: TransferId(!id) },
            _ => Self::Journal((bytes, number)),
        }
    }
}

/// The place of an entry in the books.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    /// Unix seconds.
    pub(crate) at: u64,
    source: SourceKey,
    number: u32,
}

impl Position {
    /// The place before all entries of a second.
    pub(crate) const fn first_at(at: u64) -> Self {
        Self { at, source: (0, [0; 32], 0), number: 0 }
    }

    const fn key(self, code: CurrencyCode) -> EntryKey {
        (code, self.at, self.source, self.number)
    }

    const fn read((_, at, source, number): EntryKey) -> Self {
        Self { at, source, number }
    }
}

/// What an entry does to the balance of a bank statement: a sign, and [`Entry::before`] and the
/// amount in millisatoshis.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Change((i8, u64, u64));

impl Change {
    pub(crate) fn at(self, rate: Rate) -> Decimal {
        let (sign, before, amount) = self.0;
        bookings::value(rate, Msat::new(before), Msat::new(amount)) * Decimal::from(sign)
    }
}

/// What the index keeps of an entry.
#[derive(PartialEq, Serialize, Deserialize)]
struct Row {
    at: u64,
    /// The number of the entry in its source.
    number: u32,
    rate: Option<Rate>,
    /// Whether later entries can use `rate` as their fallback.
    lends_rate: bool,
    change: Option<Change>,
    /// The balance changes in millisatoshis of [`LIGHTNING_ACCOUNT`], the Lightning node and the
    /// sidechain accounts.
    accounts: [i128; 3],
}

impl Row {
    /// `None` for an entry without an amount.
    fn new(source: Source, number: u32, entry: &Entry) -> Option<Self> {
        let (booking, [credit, debit]) = (entry.booking, entry.kinds().map(|it| it.is_some()));
        let [lightning, coins] =
            [Account::Lightning, Account::Coins].map(|it| balance(it, [&booking]));
        let sign = i8::from(credit) - i8::from(debit);
        (booking.amount > Msat::ZERO).then(|| Self {
            at: booking.at,
            number,
            rate: entry.rate,
            lends_rate: entry.market_rate().is_some(),
            change: (credit || debit)
                .then(|| Change((sign, entry.before.get(), booking.amount.get()))),
            accounts: match source {
                Source::Journal(_) => [0, lightning, coins],
                Source::Invoice { .. } | Source::Transfer { .. } => [lightning, 0, coins],
            },
        })
    }

    fn code(&self) -> CurrencyCode {
        self.rate.map_or([0; 3], |rate| code(rate.currency))
    }

    /// The change at the entry's own rate, with [`SCALE`] decimals.
    fn sum(&self) -> i128 {
        let value = self.change.zip(self.rate).map_or(Decimal::ZERO, |(it, rate)| it.at(rate));
        value.mantissa() * 10_i128.pow(SCALE.saturating_sub(value.scale()))
    }
}

fn code(currency: Currency) -> CurrencyCode {
    *currency.code().as_bytes().first_chunk().unwrap_or(&[1; 3])
}

/// The rows of an invoice's payments that are final or in a block.
fn rows(record: &Record) -> impl Iterator<Item = (Payment, Row)> {
    let payments = record.final_payments(u32::MAX);
    let entries = payments
        .flat_map(|it| bookings::received(record, &it, LIGHTNING_ACCOUNT).map(|entry| (it, entry)));
    (0..).zip(entries).filter_map(|(number, (payment, entry))| {
        Some((payment, Row::new(Source::of(record), number, &entry)?))
    })
}

pub(super) fn invoice(transaction: &WriteTransaction, record: &Record) -> Result<(), StoreError> {
    let entries = record
        .final_payments(u32::MAX)
        .flat_map(|it| bookings::received(record, &it, LIGHTNING_ACCOUNT));
    crate::ledger::invariants::check_bookings(record, entries.map(|it| it.booking.amount).sum());
    let rows: Vec<_> = rows(record).map(|(_, row)| row).collect();
    replace(transaction, Source::of(record), &rows)
}

/// Indexes an outgoing transfer. Its rows also use data of its invoice or pull payment, such as the
/// rate. That data is immutable, so only a change of the transfer needs reindexing.
pub(crate) fn transfer(
    transaction: &WriteTransaction,
    transfer: &Transfer,
) -> Result<(), StoreError> {
    let source = Source::Transfer { created_at: transfer.created_at, id: transfer.id };
    let invoice = read_invoice(transaction, transfer.invoice())?;
    let pull = TransferOptions::of(transaction, transfer.id)?.pull;
    let entries = (0..).zip(bookings::sent(transfer, invoice.as_ref(), &pull, LIGHTNING_ACCOUNT));
    let rows: Vec<_> = entries.filter_map(|(number, it)| Row::new(source, number, &it)).collect();
    replace(transaction, source, &rows)
}

pub(crate) fn line(
    transaction: &WriteTransaction,
    key: journal::Key,
    line: &journal::Line,
) -> Result<(), StoreError> {
    let (source, invoice) =
        (Source::Journal(key), read_invoice(transaction, line.document.parse().ok())?);
    let row = Row::new(source, 0, &bookings::from_journal(key, line, invoice.as_ref()));
    replace(transaction, source, row.as_slice())
}

fn read_invoice(
    transaction: &WriteTransaction,
    id: Option<InvoiceId>,
) -> Result<Option<Record>, StoreError> {
    id.map_or(Ok(None), |id| record::skip_damaged(record::get_in(transaction, id)))
}

/// Takes the earlier rows of a source out of all tables, and puts the `new` ones in.
fn replace(transaction: &WriteTransaction, source: Source, new: &[Row]) -> Result<(), StoreError> {
    let (source, mut rows) = (source.key(), transaction.open_table(ROWS)?);
    let old: Vec<Row> = store::get(&rows, ROWS_NAME, source)?.unwrap_or_default();
    if old == new {
        return Ok(());
    }
    store::put(&mut rows, ROWS_NAME, source, &new)?;
    let (mut times, mut rates) = (transaction.open_table(TIMES)?, transaction.open_table(RATES)?);
    let (mut changes, mut sums) = (transaction.open_table(CHANGES)?, transaction.open_table(SUMS)?);
    let key = |row: &Row| (row.code(), row.at, source, row.number);
    for row in &old {
        times.remove((row.at, source))?;
        rates.remove(key(row))?;
        changes.remove(key(row))?;
    }
    for row in new {
        times.insert((row.at, source), ())?;
        if let Some(rate) = row.rate.filter(|_| row.lends_rate) {
            rates.insert(key(row), rate.per_bitcoin.serialize())?;
        }
        if let Some(Change(change)) = row.change {
            changes.insert(key(row), change)?;
        }
    }
    let mut balances = transaction.open_table(BALANCES)?;
    let mut accounts = balances.get(())?.map_or([0; 3], |it| it.value());
    for (sign, row) in old.iter().map(|it| (-1, it)).chain(new.iter().map(|it| (1, it))) {
        accounts = std::array::from_fn(|it| accounts[it] + sign * row.accounts[it]);
        let change = sign * row.sum();
        for level in LEVELS.into_iter().filter(|_| change != 0) {
            let key = (row.code(), level, row.at >> level);
            let sum = sums.get(key)?.map_or(0, |it| it.value());
            sums.insert(key, sum.wrapping_add(change))?;
        }
    }
    balances.insert((), accounts)?;
    Ok(())
}

pub(super) fn create_tables(transaction: &WriteTransaction) -> Result<(), StoreError> {
    transaction.open_table(TIMES)?;
    transaction.open_table(RATES)?;
    transaction.open_table(CHANGES)?;
    transaction.open_table(SUMS)?;
    transaction.open_table(BALANCES)?;
    Ok(())
}

/// The index at one moment.
pub(crate) struct View {
    pub(crate) read: ReadTransaction,
    /// The bitcoin tip height.
    pub(crate) tip: u32,
    rates: ReadOnlyTable<EntryKey, [u8; 16]>,
    /// The rows of payments that need more confirmations.
    pending: BTreeMap<Position, Row>,
}

impl View {
    pub(crate) fn new(read: ReadTransaction, tip: u32) -> Result<Self, StoreError> {
        let mut pending = BTreeMap::new();
        for id in search::confirming(&read, tip)? {
            let Some(record) = record::skip_damaged(record::get(&read, id))? else { continue };
            let source = Source::of(&record).key();
            for (payment, row) in rows(&record) {
                if record.final_payments(tip).all(|it| it.source != payment.source) {
                    pending.insert(Position { at: row.at, source, number: row.number }, row);
                }
            }
        }
        Ok(Self { rates: read.open_table(RATES)?, read, tip, pending })
    }

    /// The sources with entries in a period, in the order of the books. A source appears once for
    /// each distinct timestamp of its entries.
    pub(crate) fn sources(
        &self,
        period: RangeInclusive<u64>,
    ) -> Result<impl Iterator<Item = Result<(u64, Source), StoreError>>, StoreError> {
        let keys = (*period.start(), (0, [0; 32], 0))..=(*period.end(), (u8::MAX, [0; 32], 0));
        Ok(self.read.open_table(TIMES)?.range(keys)?.map(|entry| {
            let (at, source) = entry?.0.value();
            Ok((at, Source::read(source)))
        }))
    }

    /// The balance of `account` in millisatoshis. It must be `lightning_account` or
    /// `Account::Coins`.
    pub(crate) fn balance(
        &self,
        account: Account,
        lightning_account: Account,
    ) -> Result<i128, StoreError> {
        let all = self.read.open_table(BALANCES)?.get(())?.map_or([0; 3], |it| it.value());
        let part = |changes: [i128; 3]| {
            let changes =
                [lightning_account, Account::Lightning, Account::Coins].into_iter().zip(changes);
            changes.filter(|&(it, _)| it == account).map(|(_, change)| change).sum::<i128>()
        };
        Ok(part(all) - self.pending.values().map(|row| part(row.accounts)).sum::<i128>())
    }

    /// The time and the value of the last fallback rate in `currency` before `position`.
    pub(crate) fn last_rate(
        &self,
        currency: Currency,
        position: Position,
    ) -> Result<Option<(u64, Rate)>, StoreError> {
        let code = code(currency);
        for entry in self.rates.range(Position::first_at(0).key(code)..position.key(code))?.rev() {
            let (key, price) = entry?;
            let position = Position::read(key.value());
            if !self.pending.contains_key(&position) {
                let per_bitcoin = Decimal::deserialize(price.value());
                return Ok(Some((position.at, Rate { currency, per_bitcoin })));
            }
        }
        Ok(None)
    }

    /// The sum of the changes before a time that have their own rate in a currency.
    pub(crate) fn sum_before(&self, currency: Currency, time: u64) -> Result<Decimal, StoreError> {
        let (code, sums) = (code(currency), self.read.open_table(SUMS)?);
        let pending = self.pending.values().filter(|row| row.at < time && row.code() == code);
        let mut sum = pending.fold(0_i128, |sum, row| sum.wrapping_sub(row.sum()));
        let mut covered = 0;
        for level in LEVELS.into_iter().rev() {
            for entry in
                sums.range((code, level, covered >> level)..(code, level, time >> level))?
            {
                sum = sum.wrapping_add(entry?.1.value());
            }
            covered = time >> level << level;
        }
        Ok(Decimal::from_i128_with_scale(sum.clamp(-MAX_SUM, MAX_SUM), SCALE).normalize())
    }

    /// Visits the changes before `time` that have no rate in `currency`, in no particular order.
    pub(crate) fn each_other_before(
        &self,
        currency: Currency,
        time: u64,
        mut visit: impl FnMut(Position, Change) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let changes = self.read.open_table(CHANGES)?;
        let mut next = changes.first()?.map(|(key, _)| key.value().0);
        while let Some(other) = next {
            let [first, end, last] =
                [0, time, u64::MAX].map(|at| Position::first_at(at).key(other));
            if other != code(currency) {
                for entry in changes.range(first..end)? {
                    let (key, change) = entry?;
                    let position = Position::read(key.value());
                    if !self.pending.contains_key(&position) {
                        visit(position, Change(change.value()))?;
                    }
                }
            }
            let later = changes.range(last..)?.next().transpose()?;
            next = later.map(|(key, _)| key.value().0).filter(|&it| it > other);
        }
        Ok(())
    }
}
