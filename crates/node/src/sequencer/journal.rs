//! The mempool journal, which keeps transactions through a restart in the file `mempool` of the
//! data directory.
//!
//! Accepted transactions are appended before their sender gets the response. Dropped ones get a
//! tombstone: their senders may have paid again, so a restart must not revive them. Appends are not
//! fsynced, so a power failure can lose the newest records. At the start, the mempool validates all
//! transactions again.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use alloy_consensus::transaction::Recovered;
use alloy_eips::Encodable2718 as _;
use alloy_primitives::{B256, Bytes, map::B256Map};
use alloy_rlp::Decodable;
use warpline_primitives::Transaction;
use warpline_storage::StorageError;

use super::{Sequencer, Shared};
use crate::{AddError, Concern, Health, chain::log, pool::PooledTransaction};

const FILE_NAME: &str = "mempool";
/// The file is compacted after it has grown by this much plus its size after the last compaction.
const COMPACTION_SLACK_BYTES: usize = 2 << 20;

#[derive(Debug)]
pub(super) struct Journal {
    path: PathBuf,
    /// `None` after a failure, until the whole mempool is written again.
    file: Option<File>,
    bytes_until_compaction: usize,
    /// During a compaction, the records that were appended since its start.
    backlog: Option<Vec<u8>>,
}

fn records(transactions: &[Arc<PooledTransaction>]) -> Vec<u8> {
    transactions
        .iter()
        .map(|it| log::encode_record(&vec![it.encode()]))
        .collect::<Vec<_>>()
        .concat()
}

/// An RLP list has accepted transactions, and an RLP string the hashes of removed ones.
enum Record {
    Added(Vec<Bytes>),
    Removed(Bytes),
}

impl Decodable for Record {
    fn decode(rlp: &mut &[u8]) -> alloy_rlp::Result<Self> {
        match alloy_rlp::Header::decode(&mut &**rlp)?.list {
            true => Vec::decode(rlp).map(Self::Added),
            false => Bytes::decode(rlp).map(Self::Removed),
        }
    }
}

fn tombstone(hashes: impl Iterator<Item = B256>) -> Vec<u8> {
    log::encode_record(&Bytes::from_iter(hashes.flatten()))
}

