//! `debug_trace*`: traces of transactions and calls.
//!
//! The engine executes a block once and then traces its transactions in parallel. Each thread
//! serializes its traces immediately, because a trace in memory is many times larger than its JSON.
//! Tracing stops when the JSON exceeds the maximum size of a response.

use std::time::Duration;

use alloy_eips::BlockId;
use alloy_primitives::{B256, Bytes};
use alloy_rpc_types_eth::state::StateOverride;
use alloy_rpc_types_trace::geth::GethDebugTracingOptions;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::value::RawValue;
use warpline_calls::{BadTracer, CallOptions, HeldTrace, InspectOptions, TraceError};
use warpline_engine::Cancellation;
use warpline_primitives::RecoveredBlock;
use warpline_storage::StorageError;

use super::{
    ArgumentError, BoundedJson, Call, CallContext, Deadline, NumberOrTag, Overrides, Parent,
    Registry, Request, RpcError, blocks, calls,
    execution::{StateInBlock, block_with_parent},
    to_json,
    transactions::find_for_trace,
};
use crate::{chain::ExpectedReads, rollup};

pub(super) fn register(methods: &mut Registry) {
    methods
        .heavy("debug_traceTransaction", trace_transaction)
        .heavy("debug_traceCall", trace_call)
        .heavy("debug_traceBlockByNumber", trace_block_by::<NumberOrTag>)
        .heavy("debug_traceBlockByHash", trace_block_by::<B256>)
        .heavy("debug_traceBlock", trace_block);
}

/// The argument with the options of a trace.
type Options = Option<BoundedJson<GethDebugTracingOptions>>;

/// The options of `debug_traceCall`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct CallTraceOptions {
    #[serde(flatten)]
    pub(super) options: GethDebugTracingOptions,
    #[serde(default)]
    pub(super) state_overrides: Option<StateOverride>,
    #[serde(default)]
    pub(super) block_overrides: Option<Overrides>,
    /// Makes the call before this transaction of the block, instead of after the block.
    #[serde(default, with = "alloy_serde::quantity::opt")]
    pub(super) tx_index: Option<u64>,
}

fn or_default(options: Options) -> GethDebugTracingOptions {
    options.map_or_else(Default::default, |BoundedJson(options)| options)
}

/// Returns the deadline for the timeout in `options`, by default `default_timeout`. It is never
/// later than the deadline of the call. `index` is the position of the options in the arguments.
fn deadline(
    call: &Call,
    options: &GethDebugTracingOptions,
    index: usize,
    default_timeout: Duration,
) -> Result<Deadline, RpcError> {
    let Some(text) = options.timeout.as_deref().filter(|text| !text.is_empty()) else {
        return Ok(call.deadline.within(default_timeout));
    };
    let problem = ArgumentError::Duration;
    let time = duration(text).ok_or(RpcError::Argument { index, problem })?;
    Ok(call.deadline.within(time))
}

/// Parses a duration in the format of Go, such as `1m30s` or `1.5s`.
fn duration(text: &str) -> Option<Duration> {
    let mut seconds = 0.0;
    let mut rest = text;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let (number, after) = rest.split_at(digits);
        let units = after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len());
        let (unit, after) = after.split_at(units);
        let unit = match unit {
            "ns" => 1e-9,
            "us" | "µs" | "μs" => 1e-6,
            "ms" => 1e-3,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            _ => return None,
        };
        seconds += number.parse::<f64>().ok()? * unit;
        rest = after;
    }
    Duration::try_from_secs_f64(seconds).ok().filter(|_| !text.is_empty())
}

pub(super) fn trace_transaction(
    call: &Call,
    (hash, options): (B256, Options),
) -> Result<Box<RawValue>, RpcError> {
    let options = or_default(options);
    let deadline = deadline(call, &options, 1, call.limits().evm_time())?;
    let view = call.view();
    let (block, index) =
        find_for_trace(call, &view, hash)?.ok_or(RpcError::UnknownTransaction(hash))?;
    let Parent { state, engine, .. } = Parent::of(call, &view, &block.header)?;
    let memory = Some(&call.node.trace_memory);
    let limits = InspectOptions { deadline: Some(deadline.at()), cancellation: None, memory };
    let trace = rollup::trace_transaction(&engine, &block, &state, index, &options, limits);
    trace_response(call, trace, &options, deadline)
}

