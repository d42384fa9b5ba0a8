//! The migration to version 10 for the payments that a shop with a hub has sent straight to an account.
//!
//! Releases up to 0.3.0 store such a plan as one signed transaction. The step makes it the first version of an intent,
//! so the shop follows the same transaction, and signs no second payment.

use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use serde_json::{Value, json};

use crate::store::{StoreError, decode, put};

const NAME: &str = "orders by the hub";
const PLANS: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new(NAME);

pub(super) fn migrate(transaction: &WriteTransaction) -> Result<(), StoreError> {
    let mut table = transaction.open_table(PLANS)?;
    let mut payments = Vec::new();
    for row in table.iter()? {
        let (order, plan) = row?;
        // A damaged plan fails its own order when the shop reads it.
        let Ok(plan) = decode::<Value>(plan.value(), NAME) else { continue };
        if let Some(signed) = plan.get("direct") {
            payments.push((order.value(), json!({ "payment": { "signed": signed } })));
        }
    }
    payments.iter().try_for_each(|(order, plan)| put(&mut table, NAME, *order, plan))
}

#[cfg(test)]
mod tests {
    use alloy_primitives::B256;
    use warpline_coin::{SignedTransaction, outbox::Intent};

    use super::*;
    use crate::store::{Store, get, migrate};

    #[test]
    fn a_direct_payment_keeps_its_transaction_and_other_plans_stay() {
        let signed =
            SignedTransaction { encoded: [2, 7].into(), hash: B256::repeat_byte(1), nonce: 5 };
        let swap = json!({ "hub": { "bolt11": "lnbcrt1" } });
        let (_folder, path) = migrate::old_database(8, |transaction| {
            for (order, plan) in [([1; 32], &json!({ "direct": signed })), ([2; 32], &swap)] {
                put(&mut transaction.open_table(PLANS).unwrap(), NAME, order, plan).unwrap();
            }
        });
        let store = Store::open(&path).unwrap();
        let table = store.read().unwrap().open_table(PLANS).unwrap();
        let plan = |order| get::<_, Value>(&table, NAME, order).unwrap();
        assert_eq!(plan([1; 32]), Some(json!({ "payment": Intent::from(signed) })));
        assert_eq!(plan([2; 32]), Some(swap));
    }
}
