//! A worker executes transactions, and commits them while it holds the commit role.

mod ahead;
mod commit;
mod repair;

use std::time::Instant;

use alloy_consensus::Transaction;
use alloy_evm::{Evm, EvmFactory};
use revm::state::EvmState;
use warpline_primitives::{StateSource, WorkCounts};

use crate::{
    Activity, Technique,
    block::position::{TxIndex, Version},
    hooks::Site,
    parallel::{
        database::WorkerDb,
        memory::{AccountRead, Changed, Sharing, Shift, Verdict, Writer},
        mode::{Interruption, Mode},
        publish::{Written, publish, remove},
        record::{Done, Record},
        run::{Commits, Run},
        scheduler::{ClaimedBatches, Freed, Seat},
    },
    sync::{Mutex, atomic::Ordering::Relaxed},
    vm::{
        BalanceUses, BlockVm, EnvOf, EvmOf, HaltOf, InputSet, Noted, Registers, Transacted,
        classify, diff_of, relax_for_reading_ahead,
    },
};

/// How often a worker repeats a transaction that is suspected while it runs. After that it leaves the
/// transaction to the commit, because the values that it reads keep changing.
const MAX_ROUNDS: usize = if cfg!(feature = "model") { 2 } else { 3 };

/// The maximum number of empty records that a worker keeps for later transactions. They suffice for a batch.
const MAX_SPARE: usize = 256;

/// How an execution ended.
enum ExecutionEnd<H, E, X> {
    Done(Transacted<H>),
    Interrupted(Interruption<E>),
    Failed(X),
}

type ExecutionEndOf<V, S, DB> =
    ExecutionEnd<HaltOf<V>, <S as StateSource>::Error, crate::vm::ErrorOf<V, DB>>;

/// A worker of one block.
pub(crate) struct Worker<'r, 'o, V: BlockVm, S: StateSource> {
    run: &'r Run<'r, V, S>,
    commits: &'r Mutex<Commits<'o, V::Receipt, S::Error>>,
    /// The worker's index in the pool.
    index: usize,
    /// The EVM for reading ahead, once it is needed. Dropped before `evm`, so that the cache keeps the
    /// code copies of `evm`.
    evm_ahead: Option<EvmOf<V, WorkerDb<'r, S>>>,
    evm: EvmOf<V, WorkerDb<'r, S>>,
    claimed: ClaimedBatches,
    /// The worker's seat; `None` if all workers may run.
    seat: Option<Seat<'r>>,
    /// When the current execution started.
    started: Instant,
    /// Transactions that have read values which this worker has changed.
    suspects: Vec<Version>,
    /// The accounts that the next commit must correct, with the difference since they were read.
    corrections: Vec<(AccountRead, Shift)>,
    /// The inputs that have changed for the next commit, and the results of their program.
    changed_inputs: InputSet,
    registers: Registers,
    /// Empty records.
    spare: Vec<Box<Record<V::Receipt>>>,
    counts: WorkCounts,
    /// What the worker did, if there is a log.
    activities: Vec<Activity>,
}

impl<'r, 'o, V: BlockVm, S: StateSource> Worker<'r, 'o, V, S> {
    /// The worker at that index of the pool.
    pub(crate) fn new(
        run: &'r Run<'r, V, S>,
        commits: &'r Mutex<Commits<'o, V::Receipt, S::Error>>,
        index: usize,
        seat: Option<Seat<'r>>,
    ) -> Self {
        Self {
            run,
            commits,
            index,
            evm_ahead: None,
            evm: run.evm(index, seat),
            claimed: ClaimedBatches::default(),
            seat,
            started: Instant::now(),
            suspects: Vec::new(),
            corrections: Vec::new(),
            changed_inputs: 0,
            registers: Registers::default(),
            spare: Vec::new(),
            counts: WorkCounts::default(),
            activities: Vec::new(),
        }
    }

