//! Traces transactions and calls with Geth's tracers.

use alloy_consensus::{Header, transaction::TxHashRef};
use alloy_rpc_types_eth::TransactionRequest;
use alloy_rpc_types_trace::{common::TraceResult, geth::GethDebugTracingOptions};
use revm::context::TxEnv;
use warpline_engine::{BlockVm, ChargedVm, Engine, EngineBug, ExecutionError, SourceError};
use warpline_primitives::{RecoveredBlock, StateSource};

use super::{
    HeldTrace, InspectOptions, Inspected, StateBefore, TraceError, TraceMemory, TracerOutput,
    block_evm, execute_prefix,
    flat::FlatPlace,
    inspect, inspect_all,
    memory::Counted,
    tracers::{Traced, Tracers},
};
use crate::{
    CallDb, CallError, CallOptions,
    call::{Caller, call_db, on_source},
    evm::MovablePrecompiles,
    simulate::unsigned_hash,
};

/// The trace of a transaction in a block, as `debug_traceBlockByNumber` lists it.
pub type TracedTransaction = TraceResult<TracerOutput, String>;

/// The output of a tracer.
type Said = Result<HeldTrace, NotSaid>;

/// Why a tracer has no output.
#[derive(Debug)]
pub(super) enum NotSaid {
    /// A read failed. The database holds the error.
    ReadFailed,
    /// The trace is too large.
    TooLarge,
}

/// Traces all transactions of `block` in parallel, with the tracer that `tracing` names. The
/// timeout in `tracing` is ignored: set the deadline in `options`.
///
/// # Errors
/// [`TraceError`] if the tracer is unknown or the block cannot be executed.
pub fn trace_block<V: ChargedVm, S: StateSource>(
    engine: &Engine<V>,
    block: &RecoveredBlock<V::Transaction>,
    source: &S,
    tracing: &GethDebugTracingOptions,
    options: InspectOptions<'_>,
) -> Result<Vec<TracedTransaction>, TraceError<S::Error>> {
    trace_block_with(engine, block, source, tracing, options, |index, trace| {
        let tx_hash = Some(*block.transactions[index].inner().tx_hash());
        TraceResult::Success { result: trace.into_trace(), tx_hash }
    })
}

/// Traces all transactions of `block` as [`trace_block`] does, and calls `each` with the index and
/// the trace of each transaction.
///
/// The workers call `each`, in any order. A result that is smaller than its trace saves memory, and
/// writing a trace can take longer than making it.
///
/// # Errors
/// As [`trace_block`].
pub fn trace_block_with<V: ChargedVm, S: StateSource, T: Send>(
    engine: &Engine<V>,
    block: &RecoveredBlock<V::Transaction>,
    source: &S,
    tracing: &GethDebugTracingOptions,
    options: InspectOptions<'_>,
    each: impl Fn(usize, HeldTrace) -> T + Sync,
) -> Result<Vec<T>, TraceError<S::Error>> {
    let inspection = Tracers::new(tracing)?.inspection();
    let make = |_, earlier_logs| tracer(tracing, options.memory, earlier_logs);
    let done = |inspected: Inspected<'_, '_, _>| {
        let index = inspected.index;
        Ok(each(index, finish((block, &precompiles_of(engine, block)), inspected)?))
    };
    let traced = inspect_all(engine, block, source, options, inspection, make, done)?;
    traced.into_iter().enumerate().map(|(index, said)| known(index, said)).collect()
}

/// Traces the transaction at `index` of `block`, after a sequential execution of the transactions
/// before it. `source` has the state before the block.
///
/// # Errors
/// As [`trace_block`], and [`TraceError::NoSuchTransaction`].
pub fn trace_transaction<V: ChargedVm, S: StateSource>(
    engine: &Engine<V>,
    block: &RecoveredBlock<V::Transaction>,
    source: &S,
    index: usize,
    tracing: &GethDebugTracingOptions,
    options: InspectOptions<'_>,
) -> Result<HeldTrace, TraceError<S::Error>> {
    let inspection = Tracers::new(tracing)?.inspection();
    let transactions = block.transactions.len();
    if index >= transactions {
        return Err(TraceError::NoSuchTransaction { index, transactions });
    }
    let traced = on_source(&engine.with_own_code(block, source), |source| {
        let vm = engine.vm();
        let env = vm.env(block);
        let db = CallDb::new(engine, source, &vm.rules(&env), options.early_end());
        let (db, logs) = execute_prefix(vm, block, index, db)?;
        let precompiles = &precompiles_of(engine, block);
        let done = |inspected: Inspected<'_, '_, _>| finish((block, precompiles), inspected);
        let tracer = tracer(tracing, options.memory, logs);
        let evm = block_evm(vm, db, &env);
        Ok(inspect(vm, evm, &env, (block, index), tracer, inspection, done)?.0)
    });
    known(index, traced?)
}

/// Traces a call that [`call`](fn@crate::call) would execute.
///
/// # Errors
/// [`TraceError`] if the tracer is unknown, and as [`call`](fn@crate::call).
pub fn trace_call<S: StateSource>(
    engine: &Engine,
    header: &Header,
    source: &S,
    request: &TransactionRequest,
    tracing: &GethDebugTracingOptions,
    options: CallOptions<'_>,
) -> Result<HeldTrace, TraceError<S::Error>> {
    Tracers::new(tracing)?;
    let traced = on_source(source, |source| {
        let db = call_db(engine, header, source, options);
        trace_call_on(engine, (db, 0), header, request, tracing, options)
    });
    known(0, traced?)
}

