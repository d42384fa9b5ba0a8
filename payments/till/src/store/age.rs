//! Notices that a database was replaced by an old copy.
//!
//! An old copy does not know the newest state of the Lightning channels. The other side of a
//! channel could then take all its money. So a small file beside the database counts with it. If
//! the file is ahead, the database is old.

use std::{fs, path::Path};

use redb::{ReadableTable as _, TableDefinition, TableError, WriteTransaction};

use super::StoreError;

/// The age has the key 0.
const AGE: TableDefinition<'_, u8, u64> = TableDefinition::new("age");
const AGE_OF_VERSION_1: TableDefinition<'_, (), u64> = TableDefinition::new("age");
/// The extension of the file beside the database.
const EXTENSION: &str = "age";

/// Counts one step in the database at `path`. Returns the new age, or `None` if the database is
/// older than it once was.
pub(super) fn grow(transaction: &WriteTransaction, path: &Path) -> Result<Option<u64>, StoreError> {
    // An old copy must be recognised before its migration.
    change_type(transaction)?;
    let mut table = transaction.open_table(AGE)?;
    let age = table.get(0)?.map_or(0, |age| age.value());
    if noted(path).is_some_and(|noted| noted > age) {
        return Ok(None);
    }
    table.insert(0, age + 1)?;
    Ok(Some(age + 1))
}

/// Gives the table of version 1 its present type. Release 420feae reads no version, but it opens this
/// table first, and refuses another type.
pub(super) fn change_type(transaction: &WriteTransaction) -> Result<(), StoreError> {
    match transaction.open_table(AGE) {
        Err(TableError::TableTypeMismatch { .. }) => {}
        table => return Ok(table.map(drop)?),
    }
    let age = transaction.open_table(AGE_OF_VERSION_1)?.get(())?.map_or(0, |age| age.value());
    transaction.delete_table(AGE_OF_VERSION_1)?;
    transaction.open_table(AGE)?.insert(0, age)?;
    Ok(())
}

/// The age that the database at `path` has reached once.
pub(super) fn noted(path: &Path) -> Option<u64> {
    fs::read_to_string(path.with_extension(EXTENSION)).ok()?.trim().parse().ok()
}

/// Writes the age of the database at `path`, when it is on the disk.
pub(super) fn note(path: &Path, age: u64) {
    let (file, new) = (path.with_extension(EXTENSION), path.with_extension("age.new"));
    let written = fs::write(&new, age.to_string()).and_then(|()| fs::rename(&new, &file));
    if let Err(error) = written {
        tracing::warn!(%error, path = %file.display(), "old copies of the database will not be noticed");
    }
}
