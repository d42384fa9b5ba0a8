//! The migration to version 9, in which no undelivered webhook event is dropped.
//!
//! The pending deliveries move into queues. Earlier programs dropped a delivery after three days, or when its
//! webhook was off. If its record is still there and no later event has superseded it, it becomes a *stopped*
//! event: the owner sees it, and the shop does not send it. The merchant may have dealt with its order long ago.
//!
//! The step has its own names for tables and members, because it reads what earlier programs wrote.

use std::collections::HashSet;

use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use serde_json::Value;

use crate::store::{StoreError, decode};

const WEBHOOKS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("webhooks");
const DELIVERIES: TableDefinition<'_, u128, &[u8]> = TableDefinition::new("deliveries");
/// The time of the next attempt, the subject, the webhook and the number of attempts.
const PENDING: TableDefinition<'_, u128, (u64, u128, &str, u32)> =
    TableDefinition::new("pending deliveries");
const QUEUES: TableDefinition<'_, (&str, u128, u128), (&str, bool, u64)> =
    TableDefinition::new("webhook queues");
const SCHEDULE: TableDefinition<'_, (&str, u64, u128), u128> =
    TableDefinition::new("webhook schedule");
const UNDELIVERED: TableDefinition<'_, (&str, bool, u128), u128> =
    TableDefinition::new("undelivered events");

/// The turn of an event that leaves at once.
const NEXT: u64 = 1;
/// The turn of an event that waits for the owner.
const STOPPED: u64 = u64::MAX;
/// The types that do not tell the whole status of their subject.
const PARTIAL: [&str; 3] = ["InvoiceCreated", "InvoiceReceivedPayment", "InvoicePaymentSettled"];

/// What the step needs of a stored delivery.
struct Old {
    webhook: String,
    subject: u128,
    kind: String,
    /// The key of the delivery that this one repeats.
    original: Option<u128>,
    is_accepted: bool,
}

impl Old {
    fn read(stored: &[u8]) -> Option<Self> {
        let delivery: Value = decode(stored, "deliveries").ok()?;
        let event: Value = serde_json::from_str(delivery["body"].as_str()?).ok()?;
        let id = |member: &str| u128::from_str_radix(event[member].as_str()?, 16).ok();
        let status = delivery["outcome"]["http_status"].as_u64();
        Some(Self {
            webhook: delivery["webhook"].as_str()?.to_owned(),
            subject: id("payoutId").or_else(|| id("invoiceId"))?,
            kind: event["type"].as_str()?.to_owned(),
            original: id("originalDeliveryId").filter(|_| event["isRedelivery"] == true),
            is_accepted: status.is_some_and(|status| (200..300).contains(&status)),
        })
    }
}

pub(super) fn migrate(transaction: &WriteTransaction) -> Result<(), StoreError> {
    fill_queues(transaction)?;
    transaction.delete_table(PENDING)?;
    let mut schedule = transaction.open_table(SCHEDULE)?;
    let mut last_queue = None;
    for row in transaction.open_table(QUEUES)?.iter()? {
        let (key, value) = row?;
        let (webhook, subject, delivery) = key.value();
        let (.., turn) = value.value();
        let queue = Some((webhook.to_owned(), subject));
        if turn != STOPPED && queue != last_queue {
            schedule.insert((webhook, turn, delivery), subject)?;
            last_queue = queue;
        }
    }
    Ok(())
}

