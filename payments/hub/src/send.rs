//! The steps of a [send](crate::Send), as the [hub](crate::Hub) sees them.
//!
//! As with [`Receive`](crate::Receive), the hub stores each decision before it acts.

use alloy_primitives::B256;
use serde::{Deserialize, Serialize};
use warpline_money::Msat;
use warpline_till::{Attempt, Outcome};

use crate::{
    receive::Facts,
    swap::{Lock, Terms},
};

/// The timelock of the payer's on-chain HTLC.
pub(crate) const LOCK_S: u64 = 10 * 24 * 3_600;
/// The least time that must be left when the hub pays, in seconds.
pub(crate) const MIN_LOCK_S: u64 = 47 * 3_600;
/// The least time that must be left when the hub resumes a payment after a restart.
const LATEST_START_S: u64 = 46 * 3_600;
/// The maximum total CLTV delta of a route. This is LDK's default.
const MAX_CLTV_DELTA: u32 = 1_008;
/// The timelock that each block of CLTV delta needs. A block takes 600 seconds on average. The rest
/// is a margin for slow blocks, and for the claim.
const TIMELOCK_PER_BLOCK_S: u64 = 828;
/// How long the hub waits for a promised lock, in seconds.
const LOCK_FUNDING_TIMEOUT_S: u64 = 600;

// The hub must be able to pay each swap that it accepts.
const _: () = assert!(LATEST_START_S < MIN_LOCK_S && MIN_LOCK_S < LOCK_S);

/// An outgoing swap, or submarine swap: the coins of an account on the chain pay a Lightning invoice.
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
    /// The state of the swap.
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
    /// The Lightning payment may be in flight.
    Paying,
    /// The invoice is paid. This preimage opens the lock.
    Claiming(B256),
    /// Nothing was paid.
    Refunding,
}

/// The action that the hub repeats until the state changes.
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

    /// The next state after a result of the Lightning payment.
    pub fn ended(&self, attempt: &Attempt) -> Option<SendState> {
        match attempt {
            Attempt::Ended(outcome) if self.state == SendState::Paying => Some(match outcome {
                Outcome::Paid { preimage, .. } => SendState::Claiming((*preimage).into()),
                Outcome::Failed { .. } => SendState::Refunding,
                // Only a preimage opens the lock, and only a failure allows its refund.
                Outcome::PaidOnChain { .. } => return None,
            }),
            _ => None,
        }
    }

    /// What the hub must do in this state. The action is idempotent.
    pub fn duty(&self, facts: &Facts) -> Option<SendDuty> {
        // A later payment could settle after the timelock, when the payer has taken the coins back.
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
        let blocks = self.terms.deadline_s().saturating_sub(time) / TIMELOCK_PER_BLOCK_S;
        u32::try_from(blocks).unwrap_or(u32::MAX).min(MAX_CLTV_DELTA)
    }

    /// Whether the payment has ended for the hub.
    pub fn is_over(&self, facts: &Facts) -> bool {
        match (self.state, facts.lock) {
            (SendState::Asked, Lock::Unknown) => {
                facts.time > self.asked_at.saturating_add(LOCK_FUNDING_TIMEOUT_S)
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
        assert_eq!([48 * 3_600, LATEST_START_S, 0].map(blocks), [208, 200, 0]);
    }
}
