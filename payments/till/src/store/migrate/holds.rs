//! The migration to version 5 for outgoing transfers that are on hold.
//!
//! It sets `was_by_hand` on those that the merchant was told to pay manually before the hold, and
//! may have paid. In earlier versions, only the text of the hold's reason shows this.

use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use serde_json::{Map, Value};

use crate::store::{StoreError, decode, get, put};

const TRANSFERS: TableDefinition<'_, u128, &[u8]> = TableDefinition::new("transfers");
const NAME: &str = "transfer options";
const OPTIONS: TableDefinition<'_, u128, &[u8]> = TableDefinition::new(NAME);
/// The start of that reason. Only a prefix is matched, because a restore from backup appends its
/// own reason.
const BY_HAND: &str = "the invoice's final payments no longer cover it. Do not pay it.";

pub(super) fn mark(transaction: &WriteTransaction) -> Result<(), StoreError> {
    let mut table = transaction.open_table(OPTIONS)?;
    for entry in transaction.open_table(TRANSFERS)?.iter()? {
        let (id, transfer) = entry?;
        // The ledger reports a damaged record when it reads it.
        let Ok(transfer) = decode::<Value>(transfer.value(), "transfers") else { continue };
        if transfer["state"]["held"]["reason"].as_str().is_some_and(|it| it.starts_with(BY_HAND)) {
            let mut options: Map<_, _> = get(&table, NAME, id.value())?.unwrap_or_default();
            options.insert("was_by_hand".to_owned(), true.into());
            put(&mut table, NAME, id.value(), &options)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use warpline_money::TransferState;

    use super::*;
    use crate::{
        TransferId,
        ledger::transfers::TransferOptions,
        options::Method,
        store::{Store, migrate},
    };

    #[test]
    fn only_a_transfer_that_the_merchant_was_told_to_pay_is_marked() {
        let uncovered = "the invoice's final payments no longer cover it";
        let told = format!(
            "{uncovered}. Do not pay it. If you have paid it already, record that with `till transfers --paid`"
        );
        let restored = format!("{told}; the shop was restored from a backup");
        let options = TransferOptions { methods: vec![Method::Lightning], ..Default::default() };
        let (_folder, path) = migrate::old_database(4, |transaction| {
            for (id, reason) in (0..).zip([uncovered.to_owned(), told, restored]) {
                let held = json!({ "state": TransferState::Held { to: "ana".to_owned(), reason } });
                put(&mut transaction.open_table(TRANSFERS).unwrap(), "transfers", id, &held)
                    .unwrap();
                options.put(transaction, TransferId(id)).unwrap();
            }
        });
        let store = Store::open(&path).unwrap();
        for (id, was_by_hand) in (0..).zip([false, true, true]) {
            let found = TransferOptions::read(&store.read().unwrap(), TransferId(id)).unwrap();
            assert_eq!(found, TransferOptions { was_by_hand, ..options.clone() });
        }
    }
}
