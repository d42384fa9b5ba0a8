//! Webhooks, and their transactional outbox.
//!
//! A change of an invoice writes its notifications in the same transaction. The [`Dispatcher`]
//! retries them until the server accepts them. The notifications of one invoice arrive in order.
//! An offline server delays only its own notifications, and a refused invoice only its own.
//!
//! A web shop delivers its goods at `InvoiceSettled`. Such a *settlement* stays in the [`outbox`] until its server
//! has accepted it or the owner has dismissed it, whatever happens to its webhook.

pub(crate) mod backlog;
mod dispatcher;
mod outbox;
pub(crate) mod reads;
mod request;

use base64::Engine as _;
use redb::{ReadTransaction, ReadableTable, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use warpline_money::{Change, Msat, PaymentSource, Status};

use self::outbox::Entry;
use super::{payments, record::Now, transfers::state_name};
use crate::{
    InvoiceId, Record, Transfer, id,
    store::{self, StoreError},
};

pub(crate) use self::{dispatcher::Dispatcher, outbox::Turn};

/// The name of the shop in the API. BTCPay Server can have several shops, and its clients name one in
/// each request.
pub const SHOP_ID: &str = "till";
const WEBHOOKS_NAME: &str = "webhooks";
const WEBHOOKS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new(WEBHOOKS_NAME);
const DELIVERIES_NAME: &str = "deliveries";
const DELIVERIES: TableDefinition<'_, u128, &[u8]> = TableDefinition::new(DELIVERIES_NAME);

/// The types of notifications. Only a webhook that names one of the last two gets it, because they
/// repeat what another notification says.
pub(crate) const TYPES: [&str; 10] = [
    CREATED,
    "InvoiceReceivedPayment",
    "InvoicePaymentSettled",
    "InvoiceProcessing",
    SETTLED,
    "InvoiceExpired",
    "InvoiceInvalid",
    "PayoutUpdated",
    PAID_LATE,
    PAID_PARTLY,
];
/// The types that tell the whole status of an invoice or a transfer.
const STATUSES: [&str; 7] = [
    "InvoiceProcessing",
    SETTLED,
    "InvoiceExpired",
    "InvoiceInvalid",
    "PayoutUpdated",
    PAID_LATE,
    PAID_PARTLY,
];
const CREATED: &str = "InvoiceCreated";
const SETTLED: &str = "InvoiceSettled";
const PAID_LATE: &str = "InvoicePaidAfterExpiration";
const PAID_PARTLY: &str = "InvoiceExpiredPaidPartial";

/// A webhook subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Webhook {
    pub(crate) id: String,
    /// Where the notifications go.
    pub(crate) url: String,
    /// The HMAC key that signs them.
    pub(crate) secret: String,
    /// Whether notifications are sent. Otherwise they wait.
    pub(crate) is_enabled: bool,
    /// Whether failed notifications are sent again. A settlement always is.
    pub(crate) is_retried: bool,
    /// The wanted types, for example `InvoiceSettled`; `None` for all.
    pub(crate) types: Option<Vec<String>>,
    /// Whether it was removed. It remains only to list its undelivered settlements.
    pub(crate) is_removed: bool,
    /// Whether an invoice was [read](reads) while the server handled the invoice's settlement.
    pub(crate) reads_invoices: bool,
}

impl Webhook {
    /// A webhook for all usual types, with a new secret.
    pub(crate) fn new(url: String) -> Self {
        Self {
            id: id::secret(),
            url,
            secret: new_secret(),
            is_enabled: true,
            is_retried: true,
            types: None,
            is_removed: false,
            reads_invoices: false,
        }
    }

    /// What remains of it after its removal.
    pub(crate) fn removed(self) -> Self {
        Self { secret: String::new(), is_enabled: false, is_removed: true, ..self }
    }

    fn wants(&self, kind: &str) -> bool {
        let is_named = |types: &Vec<String>| types.iter().any(|wanted| wanted == kind);
        let is_usual = ![PAID_LATE, PAID_PARTLY].contains(&kind);
        self.types.as_ref().map_or(is_usual, is_named)
    }
}

