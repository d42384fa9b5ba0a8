//! The part of the block executors that does not depend on the type of their EVM.

use std::marker::PhantomData;

use alloy_consensus::{
    Header, Transaction, TransactionEnvelope, TxReceipt, transaction::Recovered,
};
use alloy_eips::Encodable2718;
use alloy_evm::{
    Evm, EvmEnv, FromRecoveredTx, FromTxWithEncoded, RecoveredTx,
    block::{
        BlockExecutionError, BlockExecutionResult, BlockExecutor, BlockValidationError, StateDB,
        state_changes::post_block_withdrawals_balance_increments,
    },
    eth::{
        EthBlockExecutor,
        receipt_builder::{ReceiptBuilder, ReceiptBuilderCtx},
        spec::EthExecutorSpec,
    },
};
use alloy_primitives::{B256, Log};
use revm::{
    Database as _, DatabaseCommit as _,
    context::{BlockEnv, TxEnv, result::HaltReason},
    database_interface::DatabaseCommitExt as _,
    primitives::hardfork::SpecId,
    state::EvmState,
};
use warpline_engine::{
    AccessListMode, DeferringEvmFactory, DynSource, Engine, ExecuteOptions, ExecutionError,
    InvalidBlock, SourceError, Strategy,
    ethereum::{WithoutDao, dao_change, is_dao_block},
    relist_withdrawals,
};
use warpline_primitives::{BlockOutput, RecoveredBlock};

use crate::{
    ParentSource,
    block::{Executed, GivenBlock},
    bundle::{commit, commits, overwritten},
};

/// alloy-evm's executor on the EVM `E`, and the engine beside it.
pub(super) struct Shared<'a, E, R: ReceiptBuilder, Spec, P> {
    pub(super) engine: &'a Engine,
    pub(super) strategy: Strategy,
    pub(super) parent: P,
    pub(super) spec: &'a Spec,
    pub(super) inner: Sequential<'a, E, R, Spec>,
    pub(super) begun: bool,
}

/// The executor for single transactions.
type Sequential<'a, E, R, Spec> = EthBlockExecutor<'a, E, WithoutDao<&'a Spec>, &'a R>;

/// The engine for a block that an executor was given.
type BlockEngine<R, Spec> = Engine<GivenBlock<<R as ReceiptBuilder>::Transaction, Spec>>;

