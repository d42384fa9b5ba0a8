//! Stores the verifier's [record](crate::verifier::record::Record).
//!
//! Each [anchor](warpline_peg::Anchor) must descend from the previous one. That rule needs no file,
//! so a lost record cannot cause a double payment. The record saves a long verification. Until the
//! next anchor, it also keeps the operator from following a reorg of an
//! [acceptance](crate::Acceptance).

use std::{
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use alloy_primitives::B256;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use warpline_format::Newer;
use warpline_limits::FileLimit;
use warpline_peg::Anchor;

use crate::{fault::ChainFault, verifier::checkpoint::Checkpoint};

const VERSION: u32 = 1;

/// The verifier's persistent state, in `signer.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) held: PinnedBlocks,
    /// Verified blocks with their totals of minted coins, newest first.
    pub(crate) checkpoints: Vec<Checkpoint>,
}

/// The blocks that the operator has *pinned*: a chain must contain them, or the operator does not
/// sign on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PinnedBlocks {
    /// The newest block that contains an acceptance, or that Bitcoin has anchored.
    pub(crate) final_block: Option<Anchor>,
    pub(crate) signed: Option<Signed>,
}

/// The newest block on which the operator has signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Signed {
    pub(crate) block: Anchor,
    /// The bitcoin height at which the pin expires.
    pub(crate) until: u32,
}

#[derive(Deserialize)]
struct Versioned {
    version: u32,
}

#[derive(Serialize, Deserialize)]
struct Stored<T> {
    version: u32,
    peg: B256,
    record: T,
}

/// A record with write-through to its file, if it has one.
#[derive(Debug, Default)]
pub(crate) struct RecordStore {
    record: Record,
    /// The path, and the id of the peg.
    file: Option<(PathBuf, B256)>,
}

impl RecordStore {
    /// Reads the record for the peg with the id `peg`. A missing file is an empty record.
    pub(crate) fn open(path: &Path, peg: B256) -> io::Result<Self> {
        Ok(Self {
            record: read_record(path, peg)?.unwrap_or_default(),
            file: Some((path.to_owned(), peg)),
        })
    }

    #[cfg(test)]
    pub(crate) const fn in_memory(record: Record) -> Self {
        Self { record, file: None }
    }

    pub(crate) const fn record(&self) -> &Record {
        &self.record
    }

    /// Replaces the record, and waits until it is on disk. After a failure, the old record stays.
    pub(crate) fn save(&mut self, record: Record) -> Result<(), ChainFault> {
        if let Some((path, peg)) = self.file.as_ref().filter(|_| record != self.record) {
            write_record(path, *peg, &record)?;
        }
        self.record = record;
        Ok(())
    }
}

/// Reads a file of the peg with the id `peg`; `None` if it is missing.
pub(crate) fn read_record<T: DeserializeOwned>(path: &Path, peg: B256) -> io::Result<Option<T>> {
    let name = path.display();
    let bytes = match FileLimit::CONFIG.read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(None);
        }
        bytes => bytes.map_err(|it| io::Error::new(it.kind(), format!("{name}: {it}")))?,
    };
    let invalid = |text: String| io::Error::new(io::ErrorKind::InvalidData, text);
    let damaged = |error| {
        invalid(format!("{name} is damaged ({error}): move it aside to verify the chain again"))
    };
    let Versioned { version } = serde_json::from_slice(&bytes).map_err(damaged)?;
    Newer::check(path, version, VERSION).map_err(io::Error::other)?;
    let stored: Stored<T> = serde_json::from_slice(&bytes).map_err(damaged)?;
    if stored.peg != peg {
        return Err(invalid(format!("{name} belongs to another peg: choose another folder")));
    }
    Ok(Some(stored.record))
}

/// Replaces a file of the peg atomically, with an fsync.
pub(crate) fn write_record(
    path: &Path,
    peg: B256,
    record: &impl Serialize,
) -> Result<(), ChainFault> {
    replace_file(path, &Stored { version: VERSION, peg, record })
        .map_err(|error| ChainFault::Record { path: path.to_owned(), error })
}

/// A crash leaves either the old file or the new one.
pub(crate) fn replace_file(path: &Path, stored: &impl Serialize) -> io::Result<()> {
    warpline_format::disk::replace(path, |file| file.write_all(&serde_json::to_vec(stored)?))
}
