//! The migration to version 9, in which a request has the same meaning for all API keys.
//!
//! Versions 5 to 8 store a `generation` with each key. The step turns it into the doubts that the owner must end:
//!
//! | Generation | Difference | Result |
//! |---|---|---|
//! | 1, or none | An amount without a currency can mean BTC, and unknown members were ignored. | The key is disabled. |
//! | 2 | A payout without `approved` left at once. Its sender would take a waiting one for paid. | The key cannot pay. |
//! | 2, 3 | A total with too many decimals was refused, so no working request changes. | The key goes on. |
//!
//! The step has its own names for tables and members, because it reads what earlier programs wrote.

use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use serde_json::{Value, json};

use crate::store::{StoreError, decode, get, put};

const KEYS: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new("keys");
/// A new key took its generation from the revoked keys in this table.
const FORMER_KEYS: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new("former keys");
const LOG: TableDefinition<'_, u64, ([u8; 32], &[u8])> = TableDefinition::new("audit log");
const SETTINGS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("settings");
/// The label of the key in `api.json`. Each start replaces that key, so the keys that it makes must outlive it.
const COMMANDS: &str = "till commands";

pub(super) fn migrate(transaction: &WriteTransaction) -> Result<(), StoreError> {
    let creations = creations(transaction)?;
    let mut table = transaction.open_table(KEYS)?;
    let mut keys = Vec::new();
    for entry in table.iter()? {
        let (hash, key) = entry?;
        // A damaged key grants no access. It must not stop the start, because the Lightning node
        // has to watch its channels.
        if let Ok(key @ Value::Object(_)) = decode(key.value(), "keys") {
            keys.push((hash.value(), key));
        }
    }
    for (hash, old) in &keys {
        let others = keys.iter().filter(|(other, _)| other != hash);
        let makers = others.filter(|(_, other)| may_have_made(other, old, &creations));
        let makers = makers.map(|(maker, _)| alloy_primitives::hex::encode(&maker[..8]));
        let mut key = old.as_object().cloned().unwrap_or_default();
        key.remove("generation");
        key.insert("made_by".to_owned(), makers.collect());
        key.insert("doubts".to_owned(), doubt(old).into_iter().collect());
        put(&mut table, "keys", hash, &key)?;
    }
    transaction.delete_table(FORMER_KEYS)?;
    end_first_invitation(transaction)
}

fn doubt(key: &Value) -> Option<&'static str> {
    match key["generation"].as_u64() {
        _ if key["is_own"] == true => None,
        Some(3 | 4) => None,
        Some(2) => has(key, "pay").then_some("approvals"),
        _ => Some("amounts"),
    }
}

fn has(key: &Value, permission: &str) -> bool {
    key["permissions"].as_array().is_some_and(|all| all.contains(&json!(permission)))
}

/// The entries of the audit log in which a key other than the commands' makes a key.
fn creations(transaction: &WriteTransaction) -> Result<Vec<Value>, StoreError> {
    let mut found = Vec::new();
    for entry in transaction.open_table(LOG)?.iter()? {
        let Ok(entry) = decode::<Value>(entry?.1.value().1, "audit log") else { continue };
        if entry["event"] == "key made" && entry["key"].is_string() && entry["key"] != COMMANDS {
            found.push(entry);
        }
    }
    Ok(found)
}

/// The log names keys only by their labels. So each namesake counts, and a thief's key cannot stay behind.
fn may_have_made(maker: &Value, key: &Value, creations: &[Value]) -> bool {
    let is_this = |entry: &Value| {
        let is_same = |member: &&str| entry["newKey"][member] == key[member];
        entry["key"] == maker["label"] && ["label", "permissions"].iter().all(is_same)
    };
    has(maker, "manage") && creations.iter().any(is_this)
}

/// Ends the link that makes the first owner, because earlier programs wrote it into the service's log.
fn end_first_invitation(transaction: &WriteTransaction) -> Result<(), StoreError> {
    let mut settings = transaction.open_table(SETTINGS)?;
    let Ok(Some(mut roster)) = get::<_, Value>(&settings, "settings", "users") else {
        return Ok(());
    };
    if let Some(Value::Array(invitations)) = roster.get_mut("invitations") {
        invitations.retain(|invitation| !invitation["name"].is_null());
    }
    put(&mut settings, "settings", "users", &roster)
}

