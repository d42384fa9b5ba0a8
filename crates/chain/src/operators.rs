//! A change of a peg's operators, as blocks carry it (`docs/design/peg.md#handovers`).
//!
//! A handover on Bitcoin gives one credit of the amount 0 to each new operator. Its `validator_index` has the
//! generation and the threshold. At the end of that block, the peg's contract stores the new operators.

use alloy_eips::eip4895::Withdrawal;
use alloy_primitives::{Address, B256, U256, keccak256};

use crate::{
    block_signature::split_signature,
    peg_contract::{OPERATORS, THRESHOLD},
};

/// The most operators of a peg.
const MAX_OPERATORS: usize = 32;

/// The operators of a peg after a handover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorChange {
    generation: u64,
    threshold: u8,
    accounts: Vec<Address>,
}

impl OperatorChange {
    /// The operators after the handover with the number `generation`, of whom `threshold` must sign.
    pub fn new(generation: u32, threshold: u8, mut accounts: Vec<Address>) -> Self {
        accounts.sort_unstable();
        Self { generation: generation.into(), threshold, accounts }
    }

    /// The last change among the withdrawals of a block, if there is one.
    pub fn of(withdrawals: &[Withdrawal]) -> Option<Self> {
        let (credits, _) = split_signature(withdrawals);
        let marks = || credits.iter().filter(|it| it.amount == 0 && it.validator_index > 0);
        let last = marks().next_back()?.validator_index;
        let accounts = marks().filter(|it| it.validator_index == last).map(|it| it.address);
        Some(Self {
            generation: last >> 8,
            threshold: last.to_le_bytes()[0],
            accounts: accounts.collect(),
        })
    }

    /// The credits that carry the change, from the index `first` on.
    pub fn withdrawals(&self, first: u64) -> impl Iterator<Item = Withdrawal> {
        let validator_index = self.generation << 8 | u64::from(self.threshold);
        let credit =
            move |(index, &address)| Withdrawal { index, validator_index, address, amount: 0 };
        (first..).zip(&self.accounts).map(credit)
    }

    /// The storage slot of the peg's contract with the number of handovers. Its code does not use this slot.
    pub fn generation_slot() -> U256 {
        keccak256("warpline handovers").into()
    }

    /// The storage slots of the peg's contract, with their new values.
    pub fn storage(&self) -> impl Iterator<Item = (U256, U256)> {
        let first: U256 = keccak256(B256::from(OPERATORS)).into();
        let entries = (0..MAX_OPERATORS).map(move |at| {
            let account = self.accounts.get(at).copied().unwrap_or_default();
            (first + U256::from(at), account.into_word().into())
        });
        entries.chain([
            (OPERATORS, U256::from(self.accounts.len())),
            (THRESHOLD, U256::from(self.threshold)),
            (Self::generation_slot(), U256::from(self.generation)),
        ])
    }
}

#[cfg(test)]
mod tests {
    use alloy_primitives::B512;

    use super::*;
    use crate::BlockSignature;

    #[test]
    fn the_last_change_of_a_block_counts() {
        let accounts = |bytes: &[u8]| bytes.iter().map(|it| Address::repeat_byte(*it)).collect();
        let [first, second] =
            [(1, 2, &[3, 1, 2][..]), (2, 1, &[4])].map(|(generation, threshold, it)| {
                OperatorChange::new(generation, threshold, accounts(it))
            });
        let credit =
            Withdrawal { index: 4, validator_index: 0, address: Address::ZERO, amount: 10 };
        let signature = BlockSignature(B512::repeat_byte(7)).withdrawals();
        let all: Vec<_> = first
            .withdrawals(0)
            .chain(second.withdrawals(3))
            .chain([credit])
            .chain(signature)
            .collect();
        assert_eq!(OperatorChange::of(&all[..3]), Some(first));
        assert_eq!(OperatorChange::of(&all), Some(second));
        assert_eq!(OperatorChange::of(&all[4..]), None);
    }
}
