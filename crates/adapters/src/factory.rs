//! The factory of block executors for alloy-evm.

use alloy_consensus::{Transaction, TransactionEnvelope, TxReceipt};
use alloy_eips::Encodable2718;
use alloy_evm::{
    Database, EvmFactory, FromRecoveredTx, FromTxWithEncoded,
    block::{BlockExecutorFactory, StateDB},
    eth::{
        EthBlockExecutionCtx, EthBlockExecutor, EthEvmContext, EthTxResult,
        receipt_builder::ReceiptBuilder, spec::EthExecutorSpec,
    },
};
use alloy_primitives::Log;
use revm::{
    Inspector,
    context::{TxEnv, result::HaltReason},
};

use warpline_engine::{
    BlockVm, DeferringEvm, DeferringEvmFactory, DynSource, Engine, Ethereum, Strategy,
    ethereum::WithoutDao,
};

use crate::{GivenParent, ParallelBlockExecutor, ParentSource, StateParent};

/// Makes [`ParallelBlockExecutor`]s. Replaces alloy-evm's `EthBlockExecutorFactory` and takes the
/// same receipt builders and chain specifications.
///
/// The trait of alloy-evm makes executors over *any* database, but the engine needs a parent state
/// that many threads can read. There are two ways to give it one:
///
/// - [`create_state_executor`](Self::create_state_executor) takes a revm `State` over such a
///   database.
/// - [`create_executor`](BlockExecutorFactory::create_executor) reads the source that its
///   [context](ParallelBlockCtx) names. Without a source, the executor executes one transaction
///   after the other.
#[derive(Clone, Debug)]
pub struct ParallelBlockExecutorFactory<R, Spec> {
    /// Only its workers and caches are used.
    engine: Engine,
    evm_factory: DeferringEvmFactory,
    receipt_builder: R,
    spec: Spec,
    strategy: Strategy,
}

/// The context of a block, with the source to read its parent state from.
#[derive(Clone)]
pub struct ParallelBlockCtx<'a> {
    /// The context of alloy-evm's executor.
    pub eth: EthBlockExecutionCtx<'a>,
    /// The same state as the database, for many threads; `None` to execute one transaction after
    /// the other. [`erased`](warpline_engine::erased) makes one from any source.
    pub parent: Option<&'a DynSource<'a>>,
}

impl std::fmt::Debug for ParallelBlockCtx<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ParallelBlockCtx")
            .field("eth", &self.eth)
            .field("parent", &self.parent.is_some())
            .finish()
    }
}

impl<'a> From<EthBlockExecutionCtx<'a>> for ParallelBlockCtx<'a> {
    fn from(eth: EthBlockExecutionCtx<'a>) -> Self {
        Self { eth, parent: None }
    }
}

impl<R: ReceiptBuilder, Spec> ParallelBlockExecutorFactory<R, Spec> {
    /// A factory of executors that run on the workers of `engine`. The virtual machine of `engine`
    /// is not used.
    ///
    /// The executor clones `spec` for each block. Wrap a large one in an `Arc`.
    pub fn new(engine: &Engine<impl BlockVm>, receipt_builder: R, spec: Spec) -> Self {
        Self {
            engine: engine.with_vm(Ethereum::mainnet()),
            evm_factory: DeferringEvmFactory::default(),
            receipt_builder,
            spec,
            strategy: Strategy::Auto,
        }
    }

    /// Makes the EVMs with `evm_factory`, for example with other precompiles.
    #[must_use]
    pub const fn with_evm_factory(mut self, evm_factory: DeferringEvmFactory) -> Self {
        self.evm_factory = evm_factory;
        self
    }

    /// Sets how executors execute blocks.
    #[must_use]
    pub const fn with_strategy(mut self, strategy: Strategy) -> Self {
        self.strategy = strategy;
        self
    }

    /// An executor over a revm `State`, or a reference to one. It reads the parent state through
    /// the `State`, with the changes of earlier blocks that the `State` holds.
    pub fn create_state_executor<'a, DB, I>(
        &'a self,
        evm: DeferringEvm<DB, I>,
        ctx: EthBlockExecutionCtx<'a>,
    ) -> ParallelBlockExecutor<'a, DB, I, R, Spec, StateParent>
    where
        DB: StateDB,
        I: Inspector<EthEvmContext<DB>>,
        StateParent: ParentSource<DB>,
    {
        self.executor(evm, ctx, StateParent)
    }

    fn executor<'a, DB: Database, I, P>(
        &'a self,
        evm: DeferringEvm<DB, I>,
        ctx: EthBlockExecutionCtx<'a>,
        parent: P,
    ) -> ParallelBlockExecutor<'a, DB, I, R, Spec, P> {
        ParallelBlockExecutor {
            engine: &self.engine,
            strategy: self.strategy,
            parent,
            spec: &self.spec,
            inner: EthBlockExecutor::new(evm, ctx, WithoutDao(&self.spec), &self.receipt_builder),
            begun: false,
            evm_factory: self.evm_factory,
        }
    }
}

impl<R, Spec> BlockExecutorFactory for ParallelBlockExecutorFactory<R, Spec>
where
    R: ReceiptBuilder<
            Transaction: Transaction + Encodable2718 + Clone,
            Receipt: TxReceipt<Log = Log>,
        > + 'static,
    <R::Transaction as TransactionEnvelope>::TxType: Send + 'static,
    TxEnv: FromRecoveredTx<R::Transaction> + FromTxWithEncoded<R::Transaction>,
    Spec: EthExecutorSpec + Clone + Send + Sync + 'static,
{
    type EvmFactory = DeferringEvmFactory;
    type TxExecutionResult =
        EthTxResult<HaltReason, <R::Transaction as TransactionEnvelope>::TxType>;
    type ExecutionCtx<'a> = ParallelBlockCtx<'a>;
    type Transaction = R::Transaction;
    type Receipt = R::Receipt;
    type Executor<'a, DB: StateDB, I: Inspector<EthEvmContext<DB>>> =
        ParallelBlockExecutor<'a, DB, I, R, Spec, GivenParent<'a>>;

    fn evm_factory(&self) -> &DeferringEvmFactory {
        &self.evm_factory
    }

    fn create_executor<'a, DB, I>(
        &'a self,
        evm: <DeferringEvmFactory as EvmFactory>::Evm<DB, I>,
        ParallelBlockCtx { eth, parent }: ParallelBlockCtx<'a>,
    ) -> Self::Executor<'a, DB, I>
    where
        DB: StateDB,
        I: Inspector<EthEvmContext<DB>>,
    {
        self.executor(evm, eth, GivenParent(parent))
    }
}
