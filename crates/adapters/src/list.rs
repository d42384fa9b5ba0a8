//! Executes a list of revm's transactions, without a block around them.

mod vm;

use std::marker::PhantomData;

use alloy_consensus::{Header, transaction::Recovered};
use alloy_evm::EvmEnv;
use alloy_primitives::B256;
use revm::{
    context::{TxEnv, result::ExecutionResult},
    primitives::hardfork::SpecId,
};
use warpline_engine::{
    BlockVm, Budget, Charges, DeferringEvmFactory, Engine, EngineConfig, Ethereum, ExecutionError,
    PoolError, SkipReason, Strategy,
};
use warpline_primitives::{RecoveredBlock, StateDiff, StateSource, WorkCounts};

use vm::{Item, ListVm};

/// Executes transactions on all cores, with the results of a loop over revm that commits each one.
///
/// It makes no system calls, and pays no withdrawals or rewards. Keep one executor: it owns the threads and the analysed code.
#[derive(Clone, Debug)]
pub struct ListExecutor {
    /// Only its workers and caches serve.
    engine: Engine,
    factory: DeferringEvmFactory,
    strategy: Strategy,
}

/// The results of a list of transactions.
#[derive(Debug)]
#[non_exhaustive]
pub struct ListOutput {
    /// One for each transaction, in order. An error means that it is invalid or exceeds the block's gas limit. It has then
    /// changed nothing. A verifier must reject such a block.
    pub results: Vec<Result<ExecutionResult, SkipReason>>,
    /// All changes, with the fees.
    pub state: StateDiff,
    /// The gas for the block's header.
    pub gas_used: u64,
    /// The work, which depends on the schedule.
    pub work: WorkCounts,
}

impl ListExecutor {
    /// An executor whose EVMs have the precompiles of `factory`.
    ///
    /// # Errors
    /// If the threads cannot start.
    pub fn new(factory: DeferringEvmFactory, config: EngineConfig) -> Result<Self, PoolError> {
        Ok(Self {
            engine: Engine::new(Ethereum::mainnet(), config)?,
            factory,
            strategy: Strategy::Auto,
        })
    }

    /// An executor on the same threads that uses `strategy`.
    #[must_use]
    pub fn with_strategy(&self, strategy: Strategy) -> Self {
        Self { strategy, ..self.clone() }
    }

    /// The engine, for [`bundle_state`](crate::bundle_state) and [`commit_to`](crate::commit_to).
    pub const fn engine(&self) -> &Engine<impl BlockVm> {
        &self.engine
    }

    /// Executes `transactions` in `env`, on the state that `source` reads.
    ///
    /// # Errors
    /// [`ExecutionError::StateRead`] if `source` fails, and [`ExecutionError::EngineBug`] after a panic or a fatal error of
    /// a precompile.
    pub fn execute<S: StateSource>(
        &self,
        env: EvmEnv,
        transactions: impl IntoIterator<Item = TxEnv>,
        source: &S,
    ) -> Result<ListOutput, ExecutionError<S::Error>> {
        self.execute_charged(env, transactions.into_iter().map(|tx| (tx, ())), source)
    }

    /// As [`execute`](Self::execute), with a chain's own fees or forced transactions.
    ///
    /// # Errors
    /// As [`execute`](Self::execute).
    pub fn execute_charged<C: Charges + Clone + Send + Sync + 'static, S: StateSource>(
        &self,
        env: EvmEnv,
        transactions: impl IntoIterator<Item = (TxEnv, C)>,
        source: &S,
    ) -> Result<ListOutput, ExecutionError<S::Error>> {
        let recovered = |(tx, charges): (TxEnv, C)| {
            let sender = tx.caller;
            Recovered::new_unchecked(Item { tx, charges }, sender)
        };
        // The engine estimates times from the header.
        let base_fee_per_gas =
            env.cfg_env.spec.is_enabled_in(SpecId::LONDON).then_some(env.block_env.basefee);
        let block = RecoveredBlock {
            header: Header { base_fee_per_gas, ..Header::default() },
            hash: B256::ZERO,
            transactions: transactions.into_iter().map(recovered).collect(),
            ommers: Vec::new(),
            withdrawals: None,
        };
        let vm = ListVm { env, factory: self.factory, charges: PhantomData };
        let built =
            self.engine.with_vm(vm).build(&block, source, Budget::default(), self.strategy)?;
        let output = built.output;
        let mut executed = output.receipts.into_iter().map(Ok);
        let mut results = Vec::with_capacity(block.transactions.len());
        for skipped in built.skipped {
            results.extend(executed.by_ref().take(skipped.index - results.len()));
            results.push(Err(skipped.reason));
        }
        results.extend(executed);
        Ok(ListOutput {
            results,
            state: output.state,
            gas_used: output.gas_used,
            work: output.work,
        })
    }
}
