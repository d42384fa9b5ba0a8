//! Traces in the format of OpenEthereum: the namespace `trace`.

use std::sync::Arc;

use alloy_eips::{BlockId, BlockNumberOrTag};
use alloy_primitives::{Address, B256, U256};
use alloy_rpc_types_eth::TransactionRequest;
use alloy_rpc_types_trace::geth::{
    GethDebugBuiltInTracerType, GethDebugTracerConfig, GethDebugTracerType, GethDebugTracingOptions,
};
use serde::Deserialize;
use serde_json::{Value, json, value::RawValue};
use warpline_chain::{ChainSpec, EthereumHardforks as _};
use warpline_primitives::RecoveredBlock;

use super::{
    Registry, RpcError,
    args::{Argument, ArgumentError, Costly, Json},
    blocks::{self, resolve},
    context::Call,
    execution::Parent,
    traces::{CallTraceOptions, trace_call, trace_transaction, traces},
};
use crate::ChainView;

pub(super) fn register(methods: &mut Registry) {
    methods
        .heavy("trace_transaction", transaction)
        .heavy("trace_get", get)
        .heavy("trace_block", block)
        .heavy("trace_filter", filter)
        .heavy("trace_call", call_)
        .heavy("trace_replayTransaction", replay)
        .heavy("trace_replayBlockTransactions", replay_block);
}

/// The tracer whose output is a list of frames.
fn frames() -> GethDebugTracingOptions {
    GethDebugTracingOptions {
        tracer: Some(GethDebugBuiltInTracerType::FlatCallTracer.into()),
        tracer_config: GethDebugTracerConfig(json!({ "convertParityErrors": true })),
        ..GethDebugTracingOptions::default()
    }
}

/// The tracer with the requested parts: `trace`, `vmTrace` and `stateDiff`.
fn parts(types: Value) -> GethDebugTracingOptions {
    GethDebugTracingOptions {
        tracer: Some(GethDebugTracerType::JsTracer("parityTracer".to_owned())),
        tracer_config: GethDebugTracerConfig(json!({ "types": types })),
        ..GethDebugTracingOptions::default()
    }
}

/// Returns `null` for an unknown transaction.
fn if_known<T>(found: Result<T, RpcError>) -> Result<Option<T>, RpcError> {
    match found {
        Err(RpcError::UnknownTransaction(_)) => Ok(None),
        found => found.map(Some),
    }
}

fn transaction(call: &Call, (hash,): (B256,)) -> Result<Option<Box<RawValue>>, RpcError> {
    if_known(trace_transaction(call, (hash, Some(Costly(frames())))))
}

/// Returns the frame at a path, such as `[0, 2]` for the third call of the first call.
fn get(call: &Call, (hash, path): (B256, Json<Vec<U256>>)) -> Result<Option<Value>, RpcError> {
    let Some(frames) = transaction(call, (hash,))? else { return Ok(None) };
    let frames: Vec<Value> = serde_json::from_str(frames.get()).map_err(RpcError::Serialize)?;
    let wanted: Vec<_> = path.0.iter().map(|index| json!(index.saturating_to::<u64>())).collect();
    Ok(frames.into_iter().find(|frame| frame["traceAddress"].as_array() == Some(&wanted)))
}

/// The frames of all transactions of a block, and the rewards of its miners.
pub(super) fn frames_of(
    call: &Call,
    view: &Arc<ChainView>,
    number: u64,
) -> Result<Vec<Value>, RpcError> {
    #[derive(Deserialize)]
    struct Traced {
        result: Vec<Value>,
    }
    let block = blocks::block(view, number)?;
    let mut frames = Vec::new();
    if !block.transactions.is_empty() {
        let parent = Parent::of(call, view, &block.header)?;
        for traced in traces(call, &block, &parent, Some(Costly(self::frames())))? {
            let traced: Traced = serde_json::from_str(traced.get()).map_err(RpcError::Serialize)?;
            frames.extend(traced.result);
        }
    }
    for (author, value, kind) in rewards(&block, &call.context().rules().rules_for(&block.header)) {
        frames.push(json!({
            "action": { "author": author, "rewardType": kind, "value": value },
            "blockHash": block.hash,
            "blockNumber": number,
            "result": null,
            "subtraces": 0,
            "traceAddress": [],
            "transactionHash": null,
            "transactionPosition": null,
            "type": "reward",
        }));
    }
    Ok(frames)
}

/// The rewards of a block with proof of work, in wei, for its miner and those of its ommers (yellow
/// paper, section 11.3).
pub(super) fn rewards(
    block: &RecoveredBlock,
    rules: &ChainSpec,
) -> Vec<(Address, U256, &'static str)> {
    let number = block.header.number;
    if number == 0 || rules.is_merged(number) {
        return Vec::new();
    }
    let ether = match () {
        () if rules.is_constantinople_active_at_block(number) => 2,
        () if rules.is_byzantium_active_at_block(number) => 3,
        () => 5,
    };
    let base = U256::from(ether) * U256::from(10_u64.pow(18));
    let for_ommers = base / U256::from(32) * U256::from(block.ommers.len());
    let mut rewards = vec![(block.header.beneficiary, base + for_ommers, "block")];
    rewards.extend(block.ommers.iter().map(|ommer| {
        let eighths = (8 + ommer.number).saturating_sub(number);
        (ommer.beneficiary, base * U256::from(eighths) / U256::from(8), "uncle")
    }));
    rewards
}

