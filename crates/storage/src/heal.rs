//! Replaces a damaged database by an empty one, and reads the blocks that its segment files still have.
//!
//! Segment files can be read without the LSM tree.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use alloy_primitives::B256;
use warpline_primitives::RecoveredBlock;

use crate::{
    BlockReader, Database, DatabaseOptions, Durability, GenesisBlock, StorageError, directory,
    packed::PackedBlock,
    store::{BlockId, salvage},
    tables::FOLDER_NAME,
};

/// The result of inspecting a corrupt database.
#[derive(Debug)]
pub struct Damage {
    /// The first damage that the check has found.
    pub cause: StorageError,
    /// The last block that clients may have seen; 0 if no file shows one.
    pub last_block: u64,
}

impl Database {
    /// Opens the database in `directory` after a check of all files, or describes its damage.
    pub fn open_or_assess(
        directory: &Path,
        options: DatabaseOptions,
    ) -> Result<Result<Self, Damage>, StorageError> {
        directory::repair_version_file(directory)?;
        let folder = directory.join(FOLDER_NAME);
        let cause =
            match Self::open(directory, DatabaseOptions { check_integrity: true, ..options }) {
                Err(error) if error.is_damage() && folder.exists() => error,
                opened => return opened.map(Ok),
            };
        let last_block = salvage::last_block(&folder, PackedBlock::parse).unwrap_or(0);
        Ok(Err(Damage { cause, last_block }))
    }

    /// Moves the corrupt tables to another folder, and creates new ones with only the genesis
    /// block.
    pub fn restart(
        directory: &Path,
        damage: &Damage,
        genesis: &GenesisBlock,
        options: DatabaseOptions,
    ) -> Result<Self, StorageError> {
        tracing::error!(error = %damage.cause, "the database starts again, and gets its blocks from other nodes");
        directory::replace(directory, options.cache_bytes, |store| {
            let database = Self::without_file(Arc::clone(store));
            database.put_genesis(genesis)?;
            let mut writer = database.writer()?;
            writer.set_lost_until(Some(damage.last_block).filter(|last| *last > 0))?;
            writer.commit(Durability::Durable)
        })?;
        Self::open(directory, DatabaseOptions { check_integrity: false, ..options })
    }

    /// The newest intact block up to number `last` in the segment files in `folder`.
    pub fn salvage_id(folder: &Path, last: u64) -> Option<(u64, B256)> {
        let mut blocks = salvage::blocks_backwards(folder, PackedBlock::parse);
        blocks.find_map(|(BlockId { number, hash }, _)| (number <= last).then_some((number, hash)))
    }

    /// The blocks from `first` on that the segment files in `folder` have intact, up to the first gap. The folder is
    /// that of the tables, and stays unchanged.
    pub fn salvage(folder: &Path, first: u64) -> impl Iterator<Item = RecoveredBlock> + use<> {
        let blocks = salvage::blocks_backwards(folder, PackedBlock::parse)
            .map(|(block, record)| (block.number, record));
        let mut newest = BTreeMap::from_iter(blocks.take_while(|(number, _)| *number >= first));
        (first..).map_while(move |number| {
            BlockReader::new(newest.remove(&number)?).and_then(|it| it.truncated(usize::MAX)).ok()
        })
    }
}
