//! `engine_newPayload`: checks a block without changing the chain.
//!
//! An orphan is a payload that has arrived before its parent. It waits in a buffer.

use std::{collections::VecDeque, sync::Arc};

use alloy_consensus::transaction::Recovered;
use alloy_eips::eip7685::Requests;
use alloy_primitives::{Address, B256, Bytes};
use alloy_rpc_types_engine::{
    CancunPayloadFields, ExecutionPayloadSidecar, PayloadStatus, PayloadStatusEnum,
    PraguePayloadFields,
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use warpline_chain::ChainSpec;
use warpline_primitives::RecoveredBlock;
use warpline_replay::Rejection;
use warpline_storage::StorageError;

use super::{
    EngineApiState, EngineError, EngineFork as Fork, SYNCING, invalid,
    payload::{DecodedPayload, Payload, PayloadError},
    valid,
};
use crate::{
    Arrival, Builder, ImportError,
    rpc::methods::{Deadline, Json, Node, Registry, RpcError, Weight},
};

/// Number of invalid blocks that the node remembers.
const MAX_INVALID: usize = 512;

pub(super) fn register(methods: &mut Registry) {
    methods
        .asynchronous("engine_newPayloadV1", new_payload::<1>)
        .asynchronous("engine_newPayloadV2", new_payload::<2>)
        .asynchronous("engine_newPayloadV3", new_payload::<3>)
        .asynchronous("engine_newPayloadV4", new_payload::<4>)
        .asynchronous("engine_newPayloadV5", new_payload::<5>);
}

/// The latest invalid blocks, oldest first.
#[derive(Debug, Default)]
pub(super) struct InvalidBlocks(Mutex<VecDeque<InvalidBlock>>);

#[derive(Clone, Debug)]
struct InvalidBlock {
    hash: B256,
    /// The answer about the block and its descendants.
    status: PayloadStatus,
}

impl InvalidBlocks {
    pub(super) fn find(&self, hash: B256) -> Option<PayloadStatus> {
        let blocks = self.0.lock();
        blocks.iter().find(|block| block.hash == hash).map(|block| block.status.clone())
    }

    fn add(&self, hash: B256, status: &PayloadStatus) {
        let mut blocks = self.0.lock();
        if blocks.len() == MAX_INVALID {
            blocks.pop_front();
        }
        blocks.push_back(InvalidBlock { hash, status: status.clone() });
    }
}

type Parameters = (Json<Payload>, Option<Json<Vec<B256>>>, Option<B256>, Option<Json<Vec<Bytes>>>);

async fn new_payload<const VERSION: u8>(
    node: Arc<Node>,
    parameters: Parameters,
) -> Result<Value, RpcError> {
    check_version(VERSION, &parameters, node.context.chain.rules_at_genesis())?;
    let _priority = node.consensus.jobs.pause();
    let (Json(payload), hashes, beacon_root, requests) = parameters;
    let cancun = hashes.zip(beacon_root).map(|(Json(it), root)| CancunPayloadFields::new(root, it));
    let prague = requests.map(|Json(it)| PraguePayloadFields::new(Requests::new(it)));
    let sidecar = match (cancun, prague) {
        (Some(cancun), Some(prague)) => ExecutionPayloadSidecar::v4(cancun, prague),
        (Some(cancun), None) => ExecutionPayloadSidecar::v3(cancun),
        (None, _) => ExecutionPayloadSidecar::none(),
    };
    let (hash, parent) = (payload.base.block_hash, payload.base.parent_hash);
    let decoded = match node.on_pool(Weight::Light, move |_| Ok(payload.decode(&sidecar))).await? {
        Ok(decoded) => decoded,
        Err(error @ PayloadError::Hash { .. }) if VERSION == 1 => {
            // Only this version has the status, and alloy lacks it.
            let mut answer = json!(invalid(None, error));
            answer["status"] = "INVALID_BLOCK_HASH".into();
            return Ok(answer);
        }
        Err(error) => return Ok(json!(invalid(None, error))),
    };
    execute_orphan_ancestors(&node, parent).await?;
    let status = validate_payload(&node, hash, decoded).await?;
    if status.is_valid() || status.is_invalid() {
        // The response does not wait for the buffered descendants.
        tokio::spawn(async move {
            let _guard = node.consensus.orphan_lock.lock().await;
            if let Err(error) = execute_orphan_descendants(&node, hash).await {
                tracing::warn!(%error, "blocks that came before their parent were not executed");
            }
        });
    }
    Ok(json!(status))
}

/// Executes the orphans that lead to block `hash`, if the parent of the first one has arrived.
pub(super) async fn execute_orphan_ancestors(node: &Arc<Node>, hash: B256) -> Result<(), RpcError> {
    let _guard = node.consensus.orphan_lock.lock().await;
    let first_parent = node.consensus.orphans.first_missing(hash);
    if first_parent != hash && is_known(node, first_parent).await? {
        execute_orphan_descendants(node, first_parent).await?;
    }
    Ok(())
}

async fn execute_orphan_descendants(node: &Arc<Node>, ancestor: B256) -> Result<(), RpcError> {
    let mut parents = vec![ancestor];
    while let Some(parent) = parents.last() {
        let Some((hash, child)) = node.consensus.orphans.take_child(*parent) else {
            parents.pop();
            continue;
        };
        match validate_payload(node, hash, child).await?.status {
            PayloadStatusEnum::Valid | PayloadStatusEnum::Invalid { .. } => parents.push(hash),
            // `validate_payload` may have buffered the block again, and the loop would then take it
            // forever.
            _ => break,
        }
    }
    Ok(())
}

/// Whether the node has executed the block, and it is valid.
async fn is_known(node: &Node, hash: B256) -> Result<bool, RpcError> {
    let find = move |builder: &mut Builder| builder.chain().header_of(hash);
    Ok(node.with_builder(find).await??.is_some())
}

/// Executes a block if its parent is known, and keeps it for later otherwise.
async fn validate_payload(
    node: &Arc<Node>,
    hash: B256,
    decoded: DecodedPayload,
) -> Result<PayloadStatus, RpcError> {
    let EngineApiState { invalid, orphans, .. } = &node.consensus;
    let (number, parent) = (decoded.header.number, decoded.header.parent_hash);
    if let Some(status) = invalid.find(hash) {
        return Ok(status);
    }
    if let Some(status) = invalid.find(parent) {
        invalid.add(hash, &status);
        return Ok(status);
    }
    let reader = &node.context.reader;
    let is_ahead = number > reader.view().head().header.number;
    let status = if is_known(node, parent).await? {
        execute(node, hash, decoded, Deadline::after(node.limits.call_time())).await?
    } else {
        orphans.add(hash, decoded);
        SYNCING
    };
    if status.is_syncing() && is_ahead {
        reader.health().set_highest_block(number);
        match orphans.first_missing(hash) {
            missing if missing == hash => reader.health().lacks_payloads(),
            missing => node.sequencer()?.set_missing_block(missing),
        }
    }
    if let Some(error) = status.status.validation_error() {
        tracing::warn!(%hash, error, "invalid block from the consensus");
        invalid.add(hash, &status);
    }
    Ok(status)
}

/// Checks that the parameters are those of the method's version.
fn check_version(
    version: u8,
    (Json(payload), hashes, beacon_root, requests): &Parameters,
    rules: &ChainSpec,
) -> Result<(), EngineError> {
    let timestamp = payload.base.timestamp;
    let fork = Fork::at(rules, timestamp);
    let has_withdrawals = version > 2 || (version == 2 && fork >= Fork::Shanghai);
    let has_blobs = version > 2;
    let members = [
        (payload.withdrawals.is_some(), has_withdrawals, "withdrawals"),
        (payload.blob_gas_used.is_some(), has_blobs, "blobGasUsed"),
        (payload.excess_blob_gas.is_some(), has_blobs, "excessBlobGas"),
        (hashes.is_some(), has_blobs, "expectedBlobVersionedHashes"),
        (beacon_root.is_some(), has_blobs, "parentBeaconBlockRoot"),
        (requests.is_some(), version > 3, "executionRequests"),
        (payload.block_access_list.is_some(), version > 4, "blockAccessList"),
    ];
    // The error names only the member, because the client knows whether it has sent it.
    if let Some((.., name)) = members.into_iter().find(|(found, wanted, _)| found != wanted) {
        return Err(EngineError::Params(name));
    }
    if let Some(Json(requests)) = requests {
        let is_sorted = requests.is_sorted_by(|a, b| a.first() < b.first());
        if !is_sorted || requests.iter().any(|request| request.len() < 2) {
            return Err(EngineError::Params("executionRequests are empty or not in order"));
        }
    }
    match version {
        1 => fork.within(Fork::Paris, Fork::Paris),
        2 => fork.within(Fork::Paris, Fork::Shanghai),
        3 => fork.within(Fork::Cancun, Fork::Cancun),
        4 => fork.within(Fork::Prague, Fork::Osaka),
        _ => fork.within(Fork::Amsterdam, Fork::Amsterdam),
    }?;
    let has_slot = Fork::has_slot_number(version > 4, rules, timestamp);
    if payload.slot_number.is_some() != has_slot {
        return Err(EngineError::Params("slotNumber"));
    }
    Ok(())
}

async fn execute(
    node: &Arc<Node>,
    hash: B256,
    decoded: DecodedPayload,
    deadline: Deadline,
) -> Result<PayloadStatus, RpcError> {
    let DecodedPayload { header, body, encoded_len, access_list } = decoded;
    let parent = header.parent_hash;
    let sequencer = node.sequencer()?.clone();
    let prepare = move || {
        let unknown = |transaction| Recovered::new_unchecked(transaction, Address::ZERO);
        let (transactions, withdrawals) =
            (body.transactions.into_iter().map(unknown).collect(), body.withdrawals);
        let block = RecoveredBlock { header, hash, transactions, ommers: Vec::new(), withdrawals };
        Ok(sequencer.with_pooled_senders(Arrival::unrecovered(block, encoded_len)))
    };
    let arrival = node.pool.run(Weight::Light, deadline, prepare).await?;
    let verify = move |builder: &mut Builder| {
        (builder.verify_listed(arrival, access_list), builder.has_proof_of_work(parent))
    };
    let (verified, is_parent_pow) = node.with_builder(verify).await?;
    let Some(is_parent_pow) = is_parent_pow? else {
        return Ok(SYNCING);
    };
    match verified {
        Ok(_) => Ok(valid(hash)),
        Err(ImportError::Rejected(Rejection::UnknownParent { .. })) => Ok(SYNCING),
        Err(ImportError::Rejected(rejection)) => {
            // The Engine API demands a zero `latestValidHash` if the parent is a proof-of-work
            // block.
            let latest_valid = if is_parent_pow { B256::ZERO } else { parent };
            Ok(invalid(Some(latest_valid), rejection))
        }
        Err(
            ImportError::TooFarBehind { .. }
            | ImportError::NoRoom { .. }
            | ImportError::Storage(StorageError::Pruned { .. }),
        ) => Ok(PayloadStatus::from_status(PayloadStatusEnum::Accepted)),
        // A sidechain's Bitcoin bridge cannot accept the block at present, which does not prove it
        // invalid.
        Err(error) if error.peg_refusal().is_some() => Ok(SYNCING),
        Err(error) => Err(error.into()),
    }
}
