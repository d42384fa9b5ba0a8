//! Opens the journal, supplies its rates, and closes its exported periods.

use std::collections::HashMap;

use redb::WriteTransaction;
use rust_decimal::Decimal;
use warpline_money::{Account, Currency, Rate, Unit};

use super::{Shop, TICK};
use crate::{
    Lightning,
    ledger::{
        journal::{self, Amount, Journal, State, Writer},
        record, transfers,
    },
    store::{StoreError, migrate},
};

/// The age in seconds at which the journal's rate is replaced.
const REFRESH_AFTER_S: u64 = 30;
/// The valuations in one transaction.
const BATCH: usize = 500;
/// The significant digits of a rate between two currencies.
const CROSS_RATE_DIGITS: u32 = 8;

impl Shop {
    pub(crate) fn journal(&self) -> Result<Journal, StoreError> {
        Journal::read(self.store())
    }

    /// The millisatoshis that the Lightning node must have, or with a hub, the accounts on the chain. The node has less
    /// after a channel was closed, because the bitcoin network takes a fee.
    pub(crate) fn expected_in_lightning(&self) -> Result<i128, StoreError> {
        let journal = self.journal()?;
        journal.balance(journal.state.lightning_account)
    }

    /// Tells the journal the shop's settings, and migrates earlier records.
    pub(super) async fn open_journal(&self) -> Result<(), StoreError> {
        let currency = match self.config().currency {
            Unit::Currency(currency) => Some(currency),
            Unit::Satoshi | Unit::Bitcoin => None,
        };
        let lightning_account = self.lightning().map_or(Account::Lightning, Lightning::account);
        let zone = self.preferences().zone();
        let open = self.ledger().write(move |transaction, now| {
            journal::create_tables(transaction)?;
            State::update(transaction, |state| {
                state.currency = currency;
                state.lightning_account = lightning_account;
                state.market = None;
                state.set_zone(&zone, now.time);
            })
        });
        open.await?;
        migrate::journal::fill(self.store(), &self.config().issued, self.now()).await
    }

    /// Lets the journal value the next movements at `rate`, if that is in the shop's currency.
    pub(super) fn note_rate(&self, rate: Rate) {
        let now = self.now().time;
        if self.config().currency != Unit::Currency(rate.currency) {
            return;
        }
        let mut noted = self.inner.noted_rate.lock();
        if noted.is_none_or(|(at, old)| old != rate || at.abs_diff(now) >= REFRESH_AFTER_S) {
            *noted = Some((now, rate));
            // The write precedes all later ones. If it fails, an amendment values their movements.
            drop(
                self.store()
                    .write(move |it| State::update(it, |state| state.market = Some((now, rate)))),
            );
        }
    }

    /// Keeps a recent rate while money can move, and values the entries that have found none.
    pub(super) async fn keep_valuing(&self) {
        loop {
            if let Err(error) = self.refresh_rate().await {
                tracing::error!(%error, "the books get no rate");
            }
            let is_done = self
                .value_entries()
                .await
                .inspect_err(|error| tracing::error!(%error, "cannot value the books"));
            tokio::time::sleep(if matches!(is_done, Ok(true)) { TICK } else { 10 * TICK }).await;
        }
    }

    async fn refresh_rate(&self) -> Result<(), StoreError> {
        let noted = *self.inner.noted_rate.lock();
        let can_move = |read| {
            Ok::<_, StoreError>(
                record::awaits_money(&read)? || !transfers::active(&read)?.is_empty(),
            )
        };
        if let Unit::Currency(currency) = self.config().currency
            && noted.is_none_or(|(at, _)| at.abs_diff(self.now().time) >= REFRESH_AFTER_S)
            && can_move(self.store().read()?)?
        {
            self.price_of_bitcoin(currency).await;
        }
        Ok(())
    }

    /// Unlike [`market_rate`](Self::market_rate), it reports no outage, because no sale waits for it.
    async fn price_of_bitcoin(&self, currency: Currency) -> Option<Decimal> {
        let rate = self.inner.rates.get(currency, self.now().time).await.ok()?.rate;
        self.note_rate(rate);
        Some(rate.per_bitcoin)
    }

    /// The price of one bitcoin, or of one unit of `token`.
    async fn price_of(&self, token: Option<Currency>, currency: Currency) -> Option<Decimal> {
        let price = self.price_of_bitcoin(currency).await?;
        let Some(token) = token else { return Some(price) };
        Some(
            price
                .checked_div(self.price_of_bitcoin(token).await?)?
                .round_sf(CROSS_RATE_DIGITS)?
                .normalize(),
        )
    }

    /// Values the waiting entries at the present rates. Returns whether all have got one.
    pub(crate) async fn value_entries(&self) -> Result<bool, StoreError> {
        let mut prices = HashMap::new();
        let mut start = (0, 0);
        loop {
            let batch =
                self.journal()?.unvalued(start)?.take(BATCH).collect::<Result<Vec<_>, _>>()?;
            let Some(last) = batch.last() else { return Ok(prices.values().all(Option::is_some)) };
            start = last.key;
            let mut valued = Vec::new();
            for entry in batch {
                let Some(currency) = entry.movement.valuation.map(|it| it.currency) else {
                    continue;
                };
                let token = match entry.movement.amount {
                    Amount::Token { currency, .. } => Some(currency),
                    Amount::Bitcoin { .. } => None,
                };
                let price = match prices.get(&(token, currency)) {
                    Some(known) => *known,
                    None => self.price_of(token, currency).await,
                };
                prices.insert((token, currency), price);
                valued.extend(price.map(|price| (entry, price)));
            }
            if !valued.is_empty() {
                let value = move |journal: &Writer<'_>| {
                    valued.iter().try_for_each(|(entry, price)| journal.value(entry, *price))
                };
                self.ledger().write(|it, now| Writer::at(it, now.time, value)).await?;
            }
        }
    }

    /// Keeps new entries out of the time up to `until`, in Unix seconds, if that has passed.
    pub(crate) async fn close_books(&self, until: u64) -> Result<(), StoreError> {
        if !(self.journal()?.state.open_since..self.now().time).contains(&until) {
            return Ok(());
        }
        let close = move |it: &WriteTransaction| {
            State::update(it, |state| state.open_since = state.open_since.max(until + 1))
        };
        self.store().write(close).await
    }
}
