//! Shows transactions of a block to inspectors.
//!
//! An inspector slows down execution, and the steps of a transaction depend only on the state
//! before it. So [`inspect_block`] first executes the block normally, in parallel. The engine then
//! has the states between the transactions ([`Engine::with_states`]). On these, all transactions
//! are executed again at once, each with an inspector of its own.
//!
//! That executes each transaction twice. On up to two threads, a fast tracer ends as soon in one pass, and takes half the
//! processor time.
//!
//! A single transaction is inspected after a sequential execution of the transactions before it.

mod before;
mod erc7562;
mod error;
mod flat;
mod held;
mod keys;
mod logs;
mod memory;
mod prestate;
pub mod series;
mod sites;
mod tracer;
mod tracers;
mod words;

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Instant,
};

use alloy_evm::{Evm, EvmEnv, EvmFactory, eth::EthEvmContext};
use parking_lot::Mutex;
use revm::{
    DatabaseCommit as _, Inspector,
    context::{BlockEnv, TxEnv, result::ResultAndState},
    inspector::NoOpInspector,
};
use warpline_engine::{
    BlockVm, Cancellation, ChargedVm, DynSource, EarlyEnd, Engine, EngineBug, ExecutionError,
    Inspection, InvalidBlock, SourceError, erased, refusal,
};
use warpline_primitives::{RecoveredBlock, StateSource};

pub use before::StateBefore;
pub use error::{BadTracer, TraceError};
pub use flat::FlatTrace;
pub use held::{HeldTrace, HeldTransaction};
pub use keys::{SlotKeys, SlotRecorder};
pub use memory::TraceMemory;
pub use tracer::{
    TracedTransaction, trace_block, trace_block_with, trace_call, trace_call_within,
    trace_transaction,
};
pub use tracers::TracerOutput;

use crate::{
    call::{CallDb, Unfinished},
    evm::{CallEvm, MovablePrecompiles},
};

/// The limits of an inspection.
#[derive(Clone, Copy, Debug, Default)]
pub struct InspectOptions<'c> {
    /// When to give up.
    pub deadline: Option<Instant>,
    /// Ends the inspection once it is switched.
    pub cancellation: Option<&'c Cancellation>,
    /// The memory for Geth's tracers; `None` for no limit. Other inspectors are not limited.
    pub memory: Option<&'c TraceMemory>,
}

impl<'c> InspectOptions<'c> {
    const fn early_end(&self) -> EarlyEnd<'c> {
        EarlyEnd { cancellation: self.cancellation, deadline: self.deadline }
    }
}

/// A transaction that was executed with an inspector.
#[derive(Debug)]
pub struct Inspected<'i, 'd, I> {
    /// The index in the block.
    pub index: usize,
    /// The inspector.
    pub inspector: I,
    /// The transaction.
    pub tx: &'i TxEnv,
    /// The block environment.
    pub block: &'i BlockEnv,
    /// The result. The state includes the beneficiary's fee.
    pub result: &'i ResultAndState,
    /// The state before the transaction.
    pub before: StateBefore<'i, 'd>,
}

/// Executes `block`, and then each of its transactions again with an inspector.
///
/// `make` makes the inspector for the transaction at an index, and `done` turns the inspected
/// transaction into a result. The workers of `engine` call both, in any order.
///
/// # Errors
/// As [`Engine::execute_with`]. At the deadline [`ExecutionError::Cancelled`].
pub fn inspect_block<V, S, I, T>(
    engine: &Engine<V>,
    block: &RecoveredBlock<V::Transaction>,
    source: &S,
    options: InspectOptions<'_>,
    make: impl Fn(usize) -> I + Sync,
    done: impl Fn(Inspected<'_, '_, I>) -> T + Sync,
) -> Result<Vec<T>, ExecutionError<S::Error>>
where
    V: ChargedVm,
    S: StateSource,
    I: for<'d> Inspector<EthEvmContext<CallDb<'d>>>,
    T: Send,
{
    inspect_all(
        engine,
        block,
        source,
        options,
        Inspection::Instructions,
        |index, _| make(index),
        done,
    )
}

