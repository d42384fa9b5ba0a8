//! The books of a shop: which money has moved, for accountants and for a comparison with the wallets.
//!
//! They follow from the payments of the invoices, from the refunds and payments that the shop has
//! sent, and from the [`journal`]. They only read the ledger, and import no layer above it.

mod statement;

use std::collections::BTreeMap;

use alloy_primitives::Address;
use bitcoin::{
    hashes::{Hash as _, sha256},
    hex::FromHex as _,
};
use rust_decimal::Decimal;
use warpline_money::{
    Account, Booking, Currency, Msat, Payment, PaymentSource, Rate, Split, TransferState, balance,
};

use crate::{
    Purpose, Record, Remittance, Transfer,
    ledger::{Ledger, journal, payments::payment_id, record},
    store::StoreError,
};

const DAY_S: u64 = 24 * 3_600;

/// A booking with its document.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Entry {
    /// The money that has moved.
    pub(crate) booking: Booking,
    /// The identifier of the invoice or the transfer.
    pub(crate) document: String,
    /// The order number or another reference of the shop's software.
    pub(crate) order: Option<String>,
    /// What identifies the payment in its network.
    pub(crate) payment: String,
    /// The price of bitcoin, if the shop has looked it up for this document.
    pub(crate) rate: Option<Rate>,
    /// The part of the payment that the entry before this one contains.
    before: Msat,
}

impl Entry {
    /// The value at a rate. The values of all entries of a payment add up to the value of the payment.
    pub(crate) fn value(&self, rate: Rate) -> Decimal {
        rate.value(self.before.plus(self.booking.amount)) - rate.value(self.before)
    }
}

/// How to value bitcoin.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Valuation {
    /// The currency of the values.
    pub(crate) currency: Currency,
    /// The price of one bitcoin for entries whose price the shop does not know.
    pub(crate) per_bitcoin: Option<Decimal>,
}

impl Valuation {
    /// Finds the rate of each entry: its own, that of a customer's payment in the last day, or the
    /// chosen one. `books` must be complete. Otherwise, the values would depend on the period.
    pub(crate) fn rates(self, books: &[Entry]) -> impl Iterator<Item = (&Entry, Option<Rate>)> {
        let Self { currency, per_bitcoin } = self;
        let chosen = per_bitcoin.map(|per_bitcoin| Rate { currency, per_bitcoin });
        let mut last = None;
        books.iter().map(move |entry| {
            let Booking { at, from, .. } = entry.booking;
            let own = entry.rate.filter(|rate| rate.currency == currency);
            // Refunds have the old rate of their invoice.
            if matches!(from, Account::Customers | Account::Remittances) && own.is_some() {
                last = own.map(|rate| (at, rate));
            }
            let recent = last.filter(|(then, _)| at - then <= DAY_S).map(|(_, rate)| rate);
            (entry, own.or(recent).or(chosen))
        })
    }
}

/// The books of the bitcoin in a ledger.
pub(crate) struct Books<'a> {
    pub(crate) ledger: &'a Ledger,
    /// Where the money of Lightning payments is.
    pub(crate) own: Account,
}

impl Books<'_> {
    /// All bookings in order. Bitcoin payments without enough confirmations are missing.
    pub(crate) fn entries(&self) -> Result<Vec<Entry>, StoreError> {
        let (tip, own) = (self.ledger.height(), self.own);
        // Payments can come long after their invoice.
        let records = record::since(&self.ledger.store.read()?, 0)?;
        let invoices: BTreeMap<_, _> = records.iter().map(|record| (record.id, record)).collect();
        let refunded = |transfer: &Transfer| invoices.get(&transfer.invoice()?).copied();
        let journal =
            journal::lines(&self.ledger.store.read()?)?.into_iter().map(|(payment, line)| {
                let invoice = line.document.parse().ok().and_then(|id| invoices.get(&id).copied());
                Entry {
                    booking: line.booking(),
                    document: line.document,
                    order: invoice.and_then(Record::order_id),
                    payment,
                    rate: invoice.and_then(|invoice| invoice.rate),
                    before: Msat::ZERO,
                }
            });
        let mut entries: Vec<_> = records
            .iter()
            .flat_map(|record| {
                let payments = record.invoice.final_payments(tip);
                payments.flat_map(|payment| received(record, payment, own))
            })
            .chain(self.ledger.transfers()?.iter().flat_map(|it| sent(it, refunded(it), own)))
            .chain(journal)
            .filter(|entry| entry.booking.amount > Msat::ZERO)
            .collect();
        entries.sort_by_key(|entry| entry.booking.at);
        Ok(entries)
    }

    /// What the Lightning node, or the account on the chain, must have according to the books, in thousandths of
    /// a satoshi. It has less after a channel was closed, because the bitcoin network takes a fee.
    pub(crate) fn expected_in_lightning(&self) -> Result<i128, StoreError> {
        let books = self.entries()?;
        Ok(balance(self.own, books.iter().map(|entry| &entry.booking)))
    }
}

