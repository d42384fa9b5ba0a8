//! Contents of blocks, and blobs from the mempool.

use alloy_eips::{
    eip4844::kzg_to_versioned_hash,
    eip7594::{BlobCellMask, BlobTransactionSidecarVariant},
};
use alloy_primitives::{B256, Bytes, map::B256Map};
use alloy_rpc_types_engine::{
    BlobAndProofV1, BlobAndProofV2, BlobCellsAndProofsV1, ExecutionPayloadBodyV1,
    ExecutionPayloadBodyV2,
};
use warpline_pool::kzg_setup;
use warpline_storage::StorageError;

use super::EngineError;
use crate::{
    ChainView,
    rpc::methods::{Call, Json, Quantity, Registry, RpcError},
};

/// Maximum number of bodies in a response.
const MAX_BODIES: usize = 1024;
/// Maximum number of blobs in a response.
const MAX_BLOBS: usize = 128;
/// The number of cells of a blob with its extension (EIP-7594).
const CELLS: usize = 128;

pub(super) fn register(methods: &mut Registry) {
    methods
        .heavy("engine_getPayloadBodiesByHashV1", bodies_by_hash::<1, ExecutionPayloadBodyV1>)
        .heavy("engine_getPayloadBodiesByHashV2", bodies_by_hash::<2, ExecutionPayloadBodyV2>)
        .heavy("engine_getPayloadBodiesByRangeV1", bodies_by_range::<1, ExecutionPayloadBodyV1>)
        .heavy("engine_getPayloadBodiesByRangeV2", bodies_by_range::<2, ExecutionPayloadBodyV2>)
        .light("engine_getBlobsV1", blobs_with_proof)
        .light("engine_getBlobsV2", all_blobs)
        .light("engine_getBlobsV3", known_blobs)
        .heavy("engine_getBlobsV4", cells);
}

fn body<Body: From<ExecutionPayloadBodyV2>>(
    view: &ChainView,
    number: u64,
    version: u8,
) -> Result<Option<Body>, StorageError> {
    // The Engine API demands `null` for a block that is not available.
    if view.stored().lacks(number) {
        return Ok(None);
    }
    let Some(block) = view.block(number)? else { return Ok(None) };
    let list = if version > 1 { view.access_list(number)? } else { None };
    let transactions = block.transactions.iter().map(|transaction| transaction.inner());
    Ok(Some(ExecutionPayloadBodyV2::new(block.withdrawals.clone(), transactions, list).into()))
}

fn bodies_by_hash<const VERSION: u8, Body: From<ExecutionPayloadBodyV2>>(
    call: &Call,
    (Json(hashes),): (Json<Vec<B256>>,),
) -> Result<Vec<Option<Body>>, RpcError> {
    if hashes.len() > MAX_BODIES {
        return Err(EngineError::TooLarge { max: MAX_BODIES }.into());
    }
    let find = |hash| {
        let view = call.view_with(hash)?;
        Ok(view.number(hash)?.map_or(Ok(None), |number| body(&view, number, VERSION))?)
    };
    hashes.into_iter().map(find).collect()
}

fn bodies_by_range<const VERSION: u8, Body: From<ExecutionPayloadBodyV2>>(
    call: &Call,
    (Quantity(start), Quantity(count)): (Quantity, Quantity),
) -> Result<Vec<Option<Body>>, RpcError> {
    if start == 0 || count == 0 {
        return Err(EngineError::Params("start and count must be at least 1").into());
    }
    if count > MAX_BODIES as u64 {
        return Err(EngineError::TooLarge { max: MAX_BODIES }.into());
    }
    let view = call.view();
    let last = view.head().header.number.min(start.saturating_add(count - 1));
    (start..=last).map(|number| Ok(body(&view, number, VERSION)?)).collect()
}

/// Returns blobs from the mempool, in the order of their versioned hashes.
fn find_blobs<T>(
    call: &Call,
    hashes: &[B256],
    read: impl Fn(&BlobTransactionSidecarVariant, usize) -> Option<T>,
) -> Result<Vec<Option<T>>, RpcError> {
    if hashes.len() > MAX_BLOBS {
        return Err(EngineError::TooLarge { max: MAX_BLOBS }.into());
    }
    let transactions = call.node.sequencer()?.with_pool(|pool| pool.with_blobs());
    let mut places = B256Map::default();
    for sidecar in transactions.iter().filter_map(|transaction| transaction.sidecar()) {
        for (index, commitment) in sidecar.commitments().iter().enumerate() {
            places.insert(kzg_to_versioned_hash(commitment.as_slice()), (sidecar, index));
        }
    }
    let find = |hash| places.get(hash).and_then(|(sidecar, index)| read(sidecar, *index));
    Ok(hashes.iter().map(find).collect())
}

fn blobs_with_proof(
    call: &Call,
    (Json(hashes),): (Json<Vec<B256>>,),
) -> Result<Vec<Option<BlobAndProofV1>>, RpcError> {
    let head = call.view().head().header.timestamp;
    let fork = super::EngineFork::at(call.context().chain.rules_at_genesis(), head);
    fork.within(super::EngineFork::Paris, super::EngineFork::Prague)?;
    find_blobs(call, &hashes, |sidecar, index| {
        let sidecar = sidecar.as_eip4844()?;
        let (blob, proof) = (sidecar.blobs.get(index)?, sidecar.proofs.get(index)?);
        Some(BlobAndProofV1 { blob: Box::new(*blob), proof: *proof })
    })
}

fn known_blobs(
    call: &Call,
    (Json(hashes),): (Json<Vec<B256>>,),
) -> Result<Vec<Option<BlobAndProofV2>>, RpcError> {
    find_blobs(call, &hashes, |sidecar, index| {
        let sidecar = sidecar.as_eip7594()?;
        let proofs = sidecar.cell_proofs.get(index * CELLS..(index + 1) * CELLS)?;
        Some(BlobAndProofV2 { blob: Box::new(*sidecar.blobs.get(index)?), proofs: proofs.to_vec() })
    })
}

/// The cells of each blob whose bits are set in `indices`, with their proofs.
fn cells(
    call: &Call,
    (Json(hashes), indices): (Json<Vec<B256>>, Bytes),
) -> Result<Vec<Option<BlobCellsAndProofsV1>>, RpcError> {
    let indices = <[u8; 16]>::try_from(&indices[..])
        .map_err(|_| EngineError::Params("indices_bitarray must have 16 bytes"))?;
    // Cell `i` is bit `i % 8` of byte `i / 8`, as in SSZ and geth. `BlobCellMask::new` reverses the bytes.
    let mask = BlobCellMask::from_bits(u128::from_le_bytes(indices));
    find_blobs(call, &hashes, |sidecar, index| {
        // The mempool has validated the blob.
        sidecar.as_eip7594()?.blob_cells_and_proofs_with_settings(index, mask, kzg_setup()).ok()?
    })
}

/// Returns `None` unless the mempool has all blobs.
fn all_blobs(
    call: &Call,
    hashes: (Json<Vec<B256>>,),
) -> Result<Option<Vec<BlobAndProofV2>>, RpcError> {
    Ok(known_blobs(call, hashes)?.into_iter().collect())
}
