//! Derives double-entry bookings from incoming payments, outgoing transfers, and journal lines
//! (other movements, such as gas).
//!
//! A remittance is a customer's money that the shop forwards, over Lightning or through a partner
//! that pays bank accounts. The account `Coins` holds sidechain bitcoin, and `Issued` holds
//! stablecoins.
//!
//! `lightning_account` receives Lightning payments. The books omit entries with a zero amount.

use alloy_primitives::{Address, B256};
use bitcoin::{
    hashes::{Hash as _, sha256},
    hex::FromHex as _,
};
use rust_decimal::Decimal;
use warpline_bank::Kind;
use warpline_money::{
    Msat, Rate, Split, TransferState,
    internal::{Account, Booking, Payment, PaymentSource},
};

use super::{
    journal,
    payments::payment_id,
    transfers::{is_on_chain, pulls::PullTerms},
};
use crate::{Record, Remittance, Transfer, TransferKind};

/// A booking with its document.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Entry {
    /// The money that has moved.
    pub(crate) booking: Booking,
    /// The identifier of the invoice or the transfer.
    pub(crate) document: String,
    /// The order number or another reference of the API client.
    pub(crate) order: Option<String>,
    /// The identifier of the payment in its network, such as an outpoint or a payment hash.
    pub(crate) payment: String,
    /// The price of bitcoin, if the shop has looked it up for this document.
    pub(crate) rate: Option<Rate>,
    /// The part of the same payment that earlier entries cover. Rounding the running total keeps
    /// the sum of the values exact.
    pub(crate) before: Msat,
}

impl Entry {
    /// The value at a rate. The values of all entries of a payment add up to the value of the payment.
    pub(crate) fn value(&self, rate: Rate) -> Decimal {
        value(rate, self.before, self.booking.amount)
    }

    /// The entry's lines in a bank statement. Money that moves between the shop's accounts has
    /// none. A booking between others has two, which add up to zero: for example, an LSP keeps a
    /// part of what the customer has paid.
    pub(crate) const fn kinds(&self) -> [Option<Kind>; 2] {
        match [self.booking.from, self.booking.to] {
            // Neither money from third parties nor a partner's bank payout or its return gets a
            // line.
            [Account::Others, _] | [Account::Remittances, Account::Others] => [None, None],
            [from, to] => [credit(from), debit(to)],
        }
    }

    /// The rate that later entries can use as a fallback. A refund provides none, because it has
    /// the old rate of its invoice.
    pub(crate) fn market_rate(&self) -> Option<Rate> {
        self.rate.filter(|_| credit(self.booking.from).is_some())
    }
}

/// The value of an `amount` that follows the part `before` in its payment.
pub(crate) fn value(rate: Rate, before: Msat, amount: Msat) -> Decimal {
    rate.value(before.plus(amount)) - rate.value(before)
}

/// The kind of statement line for money from this account; `None` if it is no inflow.
const fn credit(from: Account) -> Option<Kind> {
    match from {
        Account::Customers => Some(Kind::Income),
        Account::Remittances => Some(Kind::Entrusted),
        _ => None,
    }
}

/// The kind of statement line for money to this account; `None` if it is no outflow.
const fn debit(to: Account) -> Option<Kind> {
    match to {
        Account::Customers => Some(Kind::Refund),
        Account::Remittances => Some(Kind::SentOn),
        Account::Others => Some(Kind::Payment),
        Account::Fees => Some(Kind::Fee),
        Account::Wallet | Account::Lightning | Account::Coins | Account::Issued => None,
    }
}

/// The account that an invoice's payments come from. Remittances have their own, because they are
/// no income of the shop.
const fn customer(record: &Record) -> Account {
    match record.remittance {
        Some(_) => Account::Remittances,
        None => Account::Customers,
    }
}

/// The entry of a journal's line with this `key`. Gas has the order number and the rate of its invoice.
pub(crate) fn from_journal(
    key: journal::Key,
    line: &journal::Line,
    invoice: Option<&Record>,
) -> Entry {
    Entry {
        booking: line.booking(),
        document: line.document.clone(),
        order: invoice.and_then(Record::order_id),
        payment: format!("{:x}-{}", B256::new(key.0), key.1),
        rate: invoice.and_then(|invoice| invoice.rate),
        before: Msat::ZERO,
    }
}