/// Serializes a trace, and then releases its share of the tracers' memory budget.
fn trace_response(
    call: &Call,
    trace: Result<HeldTrace, TraceError<StorageError>>,
    options: &GethDebugTracingOptions,
    deadline: Deadline,
) -> Result<Box<RawValue>, RpcError> {
    let trace = trace.map_err(|error| trace_error(error, options, deadline))?;
    to_json(&*trace, call.limits().response_bytes() as usize)
}

/// Converts the error of a trace, and adds the name of an unknown tracer.
fn trace_error(
    error: TraceError<StorageError>,
    options: &GethDebugTracingOptions,
    deadline: Deadline,
) -> RpcError {
    let error = match (error, &options.tracer) {
        (TraceError::UnknownTracer, Some(tracer)) => {
            TraceError::Tracer(BadTracer::Unknown(tracer.as_str().to_owned()))
        }
        (error, _) => error,
    };
    RpcError::of_trace(error, deadline)
}

pub(super) fn trace_call(
    call: &Call,
    (request, block, options): (Request, Option<BlockId>, Option<BoundedJson<CallTraceOptions>>),
) -> Result<Box<RawValue>, RpcError> {
    let options = options.map_or_else(Default::default, |BoundedJson(options)| options);
    let CallTraceOptions { options, mut state_overrides, block_overrides, tx_index } = options;
    let block_overrides = block_overrides.map(Overrides::for_call).transpose()?;
    let deadline = deadline(call, &options, 2, call.limits().evm_time())?;
    let call_options = |state| CallOptions {
        memory: Some(&call.node.trace_memory),
        ..calls::options(call, deadline, state, block_overrides.as_ref())
    };
    let trace = match tx_index {
        None => {
            let CallContext { header, state, engine, .. } = CallContext::after(call, block)?;
            let request = request.for_call(&call.node, &state, &mut state_overrides)?;
            let state = state.expecting(|| ExpectedReads::call(&request, state_overrides.as_ref()));
            let call_options = call_options(state_overrides.as_ref());
            warpline_calls::trace_call(&engine, &header, &state, &request, &options, call_options)
        }
        Some(index) => {
            let request = request.without_mint(&call.node)?;
            let (block, Parent { state, engine }) =
                block_with_parent(call, block.unwrap_or_default())?;
            let position = (&*block, usize::try_from(index).unwrap_or(usize::MAX));
            let state = StateInBlock { state, number: block.header.number };
            let call_options = call_options(state_overrides.as_ref());
            rollup::trace_call_within(&engine, position, &state, &request, &options, call_options)
        }
    };
    trace_response(call, trace, &options, deadline)
}

/// The serialized traces of a block's transactions, in block order.
pub(super) type Traces = Vec<Box<RawValue>>;

fn trace_block_by<Id: Into<BlockId>>(
    call: &Call,
    (id, options): (Id, Options),
) -> Result<Traces, RpcError> {
    match block_with_parent(call, id.into()) {
        // Indexers trace from block 0 on, so a development node returns no error for genesis.
        Err(RpcError::NoParent) if !call.node.follows_geth() => Ok(Traces::new()),
        found => found.and_then(|(block, parent)| traces(call, &block, &parent, options)),
    }
}

/// Traces a block that the client sends. Its parent must be part of the chain, and its header must
/// be valid: otherwise the client could give the block any amount of gas.
fn trace_block(call: &Call, (rlp, options): (Bytes, Options)) -> Result<Traces, RpcError> {
    let invalid = |problem| RpcError::Argument { index: 0, problem };
    let block = rollup::decode_block(&rlp, call.context().rules().rules_at_genesis());
    let block = block.map_err(|problem| invalid(problem.into()))?;
    let view = call.view();
    let parent = Parent::of(call, &view, &block.header)?;
    let rules = parent.engine.vm().spec();
    let parent_header = blocks::header(&view, parent.state.number())?.header;
    rules
        .validate_header(&block.header, &parent_header)
        .map_err(|problem| invalid(ArgumentError::Header(Box::new(problem))))?;
    traces(call, &block, &parent, options)
}