    /// Works until the block is finished or halted. Returns the worker's counts.
    pub(crate) fn work(mut self) -> WorkCounts {
        let scheduler = &self.run.scheduler;
        // A transaction that this worker has freed: the inputs are in its caches.
        let mut mine = None;
        if self.index > 0 {
            mine = self.start_early();
        }
        if let Some(seat) = &self.seat {
            seat.wait_for_work(scheduler);
        }
        while !scheduler.is_over() {
            scheduler.hooks.at(Site::Choose, scheduler.next_commit());
            if self.run.job.early_end.reason().is_some() {
                // Before the lock, because its holder may wait for a permit.
                if let Some(seat) = &self.seat {
                    seat.release_permit();
                }
                self.end_early();
                break;
            }
            if self.commit_own() {
                continue;
            }
            let tx = mine.take().or_else(|| scheduler.next(&mut self.claimed, &self.run.plan));
            match tx {
                // The commit executes the next transaction once, on final values.
                Some(tx) if tx == scheduler.next_commit() && self.commit_own() => {}
                Some(tx) => mine = self.execute_or_validate(tx),
                None if self.commit(false) => {}
                None => match scheduler.next_ahead() {
                    Some(ahead) => self.work_ahead(ahead),
                    None => {
                        mine = scheduler.take_over(&self.run.plan);
                        if mine.is_none() {
                            scheduler.idle(self.seat);
                        }
                    }
                },
            }
        }
        if let Some(log) = self.run.job.activity {
            log.add(self.activities);
        }
        self.counts
    }

    /// Ends the block because of a deadline or a cancellation.
    fn end_early(&self) {
        let mut commits = self.commits.lock();
        let reason = self.run.job.early_end.reason();
        if let Err(error) = commits.ledger.check_end(reason) {
            commits.error.get_or_insert(error);
        }
        self.run.scheduler.halt();
    }

    /// Executes the long transactions that the plan starts early. The calling thread executes the
    /// block in order meanwhile. Returns a freed transaction to execute next.
    fn start_early(&mut self) -> Option<TxIndex> {
        let Run { plan, started_early, scheduler, .. } = self.run;
        let mut mine = None;
        while mine.is_none() && !scheduler.is_over() {
            let tx = *plan.long().get(started_early.fetch_add(1, Relaxed))?;
            mine = self.execute_or_validate(tx);
        }
        mine
    }

    /// Commits if this worker has claimed the next transaction. Returns whether it held the commit role.
    ///
    /// It commits any transaction if the worker that has claimed it may be busy: with a slow read, or
    /// with a long execution.
    fn commit_own(&mut self) -> bool {
        let scheduler = &self.run.scheduler;
        if self.seat.is_some() || scheduler.has_long() {
            return self.commit(false);
        }
        self.claimed.contains(scheduler.next_commit()) && self.commit(true)
    }

    /// Commits transactions in block order, unless another worker does. With `own`, leaves those of
    /// other workers to them. Returns whether it held the commit role.
    fn commit(&mut self, own: bool) -> bool {
        let scheduler = &self.run.scheduler;
        let Some(role) = scheduler.try_enter_commit() else { return false };
        if let Err(error) = self.commit_in_order(&role, own) {
            self.commits.lock().error.get_or_insert(error);
            scheduler.halt();
        }
        true
    }

    /// Executes `tx` if it is pending, or validates it if it is suspected. Returns a freed transaction
    /// to execute next.
    fn execute_or_validate(&mut self, tx: TxIndex) -> Option<TxIndex> {
        let scheduler = &self.run.scheduler;
        if scheduler.claim(tx) {
            return self.speculate(tx);
        }
        if !scheduler.claim_suspect(tx) {
            return None;
        }
        if self.validate_early(tx) {
            return self.finish_validated(tx);
        }
        scheduler.reopen(tx);
        self.speculate(tx)
    }

