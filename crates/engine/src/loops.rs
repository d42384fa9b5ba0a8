//! The loops that execute a block, as a table of functions.
//!
//! They are generic over the virtual machine, and contain the whole EVM. Rust compiles generic code in
//! every crate that uses it, which takes a minute for these. A table belongs to the crate of the
//! virtual machine, so that only this crate compiles them.

use std::ops::Range;

use alloy_primitives::{Bytes, map::B256Map};
use parking_lot::Mutex;
use warpline_primitives::StateSource;

use crate::{
    DynSource, ExecutionError, SourceError, TransactionTrace,
    block::{
        access_list::Claims,
        admission::Admission,
        job::{BlockResult, Job, OutputResult},
        own_code,
        sinks::Sinks,
    },
    listed::{
        self,
        parts::{self, Part},
    },
    parallel::{
        execute::{self, Resources},
        plan::Plan,
    },
    pool::Pool,
    sequential, trace,
    vm::{BlockVm, erased},
};

/// A parent state of any type.
pub(crate) type Source<'b> = &'b DynSource<'b>;

type DynJob<'b, V> = Job<'b, V, Source<'b>>;
type DynResult<V> = BlockResult<V, Source<'static>>;
type Traces = Vec<TransactionTrace>;
/// The plan, and the number of workers.
pub(crate) type Planned<'b, V> = (Plan<'b, <V as BlockVm>::Transaction>, usize);

/// The engine's loops for one virtual machine; see [`BlockVm::loops`].
#[derive(Debug)]
pub struct Loops<V: BlockVm> {
    pub(crate) sequential:
        for<'b> fn(DynJob<'b, V>, Sinks<'_>, Admission, Option<&mut Traces>) -> DynResult<V>,
    #[expect(clippy::type_complexity, reason = "the parameters of `execute::execute`")]
    pub(crate) parallel: for<'b> fn(
        DynJob<'b, V>,
        Planned<'b, V>,
        Resources<'b>,
        Sinks<'_>,
        Admission,
    ) -> DynResult<V>,
    #[expect(clippy::type_complexity, reason = "the parameters of `listed::execute`")]
    pub(crate) listed: for<'b> fn(
        DynJob<'b, V>,
        usize,
        &Pool,
        &Claims<'_>,
        Sinks<'_>,
    ) -> Option<OutputResult<V, Source<'static>>>,
    #[expect(clippy::type_complexity, reason = "the parameters of `parts::verify`")]
    pub(crate) part: for<'b> fn(
        DynJob<'b, V>,
        &Pool,
        &Claims<'_>,
        Range<usize>,
    )
        -> Option<Result<Part<V::Receipt>, ExecutionError<SourceError>>>,
    #[expect(clippy::type_complexity, reason = "the parameters of `parts::join`")]
    pub(crate) join: for<'b> fn(
        DynJob<'b, V>,
        &Pool,
        &Claims<'_>,
        Vec<Part<V::Receipt>>,
    ) -> Option<OutputResult<V, Source<'static>>>,
    /// Adds what the timed execution must not measure.
    #[expect(clippy::type_complexity, reason = "the parameters of the functions that it calls")]
    pub(crate) complete_traces: for<'b> fn(
        DynJob<'b, V>,
        &mut [TransactionTrace],
    ) -> Result<(), ExecutionError<SourceError>>,
    pub(crate) find_created: for<'b> fn(DynJob<'b, V>, &Mutex<B256Map<Bytes>>),
}

impl<V: BlockVm> Loops<V> {
    /// The loops for `V`, compiled in the crate that calls this function.
    #[expect(clippy::new_without_default, reason = "a default could not be a constant")]
    pub const fn new() -> Self {
        Self {
            sequential: |job, sinks, admission, traces| {
                sequential::execute(job, sinks, admission, traces)
            },
            parallel: |job, plan, resources, sinks, admission| {
                execute::execute(job, plan, resources, sinks, admission)
            },
            listed: |job, width, pool, claims, sinks| {
                listed::execute(job, width, pool, claims, sinks)
            },
            part: |job, pool, claims, range| parts::verify(job, pool, claims, range),
            join: |job, pool, claims, parts| parts::join(job, pool, claims, parts),
            complete_traces: |job, traces| {
                trace::note_gas(job, traces)?;
                trace::note_repairs(job, traces)
            },
            find_created: |job, created| own_code::find_created(job, created),
        }
    }
}

/// Calls `work` with `source`, without the type of `source`.
pub(crate) fn on_source<S: StateSource, T>(
    source: &S,
    work: impl FnOnce(&Source<'_>) -> Result<T, ExecutionError<SourceError>>,
) -> Result<T, ExecutionError<S::Error>> {
    let source = erased(source);
    let source: Source<'_> = &source;
    ExecutionError::contain(|| work(&source)).map_err(ExecutionError::typed)
}
