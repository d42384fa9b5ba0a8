//! Executes a block from its access list: all transactions at once, each on the values that the
//! list claims for the steps before it.
//!
//! If the first `n` steps match the list, step `n + 1` ran on the true state. So if all steps
//! match, the list is proven by induction, and no transaction had to wait or run twice. See
//! [`access_list`](crate::block::access_list) for the steps and the checks.
//!
//! The results are taken in block order. The first step that does not match the list ends the
//! block. All steps before it match, so it ran on the true state and its verdict is final: an
//! invalid transaction or a wrong list. Later results are dropped. [`pace`] bounds their cost.
//!
//! In old forks, a list cannot express two effects: empty accounts, and the cleared storage of a
//! destroyed account that is created again. If a step has such an effect, [`execute`] returns
//! `None`, and the engine executes the block without the list.

mod claimed_state;
mod diff;
mod pace;
pub(crate) mod parts;

use std::{
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
};

use alloy_consensus::Transaction as _;
use alloy_evm::{Evm, EvmFactory, block::BlockExecutionError};
use alloy_primitives::{Address, U256, map::AddressSet};
use parking_lot::Mutex;
use revm::{context::result::ResultGas, state::EvmState};
use warpline_primitives::{Account, BlockOutput, CommitStep, StateDiff, StateSource, WorkCounts};

use crate::{
    ActivityLog, EngineBug, ExecutionError, InvalidBlock,
    block::{
        access_list::{Claims, FeePayment},
        costs::Batches,
        fees::{BlockGas, Fees},
        hints::BoundedHints,
        job::{Job, OutputResult},
        overlay::Overlay,
        position::TxIndex,
        sinks::Sinks,
        step,
    },
    pool::{Pool, panic_message},
    vm::{BlockVm, EvmOf, Transacted, classify, diff_of, refusal},
};
use claimed_state::{BeforeStep, ClaimedDb, ClaimedState, Interruption};
use pace::Pace;

/// A transaction starts early if it takes at least `1 / PARTS` of a worker's share.
const PARTS: u64 = 8;
/// The gas of `ecrecover`, which takes as long as the recovery of an authorization's signer.
const RECOVERY_GAS: u64 = 3_000;

/// Why the result of a step is dropped.
#[derive(Debug)]
enum Stop<E> {
    Error(ExecutionError<E>),
    /// The list cannot express the effect of the step.
    NotExpressible,
    /// An earlier transaction failed, or the execution was cancelled.
    Halted,
}

impl<E, I: Into<ExecutionError<E>>> From<I> for Stop<E> {
    fn from(error: I) -> Self {
        Self::Error(error.into())
    }
}

/// The result of a transaction that matches the list.
#[derive(Debug)]
struct Done<R> {
    receipt: R,
    gas: ResultGas,
    /// For the observer; boxed because it is large.
    changes: Option<Box<(StateDiff, Option<FeePayment>)>>,
}

type TxResult<V, S> = Result<Done<<V as BlockVm>::Receipt>, Stop<<S as StateSource>::Error>>;

type TakenOf<'o, V, S> = Taken<'o, <V as BlockVm>::Receipt, <S as StateSource>::Error>;

/// The data that the workers share.
struct Run<'r, V: BlockVm, S: StateSource> {
    job: Job<'r, V, S>,
    pool: &'r Pool,
    width: usize,
    /// The transactions to execute.
    range: Range<usize>,
    state: ClaimedState<'r, S>,
    /// The place of the beneficiary in the list.
    beneficiary: Option<usize>,
    observed: bool,
    batches: Batches<'r, V::Transaction>,
    /// Transactions that may take long and should not come last, in block order.
    long: Vec<usize>,
    /// The next of `long` to start early.
    next_long: AtomicUsize,
    /// The next transaction to start in block order.
    next: AtomicUsize,
    pace: Pace,
    /// The transactions of `range`.
    entries: Vec<Entry<TxResult<V, S>>>,
    /// Accounts of the parent state that were deleted.
    deleted: Mutex<AddressSet>,
}

/// The progress of one transaction.
struct Entry<T> {
    /// The worker that sets this flag executes the transaction. Relaxed, because it guards no data.
    started: AtomicBool,
    result: Mutex<Option<T>>,
}

/// The results taken so far, in block order.
struct Taken<'o, R, E> {
    gas: BlockGas,
    /// The gas of each transaction.
    each_gas: Vec<ResultGas>,
    receipts: Vec<R>,
    sinks: Sinks<'o>,
    stop: Option<Stop<E>>,
}

/// Executes the block from `claims` on `width` workers. Returns `None` if the list cannot express
/// an effect of the block. `sinks` verify the steps before and after the transactions.
pub(crate) fn execute<V: BlockVm, S: StateSource>(
    job: Job<'_, V, S>,
    width: usize,
    pool: &Pool,
    claims: &Claims<'_>,
    sinks: Sinks<'_>,
) -> Option<OutputResult<V, S>> {
    settled(try_execute(job, width, pool, claims, sinks))
}