#[cfg(test)]
mod tests {
    use redb::TableHandle as _;

    use super::*;
    use crate::{
        Doubt,
        shop::{keys, rights::Key},
        store::{Store, migrate},
    };

    /// Migrates a database of version 8. The hash of a key repeats the key's position.
    fn migrated(keys: &[Value], log: &[Value], roster: &Value) -> (tempfile::TempDir, Store) {
        let (folder, path) = migrate::old_database(8, |transaction| {
            for (position, key) in (0..).zip(keys) {
                put(&mut transaction.open_table(KEYS).unwrap(), "keys", [position; 32], key)
                    .unwrap();
            }
            for (number, entry) in (1..).zip(log) {
                let line = entry.to_string();
                let mut log = transaction.open_table(LOG).unwrap();
                log.insert(number, ([0; 32], line.as_bytes())).unwrap();
            }
            transaction.open_table(FORMER_KEYS).unwrap();
            put(&mut transaction.open_table(SETTINGS).unwrap(), "settings", "users", roster)
                .unwrap();
        });
        (folder, Store::open(&path).unwrap())
    }

    fn keys_of(store: &Store) -> Vec<Key> {
        let all = keys::all(&store.read().unwrap().open_table(KEYS).unwrap()).unwrap();
        all.into_iter().map(|stored| stored.key).collect()
    }

    #[test]
    fn a_key_is_in_doubt_if_its_requests_would_change_their_meaning_or_it_has_no_limit() {
        let key = |generation: Option<u8>, permission, limit: Option<u64>| json!({ "label": "web", "permissions": [permission], "max_per_day": limit, "generation": generation });
        let mut own = key(Some(1), "pay", None);
        own["is_own"] = json!(true);
        let rows: [(_, &[_]); 10] = [
            (key(None, "sell", None), &[Doubt::Amounts]),
            (key(Some(1), "view", None), &[Doubt::Amounts]),
            (key(Some(1), "pay", None), &[Doubt::Amounts, Doubt::NoLimit]),
            (key(Some(2), "sell", None), &[]),
            (key(Some(2), "pay", Some(5_000)), &[Doubt::Approvals]),
            (key(Some(3), "pay", Some(5_000)), &[]),
            (key(Some(3), "sell", None), &[]),
            (key(Some(4), "pay", None), &[Doubt::NoLimit]),
            (key(Some(4), "manage", None), &[]),
            (own, &[]),
        ];
        let (_folder, store) = migrated(&rows.each_ref().map(|row| row.0.clone()), &[], &json!({}));
        let keys = keys_of(&store);
        assert_eq!(keys.len(), rows.len());
        for (key, (old, expected)) in keys.iter().zip(rows) {
            assert_eq!(Vec::from_iter(key.doubts()), expected, "{old}");
        }
        let read = store.read().unwrap();
        assert!(read.list_tables().unwrap().all(|table| table.name() != FORMER_KEYS.name()));
    }

    #[test]
    fn the_audit_log_tells_which_key_has_made_an_old_one() {
        let key = |label| json!({ "label": label, "permissions": ["manage"], "generation": 4 });
        let made = |by, label| json!({ "event": "key made", "key": by, "newKey": key(label) });
        let log = [made(COMMANDS, "web"), made("web", "child"), made("user olga", "plugin")];
        let keys = [COMMANDS, "web", "child", "plugin"].map(key);
        let (_folder, store) = migrated(&keys, &log, &json!({}));
        let makers: Vec<_> = keys_of(&store).into_iter().map(|key| key.made_by).collect();
        assert_eq!(json!(makers), json!([[], [], ["0101010101010101"], []]));
    }

    #[test]
    fn only_the_logged_link_for_the_first_owner_ends() {
        let roster = json!({ "users": [], "invitations": [{ "name": null }, { "name": "ana" }] });
        let (_folder, store) = migrated(&[], &[], &roster);
        let settings = store.read().unwrap().open_table(SETTINGS).unwrap();
        let roster: Value = get(&settings, "settings", "users").unwrap().unwrap();
        assert_eq!(roster, json!({ "users": [], "invitations": [{ "name": "ana" }] }));
    }
}
