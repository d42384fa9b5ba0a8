//! Single calls on a past or current state: `eth_call`, `eth_estimateGas` and
//! `eth_createAccessList`.

use alloy_eips::{BlockId, eip2930::AccessList};
use alloy_primitives::{Bytes, U64, U256};
use alloy_rpc_types_eth::{BlockOverrides, TransactionRequest, state::StateOverride};
use serde::Serialize;
use warpline_calls::{
    CallEnd, CallError, CallOptions, GasEstimate, ListedCall, halt_message, revert_message,
};
use warpline_storage::StorageError;

use super::{
    Registry, RpcError,
    args::{Costly, Json, Overrides},
    context::Call,
    execution::CallContext,
    pool::Deadline,
};
use crate::{fork::Expected, pool::Pool};

pub(super) fn register(methods: &mut Registry) {
    methods
        .heavy("eth_call", call)
        .heavy("eth_estimateGas", estimate_gas)
        .heavy("eth_createAccessList", create_access_list);
}

/// The call, the block after which it runs, state overrides and block overrides.
type Arguments = (
    Json<TransactionRequest>,
    Option<BlockId>,
    Option<Costly<StateOverride>>,
    Option<Json<Overrides>>,
);

/// Returns the options of a call that must end at `deadline`.
pub(super) fn options<'c>(
    call: &Call,
    deadline: Deadline,
    state_overrides: Option<&'c StateOverride>,
    block_overrides: Option<&'c BlockOverrides>,
) -> CallOptions<'c> {
    let (gas_cap, deadline) = (call.limits().gascap, Some(deadline.at()));
    let (state, block) = (state_overrides, block_overrides);
    CallOptions { state, block, gas_cap, deadline, ..CallOptions::default() }
}

/// Runs `execute` on the requested state, with the overrides and limits.
fn execute<T>(
    call: &Call,
    (Json(request), block, state_overrides, block_overrides): Arguments,
    execute: impl FnOnce(
        &CallContext,
        &TransactionRequest,
        CallOptions<'_>,
    ) -> Result<T, CallError<StorageError>>,
) -> Result<T, RpcError> {
    let mut context = CallContext::after(call, block)?;
    let deadline = call.deadline.within(call.limits().evm_time());
    let state_overrides = state_overrides.as_ref().map(|Costly(overrides)| overrides);
    context.state = context.state.expecting(|| Expected::call(&request, state_overrides));
    let mut block_overrides =
        block_overrides.map(|Json(overrides)| overrides.for_call()).transpose()?;
    if let Some((time, base_fee)) = next_block(call, &context) {
        let overrides = block_overrides.get_or_insert_default();
        overrides.time.get_or_insert(time);
        overrides.base_fee.get_or_insert(base_fee);
    }
    let options = options(call, deadline, state_overrides, block_overrides.as_ref());
    execute(&context, &request, options).map_err(|error| RpcError::of_call(error, deadline))
}

/// Returns the timestamp and base fee for a call after the head of a development node: those of the
/// next block. So a client that has moved the clock sees the new time before there is a block with it,
/// and can offer the base fee of the pending block.
fn next_block(call: &Call, context: &CallContext) -> Option<(u64, U256)> {
    call.node.dev().ok()?;
    let sequencer = call.node.sequencer().ok()?;
    let is_head = context.header.number == call.view().head().header.number;
    let base_fee = || sequencer.with_pool(|pool| pool.head_fees().base_fee);
    let time = sequencer.clock().next();
    is_head.then(|| (time.max(context.header.timestamp), U256::from(base_fee())))
}

/// Returns the output of a successful call, and otherwise [`RpcError::Reverted`] or
/// [`RpcError::Halted`].
fn output(end: CallEnd) -> Result<Bytes, RpcError> {
    match end {
        CallEnd::Success { output, .. } => Ok(output),
        CallEnd::Revert { output } => Err(RpcError::reverted(output)),
        CallEnd::Halt { reason } => Err(RpcError::Halted(halt_message(&reason))),
    }
}

fn call(call: &Call, arguments: Arguments) -> Result<Bytes, RpcError> {
    let called = execute(call, arguments, |context, request, options| {
        warpline_calls::call(&context.engine, &context.header, &context.state, request, options)
    });
    output(called?.end)
}

pub(super) fn estimate_gas(call: &Call, mut arguments: Arguments) -> Result<U64, RpcError> {
    // On a development node, the call may depend on transactions that no block contains yet.
    if call.node.dev().is_ok() && call.node.sequencer()?.with_pool(Pool::has_candidates) {
        arguments.1.get_or_insert(BlockId::pending());
    }
    let estimate = execute(call, arguments, |context, request, options| {
        warpline_calls::estimate_gas(
            &context.engine,
            &context.header,
            &context.state,
            request,
            options,
        )
    });
    match estimate? {
        GasEstimate::Enough(gas) => Ok(U64::from(gas)),
        GasEstimate::Fails(end) => output(end).map(|_| U64::ZERO),
    }
}

/// The response of `eth_createAccessList`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct CreatedAccessList {
    access_list: AccessList,
    gas_used: U64,
    /// The reason if the call fails with this access list.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

fn create_access_list(call: &Call, arguments: Arguments) -> Result<CreatedAccessList, RpcError> {
    let listed = execute(call, arguments, |context, request, options| {
        warpline_calls::create_access_list(
            &context.engine,
            &context.header,
            &context.state,
            request,
            options,
        )
    });
    let ListedCall { access_list, called } = listed?;
    let error = match called.end {
        CallEnd::Success { .. } => None,
        CallEnd::Revert { output } => Some(revert_message(&output)),
        CallEnd::Halt { reason } => Some(halt_message(&reason).to_owned()),
    };
    Ok(CreatedAccessList { access_list, gas_used: U64::from(called.gas_used), error })
}
