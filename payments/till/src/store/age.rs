//! Rollback detection: notices that the database was replaced by an old copy.
//!
//! An old copy could broadcast a revoked commitment transaction, and the peer could then take the
//! whole channel. So the database holds a counter, its *age*, and a sidecar file mirrors it. If the
//! sidecar is ahead, the database is stale.

use std::{fs, io::Write as _, path::Path};

use redb::{ReadableTable as _, TableDefinition, WriteTransaction};

use super::StoreError;

/// The age has the key 0.
const AGE: TableDefinition<'_, u8, u64> = TableDefinition::new("age");
/// The extension of the file beside the database.
const EXTENSION: &str = "age";

/// Increments the age of the database at `path`. Returns the new age, or `None` if the sidecar is
/// ahead.
pub(super) fn increment(
    transaction: &WriteTransaction,
    path: &Path,
) -> Result<Option<u64>, StoreError> {
    let mut table = transaction.open_table(AGE)?;
    let age = table.get(0)?.map_or(0, |age| age.value());
    if read_sidecar(path).is_some_and(|recorded| recorded > age) {
        return Ok(None);
    }
    table.insert(0, age + 1)?;
    Ok(Some(age + 1))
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