    /// Executes `tx`, which this worker owns, on the current values.
    fn speculate(&mut self, tx: TxIndex) -> Option<TxIndex> {
        let scheduler = &self.run.scheduler;
        debug_assert!(
            tx.0 < scheduler.next_commit().0.saturating_add(super::scheduler::WINDOW)
                || self.run.plan.long().contains(&tx),
            "{tx:?} is too far ahead"
        );
        let writer = Writer { version: tx.version(), is_final: false };
        let mut rounds = scheduler.hooks.rounds(MAX_ROUNDS);
        while rounds > 0 {
            if !self.evm.db_mut().can_speculate() || !scheduler.may_speculate(tx) {
                return self.defer_to_commit(tx);
            }
            let ended = self.execute(tx, Mode::Speculative);
            if !matches!(ended, ExecutionEnd::Done(_)) {
                *self.run.wasted.lock() += self.started.elapsed();
            }
            match ended {
                ExecutionEnd::Interrupted(Interruption::Blocked(on)) => {
                    scheduler.release(tx);
                    let waits = scheduler.wait(tx, on);
                    // If there is nothing to wait for any more, the worker continues, unless another
                    // one has claimed the transaction.
                    if waits || !scheduler.claim(tx) {
                        return None;
                    }
                    continue;
                }
                ExecutionEnd::Interrupted(Interruption::Outdated(changed)) => {
                    self.learn_conflict(tx, Err(changed));
                    if tx == scheduler.next_commit() {
                        return self.commit_instead(tx);
                    }
                    continue;
                }
                ExecutionEnd::Interrupted(Interruption::CommitIsDue) => {
                    return self.commit_instead(tx);
                }
                ExecutionEnd::Interrupted(Interruption::AwaitsCommit | Interruption::Halted) => {
                    return self.defer_to_commit(tx);
                }
                // The commit executes it again on final values, which shows whether it really
                // fails.
                ExecutionEnd::Interrupted(Interruption::Source(_)) | ExecutionEnd::Failed(_) => {
                    self.keep(writer, None)
                }
                ExecutionEnd::Done(transacted) => self.keep(writer, Some(transacted)),
            }
            if self.evm.db().was_suspected() {
                scheduler.suspect([tx]);
            }
            match scheduler.finish(tx) {
                Some(freed) => return self.hand_out(freed),
                None if self.validate_early(tx) => return self.finish_validated(tx),
                None => rounds -= 1,
            }
        }
        let freed = scheduler.finish_anyway(tx);
        self.hand_out(freed)
    }

    /// Gives `tx` up and commits. Returns `tx`, in case the commit does not reach it.
    fn commit_instead(&mut self, tx: TxIndex) -> Option<TxIndex> {
        self.run.scheduler.release(tx);
        self.commit(false);
        Some(tx)
    }

    /// Leaves `tx` to the commit, which executes it on final values. Transactions that read its values
    /// wait until then.
    fn defer_to_commit(&mut self, tx: TxIndex) -> Option<TxIndex> {
        self.run.scheduler.release(tx);
        self.run.scheduler.defer(tx);
        self.send_to_suspects();
        None
    }

    /// Marks `tx` as executed after a successful validation.
    fn finish_validated(&mut self, tx: TxIndex) -> Option<TxIndex> {
        let scheduler = &self.run.scheduler;
        let freed = scheduler.finish(tx).unwrap_or_else(|| scheduler.finish_anyway(tx));
        self.hand_out(freed)
    }

    /// Keeps the first of the `freed` transactions for this worker and leaves the rest to others. Also
    /// lets workers check the transactions that are suspected now.
    fn hand_out(&mut self, freed: Freed) -> Option<TxIndex> {
        let scheduler = &self.run.scheduler;
        let mut freed = freed.into_iter().peekable();
        let mine = freed.next_if(|first| !scheduler.hooks.spuriously(Site::Keep, *first));
        if freed.len() > 0 {
            scheduler.push(freed);
        }
        self.send_to_suspects();
        mine
    }

    fn send_to_suspects(&mut self) {
        let Run { job, scheduler, .. } = self.run;
        if !job.techniques.has(Technique::Suspicion) {
            self.suspects.clear();
        }
        scheduler.suspect(self.suspects.drain(..).filter_map(Version::transaction));
    }

