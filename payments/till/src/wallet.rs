//! What a shop needs from a wallet that pays refunds.

use std::{future::Future, pin::Pin};

use bitcoin::hashes::sha256;
use serde::{Deserialize, Serialize};
use warpline_money::Msat;

use crate::Problem;

/// A boxed future.
pub type Later<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A Lightning wallet that sends money. Only the [`Cashier`](crate::Cashier), the task that pays
/// refunds and payouts, has one.
pub trait Wallet: Send + Sync + 'static {
    /// What the wallet owns, and what it can send now.
    fn balance(&self) -> Balance;

    /// Finds out how to pay `to`, which is a Lightning invoice, an offer, a link or an address such
    /// as `ana@example.org`. If `to` names no amount, the order has the given one.
    ///
    /// # Errors
    /// Fails if `to` cannot be paid, or names another amount.
    fn resolve<'a>(
        &'a self,
        to: &'a str,
        amount: Option<Msat>,
    ) -> Later<'a, Result<Order, Problem>>;

    /// The fee of the network for an order, if it is known before the payment.
    fn fee<'a>(&'a self, _order: &'a Order) -> Later<'a, Option<Msat>> {
        Box::pin(async { None })
    }

    /// Starts to pay an order. If `is_new` is false, an earlier call may have started it, perhaps
    /// before a crash, and this call queries its status. An order is paid at most once. The wallet
    /// reports the result with [`Shop::finish`](crate::Shop::finish).
    ///
    /// A wallet that can answer with an [unproven result](Attempt::Claimed) must never start a payment if `is_new` is
    /// false. The shop goes on asking about such an order after it has paid the receiver in another way.
    fn pay<'a>(&'a self, order: &'a Order, max_fee: Msat, is_new: bool) -> Later<'a, Attempt>;
}

/// What a wallet says about a payment, without a proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Claim {
    Paid,
    Failed,
    Unknown,
}

impl Claim {
    /// For this many seconds, an unanswered order can still reach a wallet.
    pub const REQUEST_LIFETIME_S: u64 = 600;
}

/// The money in a wallet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Balance {
    /// All of it, also what is on its way to the bitcoin network.
    pub total: Msat,
    /// The largest payment that is possible now.
    pub sendable: Msat,
}

/// A payment that a wallet can make: one attempt to pay a [transfer](crate::Transfer).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    /// What identifies the order: the payment hash of a Lightning invoice, or a random value for an
    /// offer.
    pub id: sha256::Hash,
    /// The Lightning invoice or the offer.
    pub request: String,
    /// The amount.
    pub amount: Msat,
}

/// The status of an order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attempt {
    /// The payment is under way, or the wallet does not know. It must not be replaced by another one.
    Pending,
    /// The payment has ended.
    Ended(Outcome),
    /// The wallet lists the payment as failed, but can correct that.
    ListedAsFailed,
    /// The wallet has no proof, and does not know the payment to be in flight.
    Claimed(Claim),
}

impl Attempt {
    /// A certain failure: no money has left the wallet, and none will.
    pub const fn failed(problem: Problem) -> Self {
        Self::Ended(Outcome::Failed { problem })
    }
}

/// The final result of a payment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The receiver has the money by Lightning.
    Paid {
        /// The fee of the network.
        fee: Msat,
        /// The proof of payment.
        preimage: [u8; 32],
    },
    /// The receiver's account on a Warpline chain has the money.
    PaidOnChain {
        /// The fee for the gas.
        fee: Msat,
        /// The hash of the transaction.
        transaction: [u8; 32],
    },
    /// No money has left the wallet, and none will.
    Failed {
        /// What the receiver is told.
        problem: Problem,
    },
}

impl Outcome {
    /// Whether no money has left.
    pub const fn is_failure(&self) -> bool {
        matches!(self, Self::Failed { .. })
    }
}
