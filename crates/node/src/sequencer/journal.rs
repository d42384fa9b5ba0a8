//! Keeps the mempool through a restart, in the file `mempool` of the data directory.
//!
//! Each record has accepted transactions, and is written before their sender gets the answer. The file is not synced,
//! so a power failure can lose the newest ones. At the start, the pool checks all of them again.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use alloy_primitives::Bytes;
use warpline_storage::StorageError;

use super::Sequencer;
use crate::{
    Concern, Health,
    chain::log,
    pool::{Pool, PooledTransaction},
};

const FILE_NAME: &str = "mempool";
/// The file starts again after it has grown by this much, and by its size at the last start.
const GROWTH_BYTES: usize = 2 << 20;

#[derive(Debug)]
pub(super) struct Journal {
    path: PathBuf,
    /// `None` after a failure, until the whole pool is written again.
    file: Option<File>,
    room_bytes: usize,
}

fn records(transactions: &[Arc<PooledTransaction>]) -> Vec<u8> {
    transactions.iter().map(|it| log::record_of(&vec![it.encode()])).collect::<Vec<_>>().concat()
}

impl Journal {
    /// Saves transactions that `pool` has accepted.
    pub(super) fn add(&mut self, new: &[Arc<PooledTransaction>], pool: &Pool, health: &Health) {
        let records = records(new);
        let saved = match (&mut self.file, self.room_bytes.checked_sub(records.len())) {
            (Some(file), Some(room)) => file.write_all(&records).map(|()| self.room_bytes = room),
            _ => self.rewrite(pool).map(|()| health.clear(Concern::Mempool)),
        };
        if let Err(error) = saved {
            self.file = None;
            health.raise(Concern::Mempool, format_args!("{}: {error}", self.path.display()));
        }
    }

    fn rewrite(&mut self, pool: &Pool) -> io::Result<()> {
        let (new, records) = (self.path.with_extension("new"), records(&pool.transactions()));
        let mut file = File::create(&new)?;
        file.write_all(&records)?;
        fs::rename(new, &self.path)?;
        (self.file, self.room_bytes) = (Some(file), GROWTH_BYTES + records.len());
        Ok(())
    }
}

impl Sequencer {
    /// Adds the transactions that the last run has left in `directory`, and saves all later ones there.
    pub(crate) fn restore_pool(&self, directory: &Path) -> Result<(), StorageError> {
        let path = directory.join(FILE_NAME);
        let saved = log::read_records::<Vec<Bytes>>(&path)?.concat();
        let added = self.add_encoded(&saved, false);
        let is_left_out = |it: &&Result<_, _>| {
            use crate::{AddError::Refused, pool::PoolError::*};
            matches!(it, Err(Refused(Full | SenderFull { .. } | Underpriced { .. })))
        };
        match (added.iter().flatten().count(), added.iter().filter(is_left_out).count()) {
            (0, 0) => {}
            (transactions, 0) => tracing::info!(transactions, "restored the mempool"),
            (transactions, dropped) => {
                tracing::warn!(transactions, dropped, "restored the mempool within its limits")
            }
        }
        *self.shared.journal.lock() = Some(Journal { path, file: None, room_bytes: 0 });
        Ok(())
    }

    /// Writes the pool again if a write has failed, or if the node `stops`.
    pub(crate) fn save_pool(&self, stops: bool) {
        let pool = self.shared.pool.lock();
        if let Some(journal) = &mut *self.shared.journal.lock() {
            journal.file.take_if(|_| stops);
            journal.add(&[], &pool, self.shared.reader.health());
        }
    }
}
