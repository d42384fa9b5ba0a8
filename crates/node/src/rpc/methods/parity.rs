//! Traces in the format of OpenEthereum: the namespace `trace`.

mod filter;
mod frames;

use alloy_eips::BlockId;
use alloy_primitives::{B256, U256};
use serde::Deserialize;
use serde_json::{Value, json, value::RawValue};

use super::{
    Argument, ArgumentError, BoundedJson, Call, Json, Parent, Registry, RpcError, blocks, to_json,
    traces::{CallTraceOptions, trace_call, trace_transaction, traces},
};
use frames::{flat_tracer, if_known};
pub(super) use frames::{frames_of, rewards};
pub(crate) use frames::{frames_of_transaction, replay_tracer};

pub(super) fn register(methods: &mut Registry) {
    methods
        .heavy("trace_transaction", transaction)
        .heavy("trace_get", get)
        .heavy("trace_block", block)
        .heavy("trace_filter", filter::filter)
        .heavy("trace_call", trace_one_call)
        .heavy("trace_replayTransaction", replay)
        .heavy("trace_replayBlockTransactions", replay_block);
}

/// A block as in other methods, or as a JSON number.
#[derive(Clone, Copy, Debug)]
struct Block(BlockId);

impl Argument for Block {
    fn parse(json: &str) -> Result<Self, ArgumentError> {
        json.parse::<u64>()
            .map_or_else(|_| BlockId::parse(json), |number| Ok(number.into()))
            .map(Self)
    }
}

fn transaction(call: &Call, (hash,): (B256,)) -> Result<Option<Box<RawValue>>, RpcError> {
    if call.node.follows_geth() {
        return if_known(trace_transaction(call, (hash, Some(BoundedJson(flat_tracer())))));
    }
    let max_bytes = call.limits().response_bytes() as usize;
    frames_of_transaction(call, hash)?.map(|frames| to_json(&frames, max_bytes)).transpose()
}

/// Returns the frame at a path, such as `[0, 2]` for the third call of the first call.
fn get(call: &Call, (hash, path): (B256, Json<Vec<U256>>)) -> Result<Option<Value>, RpcError> {
    let Some(frames) = transaction(call, (hash,))? else { return Ok(None) };
    let frames: Vec<Value> = serde_json::from_str(frames.get()).map_err(RpcError::Serialize)?;
    let wanted: Vec<_> = path.0.iter().map(|index| json!(index.saturating_to::<u64>())).collect();
    Ok(frames.into_iter().find(|frame| frame["traceAddress"].as_array() == Some(&wanted)))
}

fn block(call: &Call, (Block(id),): (Block,)) -> Result<Option<Vec<Value>>, RpcError> {
    let view = call.branch_of(id)?;
    let Some(number) = blocks::find(&view, id)? else { return Ok(None) };
    frames_of(call, &view, number).map(Some)
}

fn trace_one_call(
    call: &Call,
    (request, BoundedJson(types), block): (
        super::request::Request,
        BoundedJson<Value>,
        Option<BlockId>,
    ),
) -> Result<Box<RawValue>, RpcError> {
    let options =
        CallTraceOptions { options: replay_tracer(call, types), ..CallTraceOptions::default() };
    trace_call(call, (request, block, Some(BoundedJson(options))))
}

fn replay(
    call: &Call,
    (hash, BoundedJson(types)): (B256, BoundedJson<Value>),
) -> Result<Option<Box<RawValue>>, RpcError> {
    if_known(trace_transaction(call, (hash, Some(BoundedJson(replay_tracer(call, types))))))
}

fn replay_block(
    call: &Call,
    (Block(id), BoundedJson(types)): (Block, BoundedJson<Value>),
) -> Result<Option<Vec<Value>>, RpcError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Traced {
        tx_hash: B256,
        result: Value,
    }
    let view = call.branch_of(id)?;
    let Some(number) = blocks::find(&view, id)? else { return Ok(None) };
    let block = blocks::block(&view, number)?;
    if block.transactions.is_empty() {
        return Ok(Some(Vec::new()));
    }
    let parent = Parent::of(call, &view, &block.header)?;
    let traces = traces(call, &block, &parent, Some(BoundedJson(replay_tracer(call, types))))?;
    let named = traces.into_iter().map(|traced| {
        let traced = serde_json::from_str(traced.get()).map_err(RpcError::Serialize)?;
        let Traced { tx_hash, mut result } = traced;
        result["transactionHash"] = json!(tx_hash);
        Ok(result)
    });
    named.collect::<Result<_, RpcError>>().map(Some)
}
