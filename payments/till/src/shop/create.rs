//! Makes an invoice, with each payment method that the shop can offer now.
//!
//! `payout` is the merchant's [own wallet](crate::Payout). An invoice that is made from a quote has a
//! [remittance](crate::Remittance).

use std::time::Duration;

use redb::WriteTransaction;
use warpline_money::{Change, Invoice, Msat, Price, Rate, Status, Terms, Unit};

use super::{CreateError, MIN_OUTPUT, NewInvoice, Shop};
use crate::{
    CoinPayout, InvoiceId, IssuedMoney, Once, Payout, Quote, QuoteError, QuoteId, Receiver, Record,
    ledger::{
        KeyStatus, Now, expiries, idempotency, record, remittances, settings, top_up::ANY_AMOUNT,
        webhooks,
    },
    options::Method,
    receive::{coins, issued},
    store::StoreError,
};

/// The BIP 32 index of the first sidechain account for invoices. Account 0 is the shop's own.
const FIRST_ACCOUNT: u32 = 1;
/// How long a new invoice waits for the Lightning node. A later answer is added to it.
const LIGHTNING_TIMEOUT: Duration = Duration::from_millis(15);
/// How long the invoice keeps the rate of its quote, in seconds.
const QUOTE_INVOICE_VALID_S: u64 = 900;

impl Shop {
    /// The payment methods that the shop is set up for.
    pub(crate) fn methods(&self) -> Vec<Method> {
        let config = self.config();
        let own = [
            config.payout.as_ref().map(|_| Method::Bitcoin),
            self.has_lightning().then_some(Method::Lightning),
            config.coins.as_ref().map(|_| Method::Coins),
        ];
        let issued = config.issued.iter().map(|money| self.issued().method(money));
        own.into_iter().flatten().chain(issued).collect()
    }

    /// Makes an invoice. It does not wait for a Lightning node that hangs.
    ///
    /// # Errors
    /// Fails if the price cannot be converted or paid, or if the database fails.
    pub async fn create(&self, mut new: NewInvoice) -> Result<Record, CreateError> {
        let mut options = std::mem::take(&mut new.options);
        // A remittance is forwarded irreversibly, so the merchant's preferences must not lower its
        // confirmations.
        if new.quote.is_none() {
            self.preferences().complete(&mut options);
        }
        let config = self.config();
        let has_network = config.payout.is_some() && !new.is_public && self.sees_bitcoin().await;
        self.inner.issued_polls.wait_for_first().await;
        let Now { time, tip } = self.now();
        let (amount, rate) = match &new.quote {
            Some(quote) => {
                (quote.remittance.split.paid(), quote.rate.as_ref().map(|market| market.rate))
            }
            None if options.top_up.is_some() => (ANY_AMOUNT, self.in_bitcoin(new.price).await?.1),
            None if new.price.amount().is_zero() => (Msat::ZERO, None),
            None => self.amount(new.price).await?,
        };
        let valid_for_s = new.valid_for_s.unwrap_or_else(|| self.valid_for_s());
        let mut terms = options.choose(Terms::new(amount, time, valid_for_s));
        if new.quote.is_some() {
            // No tolerance: the shop forwards the full quoted amount.
            terms.max_shortfall = Msat::ZERO;
        }
        let mut record = Record::new(new.price, rate, Invoice::new(terms), tip);
        record.id = self.inner.invoice_ids.lock().next(time);
        (record.metadata, record.redirect_url) = (new.metadata, new.redirect_url);
        (record.description_hash, record.is_public) = (new.description_hash, new.is_public);
        record.remittance = new.quote.map(|quote| quote.remittance);
        record.options = options;
        if amount == Msat::ZERO {
            let free = self.store().write(move |it| insert(it, record, new.once, None, None));
            let free = free.await?.ok_or(CreateError::Reused)?;
            self.ledger().wake_dispatcher();
            return Ok(free);
        }
        let has_lightning = self.has_lightning() && record.takes_lightning();
        let is_cheaper = has_lightning && self.receives_by_lightning(amount);
        let min_bitcoin = if is_cheaper { config.min_bitcoin } else { MIN_OUTPUT };
        let is_enough = amount >= min_bitcoin || record.awaits_amount();
        let payout = config.payout.clone().filter(|_| is_enough && has_network);
        let takes = |it| !new.is_public && record.has_bitcoin_price() && record.options.allows(it);
        let payout = payout.filter(|_| takes(Method::Bitcoin));
        let coins = config.coins.clone().filter(|_| takes(Method::Coins));
        // A stablecoin payment counts as a fraction of the price, so an invoice without an amount
        // cannot take one.
        if !record.awaits_amount() {
            record.offers = self.issued().offers(&record).await?;
        }
        record.offers.retain(|it| record.options.allows(it.method()));
        let is_wallet_offline =
            self.lightning().is_some_and(|it| it.is_remote() && it.problem().is_some());
        if payout.is_none()
            && (!has_lightning || is_wallet_offline)
            && coins.is_none()
            && record.offers.is_empty()
        {
            return Err(if has_lightning {
                CreateError::NoNetwork
            } else {
                self.why_unpayable(&record)
            });
        }
        let is_remote = has_lightning && self.lightning().is_some_and(|it| it.is_remote());
        record.unseen_by =
            watchers(coins.is_some(), is_remote, record.offers.iter().map(|it| it.token));
        let pending = self.request_first(&mut record, new.once, LIGHTNING_TIMEOUT).await?;
        let created = self.store().write(move |it| insert(it, record, new.once, payout, coins));
        let record = created.await?.ok_or(CreateError::Reused)?;
        self.store_in_background(pending);
        self.ledger().wake_dispatcher();
        Ok(record)
    }

