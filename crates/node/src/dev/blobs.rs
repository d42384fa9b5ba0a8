//! The blobs of a development node's transactions. Blocks contain only their hashes.
//!
//! The store takes a transaction when the pool accepts it, and knows nothing about blocks. Readers
//! ask the chain whether it has the transaction, so the store needs no part in snapshots.

use std::{collections::VecDeque, sync::Arc};

use alloy_consensus::Transaction as _;
use alloy_primitives::B256;
use parking_lot::Mutex;

use crate::pool::PooledTransaction;

/// Maximum size of the blobs with their proofs, in bytes. The oldest ones make room for new ones.
const MAX_BLOB_BYTES: usize = 512 << 20;

/// Transactions with blobs, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Blobs(Mutex<VecDeque<Arc<PooledTransaction>>>);

impl Blobs {
    /// Keeps a transaction if it has blobs.
    pub(super) fn keep(&self, transaction: &Arc<PooledTransaction>) {
        if transaction.sidecar().is_none() {
            return;
        }
        let mut kept = self.0.lock();
        // Tests send the same transaction again after each return to a snapshot.
        kept.retain(|other| other.hash() != transaction.hash());
        kept.push_back(Arc::clone(transaction));
        let mut bytes: usize = kept.iter().map(|it| it.sidecar_len()).sum();
        while bytes > MAX_BLOB_BYTES
            && let Some(oldest) = kept.pop_front()
        {
            bytes -= oldest.sidecar_len();
        }
    }

    /// The transaction with this hash and its blobs, if a development node still has them.
    pub(super) fn with_blobs(&self, hash: B256) -> Option<Arc<PooledTransaction>> {
        self.0.lock().iter().find(|it| *it.hash() == hash).cloned()
    }

    /// The transactions that have the blob with this versioned hash, each with the blob's index.
    pub(super) fn carriers_of_blob(&self, hash: B256) -> Vec<(Arc<PooledTransaction>, usize)> {
        let carrier = |pooled: &Arc<PooledTransaction>| {
            let hashes = pooled.transaction().blob_versioned_hashes()?;
            Some((Arc::clone(pooled), hashes.iter().position(|it| *it == hash)?))
        };
        self.0.lock().iter().filter_map(carrier).collect()
    }
}
