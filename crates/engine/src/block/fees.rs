//! The gas and the fees of committed transactions.

use alloy_consensus::Transaction;
use alloy_primitives::U256;
use revm::context::result::{InvalidTransaction, ResultGas};
use warpline_primitives::Account;

use crate::{BlockRules, InvalidBlock};

/// The fees that the beneficiary is owed since its account was last written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fees {
    sum: U256,
    /// Whether there was any fee. Even a fee of 0 has an effect: before EIP-161 it creates the
    /// account, since then it deletes an empty one.
    touched: bool,
    deletes_empty: bool,
}

impl Fees {
    /// No fees. `deletes_empty` is whether EIP-161 is in force.
    pub(crate) const fn none(deletes_empty: bool) -> Self {
        Self { sum: U256::ZERO, touched: false, deletes_empty }
    }

    /// Whether there was no fee.
    pub(crate) const fn is_none(&self) -> bool {
        !self.touched
    }

    /// Adds the fee of one transaction.
    pub(crate) fn add(&mut self, fee: U256) {
        self.sum += fee;
        self.touched = true;
    }

    /// Whether all fees are 0 under EIP-161, so that an empty beneficiary is deleted.
    pub(crate) fn may_delete(&self) -> bool {
        self.touched && self.deletes_empty && self.sum.is_zero()
    }

    /// Forgets the fees, after the beneficiary's account was written with them.
    pub(crate) fn clear(&mut self) {
        *self = Self::none(self.deletes_empty);
    }

    /// The account after the fees are paid.
    pub(crate) fn credited_to(&self, account: Option<Account>) -> Option<Account> {
        if !self.touched {
            return account;
        }
        let mut credited = account.unwrap_or_default();
        credited.balance += self.sum;
        (!self.deletes_empty || !credited.is_empty()).then_some(credited)
    }
}

/// The gas that the block has used so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BlockGas {
    /// The sum for receipts, after refunds.
    cumulative: u64,
    /// The two kinds of gas of EIP-8037, which have separate limits from Amsterdam on.
    regular: u64,
    state: u64,
    blob: u64,
}

impl BlockRules {
    /// The part of a transaction's `gas` that counts against the block's limit for computation.
    pub(crate) fn gas_of(&self, gas: &ResultGas) -> u64 {
        if self.two_dimensional_gas { gas.block_regular_gas_used() } else { gas.tx_gas_used() }
    }

    /// Checks the cap on both kinds of gas together (EIP-8037), which revm lacks. A development chain has no cap.
    #[doc(hidden)]
    #[inline]
    pub const fn check_total_gas(&self, gas_limit: u64) -> Result<(), InvalidTransaction> {
        let cap = u32::MAX as u64;
        if gas_limit > cap && self.two_dimensional_gas && self.transaction_gas_cap != u64::MAX {
            return Err(InvalidTransaction::TxGasLimitGreaterThanCap { gas_limit, cap });
        }
        Ok(())
    }
}

impl BlockGas {
    /// The gas left for transactions.
    pub(crate) fn available(&self, rules: &BlockRules) -> u64 {
        let used = if rules.two_dimensional_gas { self.regular } else { self.cumulative };
        rules.gas_limit.saturating_sub(used)
    }

    /// Checks that a transaction still fits.
    pub(crate) fn check(
        &self,
        index: usize,
        tx: &impl Transaction,
        rules: &BlockRules,
    ) -> Result<(), InvalidBlock> {
        let gas_limit = tx.gas_limit();
        rules
            .check_total_gas(gas_limit)
            .map_err(|error| InvalidBlock::Transaction { index, error: Box::new(error) })?;
        let available = self.available(rules);
        if gas_limit.min(rules.transaction_gas_cap) > available {
            return Err(InvalidBlock::GasLimit { index, gas_limit, available });
        }
        let available = rules.gas_limit.saturating_sub(self.state);
        if rules.two_dimensional_gas && gas_limit > available {
            return Err(InvalidBlock::GasLimit { index, gas_limit, available });
        }
        Ok(())
    }

    /// Adds a committed transaction. Returns the cumulative gas for its receipt.
    pub(crate) fn add(&mut self, gas: &ResultGas, tx: &impl Transaction) -> u64 {
        self.cumulative += gas.tx_gas_used();
        self.regular += gas.block_regular_gas_used();
        self.state += gas.block_state_gas_used();
        self.blob += tx.blob_gas_used().unwrap_or_default();
        self.cumulative
    }

    /// The gas used by the block, as in its header.
    pub(crate) fn used(&self, rules: &BlockRules) -> u64 {
        if rules.two_dimensional_gas { self.regular.max(self.state) } else { self.cumulative }
    }

    /// The blob gas used by the block.
    pub(crate) const fn blob(&self) -> u64 {
        self.blob
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zero_fee_creates_or_deletes_an_empty_account_as_the_fork_has_it() {
        let empty = Some(Account::default());
        for (deletes_empty, account, expected) in
            [(false, None, empty), (false, empty, empty), (true, None, None), (true, empty, None)]
        {
            let mut fees = Fees::none(deletes_empty);
            assert_eq!(fees.credited_to(account), account, "no transaction, no touch");
            fees.add(U256::ZERO);
            assert_eq!(fees.credited_to(account), expected, "EIP-161: {deletes_empty}");
        }
    }

    #[test]
    fn fees_add_up_until_they_are_cleared() {
        let mut fees = Fees::none(true);
        fees.add(U256::from(3));
        fees.add(U256::from(4));
        let rich = fees.credited_to(Some(Account { nonce: 1, ..Account::default() }));
        assert_eq!(rich.map(|account| (account.balance, account.nonce)), Some((U256::from(7), 1)));
        fees.clear();
        assert!(fees.is_none());
    }
}
