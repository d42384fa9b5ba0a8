//! The migration to version 10 for members that only later releases write. Each gets the value that its absence meant.

use redb::{Key, WriteTransaction};
use serde_json::{Value, json};

use super::rows::{self, Table};
use crate::store::StoreError;

/// The contract and the merchant's account, the block number and the log index.
type MovementKey = (([u8; 20], [u8; 20]), u64, u64);

const ACCOUNTS: Table<(u64, u128)> = Table::new("accounts");
const DEPOSITS: Table<[u8; 36]> = Table::new("deposits");
const MOVEMENTS: Table<MovementKey> = Table::new("movements of issued money");
const WEBHOOKS: Table<&str> = Table::new("webhooks");

pub(super) fn fill(transaction: &WriteTransaction) -> Result<(), StoreError> {
    rows::edit(transaction, DEPOSITS, |deposit| {
        let has_heir = deposit.remove("has_heir")?;
        deposit.insert("has_replacement".to_owned(), has_heir);
        Some(())
    })?;
    add(transaction, DEPOSITS, &json!({ "inputs": [], "seen_at": 0, "has_replacement": false }))?;
    add(transaction, ACCOUNTS, &json!({ "since": 0, "nonce": 0 }))?;
    add(transaction, MOVEMENTS, &json!({ "is_sale": false, "is_expense": false }))?;
    add(transaction, WEBHOOKS, &json!({ "is_removed": false, "reads_invoices": false }))
}

/// Gives each row the `members` that it lacks.
fn add<K: Key + 'static>(
    transaction: &WriteTransaction,
    table: Table<K>,
    members: &Value,
) -> Result<(), StoreError> {
    rows::edit(transaction, table, |row| {
        let known = row.len();
        for (name, value) in members.as_object()? {
            row.entry(name).or_insert_with(|| value.clone());
        }
        (row.len() > known).then_some(())
    })
}
