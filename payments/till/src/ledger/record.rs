//! Invoices in the database.
//!
//! Every change of an invoice goes through [`update`]. It compares the invoice before and
//! after, and writes the notifications for the shop's software in the same transaction. So none is
//! lost and none is sent for a change that did not happen.

use bitcoin::{
    Address,
    address::NetworkUnchecked,
    hashes::{Hash as _, sha256},
};
use redb::{ReadTransaction, ReadableTable, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};
use warpline_money::{
    Invoice, Msat, Price, Rate, Summary, Terms, Unit,
    internal::{self, Moment, Payment, PaymentSource, changes},
};

use super::{
    audit,
    balance::{self, Assigned},
    ends, index, invariants,
    offers::{Account, IssuedOffer, LightningRequest},
    remittances, top_up, webhooks,
};
use crate::{
    InvoiceId, Remittance,
    options::{InvoiceOptions, Method},
    store::{self, StoreError},
};

type Table = TableDefinition<'static, u128, &'static [u8]>;

const NAME: &str = "invoices";
pub(crate) const INVOICES: Table = TableDefinition::new(NAME);
/// The invoices in the order of their creation, by Unix time.
pub(super) const TIMELINE: TableDefinition<'_, (u64, u128), ()> = TableDefinition::new("timeline");
/// When the time alone changes an invoice.
const WAKEUPS: TableDefinition<'_, (u64, u128), ()> = TableDefinition::new("wakeups");
/// The invoices that change with the next bitcoin block.
const CONFIRMING: TableDefinition<'_, u128, ()> = TableDefinition::new("confirming");
/// The invoices whose address the shop has not looked at since their end, by their last second.
const UNSEEN_ENDS: TableDefinition<'_, (u64, u128), ()> = TableDefinition::new("unseen ends");
const PAYMENT_HASHES: TableDefinition<'_, [u8; 32], u128> = TableDefinition::new("payment hashes");

/// An invoice with all that the shop knows about it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// The identifier.
    pub id: InvoiceId,
    /// The price that the shop has named, or that the payer has [chosen](Self::awaits_amount). It can be zero.
    #[serde(deserialize_with = "top_up::stored_price")]
    pub price: Price,
    /// The rate at which the price was converted, if it is in a currency.
    pub rate: Option<Rate>,
    /// The terms and the payments.
    pub invoice: Invoice,
    /// The bitcoin address of this invoice.
    pub address: Option<Address<NetworkUnchecked>>,
    /// The account of this invoice on a Warpline chain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<Account>,
    /// The ways to pay with issued money.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub offers: Vec<IssuedOffer>,
    /// Lightning invoices, the newest last. There are several if the payer pays in parts.
    pub requests: Vec<LightningRequest>,
    /// What the shop's software has added, for example `orderId`.
    pub metadata: serde_json::Map<String, serde_json::Value>,
    /// Where the payer goes after paying.
    pub redirect_url: Option<String>,
    /// What happens to the money, if the shop sends it on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remittance: Option<Remittance>,
    /// The hash of the text that the payer's wallet shows, if the wallet has that text already.
    #[serde(default)]
    pub(crate) description_hash: Option<sha256::Hash>,
    /// Whether a stranger has asked for the invoice.
    #[serde(default)]
    pub(crate) is_public: bool,
    /// What the shop's software has chosen for this invoice.
    #[serde(default, skip_serializing_if = "InvoiceOptions::is_default")]
    pub(crate) options: InvoiceOptions,
    /// The height of the newest bitcoin block when the invoice was made. Payments in earlier blocks
    /// belong to something else.
    pub(crate) created_tip: u32,
    /// Whether the invoice has an address that the shop has not looked at since its end. It cannot
    /// expire then, because a timely payment may be waiting.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_end_unseen: bool,
    /// The other watchers that have [not looked](ends) since its end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) unseen_by: Vec<String>,
    /// Whether the shop has reported a moment after the end. A corrected clock does not open the invoice again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_ended: bool,
    #[serde(default, skip_serializing_if = "Assigned::is_empty")]
    pub(crate) assigned: Assigned,
    /// The time and the height of the last notifications.
    reported: (u64, u32),
}