/// A notification with its delivery state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Delivery {
    /// The identifier: 32 hexadecimal digits, in the order of the events.
    pub(crate) id: String,
    pub(crate) webhook: String,
    /// The bytes that are sent.
    pub(crate) body: String,
    /// The number of attempts.
    pub(crate) attempts: u32,
    /// The outcome of the last attempt.
    pub(crate) outcome: Option<Outcome>,
    /// Whether its invoice was [read](reads) during an attempt.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    was_read: bool,
}

impl Delivery {
    /// When the notification was written, in Unix seconds. Its identifier starts with this time.
    pub(crate) fn created_at(&self) -> u64 {
        u64::try_from(self.key() >> 64).unwrap_or(u64::MAX)
    }

    /// The members of its body.
    pub(crate) fn event(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }

    fn key(&self) -> u128 {
        u128::from_str_radix(&self.id, 16).unwrap_or_default()
    }

    /// The transfer or the invoice that it is about.
    fn subject(&self) -> u128 {
        let event = self.event();
        let subject = event["payoutId"].as_str().or_else(|| event["invoiceId"].as_str());
        subject.and_then(|id| id.parse::<InvoiceId>().ok()).map_or(0, |id| id.0)
    }
}

/// The outcome of an attempt to deliver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// When the attempt ended, in Unix seconds.
    pub(crate) at: u64,
    /// The status code, if the server has answered.
    pub(crate) http_status: Option<u16>,
    /// What went wrong, if there was no answer, or if the answer proves nothing.
    pub(crate) error: Option<String>,
}

impl Outcome {
    /// Whether the server has accepted the notification.
    pub(crate) fn is_accepted(&self) -> bool {
        self.is_success() && self.error.is_none()
    }

    /// Whether the server has reported success without the [read](reads) that it needs.
    fn is_unverified(&self) -> bool {
        self.is_success() && self.error.is_some()
    }

    fn is_success(&self) -> bool {
        self.http_status.is_some_and(|status| (200..300).contains(&status))
    }
}

/// Writes the notifications about a change, one for each webhook that wants it. `None` stands for a
/// new invoice.
pub(crate) fn enqueue(
    transaction: &WriteTransaction,
    record: &Record,
    change: Option<&Change>,
) -> Result<(), StoreError> {
    let Some((kind, mut event)) = describe(record, change) else { return Ok(()) };
    merge(&mut event, json!({ "invoiceId": record.id, "metadata": record.metadata }));
    let (time, tip) = record.reported();
    let is_paid = || payments::is_paid_late(record, &record.summary(Now { time, tip }), tip);
    let special = match change {
        Some(Change::PaymentSettled { .. }) if is_paid() => Some(PAID_LATE),
        Some(Change::Status(Status::Expired)) if event["partiallyPaid"] == true => {
            Some(PAID_PARTLY)
        }
        _ => None,
    };
    let enqueue = |kind| enqueue_all(transaction, kind, record.id.0, &event, time);
    [kind].into_iter().chain(special).try_for_each(enqueue)
}

/// Writes the notifications about a refund or a payment of the shop.
pub(crate) fn enqueue_transfer(
    transaction: &WriteTransaction,
    transfer: &Transfer,
    time: u64,
) -> Result<(), StoreError> {
    let event = json!({
        "payoutId": transfer.id,
        "payoutState": state_name(&transfer.state),
        "pullPaymentId": transfer.kind.claim_key().is_some().then_some(transfer.id),
        "invoiceId": transfer.invoice(),
    });
    enqueue_all(transaction, "PayoutUpdated", transfer.id.0, &event, time)
}

/// Writes a notification for each webhook that wants this type. Those about one `subject` arrive in
/// order.
fn enqueue_all(
    transaction: &WriteTransaction,
    kind: &str,
    subject: u128,
    event: &Value,
    time: u64,
) -> Result<(), StoreError> {
    let webhooks = transaction.open_table(WEBHOOKS)?;
    for entry in webhooks.iter()? {
        let webhook: Webhook = store::decode(entry?.1.value(), WEBHOOKS_NAME)?;
        // A webhook that is switched off gets its events later. Otherwise an order that is paid meanwhile stays open.
        if !webhook.is_removed && webhook.wants(kind) {
            let mut event = event.clone();
            merge(
                &mut event,
                json!({
                    "type": kind,
                    "webhookId": webhook.id,
                    "timestamp": time,
                    "storeId": SHOP_ID,
                }),
            );
            add(transaction, &webhook.id, subject, event, time, None)?;
        }
    }
    Ok(())
}

