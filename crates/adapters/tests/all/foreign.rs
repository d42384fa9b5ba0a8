//! An EVM that shares no code with the engine's gets checkpoints, stated nonces and commuting balances.

use std::{error::Error, time::Duration};

use alloy_consensus::transaction::Recovered;
use alloy_eips::eip7685::Requests;
use alloy_evm::{
    Database, EthEvm, EthEvmFactory, Evm, EvmEnv, EvmFactory, block::BlockExecutionError,
    eth::EthEvmContext, precompiles::PrecompilesMap,
};
use alloy_primitives::{Address, Bytes, U256};
use revm::{
    Inspector,
    context::{
        BlockEnv, CfgEnv, DBErrorMarker, TxEnv,
        result::{EVMError, ExecutionResult, HaltReason, ResultAndState},
    },
    inspector::NoOpInspector,
    primitives::hardfork::SpecId,
};
use warpline_engine::{
    BalanceUses, BlockDb, BlockRules, BlockVm, Engine, EngineConfig, Ethereum, Noted, Strategy,
    Supervisor, testing::Perturbation,
};
use warpline_primitives::{RecoveredBlock, Transaction};
use warpline_testkit::{Asm, BENEFICIARY, Case, Fork, Tx, account, op, within};

/// alloy-evm's EVM, in which a failed transaction computes for ever.
#[derive(Clone, Debug)]
struct Foreign(Ethereum);

struct ForeignEvm<DB: Database, I = NoOpInspector>(
    EthEvm<DB, I, PrecompilesMap>,
    Option<Supervisor<DB>>,
);

impl BlockVm for Foreign {
    type Factory = Self;
    type Transaction = Transaction;
    type Receipt = ExecutionResult;
    const NOTES_BALANCES: bool = true;

    fn factory(&self) -> &Self {
        self
    }
    fn env(&self, block: &RecoveredBlock) -> EvmEnv {
        self.0.env(block)
    }
    fn rules(&self, env: &EvmEnv) -> BlockRules {
        self.0.rules(env)
    }
    fn tx_env(&self, tx: &Recovered<Transaction>) -> TxEnv {
        self.0.tx_env(tx)
    }
    fn transact_noting<DB: Database>(
        &self,
        evm: &mut ForeignEvm<DB>,
        tx: TxEnv,
    ) -> Result<Noted<HaltReason>, EVMError<DB::Error>> {
        // The contract of these tests reads no balance.
        let cost = U256::from(tx.gas_price) * U256::from(tx.gas_limit);
        let balances =
            BalanceUses::declared(tx.caller, [(tx.caller, cost), (BENEFICIARY, U256::ZERO)]);
        Ok(Noted { transacted: self.transact(evm, tx)?, balances })
    }
    fn supervise<DB: Database>(&self, evm: &mut ForeignEvm<DB>, supervisor: Supervisor<DB>) {
        evm.1 = Some(supervisor);
    }
    fn receipt(&self, _: &Recovered<Transaction>, result: ExecutionResult) -> ExecutionResult {
        result
    }
    fn set_cumulative_gas(_: &mut ExecutionResult, _: u64) {}
    fn pre_block<DB: BlockDb>(
        &self,
        _: &mut ForeignEvm<DB>,
        _: &RecoveredBlock,
    ) -> Result<(), BlockExecutionError> {
        Ok(())
    }
    fn post_block<DB: BlockDb>(
        &self,
        _: &mut ForeignEvm<DB>,
        _: &RecoveredBlock,
        _: &[ExecutionResult],
    ) -> Result<Requests, BlockExecutionError> {
        Ok(Requests::default())
    }
}

impl EvmFactory for Foreign {
    type Evm<DB: Database, I: Inspector<EthEvmContext<DB>>> = ForeignEvm<DB, I>;
    type Context<DB: Database> = EthEvmContext<DB>;
    type Tx = TxEnv;
    type Error<DBError: DBErrorMarker> = EVMError<DBError>;
    type HaltReason = HaltReason;
    type Spec = SpecId;
    type BlockEnv = BlockEnv;
    type Precompiles = PrecompilesMap;