fn fill_queues(transaction: &WriteTransaction) -> Result<(), StoreError> {
    let webhooks = transaction.open_table(WEBHOOKS)?;
    let pending = transaction.open_table(PENDING)?;
    let mut queues = transaction.open_table(QUEUES)?;
    let mut undelivered = transaction.open_table(UNDELIVERED)?;
    // The newest delivery comes first, so these sets describe the later ones.
    let mut has_later_status = HashSet::new();
    let mut repeated = HashSet::new();
    for row in transaction.open_table(DELIVERIES)?.iter()?.rev() {
        let (key, stored) = row?;
        let key = key.value();
        // A damaged record must not stop the start, because the Lightning node has to watch its channels.
        let Some(old) = Old::read(stored.value()) else { continue };
        let webhook = old.webhook.as_str();
        let queue = (old.webhook.clone(), old.subject);
        // A dropped copy stands for nothing: its original is listed, or has arrived.
        let is_covered =
            old.original.is_some() || repeated.contains(&key) || has_later_status.contains(&queue);
        let turn = match pending.get(key)? {
            Some(_) => Some(NEXT),
            None => (!old.is_accepted && !is_covered).then_some(STOPPED),
        };
        if let Some(turn) = turn
            && webhooks.get(webhook)?.is_some()
        {
            let entry = (old.kind.as_str(), old.original.is_some(), turn);
            queues.insert((webhook, old.subject, key), entry)?;
            undelivered.insert((webhook, old.kind == "InvoiceSettled", key), old.subject)?;
        }
        match old.original {
            Some(original) if old.is_accepted || turn.is_some() || repeated.contains(&key) => {
                repeated.insert(original);
            }
            None if !PARTIAL.contains(&old.kind.as_str()) => {
                has_later_status.insert(queue);
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use redb::TableHandle as _;
    use serde_json::json;

    use super::*;
    use crate::{
        ledger::webhooks::{Turn, Webhook, backlog},
        store::{Store, migrate, put},
    };

    #[derive(Clone, Copy, PartialEq)]
    enum Was {
        Accepted,
        Pending,
        Dropped,
    }
    use Was::{Accepted, Dropped, Pending};

    const SETTLED: &str = "InvoiceSettled";
    const PROCESSING: &str = "InvoiceProcessing";

    /// A delivery's invoice, type, original and fate, and whether it is stopped after the migration. The key of a
    /// delivery is its position.
    type Row = (u128, &'static str, Option<u128>, Was, Option<bool>);
    const ROWS: [Row; 14] = [
        (1, PROCESSING, None, Dropped, None),
        (1, SETTLED, None, Dropped, Some(true)),
        (2, SETTLED, None, Accepted, None),
        (3, SETTLED, None, Dropped, None),
        (3, SETTLED, Some(3), Accepted, None),
        (4, SETTLED, None, Dropped, None),
        (4, "InvoiceInvalid", None, Accepted, None),
        (5, PROCESSING, None, Pending, Some(false)),
        (5, SETTLED, None, Pending, Some(false)),
        (6, PROCESSING, None, Accepted, None),
        (6, SETTLED, None, Dropped, Some(true)),
        (6, PROCESSING, Some(9), Accepted, None),
        (6, SETTLED, Some(10), Dropped, None),
        (6, "InvoiceReceivedPayment", None, Pending, Some(false)),
    ];

    #[test]
    fn pending_events_go_on_and_dropped_ones_wait_for_the_owner() {
        let webhook = Webhook::new("https://shop.example".to_owned());
        let hook = webhook.id.as_str();
        let hex = |id: u128| format!("{id:032x}");
        let (_folder, path) = migrate::old_database(8, |transaction| {
            put(&mut transaction.open_table(WEBHOOKS).unwrap(), "webhooks", hook, &webhook)
                .unwrap();
            for (key, (invoice, kind, original, was, _)) in (0..).zip(ROWS) {
                let body = json!({
                    "type": kind, "invoiceId": hex(invoice),
                    "originalDeliveryId": hex(original.unwrap_or(key)), "isRedelivery": original.is_some(),
                });
                let outcome =
                    json!({ "at": 5, "http_status": if was == Accepted { 200 } else { 503 } });
                let delivery = json!({ "id": hex(key), "webhook": hook, "body": body.to_string(), "attempts": 1, "outcome": outcome });
                put(&mut transaction.open_table(DELIVERIES).unwrap(), "deliveries", key, &delivery)
                    .unwrap();
                if was == Pending {
                    transaction
                        .open_table(PENDING)
                        .unwrap()
                        .insert(key, (9, invoice, hook, 1))
                        .unwrap();
                }
            }
            transaction.open_table(DELIVERIES).unwrap().insert(99, &b"damaged"[..]).unwrap();
        });

        let store = Store::open(&path).unwrap();
        let read = store.read().unwrap();
        let listed = backlog::undelivered(&read, hook, 0, usize::MAX).unwrap();
        for (key, (.., expected)) in (0..).zip(ROWS) {
            let delivery = listed.iter().find(|delivery| delivery.id == hex(key));
            let turn = delivery.map(|delivery| backlog::turn(&read, delivery).unwrap().unwrap());
            assert_eq!(turn.map(|turn| turn == Turn::STOPPED), expected, "delivery {key}");
        }
        let schedule = read.open_table(SCHEDULE).unwrap();
        let heads: Vec<_> = schedule.iter().unwrap().map(|row| row.unwrap().0.value().2).collect();
        assert_eq!(heads, [7, 13]);
        assert!(read.list_tables().unwrap().all(|table| table.name() != PENDING.name()));
    }
}
