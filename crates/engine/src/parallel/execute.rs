//! The parallel execution of a block: [`execute`].

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use warpline_primitives::{CommitStep, StateSource, WorkCounts};

use crate::{
    EngineBug, ExecutionError, Technique,
    block::{
        admission::Admission,
        allowance::Allowance,
        fees::Fees,
        job::{BlockResult, Job},
        ledger::Ledger,
        position::{TxIndex, Version},
        sinks::Sinks,
        step,
    },
    hooks::Hooks,
    parallel::{
        handover::{After, MIN_IN_ORDER},
        memory::Memory,
        plan::Plan,
        publish::{publish_overlay, remove},
        read_ahead,
        run::{Commits, Run},
        scheduler::{Permits, ReleaseOnDrop, Scheduler},
        speed_check::SpeedCheck,
        state_before::StateBefore,
        worker::Worker,
    },
    pool::{Pool, panic_message},
    serial::{self, CommitTimes},
    sync::{Alone, Mutex, atomic::AtomicUsize},
    vm::BlockVm,
};

/// What a parallel execution borrows from its engine.
#[derive(Clone, Debug)]
pub(crate) struct Resources<'b> {
    pub(crate) pool: &'b Pool,
    pub(crate) memory: &'b Memory,
    pub(crate) hooks: Hooks,
    pub(crate) handovers: &'b AtomicU64,
}

/// Executes `block` as planned, with `width` workers and an empty memory.
///
/// 1. The step before the transactions runs, and its changes are written as version 0.
/// 2. Workers execute transactions speculatively, in any order, and commit them in block order. See
///    [`Worker`].
/// 3. The calling thread executes the rest of the transactions in block order, and the step after
///    them. See [`Run::in_order`]. Usually none is left. After a handover, many are left, and the
///    workers may return later.
/// 4. The final versions are compared with the parent state. The differences are the block's changes.
pub(crate) fn execute<'b, V: BlockVm, S: StateSource>(
    job: Job<'b, V, S>,
    (plan, width): (Plan<'b, V::Transaction>, usize),
    Resources { pool, memory, hooks, handovers }: Resources<'b>,
    sinks: Sinks<'_>,
    admission: Admission,
) -> BlockResult<V, S> {
    let transactions = job.block.transactions.len();
    let depth = pool.depth().filter(|_| transactions > 0);
    let useful = if depth.is_some() { usize::MAX } else { transactions.max(1) };
    let width = width.clamp(1, pool.threads()).min(useful);
    let workers = depth.unwrap_or(width);
    memory.workers.store(workers, Relaxed);
    let permits = (workers > width).then(|| Permits::new(width, workers, hooks.clone()));
    // No handover if reads are slow, because several workers overlap them. No handover if all
    // versions are kept (`sinks.owed`), because a single worker writes none.
    let may_hand_over = job.techniques.has(Technique::Handover)
        && width > 1
        && workers == width
        && sinks.owed.is_none();
    let mut run = Run {
        job,
        memory,
        plan,
        started_early: AtomicUsize::new(0),
        allowance: Allowance::new(job.expected_gas(&admission), workers, &hooks)
            .up_to(job.rules.gas_limit),
        scheduler: Scheduler::new(transactions, hooks, permits),
        wasted: Alone(parking_lot::Mutex::default()),
        records: (0..transactions).map(|_| Mutex::default()).collect(),
        observed: sinks.observer.is_some(),
        listed: sinks.list.listens(),
    };
    let mut commits = Commits {
        ledger: Ledger::new(admission, sinks, transactions),
        fees: Fees::none(job.rules.deletes_empty_accounts),
        speed_check: None,
        times: None,
        hands_over: false,
        error: None,
    };
    let mut work = WorkCounts { width, ..WorkCounts::default() };

    run.pre_block(&mut commits.ledger.sinks)?;
    if depth.is_some() {
        run.scheduler
            .push_keys(read_ahead::of_block(&job).chain(read_ahead::of_hints(job.hints.into())));
    }
    if job.techniques.has(Technique::Serial) {
        run.scheduler.conflicts.recall(&memory.classes.lock(), || run.classes());
    }
    let mut least = MIN_IN_ORDER;
    loop {
        commits.speed_check = may_hand_over.then(SpeedCheck::start);
        *run.wasted.lock() = Duration::ZERO;
        commits.times = serial::is_measured().then(CommitTimes::default);
        run.check_fit(run.scheduler.next_commit(), &commits.ledger.admission);
        let start = Instant::now();
        commits = run.in_parallel((pool, workers), commits, &mut work)?;
        run.scheduler.conflicts.teach(&mut memory.classes.lock());
        if let Some(times) = commits.times.take() {
            times.note(start.elapsed());
        }
        let next = run.scheduler.next_commit();
        if commits.hands_over && next.get() < transactions {
            handovers.fetch_add(1, Relaxed);
        }
        read_ahead::finish_withdrawals(&job, memory, pool);
        match run.in_order(next, least, &mut commits, (pool, &mut work))? {
            After::Parallel(next) => run.scheduler = run.scheduler.resume_at(next),
            After::End { state, requests } => {
                work.reexecutions = work.executions.saturating_sub(transactions as u64);
                return commits.ledger.finish(state, requests, work);
            }
        }
        least *= 2;
    }
}