impl Record {
    /// A new invoice without payments.
    pub(crate) fn new(price: Price, rate: Option<Rate>, invoice: Invoice, tip: u32) -> Self {
        Self {
            id: InvoiceId::random(),
            price,
            rate,
            created_tip: tip,
            reported: (invoice.terms.created_at, tip),
            invoice,
            address: None,
            account: None,
            offers: Vec::new(),
            requests: Vec::new(),
            metadata: serde_json::Map::new(),
            redirect_url: None,
            remittance: None,
            description_hash: None,
            is_public: false,
            is_end_unseen: false,
            unseen_by: Vec::new(),
            has_ended: false,
            assigned: Assigned::default(),
            options: InvoiceOptions::default(),
        }
    }

    /// The time in Unix seconds and the height of the newest bitcoin block to which the last
    /// notifications belong.
    pub(crate) const fn reported(&self) -> (u64, u32) {
        self.reported
    }

    /// The payments of all methods. Only a method's own watcher uses the field that stores them: `invoice` is
    /// frozen, so a new method gets another field, which this function adds.
    pub(crate) fn payments(&self) -> impl DoubleEndedIterator<Item = Payment> + Clone {
        self.invoice.payments.iter().map(Payment::of)
    }

    pub(crate) fn has_payments(&self) -> bool {
        self.payments().next().is_some()
    }

    /// The bitcoin that the payer cannot take back any more.
    pub(crate) fn final_payments(&self, tip: u32) -> impl Iterator<Item = Payment> {
        self.payments().filter(move |it| it.is_final_bitcoin(self.invoice.terms, tip))
    }

    /// The invoice with the [payments of all methods](Self::payments).
    pub(crate) fn whole_invoice(&self) -> internal::Invoice {
        let Invoice { terms, decision, .. } = self.invoice;
        internal::Invoice { terms, payments: self.payments().collect(), decision }
    }

    /// The invoice's own time, which stands still at an unseen end.
    pub(crate) fn time_at(&self, time: u64) -> u64 {
        let end = self.invoice.terms.last_second();
        match () {
            () if self.is_unseen() => time.min(end),
            () if self.has_ended || self.reported.0 > end => time.max(end.saturating_add(1)),
            () => time,
        }
    }

    pub(crate) const fn is_unseen(&self) -> bool {
        self.is_end_unseen || !self.unseen_by.is_empty()
    }

    /// The state of the invoice at a moment.
    pub(crate) fn summary(&self, now: Now) -> Summary {
        self.whole_invoice().summary(self.time_at(now.time), now.tip)
    }

    /// Whether the price has a value in bitcoin. Otherwise, only issued money can pay it, and the amounts of the
    /// invoice have no other meaning than their part of the price.
    pub fn has_bitcoin_price(&self) -> bool {
        self.rate.is_some() || !matches!(self.price.unit(), Unit::Currency(_))
    }

    /// Whether the payer may get a Lightning invoice.
    pub(crate) fn takes_lightning(&self) -> bool {
        self.has_bitcoin_price() && self.options.allows(Method::Lightning)
    }

    /// The order number or another reference of the shop's software, if it is a JSON string.
    /// [`order_id`](Self::order_id) also reads JSON numbers.
    pub fn order(&self) -> Option<&str> {
        self.metadata.get("orderId")?.as_str()
    }

    /// The order number or another reference of the shop's software, as text.
    pub fn order_id(&self) -> Option<String> {
        match self.metadata.get("orderId")? {
            serde_json::Value::Number(number) => Some(number.to_string()),
            text => text.as_str().map(str::to_owned),
        }
    }

    /// Where the payer goes after paying. `{InvoiceId}` and `{OrderId}` in the address stand for the
    /// identifiers.
    pub(crate) fn redirect(&self) -> Option<String> {
        let order: String =
            form_urlencoded::byte_serialize(self.order_id().unwrap_or_default().as_bytes())
                .collect();
        let url = self.redirect_url.as_ref()?;
        Some(url.replace("{InvoiceId}", &self.id.to_string()).replace("{OrderId}", &order))
    }

