//! The migration to version 5, which pins each API key to the generation (API version) of the
//! release that made it. The [migration to version 9](super::one_api) reads the result.
//!
//! Release 420feae has generation 1. A "later" program is one with generation 2.
//!
//! The step has its own names for tables and events, because it reads what earlier programs wrote.

use redb::{ReadableTable as _, TableDefinition, TableHandle as _, WriteTransaction};
use serde_json::{Map, Value};

use crate::store::{StoreError, decode, put};

const KEYS: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new("keys");
const LOG: TableDefinition<'_, u64, ([u8; 32], &[u8])> = TableDefinition::new("audit log");
/// A later program creates this table before it serves a request or makes a key. The format version
/// is no such evidence, because a backup or an interrupted migration raises it too.
const LATER_TABLE: &str = "transfer options";
/// Release 420feae writes none of these events.
const LATER_EVENTS: [&str; 4] =
    ["key revoked", "backup restored", "user invited", "password set by invitation"];
/// The label of the key that the `till` commands use. They read it from `api.json`.
const COMMANDS: &str = "till commands";

/// Sets each key's generation. A key that a program of either generation may have made gets none.
pub(super) fn mark(transaction: &WriteTransaction) -> Result<(), StoreError> {
    let is_mixed = transaction.list_tables()?.any(|table| table.name() == LATER_TABLE);
    let early = if is_mixed { early_keys(transaction)? } else { Vec::new() };
    let mut keys = transaction.open_table(KEYS)?;
    let mut marked = Vec::new();
    for entry in keys.iter()? {
        let (hash, key) = entry?;
        // A damaged key grants no access. It must not stop the start, because the Lightning node
        // has to watch its channels.
        let Ok(mut key) = decode::<Map<String, Value>>(key.value(), "keys") else { continue };
        if !early.iter().any(|it| it.as_object() == Some(&key)) {
            key.insert("generation".to_owned(), if is_mixed { 2 } else { 1 }.into());
            marked.push((hash.value(), key));
        }
    }
    marked.iter().try_for_each(|(hash, key)| put(&mut keys, "keys", hash, key))
}

/// The keys that were made before the audit log shows the first trace of a later program.
fn early_keys(transaction: &WriteTransaction) -> Result<Vec<Value>, StoreError> {
    let mut early = Vec::new();
    for entry in transaction.open_table(LOG)?.iter()? {
        let Ok(entry) = decode::<Value>(entry?.1.value().1, "audit log") else { continue };
        let key = &entry["newKey"];
        let is_made = key.is_object() && key["label"] != COMMANDS;
        // In 420feae, `till key` needs `till serve`, which makes the first key itself. So a first
        // key made by a command shows a later program.
        let is_before_serving = is_made && early.is_empty() && entry["key"] == COMMANDS;
        let is_later = LATER_EVENTS.iter().any(|event| entry["event"] == *event);
        if is_before_serving || is_later || key.get("btcpay").is_some() {
            break;
        }
        early.extend(is_made.then(|| key.clone()));
    }
    Ok(early)
}

#[cfg(test)]
mod tests {
    use redb::ReadableDatabase as _;
    use serde_json::json;

    use super::*;
    use crate::store::{migrate, verified::DamageSignal};

    fn made(label: &str, by: Option<&str>) -> Value {
        json!({ "event": "key made", "key": by, "newKey": { "label": label } })
    }

    /// Migrates a shop with the keys of this `log`, and returns their generations.
    fn migrated(version: u32, is_mixed: bool, log: &[Value]) -> Value {
        let (_folder, path) = migrate::old_database(version, |transaction| {
            if is_mixed {
                transaction.open_table(TableDefinition::<u128, &[u8]>::new(LATER_TABLE)).unwrap();
            }
            for (number, entry) in (1_u8..).zip(log) {
                let (mut log, line) = (transaction.open_table(LOG).unwrap(), entry.to_string());
                log.insert(u64::from(number), ([0; 32], line.as_bytes())).unwrap();
                if let Some(key) = entry.get("newKey") {
                    put(&mut transaction.open_table(KEYS).unwrap(), "keys", [number; 32], key)
                        .unwrap();
                }
            }
        });
        let database = migrate::open(&path, &migrate::STEPS[..4], &DamageSignal::default());
        let table = database.as_ref().unwrap().begin_read().unwrap().open_table(KEYS).unwrap();
        let keys = table.iter().unwrap().map(|it| decode::<Value>(it.unwrap().1.value(), "keys"));
        keys.map(|key| key.unwrap()["generation"].take()).collect()
    }

    #[test]
    fn a_key_stays_old_wherever_an_earlier_migration_has_stopped() {
        for version in 1..=4 {
            assert_eq!(migrated(version, false, &[made("web", None)]), json!([1]), "{version}");
        }
    }

    #[test]
    fn a_key_in_a_later_shop_is_new_only_if_the_log_shows_it() {
        let (first, web) = (|| made("first key", None), || made("web", Some(COMMANDS)));
        let user = || json!({ "event": "password set by invitation" });
        let plugin = json!({ "newKey": { "label": "plugin", "btcpay": ["name"] } });
        for (log, expected) in [
            (vec![first(), web()], json!([null, null])),
            (vec![first(), user(), web()], json!([null, 2])),
            (vec![first(), web(), user(), web()], json!([null, null, null])),
            (vec![first(), plugin, web()], json!([null, 2, 2])),
            (vec![made(COMMANDS, None), web()], json!([2, 2])),
        ] {
            for version in 2..=4 {
                assert_eq!(migrated(version, true, &log), expected, "{version}: {log:?}");
            }
        }
    }
}
