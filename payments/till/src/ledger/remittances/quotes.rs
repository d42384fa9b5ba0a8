//! Quotes: what a [remittance](crate::Remittance) costs, and what arrives.
//!
//! A `Split` divides the customer's payment into the forwarded amount, the fee and the spread.
//!
//! Quotes are only in memory. After a restart of the shop, customers ask for new ones.

use std::{collections::HashMap, sync::OnceLock};

use parking_lot::Mutex;
use warpline_bank::{BankTransfers, TransferError};
use warpline_money::{Currency, Msat, Price, Split, Unit};

use super::{BankPayout, Remittance, Remittances};
use crate::{
    CreateError, Later, MarketRate, Order, Problem, QuoteId, RatesError, destination::Destination,
    store::StoreError,
};

/// How long a quote is valid, in seconds.
const VALID_S: u64 = 60;
/// How long an old quote is remembered, in seconds.
const KEPT_S: u64 = 900;
/// The maximum number of quotes at the same time.
const MAX_QUOTES: usize = 10_000;

/// The maximum length of a destination in bytes. BOLT 12 offers are long.
const MAX_TEXT: usize = 4_096;

/// Resolves a receiver and checks that the wallet could pay it. It sends nothing, so public pages
/// may call it.
pub(crate) type Probe =
    Box<dyn Fn(String, Option<Msat>) -> Later<'static, Result<Order, Problem>> + Send + Sync>;

/// The open quotes of a shop.
#[derive(Default)]
pub(crate) struct Quotes {
    pub(crate) open: Mutex<HashMap<QuoteId, Quote>>,
    pub(crate) probe: OnceLock<Probe>,
}

/// What a remittance costs, and what arrives.
#[derive(Clone, Debug, PartialEq)]
pub struct Quote {
    /// What the customer pays.
    pub price: Price,
    /// The rate of the customer's currency, unless the customer pays in bitcoin.
    pub rate: Option<MarketRate>,
    /// The rate of the receiver's currency, if a bank account gets the money.
    pub receiver_rate: Option<MarketRate>,
    /// The parts of the payment that do not arrive.
    pub fees: Vec<Fee>,
    /// What the receiver gets.
    pub arrives: Price,
    /// The last second in which the customer can take the quote, in Unix time.
    pub expires_at: u64,
    /// What the shop does with the payment.
    pub remittance: Remittance,
}

/// The receiver of a remittance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Receiver {
    /// A Lightning invoice, an offer, an address such as `ana@example.org`, or an account on a chain.
    Wallet(String),
    /// A bank account.
    Bank(BankReceiver),
}

/// A bank account, as a customer describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BankReceiver {
    /// The currency that the receiver gets.
    pub currency: Currency,
    /// The receiver's name.
    pub name: String,
    /// The IBAN or another number of the account.
    pub account: String,
    /// The BIC of the receiver's bank.
    pub bic: Option<String>,
}

/// A part of the payment that does not arrive.
#[derive(Clone, Debug, PartialEq)]
pub struct Fee {
    /// A name that customers understand.
    pub name: String,
    /// The receiver of the fee.
    pub taker: String,
    /// The amount.
    pub amount: Price,
}