    /// Runs the virtual machine on `tx`, and adds that to the log if there is one.
    fn execute(&mut self, tx: TxIndex, mode: Mode) -> ExecutionEndOf<V, S, WorkerDb<'r, S>> {
        self.started = Instant::now();
        let Some(log) = self.run.job.activity else { return self.run_vm(tx, mode) };
        let start = log.now();
        let ended = self.run_vm(tx, mode);
        let gas_used = match &ended {
            ExecutionEnd::Done(transacted) => Some(transacted.result.gas().tx_gas_used()),
            ExecutionEnd::Interrupted(_) | ExecutionEnd::Failed(_) => None,
        };
        let (worker, transaction, end) = (self.index, tx.get(), log.now());
        let (computed_gas, counts) = (Some(self.evm.db().computed_gas()), false);
        self.activities.push(Activity {
            worker,
            transaction,
            start,
            end,
            gas_used,
            computed_gas,
            counts,
        });
        ended
    }

    fn run_vm(&mut self, tx: TxIndex, mode: Mode) -> ExecutionEndOf<V, S, WorkerDb<'r, S>> {
        self.counts.executions += 1;
        let Run { job, scheduler, .. } = self.run;
        scheduler.hooks.at(Site::Execute, tx);
        self.run.expect_after(tx);
        self.evm.db_mut().start(tx.version(), mode);
        self.evm.db_mut().started_at(self.started);
        let previous = scheduler.conflicts.previous(tx);
        if let Some(previous) = previous.filter(|previous| scheduler.is_settled(*previous)) {
            self.evm.db_mut().watch(previous.version());
        }
        let env = job.tx_env(tx.get());
        let result = if mode == Mode::Speculative && job.notes_balances() {
            let nonce = job.block.transactions[tx.get()].nonce();
            self.evm.db_mut().assume(job.sender(tx.get()), nonce);
            job.vm.transact_noting(&mut self.evm, env)
        } else {
            let transacted = job.vm.transact(&mut self.evm, env);
            transacted.map(|transacted| Noted { transacted, balances: BalanceUses::default() })
        };
        self.evm.db_mut().end();
        scheduler.hooks.at(Site::Executed, tx);
        // Also after a success, because a chain's own precompile can swallow the error of a read.
        if let Some(interruption) = self.evm.db_mut().take_interruption() {
            return ExecutionEnd::Interrupted(interruption);
        }
        match result {
            Ok(Noted { mut transacted, balances }) => {
                if !self.evm.db_mut().note(&balances, &mut transacted.state) {
                    return ExecutionEnd::Interrupted(Interruption::AwaitsCommit);
                }
                if let Some(depended) = self.evm.db().saw_watched() {
                    scheduler.conflicts.executed(tx, depended);
                }
                ExecutionEnd::Done(transacted)
            }
            Err(error) => {
                self.evm.db_mut().forget_sender();
                ExecutionEnd::Failed(error)
            }
        }
    }

    /// Publishes what a transaction wrote, and keeps its result. Removes what only an earlier execution
    /// wrote.
    fn keep(&mut self, writer: Writer, transacted: Option<Transacted<HaltOf<V>>>) {
        let run = self.run;
        let version = writer.version;
        let Some(tx) = version.transaction() else { return };
        let mut kept = run.records[tx.get()].lock();
        let earlier = kept.take();
        let record = &mut **kept.insert(self.spare.pop().unwrap_or_else(Record::with_room));
        self.evm.db_mut().swap_reads(&mut record.reads);
        record.done = transacted.map(|transacted| {
            let Transacted { result, state, deferred_fee } = transacted;
            let written = &mut record.written;
            publish(run.memory, writer, (&state, &record.reads), &mut self.suspects, |at| {
                written.push(at)
            });
            let wrote_beneficiary = writes_beneficiary(&state, run);
            let changes = run.observed.then(|| Box::new(diff_of(&state)));
            let (gas, receipt) = (*result.gas(), run.job.receipt(tx.get(), result, &state));
            let journal = if run.listed {
                state
            } else {
                run.job.vm.recycle(&mut self.evm, state);
                EvmState::default()
            };
            Done {
                gas,
                receipt,
                deferred_fee,
                wrote_beneficiary,
                changes,
                journal,
                took: self.started.elapsed().saturating_sub(self.evm.db().waited()),
                computed_gas: self.evm.db().computed_gas(),
            }
        });
        if let Some(mut earlier) = earlier {
            // Sorted, because a transaction can write thousands of slots in each execution.
            record.written.sort_unstable();
            let again = |at: &Written| record.written.binary_search(at).is_ok();
            let not_again = earlier.written.drain(..).filter(|at| !again(at));
            remove(run.memory, version, not_again, &mut self.suspects);
            self.discard(&earlier);
            self.set_aside(earlier);
        }
        run.scheduler.hooks.at(Site::Kept, tx);
    }

    /// Counts the result in `record` as waste.
    fn discard(&self, record: &Record<V::Receipt>) {
        if let Some(done) = &record.done {
            *self.run.wasted.lock() += done.took;
        }
    }

    /// Keeps the allocations of a record for another transaction.
    fn set_aside(&mut self, mut record: Box<Record<V::Receipt>>) {
        if self.spare.len() < MAX_SPARE {
            record.clear();
            self.spare.push(record);
        }
    }

    /// Validates `tx`, which this worker owns, before its commit. Returns whether it would read the same
    /// values again.
    fn validate_early(&mut self, tx: TxIndex) -> bool {
        self.counts.validations += 1;
        let run = self.run;
        let validation = run.records[tx.get()].lock().as_ref().map_or(Ok(()), |record| {
            run.memory.validate_reads(&record.reads, tx.version(), &mut self.registers)
        });
        self.learn_conflict(tx, validation)
    }

    /// Lets the slot and the class of `tx` learn from a validation. Returns whether it succeeded.
    fn learn_conflict(&mut self, tx: TxIndex, validation: Result<(), Changed>) -> bool {
        let run = self.run;
        let counts = match validation {
            Ok(()) => run.scheduler.hooks.spuriously(Site::Validate, tx),
            Err(Changed::Account) => true,
            Err(Changed::Slot(at, sharing)) => {
                if sharing == Sharing::Repaired {
                    self.evm.db_mut().forget_repaired_slots();
                }
                // A class that runs serially records nothing, so the slot must have had its trial before.
                let verdict =
                    if sharing.is_recorded() { Verdict::Strike } else { Verdict::Conflict };
                !run.job.repairs() || run.memory.judge(at, verdict)
            }
        };
        if counts && run.job.techniques.has(Technique::Serial) {
            run.scheduler.conflicts.conflict(tx, || run.classes());
        }
        validation.is_ok()
    }
}