impl<'a, E, R, Spec, P> Shared<'a, E, R, Spec, P>
where
    E: Evm<DB: StateDB, Tx = TxEnv, Spec = SpecId, BlockEnv = BlockEnv, HaltReason = HaltReason>,
    R: ReceiptBuilder<
            Transaction: Transaction + Encodable2718 + Clone,
            Receipt: TxReceipt<Log = Log>,
        >,
    <R::Transaction as TransactionEnvelope>::TxType: Send + 'static,
    TxEnv: FromRecoveredTx<R::Transaction> + FromTxWithEncoded<R::Transaction>,
    Spec: EthExecutorSpec + Clone + Send + Sync + 'static,
    P: ParentSource<E::DB>,
{
    /// The executor for single transactions. The engine cannot continue a block that it has begun.
    pub(super) const fn begin(&mut self) -> &mut Sequential<'a, E, R, Spec> {
        self.begun = true;
        &mut self.inner
    }

    pub(super) fn apply_pre_execution_changes(&mut self) -> Result<(), BlockExecutionError> {
        let is_dao = is_dao_block(self.spec, self.inner.evm.block().number.saturating_to());
        let inner = self.begin();
        if is_dao {
            let db = inner.evm.db_mut();
            let moved = dao_change(|address| db.basic(address));
            db.commit(overwritten(moved.map_err(BlockExecutionError::other)?));
        }
        inner.apply_pre_execution_changes()
    }

    /// Executes a whole block. `factory` makes the EVMs of the workers; it is `None` if these would
    /// behave differently from the executor's EVM.
    pub(super) fn execute_block(
        self,
        transactions: impl Iterator<Item = (TxEnv, impl RecoveredTx<R::Transaction>)>,
        factory: Option<DeferringEvmFactory>,
    ) -> Result<BlockExecutionResult<R::Receipt>, BlockExecutionError> {
        let mut all_own = true;
        let transactions: Vec<_> = transactions
            .map(|(env, tx)| {
                let tx = Recovered::new_unchecked(tx.tx().clone(), *tx.signer());
                all_own &= env == TxEnv::from_recovered_tx(tx.inner(), tx.signer());
                (env, tx)
            })
            .collect();
        let Some(factory) = factory.filter(|_| all_own && !self.begun) else {
            return self.one_by_one(transactions);
        };
        let (envs, transactions): (Vec<_>, Vec<_>) = transactions.into_iter().unzip();
        let block = self.block(transactions);
        match self.in_parallel(&block, factory) {
            Some(result) => self.end(&block, result?),
            None => self.one_by_one(envs.into_iter().zip(block.transactions)),
        }
    }

    /// Executes one transaction after the other, as the trait's default does.
    fn one_by_one(
        mut self,
        transactions: impl IntoIterator<Item = (TxEnv, Recovered<R::Transaction>)>,
    ) -> Result<BlockExecutionResult<R::Receipt>, BlockExecutionError> {
        self.apply_pre_execution_changes()?;
        for tx in transactions {
            self.inner.execute_transaction(tx)?;
        }
        Ok(self.finish()?.1)
    }

    /// Runs the step after the transactions. alloy-evm alone would credit the withdrawals after the requests.
    pub(super) fn finish(
        mut self,
    ) -> Result<(E, BlockExecutionResult<R::Receipt>), BlockExecutionError> {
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

    /// The block with all fields that execution reads. Roots and hashes are not among them.
    fn block(
        &self,
        transactions: Vec<Recovered<R::Transaction>>,
    ) -> RecoveredBlock<R::Transaction> {
        let (env, ctx) = (self.inner.evm.block(), &self.inner.ctx);
        let header = Header {
            parent_hash: ctx.parent_hash,
            parent_beacon_block_root: ctx.parent_beacon_block_root,
            extra_data: ctx.extra_data.clone(),
            number: env.number.saturating_to(),
            timestamp: env.timestamp.saturating_to(),
            beneficiary: env.beneficiary,
            gas_limit: env.gas_limit,
            difficulty: env.difficulty,
            slot_number: ctx.slot_number,
            ..Header::default()
        };
        RecoveredBlock {
            header,
            hash: B256::ZERO,
            transactions,
            ommers: ctx.ommers.to_vec(),
            withdrawals: ctx.withdrawals.as_ref().map(|list| list.to_vec().into()),
        }
    }

    /// Executes `block` and returns its output with the commits to make; `None` if there is no
    /// parent state to read.
    #[expect(clippy::type_complexity, reason = "the pair is used here only")]
    fn in_parallel(
        &self,
        block: &RecoveredBlock<R::Transaction>,
        factory: DeferringEvmFactory,
    ) -> Option<Result<(BlockOutput<Executed>, Vec<EvmState>), BlockExecutionError>> {
        let evm = &self.inner.evm;
        let env = EvmEnv { cfg_env: evm.cfg_env().clone(), block_env: evm.block().clone() };
        let engine: BlockEngine<R, Spec> = self.engine.with_vm(GivenBlock {
            env,
            spec: self.spec.clone(),
            factory,
            transactions: PhantomData,
        });
        let options = ExecuteOptions::from(self.strategy).access_list(AccessListMode::Ignore);
        let work = |source: &DynSource<'_>| {
            let output = engine.execute_with(block, &source, options)?;
            let commits = commits(&engine, &output.state, &source)?;
            Ok((output, commits))
        };
        let result = self.parent.with_source(evm.db(), work)?;
        Some(result.map_err(|error| error_of(error, block)))
    }

    /// Makes the receipts of the block and commits its changes.
    fn end(
        mut self,
        block: &RecoveredBlock<R::Transaction>,
        (output, commits): (BlockOutput<Executed>, Vec<EvmState>),
    ) -> Result<BlockExecutionResult<R::Receipt>, BlockExecutionError> {
        let BlockOutput { receipts, requests, gas_used, blob_gas_used, .. } = output;
        let state = EvmState::default();
        let receipts = block.transactions.iter().zip(receipts).map(|(tx, executed)| {
            self.inner.receipt_builder.build_receipt(ReceiptBuilderCtx {
                tx_type: tx.tx_type(),
                evm: &self.inner.evm,
                result: executed.result,
                state: &state,
                cumulative_gas_used: executed.cumulative_gas_used,
            })
        });
        let receipts = receipts.collect();
        commit(self.inner.evm.db_mut(), commits).map_err(BlockExecutionError::other)?;
        Ok(BlockExecutionResult { receipts, requests, gas_used, blob_gas_used })
    }
}

/// The error in alloy-evm's terms: a validation error for an invalid block, else an internal error.
fn error_of<T: Encodable2718>(
    error: ExecutionError<SourceError>,
    block: &RecoveredBlock<T>,
) -> BlockExecutionError {
    let invalid = match error {
        ExecutionError::InvalidBlock(invalid) => invalid,
        ExecutionError::StateRead(error) => return BlockExecutionError::other(error),
        error => return BlockExecutionError::other(error),
    };
    match invalid {
        InvalidBlock::Transaction { index, error } => {
            let hash = block.transactions[index].trie_hash();
            BlockValidationError::InvalidTx { hash, error }.into()
        }
        InvalidBlock::GasLimit { gas_limit, available, .. } => {
            BlockValidationError::TransactionGasLimitMoreThanAvailableBlockGas {
                transaction_gas_limit: gas_limit,
                block_available_gas: available,
            }
            .into()
        }
        InvalidBlock::System(error) => error,
        invalid @ InvalidBlock::AccessList(_) => BlockValidationError::other(invalid).into(),
    }
}
