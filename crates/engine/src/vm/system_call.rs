//! System calls as in `process_unchecked_system_transaction` of the execution specification.
//!
//! revm's own differ in two ways. They have the reservoir of EIP-8037 as ordinary gas, in all forks. And precompiles are
//! warm in them if the same EVM has executed a transaction.

use std::marker::PhantomData;

use alloy_eips::eip4895::Withdrawal;
use alloy_evm::{Database, eth::EthEvmContext};
use alloy_primitives::{Address, Bytes, U256, map::AddressSet};
use revm::{
    DatabaseCommit,
    context::{
        Cfg as _, JournalTr as _, TxEnv,
        result::{EVMError, HaltReason, ResultAndState},
    },
    context_interface::cfg::gas::GasTracker,
    handler::{Handler, PrecompileProvider, SystemCallTx as _},
    interpreter::{InitialAndFloorGas, InterpreterResult},
    primitives::eip8037::{CPSB_GLAMSTERDAM, SSTORE_SET_BYTES},
    state::Account,
};
use warpline_chain::REQUEST_CONTRACTS;

use super::PlainEvm;

/// The gas for the execution of a system call (EIP-4788).
const GAS: u64 = 30_000_000;
/// Its state gas since Amsterdam, which pays for 16 new slots (EIP-8037).
const RESERVOIR: u64 = 16 * SSTORE_SET_BYTES * CPSB_GLAMSTERDAM;
/// Its gas on a chain with [legacy system calls](warpline_chain::ChainSpec::has_legacy_system_calls).
const LEGACY_GAS: u64 = 31_566_720;

/// Calls `contract` as [`Evm::transact_system_call`](alloy_evm::Evm::transact_system_call) does.
///
/// # Errors
/// If the database fails.
#[doc(hidden)]
pub fn system_call<DB, I, P>(
    evm: &mut PlainEvm<DB, I, P>,
    caller: Address,
    contract: Address,
    data: Bytes,
    is_legacy: bool,
) -> Result<ResultAndState, EVMError<DB::Error>>
where
    DB: Database,
    P: PrecompileProvider<EthEvmContext<DB>, Output = InterpreterResult>,
{
    let mut handler = SystemCall { evm: PhantomData, gas: LEGACY_GAS, reservoir: 0 };
    let journal = &mut evm.ctx.journaled_state;
    if !is_legacy {
        handler.gas = GAS;
        // The next transaction finds the set empty, and fills it again.
        journal.warm_precompiles(&AddressSet::default());
        if evm.ctx.cfg.is_amsterdam_eip8037_enabled() {
            handler.reservoir = RESERVOIR;
            journal.warm_precompiles(evm.precompiles.warm_addresses());
            journal.warm_coinbase_account(evm.ctx.block.beneficiary);
            journal.warm_access_list([(caller, Default::default())].into_iter().collect());
        }
    }
    let gas_limit = handler.gas + handler.reservoir;
    evm.ctx.tx = TxEnv { gas_limit, ..TxEnv::new_system_tx_with_caller(caller, contract, data) };
    let result = handler.run_system_call(evm);
    let state = evm.ctx.journaled_state.finalize();
    Ok(ResultAndState::new(result?, state))
}

/// Commits the `withdrawals` to request contracts once more, after the requests. No balance changes.
///
/// revm's `State` drops a change from its access list if the same step then commits the account unchanged, as a system
/// call does.
///
/// # Errors
/// If the database fails.
#[doc(hidden)]
pub fn relist_withdrawals<DB: Database + DatabaseCommit>(
    db: &mut DB,
    withdrawals: &[Withdrawal],
) -> Result<(), DB::Error> {
    for address in REQUEST_CONTRACTS.iter().map(|it| it.address) {
        let amount: U256 =
            withdrawals.iter().filter(|it| it.address == address).map(Withdrawal::amount_wei).sum();
        if !amount.is_zero()
            && let Some(now) = db.basic(address)?
        {
            let before = now.clone().with_balance(now.balance.saturating_sub(amount));
            let account = Account::from(before).with_info(now).with_touched_mark();
            db.commit([(address, account)].into_iter().collect());
        }
    }
    Ok(())
}

/// revm's handler for mainnet, with a given amount of gas.
struct SystemCall<EVM> {
    evm: PhantomData<EVM>,
    gas: u64,
    reservoir: u64,
}

impl<DB, I, P> Handler for SystemCall<PlainEvm<DB, I, P>>
where
    DB: Database,
    P: PrecompileProvider<EthEvmContext<DB>, Output = InterpreterResult>,
{
    type Evm = PlainEvm<DB, I, P>;
    type Error = EVMError<DB::Error>;
    type HaltReason = HaltReason;

    fn tx_gas(&self, _: &mut Self::Evm, _: &InitialAndFloorGas) -> GasTracker {
        GasTracker::new(self.gas + self.reservoir, self.gas, self.reservoir)
    }
}
