//! The stable public copies of the types that would grow with each new payment method.
//!
//! Downstream crates match and build these types, so they are *frozen*: a new variant or field would break semver. They
//! have no logic of their own: each function converts to the extensible types in `internal`.

use std::fmt;

use bitcoin::{OutPoint, hashes::sha256};
use serde::{Deserialize, Serialize};

use crate::{
    Decision, IssuedAmount, Msat, PaymentState, Rate, Refund, RefundError, RefundWish, Status,
    Summary, Terms, internal,
};

/// What identifies a payment. Two reports with the same source are about the same payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PaymentSource {
    /// An output of a bitcoin transaction.
    Bitcoin(OutPoint),
    /// The payment hash of a Lightning payment.
    Lightning(sha256::Hash),
    /// The coins that a block of a Warpline chain has brought to an account.
    Coins {
        /// The address of the account.
        account: [u8; 20],
        /// The number of the block.
        block: u64,
    },
    /// A transfer of a stablecoin (ERC-20).
    Issued {
        /// The hash of the transaction.
        transaction: [u8; 32],
        /// The log index in the block.
        event: u64,
        /// What the payer has paid. For the invoice, only [`Payment::amount`] counts.
        amount: IssuedAmount,
    },
}

/// A payment in its last known state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payment {
    /// What identifies the payment.
    pub source: PaymentSource,
    /// What the payer has paid.
    pub amount: Msat,
    /// The part of the amount that a Lightning provider kept for opening a channel.
    pub fee: Msat,
    /// When the payment was first seen, in Unix seconds.
    pub received_at: u64,
    /// The confirmation state.
    pub state: PaymentState,
}

/// An invoice with its payments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invoice {
    /// What was agreed.
    pub terms: Terms,
    /// All payments, also those that came too late or have disappeared.
    pub payments: Vec<Payment>,
    /// The merchant's decision, if there is one.
    pub decision: Option<Decision>,
}

/// Something that happened to an invoice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// A payment has arrived.
    PaymentReceived {
        /// The payment.
        source: PaymentSource,
        /// Whether it came after the invoice expired.
        is_late: bool,
    },
    /// A payment has become final.
    PaymentSettled {
        /// The payment.
        source: PaymentSource,
        /// Whether it came after the invoice expired.
        is_late: bool,
    },
    /// The invoice has a new status.
    Status(Status),
}

/// An invoice at a moment: its payments, the time in Unix seconds, and the height of the newest
/// bitcoin block.
#[derive(Clone, Copy, Debug)]
pub struct Moment<'i> {
    /// The invoice with the payments that are known at this moment.
    pub invoice: &'i Invoice,
    /// The time in Unix seconds.
    pub now: u64,
    /// The height of the newest bitcoin block.
    pub tip: u32,
}

/// An account of the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Account {
    /// The merchant's own bitcoin wallet.
    Wallet,
    /// The shop's Lightning node.
    Lightning,
    /// The shop's accounts on a Warpline chain.
    Coins,
    /// The merchant's own account with a stablecoin.
    Issued,
    /// Customers: they pay, and get refunds.
    Customers,
    /// Customers' money that the shop forwards. A negative balance is the shop's liability.
    Remittances,
    /// Other receivers of the merchant's payments.
    Others,
    /// Network fees, and the fees of Lightning service providers.
    Fees,
}

/// Money that has moved from one account to another. So the sum over all accounts is always zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Booking {
    /// The time in Unix seconds.
    pub at: u64,
    /// The account that the money leaves.
    pub from: Account,
    /// The account that receives the money.
    pub to: Account,
    /// The amount.
    pub amount: Msat,
}

impl Payment {
    /// Whether the payer has paid with a stablecoin, and not with bitcoin.
    pub const fn is_issued(&self) -> bool {
        matches!(self.source, PaymentSource::Issued { .. })
    }
}

impl Terms {
    /// Whether a payment came after the expiry.
    pub const fn is_late(&self, payment: &Payment) -> bool {
        self.is_late_at(payment.received_at)
    }

    /// The number of blocks that a payment still needs, if the newest block has the height `tip`.
    pub const fn missing_confirmations(&self, payment: &Payment, tip: u32) -> u32 {
        self.blocks_to_final(payment.state, tip)
    }
}

impl Invoice {
    /// An invoice without payments.
    pub const fn new(terms: Terms) -> Self {
        Self { terms, payments: Vec::new(), decision: None }
    }

    /// Inserts or updates a payment. Returns whether the invoice has changed.
    ///
    /// Reports can be repeated. The earliest time counts, because a shop that was offline sees a
    /// payment later than it was made.
    pub fn record(&mut self, report: Payment) -> bool {
        let mut invoice = internal::Invoice::of(self);
        let is_new = invoice.record(internal::Payment::of(&report));
        // Payments keep their order, and a new one comes last.
        let sources = self.payments.iter().map(|it| it.source).chain([report.source]);
        let payments = sources.zip(invoice.payments).map(|(source, payment)| {
            let internal::Payment { amount, fee, received_at, state, .. } = payment;
            Payment { source, amount, fee, received_at, state }
        });
        self.payments = payments.collect();
        is_new
    }

    /// Whether each payment that has not disappeared is [final](Self::final_payments).
    pub fn is_final(&self, tip: u32) -> bool {
        internal::Invoice::of(self).is_final(tip)
    }

