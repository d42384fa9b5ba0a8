//! Persists what the node has acknowledged over the Engine API: valid payloads, and the safe and
//! finalized blocks (ADR 0056).
//!
//! A consensus client does not resend a valid payload, and the node has no peer-to-peer network. So
//! each file is fsynced before the response.
//!
//! ```text
//! consensus/NUMBER-HASH.block    one record of the block log
//! consensus/finality             a record with the hashes of the safe and the final block
//! ```
//!
//! A block's file stays until the block is in the database, and it is final or too old for a side branch. Until then a
//! reorganisation may need it.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use alloy_primitives::B256;
use alloy_rlp::{RlpDecodable, RlpEncodable};
use warpline_format::disk::sync_folder;
use warpline_primitives::RecoveredBlock;
use warpline_storage::StorageError;

use super::{Chain, Finality, ImportError, IncomingBlock, log, side::MAX_DISTANCE};

const FOLDER: &str = "consensus";
const FINALITY: &str = "finality";

/// The folder `consensus` of the data directory.
#[derive(Debug)]
pub(super) struct PayloadStore {
    folder: PathBuf,
    /// The number and the hash of each block with a file.
    blocks: BTreeSet<(u64, B256)>,
    finality: FinalBlocks,
}

/// The hashes of the last forkchoice update; zero for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, RlpEncodable, RlpDecodable)]
struct FinalBlocks {
    safe: B256,
    finalized: B256,
}

fn io_error(path: &Path) -> impl Fn(io::Error) -> StorageError {
    move |source| StorageError::Io { path: path.to_owned(), source }
}

impl PayloadStore {
    /// Opens the folder in the `directory` of a database, or creates it.
    fn open(directory: &Path) -> Result<Self, StorageError> {
        let folder = directory.join(FOLDER);
        let list = || {
            fs::create_dir_all(&folder)?;
            sync_folder(directory)?;
            fs::read_dir(&folder)?.map(|it| Ok(it?.file_name())).collect::<io::Result<Vec<_>>>()
        };
        let block = |name: &str| {
            let (number, hash) = name.strip_suffix(".block")?.split_once('-')?;
            Some((number.parse().ok()?, hash.parse().ok()?))
        };
        let names = list().map_err(io_error(&folder))?;
        let blocks = names.iter().filter_map(|name| block(name.to_str()?)).collect();
        let finality =
            skip_unreadable(log::read_record(&folder.join(FINALITY)))?.unwrap_or_default();
        Ok(Self { folder, blocks, finality })
    }

    fn path(&self, (number, hash): (u64, B256)) -> PathBuf {
        self.folder.join(format!("{number}-{hash}.block"))
    }

    /// Replaces a file atomically, with an fsync. A crash leaves the old file or the new one.
    fn write(&self, path: &Path, record: &[u8]) -> Result<(), StorageError> {
        let write = || {
            let temporary = self.folder.join("unfinished");
            let mut file = File::create(&temporary)?;
            file.write_all(record)?;
            file.sync_data()?;
            fs::rename(temporary, path)?;
            sync_folder(&self.folder)
        };
        write().map_err(io_error(path))
    }

    /// Deletes the files of all blocks up to `number`.
    fn prune_up_to(&mut self, number: u64) {
        while let Some(first) = self.blocks.first().copied().filter(|first| first.0 <= number) {
            // A file that stays is harmless. The next start finds it again.
            let _ = fs::remove_file(self.path(first));
            self.blocks.remove(&first);
        }
    }
}

/// A block that is ready to be written.
pub(super) struct PayloadRecord {
    block: (u64, B256),
    record: Vec<u8>,
}