pub(crate) fn traces(
    call: &Call,
    block: &RecoveredBlock,
    parent: &Parent,
    options: Options,
) -> Result<Traces, RpcError> {
    let options = or_default(options);
    let deadline = deadline(call, &options, 1, call.limits().call_time())?;
    let response = TracesResponse::new(call.limits().response_bytes() as usize);
    let limits = InspectOptions {
        deadline: Some(deadline.at()),
        cancellation: Some(&response.cancellation),
        memory: Some(&call.node.trace_memory),
    };
    let traces = rollup::trace_block_with(
        &parent.engine,
        block,
        &parent.state,
        &options,
        limits,
        |_, trace| response.add(|max_bytes| to_json(&trace, max_bytes)),
    );
    if let Some(error) = response.failure.into_inner() {
        return Err(error);
    }
    let traces = traces.map_err(|error| trace_error(error, &options, deadline))?;
    // A trace is `None` only after a failure.
    Ok(traces.into_iter().flatten().collect())
}

/// The shared state of the threads that serialize the traces of a block.
#[derive(Debug)]
struct TracesResponse {
    bytes_left: Mutex<usize>,
    max_bytes: usize,
    /// The first failure.
    failure: Mutex<Option<RpcError>>,
    /// Stops all threads after a failure.
    cancellation: Cancellation,
}

impl TracesResponse {
    fn new(max_bytes: usize) -> Self {
        Self {
            bytes_left: Mutex::new(max_bytes),
            max_bytes,
            failure: Mutex::default(),
            cancellation: Cancellation::default(),
        }
    }

    /// Returns the JSON that `serialize` makes with a given maximum size, or `None` after a
    /// failure.
    fn add(
        &self,
        serialize: impl FnOnce(usize) -> Result<Box<RawValue>, RpcError>,
    ) -> Option<Box<RawValue>> {
        let too_big = || RpcError::ResponseTooBig { max_bytes: self.max_bytes };
        let max_bytes = *self.bytes_left.lock();
        let json = serialize(max_bytes).and_then(|json| {
            // Other threads may have used some of the bytes in the meantime.
            let mut left = self.bytes_left.lock();
            *left = left.checked_sub(json.get().len()).ok_or_else(too_big)?;
            Ok(json)
        });
        json.map_err(|error| {
            let error = match error {
                // The error names the limit of the whole response, and not the remaining bytes.
                RpcError::ResponseTooBig { .. } => too_big(),
                error => error,
            };
            self.failure.lock().get_or_insert(error);
            self.cancellation.cancel();
        })
        .ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_the_format_of_go() {
        for (text, milliseconds) in
            [("5s", 5000), ("1m30s", 90_000), ("1.5s", 1500), ("250ms", 250), ("1h", 3_600_000)]
        {
            assert_eq!(duration(text), Some(Duration::from_millis(milliseconds)), "{text}");
        }
        for text in ["", "5", "s", "-1s", "1..s", "5 s", "1x", "1e400h", "999999999999999999999h"] {
            assert_eq!(duration(text), None, "{text}");
        }
    }

    #[test]
    fn tracing_stops_when_the_response_is_full() {
        let response = TracesResponse::new(10);
        let five_bytes = |max_bytes| to_json(&"abc", max_bytes);
        assert!(response.add(five_bytes).is_some() && response.add(five_bytes).is_some());
        assert!(!response.cancellation.is_cancelled());
        assert!(response.add(five_bytes).is_none() && response.cancellation.is_cancelled());
        let failure = response.failure.into_inner();
        assert!(matches!(failure, Some(RpcError::ResponseTooBig { max_bytes: 10 })));
    }
}
