//! A block executor for alloy-evm that runs on the engine.

mod whole_block;

use alloy_consensus::{Transaction, TransactionEnvelope, TxReceipt, transaction::Recovered};
use alloy_eips::Encodable2718;
use alloy_evm::{
    Database, Evm, FromRecoveredTx, FromTxWithEncoded, RecoveredTx as _,
    block::{
        BlockExecutionError, BlockExecutionResult, BlockExecutor, ExecutableTx, GasOutput, StateDB,
        state_changes::post_block_withdrawals_balance_increments,
    },
    eth::{
        EthBlockExecutor, EthEvmContext, EthTxResult, receipt_builder::ReceiptBuilder,
        spec::EthExecutorSpec,
    },
};
use alloy_primitives::Log;
use revm::{
    Inspector,
    context::{TxEnv, result::HaltReason},
    database_interface::DatabaseCommitExt as _,
};
use warpline_engine::{
    DeferringEvm, DeferringEvmFactory, Engine, Strategy,
    ethereum::{WithoutDao, dao_change, is_dao_block},
    relist_withdrawals,
};

use crate::{ParentSource, bundle::overwritten};

/// Executes a block as alloy-evm's `EthBlockExecutor` does.
/// [`execute_block`](BlockExecutor::execute_block) executes all transactions on the engine.
///
/// The other methods run on `EthBlockExecutor` itself, one transaction after the other. They follow the
/// specification where alloy-evm deviates: the DAO fork precedes the transactions, withdrawals precede
/// requests, and a system call has 30 million gas.
///
/// `execute_block` returns the same result as the other methods called in order, and makes the same
/// changes to the database, with these differences:
///
/// - The database gets the changes of the whole block at once. A state hook gets one call, or two
///   if an account was destroyed and created again. If the execution fails, the database is
///   unchanged.
/// - A [`ReceiptBuilder`] gets an empty state, and the database as it was before the block.
/// - A block is invalid if a contract of EIP-7002 or EIP-7251 does not exist. (alloy-evm calls the
///   missing contract.)
/// - No contract is created over existing storage (EIP-7610), if the context names a source. revm
///   cannot ask its database for this.
/// - If the database records an access list (EIP-7928), that list has all changes of the block in
///   one place. For a list to compare with a header, use
///   [`Engine::execute_with`](warpline_engine::Engine::execute_with).
///
/// `execute_block` executes one transaction after the other in these cases:
///
/// - an inspector observes the transactions,
/// - the EVM has other precompiles than those of the factory,
/// - there is no parent state that many threads can read (see [`ParentSource`]),
/// - a transaction comes with a `TxEnv` that is not its own,
/// - the executor was used before.
pub struct ParallelBlockExecutor<'a, DB: Database, I, R: ReceiptBuilder, Spec, P> {
    pub(super) engine: &'a Engine,
    pub(super) strategy: Strategy,
    pub(super) parent: P,
    pub(super) spec: &'a Spec,
    pub(super) inner: Sequential<'a, DB, I, R, Spec>,
    /// The engine cannot continue a block that `inner` has begun.
    pub(super) begun: bool,
    pub(super) evm_factory: DeferringEvmFactory,
}

/// The executor for single transactions.
type Sequential<'a, DB, I, R, Spec> =
    EthBlockExecutor<'a, DeferringEvm<DB, I>, WithoutDao<&'a Spec>, &'a R>;

impl<DB: Database, I, R: ReceiptBuilder, Spec, P> std::fmt::Debug
    for ParallelBlockExecutor<'_, DB, I, R, Spec, P>
{
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ParallelBlockExecutor")
            .field("strategy", &self.strategy)
            .field("begun", &self.begun)
            .finish_non_exhaustive()
    }
}

