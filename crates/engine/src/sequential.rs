//! Sequential execution: the standard that the parallel path must match, and the time that it must
//! beat.

use alloy_evm::{Evm, EvmFactory};
use warpline_primitives::{CommitStep, StateSource, WorkCounts};

use crate::{
    TransactionTrace,
    block::{
        admission::Admission,
        job::{BlockResult, Job},
        ledger::{Ledger, TxOutcome},
        overlay::Overlay,
        sinks::Sinks,
        step,
    },
    vm::BlockVm,
};

/// Executes the block. Adds the trace of each transaction to `traces`, if given.
pub(crate) fn execute<V: BlockVm, S: StateSource>(
    job: Job<'_, V, S>,
    sinks: Sinks<'_>,
    admission: Admission,
    mut traces: Option<&mut Vec<TransactionTrace>>,
) -> BlockResult<V, S> {
    let Job { vm, block, source, env, rules, codes, .. } = job;
    let overlay = Overlay::new(source, codes, &rules, sinks.follow_fees())
        .for_transactions(block.transactions.len());
    let mut evm = vm.factory().create_evm(overlay, env.clone());
    let mut ledger = Ledger::new(admission, sinks, block.transactions.len());

    let pre_block = vm.pre_block(&mut evm, block);
    step::end::<V, S, _>(&mut evm, pre_block)?;
    ledger.sinks.step(CommitStep::PreBlock, evm.db_mut().take_commits())?;
    for index in 0..block.transactions.len() {
        match ledger.execute(&job, &mut evm, index, traces.as_deref_mut())? {
            TxOutcome::Included { journal, .. } => vm.recycle(&mut evm, journal),
            TxOutcome::Skipped => {}
            TxOutcome::BlockEnds => break,
        }
    }
    let requests = ledger.post_block(&job, &mut evm)?;

    let executions = ledger.receipts.len() as u64;
    let work = WorkCounts {
        executions,
        most_executions: executions.min(1),
        width: 1,
        ..WorkCounts::default()
    };
    ledger.finish(evm.into_db().diff(), requests, work)
}