    /// The state of the invoice at the time `now`, in Unix seconds, when the newest bitcoin block has
    /// the height `tip`.
    pub fn summary(&self, now: u64, tip: u32) -> Summary {
        internal::Invoice::of(self).summary(now, tip)
    }

    /// The bitcoin that the payer cannot take back any more, also if it came too late. A payment
    /// that is larger than the invoice needs as many confirmations as an invoice of its size.
    pub fn final_payments(&self, tip: u32) -> impl Iterator<Item = &Payment> {
        self.payments
            .iter()
            .filter(move |it| internal::Payment::of(it).is_final_bitcoin(self.terms, tip))
    }

    /// Plans a refund of bitcoin. `returned` is the sum of `Refund::share` of the earlier refunds, `invoice_rate` the
    /// rate at which the invoice was made, and `today` the present one. The result is in whole satoshis, because
    /// wallets make no other Lightning invoices.
    ///
    /// # Errors
    /// Fails if less has arrived, or if a rate is missing.
    pub fn refund(
        &self,
        request: RefundWish,
        returned: Msat,
        tip: u32,
        invoice_rate: Option<Rate>,
        today: Option<Rate>,
    ) -> Result<Refund, RefundError> {
        internal::Invoice::of(self).refund(request, returned, tip, invoice_rate, today)
    }
}

/// Lists what has happened to an invoice since `before`, in order.
///
/// An invoice that is settled at once first gets an event for [`Processing`](Status::Processing). So a shop that
/// delivers in that status misses no sale.
pub fn changes(before: Moment<'_>, after: Moment<'_>) -> Vec<Change> {
    let [old, new] = [before.invoice, after.invoice].map(internal::Invoice::of);
    let changes = internal::changes(
        internal::Moment { invoice: &old, now: before.now, tip: before.tip },
        internal::Moment { invoice: &new, now: after.now, tip: after.tip },
    );
    let find = |source| {
        let index = new.payments.iter().position(|it| it.source == source)?;
        Some(after.invoice.payments[index].source)
    };
    let released = |change| {
        Some(match change {
            internal::Change::PaymentReceived { source, is_late } => {
                Change::PaymentReceived { source: find(source)?, is_late }
            }
            internal::Change::PaymentSettled { source, is_late } => {
                Change::PaymentSettled { source: find(source)?, is_late }
            }
            internal::Change::Status(status) => Change::Status(status),
        })
    };
    changes.into_iter().filter_map(released).collect()
}

/// What the bookings leave in an account, in thousandths of a satoshi. It is negative if more has
/// left than arrived.
pub fn balance<'b>(account: Account, bookings: impl IntoIterator<Item = &'b Booking>) -> i128 {
    let change = |&Booking { at, from, to, amount }: &Booking| {
        let [account, from, to] = [account, from, to].map(internal::Account::of);
        internal::balance(account, [&internal::Booking { at, from, to, amount }])
    };
    bookings.into_iter().map(change).sum()
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&internal::Account::of(*self), f)
    }
}

impl internal::Account {
    /// Converts the frozen form.
    pub const fn of(account: Account) -> Self {
        match account {
            Account::Wallet => Self::Wallet,
            Account::Lightning => Self::Lightning,
            Account::Coins => Self::Coins,
            Account::Issued => Self::Issued,
            Account::Customers => Self::Customers,
            Account::Remittances => Self::Remittances,
            Account::Others => Self::Others,
            Account::Fees => Self::Fees,
        }
    }
}

impl internal::Payment {
    /// Converts the frozen form.
    pub const fn of(payment: &Payment) -> Self {
        use internal::PaymentSource as Source;
        let Payment { source, amount, fee, received_at, state } = *payment;
        let source = match source {
            PaymentSource::Bitcoin(output) => Source::Bitcoin(output),
            PaymentSource::Lightning(hash) => Source::Lightning(hash),
            PaymentSource::Coins { account, block } => Source::Coins { account, block },
            PaymentSource::Issued { transaction, event, amount } => {
                Source::Issued { transaction, event, amount }
            }
        };
        Self { source, amount, fee, received_at, state }
    }
}

impl internal::Invoice {
    fn of(invoice: &Invoice) -> Self {
        let payments = invoice.payments.iter().map(internal::Payment::of).collect();
        Self { terms: invoice.terms, payments, decision: invoice.decision }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_report_changes_only_its_own_payment() {
        let payment = |block, received_at, state| Payment {
            source: PaymentSource::Coins { account: [1; 20], block },
            amount: Msat::from_sat(block),
            fee: Msat::ZERO,
            received_at,
            state,
        };
        let mut invoice = Invoice::new(Terms::new(Msat::from_sat(300), 0, 900));
        assert!(invoice.record(payment(100, 5, PaymentState::Unconfirmed)));
        assert!(invoice.record(payment(200, 6, PaymentState::Final)));
        let before = invoice.clone();
        assert!(invoice.record(payment(100, 7, PaymentState::Final)));
        assert!(!invoice.record(payment(100, 8, PaymentState::Final)));
        let expected = [payment(100, 5, PaymentState::Final), payment(200, 6, PaymentState::Final)];
        assert_eq!(invoice.payments, expected);
        assert!(before.final_payments(0).eq(&expected[1..]));
        let [before, after] = [&before, &invoice].map(|invoice| Moment { invoice, now: 9, tip: 0 });
        let settled = Change::PaymentSettled { source: expected[0].source, is_late: false };
        assert_eq!(changes(before, after), [settled, Change::Status(Status::Settled)]);
    }
}
