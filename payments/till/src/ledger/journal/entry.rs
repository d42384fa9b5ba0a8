//! What the journal stores.

use alloy_primitives::{Address, B256};
use jiff::civil::Date;
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use warpline_bank::Kind;
use warpline_money::{Account, Currency, Msat, Rate, Unit};

use super::sale::Sale;
use crate::{InvoiceId, Record, TransferId};

/// The *booking time* of an entry in Unix seconds, and its number from 1. The booking time decides its period.
pub(crate) type Key = (u64, u64);
/// A stablecoin's contract, and the merchant's account.
pub(crate) type TokenAccount = (Address, Address);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) key: Key,
    /// The *booking day*: that of the booking time, in the shop's time zone.
    #[serde(with = "day")]
    pub(crate) day: Date,
    pub(crate) role: Role,
    /// Whether its amounts count as negative.
    pub(crate) is_reversal: bool,
    /// Whether an earlier entry of its source was reversed, so that its payment does not identify it.
    pub(crate) is_correction: bool,
    /// The entry that this one reverses or amends.
    pub(crate) of: Option<Key>,
    pub(crate) movement: Movement,
}

/// Which part of its movement an entry books. The last two are *amendments*, which move no money.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Role {
    Movement,
    Valuation,
    Sale,
}

/// Money that has gone from one account to another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Movement {
    pub(crate) source: Source,
    /// When the money has moved, in Unix seconds.
    pub(crate) at: u64,
    pub(crate) from: Account,
    pub(crate) to: Account,
    pub(crate) amount: Amount,
    /// The identifier of the invoice or transfer, or a label such as `vouchers`.
    pub(crate) document: String,
    /// The identifier of the payment in its network, such as an outpoint or a payment hash.
    pub(crate) payment: String,
    pub(crate) invoice: Option<InvoiceId>,
    /// The order number of the invoice.
    pub(crate) order: Option<String>,
    /// The name of a pull payment.
    pub(crate) title: Option<String>,
    /// The price of bitcoin in the document's currency.
    pub(crate) rate: Option<Rate>,
    /// `None` if the shop counts in bitcoin, or if a migrated movement had no rate in its currency.
    pub(crate) valuation: Option<Valuation>,
    pub(crate) sale: Option<Sale>,
}

/// The record that causes a movement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Source {
    Invoice(InvoiceId),
    Transfer(TransferId),
    Line(B256, u64),
    /// With the block's number and the log's index.
    Token(TokenAccount, u64, u64),
}

/// What finds the movements that are not reversed. The hash of its JSON is stored.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Tag {
    Source(Source),
    /// Its payments, refunds and fees.
    Invoice(InvoiceId),
    /// The payments and refunds of one holder of a stablecoin.
    Payer(TokenAccount, Address),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Amount {
    Bitcoin {
        amount: Msat,
        /// The part of the payment in earlier movements. Rounding the running total keeps the sum of the values exact.
        before: Msat,
    },
    Token {
        #[serde(with = "rust_decimal::serde::str")]
        amount: Decimal,
        currency: Currency,
        account: TokenAccount,
        /// The payer or receiver; `None` for the balance that the shop has found at first.
        other: Option<Address>,
    },
}

/// The price of one bitcoin or token in the shop's currency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Valuation {
    pub(crate) currency: Currency,
    /// `None` if an amendment will bring it.
    pub(crate) rate: Option<Decimal>,
}

mod day {
    use jiff::civil::Date;
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub(super) fn serialize<S: Serializer>(day: &impl ToString, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&day.to_string())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Date, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}

impl From<Rate> for Valuation {
    fn from(rate: Rate) -> Self {
        Self { currency: rate.currency, rate: Some(rate.per_bitcoin) }
    }
}

impl Amount {
    pub(crate) const fn bitcoin(self) -> Option<Msat> {
        match self {
            Self::Bitcoin { amount, .. } => Some(amount),
            Self::Token { .. } => None,
        }
    }

    pub(super) const fn is_zero(self) -> bool {
        match self {
            Self::Bitcoin { amount, .. } => amount.get() == 0,
            Self::Token { amount, .. } => amount.is_zero(),
        }
    }