impl<'b, V: BlockVm, S: StateSource> Run<'b, V, S> {
    /// Lets `workers` execute and commit transactions until the block ends, or until a single worker
    /// should continue. Afterwards only committed transactions have versions in the memory.
    #[expect(clippy::type_complexity, reason = "the type is used here only")]
    fn in_parallel<'o>(
        &mut self,
        (pool, workers): (&Pool, usize),
        commits: Commits<'o, V::Receipt, S::Error>,
        work: &mut WorkCounts,
    ) -> Result<Commits<'o, V::Receipt, S::Error>, ExecutionError<S::Error>> {
        let commits = Alone(Mutex::new(commits));
        let counts = Mutex::new(std::mem::take(work));
        pool.run(workers, || {
            let work = || {
                let seat = self.scheduler.seat();
                let _release = seat.map(ReleaseOnDrop);
                let counted = Worker::new(self, &commits, pool.index(), seat).work();
                let mut counts = counts.lock();
                counts.executions += counted.executions;
                counts.validations += counted.validations;
                counts.repairs += counted.repairs;
                counts.most_executions = counts.most_executions.max(counted.most_executions);
            };
            if let Err(panic) = catch_unwind(AssertUnwindSafe(work)) {
                self.scheduler.halt();
                let bug = EngineBug::Panic(panic_message(&*panic));
                commits.lock().error.get_or_insert(bug.into());
            }
        });
        // The workers will soon collect the result.
        pool.linger(workers);
        *work = counts.into_inner();
        let mut commits = commits.0.into_inner();
        if let Some(error) = commits.error.take() {
            return Err(error);
        }
        let committed = self.scheduler.next_commit().get();
        let transactions = self.records.len();
        if committed < transactions {
            if commits.ledger.end.is_none() && !commits.hands_over {
                return Err(EngineBug::Stalled { committed, transactions }.into());
            }
            self.remove_from(committed);
        }
        Ok(commits)
    }

    /// Removes what transactions from `first` on have written. All workers have stopped.
    fn remove_from(&mut self, first: usize) {
        for (index, record) in self.records.iter_mut().enumerate().skip(first) {
            let written = record.get_mut().take().into_iter().flat_map(|record| record.written);
            remove(self.memory, TxIndex::new(index).version(), written, &mut Vec::new());
        }
    }

    /// Runs the step before the transactions.
    fn pre_block(&self, sinks: &mut Sinks<'_>) -> Result<(), ExecutionError<S::Error>> {
        let Job { vm, block, source, .. } = self.job;
        let before: &dyn StateSource<Error = S::Error> =
            &StateBefore { memory: self.memory, source, version: Version::FIRST };
        let ((), mut overlay) =
            step::run(&self.job, &before, sinks.follow_fees(), |evm| vm.pre_block(evm, block))?;
        publish_overlay(self.memory, Version::FIRST, &overlay);
        sinks.step(CommitStep::PreBlock, overlay.take_commits())?;
        Ok(())
    }
}
