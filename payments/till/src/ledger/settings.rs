//! A key-value table for the shop's counters and settings.

use redb::{ReadTransaction, TableDefinition, WriteTransaction};

use crate::store::{self, StoreError};

const SETTINGS_NAME: &str = "settings";
const SETTINGS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new(SETTINGS_NAME);
pub(crate) const HEIGHT: &str = "height of the newest bitcoin block";
pub(crate) const NEXT_ADDRESS: &str = "next address";
pub(crate) const NEXT_ACCOUNT: &str = "next account";

/// Reserves the next BIP 32 index. It commits with the caller's transaction, so no address is
/// handed out twice.
pub(crate) fn next_address(transaction: &WriteTransaction) -> Result<u32, StoreError> {
    let index: u32 = get(transaction, NEXT_ADDRESS)?.unwrap_or_default();
    set(transaction, NEXT_ADDRESS, &(index + 1))?;
    Ok(index)
}

/// The bitcoin tip height.
pub(crate) fn height_in(transaction: &WriteTransaction) -> Result<u32, StoreError> {
    Ok(get(transaction, HEIGHT)?.unwrap_or_default())
}

pub(crate) fn get<T: serde::de::DeserializeOwned>(
    transaction: &WriteTransaction,
    key: &'static str,
) -> Result<Option<T>, StoreError> {
    store::get(&transaction.open_table(SETTINGS)?, SETTINGS_NAME, key)
}

/// The same as [`get`] for readers.
pub(crate) fn read<T: serde::de::DeserializeOwned>(
    read: &ReadTransaction,
    key: &'static str,
) -> Result<Option<T>, StoreError> {
    store::get(&read.open_table(SETTINGS)?, SETTINGS_NAME, key)
}

pub(crate) fn set(
    transaction: &WriteTransaction,
    key: &'static str,
    value: &impl serde::Serialize,
) -> Result<(), StoreError> {
    store::put(&mut transaction.open_table(SETTINGS)?, SETTINGS_NAME, key, value)
}