    fn create_evm<DB: Database>(&self, db: DB, env: EvmEnv) -> ForeignEvm<DB> {
        ForeignEvm(EthEvmFactory::default().create_evm(db, env), None)
    }
    fn create_evm_with_inspector<DB: Database, I: Inspector<EthEvmContext<DB>>>(
        &self,
        db: DB,
        env: EvmEnv,
        inspector: I,
    ) -> ForeignEvm<DB, I> {
        ForeignEvm(EthEvmFactory::default().create_evm_with_inspector(db, env, inspector), None)
    }
}

impl<DB: Database, I: Inspector<EthEvmContext<DB>>> Evm for ForeignEvm<DB, I> {
    type DB = DB;
    type Tx = TxEnv;
    type Error = EVMError<DB::Error>;
    type HaltReason = HaltReason;
    type Spec = SpecId;
    type BlockEnv = BlockEnv;
    type Precompiles = PrecompilesMap;
    type Inspector = I;

    fn transact_raw(&mut self, tx: TxEnv) -> Result<ResultAndState, Self::Error> {
        let done = self.0.transact_raw(tx)?;
        while let Some(supervisor) = self.1.as_ref().filter(|_| !done.result.is_success()) {
            supervisor.checkpoint(self.0.db_mut(), 16_000, 16_000)?;
        }
        Ok(done)
    }
    fn block(&self) -> &BlockEnv {
        self.0.block()
    }
    fn cfg_env(&self) -> &CfgEnv {
        self.0.cfg_env()
    }
    fn chain_id(&self) -> u64 {
        self.0.chain_id()
    }
    fn transact_system_call(
        &mut self,
        from: Address,
        to: Address,
        data: Bytes,
    ) -> Result<ResultAndState, Self::Error> {
        self.0.transact_system_call(from, to, data)
    }
    fn finish(self) -> (DB, EvmEnv) {
        self.0.finish()
    }
    fn set_inspector_enabled(&mut self, enabled: bool) {
        self.0.set_inspector_enabled(enabled);
    }
    fn components(&self) -> (&DB, &I, &PrecompilesMap) {
        self.0.components()
    }
    fn components_mut(&mut self) -> (&mut DB, &mut I, &mut PrecompilesMap) {
        self.0.components_mut()
    }
}

/// Executes the calls of one sender to a number of `counters`. A call fails on an outdated counter. Returns the repeated
/// executions in the usual schedule, and in disturbed ones.
fn reexecutions(counters: u64) -> Result<[u64; 2], Box<dyn Error>> {
    let code = Asm::new().arg(0).op(op::SLOAD).arg(1).op(op::SUB).if_top(Asm::revert);
    let call = |it| Tx::call(account(0xa1), account(0xcc)).args(&[it % counters, it / counters]);
    let case = Case::new(Fork::Shanghai)
        .fund_all([account(0xa1), BENEFICIARY])
        .contract(account(0xcc), code.arg(1).push(1).op(op::ADD).arg(0).op(op::SSTORE))
        .txs((0..24).map(call));
    let vm = Foreign(Ethereum::new(case.chain().clone()));
    let usual = Engine::new(vm, EngineConfig::with_threads(2))?;
    let expected = usual.execute_with(&case.block(), case.state(), Strategy::Sequential)?;
    let mut sums = [0; 2];
    for seed in 0..20 {
        for (sum, engine) in
            sums.iter_mut().zip([&usual, &usual.perturbed(Perturbation::seeded(seed))])
        {
            let found = engine.execute_with(&case.block(), case.state(), Strategy::Parallel(2))?;
            expected.compare(&found)?;
            *sum += found.work.reexecutions;
        }
    }
    Ok(sums)
}

#[test]
fn declared_balances_and_stated_nonces_cause_no_conflict() {
    assert_eq!(reexecutions(24).unwrap()[0], 0);
}

#[test]
fn a_checkpoint_ends_an_outdated_execution() {
    within(Duration::from_secs(900), || assert!(reexecutions(1).unwrap()[1] > 0));
}
