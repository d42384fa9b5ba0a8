//! Checks transactions without executing them.
//!
//! revm makes the same checks when it executes a block. So only the state or the prices can later
//! make a checked transaction invalid.

use alloy_consensus::{Header, transaction::Recovered};
use alloy_evm::{EvmEnv, FromRecoveredTx};
use revm::{
    context::{Cfg, Context, Journal, JournalTr, LocalContext, TxEnv},
    context_interface::cfg::gas_params::Eip2780TxInfo,
    database_interface::EmptyDB,
    handler::validation::{validate_initial_tx_gas_with_gas_params, validate_tx_env},
};
use warpline_engine::{
    Ethereum,
    ethereum::{env_of_header, rules_of},
};
use warpline_primitives::Transaction;

use crate::CallRule;

/// The rules for a transaction in one block that depend neither on the state nor on the prices of
/// the block.
#[derive(Clone, Debug)]
pub struct TransactionRules {
    env: EvmEnv,
}

impl TransactionRules {
    /// The rules of the block with `header`.
    pub fn new(vm: &Ethereum, header: &Header) -> Self {
        let mut env = env_of_header(vm.spec(), header);
        env.block_env.basefee = 0;
        if let Some(blob) = &mut env.block_env.blob_excess_gas_and_price {
            blob.blob_gasprice = 0;
        }
        Self { env }
    }

    /// Checks the gas limit, the intrinsic gas, the tip, and the sizes of initcode and lists.
    ///
    /// # Errors
    /// The first broken rule.
    pub fn check(&self, transaction: &Recovered<Transaction>) -> Result<(), CallRule> {
        let (cfg, block) = (&self.env.cfg_env, &self.env.block_env);
        let tx = TxEnv::from_recovered_tx(transaction.inner(), transaction.signer());
        let context = Context {
            block,
            tx: &tx,
            cfg,
            journaled_state: Journal::<EmptyDB>::new(EmptyDB::new()),
            chain: (),
            local: LocalContext::default(),
            error: Ok(()),
        };
        let eip2780 = cfg.is_amsterdam_eip2780_enabled().then(|| Eip2780TxInfo {
            value: tx.value,
            is_self_transfer: tx.kind.to() == Some(&tx.caller),
        });
        validate_tx_env(context, cfg.spec)
            .and_then(|()| rules_of(&self.env, false).check_total_gas(tx.gas_limit))
            .and_then(|()| {
                validate_initial_tx_gas_with_gas_params(
                    &tx,
                    cfg.spec,
                    cfg.gas_params(),
                    cfg.is_eip7623_disabled(),
                    cfg.is_amsterdam_eip8037_enabled(),
                    cfg.tx_gas_limit_cap(),
                    eip2780,
                )
            })
            .map(drop)
            .map_err(|error| CallRule::of(error, &tx, block, cfg.max_initcode_size()))
    }
}
