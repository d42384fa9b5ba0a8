//! Coins on the chain that become a Lightning payment, as the hub sees it.
//!
//! It works like [`Receive`](crate::Receive): decide, write, act.

use alloy_primitives::B256;
use serde::{Deserialize, Serialize};
use warpline_money::Msat;
use warpline_till::{Attempt, Outcome};

use crate::{
    receive::Facts,
    swap::{Lock, Terms},
};

/// How long the payer locks the coins, in seconds.
pub(crate) const LOCK_S: u64 = 48 * 3_600;
/// The least time that must be left when the hub pays, in seconds.
pub(crate) const MIN_LOCK_S: u64 = 47 * 3_600;
/// The least time that must be left when the hub tries again, because it has stopped before it could pay.
const LATEST_START_S: u64 = 46 * 3_600;
/// The number of bitcoin blocks after which the Lightning payment has certainly ended. They take 33 hours on
/// average, which leaves 13 hours to claim the coins.
pub(crate) const MAX_BLOCKS: u32 = 200;
/// How long the hub waits for a promised lock, in seconds.
const PATIENCE_S: u64 = 600;

/// A payment from an account on the chain to a Lightning invoice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Send {
    /// The locked coins. Their hash is the payment hash of the invoice.
    pub terms: Terms,
    /// The invoice.
    pub bolt11: String,
    /// The amount of the invoice.
    pub amount: Msat,
    /// The highest fee that the hub pays to the Lightning network.
    pub max_fee: Msat,
    /// When the hub has heard of the payment, in Unix seconds.
    pub asked_at: u64,
    /// What has happened.
    pub state: SendState,
}

/// The state of a payment.
///
/// ```text
///  Asked ── locked ──▶ Paying ── paid ──▶ Claiming ── the hub has the coins ──▶ forgotten
///    │ no time left       │ failed for good
///    └────────────────────┴──▶ Refunding ── the payer has the coins ──▶ forgotten
/// ```
///
/// If the hub cannot be certain that a payment has failed, it stays in `Paying` until the payer takes the coins
/// back after the deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SendState {
    /// The payer has promised to lock coins.
    Asked,
    /// The Lightning node has perhaps paid the invoice.
    Paying,
    /// The invoice is paid. This preimage opens the lock.
    Claiming(B256),
    /// Nothing was paid.
    Refunding,
}

/// What the hub must do, until the state changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SendDuty {
    /// Pay the invoice, or find out what has become of the payment.
    Pay,
    /// Claim the coins.
    Claim(B256),
    /// Return the coins to the payer.
    Refund,
}

impl Send {
    /// The next state, if the facts change it.
    pub fn next(&self, facts: &Facts) -> Option<SendState> {
        if self.state != SendState::Asked || facts.lock != Lock::Locked {
            return None;
        }
        let has_time = facts.time.saturating_add(MIN_LOCK_S) <= self.terms.deadline_s();
        Some(if has_time { SendState::Paying } else { SendState::Refunding })
    }

    /// The next state after news from the Lightning node.
    pub fn ended(&self, attempt: &Attempt) -> Option<SendState> {
        match attempt {
            Attempt::Ended(outcome) if self.state == SendState::Paying => Some(match outcome {
                Outcome::Paid { preimage, .. } => SendState::Claiming((*preimage).into()),
                Outcome::Failed { .. } => SendState::Refunding,
            }),
            _ => None,
        }
    }

    /// What the hub must do in this state. Doing it twice does no harm.
    pub fn duty(&self, facts: &Facts) -> Option<SendDuty> {
        // A payment that starts later could end after the lock.
        let can_start = facts.time.saturating_add(LATEST_START_S) <= self.terms.deadline_s();
        match (self.state, facts.lock) {
            (SendState::Paying, Lock::Locked) if can_start => Some(SendDuty::Pay),
            (SendState::Claiming(preimage), Lock::Locked) => Some(SendDuty::Claim(preimage)),
            (SendState::Refunding, Lock::Locked) => Some(SendDuty::Refund),
            _ => None,
        }
    }

    /// Whether the payment has ended for the hub.
    pub fn is_over(&self, facts: &Facts) -> bool {
        match (self.state, facts.lock) {
            (SendState::Asked, Lock::Unknown) => {
                facts.time > self.asked_at.saturating_add(PATIENCE_S)
            }
            (_, lock) => matches!(lock, Lock::Refunded | Lock::Claimed(_)),
        }
    }
}