/// As [`inspect_block`]. `make` also gets the number of the block's earlier logs, or 0 if that is unknown.
fn inspect_all<V, S, I, T>(
    engine: &Engine<V>,
    block: &RecoveredBlock<V::Transaction>,
    source: &S,
    options: InspectOptions<'_>,
    inspection: Inspection,
    make: impl Fn(usize, usize) -> I + Sync,
    done: impl Fn(Inspected<'_, '_, I>) -> T + Sync,
) -> Result<Vec<T>, ExecutionError<S::Error>>
where
    V: ChargedVm,
    S: StateSource,
    I: for<'d> Inspector<EthEvmContext<CallDb<'d>>>,
    T: Send,
{
    let env = &engine.vm().env(block);
    let rules = &engine.vm().rules(env);
    // A caller's own inspector sees each instruction. It may also change a result, which later transactions must not see.
    if inspection != Inspection::Instructions && engine.threads() <= 2 {
        let source = engine.with_own_code(block, source);
        let source: &DynSource<'_> = &erased(&source);
        let db = CallDb::new(engine, &source, rules, options.early_end());
        let in_order = || inspect_in_order(engine.vm(), block, db, inspection, make, done);
        return ExecutionError::contain(in_order).map_err(ExecutionError::typed);
    }
    engine.with_states(block, source, options.early_end(), |output, states| {
        let count = block.transactions.len();
        let results: Vec<_> = (0..count).map(|_| Mutex::new(None)).collect();
        let failure = Mutex::new(None);
        let sums = output.receipts.iter().scan(0, |sum, receipt| {
            *sum += V::log_count(receipt)?;
            Some(*sum)
        });
        let earlier_logs: Vec<_> = std::iter::once(0).chain(sums).collect();
        let sources: Vec<_> = (0..count).map(|index| erased(states.before(index))).collect();
        let sources: Vec<_> = sources.iter().map(|source| source as &DynSource<'_>).collect();
        let next = AtomicUsize::new(0);
        let work = || {
            // A worker keeps its EVM, with the memory of its frames and the hashes that the transactions share.
            let mut kept: Option<CallEvm<'_, NoOpInspector>> = None;
            while failure.lock().is_none() {
                // Relaxed: the workers share only the index.
                let index = next.fetch_add(1, Relaxed);
                let Some(source) = sources.get(index) else { break };
                let db = CallDb::new(engine, source, rules, options.early_end());
                let evm = match kept.take() {
                    Some(evm) => evm.restarted(db, env),
                    None => block_evm(engine.vm(), db, env),
                };
                let inspector = make(index, earlier_logs.get(index).copied().unwrap_or(0));
                let (result, _, evm) =
                    inspect(engine.vm(), evm, env, (block, index), inspector, inspection, &done)?;
                *results[index].lock() = Some(result);
                kept = Some(evm);
            }
            Ok(())
        };
        let width = engine.threads().min(count);
        engine.for_each(width, width, |_| {
            if let Err(error) = work() {
                failure.lock().get_or_insert(error);
            }
        });
        if let Some(error) = failure.into_inner() {
            return Err(error);
        }
        let results = results.into_iter().enumerate().map(|(index, result)| {
            result.into_inner().ok_or_else(|| EngineBug::ResultMissing { index }.into())
        });
        results.collect()
    })
}

/// As [`inspect_all`], in one pass on `db`, which has the state before the block.
fn inspect_in_order<'d, V: ChargedVm, I, T>(
    vm: &V,
    block: &RecoveredBlock<V::Transaction>,
    db: CallDb<'d>,
    inspection: Inspection,
    make: impl Fn(usize, usize) -> I,
    done: impl Fn(Inspected<'_, '_, I>) -> T,
) -> Result<Vec<T>, ExecutionError<SourceError>>
where
    I: Inspector<EthEvmContext<CallDb<'d>>>,
{
    let env = &vm.env(block);
    let (db, mut earlier_logs) = execute_prefix(vm, block, 0, db)?;
    let mut evm = block_evm(vm, db, env);
    let mut results = Vec::new();
    for index in 0..block.transactions.len() {
        let inspector = make(index, earlier_logs);
        let (result, executed, next) =
            inspect(vm, evm, env, (block, index), inspector, inspection, &done)?;
        evm = next;
        earlier_logs += executed.result.logs().len();
        evm.parts().0.commit(executed.state);
        results.push(result);
    }
    Ok(results)
}

