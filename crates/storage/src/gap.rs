//! The blocks that a database lacks because it has started from a snapshot.
//!
//! ```text
//! block 0   (gap)   blocks of the snapshot   later blocks
//! ```
//!
//! Each read of the gap fails. `None` or an empty list would claim that the chain has no such data.

use std::ops::RangeInclusive;

use redb::ReadableTable;

use crate::{StorageError, View, write::loaded};

/// Key of the last block of the gap in the table `meta`.
pub(crate) const LAST_MISSING: &str = "last_missing";

/// A read needs a block from before the snapshot at which the database has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "block {number} is not available: this node has started from a snapshot, and lacks the blocks 1 to \
     {last}. Use a node with the whole chain"
)]
#[non_exhaustive]
pub struct MissingBlock {
    /// The number of the requested block.
    pub number: u64,
    /// The number of the last block that the database lacks.
    pub last: u64,
}

impl StorageError {
    /// The cause, if the database lacks a block because it has started from a snapshot.
    pub fn missing_block(&self) -> Option<&MissingBlock> {
        match self {
            Self::Forked(error) => error.downcast_ref(),
            _ => None,
        }
    }
}

impl View {
    /// The number of the first block from which the database has all later ones. Before it, a database that
    /// has started from a snapshot has only block 0.
    pub fn complete_from(&self) -> u64 {
        self.last_missing.map_or_else(|| self.first_block(), |last| last + 1)
    }

    /// Whether block `number` is before the snapshot from which the database has started.
    pub fn lacks(&self, number: u64) -> bool {
        self.last_missing.is_some_and(|last| (1..=last).contains(&number))
    }

    /// Checks that the database [lacks](Self::lacks) no block of `range`.
    ///
    /// # Errors
    /// An error with a [`missing_block`](StorageError::missing_block).
    pub fn require_blocks(&self, range: RangeInclusive<u64>) -> Result<(), StorageError> {
        let number = 1.max(*range.start());
        match self.last_missing.filter(|last| number <= *last && range.contains(&number)) {
            Some(last) => Err(StorageError::Forked(Box::new(MissingBlock { number, last }))),
            None => Ok(()),
        }
    }
}

pub(crate) fn last_missing(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
) -> Result<Option<u64>, StorageError> {
    Ok(loaded::entry(meta, LAST_MISSING)?.map(u64::from_be_bytes))
}
