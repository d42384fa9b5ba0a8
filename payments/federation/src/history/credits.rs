//! The [credits](warpline_peg::Credit) of the sidechain as EIP-4895 withdrawals, in the order of
//! their indexes.
//!
//! A deposit is credited after its [sweep](warpline_peg::Sweep). After a deep Bitcoin reorg,
//! finalized sidechain blocks can have credits whose sweep is gone. Such a credit stays as an
//! *advance*: it is deducted from the account's next deposits (`docs/design/peg.md`).

use std::collections::{BTreeMap, BTreeSet};

use alloy_eips::eip4895::Withdrawal;
use alloy_primitives::{Address, B256};
use bitcoin::Amount;

use crate::certificate::Reorg;

/// A satoshi in the unit of withdrawals (EIP-4895), 10^9 wei.
pub(crate) const GWEI_PER_SAT: u64 = 10;

#[derive(Debug, Default)]
pub(super) struct CreditLedger {
    /// Each credit, with the bitcoin height from which the chain has it.
    pub(super) credits: Vec<(u32, Withdrawal)>,
    pub(super) total: Amount,
    /// For each stale block: its height, and the number of credits up to it.
    pub(super) stale: BTreeMap<B256, (u32, u64)>,
    /// What each account has got beyond its deposits, in gwei.
    advances: BTreeMap<Address, u64>,
    /// The handovers that the sidechain has applied from stale blocks. A handover is encoded as one
    /// credit of zero for each new operator. The pairs are its `validator_index`, which identifies
    /// the handover, and the operator's account.
    applied_operators: BTreeSet<(u64, Address)>,
}

impl CreditLedger {
    /// Adds the credits of a sweep, less the advances.
    pub(super) fn add_sweep(&mut self, height: u32, credits: &[Withdrawal]) {
        // A handover that confirms again after a reorg must not reach the contract twice.
        if credits.iter().all(|it| {
            it.amount == 0 && self.applied_operators.contains(&(it.validator_index, it.address))
        }) {
            return;
        }
        for credit in credits {
            let settled = self.advances.get_mut(&credit.address).map_or(0, |advance| {
                let settled = credit.amount.min(*advance);
                *advance -= settled;
                settled
            });
            if settled == 0 || settled < credit.amount {
                self.push(height, Withdrawal { amount: credit.amount - settled, ..*credit });
            }
        }
    }

    pub(super) fn add_reorg(&mut self, reorg: &Reorg) {
        for (block, credits) in &reorg.stale {
            for credit in credits {
                if credit.amount == 0 {
                    self.applied_operators.insert((credit.validator_index, credit.address));
                }
                let advance = self.advances.entry(credit.address).or_default();
                *advance = advance.saturating_add(credit.amount);
                self.push(reorg.height, *credit);
            }
            self.stale.insert(*block, (reorg.height, self.credits.len() as u64));
        }
    }

    fn push(&mut self, height: u32, credit: Withdrawal) {
        assert!(
            self.credits.last().is_none_or(|(last, _)| *last <= height),
            "credits follow the order of Bitcoin"
        );
        self.total += Amount::from_sat(credit.amount / GWEI_PER_SAT);
        self.credits.push((height, Withdrawal { index: self.credits.len() as u64, ..credit }));
    }

    pub(super) fn advance(&self, account: Address) -> Amount {
        Amount::from_sat(self.advances.get(&account).map_or(0, |gwei| gwei / GWEI_PER_SAT))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_gets_each_deposit_once_whatever_its_fee_and_order() {
        let credit = |&(user, sat): &(u8, u64)| Withdrawal {
            address: Address::repeat_byte(user),
            amount: sat * 10,
            ..Default::default()
        };
        let list = |it: &[(u8, u64)]| it.iter().map(credit).collect::<Vec<_>>();
        for (swept, further, advance) in [
            (&[(2, 50), (1, 900)][..], &[][..], 0),
            (&[(1, 941), (2, 50)], &[(1, 41)], 0),
            (&[(1, 880), (3, 7), (2, 50)], &[(3, 7)], 20),
            (&[(1, 30), (1, 900)], &[(1, 30)], 0),
            (&[], &[], 900),
        ] {
            let (mut ledger, given) = (CreditLedger::default(), [(1, 900), (2, 50)]);
            ledger.add_reorg(&Reorg {
                base: B256::ZERO,
                height: 1,
                stale: vec![(B256::repeat_byte(1), list(&given))],
            });
            ledger.add_sweep(1, &list(swept));
            let found: Vec<_> =
                ledger.credits.iter().map(|(_, it)| Withdrawal { index: 0, ..*it }).collect();
            assert_eq!(found, [list(&given), list(further)].concat());
            assert_eq!(ledger.advance(Address::repeat_byte(1)).to_sat(), advance);
        }
    }
}
