//! The upkeep of the [mempool](crate::pool::Mempool): its files, expired transactions, and the blobs of old blocks.

use std::{path::Path, time::SystemTime};

use warpline_storage::StorageError;

use super::{Sequencer, sender_account};
use crate::{Concern, chain::MAX_REORG_DEPTH};

impl Sequencer {
    /// Restores the transactions that the last run has left in `directory`, and stores all later ones there.
    ///
    /// # Errors
    /// Fails if the files or the senders' accounts cannot be read.
    pub fn open_mempool(&self, directory: &Path) -> Result<(), StorageError> {
        let state = self.shared.reader.view().state();
        let account_of = |sender| sender_account(&state, sender);
        let restored =
            self.shared.pool.open(directory, &self.shared.decoder, &self.rules(), account_of)?;
        if restored > 0 {
            tracing::info!(transactions = restored, "restored the mempool");
        }
        self.maintain_mempool();
        self.wake();
        Ok(())
    }

    /// Does the work that is due. The node calls it each second.
    pub(crate) fn maintain_mempool(&self) {
        let reader = &self.shared.reader;
        // On an outdated state, a transaction seems to lack the nonces and funds of the missing blocks.
        if !reader.knowledge().is_outdated() {
            let expired = self.shared.pool.lock().expire(SystemTime::now());
            let reason = "it has waited too long for a nonce or for funds";
            self.shared
                .report_dropped(expired.into_iter().map(|hash| (hash, reason.into())).collect());
        }
        let view = reader.view();
        let head = view.head().header.number;
        let settled = view.finalized().unwrap_or(0).max(head.saturating_sub(MAX_REORG_DEPTH));
        self.shared.pool.release_blobs(head, settled);
        match self.shared.pool.compact() {
            Ok(()) => reader.health().clear(Concern::Mempool),
            Err(error) => reader.health().raise(Concern::Mempool, error),
        }
        self.shared
            .waiting
            .lock()
            .retain(|_, clients| clients.iter().any(|client| !client.is_closed()));
    }
}