impl Chain {
    /// Makes [`verify`](Self::verify) persist each valid block. First restores the blocks and the
    /// [`Finality`] of the last run. Does nothing for a database in memory.
    ///
    /// # Errors
    /// Fails if the folder or the database cannot be read, or a newer release has written a file.
    pub(crate) fn open_payload_store(&mut self) -> Result<(), StorageError> {
        let database = self.database();
        let Some(directory) = database.path().parent() else { return Ok(()) };
        let mut payload_store = PayloadStore::open(directory)?;
        for (number, hash) in payload_store.blocks.clone() {
            if self.view.number(hash)?.is_some() {
                continue;
            }
            let Some(block) =
                skip_unreadable(log::read_block(&payload_store.path((number, hash))))?
            else {
                // The block is written again if the client sends it again.
                payload_store.blocks.remove(&(number, hash));
                continue;
            };
            let verified = self.verify(IncomingBlock { block, encoded_len: None });
            skip_refused(verified, hash)?;
        }
        let FinalBlocks { safe, finalized } = payload_store.finality;
        // A power failure can lose the newest blocks of the chain.
        if !finalized.is_zero() && self.view.number(finalized)?.is_none() {
            skip_refused(self.set_head(finalized), finalized)?;
        }
        let (safe, finalized) = (self.view.number(safe)?, self.view.number(finalized)?);
        self.reader().set_finality(Finality::Blocks { safe, finalized });
        self.payload_store = Some(payload_store);
        Ok(())
    }

    /// The record to persist if `block` is valid; `None` if the block is stored already, or without
    /// a consensus client.
    pub(super) fn payload_record(
        &self,
        block: &RecoveredBlock,
    ) -> Result<Option<PayloadRecord>, StorageError> {
        let key = (block.number(), block.hash);
        let is_needed = self.payload_store.as_ref().is_some_and(|it| !it.blocks.contains(&key))
            && self.view.stored().number(block.hash)?.is_none();
        Ok(is_needed.then(|| PayloadRecord { block: key, record: log::encode(block) }))
    }

    pub(super) fn persist_payload(
        &mut self,
        PayloadRecord { block, record }: PayloadRecord,
    ) -> Result<(), StorageError> {
        let Some(payload_store) = &mut self.payload_store else { return Ok(()) };
        payload_store.write(&payload_store.path(block), &record)?;
        payload_store.blocks.insert(block);
        Ok(())
    }

    /// Makes blocks of the chain safe and final. A zero hash means that there is no such block yet.
    ///
    /// # Errors
    /// Fails if the disk cannot be read or written.
    pub(crate) fn finalize(&mut self, safe: B256, finalized: B256) -> Result<(), StorageError> {
        self.view = self.reader().view();
        let (safe_number, finalized_number) =
            (self.view.number(safe)?, self.view.number(finalized)?);
        if let Some(payload_store) = &mut self.payload_store {
            let finality = FinalBlocks { safe, finalized };
            if finality != payload_store.finality {
                payload_store
                    .write(&payload_store.folder.join(FINALITY), &log::encode_record(&finality))?;
                payload_store.finality = finality;
            }
            let stored = self.view.stored().head().header.number;
            let too_old = stored.saturating_sub(MAX_DISTANCE + 1);
            payload_store
                .prune_up_to(finalized_number.unwrap_or_default().min(stored).max(too_old));
        }
        self.reader()
            .set_finality(Finality::Blocks { safe: safe_number, finalized: finalized_number });
        Ok(())
    }
}

/// Treats an unreadable file like a damaged one: the node reports the block as missing, and the
/// next forkchoice update restores finality. An unknown format is an error, because this release
/// would overwrite the file.
fn skip_unreadable<T>(read: Result<Option<T>, StorageError>) -> Result<Option<T>, StorageError> {
    match read {
        Err(StorageError::Io { path, source }) if source.kind() != io::ErrorKind::Unsupported => {
            tracing::warn!(file = %path.display(), error = %source, "the file is unreadable, and is left out");
            Ok(None)
        }
        read => read,
    }
}

/// Logs and ignores a stored payload that cannot be imported again, for example because `warpline db rewind` has
/// removed its parent. Only a failure of the database is an error.
fn skip_refused<T>(result: Result<T, ImportError>, hash: B256) -> Result<(), StorageError> {
    match result {
        Err(ImportError::Storage(error)) if !matches!(error, StorageError::Pruned { .. }) => {
            return Err(error);
        }
        Err(error) => {
            tracing::warn!(%hash, %error, "a block of the consensus client is not restored")
        }
        Ok(_) => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_an_unknown_format_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let folder = PayloadStore::open(directory.path()).unwrap().folder;
        fs::write(folder.join(FINALITY), log::encode_record(&vec![1_u64])).unwrap();
        let error = PayloadStore::open(directory.path()).unwrap_err();
        assert!(error.to_string().contains(FINALITY), "{error}");
    }
}
