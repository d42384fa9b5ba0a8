//! The engine: a virtual machine, a pool of workers, and the caches between blocks.

mod own_code;
mod reference;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use alloy_consensus::Transaction as _;
use alloy_eip7928::AccountChanges;
use alloy_evm::{EvmFactory, FromRecoveredTx};
use alloy_primitives::B256;
use parking_lot::Mutex;
use revm::{bytecode::Bytecode, context::Block as _};
use warpline_primitives::{BlockOutput, CommitObserver, RecoveredBlock, SenderSource, StateSource};

use crate::{
    AccessListMode, BlockRules, BlockVm, Budget, BuiltBlock, EngineConfig, Ethereum,
    ExecuteOptions, ExecutionError, InvalidBlock, Overlay, PoolError, Strategy, Technique,
    Techniques, TracedBlock,
    block::{
        access_list::{Claims, ListSink},
        admission::Admission,
        cancel::EarlyEnd,
        costs::Batches,
        hints::BoundedHints,
        job::{BlockResult, Job, OutputResult, Senders},
        sinks::{Resumable, Sinks},
    },
    hooks::Hooks,
    loops::{Planned, Source, on_source},
    parallel::{execute::Resources, memory::Memory, plan::Plan},
    pool::Pool,
    vm::{CodeCache, EnvOf},
};

/// Executes blocks. Cheap to clone; clones share workers and caches.
///
/// See the [crate's documentation](crate) for an example.
#[derive(Clone, Debug)]
pub struct Engine<V: BlockVm = Ethereum> {
    vm: V,
    shared: Arc<Shared>,
    techniques: Techniques,
    rehearses: bool,
    hooks: Hooks,
}

/// The part that all clones share. No result depends on it: workers, code by hash, and empty memories with what
/// they have learned.
#[derive(Debug)]
struct Shared {
    pool: Pool,
    codes: Arc<CodeCache>,
    /// Empty memories, kept for their allocations.
    memories: Mutex<Vec<Memory>>,
    handovers: AtomicU64,
}

impl<V: BlockVm> Engine<V> {
    /// An engine for the chain that `vm` describes.
    ///
    /// # Errors
    /// When the worker threads cannot be started.
    pub fn new(vm: V, config: EngineConfig) -> Result<Self, PoolError> {
        let pool = Pool::new(config.threads, config.read_depth, config.pin)?;
        let shared = Shared {
            codes: Arc::new(CodeCache::new(config.code_cache_bytes, pool.useful())),
            pool,
            memories: Mutex::default(),
            handovers: AtomicU64::new(0),
        };
        let techniques = Techniques::default();
        Ok(Self {
            vm,
            shared: Arc::new(shared),
            techniques,
            rehearses: false,
            hooks: Hooks::none(),
        })
    }

    /// An engine with the same cache of code, and new workers with this [read depth](EngineConfig::read_depth).
    #[doc(hidden)]
    pub fn with_read_depth(&self, reads: usize) -> Result<Self, PoolError> {
        let shared = Shared {
            pool: Pool::new(self.threads(), reads, false)?,
            codes: Arc::clone(&self.shared.codes),
            memories: Mutex::default(),
            handovers: AtomicU64::new(0),
        };
        Ok(Self { shared: Arc::new(shared), ..self.clone() })
    }

    /// An engine for another chain on the same workers and caches.
    pub fn with_vm<W: BlockVm>(&self, vm: W) -> Engine<W> {
        let Self { shared, techniques, rehearses, hooks, .. } = self.clone();
        Engine { vm, shared, techniques, rehearses, hooks }
    }

    /// An engine on the same workers whose parallel path uses only `techniques`, to measure their
    /// effect. The output is the same. Execution from an access list is not affected.
    pub fn with_techniques(&self, techniques: Techniques) -> Self {
        Self { techniques, ..self.clone() }
    }

    /// An engine on the same workers whose parallel path is disturbed by `perturbation`. The output
    /// is the same.
    #[cfg(feature = "testing")]
    pub fn perturbed(&self, perturbation: crate::testing::Perturbation) -> Self {
        Self { hooks: Hooks::new(perturbation), ..self.clone() }
    }

    /// An engine on the same workers that tests the [repair](Technique::Repair), slowly. Its parallel path executes each
    /// transaction speculatively, records each slot, and gives every second slot a wrong value. The output is the same.
    pub fn rehearsing(&self) -> Self {
        Self { rehearses: true, ..self.clone() }
    }

    /// The threads.
    pub(crate) fn pool(&self) -> &Pool {
        &self.shared.pool
    }

    /// Calls `work` with each index below `count`, on up to `width` of the engine's workers. The
    /// calling thread is one of them. Returns when all calls have returned.
    ///
    /// # Panics
    /// When `work` does; see [`ExecutionError::contain`].
    pub fn for_each(&self, width: usize, count: usize, work: impl Fn(usize) + Sync) {
        self.shared.pool.for_each(width, count, work);
    }

