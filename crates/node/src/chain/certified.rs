//! Stores the certificates of a peg's operators, and shows readers the block that they make final (ADR 0073).
//!
//! The peg's record has both too. But a write of the record waits for all earlier blocks, which would stall a busy
//! chain at each decision. So the file `certificates` beside the database has the newest ones.

use std::{io::Write as _, path::PathBuf, sync::Arc};

use alloy_eips::BlockNumHash;
use tokio::sync::Notify;
use warpline_chain::{CreditSource, PegError, PegRules};
use warpline_format::disk::replace;
use warpline_storage::{Database, StorageError};

use super::log;
use crate::peg::Countersigned;

/// What the readers of a chain with countersigned blocks know.
#[derive(Clone, Debug)]
pub(crate) struct Certified {
    /// The block `finalized`.
    pub(crate) block: BlockNumHash,
    /// `None` if the node runs without the peg's options, or with an older description.
    pub(super) source: Option<Arc<dyn CreditSource>>,
    pub(crate) has_older_rules: bool,
    /// Tells the owner of the chain about new certificates.
    pub(crate) arrival: Arc<Notify>,
}

impl Certified {
    pub(crate) fn rules(&self) -> Option<&dyn PegRules> {
        self.source.as_ref()?.peg_rules()
    }

    /// The height of the last known decision; 0 before the first.
    pub(crate) fn height(&self) -> u64 {
        self.rules().and_then(PegRules::decided).map_or(0, |(height, _)| height)
    }

    /// Verifies and adds certificates. The block becomes final a moment later.
    pub(crate) fn add(&self, certificates: &serde_json::Value) -> Result<(), PegError> {
        let rules =
            self.rules().ok_or("this node runs without --peg.config, or with an older peg.toml")?;
        let added = rules.add_certificates(certificates);
        if rules.decided().is_some_and(|(_, block)| block.number > self.block.number) {
            self.arrival.notify_one();
        }
        added
    }
}

fn path(database: &Database) -> Option<PathBuf> {
    Some(database.path().parent()?.join("certificates"))
}

/// `None` if the file is missing or damaged. Other nodes have the certificates.
pub(super) fn read(database: &Database) -> Result<Option<Countersigned>, StorageError> {
    let Some(path) = path(database) else { return Ok(None) };
    let found = log::read_record::<String>(&path)?.map(|json| serde_json::from_str(&json));
    found.transpose().map_err(|error| StorageError::Io { path, source: error.into() })
}

/// Waits for the disk. A crash leaves the old file or the new one.
pub(super) fn write(
    database: &Database,
    countersigned: &Countersigned,
) -> Result<(), StorageError> {
    let Some(path) = path(database) else { return Ok(()) };
    replace(&path, |file| file.write_all(&log::record_of(&serde_json::to_string(countersigned)?)))
        .map_err(|source| StorageError::Io { path, source })
}