/// The entries of a payment to an invoice.
pub(crate) fn received(
    record: &Record,
    payment: &Payment,
    lightning_account: Account,
) -> [Entry; 2] {
    let account = match payment.source {
        PaymentSource::Bitcoin(_) => Account::Wallet,
        PaymentSource::Lightning(_) => lightning_account,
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

/// The entries of a transfer. A refund has the order number and the rate of the invoice, or else the name
/// and the rate of its pull payment.
pub(crate) fn sent(
    transfer: &Transfer,
    invoice: Option<&Record>,
    pull: &PullTerms,
    lightning_account: Account,
) -> Vec<Entry> {
    let (destination, at, fee, preimage) = match &transfer.state {
        TransferState::Sent { to, at, fee, preimage } => (to, *at, *fee, preimage.as_ref()),
        TransferState::Returned { to, at, .. } => (to, *at, Msat::ZERO, None),
        _ => return Vec::new(),
    };
    let customer = invoice.map_or(Account::Customers, customer);
    let (from, to) = match transfer.kind() {
        TransferKind::Refund { .. } | TransferKind::PullPayment { .. }
            if preimage.is_none() && is_on_chain(destination) =>
        {
            match destination.parse::<Address>() {
                Ok(_) => (Account::Coins, customer),
                Err(_) => (Account::Wallet, customer),
            }
        }
        // The shop owes the money to the partner that has paid.
        TransferKind::Remittance { is_bank: true, .. } => (Account::Others, customer),
        TransferKind::Refund { .. }
        | TransferKind::PullPayment { .. }
        | TransferKind::Remittance { .. } => (lightning_account, customer),
        TransferKind::Payment if destination.parse::<Address>().is_ok() => {
            (Account::Coins, Account::Others)
        }
        // The journal books the steps of a peg-out.
        TransferKind::Withdrawal if transfer.is_peg_out() => return Vec::new(),
        TransferKind::Payment => (lightning_account, Account::Others),
        TransferKind::Withdrawal => (lightning_account, Account::Wallet),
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
    let (order, rate) = match invoice {
        Some(invoice) => (invoice.order_id(), invoice.rate),
        None => (Some(pull.name.clone()).filter(|name| !name.is_empty()), pull.rate),
    };
    let amount = transfer.amount;
    let entry = |(from, to), before, amount| Entry {
        booking: Booking { at, from, to, amount },
        document: transfer.id.to_string(),
        order: order.clone(),
        payment: payment.clone(),
        rate,
        before,
    };
    let mut entries =
        vec![entry((from, to), Msat::ZERO, amount), entry((from, Account::Fees), amount, fee)];
    let remittance = invoice.and_then(|invoice| invoice.remittance.as_ref());
    if let Some(Remittance { split, .. }) = remittance {
        entries.extend(remittance_earnings(transfer, split).map(
            |(name, accounts, before, amount)| Entry {
                payment: name.to_owned(),
                ..entry(accounts, before, amount)
            },
        ));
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

/// The shop's gain or loss from a transfer of a remittance, as (label, accounts, `before`, amount).
/// A payout earns the spread and the fee. A refund gains or loses the difference between its amount
/// and its `share`, the part of the customer's payment that it settles.
fn remittance_earnings(
    transfer: &Transfer,
    split: &Split,
) -> impl Iterator<Item = (&'static str, (Account, Account), Msat, Msat)> {
    let (income, loss) =
        ((Account::Customers, Account::Remittances), (Account::Remittances, Account::Customers));
    let amount = transfer.amount;
    let parts = match transfer.kind() {
        TransferKind::Remittance { share, .. } => {
            // The receiver may have got only a part.
            let [sent, whole] = [amount, split.sent].map(|it| Decimal::from(it.get()));
            let spread = split.part(sent.checked_div(whole).unwrap_or_default()).spread;
            [
                ("spread", income, amount, spread),
                ("fee", income, amount.plus(spread), share.minus(amount).minus(spread)),
            ]
        }
        TransferKind::Refund { share, .. } => [
            ("difference", income, amount, share.minus(amount)),
            ("difference", loss, share, amount.minus(share)),
        ],
        TransferKind::PullPayment { .. } | TransferKind::Payment | TransferKind::Withdrawal => {
            [("", income, Msat::ZERO, Msat::ZERO); 2]
        }
    };
    parts.into_iter()
}
