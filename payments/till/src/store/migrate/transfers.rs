//! The migration to version 10, in which a transfer has a typed kind, rail and proof.
//!
//! | Earlier form | Result |
//! |---|---|
//! | a refund of invoice 0 | the kind `pull_payment` |
//! | a withdrawal | the kind `peg_out` if `ordered_by` says so, or else `sweep` |
//! | `is_bank`, or the form of the receiver | the `rail` |
//! | `preimage`, which also held transactions | the `proof` |
//! | a sweep's transaction in `to` | the `proof` |
//!
//! Some states have no receiver, so the step reads it from the audit log. It changes no amount and no attempt, and keeps
//! each transfer in its state. So a payment in flight continues.

use std::collections::HashMap;

use alloy_primitives::{Address, B256};
use bitcoin::address::NetworkUnchecked;
use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use serde::Deserialize;
use serde_json::{Value, json};

use super::rows::{self, Row, Table};
use crate::store::{StoreError, decode};

pub(super) const TRANSFERS: Table<u128> = Table::new("transfers");
const LOG: TableDefinition<'_, u64, ([u8; 32], &[u8])> = TableDefinition::new("audit log");
const NO_INVOICE: &str = "00000000000000000000000000000000";
const PEG_OUT_LABEL: &str = "till withdraw (coins)";

/// An entry of the audit log that names a receiver.
#[derive(Deserialize)]
struct Entry {
    transfer: String,
    to: String,
}

pub(super) fn add_types(transaction: &WriteTransaction) -> Result<(), StoreError> {
    let receivers = logged_receivers(transaction)?;
    rows::edit(transaction, TRANSFERS, |transfer| {
        let logged = receivers.get(transfer.get("id")?.as_str()?);
        convert(transfer, logged.map(String::as_str))
    })
}

/// The last destination of each transfer.
fn logged_receivers(transaction: &WriteTransaction) -> Result<HashMap<String, String>, StoreError> {
    let mut receivers = HashMap::new();
    for entry in transaction.open_table(LOG)?.iter()? {
        if let Ok(Entry { transfer, to }) = decode(entry?.1.value().1, "audit log")
            && to != "unreadable"
            && !is_hash(&to)
        {
            receivers.insert(transfer, to);
        }
    }
    Ok(receivers)
}

fn convert(transfer: &mut Row, logged: Option<&str>) -> Option<()> {
    let purpose = transfer.remove("purpose")?;
    let is_peg_out = purpose == "withdrawal" && transfer.get("ordered_by")? == PEG_OUT_LABEL;
    let state = transfer.get_mut("state")?;
    let to = state.as_object().and_then(|state| state.values().next()?["to"].as_str());
    let mut rail = match to.or(logged) {
        _ if purpose == "withdrawal" => Some("bitcoin"),
        _ if purpose["remittance"]["is_bank"] == true => Some("bank"),
        to => to.map(rail_to),
    };
    if let Some(Value::Object(sent)) = state.get_mut("sent") {
        add_proof(sent, &purpose, rail, logged)?;
        if sent["proof"]["preimage"].is_array() {
            rail = Some("lightning");
        }
    }
    if is_peg_out {
        transfer.insert("ordered_by".to_owned(), json!("till withdraw"));
    }
    transfer.insert("kind".to_owned(), kind(purpose, is_peg_out));
    transfer.insert("rail".to_owned(), json!(rail));
    let background = json!({ "metadata": {}, "receiver": {}, "released_by": null, "attempts": 0 });
    transfer.entry("background").or_insert(background);
    Some(())
}

fn kind(mut purpose: Value, is_peg_out: bool) -> Value {
    if let Some(Value::Object(remittance)) = purpose.get_mut("remittance") {
        remittance.remove("is_bank");
    }
    if purpose["refund"]["invoice"] == NO_INVOICE {
        json!({ "pull_payment": { "key": purpose["refund"]["key"] } })
    } else if is_peg_out {
        json!("peg_out")
    } else if purpose == "withdrawal" {
        json!("sweep")
    } else {
        purpose
    }
}

fn rail_to(to: &str) -> &'static str {
    if to.parse::<Address>().is_ok() {
        "sidechain"
    } else if to.parse::<bitcoin::Address<NetworkUnchecked>>().is_ok() {
        "bitcoin"
    } else {
        "lightning"
    }
}

/// Converts the state `sent`.
fn add_proof(
    sent: &mut Row,
    purpose: &Value,
    rail: Option<&str>,
    logged: Option<&str>,
) -> Option<()> {
    let to = sent.get("to")?.as_str()?.to_owned();
    let preimage = sent.remove("preimage").unwrap_or_default();
    let bytes = preimage.as_str().and_then(|text| text.parse::<B256>().ok());
    let (receiver, proof) = match bytes {
        None if purpose == "withdrawal" && is_hash(&to) => (logged, json!({ "bitcoin": to })),
        None => (Some(to.as_str()), Value::Null),
        Some(_) if purpose == "withdrawal" => (Some(to.as_str()), json!({ "bitcoin": preimage })),
        Some(hash) if rail == Some("sidechain") => {
            (Some(to.as_str()), json!({ "sidechain": hash.0 }))
        }
        // After a late success, the payment hash stood for an unknown receiver.
        Some(preimage) => {
            (Some(to.as_str()).filter(|to| !is_hash(to)), json!({ "preimage": preimage.0 }))
        }
    };
    sent.insert("to".to_owned(), json!(receiver));
    sent.insert("proof".to_owned(), proof);
    Some(())
}

fn is_hash(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|digit| digit.is_ascii_hexdigit())
}
