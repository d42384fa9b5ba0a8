//! The receipts and gas of the committed transactions. Also executes transactions one after the
//! other.

use std::time::Instant;

use alloy_eips::eip7685::Requests;
use alloy_evm::Evm;
use revm::state::EvmState;
use warpline_primitives::{BlockOutput, CommitStep, StateDiff, StateSource, WorkCounts};

use crate::{
    BalanceUses, BuildEnd, ExecutionError, Noted, TransactionTrace,
    block::{
        admission::{Admission, Finished},
        job::Job,
        overlay::Overlay,
        sinks::Sinks,
        step,
    },
    vm::{BlockVm, EvmOf, Transacted, diff_of, refusal},
};

/// The committed transactions of a block.
pub(crate) struct Ledger<'o, R> {
    pub(crate) admission: Admission,
    pub(crate) receipts: Vec<R>,
    pub(crate) sinks: Sinks<'o>,
    /// Why a block that is being built ends before its candidates do.
    pub(crate) end: Option<BuildEnd>,
}

/// What became of the next transaction.
#[derive(Debug)]
pub(crate) enum TxOutcome {
    /// It is part of the block.
    Included { journal: EvmState, gas_used: u64 },
    /// It is not part of the block, which is being built.
    Skipped,
    /// The block ends before it.
    BlockEnds,
}

impl<'o, R> Ledger<'o, R> {
    /// The ledger of a block with this number of transactions or candidates.
    pub(crate) fn new(admission: Admission, sinks: Sinks<'o>, transactions: usize) -> Self {
        Self { admission, receipts: Vec::with_capacity(transactions), sinks, end: None }
    }

    /// Why the next transaction is not executed, if the block ends here.
    ///
    /// # Errors
    /// [`ExecutionError::Cancelled`] when the execution of a given block ends early.
    pub(crate) fn check_end<E>(
        &mut self,
        early: Option<BuildEnd>,
    ) -> Result<Option<BuildEnd>, ExecutionError<E>> {
        if early.is_some() && self.admission.building.is_none() {
            return Err(ExecutionError::Cancelled);
        }
        let end = early.or_else(|| self.admission.end());
        self.end = self.end.or(end);
        Ok(end)
    }

    /// Executes and commits the transaction at `index`, the next of the block. Adds its trace to
    /// `traces`, if given.
    pub(crate) fn execute<V: BlockVm<Receipt = R>, X: StateSource, S: StateSource>(
        &mut self,
        job: &Job<'_, V, X>,
        evm: &mut EvmOf<V, Overlay<'_, S>>,
        index: usize,
        traces: Option<&mut Vec<TransactionTrace>>,
    ) -> Result<TxOutcome, ExecutionError<S::Error>> {
        let Job { vm, block, .. } = *job;
        if self.check_end(job.early_end.reason())?.is_some() {
            return Ok(TxOutcome::BlockEnds);
        }
        let tx = &block.transactions[index];
        let bytes = job.encoded_len(index, &self.admission);
        if !self.admission.admit(index, tx.inner(), bytes)? {
            return Ok(TxOutcome::Skipped);
        }
        let start = traces.is_some().then(Instant::now);
        let executed = if let Some(start) = start {
            evm.db_mut().meter_time(start);
            vm.transact_noting(evm, job.tx_env(index))
        } else {
            let transacted = vm.transact(evm, job.tx_env(index));
            transacted.map(|transacted| Noted { transacted, balances: BalanceUses::default() })
        };
        if let Some(error) = evm.db_mut().take_failure() {
            return Err(ExecutionError::StateRead(error));
        }
        let Noted { transacted, balances } = match executed {
            Ok(noted) => noted,
            Err(error) => {
                self.admission.refuse(index, refusal(index, error)?)?;
                return Ok(TxOutcome::Skipped);
            }
        };
        let Transacted { result, state: journal, deferred_fee } = transacted;
        let gas_used = result.gas().tx_gas_used();
        let cumulative = self.admission.gas.add(result.gas(), tx.inner());
        self.admission.include(index, bytes);
        let mut receipt = job.receipt(index, result, &journal);
        V::set_cumulative_gas(&mut receipt, cumulative);
        let followed = self.sinks.follow_fees();
        let fee = evm.db_mut().commit_transaction(&journal, deferred_fee, followed)?;
        let changes = self.sinks.observer.is_some().then(|| Box::new(diff_of(&journal)));
        self.sinks.transaction(self.receipts.len(), &journal, changes, fee)?;
        if let Some((traces, start)) = traces.zip(start) {
            let (took, pays_fee) = (start.elapsed(), deferred_fee.is_some());
            let trace = TransactionTrace::of::<V>(
                index,
                &journal,
                &balances,
                &evm.db_mut().take_first_reads(),
            );
            traces.push(TransactionTrace { gas_used, took, pays_fee, ..trace });
        }
        self.receipts.push(receipt);
        Ok(TxOutcome::Included { journal, gas_used })
    }

    /// Pays the fees that are still owed, and runs the step after the transactions.
    pub(crate) fn post_block<V: BlockVm<Receipt = R>, X, S: StateSource>(
        &mut self,
        job: &Job<'_, V, X>,
        evm: &mut EvmOf<V, Overlay<'_, S>>,
    ) -> Result<Requests, ExecutionError<S::Error>> {
        evm.db_mut().pay_fees()?;
        let post_block = job.vm.post_block(evm, job.block, &self.receipts);
        let requests = step::end::<V, S, _>(evm, post_block)?;
        self.sinks.step(CommitStep::PostBlock, evm.db_mut().take_commits())?;
        Ok(requests)
    }

    /// The result of the block. `state` contains its changes.
    pub(crate) fn finish<E>(
        self,
        state: StateDiff,
        requests: Requests,
        work: WorkCounts,
    ) -> Result<Finished<R>, ExecutionError<E>> {
        let Self { admission, receipts, sinks, end, .. } = self;
        let output = BlockOutput {
            receipts,
            state,
            requests,
            gas_used: admission.gas_used(),
            blob_gas_used: admission.gas.blob(),
            access_list: sinks.finish()?,
            work,
        };
        let end = end.unwrap_or(BuildEnd::NoMoreCandidates);
        Ok(Finished { output, end, building: admission.building })
    }
}
