//! Why a withdrawal or a deposit is pending, and the current fees and limits.
//!
//! A withdrawal request is open until it is cancelled, or an [acceptance](crate::Acceptance)
//! includes it. A *lone* payment bears the whole fee of a [sweep](warpline_peg::Sweep).

use std::fmt;

use serde::{Deserialize, Serialize};
use warpline_peg::{PegIn, PegOut, Policy, Refusal, Selection};

use crate::{Operator, error::OperatorError, operator::requests::RequestIndex};

/// Why a request or a deposit waits. The text form says what to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "reason", rename_all = "snake_case")]
pub enum Wait {
    /// It is ready, and waits for the next proposal.
    Turn,
    /// The request's highest fee is too low.
    Fee {
        /// The fee that suffices now.
        needed_sat: u64,
    },
    /// The request is larger than the daily limit.
    AboveLimit {
        /// The daily limit.
        max_sat: u64,
    },
    /// Other withdrawals use the daily limit.
    DailyLimit {
        /// The rest of the limit. An older request may have a claim to it.
        available_sat: u64,
    },
    /// Earlier withdrawals must be paid first.
    Queue,
    /// The deposit is too small or too large.
    Size {
        /// The smallest deposit.
        min_sat: u64,
        /// The largest deposit.
        max_sat: u64,
    },
    /// The fee would take too much of the deposit.
    Expensive {
        /// The fee of a sweep for this deposit alone.
        needed_sat: u64,
        /// The most that the deposit pays.
        max_sat: u64,
    },
    /// The owner can soon reclaim the deposit, so no sweep takes it.
    Late,
    /// The deposit pays to operators that were replaced too long ago.
    Retired,
    /// The treasury has no room for the deposit.
    Full {
        /// The largest treasury.
        max_sat: u64,
    },
    /// The deposit is no unspent output in a block.
    Unconfirmed,
    /// Another rule blocks it.
    Other {
        /// The rule.
        rule: String,
    },
    /// The request pays to a treasury, so no operator accepts it.
    Treasury,
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const RECLAIM: &str =
            "take the deposit back with `warpline peg reclaim` when it is two weeks old";
        match self {
            Self::Turn => write!(f, "the operators take it in one of their next turns"),
            Self::Fee { needed_sat } => write!(
                f,
                "a withdrawal needs a fee of {needed_sat} satoshis now: wait for lower fees or for \
                 other withdrawals that share the fee, or cancel the request and raise --max-fee"
            ),
            Self::AboveLimit { max_sat } => write!(
                f,
                "the amount is above the daily limit of {max_sat} satoshis: cancel the request, and \
                 withdraw in parts"
            ),
            Self::DailyLimit { .. } => write!(
                f,
                "earlier withdrawals use the daily limit: each frees its part 144 bitcoin blocks \
                 after its payment"
            ),
            Self::Queue => write!(f, "earlier withdrawals must be paid first"),
            Self::Size { min_sat, max_sat } => {
                write!(f, "a deposit must have {min_sat} to {max_sat} satoshis: {RECLAIM}")
            }
            Self::Expensive { needed_sat, max_sat } => write!(
                f,
                "the fee is {needed_sat} satoshis now, and this deposit pays at most {max_sat}: wait \
                 for lower fees, or {RECLAIM}"
            ),
            Self::Late => write!(f, "the deposit is too old for a sweep: {RECLAIM}"),
            Self::Retired => write!(
                f,
                "the operators of this address were replaced over two weeks ago: {RECLAIM}"
            ),
            Self::Full { max_sat } => write!(
                f,
                "the treasury holds at most {max_sat} satoshis: wait for withdrawals, or {RECLAIM}"
            ),
            Self::Unconfirmed => write!(f, "the deposit is in no block yet, or is spent already"),
            Self::Other { rule } => f.write_str(rule),
            Self::Treasury => write!(
                f,
                "the address is the treasury, which would keep the bitcoin: cancel the request, and \
                 withdraw to an address of your wallet"
            ),
        }
    }
}

/// The fees and limits that an operator applies now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quote {
    /// The rate of a new sweep, in satoshis per 1,000 weight units.
    pub fee_rate_sat_per_kwu: u64,
    /// The highest fee that suffices for a lone withdrawal to any address.
    pub withdrawal_fee_sat: u64,
    /// The fee of a lone deposit.
    pub deposit_fee_sat: u64,
    /// The smallest deposit that can pay for a sweep alone.
    pub min_deposit_sat: u64,
    /// The daily limit, which is also the largest withdrawal.
    pub max_withdrawal_sat: u64,
    /// The rest of the daily limit.
    pub available_today_sat: u64,
    /// The part of the treasury that the chain does not owe.
    pub reserve_sat: u64,
    /// The number of open requests. With many requests, cancelled ones count for some more turns.
    pub open_requests: u64,
}

