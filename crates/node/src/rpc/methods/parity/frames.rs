//! The call frames of transactions and blocks, as the flat lists of the `trace_*` methods.
//!
//! A production node gives the frames of Geth's `flatCallTracer`. A development node gives those of
//! anvil, which include calls of precompiles. In both, the gas of the outer frame excludes the
//! intrinsic gas, as in reth.

use std::sync::Arc;

use alloy_primitives::{Address, B256, U256};
use alloy_rpc_types_trace::{
    geth::{
        GethDebugBuiltInTracerType, GethDebugTracerConfig, GethDebugTracerType,
        GethDebugTracingOptions,
    },
    parity::{LocalizedTransactionTrace, TraceResults},
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json, value::RawValue};
use warpline_chain::{ChainSpec, EthereumHardforks as _};
use warpline_primitives::RecoveredBlock;

use super::super::{
    BoundedJson, Call, Parent, RpcError, blocks,
    traces::{trace_transaction, traces},
};
use crate::{
    ChainView,
    metrics::{self, SearchWork},
};

/// The trace of a transaction in a block.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Traced<T> {
    tx_hash: B256,
    result: T,
}

/// The tracer whose output is a list of frames.
pub(super) fn flat_tracer() -> GethDebugTracingOptions {
    GethDebugTracingOptions {
        tracer: Some(GethDebugBuiltInTracerType::FlatCallTracer.into()),
        tracer_config: GethDebugTracerConfig(
            json!({ "convertParityErrors": true, "executionGas": true }),
        ),
        ..GethDebugTracingOptions::default()
    }
}

/// The tracer with the requested parts: `trace`, `vmTrace` and `stateDiff`.
pub(crate) fn replay_tracer(call: &Call, types: Value) -> GethDebugTracingOptions {
    parity(json!({ "types": types, "executionGas": call.node.follows_geth() }))
}

/// The tracer of a development node.
fn anvil_tracer() -> GethDebugTracingOptions {
    parity(json!({ "types": ["trace"], "rawFrames": true }))
}

fn parity(config: Value) -> GethDebugTracingOptions {
    GethDebugTracingOptions {
        tracer: Some(GethDebugTracerType::JsTracer("parityTracer".to_owned())),
        tracer_config: GethDebugTracerConfig(config),
        ..GethDebugTracingOptions::default()
    }
}

/// Returns `null` for an unknown transaction.
pub(super) fn if_known<T>(found: Result<T, RpcError>) -> Result<Option<T>, RpcError> {
    match found {
        Err(RpcError::UnknownTransaction(_)) => Ok(None),
        found => found.map(Some),
    }
}

fn parse<T: DeserializeOwned>(json: &RawValue) -> Result<T, RpcError> {
    serde_json::from_str(json.get()).map_err(RpcError::Serialize)
}

/// Adds the hash and the number of the block to each frame, and the hash and the index of the transaction.
fn localized(
    traced: TraceResults,
    (block_hash, number): (B256, u64),
    (hash, index): (B256, usize),
) -> impl Iterator<Item = LocalizedTransactionTrace> {
    traced.trace.into_iter().map(move |trace| LocalizedTransactionTrace {
        trace,
        block_hash: Some(block_hash),
        block_number: Some(number),
        transaction_hash: Some(hash),
        transaction_position: Some(index as u64),
    })
}

/// The frames of a transaction on a development node. `None` if it is not part of the chain.
pub(crate) fn frames_of_transaction(
    call: &Call,
    hash: B256,
) -> Result<Option<Vec<LocalizedTransactionTrace>>, RpcError> {
    let view = call.view();
    let Some(place) = view.transaction(hash)? else { return Ok(None) };
    let block = (blocks::header(&view, place.block)?.hash, place.block);
    let traced = if_known(trace_transaction(call, (hash, Some(BoundedJson(anvil_tracer())))))?;
    let traced = traced.map(|traced| parse(&traced)).transpose()?;
    Ok(traced.map(|traced| localized(traced, block, (hash, place.index)).collect()))
}

/// The frames of all transactions of a block, and the rewards of its miners.
pub(in super::super) fn frames_of(
    call: &Call,
    view: &Arc<ChainView>,
    number: u64,
) -> Result<Vec<Value>, RpcError> {
    let block = blocks::block(view, number)?;
    let mut frames = Vec::new();
    if !block.transactions.is_empty() {
        metrics::searched(SearchWork::ExecutedBlocks, 1);
        let parent = Parent::of(call, view, &block.header)?;
        let is_dev = !call.node.follows_geth();
        let tracer = if is_dev { anvil_tracer() } else { flat_tracer() };
        for (index, traced) in
            traces(call, &block, &parent, Some(BoundedJson(tracer)))?.iter().enumerate()
        {
            if is_dev {
                let traced: Traced<TraceResults> = parse(traced)?;
                let localized =
                    localized(traced.result, (block.hash, number), (traced.tx_hash, index));
                frames.extend(localized.map(|frame| json!(frame)));
            } else {
                frames.extend(parse::<Traced<Vec<Value>>>(traced)?.result);
            }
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
pub(in super::super) fn rewards(
    block: &RecoveredBlock,
    rules: &ChainSpec,
) -> Vec<(Address, U256, &'static str)> {
    let number = block.header.number;
    if number == 0 || rules.is_merged(number) || rules.dev_rules().is_some() {
        return Vec::new();
    }
    let ether = if rules.is_constantinople_active_at_block(number) {
        2
    } else if rules.is_byzantium_active_at_block(number) {
        3
    } else {
        5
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
