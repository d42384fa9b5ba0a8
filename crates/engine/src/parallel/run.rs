//! The data of one parallel execution.

use std::time::Duration;

use alloy_consensus::Transaction;
use warpline_primitives::{Account, StateSource};

use crate::{
    ExecutionError,
    block::{
        admission::Admission,
        allowance::Allowance,
        fees::Fees,
        job::Job,
        ledger::Ledger,
        load::load,
        position::{TxIndex, Version},
    },
    parallel::{
        memory::{AccountRef, Memory, Reader},
        plan::Plan,
        prefetch,
        record::Kept,
        scheduler::{Classes, Scheduler},
        speed_check::SpeedCheck,
    },
    policy::Class,
    serial::CommitTimes,
    sync::{
        Alone, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    vm::BlockVm,
};

/// What the workers of one block share.
pub(crate) struct Run<'b, V: BlockVm, S: StateSource> {
    pub(crate) job: Job<'b, V, S>,
    pub(crate) memory: &'b Memory,
    pub(crate) plan: Plan<'b, V::Transaction>,
    /// How many of the plan's long transactions have been started early.
    pub(crate) started_early: AtomicUsize,
    pub(crate) scheduler: Scheduler,
    pub(crate) allowance: Allowance,
    /// The time of the discarded executions that the speed check does not know yet.
    pub(crate) wasted: Alone<parking_lot::Mutex<Duration>>,
    /// One record per transaction, locked by its owner only.
    pub(crate) records: Vec<Mutex<Kept<V::Receipt>>>,
    /// Whether the block has an observer, which needs the changes of each transaction.
    pub(crate) observed: bool,
    /// Whether an access list needs the journal of each transaction.
    pub(crate) listed: bool,
}

/// The state of the ordered commit. Locked by the holder of the commit role.
pub(crate) struct Commits<'o, R, E> {
    pub(crate) ledger: Ledger<'o, R>,
    /// What the beneficiary is owed.
    pub(crate) fees: Fees,
    /// Measures whether several workers are faster than one. `None` if the workers should finish the
    /// block in any case.
    pub(crate) speed_check: Option<SpeedCheck>,
    pub(crate) times: Option<CommitTimes>,
    /// Whether a single worker should continue.
    pub(crate) hands_over: bool,
    pub(crate) error: Option<ExecutionError<E>>,
}

impl<V: BlockVm, S: StateSource> Run<'_, V, S> {
    /// Sorts the block's transactions into their classes.
    pub(crate) fn classes(&self) -> Classes {
        let transactions = self.job.block.transactions.iter();
        let classes = transactions.map(|tx| Class::of(tx.signer(), tx.to(), tx.input()));
        // Each input is a cache miss. They overlap only in a short loop.
        Classes::new(classes.collect::<Vec<_>>())
    }

    /// Fetches the sender of `tx`, which begins now, and the transactions that the same batch probably has next.
    pub(crate) fn expect_after(&self, tx: TxIndex) {
        let later = &self.job.block.transactions[tx.get()..];
        self.memory.expect_account(later[0].signer());
        later.get(2).inspect(|it| prefetch::to_read(*it));
        later.get(1).inspect(|it| prefetch::to_read::<[u8]>(it.input()));
    }

    /// Whether a worker recovers senders, or has started a long transaction early that comes after `tx`.
    pub(crate) fn works_ahead_of(&self, tx: TxIndex) -> bool {
        let started = self.started_early.load(Relaxed);
        self.job.is_recovering() || self.plan.long().iter().take(started).any(|long| *long > tx)
    }

    /// Tells the owner of `tx` to give up if `tx` does not fit into the block. `admission` has all earlier ones.
    pub(crate) fn check_fit(&self, tx: TxIndex, admission: &Admission) {
        let (job, index) = (&self.job, tx.get());
        if let Some(next) = job.block.transactions.get(index)
            && !admission.fits(index, next.inner(), job.encoded_len(index, admission))
        {
            self.scheduler.mark_unfit(tx);
        }
    }

    /// The beneficiary's account before `version`, without the fees that it is still owed.
    pub(crate) fn beneficiary(
        &self,
        version: Version,
    ) -> Result<(AccountRef, Option<Account>), ExecutionError<S::Error>> {
        let address = self.job.rules.beneficiary;
        let reader = Reader::of_final(version);
        let seen = self.memory.account(address, reader, || load(self.job.source, address));
        let seen = seen.map_err(ExecutionError::StateRead)?;
        Ok((seen.at, seen.account))
    }
}
