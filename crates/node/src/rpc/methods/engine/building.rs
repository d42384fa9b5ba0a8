//! `engine_getPayload`: the blocks that the node builds for its consensus client.
//!
//! The node builds a block as soon as the consensus client asks for one. It builds the block again
//! when the client fetches it, if the mempool has other transactions by then.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_consensus::{Transaction as _, proofs::calculate_withdrawals_root};
use alloy_eips::{eip7594::BlobTransactionSidecarVariant as Sidecar, eip7685::Requests};
use alloy_primitives::{B64, B256, Bytes, U256, keccak256};
use alloy_rpc_types_engine::{BlobsBundleV1, PayloadAttributes, PayloadId};
use parking_lot::Mutex;
use serde::Serialize;
use warpline_engine::Budget;

use super::{EngineError, EngineFork as Fork, payload::Payload};
use crate::{
    BlockAttributes, BuildError, Builder, NewBlock,
    pool::PooledTransaction,
    rpc::methods::{Node, Registry, RpcError},
};

/// Number of builds that the node remembers.
const MAX_JOBS: usize = 16;
/// Time for the execution of a new block. Consensus clients wait a second for it.
const BUILD_TIMEOUT: Duration = Duration::from_millis(500);
/// The error for attributes that contradict Bitcoin. A sidechain's block mints peg-ins (credits) as
/// withdrawals, and names their bitcoin block in `parentBeaconBlockRoot`.
const WRONG_CREDITS: &str = "Bitcoin shows other credits: take withdrawals and \
    parentBeaconBlockRoot from the pending block";

pub(super) fn register(methods: &mut Registry) {
    methods
        .asynchronous("engine_getPayloadV1", get_payload_v1)
        .asynchronous("engine_getPayloadV2", get_payload::<2>)
        .asynchronous("engine_getPayloadV3", get_payload::<3>)
        .asynchronous("engine_getPayloadV4", get_payload::<4>)
        .asynchronous("engine_getPayloadV5", get_payload::<5>)
        .asynchronous("engine_getPayloadV6", get_payload::<6>);
}

/// The values of a new block with the `attributes` that the client has chosen.
pub(in crate::rpc::methods) fn block_attributes(
    attributes: &PayloadAttributes,
    gas_limit: u64,
) -> BlockAttributes {
    BlockAttributes {
        timestamp: attributes.timestamp,
        beneficiary: attributes.suggested_fee_recipient,
        gas_limit,
        base_fee: None,
        prev_randao: attributes.prev_randao,
        parent_beacon_block_root: attributes.parent_beacon_block_root.unwrap_or_default(),
        withdrawals: attributes.withdrawals.clone().unwrap_or_default(),
        extra_data: Bytes::new(),
    }
}

/// The same block always has the same id, so that a repeated request starts no new build.
fn id_of(attributes: &PayloadAttributes, parent: B256) -> B64 {
    let mut values = Vec::new();
    values.extend(parent);
    values.extend(attributes.timestamp.to_be_bytes());
    values.extend(attributes.prev_randao);
    values.extend(attributes.suggested_fee_recipient);
    values.extend(attributes.parent_beacon_block_root.unwrap_or_default());
    values.extend(attributes.target_gas_limit.unwrap_or_default().to_be_bytes());
    values.extend(attributes.slot_number.into_iter().flat_map(u64::to_be_bytes));
    let withdrawals = attributes.withdrawals.as_deref().unwrap_or_default();
    values.extend(calculate_withdrawals_root(withdrawals));
    B64::from_slice(&keccak256(values)[..8])
}

/// The blocks that the node builds, oldest first. Only the sequencer's thread uses them.
#[derive(Clone, Debug, Default)]
pub(super) struct PayloadJobs(Arc<Mutex<VecDeque<PayloadJob>>>);

#[derive(Debug)]
struct PayloadJob {
    id: B64,
    parent: B256,
    attributes: PayloadAttributes,
    /// The newest version of the block.
    built: Option<BuiltPayload>,
    /// Whether the client has fetched the block. The block then no longer changes.
    is_fetched: bool,
}