    /// The unpaid Lightning invoice over the missing amount. If the payer chooses the amount, this is the newest unpaid invoice.
    pub fn request_for(&self, summary: &Summary) -> Option<&LightningRequest> {
        // Nodes on the route know the preimage of a paid invoice, and could keep a second payment.
        let is_paid = |request: &LightningRequest| {
            let source = PaymentSource::Lightning(request.payment_hash);
            self.payments().any(|payment| payment.source == source)
        };
        let is_due = |it: &LightningRequest| it.amount == summary.due || self.awaits_amount();
        self.requests.iter().rfind(|it| is_due(it) && !is_paid(it))
    }
}

/// The moment of a change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Now {
    /// Unix seconds.
    pub(crate) time: u64,
    /// The height of the newest bitcoin block.
    pub(crate) tip: u32,
}

/// Adds a new invoice.
pub(crate) fn insert(transaction: &WriteTransaction, record: &Record) -> Result<(), StoreError> {
    let terms = &record.invoice.terms;
    let id = record.id.0;
    let mut stored = record.clone();
    watch_address(transaction, &mut stored)?;
    store::put(&mut transaction.open_table(INVOICES)?, NAME, id, &stored)?;
    index::invoice(transaction, None, &stored)?;
    ends::index(transaction, &[], &stored)?;
    transaction.open_table(TIMELINE)?.insert((terms.created_at, id), ())?;
    transaction.open_table(WAKEUPS)?.insert((terms.last_second().saturating_add(1), id), ())?;
    for request in &record.requests {
        insert_hash(transaction, request, record.id)?;
    }
    webhooks::enqueue(transaction, record, None)
}

/// Lets the watchers find the address of an invoice, if it has one.
fn watch_address(transaction: &WriteTransaction, record: &mut Record) -> Result<(), StoreError> {
    let Some(address) = &record.address else { return Ok(()) };
    let (script, id) = (address.assume_checked_ref().script_pubkey(), record.id.0);
    transaction.open_table(SCRIPTS)?.insert(script.as_bytes(), id)?;
    transaction.open_table(UNSEEN_ENDS)?.insert((record.invoice.terms.last_second(), id), ())?;
    record.is_end_unseen = true;
    Ok(())
}

/// Adds an invoice for a Lightning payment that belongs to none, for example to an offer.
pub(crate) fn insert_unexpected(
    transaction: &WriteTransaction,
    payment_hash: sha256::Hash,
    amount: Msat,
    now: Now,
) -> Result<InvoiceId, StoreError> {
    let invoice = Invoice::new(Terms::new(amount, now.time, 0));
    let record = Record::new(Price::from(amount), None, invoice, now.tip);
    insert(transaction, &record)?;
    let hash = payment_hash.to_byte_array();
    transaction.open_table(PAYMENT_HASHES)?.insert(hash, record.id.0)?;
    Ok(record.id)
}

fn insert_hash(
    transaction: &WriteTransaction,
    request: &LightningRequest,
    id: InvoiceId,
) -> Result<(), StoreError> {
    let hash = request.payment_hash.to_byte_array();
    transaction.open_table(PAYMENT_HASHES)?.insert(hash, id.0)?;
    Ok(())
}

/// Changes an invoice, and writes the notifications that follow. Returns the new record, or `None` if
/// there is no such invoice.
pub(crate) fn update(
    transaction: &WriteTransaction,
    id: InvoiceId,
    now: Now,
    change: impl FnOnce(&mut Record),
) -> Result<Option<Record>, StoreError> {
    let mut invoices = transaction.open_table(INVOICES)?;
    // A damaged invoice must not stop the changes of others in the same transaction.
    let Some(before) = readable(store::get::<_, Record>(&invoices, NAME, id.0))? else {
        return Ok(None);
    };
    let mut record = before.clone();
    change(&mut record);
    balance::follow(transaction, &before, &mut record, now)?;
    top_up::follow(&mut record);
    invariants::of_invoice(&before, &record);
    if record.unseen_by != before.unseen_by {
        ends::index(transaction, &before.unseen_by, &record)?;
    }
    let is_changed = record != before;
    for request in record.requests.iter().filter(|it| !before.requests.contains(it)) {
        insert_hash(transaction, request, id)?;
    }
    if before.address.is_none() {
        watch_address(transaction, &mut record)?;
    }
    let (time, tip) = before.reported;
    let (old, new) = (before.whole_invoice(), record.whole_invoice());
    let happened = changes(
        Moment { invoice: &old, now: before.time_at(time), tip },
        Moment { invoice: &new, now: record.time_at(now.time), tip: now.tip },
    );
    record.has_ended = record.time_at(now.time) > record.invoice.terms.last_second();
    record.reported = (now.time, now.tip);
    for change in &happened {
        audit::received(transaction, now.time, &record, change)?;
        webhooks::enqueue(transaction, &record, Some(change))?;
    }
    let mut confirming = transaction.open_table(CONFIRMING)?;
    match new.is_final(now.tip) {
        true => drop(confirming.remove(id.0)?),
        false => drop(confirming.insert(id.0, ())?),
    }
    // Nothing to write: the next update compares with the stored moment again.
    if is_changed || !happened.is_empty() {
        store::put(&mut invoices, NAME, id.0, &record)?;
    }
    drop((invoices, confirming));
    if is_changed {
        index::invoice(transaction, Some(&before), &record)?;
    }
    remittances::follow(transaction, &record, now)?;
    Ok(Some(record))
}