/// The account of the customer's money. That of a remittance is no income of the shop.
const fn customer(record: &Record) -> Account {
    match record.remittance {
        Some(_) => Account::Remittances,
        None => Account::Customers,
    }
}

fn received(record: &Record, payment: &Payment, own: Account) -> [Entry; 2] {
    let account = match payment.source {
        PaymentSource::Bitcoin(_) => Account::Wallet,
        PaymentSource::Lightning(_) => own,
        PaymentSource::Coins { .. } => Account::Coins,
        PaymentSource::Issued { .. } => Account::Issued,
    };
    let net = payment.amount.minus(payment.fee);
    let entry = |to, before, amount| Entry {
        booking: Booking { at: payment.received_at, from: customer(record), to, amount },
        document: record.id.to_string(),
        order: record.order_id(),
        payment: payment_id(&payment.source),
        rate: record.rate,
        before,
    };
    [entry(account, Msat::ZERO, net), entry(Account::Fees, net, payment.fee)]
}

/// The entries of a transfer. A refund has the order number and the rate of the invoice.
fn sent(transfer: &Transfer, invoice: Option<&Record>, own: Account) -> Vec<Entry> {
    let (destination, at, fee, preimage) = match &transfer.state {
        TransferState::Sent { to, at, fee, preimage } => (to, *at, *fee, preimage.as_ref()),
        TransferState::Returned { to, at, .. } => (to, *at, Msat::ZERO, None),
        _ => return Vec::new(),
    };
    let customer = invoice.map_or(Account::Customers, customer);
    let (from, to) = match transfer.purpose {
        Purpose::Refund { .. } if preimage.is_none() => match destination.parse::<Address>() {
            Ok(_) => (Account::Coins, customer),
            Err(_) => (Account::Wallet, customer),
        },
        // The shop owes the money to the partner that has paid.
        Purpose::Remittance { is_bank: true, .. } => (Account::Others, customer),
        Purpose::Refund { .. } | Purpose::Remittance { .. } => (own, customer),
        Purpose::Payment if destination.parse::<Address>().is_ok() => {
            (Account::Coins, Account::Others)
        }
        // The journal has each of its steps.
        Purpose::Withdrawal if transfer.is_peg_out() => return Vec::new(),
        Purpose::Payment => (own, Account::Others),
        Purpose::Withdrawal => (own, Account::Wallet),
    };
    let payment = match preimage {
        // A payment of coins has the hash of its transaction instead of a preimage.
        Some(hash) if destination.parse::<Address>().is_ok() => hash.clone(),
        Some(preimage) => {
            let hash = Vec::from_hex(preimage).map(|preimage| sha256::Hash::hash(&preimage));
            hash.map_or_else(|_| preimage.clone(), |hash| hash.to_string())
        }
        None => destination.clone(),
    };
    let amount = transfer.amount;
    let entry = |(from, to), before, amount| Entry {
        booking: Booking { at, from, to, amount },
        document: transfer.id.to_string(),
        order: invoice.and_then(Record::order_id),
        payment: payment.clone(),
        rate: invoice.and_then(|invoice| invoice.rate),
        before,
    };
    let mut entries =
        vec![entry((from, to), Msat::ZERO, amount), entry((from, Account::Fees), amount, fee)];
    let remittance = invoice.and_then(|invoice| invoice.remittance.as_ref());
    if let Some(Remittance { split, .. }) = remittance {
        entries.extend(earned(transfer, split).map(|(name, accounts, before, amount)| Entry {
            payment: name.to_owned(),
            ..entry(accounts, before, amount)
        }));
    }
    if let TransferState::Returned { returned_at, .. } = transfer.state {
        let back = entries.clone().into_iter().map(|mut entry| {
            let Booking { from, to, amount, .. } = entry.booking;
            entry.booking = Booking { at: returned_at, from: to, to: from, amount };
            entry
        });
        entries.extend(back);
    }
    entries
}

/// What the shop keeps from a customer's money that has left. It earns its part of a remittance when the
/// money has arrived. After a refund, it keeps or pays the difference to what the customer had paid.
fn earned(
    transfer: &Transfer,
    split: &Split,
) -> impl Iterator<Item = (&'static str, (Account, Account), Msat, Msat)> {
    let (income, loss) =
        ((Account::Customers, Account::Remittances), (Account::Remittances, Account::Customers));
    let amount = transfer.amount;
    let parts = match transfer.purpose {
        Purpose::Remittance { share, .. } => {
            // The receiver may have got only a part.
            let [sent, whole] = [amount, split.sent].map(|it| Decimal::from(it.get()));
            let spread = split.part(sent.checked_div(whole).unwrap_or_default()).spread;
            [
                ("spread", income, amount, spread),
                ("fee", income, amount.plus(spread), share.minus(amount).minus(spread)),
            ]
        }
        Purpose::Refund { share, .. } => [
            ("difference", income, amount, share.minus(amount)),
            ("difference", loss, share, amount.minus(share)),
        ],
        Purpose::Payment | Purpose::Withdrawal => [("", income, Msat::ZERO, Msat::ZERO); 2],
    };
    parts.into_iter()
}