impl<DB, I, R, Spec, P> BlockExecutor for ParallelBlockExecutor<'_, DB, I, R, Spec, P>
where
    DB: StateDB,
    I: Inspector<EthEvmContext<DB>>,
    R: ReceiptBuilder<
            Transaction: Transaction + Encodable2718 + Clone,
            Receipt: TxReceipt<Log = Log>,
        >,
    <R::Transaction as TransactionEnvelope>::TxType: Send + 'static,
    TxEnv: FromRecoveredTx<R::Transaction> + FromTxWithEncoded<R::Transaction>,
    Spec: EthExecutorSpec + Clone + Send + Sync + 'static,
    P: ParentSource<DB>,
{
    type Transaction = R::Transaction;
    type Receipt = R::Receipt;
    type Evm = DeferringEvm<DB, I>;
    type Result = EthTxResult<HaltReason, <R::Transaction as TransactionEnvelope>::TxType>;

    fn apply_pre_execution_changes(&mut self) -> Result<(), BlockExecutionError> {
        let is_dao = is_dao_block(self.spec, self.inner.evm.block().number.saturating_to());
        self.begun = true;
        if is_dao {
            let db = self.inner.evm.db_mut();
            let moved = dao_change(|address| db.basic(address));
            db.commit(overwritten(moved.map_err(BlockExecutionError::other)?));
        }
        self.inner.apply_pre_execution_changes()
    }

    fn execute_transaction_without_commit(
        &mut self,
        tx: impl ExecutableTx<Self>,
    ) -> Result<Self::Result, BlockExecutionError> {
        self.begun = true;
        self.inner.execute_transaction_without_commit(tx.into_parts())
    }

    fn commit_transaction(&mut self, output: Self::Result) -> GasOutput {
        self.begun = true;
        self.inner.commit_transaction(output)
    }

    // alloy-evm alone would credit the withdrawals after the requests.
    fn finish(
        mut self,
    ) -> Result<(Self::Evm, BlockExecutionResult<R::Receipt>), BlockExecutionError> {
        let withdrawals = self.inner.ctx.withdrawals.take().unwrap_or_default();
        let timestamp = self.inner.evm.block().timestamp.saturating_to();
        let amounts = post_block_withdrawals_balance_increments(self.spec, timestamp, &withdrawals);
        if !amounts.is_empty() {
            self.inner
                .evm
                .db_mut()
                .increment_balances(amounts)
                .map_err(BlockExecutionError::other)?;
        }
        let (mut evm, result) = self.inner.finish()?;
        relist_withdrawals(evm.db_mut(), &withdrawals).map_err(BlockExecutionError::other)?;
        Ok((evm, result))
    }

    fn evm_mut(&mut self) -> &mut Self::Evm {
        &mut self.inner.evm
    }

    fn evm(&self) -> &Self::Evm {
        &self.inner.evm
    }

    fn receipts(&self) -> &[R::Receipt] {
        &self.inner.receipts
    }

    fn execute_block(
        self,
        transactions: impl IntoIterator<Item = impl ExecutableTx<Self>>,
    ) -> Result<BlockExecutionResult<R::Receipt>, BlockExecutionError> {
        let evm = self.evm();
        let (found, usual) =
            (evm.precompiles(), self.evm_factory.precompiles_in(evm.cfg_env().spec, evm.block()));
        let is_usual =
            std::ptr::eq(found.precompiles, usual.precompiles) && found.spec == usual.spec;
        let workers_behave_alike = is_usual && !evm.is_inspecting();
        let mut all_own = true;
        let transactions: Vec<_> = transactions
            .into_iter()
            .map(|tx| {
                let (env, tx) = tx.into_parts();
                let tx = Recovered::new_unchecked(tx.tx().clone(), *tx.signer());
                all_own &= env == TxEnv::from_recovered_tx(tx.inner(), tx.signer());
                (env, tx)
            })
            .collect();
        if !workers_behave_alike || !all_own || self.begun {
            return self.one_by_one(transactions);
        }
        let (envs, transactions): (Vec<_>, Vec<_>) = transactions.into_iter().unzip();
        let block = self.block(transactions);
        match self.in_parallel(&block) {
            Some(result) => self.end(&block, result?),
            None => self.one_by_one(envs.into_iter().zip(block.transactions)),
        }
    }
}