fn block(call: &Call, (id,): (BlockId,)) -> Result<Option<Vec<Value>>, RpcError> {
    let view = call.view();
    let Some(number) = blocks::find(&view, id)? else { return Ok(None) };
    frames_of(call, &view, number).map(Some)
}

/// Which frames `trace_filter` returns.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Filter {
    from_block: Option<BlockNumberOrTag>,
    to_block: Option<BlockNumberOrTag>,
    from_address: Option<Vec<Address>>,
    to_address: Option<Vec<Address>>,
    mode: Mode,
    after: Option<U256>,
    count: Option<U256>,
}

/// Whether a frame must match one of the two lists of addresses, or both.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
enum Mode {
    #[default]
    Union,
    Intersection,
}

impl Argument for Filter {
    fn parse(json: &str) -> Result<Self, ArgumentError> {
        Ok(serde_json::from_str(json)?)
    }
}

impl Filter {
    fn matches(&self, frame: &Value) -> bool {
        let is_one = |wanted: &[Address], found: [&Value; 3]| {
            let mut found = found.into_iter().filter_map(|value| value.as_str()?.parse().ok());
            found.any(|address| wanted.contains(&address))
        };
        let (action, result) = (&frame["action"], &frame["result"]);
        let lists = [
            (&self.from_address, [&action["from"], &action["address"], &Value::Null]),
            (&self.to_address, [&action["to"], &result["address"], &action["refundAddress"]]),
        ];
        let mut matches = lists
            .into_iter()
            .filter_map(|(wanted, found)| {
                let wanted = wanted.as_deref().filter(|wanted| !wanted.is_empty())?;
                Some(is_one(wanted, found))
            })
            .peekable();
        match self.mode {
            Mode::Union => matches.peek().is_none() || matches.any(|it| it),
            Mode::Intersection => matches.all(|it| it),
        }
    }
}

fn filter(call: &Call, (filter,): (Filter,)) -> Result<Vec<Value>, RpcError> {
    let view = call.view();
    let first = resolve(&view, Some(filter.from_block.unwrap_or_default().into()))?;
    // A forked chain has no transactions of its first block.
    let first = first.max(view.fork().map_or(0, |fork| fork.state().number() + 1));
    let last = resolve(&view, Some(filter.to_block.unwrap_or_default().into()))?;
    let mut skipped: u64 = filter.after.unwrap_or_default().saturating_to();
    let count = filter.count.map_or(usize::MAX, |count| count.saturating_to());
    let (mut found, mut bytes) = (Vec::new(), 0);
    let max_bytes = call.limits().response_bytes() as usize;
    for number in first..=last {
        call.deadline.check()?;
        if found.len() >= count {
            break;
        }
        for frame in frames_of(call, &view, number)? {
            if !filter.matches(&frame) {
                continue;
            }
            if skipped > 0 {
                skipped -= 1;
                continue;
            }
            bytes += frame.to_string().len();
            if bytes > max_bytes {
                return Err(RpcError::ResponseTooBig { max_bytes });
            }
            found.push(frame);
        }
    }
    found.truncate(count);
    Ok(found)
}

fn call_(
    call: &Call,
    (request, Costly(types), block): (Json<TransactionRequest>, Costly<Value>, Option<BlockId>),
) -> Result<Box<RawValue>, RpcError> {
    let options = CallTraceOptions { options: parts(types), ..CallTraceOptions::default() };
    trace_call(call, (request, block, Some(Costly(options))))
}

fn replay(
    call: &Call,
    (hash, Costly(types)): (B256, Costly<Value>),
) -> Result<Option<Box<RawValue>>, RpcError> {
    if_known(trace_transaction(call, (hash, Some(Costly(parts(types))))))
}

fn replay_block(
    call: &Call,
    (id, Costly(types)): (BlockId, Costly<Value>),
) -> Result<Option<Vec<Value>>, RpcError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Traced {
        tx_hash: B256,
        result: Value,
    }
    let view = call.view();
    let Some(number) = blocks::find(&view, id)? else { return Ok(None) };
    let block = blocks::block(&view, number)?;
    if block.transactions.is_empty() {
        return Ok(Some(Vec::new()));
    }
    let parent = Parent::of(call, &view, &block.header)?;
    let traces = traces(call, &block, &parent, Some(Costly(parts(types))))?;
    let named = traces.into_iter().map(|traced| {
        let traced = serde_json::from_str(traced.get()).map_err(RpcError::Serialize)?;
        let Traced { tx_hash, mut result } = traced;
        result["transactionHash"] = json!(tx_hash);
        Ok(result)
    });
    named.collect::<Result<_, RpcError>>().map(Some)
}