#[derive(Debug)]
struct BuiltPayload {
    new: NewBlock,
    access_list: Option<Bytes>,
    /// The mempool transactions that were offered to this build.
    candidates: Vec<Arc<PooledTransaction>>,
}

impl PayloadJob {
    /// Builds the block, unless that would change nothing.
    fn build(&mut self, builder: &mut Builder) -> Result<(), BuildError> {
        if self.is_fetched || builder.head().hash != self.parent {
            return Ok(());
        }
        if let Some(target) = self.attributes.target_gas_limit {
            // An invalid target is ignored.
            let _ = builder.set_gas_limit(target);
        }
        let candidates = builder.candidates();
        let is_same = |built: &BuiltPayload| {
            let hashes = built.candidates.iter().map(|candidate| candidate.hash());
            hashes.eq(candidates.iter().map(|candidate| candidate.hash()))
        };
        if self.built.as_ref().is_some_and(is_same) {
            return Ok(());
        }
        let attributes = block_attributes(&self.attributes, builder.next_gas_limit());
        let mut budget = Budget::default();
        budget.deadline = Some(Instant::now() + BUILD_TIMEOUT);
        let (new, access_list) = builder.propose_in_slot(
            attributes,
            self.attributes.slot_number,
            &candidates,
            budget,
        )?;
        self.built = Some(BuiltPayload { new, access_list, candidates });
        Ok(())
    }
}

/// Starts to build a child of `parent`, which is the head, and returns the id of the new block.
/// `None` if the chain is a Bitcoin sidechain whose bridge rules do not allow such a block yet.
pub(super) async fn start(
    node: &Node,
    parent: B256,
    attributes: PayloadAttributes,
) -> Result<Option<PayloadId>, RpcError> {
    let id = id_of(&attributes, parent);
    let (sequencer, jobs) = (node.sequencer()?.clone(), node.consensus.jobs.clone());
    let can_be_equal = node.context.chain.rules_at_genesis().allows_equal_timestamps();
    let add = {
        let jobs = jobs.clone();
        move |builder: &mut Builder| {
            let head = builder.head();
            let earliest = head.header.timestamp + u64::from(!can_be_equal);
            if head.hash == parent && attributes.timestamp < earliest {
                return Err(EngineError::Attributes("timestamp is not after that of the head"));
            }
            let block = block_attributes(&attributes, builder.next_gas_limit());
            match builder.chain().check_attributes(&block) {
                Ok(()) => {}
                Err(refusal) if refusal.is_invalid() => {
                    return Err(EngineError::Attributes(WRONG_CREDITS));
                }
                Err(_) => return Ok(false),
            }
            let mut jobs = jobs.0.lock();
            if jobs.iter().any(|job| job.id == id) {
                return Ok(true);
            }
            if jobs.len() == MAX_JOBS {
                jobs.pop_front();
            }
            jobs.push_back(PayloadJob { id, parent, attributes, built: None, is_fetched: false });
            Ok(true)
        }
    };
    if !node.with_builder(add).await?? {
        return Ok(None);
    }
    // The client gets the id at once.
    tokio::spawn(async move {
        let build = move |builder: &mut Builder| {
            let mut jobs = jobs.0.lock();
            let job = jobs.iter_mut().find(|job| job.id == id);
            if let Some(Err(error)) = job.map(|job| job.build(builder)) {
                tracing::error!(%error, "no block was built for the consensus client");
            }
        };
        // This fails only if the node stops.
        let _ = sequencer.run(build).await;
    });
    Ok(Some(id.into()))
}

/// A new block, and what the consensus client needs besides it. Later versions have more members.
///
/// alloy's envelopes cannot hold every [`Payload`], and `testing_buildBlockV1` returns all members in each fork.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::rpc::methods) struct Envelope {
    execution_payload: Payload,
    /// The tips that the fee recipient earns, in wei.
    block_value: U256,
    /// `BlobsBundleV2` has the same members, with a proof for each cell.
    #[serde(skip_serializing_if = "Option::is_none")]
    blobs_bundle: Option<BlobsBundleV1>,
    #[serde(skip_serializing_if = "Option::is_none")]
    execution_requests: Option<Requests>,
    #[serde(skip_serializing_if = "Option::is_none")]
    should_override_builder: Option<bool>,
}