impl Operator {
    /// The fees and limits that this operator applies now.
    ///
    /// # Errors
    /// Fails if a node does not answer, or if the operator signs nothing.
    pub fn quote(&self) -> Result<Quote, OperatorError> {
        // Quote for a P2TR script as the worst case: no supported address has a longer one.
        let taproot = self.bitcoin.peg().treasury_address().script_pubkey();
        self.with_selection(|policy, requests, _| Quote {
            fee_rate_sat_per_kwu: policy.fee_rate().to_sat_per_kwu(),
            withdrawal_fee_sat: policy.lone_fee(&taproot).to_sat(),
            deposit_fee_sat: policy.lone_peg_in_fee().to_sat(),
            min_deposit_sat: policy.min_peg_in().to_sat(),
            max_withdrawal_sat: policy.max_peg_out().to_sat(),
            available_today_sat: policy.available().to_sat(),
            reserve_sat: policy.reserve().to_sat(),
            open_requests: requests.open().len() as u64,
        })
    }

    /// Why a request is not accepted yet; `None` if it is not open.
    ///
    /// # Errors
    /// Fails as [`quote`](Self::quote).
    pub fn why_request_waits(&self, id: u64) -> Result<Option<Wait>, OperatorError> {
        let found = self.chain.open_requests(id, 1, &self.newest()?)?.pop().flatten();
        found
            .map(|it| self.with_selection(|policy, _, chosen| reason(id, &it, policy, chosen)))
            .transpose()
    }

    /// Up to `max` of the oldest open requests with their numbers, and why each waits.
    ///
    /// # Errors
    /// Fails as [`quote`](Self::quote).
    pub fn waiting_requests(&self, max: usize) -> Result<Vec<(u64, PegOut, Wait)>, OperatorError> {
        self.with_selection(|policy, requests, chosen| {
            let oldest = requests.open().take(max);
            oldest.map(|(id, it)| (id, it.clone(), reason(id, it, policy, chosen))).collect()
        })
    }

    /// Why no sweep has taken a deposit in yet.
    ///
    /// # Errors
    /// Fails as [`quote`](Self::quote).
    pub fn why_deposit_waits(&self, deposit: &PegIn) -> Result<Wait, OperatorError> {
        let inputs = self.policy_inputs(&self.newest()?, &[*deposit])?;
        if let Some(rule) = inputs.deposits_paused.clone().filter(|_| !deposit.is_refill()) {
            return Ok(Wait::Other { rule });
        }
        Ok(match self.policy(&inputs).check_peg_in(deposit) {
            Ok(()) => Wait::Turn,
            Err(Refusal::NoSuchPegIn(_)) => Wait::Unconfirmed,
            Err(Refusal::Late { .. }) => Wait::Late,
            Err(Refusal::Terms { .. }) if inputs.peg.generation() > 0 => Wait::Retired,
            Err(Refusal::Full { max, .. }) => Wait::Full { max_sat: max.to_sat() },
            Err(Refusal::Size { min, max, .. }) => {
                Wait::Size { min_sat: min.to_sat(), max_sat: max.to_sat() }
            }
            Err(Refusal::Expensive { max, found, .. }) => {
                Wait::Expensive { needed_sat: found.to_sat(), max_sat: max.to_sat() }
            }
            Err(other) => Wait::Other { rule: other.to_string() },
        })
    }

    /// Calls `read` with the policy, the open requests, and those that this operator would accept
    /// now.
    fn with_selection<T>(
        &self,
        read: impl FnOnce(&Policy<'_>, &RequestIndex, &Selection) -> T,
    ) -> Result<T, OperatorError> {
        let at = self.newest()?;
        let inputs = self.policy_inputs(&at, &[])?;
        let policy = self.policy(&inputs);
        let mut requests = self.proposer.requests.lock();
        requests.update(&*self.chain, &at)?;
        let chosen = requests.select(&*self.chain, &at, &policy)?;
        Ok(read(&policy, &requests, &chosen))
    }
}

fn reason(id: u64, request: &PegOut, policy: &Policy<'_>, chosen: &Selection) -> Wait {
    let (max, available) = (policy.max_peg_out(), policy.available());
    let needed = policy.lone_fee(&request.script);
    if chosen.ids.contains(&id) {
        Wait::Turn
    } else if policy.pays_treasury(request) {
        Wait::Treasury
    } else if request.amount > max.max(available) {
        Wait::AboveLimit { max_sat: max.to_sat() }
    } else if request.max_fee < needed {
        Wait::Fee { needed_sat: needed.to_sat() }
    } else if request.amount > available || chosen.held.is_some_and(|held| held <= id) {
        Wait::DailyLimit { available_sat: available.to_sat() }
    } else {
        Wait::Queue
    }
}
