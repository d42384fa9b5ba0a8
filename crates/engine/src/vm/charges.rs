//! Chains that run Ethereum's EVM, and have fees or transactions of their own.
//!
//! A chain describes each transaction as a [`TxEnv`] with its [`Charges`]. The engine then defers the beneficiary's
//! fee, and lets the payments to the chain's other fee accounts commute.

use alloy_consensus::transaction::{Recovered, TxHashRef};
use alloy_evm::{Database, EvmEnv, EvmFactory, eth::EthEvmContext};
use alloy_primitives::{Address, U256};
use revm::{
    context::{
        BlockEnv, TxEnv,
        result::{EVMError, HaltReason, InvalidTransaction},
    },
    primitives::hardfork::SpecId,
};
use warpline_primitives::RecoveredBlock;

use super::{BlockVm, DeferringEvmFactory};

/// The steps that a chain adds around one transaction. `()` adds none.
///
/// The engine runs transactions in parallel although these steps change balances. That is only correct if they keep
/// three rules:
///
/// - Only [`before`](Self::before) takes money, and only from the sender.
/// - [`after`](Self::after) only adds to balances, and each amount is at most the sender's prepayment.
/// - No step lets anything else depend on a balance.
///
/// A [forced](Self::is_forced) transaction is exempt from these rules. The steps may read any storage through the
/// database of the context. The engine validates these reads, and they do not make a slot warm (EIP-2929).
pub trait Charges {
    /// The only accounts whose slots the steps use in the journal; `None` for any account. The engine does not
    /// [repair](crate::Technique::Repair) these slots.
    const JOURNALED_SLOTS_OF: Option<&'static [Address]> = None;

    /// Whether the chain forces the transaction into the block, as a rollup does with a deposit.
    ///
    /// The engine then checks neither its nonce nor its price, nor the limits of EIP-3607, EIP-3860 and EIP-7825. It
    /// raises the sender's nonce, and pays the beneficiary nothing. The gas price must be 0.
    fn is_forced(&self) -> bool {
        false
    }

    /// Gas that the sender gets back after all of Ethereum's rules. The receipt and all fees count the lower gas.
    ///
    /// The transaction is invalid if it has used less.
    fn rebate(&self) -> u64 {
        0
    }

    /// Runs before the sender pays for the gas. Returns the wei that it has taken from the sender.
    ///
    /// # Errors
    /// If the transaction is invalid or the database fails.
    fn before<DB: Database>(
        &mut self,
        _context: &mut EthEvmContext<DB>,
    ) -> Result<U256, EVMError<DB::Error>> {
        Ok(U256::ZERO)
    }

    /// Runs after the sender got the unused gas back. `gas_used` is the gas in the receipt.
    ///
    /// # Errors
    /// As [`before`](Self::before).
    fn after<DB: Database>(
        &mut self,
        _context: &mut EthEvmContext<DB>,
        _gas_used: u64,
    ) -> Result<(), EVMError<DB::Error>> {
        Ok(())
    }

    /// Runs if the transaction is invalid, after its changes are undone. The default returns `error`.
    ///
    /// If this returns a reason, the block includes the transaction anyway. It then halts for this reason, uses all
    /// its gas, and changes only what this step changes.
    ///
    /// # Errors
    /// As [`before`](Self::before).
    fn instead<DB: Database>(
        &mut self,
        _context: &mut EthEvmContext<DB>,
        error: InvalidTransaction,
    ) -> Result<HaltReason, EVMError<DB::Error>> {
        Err(error.into())
    }
}

impl Charges for () {
    const JOURNALED_SLOTS_OF: Option<&'static [Address]> = Some(&[]);
}

/// A chain whose transactions are those of Ethereum with [`Charges`]. Tracers and gas surveys work for such a chain.
pub trait ChargedVm:
    BlockVm<
        Factory: EvmFactory<Spec = SpecId, BlockEnv = BlockEnv, HaltReason = HaltReason>,
        Transaction: TxHashRef,
    >
{
    /// The steps around a transaction.
    type Charges: Charges + Clone;

    /// The factory of Ethereum's EVM with the chain's precompiles, for a block with the environment `env`.
    fn base_factory(&self, env: &EvmEnv) -> DeferringEvmFactory;

    /// A transaction of a block with the environment `env`, as that EVM takes it.
    fn charged(&self, env: &EvmEnv, tx: &Recovered<Self::Transaction>) -> (TxEnv, Self::Charges);

    /// As [`charged`](Self::charged), with what [`BlockVm::in_block`] adds.
    ///
    /// # Panics
    /// If `block` has no transaction at `index`.
    fn charged_at(
        &self,
        env: &EvmEnv,
        block: &RecoveredBlock<Self::Transaction>,
        index: usize,
    ) -> (TxEnv, Self::Charges) {
        self.charged(env, &block.transactions[index])
    }

    /// The number of logs in a receipt. With the default, `None`, the traces of a whole block number the logs of each
    /// transaction from zero.
    fn log_count(_receipt: &Self::Receipt) -> Option<usize> {
        None
    }
}
