//! The details in which nodes execute calls differently.

use alloy_evm::EvmEnv;
use alloy_rpc_types_eth::TransactionRequest;
use revm::context::TxEnv;

/// anvil's limit for the memory of a call, unless the chain has its own.
const ANVIL_MEMORY_BYTES: u64 = u32::MAX as u64;

/// Which node a call imitates. The plain functions, such as [`call`](crate::call), imitate Geth.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallStyle {
    /// A call without a price sees a base fee of 0. Any other call must offer the base fee.
    #[default]
    Geth,
    /// As Geth, but a call may offer less than the base fee, as on Hardhat.
    Development,
    /// A call may offer any price, and sees the base fee of its block. Its default gas is the gas limit
    /// of the block. An estimate is the lowest gas limit with which the call succeeds.
    Anvil,
}

impl CallStyle {
    /// Applies the defaults of this style to a transaction with Geth's.
    pub(super) fn adjust(self, request: &TransactionRequest, tx: &mut TxEnv, env: &mut EvmEnv) {
        let base_fee = env.block_env.basefee;
        super::request::lower_prices(tx, env);
        env.cfg_env.disable_base_fee = self != Self::Geth;
        if self != Self::Anvil {
            return;
        }
        env.block_env.basefee = base_fee;
        if env.cfg_env.memory_limit == u64::MAX {
            env.cfg_env.memory_limit = ANVIL_MEMORY_BYTES;
        }
        if request.gas.is_none() {
            tx.gas_limit = tx.gas_limit.min(env.block_env.gas_limit);
        }
        if request.max_priority_fee_per_gas.is_none() {
            tx.gas_priority_fee = tx.gas_priority_fee.map(|_| tx.gas_price);
        }
    }
}
