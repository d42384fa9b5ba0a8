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
    /// Returns a sentence for the receiver if `to` cannot be paid, or names another amount.
    fn resolve<'a>(&'a self, to: &'a str, amount: Option<Msat>)
    -> Later<'a, Result<Order, String>>;

    /// The fee of the network for an order, if it is known before the payment.
    fn fee<'a>(&'a self, _order: &'a Order) -> Later<'a, Option<Msat>> {
        Box::pin(async { None })
    }

    /// Starts to pay an order. If `is_new` is false, an earlier call may have started it, perhaps
    /// before a crash, and this call queries its status. An order is paid at most once. The wallet
    /// reports the result with [`Shop::finish`](crate::Shop::finish).
    fn pay<'a>(&'a self, order: &'a Order, max_fee: Msat, is_new: bool) -> Later<'a, Attempt>;

    /// Does [`resolve`](Self::resolve), with a problem that pages can translate.
    #[doc(hidden)]
    fn resolve_coded<'a>(
        &'a self,
        to: &'a str,
        amount: Option<Msat>,
    ) -> Later<'a, Result<Order, Problem>> {
        Box::pin(async move { self.resolve(to, amount).await.map_err(Problem::Uncoded) })
    }

    /// Like [`pay`](Self::pay), but can also return an [unproven result](NoProof::Claimed). A
    /// wallet that does so must never start a payment if `is_new` is false.
    #[doc(hidden)]
    fn pay_coded<'a>(
        &'a self,
        order: &'a Order,
        max_fee: Msat,
        is_new: bool,
    ) -> Later<'a, Result<Attempt, NoProof>> {
        Box::pin(async move { Ok(self.pay(order, max_fee, is_new).await) })
    }
}

/// Why a wallet has no preimage for a payment that is not known to be in flight.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub enum NoProof {
    /// No money has left the wallet, and none will.
    Failed(Problem),
    /// The wallet lists the payment as failed, but can correct that.
    ListedAsFailed,
    Claimed(Claim),
}

/// What a wallet says about a payment, without a proof.
#[doc(hidden)]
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

impl NoProof {
    /// Converts this to the result of [`Wallet::pay`], where an unproven result counts as pending.
    pub fn attempt(self) -> Attempt {
        match self {
            Self::Failed(problem) => Attempt::Ended(Outcome::failed(&problem)),
            Self::ListedAsFailed => Attempt::Ended(Outcome::failed(&Problem::NoRoute)),
            Self::Claimed(_) => Attempt::Pending,
        }
    }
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
}

/// The final result of a payment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The receiver has the money.
    Paid {
        /// The fee of the network.
        fee: Msat,
        /// The proof of payment.
        preimage: [u8; 32],
    },
    /// No money has left the wallet, and none will.
    Failed {
        /// A sentence for the receiver.
        problem: String,
    },
}

impl Outcome {
    /// A failure with the sentence of `problem`.
    #[doc(hidden)]
    pub fn failed(problem: &Problem) -> Self {
        Self::Failed { problem: problem.to_string() }
    }

    /// Whether no money has left.
    pub const fn is_failure(&self) -> bool {
        matches!(self, Self::Failed { .. })
    }
}
