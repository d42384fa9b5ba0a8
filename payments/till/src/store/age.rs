//! Rollback detection: notices that the database was replaced by an old copy.
//!
//! An old copy could broadcast a revoked commitment transaction, and the peer could then take the
//! whole channel. So the database holds a counter, its *age*, and a sidecar file mirrors it. If the
//! sidecar is ahead, the database is stale.

use std::{fs, io::Write as _, path::Path};

use redb::{ReadableTable as _, TableDefinition, TableError, WriteTransaction};

use super::StoreError;

/// The age has the key 0.
const AGE: TableDefinition<'_, u8, u64> = TableDefinition::new("age");
const AGE_OF_VERSION_1: TableDefinition<'_, (), u64> = TableDefinition::new("age");
/// The extension of the file beside the database.
const EXTENSION: &str = "age";

/// Increments the age of the database at `path`. Returns the new age, or `None` if the sidecar is
/// ahead.
pub(super) fn increment(
    transaction: &WriteTransaction,
    path: &Path,
) -> Result<Option<u64>, StoreError> {
    // This check runs before the migrations, so the table can still have the type of version 1.
    change_type(transaction)?;
    let mut table = transaction.open_table(AGE)?;
    let age = table.get(0)?.map_or(0, |age| age.value());
    if read_sidecar(path).is_some_and(|recorded| recorded > age) {
        return Ok(None);
    }
    table.insert(0, age + 1)?;
    Ok(Some(age + 1))
}

/// Changes the table's key type from `()` in format version 1 to `u8`.
///
/// This locks out the old release 420feae. It checks no format version, but it opens this table
/// first, and fails on the type mismatch.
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

/// The age in the sidecar of the database at `path`; `None` if it is missing or unreadable.
pub(super) fn read_sidecar(path: &Path) -> Option<u64> {
    fs::read_to_string(path.with_extension(EXTENSION)).ok()?.trim().parse().ok()
}

/// Writes the sidecar. The database must have committed `age` first.
pub(super) fn write_sidecar(path: &Path, age: u64) {
    let file = path.with_extension(EXTENSION);
    let written = warpline_format::disk::replace(&file, |new| write!(new, "{age}"));
    if let Err(error) = written {
        tracing::warn!(%error, path = %file.display(), "old copies of the database will not be noticed");
    }
}