/// Reports a damaged record in the log, and continues without it.
pub(crate) fn readable(
    record: Result<Option<Record>, StoreError>,
) -> Result<Option<Record>, StoreError> {
    match record {
        Err(error @ StoreError::Damaged { .. }) => {
            tracing::error!(%error, "an invoice is left out");
            Ok(None)
        }
        record => record,
    }
}

/// Updates the invoices whose time is over, at most `max` of them. Returns their identifiers.
pub(crate) fn wake_up(
    transaction: &WriteTransaction,
    now: Now,
    max: usize,
) -> Result<Vec<InvoiceId>, StoreError> {
    let mut wakeups = transaction.open_table(WAKEUPS)?;
    let due = wakeups.range(..=(now.time, u128::MAX))?.take(max);
    let due =
        due.map(|entry| Ok(entry?.0.value())).collect::<Result<Vec<_>, redb::StorageError>>()?;
    for &(time, id) in &due {
        wakeups.remove((time, id))?;
        update(transaction, InvoiceId(id), now, |_| {})?;
    }
    Ok(due.into_iter().map(|(_, id)| InvoiceId(id)).collect())
}

/// Lets an invoice expire, because the shop has looked at its address after its end.
pub(crate) fn see_end(
    transaction: &WriteTransaction,
    id: InvoiceId,
    now: Now,
) -> Result<(), StoreError> {
    if let Some(record) = update(transaction, id, now, |record| record.is_end_unseen = false)? {
        transaction.open_table(UNSEEN_ENDS)?.remove((record.invoice.terms.last_second(), id.0))?;
    }
    Ok(())
}

/// The same for all invoices whose last second was before `time`. Returns their identifiers.
pub(crate) fn see_ends(
    transaction: &WriteTransaction,
    time: u64,
    now: Now,
) -> Result<Vec<InvoiceId>, StoreError> {
    let mut unseen = transaction.open_table(UNSEEN_ENDS)?;
    let ids = unseen.extract_from_if(..(time, 0), |_, ()| true)?;
    let ids = ids.map(|entry| Ok(InvoiceId(entry?.0.value().1)));
    let ids = ids.collect::<Result<Vec<_>, redb::StorageError>>()?;
    drop(unseen);
    ids.iter().try_for_each(|&id| see_end(transaction, id, now))?;
    Ok(ids)
}

/// The earliest last second of the invoices whose end the shop has not seen.
pub(crate) fn first_unseen_end(read: &ReadTransaction) -> Result<Option<u64>, StoreError> {
    Ok(read.open_table(UNSEEN_ENDS)?.first()?.map(|(key, _)| key.value().0))
}

/// The invoices whose end the shop has not seen.
pub(crate) fn unseen(read: &ReadTransaction) -> Result<Vec<InvoiceId>, StoreError> {
    read.open_table(UNSEEN_ENDS)?.iter()?.map(|entry| Ok(InvoiceId(entry?.0.value().1))).collect()
}

/// Updates the invoices that wait for confirmations. Returns their identifiers.
pub(crate) fn confirm(
    transaction: &WriteTransaction,
    now: Now,
) -> Result<Vec<InvoiceId>, StoreError> {
    let confirming = transaction.open_table(CONFIRMING)?;
    let ids = confirming.iter()?.map(|entry| Ok(InvoiceId(entry?.0.value())));
    let ids = ids.collect::<Result<Vec<_>, redb::StorageError>>()?;
    drop(confirming);
    for &id in &ids {
        update(transaction, id, now, |_| {})?;
    }
    Ok(ids)
}

