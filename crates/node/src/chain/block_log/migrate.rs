//! Reads the files that releases up to 0.3.0 keep in place of a [block log](super).
//!
//! ```text
//! consensus/NUMBER-HASH.block   a record with a valid block
//! consensus/finality            a record with the hashes of the safe and the final block
//! left/HASH.rlp                 a block that a sidechain has removed
//! blocks-N.log                  the write-ahead log of a sequencer or follower
//! ```

pub(in crate::chain) mod write_ahead;

use std::{fs, io, path::Path};

use alloy_eips::BlockNumHash;
use alloy_primitives::B256;
use alloy_rlp::RlpDecodable;
use warpline_primitives::RecoveredBlock;
use warpline_storage::StorageError;

use super::{BlockLog, Choice, ChoiceStatus, io_error, records};
use crate::chain::{Arrival, ChainView, log};

#[derive(RlpDecodable)]
struct FinalHashes {
    safe: B256,
    finalized: B256,
}

impl BlockLog {
    /// Moves the readable files of an older release into the log. The others stay.
    pub(in crate::chain) fn migrate(&mut self, view: &ChainView) -> Result<(), StorageError> {
        let (finality, mut moved) = (self.folder.join("finality"), Vec::new());
        let finals = skip_unreadable(log::read_record(&finality))?;
        for path in records::paths(&self.folder).map_err(io_error(&self.folder))? {
            if let Some(block) = skip_unreadable(read_block(&path))? {
                self.add(&block)?;
                moved.push(path);
            }
        }
        if let Some(FinalHashes { safe, finalized }) = finals {
            let id = |hash| {
                let number = view.number(hash)?.or(self.blocks.get(&hash).map(|it| it.number));
                Ok::<_, StorageError>(BlockNumHash::new(number.unwrap_or(0), hash))
            };
            let finals = [id(safe)?, id(finalized)?];
            // A power failure can have lost the newest blocks of the chain, which the replay then restores.
            if self.choice.is_none() {
                self.choose(Choice { head: finals[1], finals, status: ChoiceStatus::Appended })?;
            }
            moved.push(finality);
        }
        self.sync()?;
        moved.iter().try_for_each(|path| fs::remove_file(path).map_err(io_error(path)))
    }
}

/// `None` unless the file has the block that its name says.
fn read_block(path: &Path) -> Result<Option<RecoveredBlock>, StorageError> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let Some((stem, ending)) = name.split_once('.') else { return Ok(None) };
    let Ok(hash) = stem.rsplit('-').next().unwrap_or(stem).parse::<B256>() else { return Ok(None) };
    Ok(match ending {
        "block" => write_ahead::read_block(path)?
            .filter(|it| stem == format!("{}-{}", it.number(), it.hash)),
        "rlp" if stem == hash.to_string() => {
            let block = Arrival::decode(&fs::read(path).map_err(io_error(path))?).ok();
            let block = block.map(|it| it.incoming.block).filter(|it| it.hash == hash);
            Some(block.ok_or_else(|| io_error(path)(io::Error::other("the block is damaged")))?)
        }
        _ => None,
    })
}

/// Treats an unreadable file like a missing one. An unknown format is an error.
fn skip_unreadable<T>(read: Result<Option<T>, StorageError>) -> Result<Option<T>, StorageError> {
    match read {
        Err(StorageError::Io { path, source }) => {
            tracing::warn!(file = %path.display(), error = %source, "the file is unreadable, and is left out");
            Ok(None)
        }
        read => read,
    }
}