/// Why there is no quote, or why it cannot be taken.
#[derive(Debug, thiserror::Error)]
pub enum QuoteError {
    /// The shop sends no money on.
    #[error("this shop sends no money on: add [remittance] to its settings")]
    Off,
    /// There is no reliable price of bitcoin in a currency.
    #[error(transparent)]
    Rate(#[from] RatesError),
    /// The receiver cannot be paid.
    #[error(transparent)]
    Receiver(#[from] Problem),
    /// No partner pays in the receiver's currency.
    #[error("this shop sends no {} to bank accounts", .0.code())]
    NoPartner(Currency),
    /// Neither the customer nor the receiver has named an amount.
    #[error("say how much to send")]
    NoAmount,
    /// Nothing would arrive.
    #[error("this is too little: nothing would arrive")]
    TooLittle,
    /// The partner makes no payouts of this size.
    #[error("this shop sends at most {0} to a bank account at once")]
    Limit(Price),
    /// The amount exceeds all bitcoin.
    #[error("this is more than all bitcoin")]
    TooMuch,
    /// There are too many quotes.
    #[error("too many customers ask for quotes: try again in a minute")]
    Busy,
    /// The quote has ended.
    #[error("this quote was valid for {VALID_S} seconds, which are over: ask for a new one")]
    Late,
    /// The quote has an invoice already.
    #[error("this quote was used before: ask for a new one")]
    Used,
    /// There is no invoice for the quote.
    #[error(transparent)]
    Create(CreateError),
}

impl From<StoreError> for QuoteError {
    fn from(error: StoreError) -> Self {
        Self::Create(error.into())
    }
}

impl Remittances<'_> {
    /// Creates a quote. `name` is the shop's name on its fees, and `currency` applies if there is
    /// no `price`.
    pub(crate) async fn quote(
        &self,
        to: Receiver,
        price: Option<Price>,
        currency: Unit,
        name: &str,
    ) -> Result<Quote, QuoteError> {
        let config = self.config.ok_or(QuoteError::Off)?;
        let texts = match &to {
            Receiver::Wallet(to) => [to, ""],
            Receiver::Bank(to) => [to.account.as_str(), &to.name],
        };
        if texts.into_iter().any(|text| text.contains(char::is_control) || text.len() > MAX_TEXT) {
            return Err(Problem::UnreadableReceiver.into());
        }
        let rate = match price.map_or(currency, Price::unit) {
            Unit::Currency(currency) => {
                Some(self.rates.get(currency, self.ledger.now().time).await?)
            }
            _ => None,
        };
        let split = match price {
            Some(price) => {
                let paid = match &rate {
                    Some(market) => market.rate.to_bitcoin(price.amount()),
                    None => price.in_bitcoin(),
                };
                let split = config.margin.split(paid.ok_or(QuoteError::TooMuch)?);
                Some(split.ok_or(QuoteError::TooLittle)?)
            }
            None => None,
        };
        let (split, to, payout) = match to {
            Receiver::Wallet(to) => {
                let link = Destination::read(&to, true)?;
                let amount = link.amount(split.map(|split| split.sent))?;
                let (sent, to) = (self.probe(&link.to, amount).await?.amount, link.to);
                let split = split.or_else(|| config.margin.split_for(sent));
                (split.ok_or(QuoteError::TooMuch)?, to, None)
            }
            Receiver::Bank(to) => {
                let split = split.ok_or(QuoteError::NoAmount)?;
                let payout = self.payout(to, &split).await?;
                let to = payout.bank.to();
                (split, to, Some(payout))
            }
        };
        let mut fees = fees(name, &split, rate.as_ref());
        let (mut arrives, mut bank, mut receiver_rate) = (split.sent.into(), None, None);
        if let Some(payout) = payout {
            fees.extend(payout.fee);
            (arrives, receiver_rate) = (payout.bank.amount, Some(payout.rate));
            bank = Some(payout.bank);
        }
        let quote = Quote {
            price: price.unwrap_or_else(|| in_unit(split.paid(), rate.as_ref())),
            rate,
            receiver_rate,
            fees,
            arrives,
            expires_at: self.ledger.now().time + VALID_S,
            remittance: Remittance { key: QuoteId::random(), to, bank, split },
        };
        self.quotes.add(quote.clone(), self.ledger.now().time)?;
        Ok(quote)
    }

    /// Finds out what arrives at a bank account.
    async fn payout(&self, to: BankReceiver, split: &Split) -> Result<Payout, QuoteError> {
        let BankReceiver { currency, name, account, bic } = to;
        let partner = self.partners().iter().find(|it| it.currency == currency);
        let partner = partner.ok_or(QuoteError::NoPartner(currency))?;
        let (rate, unit) =
            (self.rates.get(currency, self.ledger.now().time).await?, Unit::Currency(currency));
        let amount = Price::new(rate.rate.buys(split.sent) - partner.fee, unit);
        let amount = amount.map_err(|_| QuoteError::TooLittle)?;
        if let Some(max) = partner.max.filter(|max| amount.amount() > max.amount()) {
            return Err(QuoteError::Limit(max));
        }
        let bank = BankPayout { name, account, bic, amount, partner: partner.name.clone() };
        // Validate the account before the customer pays.
        let checked = BankTransfers::new([bank.transfer("quote".to_owned())], currency);
        checked.map_err(|error| match error {
            TransferError::Account { problem, .. } => Problem::BankAccount(problem),
            error => Problem::Uncoded(error.to_string()),
        })?;
        let fee = Price::new(partner.fee, unit).ok().map(|amount| Fee {
            name: "Payout".to_owned(),
            taker: partner.name.clone(),
            amount,
        });
        Ok(Payout { bank, fee, rate })
    }

    async fn probe(&self, to: &str, amount: Option<Msat>) -> Result<Order, Problem> {
        let probe = self.quotes.probe.get().ok_or(Problem::NoNode)?;
        probe(to.to_owned(), amount).await
    }
}

impl Quotes {
    fn add(&self, quote: Quote, now: u64) -> Result<(), QuoteError> {
        let mut open = self.open.lock();
        if open.len() >= MAX_QUOTES {
            open.retain(|_, quote| quote.expires_at >= now);
        }
        if open.len() >= MAX_QUOTES {
            return Err(QuoteError::Busy);
        }
        open.insert(quote.remittance.key, quote);
        Ok(())
    }

    pub(crate) fn prune_expired(&self, now: u64) {
        self.open.lock().retain(|_, quote| quote.expires_at + KEPT_S >= now);
    }
}

/// A payout to a bank account, as a quote contains it.
struct Payout {
    bank: BankPayout,
    /// The partner's fee.
    fee: Option<Fee>,
    /// The rate of the receiver's currency.
    rate: MarketRate,
}

fn fees(taker: &str, split: &Split, rate: Option<&MarketRate>) -> Vec<Fee> {
    let parts = [("Fee", split.fee), ("Spread on the rate", split.spread)];
    let parts = parts.into_iter().filter(|(_, amount)| *amount > Msat::ZERO);
    let fee = |(name, amount): (&str, Msat)| Fee {
        name: name.to_owned(),
        taker: taker.to_owned(),
        amount: in_unit(amount, rate),
    };
    parts.map(fee).collect()
}

/// An amount in the rate's currency, or in satoshis if there is no rate or the value rounds to
/// zero.
fn in_unit(amount: Msat, rate: Option<&MarketRate>) -> Price {
    let price = rate.and_then(|market| {
        let unit = Unit::Currency(market.rate.currency);
        Price::new(market.rate.value(amount), unit).ok()
    });
    price.unwrap_or_else(|| amount.into())
}