/// Keeps the next start of the node in `directory` from restoring these transactions.
///
/// A mined transaction gets no tombstone, because its used nonce rejects it. A rewind of the chain frees that nonce, so
/// it must call this function for the transactions of the removed blocks.
pub fn forget_transactions(directory: &Path, hashes: impl Iterator<Item = B256>) -> io::Result<()> {
    match File::options().append(true).open(directory.join(FILE_NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        file => {
            file.and_then(|mut it| it.write_all(&tombstone(hashes)).and_then(|()| it.sync_data()))
        }
    }
}

impl Shared {
    /// Records transactions before a reorganisation removes them, so that a kill in between loses none.
    pub(super) fn record_return(&self, removed: &[Recovered<Transaction>]) {
        if !removed.is_empty()
            && let Some(journal) = &mut *self.journal.lock()
        {
            let record = |it: &Recovered<Transaction>| {
                log::encode_record(&vec![Bytes::from(it.encoded_2718())])
            };
            journal.append(&Vec::from_iter(removed.iter().flat_map(record)), self.reader.health());
        }
    }

    /// Records that these transactions have left the mempool without a block.
    pub(super) fn record_removal(&self, hashes: impl ExactSizeIterator<Item = B256>) {
        if hashes.len() == 0 {
            return;
        }
        let pool = self.pool.lock();
        if let Some(journal) = &mut *self.journal.lock() {
            // A client may have sent one of them again since.
            let record = tombstone(hashes.filter(|hash| pool.get(hash).is_none()));
            drop(pool);
            journal.append(&record, self.reader.health());
        }
    }
}

impl Journal {
    /// Saves transactions that the mempool has accepted.
    pub(super) fn add(&mut self, new: &[Arc<PooledTransaction>], health: &Health) {
        self.append(&records(new), health);
    }

    fn append(&mut self, records: &[u8], health: &Health) {
        self.bytes_until_compaction = self.bytes_until_compaction.saturating_sub(records.len());
        self.backlog.iter_mut().for_each(|backlog| backlog.extend(records));
        if let Some(Err(error)) = self.file.as_mut().map(|file| file.write_all(records)) {
            self.file = None;
            self.report(&error, health);
        }
    }

    fn report(&self, error: &io::Error, health: &Health) {
        health.raise(Concern::Mempool, format_args!("{}: {error}", self.path.display()));
    }

    /// Starts a compaction if one is due, and returns the path of its temporary file.
    fn begin_compaction(&mut self, is_forced: bool) -> Option<PathBuf> {
        let is_due = is_forced || self.file.is_none() || self.bytes_until_compaction == 0;
        (is_due && self.backlog.is_none()).then(|| {
            self.backlog = Some(Vec::new());
            self.path.with_extension("new")
        })
    }

    /// Appends the backlog to the compacted file, and renames that over the journal.
    fn finish_compaction(
        &mut self,
        path: &Path,
        file: io::Result<File>,
        bytes: usize,
    ) -> io::Result<()> {
        let (backlog, mut file) = (self.backlog.take(), file?);
        file.write_all(&backlog.unwrap_or_default())?;
        fs::rename(path, &self.path)?;
        (self.file, self.bytes_until_compaction) = (Some(file), COMPACTION_SLACK_BYTES + bytes);
        Ok(())
    }
}

impl Sequencer {
    /// Adds the transactions that the last run has left in `directory`, and saves all later ones there.
    pub(crate) fn restore_pool(&self, directory: &Path) -> Result<(), StorageError> {
        let path = directory.join(FILE_NAME);
        let (mut saved, mut removed_after) = (Vec::new(), B256Map::default());
        for record in log::read_records(&path)? {
            match record {
                Record::Added(added) => saved.extend(added),
                Record::Removed(hashes) => removed_after
                    .extend(hashes.as_chunks().0.iter().map(|it| (B256::new(*it), saved.len()))),
            }
        }
        let reader = &self.shared.reader;
        // Validation against an outdated state would drop transactions whose senders were funded
        // later.
        if !saved.is_empty() && reader.health().is_behind() && !self.is_caught_up() {
            reader.health().raise(
                Concern::SavedMempool,
                "the saved mempool waits until the node has caught up",
            );
            return Ok(());
        }
        let is_removed = |index, it: &PooledTransaction| {
            removed_after.get(it.hash()).is_some_and(|count| index < *count)
        };
        // Osaka may have begun since a blob was saved.
        let rules = self.rules().with_any_sidecar();
        let decoded = self.shared.decoder.decode_all(&saved, &rules).into_iter().enumerate();
        let kept =
            decoded.filter(|(index, it)| !it.as_ref().is_ok_and(|it| is_removed(*index, it)));
        let (mut waiting, view) = (Vec::new(), reader.view());
        for transaction in kept.filter_map(|(_, it)| it.ok()) {
            let place = transaction
                .sidecar()
                .map_or(Ok(None), |_| view.transaction(*transaction.hash()))?;
            match place.filter(|it| Some(it.block) > view.finalized()) {
                Some(place) => {
                    self.shared.limbo.lock().add(place.block, vec![Arc::new(transaction)])
                }
                None => waiting.push(Ok(transaction)),
            }
        }
        let mut added = self.insert(waiting, false);
        // If a sender's account cannot be read, fail before the journal is rewritten without that sender's
        // transactions.
        if let Some(Err(AddError::Storage(error))) =
            added.extract_if(.., |it| matches!(it, Err(AddError::Storage(_)))).next()
        {
            return Err(error);
        }
        let exceeds_limits = |it: &&Result<_, _>| {
            use crate::{AddError::Refused, pool::PoolError::*};
            matches!(it, Err(Refused(Full | SenderFull { .. } | Underpriced { .. })))
        };
        match (added.iter().flatten().count(), added.iter().filter(exceeds_limits).count()) {
            (0, 0) => {}
            (transactions, 0) => tracing::info!(transactions, "restored the mempool"),
            (transactions, dropped) => {
                let old = path.with_extension("old");
                fs::copy(&path, &old).map_err(|source| StorageError::Io { path: old, source })?;
                let advice = "to get all back, stop the node, rename mempool.old to mempool, and raise the --txpool limits";
                tracing::warn!(transactions, dropped, "restored a part of the mempool: {advice}");
            }
        }
        *self.shared.journal.lock() =
            Some(Journal { path, file: None, bytes_until_compaction: 0, backlog: None });
        self.save_pool(true);
        reader.health().clear(Concern::SavedMempool);
        Ok(())
    }

    fn is_caught_up(&self) -> bool {
        self.shared.reader.health().is_in_step_without(Concern::SavedMempool)
    }

    /// Restores a mempool that has waited for the node to catch up.
    pub(crate) fn restore_pool_if_due(&self, directory: &Path) {
        let health = self.shared.reader.health();
        if health.reason(&[Concern::SavedMempool]).is_some()
            && self.is_caught_up()
            && let Err(error) = self.restore_pool(directory)
        {
            health
                .raise(Concern::SavedMempool, format_args!("cannot restore the mempool: {error}"));
        }
    }

    /// Compacts the journal if it has grown or failed. The write holds no lock, so no sender waits
    /// for it.
    pub(crate) fn save_pool(&self, is_forced: bool) {
        let (pool, journal) = (self.shared.pool.lock(), &self.shared.journal);
        let Some(path) = journal.lock().as_mut().and_then(|it| it.begin_compaction(is_forced))
        else {
            return;
        };
        let transactions = [self.shared.limbo.lock().transactions(), pool.transactions()].concat();
        drop(pool);
        let (records, health) = (records(&transactions), self.shared.reader.health());
        let file = File::create(&path).and_then(|mut file| {
            file.write_all(&records)?;
            // Without an fsync before the rename, a power failure could leave an empty journal.
            file.sync_data().map(|()| file)
        });
        if let Some(journal) = &mut *journal.lock() {
            match journal.finish_compaction(&path, file, records.len()) {
                Ok(()) => health.clear(Concern::Mempool),
                Err(error) => journal.report(&error, health),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_file_gets_the_backlog_and_a_failed_one_is_tried_again() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FILE_NAME);
        let mut journal =
            Journal { path: path.clone(), file: None, bytes_until_compaction: 0, backlog: None };
        let new = journal.begin_compaction(false).unwrap();
        assert_eq!(journal.begin_compaction(true), None);
        journal.finish_compaction(&new, Err(io::ErrorKind::StorageFull.into()), 0).unwrap_err();
        assert_eq!(journal.begin_compaction(false).as_ref(), Some(&new));
        journal.backlog = Some(b"meanwhile".to_vec());
        journal.finish_compaction(&new, File::create(&new), 0).unwrap();
        assert_eq!(fs::read(path).unwrap(), b"meanwhile");
        assert_eq!(journal.begin_compaction(false), None);
    }
}