    /// The amount of an invoice, with the rate if its price is in a currency. There is no rate if
    /// only a stablecoin can pay the invoice.
    ///
    /// # Errors
    /// Fails if the price has no value in bitcoin, and the shop takes no issued money in its currency.
    async fn amount(&self, price: Price) -> Result<(Msat, Option<Rate>), CreateError> {
        let config = self.config();
        let is_own = |money: &IssuedMoney| price.unit() == Unit::Currency(money.currency);
        if !config.issued.iter().any(is_own) {
            return self.in_bitcoin(price).await;
        }
        let takes_bitcoin =
            config.payout.is_some() || config.coins.is_some() || self.has_lightning();
        if takes_bitcoin {
            match self.in_bitcoin(price).await {
                Err(CreateError::Rate(error)) => {
                    tracing::warn!(%error, "only issued money can pay the new invoice");
                }
                result => return result,
            }
        }
        Ok((issued::nominal_amount(price).ok_or(CreateError::TooLarge)?, None))
    }

    /// Why no payment method is available for an invoice.
    fn why_unpayable(&self, record: &Record) -> CreateError {
        let (polls, amount) = (&self.inner.issued_polls, record.invoice.terms.amount);
        let sees_issued = self.config().issued.iter().any(|money| polls.is_healthy(money));
        let no_rate = sees_issued.then(|| "it has no rate for this currency".to_owned());
        let no_network =
            polls.problem().or(no_rate).map_or(CreateError::NoNetwork, CreateError::Issued);
        if record.awaits_amount() {
            CreateError::NoNetwork
        } else if !record.has_bitcoin_price() {
            no_network
        } else if record.is_public {
            CreateError::NoLightning
        } else if amount < MIN_OUTPUT && record.options.allows(Method::Bitcoin) {
            CreateError::TooSmall(amount)
        } else {
            no_network
        }
    }

    /// Returns the invoice of a remittance whose quote was taken.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn remittance(&self, key: QuoteId) -> Result<Option<Record>, StoreError> {
        self.remittances().invoice(key)
    }

    /// Finds out what it costs to send money. The customer pays `price`. Without it, the receiver gets
    /// the amount that a Lightning invoice names.
    ///
    /// # Errors
    /// Fails if the receiver cannot be paid, or if there is no rate.
    pub async fn quote(&self, to: Receiver, price: Option<Price>) -> Result<Quote, QuoteError> {
        let config = self.config();
        self.remittances().quote(to, price, config.currency, &config.name).await
    }

    /// Returns an open quote; `None` if there is none, or if it was forgotten.
    pub fn open_quote(&self, key: QuoteId) -> Option<Quote> {
        self.inner.quotes.open.lock().get(&key).cloned()
    }

    /// Makes the invoice of a quote. It keeps the rate for 15 minutes.
    ///
    /// # Errors
    /// Fails if the quote has ended, if it was taken before, or if there can be no invoice.
    pub async fn take_quote(&self, key: QuoteId) -> Result<Record, QuoteError> {
        if self.remittance(key)?.is_some() {
            return Err(QuoteError::Used);
        }
        let quote = self.open_quote(key).ok_or(QuoteError::Late)?;
        if self.now().time > quote.expires_at {
            return Err(QuoteError::Late);
        }
        let valid_for_s = Some(QUOTE_INVOICE_VALID_S);
        let new = NewInvoice::new(quote.price);
        let new = NewInvoice { valid_for_s, quote: Some(quote), ..new };
        self.create(new).await.map_err(|error| match error {
            CreateError::Reused => QuoteError::Used,
            error => QuoteError::Create(error),
        })
    }
}

/// The names of the watchers that [must poll](expiries) before an invoice can expire.
pub(super) fn watchers(
    has_coins: bool,
    has_wallet: bool,
    tokens: impl Iterator<Item = alloy_primitives::Address>,
) -> Vec<String> {
    let own = [has_coins.then_some(expiries::COINS), has_wallet.then_some(expiries::WALLET)];
    own.into_iter().flatten().map(str::to_owned).chain(tokens.map(|it| it.to_string())).collect()
}

/// Writes a new invoice with an address of `payout` and an account of `coins`. Returns the first invoice of a
/// repeated request, and `None` if its key or its quote was used for another one.
fn insert(
    transaction: &WriteTransaction,
    mut record: Record,
    once: Option<Once>,
    payout: Option<Payout>,
    coins: Option<CoinPayout>,
) -> Result<Option<Record>, StoreError> {
    let terms = record.invoice.terms;
    if let Some(once) = once {
        match idempotency::remember(transaction, once, record.id.0, terms.created_at)? {
            KeyStatus::New => {}
            KeyStatus::Repeated(first) => return record::get_in(transaction, InvoiceId(first)),
            KeyStatus::Reused => return Ok(None),
        }
    }
    if let Some(remittance) = &record.remittance
        && !remittances::take(transaction, remittance.key, record.id)?
    {
        return Ok(None);
    }
    if let Some(payout) = payout {
        let address = payout.address(settings::next_address(transaction)?);
        record.address = Some(address.into_unchecked());
    }
    if let Some(coins) = coins {
        let index: u32 =
            settings::get(transaction, settings::NEXT_ACCOUNT)?.unwrap_or(FIRST_ACCOUNT);
        settings::set(transaction, settings::NEXT_ACCOUNT, &(index + 1))?;
        record.account = Some(coins.account(index));
        coins::watch_account(transaction, &record)?;
    }
    record::insert(transaction, &record)?;
    // A free invoice starts as settled, so no status change would trigger these webhooks.
    if terms.amount == Msat::ZERO {
        for status in [Status::Processing, Status::Settled] {
            webhooks::enqueue(transaction, &record, Some(&Change::Status(status)))?;
        }
    }
    Ok(Some(record))
}