/// Executes the step before the transactions of `block` and the first `count` transactions, in
/// order. Also returns the number of their logs.
fn execute_prefix<'d, V: BlockVm>(
    vm: &V,
    block: &RecoveredBlock<V::Transaction>,
    count: usize,
    db: CallDb<'d>,
) -> Result<(CallDb<'d>, usize), ExecutionError<SourceError>> {
    let mut evm = vm.factory().create_evm(db, vm.env(block));
    if let Err(error) = vm.pre_block(&mut evm, block) {
        let unfinished = unfinished(evm.db_mut());
        return Err(unfinished.unwrap_or_else(|| InvalidBlock::System(error).into()));
    }
    let mut logs = 0;
    for (index, tx) in block.transactions.iter().take(count).enumerate() {
        let transacted = match vm.transact(&mut evm, vm.in_block(vm.tx_env(tx), block, index)) {
            Ok(transacted) => transacted,
            Err(error) => {
                return Err(match unfinished(evm.db_mut()) {
                    Some(error) => error,
                    None => refusal(index, error)?.into(),
                });
            }
        };
        evm.db_mut().overlay().commit_transacted(&transacted)?;
        logs += transacted.result.logs().len();
        vm.recycle(&mut evm, transacted.state);
    }
    Ok((evm.into_db(), logs))
}

/// An EVM over `db` for the transactions of a block with the environment `env`.
fn block_evm<'d, V: ChargedVm>(vm: &V, db: CallDb<'d>, env: &EvmEnv) -> CallEvm<'d, NoOpInspector> {
    let factory = &vm.base_factory(env);
    let precompiles = MovablePrecompiles::new(factory, env.cfg_env.spec, &env.block_env);
    CallEvm::new(factory, db, env.clone(), NoOpInspector {}, precompiles)
}

/// Executes a transaction in `evm` with `inspector`, and commits nothing. Also returns the EVM for another transaction.
fn inspect<'d, V: ChargedVm, I, T>(
    vm: &V,
    evm: CallEvm<'d, NoOpInspector>,
    env: &EvmEnv,
    (block, index): (&RecoveredBlock<V::Transaction>, usize),
    mut inspector: I,
    inspection: Inspection,
    done: impl FnOnce(Inspected<'_, '_, I>) -> T,
) -> Result<(T, ResultAndState, CallEvm<'d, NoOpInspector>), ExecutionError<SourceError>>
where
    I: Inspector<EthEvmContext<CallDb<'d>>>,
{
    let mut inspected = evm.with_inspector(&mut inspector);
    let (tx, charges) = vm.charged_at(env, block, index);
    let result = inspected.transact(tx.clone(), charges, inspection);
    let mut evm = inspected.with_inspector(NoOpInspector {});
    let db = evm.parts().0;
    let result = match result {
        Ok(result) => result,
        Err(error) => {
            return Err(match unfinished(db) {
                Some(error) => error,
                None => refusal(index, error)?.into(),
            });
        }
    };
    let block = &env.block_env;
    let before = StateBefore::new(db);
    let done = done(Inspected { index, inspector, tx: &tx, block, result: &result, before });
    unfinished(db).map_or(Ok((done, result, evm)), Err)
}

/// The reason why an execution on `db` stopped early, if it did.
fn unfinished(db: &mut CallDb<'_>) -> Option<ExecutionError<SourceError>> {
    Some(match db.take_unfinished()? {
        Unfinished::Source(error) => ExecutionError::StateRead(error),
        Unfinished::Ended(_) => ExecutionError::Cancelled,
    })
}
