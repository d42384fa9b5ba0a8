//! Requests about blocks that a forked chain does not have. The other node answers them.

use alloy_primitives::U64;
use serde_json::{Value, json, value::RawValue};

use super::{Fault, RpcError, args::check_costly, context::Call, to_json};
use crate::fork::{ForkError, RemoteState};

/// The methods about the content of a block, whose first argument names the block.
const BY_NUMBER: [&str; 15] = [
    "eth_getBlockByNumber",
    "eth_getHeaderByNumber",
    "eth_getBlockTransactionCountByNumber",
    "eth_getUncleCountByBlockNumber",
    "eth_getUncleByBlockNumberAndIndex",
    "eth_getTransactionByBlockNumberAndIndex",
    "eth_getBlockReceipts",
    "debug_traceBlockByNumber",
    "debug_getRawBlock",
    "debug_getRawHeader",
    "trace_block",
    "trace_replayBlockTransactions",
    "ots_getBlockDetails",
    "ots_getBlockTransactions",
    "erigon_getHeaderByNumber",
];
/// The methods about the state after a block, and the position of that block in their arguments.
const STATES: [(&str, usize); 10] = [
    ("eth_getBalance", 1),
    ("eth_getTransactionCount", 1),
    ("eth_getCode", 1),
    ("ots_hasCode", 1),
    ("eth_getStorageAt", 2),
    ("eth_getStorageValues", 1),
    ("eth_call", 1),
    ("eth_estimateGas", 1),
    ("eth_createAccessList", 1),
    ("eth_simulateV1", 1),
];
/// The methods whose first argument is a hash.
const BY_HASH: [&str; 17] = [
    "eth_getBlockByHash",
    "eth_getHeaderByHash",
    "eth_getBlockTransactionCountByHash",
    "eth_getUncleCountByBlockHash",
    "eth_getUncleByBlockHashAndIndex",
    "eth_getTransactionByBlockHashAndIndex",
    "eth_getTransactionByHash",
    "eth_getTransactionReceipt",
    "debug_traceTransaction",
    "debug_traceBlockByHash",
    "trace_transaction",
    "trace_get",
    "trace_replayTransaction",
    "ots_getBlockDetailsByHash",
    "ots_getInternalOperations",
    "ots_getTransactionError",
    "ots_traceTransaction",
];

/// Runs a method. If it is about a block before the fork, the other node answers.
pub(super) fn run(
    call: &Call,
    method: &'static str,
    params: Option<&str>,
    run: impl FnOnce(Option<&str>) -> Result<Box<RawValue>, Fault>,
) -> Result<Box<RawValue>, Fault> {
    let view = call.view();
    let Some(state) = view.fork().map(|fork| fork.state()) else { return run(params) };
    let arguments = || -> Result<Value, RpcError> {
        let params = params.unwrap_or("[]");
        check_costly(params).map_err(|problem| RpcError::Argument { index: 0, problem })?;
        Ok(serde_json::from_str(params).unwrap_or(json!([])))
    };
    let head = view.head().header.number;
    if method == "eth_getLogs" {
        return logs(call, state, head, arguments()?, run);
    }
    let is_state = STATES.iter().find(|(name, _)| *name == method);
    let index = match is_state {
        Some((_, index)) => *index,
        None if BY_NUMBER.contains(&method) || BY_HASH.contains(&method) => 0,
        None => return run(params),
    };
    let mut arguments = arguments()?;
    let Some(number) = number(&arguments[index], head) else {
        // A hash can belong to either chain.
        return match run(params) {
            Ok(answer) if answer.get() == "null" => forward(call, state, method, arguments),
            Err(Fault::Rpc(RpcError::UnknownBlock(_) | RpcError::UnknownTransaction(_))) => {
                forward(call, state, method, arguments)
            }
            answer => answer,
        };
    };
    // The database has the state after the fork's block, but only the header of the block.
    let is_earlier = number < state.number() || number == state.number() && is_state.is_none();
    if !is_earlier {
        drop(arguments);
        return run(params);
    }
    if number == state.number() && method == "eth_getBlockByNumber" {
        // The other chain may have replaced this block.
        arguments[0] = json!(state.hash());
        return forward(call, state, "eth_getBlockByHash", arguments);
    }
    forward(call, state, method, arguments)
}

/// The number of a block in the arguments; `None` for a hash. Without a block, a method means the head.
fn number(block: &Value, head: u64) -> Option<u64> {
    match block {
        Value::Null => Some(head),
        Value::String(tag) if tag == "earliest" => Some(0),
        Value::String(tag) if tag == "pending" => Some(head + 1),
        Value::String(tag) if !tag.starts_with("0x") => Some(head),
        Value::Object(block) => number(block.get("blockNumber")?, head),
        number => serde_json::from_value::<U64>(number.clone()).ok().map(|number| number.to()),
    }
}

/// Lets the other node answer. Its blocks after the fork do not exist here.
fn forward(
    call: &Call,
    state: &RemoteState,
    method: &'static str,
    params: Value,
) -> Result<Box<RawValue>, Fault> {
    let answer: Result<Value, ForkError> = state.forward(method, params);
    let mut answer = answer?;
    let item = answer.get(0).unwrap_or(&answer);
    // A block names its number, and a transaction, receipt or trace that of its block.
    let number = item.get("blockNumber").or_else(|| item.get("number")).cloned();
    let is_later = number.is_some_and(|number| {
        let number = serde_json::from_value::<U64>(number).ok();
        number.is_none_or(|number| number > U64::from(state.number()))
    });
    if is_later {
        answer = Value::Null;
    }
    Ok(to_json(&answer, call.limits().response_bytes() as usize)?)
}

/// Returns the logs of both chains.
fn logs(
    call: &Call,
    state: &RemoteState,
    head: u64,
    mut params: Value,
    run: impl FnOnce(Option<&str>) -> Result<Box<RawValue>, Fault>,
) -> Result<Box<RawValue>, Fault> {
    let fork = state.number();
    let filter = &params[0];
    let (from, to) = (number(&filter["fromBlock"], head), number(&filter["toBlock"], head));
    let (Some(from), Some(to)) = (from, to) else { return run(Some(&params.to_string())) };
    if !filter["blockHash"].is_null() {
        return match run(Some(&params.to_string())) {
            Err(Fault::Rpc(RpcError::UnknownBlock(_))) => {
                forward(call, state, "eth_getLogs", params)
            }
            answer => answer,
        };
    }
    if from > fork {
        return run(Some(&params.to_string()));
    }
    params[0]["fromBlock"] = json!(U64::from(from));
    params[0]["toBlock"] = json!(U64::from(to.min(fork)));
    let mut logs: Vec<Value> = match state.forward("eth_getLogs", params.clone())? {
        Value::Array(logs) => logs,
        _ => Vec::new(),
    };
    if to > fork {
        params[0]["fromBlock"] = json!(U64::from(fork + 1));
        params[0]["toBlock"] = json!(U64::from(to));
        let own = run(Some(&params.to_string()))?;
        logs.extend(serde_json::from_str::<Vec<Value>>(own.get()).map_err(RpcError::Serialize)?);
    }
    Ok(to_json(&logs, call.limits().response_bytes() as usize)?)
}
