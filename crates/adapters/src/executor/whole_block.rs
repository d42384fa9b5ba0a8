//! The steps of a whole block: from alloy-evm's types to the engine, and back.

use std::marker::PhantomData;

use alloy_consensus::{
    Header, Transaction, TransactionEnvelope, TxReceipt, transaction::Recovered,
};
use alloy_eips::Encodable2718;
use alloy_evm::{
    Evm as _, EvmEnv, FromRecoveredTx, FromTxWithEncoded,
    block::{
        BlockExecutionError, BlockExecutionResult, BlockExecutor as _, BlockValidationError,
        StateDB,
    },
    eth::{
        EthEvmContext,
        receipt_builder::{ReceiptBuilder, ReceiptBuilderCtx},
        spec::EthExecutorSpec,
    },
};
use alloy_primitives::{B256, Log};
use revm::{Inspector, context::TxEnv, state::EvmState};
use warpline_engine::{
    AccessListMode, DynSource, Engine, ExecuteOptions, ExecutionError, InvalidBlock, SourceError,
};
use warpline_primitives::{BlockOutput, RecoveredBlock};

use super::ParallelBlockExecutor;
use crate::{
    ParentSource,
    block::{Executed, GivenBlock},
    bundle::{commit, commits},
};

/// The engine for a block that an executor was given.
type BlockEngine<R, Spec> = Engine<GivenBlock<<R as ReceiptBuilder>::Transaction, Spec>>;

impl<DB, I, R, Spec, P> ParallelBlockExecutor<'_, DB, I, R, Spec, P>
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
    /// Executes one transaction after the other, as the trait's default does.
    pub(super) fn one_by_one(
        mut self,
        transactions: impl IntoIterator<Item = (TxEnv, Recovered<R::Transaction>)>,
    ) -> Result<BlockExecutionResult<R::Receipt>, BlockExecutionError> {
        self.apply_pre_execution_changes()?;
        for tx in transactions {
            self.inner.execute_transaction(tx)?;
        }
        Ok(self.finish()?.1)
    }

    /// The block with all fields that execution reads. Roots and hashes are not among them.
    pub(super) fn block(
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
    pub(super) fn in_parallel(
        &self,
        block: &RecoveredBlock<R::Transaction>,
    ) -> Option<Result<(BlockOutput<Executed>, Vec<EvmState>), BlockExecutionError>> {
        let evm = &self.inner.evm;
        let env = EvmEnv { cfg_env: evm.cfg_env().clone(), block_env: evm.block().clone() };
        let engine: BlockEngine<R, Spec> = self.engine.with_vm(GivenBlock {
            env,
            spec: self.spec.clone(),
            factory: self.evm_factory,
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
    pub(super) fn end(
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
