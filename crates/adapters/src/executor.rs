//! A block executor for alloy-evm that runs on the engine.

use alloy_consensus::{Transaction, TransactionEnvelope, TxReceipt};
use alloy_eips::Encodable2718;
use alloy_evm::{
    Database, Evm, FromRecoveredTx, FromTxWithEncoded,
    block::{
        BlockExecutionError, BlockExecutionResult, BlockExecutor, ExecutableTx, GasOutput, StateDB,
    },
    eth::{EthEvmContext, EthTxResult, receipt_builder::ReceiptBuilder, spec::EthExecutorSpec},
};
use alloy_primitives::Log;
use revm::{
    Inspector,
    context::{TxEnv, result::HaltReason},
};
use warpline_engine::{DeferringEvm, DeferringEvmFactory};

use crate::{ParentSource, shared::Shared};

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
    pub(super) shared: Shared<'a, DeferringEvm<DB, I>, R, Spec, P>,
    pub(super) evm_factory: DeferringEvmFactory,
}

impl<DB: Database, I, R: ReceiptBuilder, Spec, P> std::fmt::Debug
    for ParallelBlockExecutor<'_, DB, I, R, Spec, P>
{
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ParallelBlockExecutor")
            .field("strategy", &self.shared.strategy)
            .field("begun", &self.shared.begun)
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
        self.shared.apply_pre_execution_changes()
    }

    fn execute_transaction_without_commit(
        &mut self,
        tx: impl ExecutableTx<Self>,
    ) -> Result<Self::Result, BlockExecutionError> {
        self.shared.begin().execute_transaction_without_commit(tx.into_parts())
    }

    fn commit_transaction(&mut self, output: Self::Result) -> GasOutput {
        self.shared.begin().commit_transaction(output)
    }

    fn finish(self) -> Result<(Self::Evm, BlockExecutionResult<R::Receipt>), BlockExecutionError> {
        self.shared.finish()
    }

    fn evm_mut(&mut self) -> &mut Self::Evm {
        &mut self.shared.inner.evm
    }

    fn evm(&self) -> &Self::Evm {
        &self.shared.inner.evm
    }

    fn receipts(&self) -> &[R::Receipt] {
        &self.shared.inner.receipts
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
        let factory = (is_usual && !evm.is_inspecting()).then_some(self.evm_factory);
        self.shared.execute_block(transactions.into_iter().map(|tx| tx.into_parts()), factory)
    }
}
