//! Saves the blocks that a reorganisation removes from a sidechain.
//!
//! A transaction of the sidechain's bitcoin multisig commits to (anchors) a block, and makes it final once the
//! transaction confirms. If the sequencer replaces that block while the transaction is in Bitcoin's mempool, all nodes
//! later need the block back. So each removed block is saved as `left/HASH.rlp` in the data directory.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::PathBuf,
    sync::Arc,
};

use alloy_primitives::B256;
use warpline_format::disk::sync_folder;
use warpline_primitives::RecoveredBlock;
use warpline_replay::decode_block;
use warpline_storage::StorageError;

use super::{Chain, ImportError, IncomingBlock, Snapshot, encode_block};
use crate::event::EventBlock;

impl Chain {
    /// `None` for a chain without a peg, and for a database in memory.
    fn reorged_directory(&self) -> Option<PathBuf> {
        self.peg()?;
        Some(self.database().path().parent()?.join("left"))
    }

    /// Writes and fsyncs the blocks.
    pub(super) fn save_reorged(&self, blocks: &[Arc<EventBlock>]) -> Result<(), StorageError> {
        let directory = self.reorged_directory().filter(|_| !blocks.is_empty());
        let Some(directory) = directory else { return Ok(()) };
        let write = || {
            fs::create_dir_all(&directory)?;
            for EventBlock { block, .. } in blocks.iter().map(Arc::as_ref) {
                let mut file = File::create(directory.join(file_name(block.hash)))?;
                file.write_all(&encode_block(block))?;
                file.sync_all()?;
            }
            sync_folder(&directory)?;
            sync_folder(&directory.join(".."))
        };
        write().map_err(|source| StorageError::Io { path: directory, source })
    }

    fn read_reorged(&self, hash: B256) -> Result<Option<RecoveredBlock>, StorageError> {
        let path = self.reorged_directory().map(|directory| directory.join(file_name(hash)));
        let Some(path) = path.filter(|path| path.exists()) else { return Ok(None) };
        let read = fs::read(&path).and_then(|rlp| {
            let block = decode_block(&rlp, self.config.rules_at_genesis()).ok();
            let block = block.filter(|block| block.hash == hash);
            block.ok_or_else(|| io::Error::other("the block is damaged"))
        });
        read.map(Some).map_err(|source| StorageError::Io { path, source })
    }

    /// Makes a removed block the head again. Does nothing if the node has not kept its branch.
    pub(crate) fn restore_reorged(&mut self, mut hash: B256) -> Result<(), ImportError> {
        let mut branch = Vec::new();
        let ancestor = loop {
            if let Some(number) = self.view.number(hash)? {
                break self.view.header(number)?;
            }
            let Some(block) = self.read_reorged(hash)? else { return Ok(()) };
            hash = block.header.parent_hash;
            branch.push(block);
        };
        let Some(ancestor) = ancestor.filter(|_| !branch.is_empty()) else { return Ok(()) };
        self.check_revert_to(ancestor.header.number)?;
        // An ordinary reorg has a maximum depth, which this branch may exceed. So the chain reverts to the ancestor,
        // and imports the blocks again.
        self.restore(&Snapshot::without_edits(&ancestor))?;
        // The node has checked these blocks against Bitcoin before. If quorum certificates finalize this chain, it
        // skips that check, because a final block may refer to a bitcoin block that has become stale.
        self.set_restoring(self.reader().view().certified().is_some());
        let import = |block| self.import(IncomingBlock { block, encoded_len: None }).map(drop);
        let imported = branch.into_iter().rev().try_for_each(import);
        self.set_restoring(false);
        imported
    }
}

fn file_name(hash: B256) -> String {
    format!("{hash}.rlp")
}
