//! The rules for a single transaction that depend only on the chain.

use alloy_consensus::{Transaction as _, TxType};
use alloy_hardforks::{EthereumHardfork, EthereumHardforks};
use warpline_primitives::Transaction;

use crate::ChainSpec;

/// A transaction does not belong to this chain, or comes before its fork.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    /// A later fork introduces this type of transaction.
    #[error("transaction type {found} is only valid since {fork}")]
    Type {
        /// The fork that introduces the type.
        fork: EthereumHardfork,
        /// The transaction's type.
        found: TxType,
    },
    /// The transaction has a chain id before Spurious Dragon (EIP-155).
    #[error("replay protection is only valid since Spurious Dragon")]
    ReplayProtected,
    /// The transaction has the id of another chain (EIP-155).
    #[error("expected chain id {expected}, found {found}")]
    ChainId {
        /// The id of this chain.
        expected: u64,
        /// The chain id in the transaction.
        found: u64,
    },
}

impl ChainSpec {
    /// Checks the type and the chain id of a transaction in block `number` at `timestamp`.
    ///
    /// # Errors
    /// The first broken rule.
    pub fn validate_transaction(
        &self,
        transaction: &Transaction,
        number: u64,
        timestamp: u64,
    ) -> Result<(), TransactionError> {
        let active = |fork| {
            let condition = self.ethereum_fork_activation(fork);
            condition.active_at_timestamp_or_number(timestamp, number)
        };
        let found = transaction.tx_type();
        let fork = introduced_by(found);
        if !active(fork) {
            return Err(TransactionError::Type { fork, found });
        }
        let Some(found) = transaction.chain_id() else { return Ok(()) };
        // Development tools sign with a chain id under all rules.
        if !active(EthereumHardfork::SpuriousDragon) && self.dev_rules().is_none() {
            return Err(TransactionError::ReplayProtected);
        }
        let expected = self.chain_id();
        if found == expected { Ok(()) } else { Err(TransactionError::ChainId { expected, found }) }
    }
}

/// The fork that introduced a type of transaction.
const fn introduced_by(tx_type: TxType) -> EthereumHardfork {
    match tx_type {
        TxType::Legacy => EthereumHardfork::Frontier,
        TxType::Eip2930 => EthereumHardfork::Berlin,
        TxType::Eip1559 => EthereumHardfork::London,
        TxType::Eip4844 => EthereumHardfork::Cancun,
        TxType::Eip7702 => EthereumHardfork::Prague,
    }
}
