//! The books of a shop: which money has moved, for accountants and for a comparison with the wallets.
//!
//! The entries are derived from the payments of invoices, from transfers (money that the shop has
//! sent), and from the [`journal`] of other movements, such as gas. This module only reads the
//! ledger, and imports no layer above it. "Coins" are the pegged bitcoin of a Warpline sidechain.

mod sale;
mod statement;

use std::ops::RangeInclusive;

use redb::ReadTransaction;
use rust_decimal::Decimal;
use warpline_money::{Currency, Msat, Rate, internal::Account};

pub(crate) use self::sale::Sale;
pub(crate) use crate::ledger::bookings::Entry;
use crate::{
    Record,
    ledger::{
        Ledger, TransferOptions, bookings,
        index::books::{Position, Source, View},
        journal, record, transfers,
    },
    store::StoreError,
};

/// How long the rate of a customer's payment serves as the fallback rate for later entries.
const DAY_S: u64 = 24 * 3_600;

/// How to value bitcoin.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Valuation {
    /// The currency of the values.
    pub(crate) currency: Currency,
    /// The price of one bitcoin for entries whose price the shop does not know.
    pub(crate) per_bitcoin: Option<Decimal>,
}

impl Valuation {
    /// The rate for an entry at the time `at` that has none in this currency. `last` has the time
    /// and rate of the latest customer payment, and applies if it is at most a day old. Otherwise
    /// `per_bitcoin` applies.
    fn fallback_rate(self, at: u64, last: Option<(u64, Rate)>) -> Option<Rate> {
        let Self { currency, per_bitcoin } = self;
        let recent = last.filter(|(then, _)| at - then <= DAY_S).map(|(_, rate)| rate);
        recent.or(per_bitcoin.map(|per_bitcoin| Rate { currency, per_bitcoin }))
    }
}

/// The books of the bitcoin in a ledger.
pub(crate) struct Books<'a> {
    pub(crate) ledger: &'a Ledger,
    /// The account that receives Lightning payments: the Lightning node, or the sidechain account
    /// if a hub (a swap provider) converts them to coins.
    pub(crate) lightning_account: Account,
}

impl Books<'_> {
    /// Visits the entries of a period in order. Bitcoin payments without enough confirmations are missing.
    ///
    /// An entry comes with its rate, which does not depend on the period, and with the invoice that it pays.
    pub(crate) fn each(
        &self,
        period: RangeInclusive<u64>,
        valuation: Option<Valuation>,
        visit: impl FnMut(Entry, Option<Rate>, Option<&Record>),
    ) -> Result<(), StoreError> {
        self.each_in(&self.view()?, period, valuation, visit)
    }

    /// What the accounts on the chain must have according to the books, in millisatoshis.
    pub(crate) fn expected_in_coins(&self) -> Result<i128, StoreError> {
        self.view()?.balance(Account::Coins, self.lightning_account)
    }

    /// What the Lightning node, or the account on the chain, must have according to the books, in
    /// millisatoshis. It has less after a channel was closed, because the bitcoin network takes a
    /// fee.
    pub(crate) fn expected_in_lightning(&self) -> Result<i128, StoreError> {
        self.view()?.balance(self.lightning_account, self.lightning_account)
    }

    fn view(&self) -> Result<View, StoreError> {
        let tip = self.ledger.height();
        View::new(self.ledger.store.read()?, tip)
    }

    fn each_in(
        &self,
        view: &View,
        period: RangeInclusive<u64>,
        valuation: Option<Valuation>,
        mut visit: impl FnMut(Entry, Option<Rate>, Option<&Record>),
    ) -> Result<(), StoreError> {
        let start = Position::first_at(*period.start());
        let last = valuation.map(|it| view.last_rate(it.currency, start));
        let mut last = last.transpose()?.flatten();
        for found in view.sources(period)? {
            let (at, source) = found?;
            let (entries, paid) = self.entries(&view.read, source, view.tip)?;
            for entry in entries {
                if entry.booking.at != at || entry.booking.amount == Msat::ZERO {
                    continue;
                }
                let mut rate = entry.rate;
                if let Some(valuation) = valuation {
                    let is_wanted = |rate: &Rate| rate.currency == valuation.currency;
                    last = entry.market_rate().filter(is_wanted).map(|rate| (at, rate)).or(last);
                    rate = rate.filter(is_wanted).or_else(|| valuation.fallback_rate(at, last));
                }
                visit(entry, rate, paid.as_ref());
            }
        }
        Ok(())
    }

    /// The entries derived from an invoice, a transfer or a journal line. For an invoice, it also
    /// returns the record.
    fn entries(
        &self,
        read: &ReadTransaction,
        source: Source,
        tip: u32,
    ) -> Result<(Vec<Entry>, Option<Record>), StoreError> {
        let invoice =
            |id: Option<_>| id.map_or(Ok(None), |id| record::skip_damaged(record::get(read, id)));
        let mut entries = Vec::new();
        match source {
            Source::Invoice { id, .. } => {
                let Some(record) = invoice(Some(id))? else { return Ok((entries, None)) };
                let payments = record.final_payments(tip);
                entries.extend(
                    payments
                        .flat_map(|it| bookings::received(&record, &it, self.lightning_account)),
                );
                return Ok((entries, Some(record)));
            }
            Source::Transfer { id, .. } => {
                if let Some(transfer) = transfers::get(read, id)? {
                    let invoice = invoice(transfer.invoice())?;
                    let pull = TransferOptions::read(read, id)?.pull;
                    entries =
                        bookings::sent(&transfer, invoice.as_ref(), &pull, self.lightning_account);
                }
            }
            Source::Journal(key) => {
                if let Some(line) = journal::get(read, key)? {
                    let invoice = invoice(line.document.parse().ok())?;
                    entries.push(bookings::from_journal(key, &line, invoice.as_ref()));
                }
            }
        }
        Ok((entries, None))
    }
}