/// The outcome for the caller; `None` if the list cannot express an effect.
fn settled<T, E>(result: Result<T, Stop<E>>) -> Option<Result<T, ExecutionError<E>>> {
    match result {
        Ok(output) => Some(Ok(output)),
        Err(Stop::Error(error)) => Some(Err(error)),
        Err(Stop::Halted) => Some(Err(ExecutionError::Cancelled)),
        Err(Stop::NotExpressible) => None,
    }
}

fn try_execute<V: BlockVm, S: StateSource>(
    job: Job<'_, V, S>,
    width: usize,
    pool: &Pool,
    claims: &Claims<'_>,
    mut sinks: Sinks<'_>,
) -> Result<BlockOutput<V::Receipt>, Stop<S::Error>> {
    let observed = sinks.observer.is_some();
    let run = Run::new(job, (pool, width), claims, 0..job.block.transactions.len(), observed);
    run.state.read_ahead(&job, pool);
    run.begin(&mut sinks)?;
    let taken = run.execute_all(sinks)?;
    run.finish(taken)
}

impl<'o, R, E> Taken<'o, R, E> {
    fn new(sinks: Sinks<'o>, transactions: usize) -> Self {
        Self {
            gas: BlockGas::default(),
            each_gas: Vec::with_capacity(transactions),
            receipts: Vec::with_capacity(transactions),
            sinks,
            stop: None,
        }
    }
}

