//! Block executors with the types that reth requires.
//!
//! reth's `ConfigureEvm` needs an EVM whose precompiles are a `PrecompilesMap`, and its block assembler needs
//! alloy-evm's own context. That context has no place for a parent state, so the executor takes it.

#![expect(deprecated, reason = "this module defines the deprecated names")]

mod evm;

use std::fmt;

use alloy_consensus::{Transaction, TransactionEnvelope, TxReceipt};
use alloy_eips::Encodable2718;
use alloy_evm::{
    Database, FromRecoveredTx, FromTxWithEncoded,
    block::{
        BlockExecutionError, BlockExecutionResult, BlockExecutor, BlockExecutorFactory,
        ExecutableTx, GasOutput, StateDB,
    },
    eth::{
        EthBlockExecutionCtx, EthEvmContext, EthTxResult, receipt_builder::ReceiptBuilder,
        spec::EthExecutorSpec,
    },
};
use alloy_primitives::Log;
use revm::{
    Inspector,
    context::{TxEnv, result::HaltReason},
};

pub use evm::{RethEvm, RethEvmFactory};

use crate::{GivenParent, ParallelBlockExecutorFactory, ParentSource, shared::Shared};

/// A [`ParallelBlockExecutorFactory`] that fits the bounds of reth's `ConfigureEvm` and `EthBlockAssembler`.
///
/// An executor runs in parallel only if it has a [parent state](RethBlockExecutor::with_parent), and only in
/// [`execute_block`](BlockExecutor::execute_block). reth's own callers execute one transaction at a time.
#[derive(Clone, Debug)]
#[deprecated(note = "no current reth can host the engine: use `ParallelBlockExecutorFactory`")]
pub struct RethBlockExecutorFactory<R, Spec> {
    inner: ParallelBlockExecutorFactory<R, Spec>,
    evm_factory: RethEvmFactory,
}

/// Executes a block as [`ParallelBlockExecutor`](crate::ParallelBlockExecutor) does, on a [`RethEvm`].
///
/// If the host has borrowed the precompiles of that EVM mutably, `execute_block` executes one transaction after the
/// other, with the host's precompiles.
#[deprecated(note = "no current reth can host the engine: use `ParallelBlockExecutorFactory`")]
pub struct RethBlockExecutor<'a, DB: Database, I, R: ReceiptBuilder, Spec, P = GivenParent<'a>> {
    shared: Shared<'a, RethEvm<DB, I>, R, Spec, P>,
}

impl<R, Spec> From<ParallelBlockExecutorFactory<R, Spec>> for RethBlockExecutorFactory<R, Spec> {
    fn from(inner: ParallelBlockExecutorFactory<R, Spec>) -> Self {
        Self { evm_factory: inner.evm_factory.into(), inner }
    }
}

impl<R, Spec> RethBlockExecutorFactory<R, Spec> {
    /// The chain specification.
    pub const fn spec(&self) -> &Spec {
        &self.inner.spec
    }
}

impl<R, Spec> BlockExecutorFactory for RethBlockExecutorFactory<R, Spec>
where
    R: ReceiptBuilder<
            Transaction: Transaction + Encodable2718 + Clone,
            Receipt: TxReceipt<Log = Log>,
        > + 'static,
    <R::Transaction as TransactionEnvelope>::TxType: Send + 'static,
    TxEnv: FromRecoveredTx<R::Transaction> + FromTxWithEncoded<R::Transaction>,
    Spec: EthExecutorSpec + Clone + Send + Sync + 'static,
{
    type EvmFactory = RethEvmFactory;
    type TxExecutionResult =
        EthTxResult<HaltReason, <R::Transaction as TransactionEnvelope>::TxType>;
    type ExecutionCtx<'a> = EthBlockExecutionCtx<'a>;
    type Transaction = R::Transaction;
    type Receipt = R::Receipt;
    type Executor<'a, DB: StateDB, I: Inspector<EthEvmContext<DB>>> =
        RethBlockExecutor<'a, DB, I, R, Spec>;

    fn evm_factory(&self) -> &RethEvmFactory {
        &self.evm_factory
    }

    fn create_executor<'a, DB, I>(
        &'a self,
        evm: RethEvm<DB, I>,
        ctx: EthBlockExecutionCtx<'a>,
    ) -> Self::Executor<'a, DB, I>
    where
        DB: StateDB,
        I: Inspector<EthEvmContext<DB>>,
    {
        RethBlockExecutor { shared: self.inner.shared(evm, ctx, GivenParent(None)) }
    }
}

impl<'a, DB: Database, I, R: ReceiptBuilder, Spec, P> RethBlockExecutor<'a, DB, I, R, Spec, P> {
    /// Lets the workers read the parent state from `parent`: a [`GivenParent`] with the same state as the database, or
    /// [`StateParent`](crate::StateParent) if many threads can read the database itself.
    pub fn with_parent<Q: ParentSource<DB>>(
        self,
        parent: Q,
    ) -> RethBlockExecutor<'a, DB, I, R, Spec, Q> {
        let Shared { engine, strategy, spec, inner, begun, .. } = self.shared;
        RethBlockExecutor { shared: Shared { engine, strategy, parent, spec, inner, begun } }
    }
}

impl<DB: Database, I, R: ReceiptBuilder, Spec, P> fmt::Debug
    for RethBlockExecutor<'_, DB, I, R, Spec, P>
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RethBlockExecutor")
            .field("strategy", &self.shared.strategy)
            .field("begun", &self.shared.begun)
            .finish_non_exhaustive()
    }
}

impl<DB, I, R, Spec, P> BlockExecutor for RethBlockExecutor<'_, DB, I, R, Spec, P>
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
    type Evm = RethEvm<DB, I>;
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
        let factory = self.evm().factory_for_workers();
        self.shared.execute_block(transactions.into_iter().map(|tx| tx.into_parts()), factory)
    }
}