    /// The value in a currency, at the price of one bitcoin or token.
    pub(crate) fn value(self, currency: Currency, price: Decimal) -> Decimal {
        let rate = Rate { currency, per_bitcoin: price };
        match self {
            Self::Bitcoin { amount, before } => {
                rate.value(before.plus(amount)) - rate.value(before)
            }
            Self::Token { amount, currency: own, .. } if own == currency => amount,
            Self::Token { amount, .. } => {
                amount.saturating_mul(price).round_dp(Unit::Currency(currency).decimals())
            }
        }
    }
}

impl Movement {
    /// A movement with the order and the rate of `invoice`.
    pub(crate) fn new(
        source: Source,
        at: u64,
        [from, to]: [Account; 2],
        amount: Amount,
        [document, payment]: [String; 2],
        invoice: Option<&Record>,
    ) -> Self {
        Self {
            source,
            at,
            from,
            to,
            amount,
            document,
            payment,
            invoice: invoice.map(|it| it.id),
            order: invoice.and_then(Record::order_id),
            title: None,
            rate: amount.bitcoin().and(invoice).and_then(|it| it.rate),
            valuation: None,
            sale: None,
        }
    }

    pub(super) fn tags(&self) -> impl Iterator<Item = Tag> {
        let payer = match (self.amount, self.invoice) {
            (Amount::Token { account, other: Some(other), .. }, Some(_)) => {
                Some(Tag::Payer(account, other))
            }
            _ => None,
        };
        [Some(Tag::Source(self.source)), self.invoice.map(Tag::Invoice), payer]
            .into_iter()
            .flatten()
    }

    /// The stored price in a currency.
    pub(crate) fn price_in(&self, currency: Currency) -> Option<Valuation> {
        self.valuation
            .into_iter()
            .chain(self.rate.map(Valuation::from))
            .find(|it| it.currency == currency)
    }

    /// The tokens that the merchant gets, or a negative amount.
    pub(crate) fn token_change(&self) -> Decimal {
        match self.amount {
            Amount::Token { amount, .. } if self.to == Account::Issued => amount,
            Amount::Token { amount, .. } => -amount,
            Amount::Bitcoin { .. } => Decimal::ZERO,
        }
    }

    /// The credit and the debit in the bank statement for bitcoin. Money that moves between the shop's accounts has
    /// neither. The part of a customer's payment that an LSP keeps has both.
    pub(crate) const fn kinds(&self) -> [Option<Kind>; 2] {
        use Account::{Coins, Customers, Fees, Issued, Lightning, Others, Remittances, Wallet};
        let credit = match (self.from, self.to) {
            // `Others` pay only a surplus, or a partner's bank payout.
            (Others | Issued, _) | (_, Issued) | (Remittances, Others) => return [None, None],
            (Customers, _) => Some(Kind::Income),
            (Remittances, _) => Some(Kind::Entrusted),
            (Wallet | Lightning | Coins | Fees, _) => None,
        };
        let debit = match self.to {
            Customers => Some(Kind::Refund),
            Remittances => Some(Kind::SentOn),
            Others => Some(Kind::Payment),
            Fees => Some(Kind::Fee),
            Wallet | Lightning | Coins | Issued => None,
        };
        [credit, debit]
    }
}

impl Entry {
    pub(crate) fn signed(&self, amount: Decimal) -> Decimal {
        if self.is_reversal && !amount.is_zero() { -amount } else { amount }
    }

    /// What the entry adds to the balance of the statement for bitcoin, at a price.
    pub(crate) fn change(&self, currency: Currency, price: Decimal) -> Decimal {
        let [credit, debit] = self.movement.kinds().map(|it| i8::from(it.is_some()));
        self.signed(self.movement.amount.value(currency, price) * Decimal::from(credit - debit))
    }

    /// The payment in a statement. Importers skip a line whose document and payment they know.
    pub(crate) fn reference(&self) -> String {
        let (_, number) = self.of.filter(|_| self.role != Role::Movement).unwrap_or(self.key);
        match self.is_correction {
            true => format!("{} (entry {number})", self.movement.payment),
            false => self.movement.payment.clone(),
        }
    }
}
