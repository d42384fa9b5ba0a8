//! The migration to version 10 for pending cancellations of peg-outs.
//!
//! Releases up to 0.3.0 keep such a transaction in the row of its peg-out. The step hands it to the account's outbox,
//! which follows it and books its fee. The step signs nothing.

use alloy_primitives::B256;
use redb::{ReadableTable as _, WriteTransaction};
use serde::Deserialize;
use serde_json::json;
use warpline_coin::SignedTransaction;

use super::{
    rows::{self, Table},
    transfers::TRANSFERS,
};
use crate::store::{StoreError, put};

const OUTGOING: Table<[u8; 32]> = Table::new("outgoing coins");
const INTENTS: Table<([u8; 20], [u8; 32])> = Table::new("intents");

pub(super) fn move_to_outbox(transaction: &WriteTransaction) -> Result<(), StoreError> {
    let mut cancellations = Vec::new();
    rows::edit(transaction, OUTGOING, |outgoing| {
        let cancel = outgoing.remove("cancel").filter(|cancel| !cancel.is_null())?;
        let order = B256::deserialize(&outgoing.get("signed")?["hash"]).ok()?;
        let encoded = Deserialize::deserialize(&cancel["encoded"]).ok()?;
        let hash = B256::deserialize(&cancel["hash"]).ok()?;
        let sender =
            SignedTransaction { encoded, hash, nonce: cancel["nonce"].as_u64()? }.sender()?;
        cancellations.push((format!("{order:x}"), (sender.into_array(), hash.0), cancel));
        Some(())
    })?;
    rows::each(transaction, TRANSFERS, |_, transfer| {
        // A peg-out that has ended has booked its cancellation.
        let order = &transfer["state"]["sending"]["order"];
        for (_, key, cancel) in cancellations.iter().filter(|(cancelled, ..)| order == cancelled) {
            let mut intents = transaction.open_table(INTENTS)?;
            // The outbox may have the transaction already, with later versions that must stay.
            if intents.get(key)?.is_none() {
                let row = json!({ "intent": { "signed": cancel }, "document": transfer["id"] });
                put(&mut intents, "intents", key, &row)?;
            }
        }
        Ok(())
    })
}
