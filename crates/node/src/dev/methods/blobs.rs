//! The blobs (EIP-4844) of transactions that are part of the chain.

use alloy_eips::eip4844::Blob;
use alloy_primitives::{B256, Bytes};

use super::{Call, Registry, RpcError};

pub(super) fn register(methods: &mut Registry) {
    methods
        .light("anvil_getBlobByHash", by_versioned_hash)
        .light("anvil_getBlobsByTransactionHash", of_transaction);
}

/// Copies a blob to the heap. By value, it takes 128 KiB of the stack in each function.
fn bytes_of(blob: &Blob) -> Bytes {
    Bytes::copy_from_slice(blob.as_slice())
}

/// Returns `None` if no transaction of the chain has the blob, or if the node no longer has it.
fn by_versioned_hash(call: &Call, (hash,): (B256,)) -> Result<Option<Bytes>, RpcError> {
    let view = call.view();
    for (pooled, index) in call.node.dev()?.blobs.carriers_of_blob(hash) {
        if view.transaction(*pooled.hash())?.is_some() {
            return Ok(pooled.sidecar().and_then(|it| it.blobs().get(index)).map(bytes_of));
        }
    }
    Ok(None)
}

/// Returns `None` if the chain lacks the transaction, or if the node has no blobs of it.
fn of_transaction(call: &Call, (hash,): (B256,)) -> Result<Option<Vec<Bytes>>, RpcError> {
    if call.view().transaction(hash)?.is_none() {
        return Ok(None);
    }
    let pooled = call.node.dev()?.blobs.with_blobs(hash);
    let sidecar = pooled.as_ref().and_then(|pooled| pooled.sidecar());
    Ok(sidecar.map(|sidecar| sidecar.blobs().iter().map(bytes_of).collect()))
}
