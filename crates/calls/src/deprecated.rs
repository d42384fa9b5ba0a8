//! Names of earlier releases. `docs/old-releases.md` lists those that cannot have an alias.

use std::error::Error;

use alloy_consensus::Header;
use alloy_evm::eth::EthEvmContext;
use alloy_primitives::B256;
use alloy_rpc_types_eth::{TransactionRequest, simulate::SimulatePayload};
use alloy_rpc_types_trace::geth::GethDebugTracingOptions;
use revm::Inspector;
use warpline_engine::{Engine, ExecutionError};
use warpline_primitives::{RecoveredBlock, StateDiff, StateSource};

use crate::{
    CallDb, CallError, CallOptions, Called, GasEstimate, HeldTrace, InspectOptions, Inspected,
    InspectedBlock, ListedCall, SimulateError, SimulateOptions, SimulatedBlock, TraceError,
    TracedTransaction,
};

/// The functions of this crate as methods of [`Engine`].
pub trait EngineCalls {
    /// Calls [`call`](crate::call()), and returns its errors.
    #[deprecated(note = "use `warpline_calls::call`")]
    fn call<S: StateSource>(
        &self,
        header: &Header,
        source: &S,
        request: &TransactionRequest,
        options: CallOptions<'_>,
    ) -> Result<Called, CallError<S::Error>>;

    /// Calls [`create_access_list`](crate::create_access_list()), and returns its errors.
    #[deprecated(note = "use `warpline_calls::create_access_list`")]
    fn create_access_list<S: StateSource>(
        &self,
        header: &Header,
        source: &S,
        request: &TransactionRequest,
        options: CallOptions<'_>,
    ) -> Result<ListedCall, CallError<S::Error>>;

    /// Calls [`estimate_gas`](crate::estimate_gas()), and returns its errors.
    #[deprecated(note = "use `warpline_calls::estimate_gas`")]
    fn estimate_gas<S: StateSource>(
        &self,
        header: &Header,
        source: &S,
        request: &TransactionRequest,
        options: CallOptions<'_>,
    ) -> Result<GasEstimate, CallError<S::Error>>;

    /// Calls [`inspect_block`](crate::inspect_block()), and returns its errors.
    #[deprecated(note = "use `warpline_calls::inspect_block`")]
    fn inspect_block<S, I, T>(
        &self,
        block: &RecoveredBlock,
        source: &S,
        options: InspectOptions<'_>,
        make: impl Fn(usize) -> I + Sync,
        done: impl Fn(Inspected<'_, '_, I>) -> T + Sync,
    ) -> Result<InspectedBlock<T>, ExecutionError<S::Error>>
    where
        S: StateSource,
        I: for<'d> Inspector<EthEvmContext<CallDb<'d>>>,
        T: Send;

    /// Calls [`trace_block`](crate::trace_block()), and returns its errors.
    #[deprecated(note = "use `warpline_calls::trace_block`")]
    fn trace_block<S: StateSource>(
        &self,
        block: &RecoveredBlock,
        source: &S,
        tracing: &GethDebugTracingOptions,
        options: InspectOptions<'_>,
    ) -> Result<Vec<TracedTransaction>, TraceError<S::Error>>;

    /// Calls [`trace_block_with`](crate::trace_block_with()), and returns its errors.
    #[deprecated(note = "use `warpline_calls::trace_block_with`")]
    fn trace_block_with<S: StateSource, T: Send>(
        &self,
        block: &RecoveredBlock,
        source: &S,
        tracing: &GethDebugTracingOptions,
        options: InspectOptions<'_>,
        each: impl Fn(usize, TracedTransaction) -> T + Sync,
    ) -> Result<Vec<T>, TraceError<S::Error>>;

    /// Calls [`trace_transaction`](crate::trace_transaction()), and returns its errors.
    #[deprecated(note = "use `warpline_calls::trace_transaction`")]
    fn trace_transaction<S: StateSource>(
        &self,
        block: &RecoveredBlock,
        source: &S,
        index: usize,
        tracing: &GethDebugTracingOptions,
        options: InspectOptions<'_>,
    ) -> Result<HeldTrace, TraceError<S::Error>>;

    /// Calls [`trace_call`](crate::trace_call()), and returns its errors.
    #[deprecated(note = "use `warpline_calls::trace_call`")]
    fn trace_call<S: StateSource>(
        &self,
        header: &Header,
        source: &S,
        request: &TransactionRequest,
        tracing: &GethDebugTracingOptions,
        options: CallOptions<'_>,
    ) -> Result<HeldTrace, TraceError<S::Error>>;