    /// The analysed code of `hash`, from the engine's cache or from `source`.
    ///
    /// # Errors
    /// When `source` fails.
    ///
    /// # Panics
    /// When `source` answers the hash of some code with empty code.
    pub fn code<S: StateSource>(&self, hash: B256, source: &S) -> Result<Bytecode, S::Error> {
        self.shared.codes.get(hash, source)
    }

    /// An overlay without changes over the state that `source` reads, for calls in a block with
    /// `rules`.
    pub fn overlay<'s, S: StateSource>(
        &'s self,
        source: &'s S,
        rules: &BlockRules,
    ) -> Overlay<'s, S> {
        Overlay::new(source, &self.shared.codes, rules, false)
    }

    /// How often the workers have [handed a block over](Technique::Handover) since their start.
    #[doc(hidden)]
    pub fn handovers(&self) -> u64 {
        self.shared.handovers.load(Relaxed)
    }

    /// The virtual machine.
    pub const fn vm(&self) -> &V {
        &self.vm
    }

    /// The number of threads that may run at once.
    pub fn threads(&self) -> usize {
        self.shared.pool.threads()
    }

    /// Executes `block` on the state that `source` reads. `source` is any [`StateSource`], also a
    /// `&dyn StateSource` or an `Arc` of one.
    ///
    /// The output is the same for every strategy, thread count and timing. The engine does not
    /// check the rules and roots of the header: compare the output with the header.
    ///
    /// # Errors
    /// [`ExecutionError::InvalidBlock`] with the first rule that the block breaks,
    /// [`ExecutionError::StateRead`] when `source` failed, [`ExecutionError::EngineBug`] when the
    /// engine did. The engine stays usable after any of them.
    pub fn execute<S: StateSource>(
        &self,
        block: &RecoveredBlock<V::Transaction>,
        source: &S,
    ) -> Result<BlockOutput<V::Receipt>, ExecutionError<S::Error>> {
        self.execute_with(block, source, Strategy::Auto)
    }

    /// Executes `block` as [`execute`](Self::execute) does, with a [`Strategy`] or
    /// [`ExecuteOptions`].
    ///
    /// # Errors
    /// As [`execute`](Self::execute), and [`ExecutionError::Cancelled`] after a cancellation.
    pub fn execute_with<'o, S: StateSource>(
        &self,
        block: &RecoveredBlock<V::Transaction>,
        source: &S,
        options: impl Into<ExecuteOptions<'o>>,
    ) -> Result<BlockOutput<V::Receipt>, ExecutionError<S::Error>> {
        self.execute_from(block, None, source, options.into())
    }

    /// Executes `block` as [`execute_with`](Self::execute_with) does, while its senders are being recovered. The
    /// senders that `block` names do not count.
    ///
    /// The calling thread starts to execute as soon as the first senders are known. The other workers recover the
    /// rest, and then join it. With [`Strategy::Sequential`], they only recover.
    ///
    /// # Errors
    /// As [`execute_with`](Self::execute_with). An invalid signature is not among the errors: ask `senders`.
    pub fn execute_recovering<'o, S: StateSource>(
        &self,
        block: &RecoveredBlock<V::Transaction>,
        senders: &dyn SenderSource,
        source: &S,
        options: impl Into<ExecuteOptions<'o>>,
    ) -> Result<BlockOutput<V::Receipt>, ExecutionError<S::Error>>
    where
        <V::Factory as EvmFactory>::Tx: FromRecoveredTx<V::Transaction>,
    {
        let pending = Senders { source: senders, tx_env: FromRecoveredTx::from_recovered_tx };
        self.beside_recovery(senders, || {
            self.execute_from(block, Some(pending), source, options.into())
        })
    }

    /// Calls `execute` on this thread, while the other workers recover `senders`.
    fn beside_recovery<T, E>(
        &self,
        senders: &dyn SenderSource,
        execute: impl FnOnce() -> Result<T, ExecutionError<E>>,
    ) -> Result<T, ExecutionError<E>> {
        let pool = self.pool();
        let width = pool.useful().min(pool.threads()).min(senders.open_parts());
        let recover = || while senders.recover_part() {};
        ExecutionError::contain(|| {
            // Alone, a thread gains nothing by taking turns, and each step would push the other out of the caches.
            if width < 2 {
                recover();
            }
            pool.beside(width, recover, execute)
        })
    }

    /// Executes `block` with its own senders, or with pending ones.
    fn execute_from<S: StateSource>(
        &self,
        block: &RecoveredBlock<V::Transaction>,
        senders: Option<Senders<'_, V>>,
        source: &S,
        options: ExecuteOptions<'_>,
    ) -> Result<BlockOutput<V::Receipt>, ExecutionError<S::Error>> {
        let ExecuteOptions { strategy, observer, access_list, cancellation, activity, hints } =
            options;
        let early_end = EarlyEnd { cancellation, deadline: None };
        on_source(&self.completed(block, senders, source), |source| {
            let env = &self.vm.env(block);
            let job = self.job(block, source, env, early_end);
            let job = Job { activity, hints, senders, ..job };
            let sinks = match access_list {
                AccessListMode::Verify(list) => {
                    return self.run_from_list(job, strategy, list, observer);
                }
                mode => Sinks::new(observer, mode.builds(&job.rules)),
            };
            let admission = Admission::new(job.rules, None);
            Ok(self.run(job, strategy, sinks, admission)?.output)
        })
    }

    /// Executes `block` sequentially, and traces the time, the reads and the changes of each
    /// transaction. This shows the dependencies between transactions. Executes the block again to count
    /// gas, and once more to find the reads that the commit could repair. The output is that of
    /// [`execute`](Self::execute), with the access list if the fork has one.
    ///
    /// # Errors
    /// As [`execute`](Self::execute).
    pub fn trace<S: StateSource>(
        &self,
        block: &RecoveredBlock<V::Transaction>,
        source: &S,
    ) -> Result<TracedBlock<V::Receipt>, ExecutionError<S::Error>> {
        on_source(&self.with_own_code(block, source), |source| {
            let env = &self.vm.env(block);
            let job = self.job(block, source, env, EarlyEnd::default());
            let sinks = Sinks::new(None, AccessListMode::ByFork.builds(&job.rules));
            let mut traces = Vec::with_capacity(block.transactions.len());
            let admission = Admission::new(job.rules, None);
            let loops = V::loops();
            let finished = (loops.sequential)(job, sinks, admission, Some(&mut traces))?;
            (loops.complete_traces)(job, &mut traces)?;
            Ok((finished.output, traces))
        })
    }

    /// Builds a block from candidates, which are the transactions of `draft`. Includes those that
    /// are valid in this order and fit into `budget`.
    ///
    /// The header of `draft` gives number, timestamp, beneficiary, gas limit and fees. Its roots
    /// are ignored. The options work as for an execution, with these differences:
    ///
    /// - The observer counts the transactions of the new block from 0.
    /// - A cancellation ends the block, which stays valid.
    /// - An access list can be built, but not verified.
    ///
    /// The block is the same for every strategy, thread count and timing, except that a deadline or
    /// a cancellation can end it after any candidate.
    ///
    /// # Errors
    /// As [`execute`](Self::execute), except invalid transactions, which are skipped.
    pub fn build<'o, S: StateSource>(
        &self,
        draft: &RecoveredBlock<V::Transaction>,
        source: &S,
        budget: Budget,
        options: impl Into<ExecuteOptions<'o>>,
    ) -> Result<BuiltBlock<V::Receipt>, ExecutionError<S::Error>> {
        let ExecuteOptions { strategy, observer, access_list, cancellation, activity, hints } =
            options.into();
        let early_end = EarlyEnd { cancellation, deadline: budget.deadline };
        on_source(&self.with_own_code(draft, source), |source| {
            let env = &self.vm.env(draft);
            let job = self.job(draft, source, env, early_end);
            let mut job = Job { activity, hints, ..job };
            job.rules.gas_limit = job.rules.gas_limit.min(budget.gas);
            let sinks = Sinks::new(observer, access_list.builds(&job.rules));
            let admission = Admission::new(job.rules, Some(budget));
            Ok(self.run(job, strategy, sinks, admission)?.into_built())
        })
    }

    pub(crate) fn job<'b>(
        &'b self,
        block: &'b RecoveredBlock<V::Transaction>,
        source: &'b Source<'b>,
        env: &'b EnvOf<V>,
        early_end: EarlyEnd<'b>,
    ) -> Job<'b, V, Source<'b>> {
        let codes = &self.shared.codes;
        let (rules, techniques) = (self.vm.rules(env), self.techniques);
        Job {
            vm: &self.vm,
            block,
            source,
            env,
            rules,
            codes,
            early_end,
            techniques,
            rehearses: self.rehearses,
            activity: None,
            hints: None,
            senders: None,
        }
    }

    /// Executes a block without an access list.
    fn run<'b>(
        &self,
        job: Job<'b, V, Source<'b>>,
        strategy: Strategy,
        sinks: Sinks<'_>,
        admission: Admission,
    ) -> BlockResult<V, Source<'b>> {
        match plan(&job, strategy, self.pool()) {
            None => (V::loops().sequential)(job, sinks, admission, None),
            Some(plan) => self.with_memory(
                &job,
                |_| {},
                |resources| (V::loops().parallel)(job, plan, resources, sinks, admission),
            ),
        }
    }

    /// Executes a block from the given access list, and verifies the list.
    fn run_from_list<'b>(
        &self,
        job: Job<'b, V, Source<'b>>,
        strategy: Strategy,
        list: &[AccountChanges],
        observer: Option<&mut dyn CommitObserver>,
    ) -> OutputResult<V, Source<'b>> {
        let transactions = job.block.transactions.len();
        let claims = Claims::new(list, transactions, job.block.header.gas_limit)
            .map_err(InvalidBlock::AccessList)?;
        let width = match strategy {
            Strategy::Sequential => None,
            Strategy::Parallel(width) => Some(width),
            Strategy::Auto if self.pool().depth().is_some() => Some(self.threads()),
            Strategy::Auto if Batches::is_too_short(job.block, BoundedHints::NONE) => None,
            Strategy::Auto => Some(self.pool().useful()).filter(|threads| *threads > 1),
        };
        let mut observer = observer.map(Resumable::new);
        if let Some(width) = width {
            let sinks = Sinks {
                observer: resume(&mut observer),
                list: ListSink::Verifier(&claims, 0),
                owed: None,
            };
            let outcome = (V::loops().listed)(job, width, self.pool(), &claims, sinks);
            if let Some(outcome) = outcome {
                return outcome;
            }
            claims.forget_accesses();
        }
        let sinks = Sinks {
            observer: resume(&mut observer),
            list: ListSink::Verifier(&claims, 0),
            owed: None,
        };
        let admission = Admission::new(job.rules, None);
        Ok(self.run(job, strategy, sinks, admission)?.output)
    }

    /// Runs `work` with an empty memory for `job`, which `prepare` may change first. Empties it again afterwards.
    pub(crate) fn with_memory<S: StateSource, T>(
        &self,
        job: &Job<'_, V, S>,
        prepare: impl FnOnce(&mut Memory),
        work: impl FnOnce(Resources<'_>) -> T,
    ) -> T {
        let Shared { pool, memories, handovers, .. } = &*self.shared;
        let mut memory = memories.lock().pop().unwrap_or_default();
        let hooks = self.hooks.of_run();
        let number = job.env.block_env.number().saturating_to();
        let gas_limits = job.block.transactions.iter().map(|tx| tx.gas_limit());
        let gas = gas_limits.fold(0, u64::saturating_add).min(job.rules.gas_limit);
        memory.begin(number, gas, job.repairs(), hooks.clone());
        prepare(&mut memory);
        let result = work(Resources { pool, memory: &memory, hooks, handovers });
        memory.reset(pool);
        memories.lock().push(memory);
        result
    }
}

