//! Reads and rewrites the rows of a table for a step.
//!
//! A table that the database lacks stays absent. A damaged row stays as it is, and must not stop the start, because the
//! Lightning node has to watch its channels. The ledger reports that row when it reads it.

use redb::{Key, ReadableTable as _, TableDefinition, TableHandle as _, WriteTransaction};
use serde_json::{Map, Value};

use crate::store::StoreError;

pub(super) type Table<K> = TableDefinition<'static, K, &'static [u8]>;
pub(super) type Row = Map<String, Value>;

pub(super) fn has_table(transaction: &WriteTransaction, name: &str) -> Result<bool, StoreError> {
    Ok(transaction.list_tables()?.any(|table| table.name() == name))
}

/// Replaces each entry for which `convert` returns other bytes.
pub(super) fn replace<K: Key + 'static>(
    transaction: &WriteTransaction,
    table: Table<K>,
    mut convert: impl FnMut(&[u8]) -> Option<Vec<u8>>,
) -> Result<(), StoreError> {
    if !has_table(transaction, table.name())? {
        return Ok(());
    }
    let mut table = transaction.open_table(table)?;
    let mut changed = Vec::new();
    for entry in table.iter()? {
        let (key, old) = entry?;
        if let Some(new) = convert(old.value()) {
            changed.push((K::as_bytes(&key.value()).as_ref().to_vec(), new));
        }
    }
    for (key, new) in changed {
        table.insert(K::from_bytes(&key), new.as_slice())?;
    }
    Ok(())
}

/// Lets `change` edit each row of JSON. If it returns `None`, the row stays as it was.
pub(super) fn edit<K: Key + 'static>(
    transaction: &WriteTransaction,
    table: Table<K>,
    mut change: impl FnMut(&mut Row) -> Option<()>,
) -> Result<(), StoreError> {
    replace(transaction, table, |old| {
        let mut row = serde_json::from_slice(old).ok()?;
        change(&mut row)?;
        serde_json::to_vec(&row).ok().filter(|new| new != old)
    })
}

/// Shows each row of JSON to `visit`.
pub(super) fn each<K: Key + 'static>(
    transaction: &WriteTransaction,
    table: Table<K>,
    mut visit: impl FnMut(K::SelfType<'_>, &Value) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    if !has_table(transaction, table.name())? {
        return Ok(());
    }
    for entry in transaction.open_table(table)?.iter()? {
        let (key, row) = entry?;
        if let Ok(row) = serde_json::from_slice(row.value()) {
            visit(key.value(), &row)?;
        }
    }
    Ok(())
}
