//! The steps of a [`Receive`], as the [hub](crate::Hub) sees them.
//!
//! [`Receive::next`] decides from stored state and facts alone. The hub writes its decision to the disk, and
//! then does what [`Receive::duty`] says, as often as needed. So a crash at any moment changes nothing.

use alloy_primitives::{Address, B256, U256};
use serde::{Deserialize, Serialize};
use warpline_money::Msat;

use crate::swap::{Lock, Terms, in_wei};

/// The timelock of the on-chain HTLC. It leaves a shop the time to restart its machine.
pub(crate) const LOCK_S: u64 = 3 * 3_600;
/// The `min_final_cltv_expiry_delta` of the hold invoice. LDK fails the HTLC back 37 blocks before
/// its expiry.
pub(crate) const FINAL_CLTV_DELTA: u16 = 144;
/// The hub locks coins only if the Lightning HTLC has this many blocks left: 12 hours on average.
pub(crate) const MIN_HTLC_BLOCKS_LEFT: u32 = 72;

// The on-chain HTLC must time out before the Lightning HTLC, at 600 seconds a block. Otherwise, the shop could claim
// the coins after the payer was refunded. The hub repeats a lock transaction while half of
// `MIN_HTLC_BLOCKS_LEFT` remain, so that half must suffice.
const _: () = assert!(LOCK_S < MIN_HTLC_BLOCKS_LEFT as u64 / 2 * 600);

/// An incoming swap, or reverse submarine swap: a Lightning payment becomes coins for an account on the chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receive {
    /// The payment hash.
    pub hash: B256,
    /// The account that gets the coins.
    pub account: Address,
    /// The amount of the invoice.
    pub amount: Msat,
    /// The net amount for the account, after the hub's fee.
    pub share: Msat,
    /// The salt from which the account's owner derives the preimage.
    pub salt: B256,
    /// The expiry of the invoice in Unix seconds.
    pub expires_at: u64,
    /// The state of the swap.
    pub state: ReceiveState,
}

/// The state of a payment.
///
/// ```text
///  Asked ── the payer pays ──▶ Held ──▶ Locked ── claimed ──▶ Taking ── the hub has the money ──▶ forgotten
///                               │          │ refunded, or never locked
///                      no coins └──────────┴──▶ Returning ── the payer has the money ──▶ forgotten
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReceiveState {
    /// The hold invoice is unpaid.
    Asked,
    /// The payer's HTLC is pending.
    Held(Held),
    /// The hub has decided to lock coins. Its transaction may be unsent or unconfirmed.
    Locked(Held, Terms),
    /// The account has the coins, and the hub takes the payer's money with the preimage.
    Taking(Held, B256),
    /// The account will never get coins, and the payer gets the money back.
    Returning(Held),
}

/// A pending HTLC for a hold invoice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// What the payer has paid, which can be more than the invoice.
    pub amount: Msat,
    /// The block height at which LDK fails the HTLC back.
    pub until: u32,
}

impl Held {
    /// Whether a lock may still get into a block at this bitcoin height. After a later one, the receiver could claim
    /// the coins when the Lightning payer has been refunded.
    pub(crate) const fn allows_lock(&self, height: u32) -> bool {
        self.until >= height.saturating_add(MIN_HTLC_BLOCKS_LEFT / 2)
    }
}

/// The state of both chains, as the input of a decision.
#[derive(Clone, Copy, Debug)]
pub struct Facts {
    /// The time of the newest final block of the chain, in Unix seconds.
    pub time: u64,
    /// The locked coins after that block.
    pub lock: Lock,
    /// The height of the newest bitcoin block.
    pub height: u32,
}

/// The liquidity that the hub has for a swap.
#[derive(Clone, Copy, Debug)]
pub struct Offer {
    /// The hub's account.
    pub hub: Address,
    /// The most that the hub locks for the account now.
    pub max: Msat,
}

/// The action that the hub repeats until the state changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Duty {
    /// Lock the coins.
    Lock(Terms),
    /// Get the locked coins back.
    Refund(Terms),
    /// Settle the Lightning HTLC with this preimage.
    Take(B256, Msat),
    /// Fail the Lightning HTLC back.
    GiveBack,
}

impl Receive {
    /// The id of the on-chain HTLC, if there is one.
    pub fn lock(&self) -> Option<B256> {
        match &self.state {
            ReceiveState::Locked(_, terms) => Some(terms.id()),
            _ => None,
        }
    }

    /// The coins that this payment may still take from the hub's account.
    pub fn reserved(&self, lock: Lock) -> U256 {
        match &self.state {
            ReceiveState::Locked(_, terms) if lock == Lock::Unknown => terms.amount,
            _ => U256::ZERO,
        }
    }

    /// The next state, if the facts change it.
    pub fn next(&self, facts: &Facts, offer: &Offer) -> Option<ReceiveState> {
        use ReceiveState::{Held, Locked, Returning, Taking};
        match &self.state {
            Held(held) => {
                // What the payer has paid too much belongs to the account.
                let amount = self.share.plus(held.amount.minus(self.amount));
                let has_time = held.until >= facts.height.saturating_add(MIN_HTLC_BLOCKS_LEFT);
                if !has_time || amount > offer.max || held.amount < self.amount {
                    return Some(Returning(*held));
                }
                let terms = Terms {
                    hash: self.hash,
                    payer: offer.hub,
                    claimant: self.account,
                    amount: in_wei(amount),
                    // The tip rewards a third party for sending the claim, but the shop sends its claims itself.
                    tip: U256::ZERO,
                    deadline: U256::from(facts.time.saturating_add(LOCK_S)),
                };
                Some(Locked(*held, terms))
            }
            Locked(held, terms) => match facts.lock {
                Lock::Claimed(preimage) => Some(Taking(*held, preimage.into())),
                Lock::Refunded => Some(Returning(*held)),
                // The contract locks nothing after the deadline.
                Lock::Unknown if facts.time >= terms.deadline_s() => Some(Returning(*held)),
                Lock::Unknown | Lock::Locked => None,
            },
            ReceiveState::Asked | Taking(..) | Returning(_) => None,
        }
    }

    /// What the hub must do in this state. The action is idempotent.
    pub fn duty(&self, facts: &Facts) -> Option<Duty> {
        match &self.state {
            ReceiveState::Locked(_, terms) => match facts.lock {
                Lock::Unknown => Some(Duty::Lock(terms.clone())),
                Lock::Locked if facts.time >= terms.deadline_s() => {
                    Some(Duty::Refund(terms.clone()))
                }
                _ => None,
            },
            ReceiveState::Taking(held, preimage) => Some(Duty::Take(*preimage, held.amount)),
            ReceiveState::Returning(_) => Some(Duty::GiveBack),
            ReceiveState::Asked | ReceiveState::Held(_) => None,
        }
    }

    /// Whether the hub can forget the payment at this height. Lightning has returned the money by then.
    pub fn is_over(&self, height: u32) -> bool {
        match self.state {
            ReceiveState::Returning(held) | ReceiveState::Taking(held, _) => height > held.until,
            _ => false,
        }
    }
}
