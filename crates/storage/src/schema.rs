//! The version of the tables, and the migrations from older versions.
//!
//! To change a table or an encoding, raise [`SCHEMA_VERSION`] and [`WITHOUT_PEG`] to the same version,
//! and add the steps to [`STEPS`]. A step names its own tables and decodes its own values, because
//! the rest of the crate knows only the current schema.

use std::{io, path::Path};

use redb::{ReadableDatabase as _, ReadableTable as _, TableDefinition, WriteTransaction};
use warpline_format::Step;

use crate::{
    StorageError,
    tables::{META, SCHEMA_VERSION},
};

/// Key of the version in the table `meta`.
pub(crate) const SCHEMA: &str = "schema";

/// The schema of a database without the record of a peg. Schema 3 only adds this record, so release
/// 420feae can still open the databases of other chains.
pub(crate) const WITHOUT_PEG: u32 = 2;

/// The schema of a database with the record of a peg.
pub(crate) const WITH_PEG: u32 = 3;

/// The schema of a database that has started from a snapshot. Older programs would answer that the blocks
/// before the snapshot do not exist.
pub(crate) const FROM_SNAPSHOT: u32 = 4;

/// The first step leads from schema 1 to schema 2.
const STEPS: [Step<StorageError>; WITHOUT_PEG as usize - 1] = [group_blocks];

#[derive(Debug, thiserror::Error)]
#[error(
    "cannot migrate from schema {found} to {WITHOUT_PEG} ({cause}). No data is lost: check the \
     disk and its free space, and run the command again"
)]
struct Interrupted {
    found: u32,
    cause: StorageError,
}

/// Returns the schema of a database, or [`StorageError::Schema`] if this program does not know it.
pub(crate) fn check(redb: &redb::Database) -> Result<u32, StorageError> {
    let meta = redb.begin_read()?.open_table(META)?;
    let Some(stored) = meta.get(SCHEMA)? else { return Ok(1) };
    let found = stored.value().try_into().map(u32::from_be_bytes).map_err(|_| {
        StorageError::damaged("meta", SCHEMA.as_bytes(), alloy_rlp::Error::UnexpectedLength)
    })?;
    let is_known = (1..=SCHEMA_VERSION).contains(&found);
    if is_known { Ok(found) } else { Err(StorageError::Schema { found }) }
}

/// Brings the database at `path` to the current schema.
pub(crate) fn migrate(redb: &redb::Database, path: &Path) -> Result<(), StorageError> {
    let found = check(redb)?;
    if found < WITHOUT_PEG {
        tracing::info!(from = found, to = WITHOUT_PEG, "migrating the schema of the database");
    }
    let migrated = warpline_format::migrate(redb, found, &STEPS, |transaction, version| {
        transaction.open_table(META)?.insert(SCHEMA, &version.to_be_bytes()[..])?;
        Ok(())
    });
    migrated.map_err(|cause| {
        if cause.is_damage() {
            return cause;
        }
        let source = io::Error::other(Interrupted { found, cause });
        StorageError::Io { path: path.to_owned(), source }
    })
}

/// Schema 1 stores a trie for each block. Schema 2 stores one for each group of blocks, so each
/// block with a history becomes a group.
///
/// Schema 1 also stores trie nodes with few leaves. They stay, because their history builds on them.
fn group_blocks(transaction: &WriteTransaction) -> Result<(), StorageError> {
    let changes = transaction.open_table(TableDefinition::<u64, &[u8]>::new("changes"))?;
    let mut tries = transaction.open_table(TableDefinition::<u64, u64>::new("tries"))?;
    let (Some((first, _)), Some((last, _))) = (changes.first()?, changes.last()?) else {
        return Ok(());
    };
    let ungrouped = tries.last()?.map_or(first.value(), |(last, _)| last.value() + 1);
    for block in ungrouped..=last.value() {
        tries.insert(block, block)?;
    }
    Ok(())
}