/// Traces a call within a block of the chain `vm`, after its first `index` transactions. `source` has the state
/// before the block. The call itself runs on `engine`.
///
/// # Errors
/// As [`trace_call`], and [`TraceError::NoSuchTransaction`].
pub fn trace_call_within<V: BlockVm, S: StateSource>(
    engine: &Engine,
    (vm, block, index): (&V, &RecoveredBlock<V::Transaction>, usize),
    source: &S,
    request: &TransactionRequest,
    tracing: &GethDebugTracingOptions,
    options: CallOptions<'_>,
) -> Result<HeldTrace, TraceError<S::Error>> {
    Tracers::new(tracing)?;
    let transactions = block.transactions.len();
    if index > transactions {
        return Err(TraceError::NoSuchTransaction { index, transactions });
    }
    let of_block = engine.with_vm(vm.clone());
    let traced = on_source(&of_block.with_own_code(block, source), |source| {
        let db = call_db(engine, &block.header, source, options);
        let (db, logs) = execute_prefix(vm, block, index, db)?;
        trace_call_on(engine, (db, logs), &block.header, request, tracing, options)
    });
    known(index, traced?)
}

fn trace_call_on<'d>(
    engine: &'d Engine,
    (db, logs): (CallDb<'d>, usize),
    header: &Header,
    request: &TransactionRequest,
    tracing: &GethDebugTracingOptions,
    options: CallOptions<'d>,
) -> Result<Said, CallError<SourceError>> {
    let tracer = tracer(tracing, options.memory, logs);
    let inspection = tracer.tracers.inspection();
    let (mut caller, tx) = Caller::over(engine, header, db, options, request, tracer)?;
    let result = caller.execute(tx.clone(), inspection)?;
    trace_of(engine, &mut caller, (request, tx), &result)
}

/// The trace of the call that `caller` has just executed.
pub(super) fn trace_of(
    engine: &Engine,
    caller: &mut Caller<'_, Counted>,
    (request, tx): (&TransactionRequest, TxEnv),
    result: &revm::context::result::ResultAndState,
) -> Result<Said, CallError<SourceError>> {
    let block = &caller.block().clone();
    let precompiles = &MovablePrecompiles::new(engine.vm().factory(), caller.spec(), block);
    let (db, tracer) = caller.parts();
    let tx_hash = unsigned_hash(&TxEnv { nonce: request.nonce.unwrap_or_default(), ..tx.clone() });
    let block_number = block.number.saturating_to();
    let place = FlatPlace { block_hash: None, block_number, tx_hash, tx_index: 0 };
    let traced = Traced { place, tx: &tx, block, result, precompiles };
    let said = say(tracer, &traced, &mut StateBefore::new(db));
    match db.take_unfinished() {
        Some(unfinished) => Err(unfinished.into()),
        None => Ok(said),
    }
}

fn precompiles_of<V: ChargedVm>(
    engine: &Engine<V>,
    block: &RecoveredBlock<V::Transaction>,
) -> MovablePrecompiles {
    let env = engine.vm().env(block);
    MovablePrecompiles::new(&engine.vm().base_factory(&env), env.cfg_env.spec, &env.block_env)
}

/// The tracers that `tracing` names. Every caller has already checked that they exist.
pub(super) fn tracer(
    tracing: &GethDebugTracingOptions,
    memory: Option<&TraceMemory>,
    earlier_logs: usize,
) -> Counted {
    let mut tracers = Tracers::new(tracing).unwrap_or_default();
    tracers.earlier_logs = earlier_logs;
    Counted::new(tracers, tracing, memory)
}

/// The output of the tracers for a transaction of `block`.
fn finish<T: TxHashRef>(
    (block, precompiles): (&RecoveredBlock<T>, &MovablePrecompiles),
    inspected: Inspected<'_, '_, Counted>,
) -> Said {
    let Inspected { index, mut inspector, tx, block: env, result, mut before } = inspected;
    let place = FlatPlace {
        block_hash: Some(block.hash),
        block_number: block.number(),
        tx_hash: *block.transactions[index].inner().tx_hash(),
        tx_index: index as u64,
    };
    let traced = Traced { place, tx, block: env, result, precompiles };
    say(&mut inspector, &traced, &mut before)
}

fn say(tracer: &mut Counted, traced: &Traced<'_>, before: &mut StateBefore<'_, '_>) -> Said {
    if tracer.taken.is_exhausted() {
        return Err(NotSaid::TooLarge);
    }
    let trace = tracer.tracers.say(traced, before).map_err(|_| NotSaid::ReadFailed)?;
    Ok(HeldTrace { trace, memory: tracer.taken.finish() })
}

/// The output of a tracer whose reads did not fail.
pub(super) fn known<T, E>(index: usize, said: Result<T, NotSaid>) -> Result<T, TraceError<E>> {
    said.map_err(|not_said| match not_said {
        NotSaid::ReadFailed => ExecutionError::from(EngineBug::ResultMissing { index }).into(),
        NotSaid::TooLarge => TraceError::TooLarge,
    })
}