    /// Calls [`trace_call_within`](crate::trace_call_within()), and returns its errors.
    #[deprecated(note = "use `warpline_calls::trace_call_within`")]
    fn trace_call_within<S: StateSource>(
        &self,
        place: (&RecoveredBlock, usize),
        source: &S,
        request: &TransactionRequest,
        tracing: &GethDebugTracingOptions,
        options: CallOptions<'_>,
    ) -> Result<HeldTrace, TraceError<S::Error>>;

    /// Calls [`simulate`](crate::simulate()), and returns its errors.
    #[deprecated(note = "use `warpline_calls::simulate`")]
    fn simulate<S: StateSource>(
        &self,
        base: &Header,
        source: &S,
        payload: &SimulatePayload,
        options: SimulateOptions<'_>,
        root: impl FnMut(&StateDiff) -> Result<B256, Box<dyn Error + Send + Sync>>,
    ) -> Result<Vec<SimulatedBlock>, SimulateError<S::Error>>;
}

impl EngineCalls for Engine {
    fn call<S: StateSource>(
        &self,
        header: &Header,
        source: &S,
        request: &TransactionRequest,
        options: CallOptions<'_>,
    ) -> Result<Called, CallError<S::Error>> {
        crate::call(self, header, source, request, options)
    }

    fn create_access_list<S: StateSource>(
        &self,
        header: &Header,
        source: &S,
        request: &TransactionRequest,
        options: CallOptions<'_>,
    ) -> Result<ListedCall, CallError<S::Error>> {
        crate::create_access_list(self, header, source, request, options)
    }

    fn estimate_gas<S: StateSource>(
        &self,
        header: &Header,
        source: &S,
        request: &TransactionRequest,
        options: CallOptions<'_>,
    ) -> Result<GasEstimate, CallError<S::Error>> {
        crate::estimate_gas(self, header, source, request, options)
    }

    fn inspect_block<S, I, T>(
        &self,
        block: &RecoveredBlock,
        source: &S,
        options: InspectOptions<'_>,
        make: impl Fn(usize) -> I + Sync,
        done: impl Fn(Inspected<'_, '_, I>) -> T + Sync,
    ) -> Result<InspectedBlock<T>, ExecutionError<S::Error>>
    where
        S: StateSource,
        I: for<'d> Inspector<EthEvmContext<CallDb<'d>>>,
        T: Send,
    {
        crate::inspect_block(self, block, source, options, make, done)
    }

    fn trace_block<S: StateSource>(
        &self,
        block: &RecoveredBlock,
        source: &S,
        tracing: &GethDebugTracingOptions,
        options: InspectOptions<'_>,
    ) -> Result<Vec<TracedTransaction>, TraceError<S::Error>> {
        crate::trace_block(self, block, source, tracing, options)
    }

    fn trace_block_with<S: StateSource, T: Send>(
        &self,
        block: &RecoveredBlock,
        source: &S,
        tracing: &GethDebugTracingOptions,
        options: InspectOptions<'_>,
        each: impl Fn(usize, TracedTransaction) -> T + Sync,
    ) -> Result<Vec<T>, TraceError<S::Error>> {
        crate::trace_block_with(self, block, source, tracing, options, each)
    }

    fn trace_transaction<S: StateSource>(
        &self,
        block: &RecoveredBlock,
        source: &S,
        index: usize,
        tracing: &GethDebugTracingOptions,
        options: InspectOptions<'_>,
    ) -> Result<HeldTrace, TraceError<S::Error>> {
        crate::trace_transaction(self, block, source, index, tracing, options)
    }

    fn trace_call<S: StateSource>(
        &self,
        header: &Header,
        source: &S,
        request: &TransactionRequest,
        tracing: &GethDebugTracingOptions,
        options: CallOptions<'_>,
    ) -> Result<HeldTrace, TraceError<S::Error>> {
        crate::trace_call(self, header, source, request, tracing, options)
    }

    fn trace_call_within<S: StateSource>(
        &self,
        place: (&RecoveredBlock, usize),
        source: &S,
        request: &TransactionRequest,
        tracing: &GethDebugTracingOptions,
        options: CallOptions<'_>,
    ) -> Result<HeldTrace, TraceError<S::Error>> {
        crate::trace_call_within(self, place, source, request, tracing, options)
    }

    fn simulate<S: StateSource>(
        &self,
        base: &Header,
        source: &S,
        payload: &SimulatePayload,
        options: SimulateOptions<'_>,
        root: impl FnMut(&StateDiff) -> Result<B256, Box<dyn Error + Send + Sync>>,
    ) -> Result<Vec<SimulatedBlock>, SimulateError<S::Error>> {
        crate::simulate(self, base, source, payload, options, root)
    }
}