/// The invoice whose address has this script.
pub(crate) fn by_script(
    scripts: &impl ReadableTable<&'static [u8], u128>,
    script: &bitcoin::Script,
) -> Result<Option<InvoiceId>, StoreError> {
    Ok(scripts.get(script.as_bytes())?.map(|id| InvoiceId(id.value())))
}

/// The scripts of all addresses, for [`by_script`].
pub(crate) const SCRIPTS: TableDefinition<'_, &[u8], u128> = TableDefinition::new("scripts");

/// The invoice of a Lightning payment.
pub(crate) fn by_payment_hash(
    transaction: &WriteTransaction,
    hash: sha256::Hash,
) -> Result<Option<InvoiceId>, StoreError> {
    let hashes = transaction.open_table(PAYMENT_HASHES)?;
    Ok(hashes.get(hash.to_byte_array())?.map(|id| InvoiceId(id.value())))
}

/// Reads the invoice of a Lightning payment.
pub(crate) fn get_by_payment_hash(
    read: &ReadTransaction,
    hash: sha256::Hash,
) -> Result<Option<Record>, StoreError> {
    let id = read.open_table(PAYMENT_HASHES)?.get(hash.to_byte_array())?.map(|id| id.value());
    id.map_or(Ok(None), |id| get(read, InvoiceId(id)))
}

/// Reads an invoice while others are changed.
pub(crate) fn get_in(
    transaction: &WriteTransaction,
    id: InvoiceId,
) -> Result<Option<Record>, StoreError> {
    store::get(&transaction.open_table(INVOICES)?, NAME, id.0)
}

/// Reads an invoice.
pub(crate) fn get(read: &ReadTransaction, id: InvoiceId) -> Result<Option<Record>, StoreError> {
    store::get(&read.open_table(INVOICES)?, NAME, id.0)
}

/// Visits the invoices that were made since a time in Unix seconds, the oldest first.
pub(crate) fn each_since(
    read: &ReadTransaction,
    time: u64,
    mut visit: impl FnMut(Record),
) -> Result<(), StoreError> {
    let invoices = read.open_table(INVOICES)?;
    for entry in read.open_table(TIMELINE)?.range((time, 0)..)? {
        let (_, id) = entry?.0.value();
        readable(store::get(&invoices, NAME, id))?.into_iter().for_each(&mut visit);
    }
    Ok(())
}

/// The identifiers of the invoices that were made since a time in Unix seconds.
pub(crate) fn ids_since(read: &ReadTransaction, time: u64) -> Result<Vec<InvoiceId>, StoreError> {
    let timeline = read.open_table(TIMELINE)?;
    timeline.range((time, 0)..)?.map(|entry| Ok(InvoiceId(entry?.0.value().1))).collect()
}

/// Reads invoices, the newest first.
pub(crate) fn list(
    read: &ReadTransaction,
    skip: usize,
    take: usize,
    is_wanted: impl Fn(&Record) -> bool,
) -> Result<Vec<Record>, StoreError> {
    let (timeline, invoices) = (read.open_table(TIMELINE)?, read.open_table(INVOICES)?);
    let mut found = Vec::new();
    let mut skipped = 0;
    for entry in timeline.iter()?.rev() {
        if found.len() == take {
            break;
        }
        let (_, id) = entry?.0.value();
        let Some(record) = readable(store::get(&invoices, NAME, id))? else { continue };
        if !is_wanted(&record) {
            continue;
        }
        if skipped < skip {
            skipped += 1;
        } else {
            found.push(record);
        }
    }
    Ok(found)
}

/// Creates the tables, so that readers find them.
pub(crate) fn create_tables(transaction: &WriteTransaction) -> Result<(), StoreError> {
    transaction.open_table(INVOICES)?;
    transaction.open_table(TIMELINE)?;
    transaction.open_table(SCRIPTS)?;
    transaction.open_table(UNSEEN_ENDS)?;
    transaction.open_table(PAYMENT_HASHES)?;
    transaction.open_table(ends::ENDS)?;
    transaction.open_table(balance::NAMED)?;
    Ok(())
}
