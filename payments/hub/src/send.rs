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
pub(crate) const LOCK_S: u64 = 10 * 24 * 3_600;
/// The lock of older shops, and the only one that older hubs take, in seconds.
pub(crate) const SHORT_LOCK_S: u64 = 48 * 3_600;
/// The least time that must be left when the hub pays, in seconds.
pub(crate) const MIN_LOCK_S: u64 = 47 * 3_600;
/// The least time that must be left when the hub tries again, because it has stopped before it could pay.
const LATEST_START_S: u64 = 46 * 3_600;
/// The most bitcoin blocks that a Lightning payment may take. This is LDK's default.
const MAX_BLOCKS: u32 = 1_008;
/// The time of the lock that each of these blocks needs, in seconds. A block takes 600 on average. The rest
/// is for slow blocks, and for the claim of the coins.
const BLOCK_S: u64 = 828;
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

    /// The number of bitcoin blocks after which a Lightning payment must have ended, if it starts at `time`
    /// in Unix seconds. A longer lock allows a route with more hops.
    pub fn max_blocks(&self, time: u64) -> u32 {
        let blocks = self.terms.deadline_s().saturating_sub(time) / BLOCK_S;
        u32::try_from(blocks).unwrap_or(u32::MAX).min(MAX_BLOCKS)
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

#[cfg(test)]
mod tests {
    use alloy_primitives::{Address, U256};

    use super::*;

    #[test]
    fn a_route_may_be_as_long_as_the_rest_of_the_lock_allows() {
        let (hash, account, wei) = (B256::ZERO, Address::ZERO, U256::ZERO);
        let deadline = U256::from(LOCK_S);
        let terms =
            Terms { hash, payer: account, claimant: account, amount: wei, tip: wei, deadline };
        let (amount, max_fee, state) = (Msat::ZERO, Msat::ZERO, SendState::Paying);
        let send = Send { terms, bolt11: String::new(), amount, max_fee, asked_at: 0, state };
        let blocks = |left_s| send.max_blocks(LOCK_S - left_s);
        assert_eq!([LOCK_S, LOCK_S - 3_600].map(blocks), [1_008, 1_008]);
        assert_eq!([SHORT_LOCK_S, LATEST_START_S, 0].map(blocks), [208, 200, 0]);
    }
}