impl<'r, V: BlockVm, S: StateSource> Run<'r, V, S> {
    /// Prepares the execution of the transactions in `range`, on a number of workers of a pool.
    fn new(
        job: Job<'r, V, S>,
        (pool, width): (&'r Pool, usize),
        claims: &'r Claims<'r>,
        range: Range<usize>,
        observed: bool,
    ) -> Self {
        let width = width.clamp(1, pool.threads()).min(range.len().max(1));
        let batches = Batches::of(job.block, BoundedHints::NONE, width);
        let long = batches.long(width, PARTS).into_iter().map(TxIndex::get);
        let entry = |_| Entry { started: AtomicBool::new(false), result: Mutex::default() };
        Self {
            job,
            pool,
            width,
            state: ClaimedState::new(claims, job.source, &job.rules),
            beneficiary: claims.place(&job.rules.beneficiary),
            observed,
            long: long.filter(|long| range.contains(long)).collect(),
            batches,
            next_long: AtomicUsize::new(0),
            next: AtomicUsize::new(range.start),
            pace: Pace::new(range.start, job.rules.gas_limit),
            entries: range.clone().map(entry).collect(),
            range,
            deleted: Mutex::default(),
        }
    }

    /// Runs the step before the transactions.
    fn begin(&self, sinks: &mut Sinks<'_>) -> Result<(), Stop<S::Error>> {
        let Job { vm, block, .. } = self.job;
        self.step(0, CommitStep::PreBlock, sinks, |evm| vm.pre_block(evm, block))
    }

    /// Executes the transactions.
    fn execute_all<'o>(&self, sinks: Sinks<'o>) -> Result<TakenOf<'o, V, S>, Stop<S::Error>> {
        let transactions = self.range.len();
        let taken = Mutex::new(Taken::new(sinks, transactions));
        self.take(&mut taken.lock());
        // The caller may itself be a thread of the pool.
        let caller = self.pool.index();
        self.pool.run(self.width, || {
            let work = AssertUnwindSafe(|| self.work(self.pool.index(), caller, &taken));
            if let Err(panic) = catch_unwind(work) {
                self.pace.fail(0);
                let bug = EngineBug::Panic(panic_message(&*panic));
                taken.lock().stop = Some(bug.into());
            }
        });
        self.take(&mut taken.lock());
        let mut taken = taken.into_inner();
        if let Some(stop) = taken.stop.take() {
            return Err(stop);
        }
        if taken.receipts.len() != transactions {
            let committed = taken.receipts.len();
            return Err(EngineBug::Stalled { committed, transactions }.into());
        }
        Ok(taken)
    }

    /// Runs the step after the transactions, and returns the output of the block.
    fn finish(&self, taken: TakenOf<'_, V, S>) -> Result<BlockOutput<V::Receipt>, Stop<S::Error>> {
        let Taken { gas, receipts, mut sinks, .. } = taken;
        let Job { vm, block, rules, .. } = self.job;
        let transactions = receipts.len();
        let last = transactions as u64 + 1;
        let requests = self.step(last, CommitStep::PostBlock, &mut sinks, |evm| {
            vm.post_block(evm, block, &receipts)
        })?;
        let access_list = sinks.finish()?;
        let diff = self.state.diff(&self.deleted.lock(), self.pool, self.width);
        Ok(BlockOutput {
            receipts,
            state: diff.map_err(ExecutionError::StateRead)?,
            requests,
            gas_used: gas.used(&rules),
            blob_gas_used: gas.blob(),
            access_list,
            work: WorkCounts {
                executions: transactions as u64,
                most_executions: transactions.min(1) as u64,
                width: self.width,
                ..WorkCounts::default()
            },
        })
    }

    /// Executes transactions until none are left, and takes results in between.
    fn work(&self, worker: usize, caller: usize, taken: &Mutex<TakenOf<'_, V, S>>) {
        // If another worker holds the lock, the results are taken later.
        let take = || _ = taken.try_lock().map(|mut taken| self.take(&mut taken));
        let pacer = self.pace.pacer(&take, self.job.early_end);
        let db = ClaimedDb::new(&self.state, self.job, pacer, worker);
        let mut evm = self.job.vm.factory().create_evm(db, self.job.env.clone());
        self.job.vm.supervise(&mut evm, ClaimedDb::supervisor());
        let mut execute = |batch: Range<usize>| {
            for index in batch.take_while(|index| !self.pace.has_failed(*index)) {
                self.start(&mut evm, worker, index);
            }
            evm.db_mut().pacer.report();
        };
        // The calling thread follows the block order, so that it finds a failure no later than
        // sequential execution does.
        while worker != caller
            && let Some(&long) = self.long.get(self.next_long.fetch_add(1, Relaxed))
        {
            execute(long..long + 1);
        }
        while let Some(batch) = self.next_batch() {
            execute(batch);
        }
        // The block's author decides the estimates, so the batch of another worker can have most of the work.
        execute(self.pace.turn()..self.range.end);
    }

    /// Executes the transaction at `index` and keeps its result, unless another worker has started it.
    fn start(&self, evm: &mut EvmOf<V, ClaimedDb<'_, '_, V, S>>, worker: usize, index: usize) {
        let entry = &self.entries[index - self.range.start];
        if entry.started.load(Relaxed) || entry.started.swap(true, Relaxed) {
            return;
        }
        let start = self.job.activity.map(ActivityLog::now);
        let result = self.execute(evm, index);
        let gas = result.as_ref().ok().map(|done| done.gas);
        let pacer = &mut evm.db_mut().pacer;
        pacer.end(gas.map_or(0, |gas| self.job.rules.gas_of(&gas)));
        if gas.is_none() {
            self.pace.fail(index);
        }
        *entry.result.lock() = Some(result);
        if let Some((log, start)) = self.job.activity.zip(start) {
            let gas_used = gas.map(|gas| gas.tx_gas_used());
            log.add_one(worker, index, start, gas_used, Some(pacer.computed_gas));
        }
    }

    /// Claims the next transactions in block order.
    fn next_batch(&self) -> Option<Range<usize>> {
        let limit = self.range.end;
        let mut start = self.next.load(Relaxed);
        while start < limit && !self.pace.has_failed(start) {
            let end = self.batches.end(start, limit);
            match self.next.compare_exchange(start, end, Relaxed, Relaxed) {
                Ok(_) => return Some(start..end),
                Err(now) => start = now,
            }
        }
        None
    }

    /// Takes finished results in block order, up to the first failure.
    fn take(&self, taken: &mut TakenOf<'_, V, S>) {
        while taken.stop.is_none()
            && let Some(entry) = self.entries.get(taken.receipts.len())
        {
            let index = self.range.start + taken.receipts.len();
            let tx = self.job.block.transactions[index].inner();
            // A transaction that does not fit ends the block before its own end.
            let outcome = match taken.gas.check(index, tx, &self.job.rules) {
                Ok(()) => {
                    let Some(result) = entry.result.lock().take() else {
                        return self.pace.give_turn(index);
                    };
                    self.take_one(index, result, taken)
                }
                Err(error) => Err(error.into()),
            };
            if let Err(stop) = outcome {
                self.pace.fail(index);
                taken.stop = Some(stop);
            }
        }
    }

    fn take_one(
        &self,
        index: usize,
        result: TxResult<V, S>,
        taken: &mut TakenOf<'_, V, S>,
    ) -> Result<(), Stop<S::Error>> {
        let tx = self.job.block.transactions[index].inner();
        let Done { mut receipt, gas, changes } = result?;
        V::set_cumulative_gas(&mut receipt, taken.gas.add(&gas, tx));
        taken.each_gas.push(gas);
        taken.receipts.push(receipt);
        if let Some((changes, fee)) = changes.map(|changes| *changes) {
            taken.sinks.observe(index, changes, fee);
        }
        Ok(())
    }

    /// Executes a transaction on the claimed state and compares its changes with the list.
    fn execute(&self, evm: &mut EvmOf<V, ClaimedDb<'_, '_, V, S>>, index: usize) -> TxResult<V, S> {
        let vm = self.job.vm;
        let authorizations = self.job.block.transactions[index].authorization_count().unwrap_or(0);
        if !evm.db_mut().pacer.begin(index, authorizations * RECOVERY_GAS) {
            return Err(Stop::Halted);
        }
        let transacted = vm.transact(evm, self.job.tx_env(index));
        let Transacted { result, state, deferred_fee } =
            match (evm.db_mut().take_interruption(), transacted) {
                (Some(Interruption::Source(error)), _) => {
                    return Err(ExecutionError::StateRead(error).into());
                }
                (Some(Interruption::Halted), _) => return Err(Stop::Halted),
                (None, Err(error)) => return Err(refusal(index, error)?.into()),
                (None, Ok(transacted)) => transacted,
            };
        let step = index as u64 + 1;
        let fee = deferred_fee.map(|fee| self.payment(step, fee)).transpose()?;
        let claims = self.state.claims;
        claims.check_step(step, &state, fee).map_err(InvalidBlock::AccessList)?;
        self.check_expressible(step, &state, fee)?;
        let changes = self.observed.then(|| Box::new((diff_of(&state), fee)));
        let (gas, receipt) = (*result.gas(), self.job.receipt(index, result, &state));
        vm.recycle(evm, state);
        Ok(Done { gas, receipt, changes })
    }

    /// The payment of a deferred fee in `step`.
    fn payment(&self, step: u64, fee: U256) -> Result<FeePayment, Stop<S::Error>> {
        let beneficiary = self.job.rules.beneficiary;
        let before = self.state.account(step, beneficiary, self.beneficiary);
        let before = before.map_err(ExecutionError::StateRead)?.account;
        let mut fees = Fees::none(self.job.rules.deletes_empty_accounts);
        fees.add(fee);
        Ok(FeePayment { beneficiary, before, after: fees.credited_to(before) })
    }

    /// Checks that the list can express all effects of `step`, so that later steps and the result
    /// see them.
    fn check_expressible(
        &self,
        step: u64,
        state: &EvmState,
        fee: Option<FeePayment>,
    ) -> Result<(), Stop<S::Error>> {
        // The list has all changes of accounts that are not empty afterwards.
        let is_empty = |after: Option<Account>| after.is_none_or(|account| account.is_empty());
        #[expect(clippy::iter_over_hash_type, reason = "each account is checked on its own")]
        for (address, account) in state {
            let change = classify(account);
            if let Some(change) = change.filter(|it| it.changed && is_empty(it.account)) {
                self.check_account_expressible(step, *address, change.account, change.wiped)?;
            }
        }
        match fee {
            Some(FeePayment { beneficiary, before, after })
                if before != after && is_empty(after) =>
            {
                self.check_account_expressible(step, beneficiary, after, after.is_none())
            }
            _ => Ok(()),
        }
    }

    fn check_account_expressible(
        &self,
        step: u64,
        address: Address,
        after: Option<Account>,
        wiped: bool,
    ) -> Result<(), Stop<S::Error>> {
        let place = self.state.claims.place(&address);
        let account = |step| {
            let loaded = self.state.account(step, address, place);
            loaded.map(|loaded| loaded.account).map_err(ExecutionError::StateRead)
        };
        // The storage of a deleted account matters only if the account comes back. The list would
        // then show the old values.
        let comes_back =
            || place.is_some_and(|place| self.state.claims.at(place).changes_from(step + 1));
        let shows_old_storage = wiped && self.job.rules.deletes_old_accounts && comes_back();
        if account(step + 1)? != after || shows_old_storage {
            return Err(Stop::NotExpressible);
        }
        // The state before step 0 is the parent state.
        if wiped && account(0)?.is_some() {
            self.deleted.lock().insert(address);
        }
        Ok(())
    }

    /// Runs the step before or after the transactions on the claimed state, and compares its
    /// changes with the list.
    fn step<T>(
        &self,
        step: u64,
        name: CommitStep,
        sinks: &mut Sinks<'_>,
        run: impl FnOnce(
            &mut EvmOf<V, Overlay<'_, BeforeStep<'_, S>>>,
        ) -> Result<T, BlockExecutionError>,
    ) -> Result<T, Stop<S::Error>> {
        let before = BeforeStep { state: &self.state, step };
        let (result, mut overlay) = step::run(&self.job, &before, true, run)?;
        sinks.list.skip_to(step);
        sinks.step(name, overlay.take_commits())?;
        for (address, after, wiped) in overlay.accounts() {
            self.check_account_expressible(step, address, after, wiped)?;
        }
        Ok(result)
    }
}