/// The plan to execute `block` in parallel, and the number of workers; `None` for sequential
/// execution.
fn plan<'b, V: BlockVm>(
    job: &Job<'b, V, Source<'b>>,
    strategy: Strategy,
    pool: &Pool,
) -> Option<Planned<'b, V>> {
    let Job { block, techniques, hints, .. } = *job;
    let hints = BoundedHints::from(hints);
    let chooses = techniques.has(Technique::Width);
    match strategy {
        Strategy::Sequential => None,
        Strategy::Parallel(width) => Some(plan_parallel(job, width, pool)),
        Strategy::Auto if pool.depth().is_some() => Some(plan_parallel(job, pool.threads(), pool)),
        Strategy::Auto => {
            let mut width = if chooses { pool.useful() } else { pool.threads() };
            width = width.min(block.transactions.len());
            if width < 2 || (chooses && Batches::is_too_short(block, hints)) {
                return None;
            }
            if chooses && width > 2 {
                width = width.min(Batches::of(block, hints, width).useful_workers());
            }
            let plan = Plan::new(block, hints, width);
            if chooses && !plan.is_worthwhile(width) {
                return None;
            }
            Some((plan.limited_to(techniques), width))
        }
    }
}

/// The plan to execute `block` in parallel on `width` workers.
pub(crate) fn plan_parallel<'b, V: BlockVm>(
    job: &Job<'b, V, Source<'b>>,
    width: usize,
    pool: &Pool,
) -> Planned<'b, V> {
    let Job { block, techniques, hints, .. } = *job;
    let hints = BoundedHints::from(hints);
    // With a slow state, the block mostly waits for reads. Computation hardly matters.
    let plan = if pool.depth().is_some() {
        Plan::of_slow_reads(block, hints)
    } else {
        Plan::new(block, hints, width)
    };
    (plan.limited_to(techniques), width)
}

/// The observer for the next attempt to execute a block.
fn resume<'r>(observer: &'r mut Option<Resumable<'_>>) -> Option<&'r mut dyn CommitObserver> {
    observer.as_mut().map(|observer| observer.restarted() as &mut dyn CommitObserver)
}