/// Adds a delivery to the outbox. `original` is the identifier of a delivery that is repeated.
fn add(
    transaction: &WriteTransaction,
    webhook: &str,
    subject: u128,
    mut event: Value,
    time: u64,
    original: Option<&str>,
) -> Result<Delivery, StoreError> {
    let mut deliveries = transaction.open_table(DELIVERIES)?;
    // The time makes identifiers unique, even if an old copy of the database is in use.
    let last = deliveries.last()?.map_or(0, |(id, _)| id.value());
    let key = (last + 1).max(u128::from(time) << 64);
    let id = format!("{key:032x}");
    merge(
        &mut event,
        json!({
            "deliveryId": id,
            "originalDeliveryId": original.unwrap_or(&id),
            "isRedelivery": original.is_some(),
        }),
    );
    let delivery = Delivery {
        id,
        webhook: webhook.to_owned(),
        body: event.to_string(),
        attempts: 0,
        outcome: None,
        was_read: false,
    };
    store::put(&mut deliveries, DELIVERIES_NAME, key, &delivery)?;
    let kind = event["type"].as_str().unwrap_or_default().to_owned();
    let entry = Entry { key, kind, is_copy: original.is_some(), turn: Turn::NEXT };
    outbox::change(transaction, webhook, subject, |queue| queue.push(entry))?;
    Ok(delivery)
}

/// The type of a notification, as BTCPay Server names it, and the fields that only this type has.
fn describe(record: &Record, change: Option<&Change>) -> Option<(&'static str, Value)> {
    let payment = |source: &PaymentSource, is_late: bool| {
        let payment = record.invoice.payments.iter().find(|it| it.source == *source);
        let payment = payment.map(|it| payments::payment(it, record, record.reported().1));
        json!({
            "afterExpiration": is_late,
            "paymentMethodId": payments::method(record, source).to_string(),
            "payment": payment,
        })
    };
    let (time, tip) = record.reported();
    let summary = record.summary(Now { time, tip });
    let has_overpaid = summary.overpaid > Msat::ZERO;
    let is_marked = record.invoice.decision.is_some();
    Some(match change {
        None => (CREATED, json!({})),
        Some(Change::PaymentReceived { source, is_late }) => {
            ("InvoiceReceivedPayment", payment(source, *is_late))
        }
        Some(Change::PaymentSettled { source, is_late }) => {
            ("InvoicePaymentSettled", payment(source, *is_late))
        }
        Some(Change::Status(Status::Processing)) => {
            ("InvoiceProcessing", json!({ "overPaid": has_overpaid }))
        }
        Some(Change::Status(Status::Settled)) => {
            (SETTLED, json!({ "manuallyMarked": is_marked, "overPaid": has_overpaid }))
        }
        Some(Change::Status(Status::Expired)) => {
            ("InvoiceExpired", json!({ "partiallyPaid": summary.paid > Msat::ZERO }))
        }
        Some(Change::Status(Status::Invalid)) => {
            ("InvoiceInvalid", json!({ "manuallyMarked": is_marked }))
        }
        // A payment disappeared, and the payer can pay again.
        Some(Change::Status(Status::New)) => return None,
    })
}

fn merge(object: &mut Value, other: Value) {
    if let (Value::Object(object), Value::Object(other)) = (object, other) {
        object.extend(other);
    }
}

/// Adds or replaces a webhook.
pub(crate) fn save(transaction: &WriteTransaction, webhook: &Webhook) -> Result<(), StoreError> {
    let id = webhook.id.as_str();
    store::put(&mut transaction.open_table(WEBHOOKS)?, WEBHOOKS_NAME, id, webhook)
}

/// A new key in the format of Standard Webhooks.
fn new_secret() -> String {
    let key: [u8; 32] = rand::random();
    format!("whsec_{}", base64::engine::general_purpose::STANDARD.encode(key))
}

