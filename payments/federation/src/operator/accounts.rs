//! The status of an account's deposits, for the wallet page.
//!
//! A deposit gets its [credit](warpline_peg::Credit) once its [sweep](warpline_peg::Sweep) has
//! enough confirmations.

use alloy_primitives::Address;
use bitcoin::{OutPoint, Script};
use serde::Serialize;
use warpline_peg::{Group, PegIn};

use crate::{Explanation, Operator, Wait};

/// The most waiting deposits in an answer, and the most swept ones.
const MAX_DEPOSITS: usize = 20;

/// A payment in a bitcoin block to a deposit address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Deposit {
    /// The output.
    pub payment: OutPoint,
    /// Its value.
    pub amount_sat: u64,
    /// The value less its part of the sweep's fee; `None` until a sweep in a block has taken it in.
    pub credit_sat: Option<u64>,
    /// The bitcoin blocks that must follow that sweep before the chain gives the credit.
    pub missing_blocks: Option<u32>,
    /// Why no sweep has taken it in, if the operator can tell.
    pub waits: Option<Explanation>,
}

impl Operator {
    /// The operators that hold the treasury after all handovers.
    pub fn present_operators(&self) -> Group {
        self.bitcoin.present_peg().operators().clone()
    }

    /// The 20 largest waiting deposits for an account, and then its 20 newest swept ones.
    pub fn deposits_of(&self, account: Address) -> Vec<Deposit> {
        let confirmations = self.bitcoin.description().confirmations;
        let new_deposit = |it: &PegIn| Deposit {
            payment: it.outpoint,
            amount_sat: it.value.to_sat(),
            credit_sat: None,
            missing_blocks: None,
            waits: None,
        };
        let history = self.bitcoin.history();
        let own = history.peg_ins().filter(|it| account == Address::from(it.terms.recipient));
        let (mut waiting, mut swept) = (Vec::new(), Vec::new());
        for peg_in in own {
            match history.swept_at(peg_in.outpoint, &peg_in.terms) {
                Some(height) => swept.push((height, *peg_in)),
                None => waiting.push(*peg_in),
            }
        }
        swept.sort_by_key(|(height, _)| *height);
        let swept = swept.iter().rev().take(MAX_DEPOSITS).map(|(height, peg_in)| {
            let sweeps = history.settlements().rev().take_while(|(at, _)| at >= height);
            let credit =
                sweeps.flat_map(|(_, it)| &it.credits).find(|it| it.source == peg_in.outpoint);
            let missing =
                height.saturating_add(confirmations).saturating_sub(history.next_height());
            let credit_sat = Some(credit.map_or(0, |it| it.amount.to_sat()));
            Deposit { credit_sat, missing_blocks: Some(missing), ..new_deposit(peg_in) }
        });
        let swept: Vec<_> = swept.collect();
        // Release the read lock, which the explanations take again.
        drop(history);
        // Largest first, so that a dust attack cannot hide a deposit.
        waiting.sort_by_key(|it| std::cmp::Reverse(it.value));
        let waiting = waiting.iter().take(MAX_DEPOSITS).filter_map(|peg_in| {
            match self.why_deposit_waits(peg_in).ok() {
                // The owner has reclaimed it, or a sweep is in a block that the operator has not read.
                Some(Wait::Unconfirmed) => None,
                wait => Some(Deposit { waits: wait.map(Into::into), ..new_deposit(peg_in) }),
            }
        });
        waiting.chain(swept).collect()
    }

    /// Whether a withdrawal to `script` would go to the address of a treasury, which credits nobody for it.
    pub fn is_treasury(&self, script: &Script) -> bool {
        self.bitcoin.present_peg().is_treasury(script)
    }
}
