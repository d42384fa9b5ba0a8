//! The file with the [history](crate::history::History) of the [treasury](warpline_peg::Treasury).
//!
//! The file has a line for each bitcoin block. A line replaces all earlier ones for its height and above, so a
//! reorganisation needs no deletion, and a copy of the file is usable at any moment.

use std::{
    fs::{File, OpenOptions},
    io::{self, BufRead as _, BufReader, Write as _},
    path::{Path, PathBuf},
};

use alloy_primitives::B256;
use bitcoin::{BlockHash, OutPoint};
use serde::{Deserialize, Serialize};
use warpline_peg::{Anchor, HandoverProof, PegIn, Settlement};

use crate::{
    forced::PublishedRequest,
    migrate::{self, StoredBlock},
    version::{HISTORY_VERSION, check_version, with_path},
};

/// One line of the file: the peg's events in one bitcoin block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BlockChanges {
    pub(crate) height: u32,
    pub(crate) hash: BlockHash,
    /// The format version, in the lines that an older program would misread.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<u32>,
    /// A hash that identifies the peg, in the first block and in those with sweeps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) peg: Option<B256>,
    /// The sweeps in this block. After a reorganisation, a block can have several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) sweeps: Vec<TreasurySpend>,
    /// New peg-ins to known addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) peg_ins: Vec<PegIn>,
    /// The forced withdrawals. An empty list is written too: it says that the block was searched.
    pub(crate) requests: Vec<PublishedRequest>,
}

impl BlockChanges {
    /// A block that changes nothing.
    pub(crate) fn new(height: u32, hash: BlockHash) -> Self {
        let (version, peg, sweeps, peg_ins, requests) = Default::default();
        Self { height, hash, version, peg, sweeps, peg_ins, requests }
    }

    /// Sets the lowest format version whose readers understand this line.
    pub(super) fn set_version(&mut self) {
        let version = |it: &TreasurySpend| match it {
            TreasurySpend::Sweep { named, .. } if !named.is_empty() => Some(HISTORY_VERSION),
            TreasurySpend::Sweep { handover: None, .. } => None,
            _ => Some(2),
        };
        self.version = self.sweeps.iter().filter_map(version).max();
    }
}

/// How the treasury was spent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "the small variant occurs once in a history")]
pub(crate) enum TreasurySpend {
    /// By the operators, in agreement with the rules.
    Sweep {
        /// The new treasury, the anchored block, and the coins to mint for the deposits.
        settlement: Settlement,
        /// All spent outputs but the treasury.
        spent: Vec<OutPoint>,
        /// The signed transaction, if it moves the treasury to a new operator set.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        handover: Option<HandoverProof>,
        /// The positions in the peg-out queue that the sweep pays. Empty if it pays the oldest
        /// unpaid ones.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        named: Vec<u64>,
    },
    /// Against the rules, for the given reason. The treasury no longer has the bitcoin of the chain.
    Gone(String),
}

/// Where the lines are kept.
#[derive(Debug)]
pub(crate) enum HistoryFile {
    Disk {
        path: PathBuf,
        file: File,
        /// The length in bytes of the complete lines, if a crash or a full disk has left a torn
        /// line after them.
        valid_length: Option<u64>,
    },
    #[cfg(test)]
    Memory(Vec<BlockChanges>),
}

impl HistoryFile {
    /// Opens or creates the file, and returns its lines up to the first incomplete one. It changes no byte.
    pub(crate) fn open(path: &Path) -> io::Result<(Self, Vec<StoredBlock>)> {
        check_version(path)?;
        Self::read(path).map_err(|error| with_path(path, &error))
    }