/// Whether a transaction that left `state` changed the beneficiary's account.
fn writes_beneficiary<V: BlockVm, S: StateSource>(state: &EvmState, run: &Run<'_, V, S>) -> bool {
    let account = state.get(&run.job.rules.beneficiary);
    account.and_then(classify).is_some_and(|change| change.changed)
}

impl<V: BlockVm, S: StateSource> Run<'_, V, S> {
    /// An EVM over this block's memory, for the worker at that index of the pool.
    pub(crate) fn evm<'r>(
        &'r self,
        worker: usize,
        seat: Option<Seat<'r>>,
    ) -> EvmOf<V, WorkerDb<'r, S>> {
        self.evm_in(self.job.env.clone(), WorkerDb::new(self, worker, seat))
    }

    /// An EVM for the same worker that only reads ahead.
    pub(crate) fn evm_ahead<'r>(
        &'r self,
        worker: usize,
        seat: Option<Seat<'r>>,
    ) -> EvmOf<V, WorkerDb<'r, S>> {
        let mut env = self.job.env.clone();
        relax_for_reading_ahead(&mut env.cfg_env);
        self.evm_in(env, WorkerDb::new(self, worker, seat))
    }

    fn evm_in<'r>(&self, env: EnvOf<V>, db: WorkerDb<'r, S>) -> EvmOf<V, WorkerDb<'r, S>> {
        let (vm, supervisor) = (self.job.vm, db.supervisor());
        let mut evm = vm.factory().create_evm(db, env);
        vm.supervise(&mut evm, supervisor);
        evm
    }
}