impl Envelope {
    /// Describes a block whose transactions are among `candidates`.
    pub(in crate::rpc::methods) fn new(
        new: &NewBlock,
        access_list: Option<Bytes>,
        candidates: &[Arc<PooledTransaction>],
    ) -> Self {
        let NewBlock { block, receipts, requests, .. } = new;
        let base_fee = block.header.base_fee_per_gas.unwrap_or_default();
        let (mut block_value, mut gas_before) = (U256::ZERO, 0);
        for (transaction, receipt) in block.transactions.iter().zip(receipts.iter()) {
            let gas_used = receipt.cumulative_gas_used() - gas_before;
            gas_before = receipt.cumulative_gas_used();
            let tip = transaction.effective_tip_per_gas(base_fee).unwrap_or_default();
            block_value += U256::from(gas_used) * U256::from(tip);
        }
        let mut blobs_bundle = BlobsBundleV1::default();
        for transaction in block.transactions.iter().filter(|it| it.is_eip4844()) {
            let pooled = candidates.iter().find(|pooled| pooled.hash() == transaction.tx_hash());
            if let Some(sidecar) = pooled.and_then(|pooled| pooled.sidecar()) {
                blobs_bundle.blobs.extend_from_slice(sidecar.blobs());
                blobs_bundle.commitments.extend_from_slice(sidecar.commitments());
                blobs_bundle.proofs.extend_from_slice(match sidecar {
                    Sidecar::Eip4844(sidecar) => &sidecar.proofs,
                    Sidecar::Eip7594(sidecar) => &sidecar.cell_proofs,
                });
            }
        }
        Self {
            execution_payload: Payload::new(block, access_list),
            block_value,
            blobs_bundle: Some(blobs_bundle),
            execution_requests: Some(requests.clone()),
            should_override_builder: Some(false),
        }
    }
}

async fn get_payload_v1(node: Arc<Node>, id: (B64,)) -> Result<Payload, RpcError> {
    Ok(get_payload::<1>(node, id).await?.execution_payload)
}

async fn get_payload<const VERSION: u8>(
    node: Arc<Node>,
    (id,): (B64,),
) -> Result<Envelope, RpcError> {
    let jobs = node.consensus.jobs.clone();
    let rules = Arc::clone(node.context.chain.rules_at_genesis());
    let fetch = move |builder: &mut Builder| {
        let mut jobs = jobs.0.lock();
        let job = jobs.iter_mut().find(|job| job.id == id).ok_or(EngineError::UnknownPayload)?;
        let fork = Fork::at(&rules, job.attributes.timestamp);
        match VERSION {
            1 => fork.within(Fork::Paris, Fork::Paris),
            2 => fork.within(Fork::Paris, Fork::Shanghai),
            3 => fork.within(Fork::Cancun, Fork::Cancun),
            4 => fork.within(Fork::Prague, Fork::Prague),
            5 => fork.within(Fork::Osaka, Fork::Osaka),
            _ => fork.within(Fork::Amsterdam, Fork::Amsterdam),
        }?;
        if let Err(error) = job.build(builder) {
            match job.built {
                Some(_) => tracing::warn!(%error, "the consensus client gets an older block"),
                None => return Err(error.into()),
            }
        }
        // A job has no block if the head changed before its first build.
        let built = job.built.as_ref().ok_or(EngineError::UnknownPayload)?;
        job.is_fetched = true;
        Ok::<_, RpcError>(Envelope::new(&built.new, built.access_list.clone(), &built.candidates))
    };
    let mut envelope = node.with_builder(fetch).await??;
    if VERSION < 3 {
        (envelope.blobs_bundle, envelope.should_override_builder) = (None, None);
    }
    if VERSION < 4 {
        envelope.execution_requests = None;
    }
    Ok(envelope)
}