    fn read(path: &Path) -> io::Result<(Self, Vec<StoredBlock>)> {
        let file = OpenOptions::new().read(true).append(true).create(true).open(path)?;
        let (mut reader, mut line) = (BufReader::new(&file), Vec::new());
        let (mut lines, mut length) = (Vec::new(), 0);
        while reader.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
            let Some(block) = migrate::history_line(&line) else { break };
            lines.push(block);
            length += line.len() as u64;
            line.clear();
        }
        // The next write would destroy a file that was named by mistake. A power failure can leave zeros.
        let is_history = line.iter().zip(b"{\"height\"").all(|(a, b)| a == b || *a == 0);
        if lines.is_empty() && !is_history {
            let message = "this is no history of a treasury: move the file aside";
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        let valid_length = (!line.is_empty()).then_some(length);
        Ok((Self::Disk { path: path.to_owned(), file, valid_length }, lines))
    }

    /// Appends a line. After a failure, the next call truncates the torn line. There is no fsync:
    /// after a crash, the follower reads the lost blocks from Bitcoin again.
    pub(crate) fn append(&mut self, changes: &BlockChanges) -> io::Result<()> {
        match self {
            #[cfg(test)]
            Self::Memory(lines) => lines.push(changes.clone()),
            Self::Disk { path, file, valid_length } => {
                let mut line = serde_json::to_vec(changes)?;
                line.push(b'\n');
                let mut write = || {
                    match *valid_length {
                        Some(length) => warpline_format::disk::truncate(file, path, length)?,
                        None => *valid_length = Some(file.metadata()?.len()),
                    }
                    file.write_all(&line)
                };
                write().map_err(|error| with_path(path, &error))?;
                *valid_length = None;
            }
        }
        Ok(())
    }

    /// The name for messages.
    pub(crate) fn name(&self) -> PathBuf {
        match self {
            Self::Disk { path, .. } => path.clone(),
            #[cfg(test)]
            Self::Memory(_) => "the history file".into(),
        }
    }
}

/// The block that the last sweep in the history at `path` anchors. Nothing compares the file with Bitcoin, and
/// a running node may append to it.
///
/// # Errors
/// Fails if the file cannot be read, or has a newer version.
pub fn stored_anchor(path: &Path) -> io::Result<Option<Anchor>> {
    check_version(path)?;
    let file = File::open(path).map_err(|error| with_path(path, &error))?;
    let mut anchors: Vec<(u32, Anchor)> = Vec::new();
    for line in BufReader::new(file).split(b'\n') {
        let Some(block) = migrate::history_line(&line?) else { break };
        let BlockChanges { height, sweeps, .. } = block.changes;
        anchors.truncate(anchors.partition_point(|(earlier, _)| *earlier < height));
        for sweep in sweeps {
            if let TreasurySpend::Sweep { settlement, .. } = sweep {
                anchors.push((height, settlement.anchor));
            }
        }
    }
    Ok(anchors.pop().map(|(_, anchor)| anchor))
}

#[cfg(test)]
mod tests {
    use bitcoin::hashes::Hash as _;

    use super::*;

    fn block(height: u32) -> BlockChanges {
        BlockChanges::new(height, BlockHash::all_zeros())
    }

    #[test]
    fn a_failed_write_damages_no_later_line() {
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        let (mut history, _) = HistoryFile::open(&path).unwrap();
        let swap = |history: &mut HistoryFile, other| match history {
            HistoryFile::Disk { file, .. } => std::mem::replace(file, other),
            HistoryFile::Memory(_) => unreachable!(),
        };
        history.append(&block(1)).unwrap();
        let mut writable = swap(&mut history, File::open(&path).unwrap());
        history.append(&block(2)).unwrap_err();
        // A full disk takes a part of the line.
        writable.write_all(b"{\"hei").unwrap();
        swap(&mut history, writable);
        history.append(&block(2)).unwrap();
        history.append(&block(3)).unwrap();
        let (_, lines) = HistoryFile::open(&path).unwrap();
        assert!(lines.into_iter().map(|line| line.changes).eq([1, 2, 3].map(block)));
    }

    #[test]
    fn another_kind_of_file_is_refused() {
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        std::fs::write(&path, "01".repeat(32)).unwrap();
        let error = HistoryFile::open(&path).unwrap_err().to_string();
        assert!(error.contains("no history"), "{error}");
    }
}
