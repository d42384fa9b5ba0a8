//! The transactions with blobs.

use std::sync::Arc;

use warpline_calls::CallRule;

use super::{Entry, HeadFees, Pool, PoolError, PooledTransaction, Sender};

impl Pool {
    /// Limits the memory for blobs. They are large, so a strict pool takes a transaction with blobs
    /// only if the next block can contain it.
    pub(super) fn check_blobs(
        &self,
        sender: &Sender,
        transaction: &PooledTransaction,
    ) -> Result<(), PoolError> {
        let (address, nonce, bid) = (transaction.sender(), transaction.nonce(), transaction.bid());
        let Some(cap) = bid.blob_fee_cap else { return Ok(()) };
        let replaced = sender.get(nonce).map_or(0, |old| old.transaction.sidecar_len());
        if self.blob_bytes - replaced + transaction.sidecar_len() > self.limits.blob_bytes {
            return Err(PoolError::Full);
        }
        if !self.limits.strict {
            return Ok(());
        }
        let HeadFees { base_fee, blob_base_fee, .. } = self.head;
        if cap < blob_base_fee {
            return Err(CallRule::BlobFeeCapTooLow { address, cap, base_fee: blob_base_fee }.into());
        }
        if bid.fee_cap < base_fee.into() {
            return Err(CallRule::FeeCapTooLow { address, cap: bid.fee_cap, base_fee }.into());
        }
        let fits = |entry: &&Entry| entry.transaction.bid().tip_in(&self.head).is_some();
        let ready = sender.run().take_while(fits).last();
        let state = ready.map_or(sender.account.nonce, |entry| entry.transaction.nonce() + 1);
        if nonce > state {
            return Err(CallRule::NonceTooHigh { address, tx: nonce, state }.into());
        }
        Ok(())
    }

    /// The transactions with blobs, those of each sender in order of their nonces.
    pub fn with_blobs(&self) -> Vec<Arc<PooledTransaction>> {
        if self.blob_bytes == 0 {
            return Vec::new();
        }
        let mut all: Vec<_> =
            self.hashes.values().filter(|it| it.sidecar().is_some()).cloned().collect();
        all.sort_unstable_by_key(|it| (it.sender(), it.nonce()));
        all
    }

    /// Puts `transaction` in the place of the one with its hash, if that still waits. Only their proofs may differ.
    pub fn exchange(&mut self, transaction: Arc<PooledTransaction>) {
        let Some(sender) = self.senders.get(&transaction.sender()) else { return };
        let account = sender.account;
        if let Some(arrival) = sender.get(transaction.nonce()).map(|it| it.arrival)
            && self.remove(transaction.hash()).is_some()
        {
            self.place(Entry { transaction, arrival }, account);
        }
    }
}