fn find(transaction: &WriteTransaction, id: &str) -> Result<Option<Webhook>, StoreError> {
    store::get(&transaction.open_table(WEBHOOKS)?, WEBHOOKS_NAME, id)
}

fn set_reads_invoices(
    transaction: &WriteTransaction,
    id: &str,
    reads_invoices: bool,
) -> Result<(), StoreError> {
    let outdated =
        find(transaction, id)?.filter(|webhook| webhook.reads_invoices != reads_invoices);
    outdated.map_or(Ok(()), |webhook| save(transaction, &Webhook { reads_invoices, ..webhook }))
}

/// Lists the webhooks.
pub(crate) fn list(read: &ReadTransaction) -> Result<Vec<Webhook>, StoreError> {
    let mut webhooks = stored(&read.open_table(WEBHOOKS)?)?;
    webhooks.retain(|webhook| !webhook.is_removed);
    Ok(webhooks)
}

/// Lists the webhooks, with the removed ones that have undelivered settlements.
pub(crate) fn all(read: &ReadTransaction) -> Result<Vec<Webhook>, StoreError> {
    let mut found = Vec::new();
    for webhook in stored(&read.open_table(WEBHOOKS)?)? {
        if !webhook.is_removed || outbox::undelivered(read, &webhook.id, true)?.next().is_some() {
            found.push(webhook);
        }
    }
    Ok(found)
}

fn stored(
    webhooks: &impl ReadableTable<&'static str, &'static [u8]>,
) -> Result<Vec<Webhook>, StoreError> {
    webhooks.iter()?.map(|entry| store::decode(entry?.1.value(), WEBHOOKS_NAME)).collect()
}

/// A page of the deliveries of a webhook, the newest first.
pub(crate) fn deliveries(
    read: &ReadTransaction,
    webhook: &str,
    skip: usize,
    take: usize,
) -> Result<Vec<Delivery>, StoreError> {
    let deliveries = read.open_table(DELIVERIES)?;
    let all = deliveries.iter()?.rev();
    let decoded = all.map(|entry| store::decode(entry?.1.value(), DELIVERIES_NAME));
    let of_webhook = |delivery: &Result<Delivery, StoreError>| {
        delivery.as_ref().map_or(true, |delivery| delivery.webhook == webhook)
    };
    decoded.filter(of_webhook).skip(skip).take(take).collect()
}

/// The delivery of a webhook with an identifier.
pub(crate) fn delivery(
    read: &ReadTransaction,
    webhook: &str,
    id: &str,
) -> Result<Option<Delivery>, StoreError> {
    // Delivery identifiers have the text format of invoice identifiers.
    let Ok(key) = id.parse::<InvoiceId>() else { return Ok(None) };
    let found = store::get::<_, Delivery>(&read.open_table(DELIVERIES)?, DELIVERIES_NAME, key.0)?;
    Ok(found.filter(|delivery| delivery.webhook == webhook))
}

/// Forgets the ended deliveries before a time in Unix seconds, and the removed webhooks without events.
pub(crate) fn prune(transaction: &WriteTransaction, time: u64) -> Result<(), StoreError> {
    let end = u128::from(time) << 64;
    let webhooks = stored(&transaction.open_table(WEBHOOKS)?)?;
    // An undelivered event outlives the retention, because its order is still open.
    let ids = webhooks.iter().map(|webhook| webhook.id.as_str());
    let undelivered = outbox::keys_before(transaction, ids, end)?;
    let mut deliveries = transaction.open_table(DELIVERIES)?;
    deliveries.retain_in(..end, |key, _| undelivered.binary_search(&key).is_ok())?;
    for webhook in webhooks.iter().filter(|webhook| webhook.is_removed) {
        if outbox::is_empty(transaction, &webhook.id)? {
            transaction.open_table(WEBHOOKS)?.remove(webhook.id.as_str())?;
        }
    }
    Ok(())
}

/// Creates the tables, so that readers find them.
pub(crate) fn create_tables(transaction: &WriteTransaction) -> Result<(), StoreError> {
    transaction.open_table(WEBHOOKS)?;
    transaction.open_table(DELIVERIES)?;
    outbox::create_tables(transaction)
}

#[cfg(test)]
mod tests;
