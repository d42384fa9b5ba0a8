//! Transactions that users have published on Bitcoin, so that no sequencer can leave them out (`docs/design/peg.md#forced-withdrawals`).

use alloy_consensus::{Transaction as _, transaction::Recovered};
use alloy_primitives::U256;
use warpline_primitives::Transaction;

/// A request for a withdrawal that Bitcoin shows.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Forced {
    /// The signed request.
    pub transaction: Recovered<Transaction>,
    /// The height of the first bitcoin block that the chain cannot name while it ignores the request.
    pub deadline: u32,
}

impl Forced {
    /// A request with its deadline.
    pub const fn new(transaction: Recovered<Transaction>, deadline: u32) -> Self {
        Self { transaction, deadline }
    }

    /// Whether a block with `base_fee` can start with the request, if its sender has this nonce and balance.
    /// Amounts are in wei. Only such a request binds a sequencer.
    pub fn is_executable(&self, nonce: u64, balance: U256, base_fee: u64) -> bool {
        let it = &self.transaction;
        let cost = U256::from(it.max_fee_per_gas()) * U256::from(it.gas_limit());
        it.nonce() == nonce
            && it.max_fee_per_gas() >= base_fee.into()
            && cost.checked_add(it.value()).is_some_and(|needed| needed <= balance)
    }
}
