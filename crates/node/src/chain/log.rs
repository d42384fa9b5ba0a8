//! Files of checksummed, versioned records, such as the certificates.
//!
//! ```text
//! record   a frame with the payload
//! payload  RLP of the content ++ RLP of the version (absent: 1)
//! ```
//!
//! A frame adds a length and a checksum. Later versions may change only the content, so every release can tell a newer
//! record from a damaged one. The version comes last, because the old release at commit 420feae knows no versions and
//! ignores trailing bytes.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use alloy_consensus::{Block, BlockBody};
use alloy_rlp::{Decodable, Encodable};
use warpline_format::{Newer, frame};
use warpline_primitives::{RecoveredBlock, Transaction};
use warpline_storage::StorageError;

/// The version of a record's content.
const VERSION: u32 = 1;

/// Why an intact record cannot be read. Going on without it would lose blocks that clients have seen.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnknownRecord {
    #[error(transparent)]
    Newer(#[from] Newer),
    #[error(
        "{} has an intact record that does not fit format version {VERSION}: start and stop the \
         warpline that wrote it. The file is unchanged",
        .0.display()
    )]
    Layout(PathBuf),
}

impl UnknownRecord {
    pub(super) fn in_file(self, path: &Path) -> StorageError {
        StorageError::UnknownFormat { path: path.to_owned(), source: Box::new(self) }
    }
}

/// Frames `content` as a record.
pub(super) fn encode_record(content: &impl Encodable) -> Vec<u8> {
    let mut payload = alloy_rlp::encode(content);
    VERSION.encode(&mut payload);
    frame::plain(&payload)
}

/// The payload of the first record, and the bytes after it. `None` if it is damaged or incomplete.
pub(super) fn unframe(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    frame::split_plain(bytes).or_else(|| frame::legacy::split_record(bytes))
}

fn version(mut payload: &[u8]) -> Option<u32> {
    let content = alloy_rlp::Header::decode(&mut payload).ok()?;
    match payload.get(content.payload_length..)? {
        [] => Some(1),
        mut version => u32::decode(&mut version).ok(),
    }
}

pub(super) fn content<T: Decodable>(name: &Path, payload: &[u8]) -> Result<T, UnknownRecord> {
    let layout = || UnknownRecord::Layout(name.to_owned());
    Newer::check(name, version(payload).ok_or_else(layout)?, VERSION)?;
    T::decode(&mut &*payload).map_err(|_| layout())
}

/// Reads a file with one record. Returns `None` if the file is missing or damaged.
///
/// Fails if the record has a newer or unknown format.
pub(super) fn read_record<T: Decodable>(path: &Path) -> Result<Option<T>, StorageError> {
    let failed = |source| StorageError::Io { path: path.to_owned(), source };
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(failed)?,
    };
    let Some((payload, _)) = unframe(&bytes) else {
        tracing::error!(file = %path.display(), "the file is damaged, and is left out");
        return Ok(None);
    };
    let unknown = |error: UnknownRecord| error.in_file(path);
    content(path, payload).map(Some).map_err(unknown)
}

/// Encodes a block as RLP.
pub fn encode_block(block: &RecoveredBlock) -> Vec<u8> {
    alloy_rlp::encode(plain_block(block))
}

/// Returns a block in the form that Ethereum encodes.
pub(super) fn plain_block(block: &RecoveredBlock) -> Block<&Transaction> {
    let RecoveredBlock { header, transactions, ommers, withdrawals, .. } = block;
    let transactions = transactions.iter().map(|tx| tx.inner()).collect();
    let (ommers, withdrawals) = (ommers.clone(), withdrawals.clone());
    BlockBody { transactions, ommers, withdrawals }.into_block(header.clone())
}
