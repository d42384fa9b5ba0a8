//! Invoices in the database.
//!
//! Every change of an invoice goes through [`update`]. It compares the invoice before and after,
//! and writes the notifications for the API client in the same transaction. So none is lost and
//! none is sent for a change that did not happen.

use bitcoin::{
    Address,
    address::NetworkUnchecked,
    hashes::{Hash as _, sha256},
};
use redb::{ReadTransaction, ReadableTable, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};
use warpline_money::{
    Invoice, Moment, Msat, PaymentSource, Price, Rate, Summary, Terms, Unit, changes,
};

use super::{
    audit,
    balance::{self, Assigned},
    bookings, expiries, index, invariants,
    journal::Writer,
    offers::{Account, IssuedOffer, LightningRequest},
    remittances, stand_in, top_up, webhooks,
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
/// The expiry queue: the Unix time at which each invoice expires, and the invoice.
const WAKEUPS: TableDefinition<'_, (u64, u128), ()> = TableDefinition::new("wakeups");
/// The invoices that change with the next bitcoin block.
const CONFIRMING: TableDefinition<'_, u128, ()> = TableDefinition::new("confirming");
/// The invoices whose address still needs a poll after their expiry, by their last payable second.
const UNPOLLED_EXPIRIES: TableDefinition<'_, (u64, u128), ()> = TableDefinition::new("unseen ends");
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
    /// The stablecoins with which the payer can pay.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub offers: Vec<IssuedOffer>,
    /// Lightning invoices, the newest last. There are several if the payer pays in parts.
    pub requests: Vec<LightningRequest>,
    /// What the API client has added, for example `orderId`.
    pub metadata: serde_json::Map<String, serde_json::Value>,
    /// Where the payer goes after paying.
    pub redirect_url: Option<String>,
    /// What happens to the money, if the shop sends it on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remittance: Option<Remittance>,
    /// The BOLT 11 description hash, if the payer's wallet already has the description, as with
    /// LNURL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) description_hash: Option<sha256::Hash>,
    /// Whether an anonymous client has asked for the invoice.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_public: bool,
    /// What the API client has chosen for this invoice.
    #[serde(default, skip_serializing_if = "InvoiceOptions::is_default")]
    pub(crate) options: InvoiceOptions,
    /// The bitcoin tip height when the invoice was made. Payments in earlier blocks belong to
    /// something else.
    pub(crate) created_tip: u32,
    /// Whether the invoice's address still needs a poll after the expiry time. Until then the
    /// invoice cannot expire, because a timely payment may be undetected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_end_unseen: bool,
    /// The watchers (polling tasks) of other payment methods that [must poll](expiries) after the
    /// expiry time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) unseen_by: Vec<String>,
    /// Whether an update has run after the expiry. A clock that is set back cannot reopen the
    /// invoice then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_ended: bool,
    /// How much of the received money is refunded, or kept by the merchant's decision.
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

    /// The time in Unix seconds and the bitcoin tip height to which the last notifications belong.
    pub(crate) const fn reported(&self) -> (u64, u32) {
        self.reported
    }

    pub(crate) const fn has_payments(&self) -> bool {
        !self.invoice.payments.is_empty()
    }

    /// The time at which to evaluate the invoice. It stops at the last payable second until all
    /// watchers have polled, and never falls back after the expiry.
    pub(crate) fn time_at(&self, time: u64) -> u64 {
        let end = self.invoice.terms.last_second();
        if self.awaits_final_poll() {
            time.min(end)
        } else if self.has_ended || self.reported.0 > end {
            time.max(end.saturating_add(1))
        } else {
            time
        }
    }

    pub(crate) const fn awaits_final_poll(&self) -> bool {
        self.is_end_unseen || !self.unseen_by.is_empty()
    }

    /// The state of the invoice at a moment.
    pub(crate) fn summary(&self, now: Now) -> Summary {
        self.invoice.summary(self.time_at(now.time), now.tip)
    }

    /// Whether the price has a value in bitcoin. Otherwise only a stablecoin can pay it, and the
    /// invoice's millisatoshi amounts are nominal: they only measure which fraction of the price is
    /// paid.
    pub fn has_bitcoin_price(&self) -> bool {
        self.rate.is_some() || !matches!(self.price.unit(), Unit::Currency(_))
    }

    /// Whether the point of sale has made the invoice.
    pub(crate) const fn is_counter_sale(&self) -> bool {
        self.options.next_sale.is_some()
    }

    /// Whether the payer may get a Lightning invoice.
    pub(crate) fn takes_lightning(&self) -> bool {
        self.has_bitcoin_price() && self.options.allows(Method::Lightning)
    }

    /// The order number or another reference of the API client, as text.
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
            self.invoice.payments.iter().any(|payment| payment.source == source)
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
    /// The bitcoin tip height.
    pub(crate) tip: u32,
}

/// Adds a new invoice.
pub(crate) fn insert(transaction: &WriteTransaction, record: &Record) -> Result<(), StoreError> {
    let terms = &record.invoice.terms;
    let id = record.id.0;
    debug_assert!(!record.has_payments(), "only `update` audits and reports payments");
    let mut stored = record.clone();
    watch_address(transaction, &mut stored)?;
    store::put(&mut transaction.open_table(INVOICES)?, NAME, id, &stored)?;
    index::invoice(transaction, None, &stored)?;
    expiries::index(transaction, &[], &stored)?;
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
    transaction
        .open_table(UNPOLLED_EXPIRIES)?
        .insert((record.invoice.terms.last_second(), id), ())?;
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
    let Some(before) = stand_in::read_or_replace(transaction, id, now)? else { return Ok(None) };
    let mut record = before.clone();
    change(&mut record);
    balance::on_invoice_changed(transaction, &before, &mut record, now)?;
    top_up::set_price_from_payments(&mut record);
    invariants::check_invoice_update(&before, &record);
    if record.unseen_by != before.unseen_by {
        expiries::index(transaction, &before.unseen_by, &record)?;
    }
    let is_changed = record != before;
    for request in record.requests.iter().filter(|it| !before.requests.contains(it)) {
        insert_hash(transaction, request, id)?;
    }
    if before.address.is_none() {
        watch_address(transaction, &mut record)?;
    }
    let (time, tip) = before.reported;
    let happened = changes(
        Moment { invoice: &before.invoice, now: before.time_at(time), tip },
        Moment { invoice: &record.invoice, now: record.time_at(now.time), tip: now.tip },
    );
    record.has_ended = record.time_at(now.time) > record.invoice.terms.last_second();
    record.reported = (now.time, now.tip);
    for change in &happened {
        audit::received(transaction, now.time, &record, change)?;
        webhooks::enqueue(transaction, &record, Some(change))?;
    }
    await_confirmations(transaction, &record, now.tip)?;
    // Skipping the write is safe if nothing has changed: the next update compares with the stored
    // `reported` again.
    if is_changed || !happened.is_empty() {
        store::put(&mut transaction.open_table(INVOICES)?, NAME, id.0, &record)?;
    }
    if is_changed {
        index::invoice(transaction, Some(&before), &record)?;
    }
    if record.has_payments() {
        Writer::at(transaction, now.time, |journal| bookings::invoice(journal, &record, now))?;
    }
    if let Some(rest) = record.assigned.rest.filter(|_| record.kept_amount() < before.kept_amount())
    {
        balance::withdraw_rest(transaction, rest, now)?;
    }
    remittances::advance(transaction, &record, now)?;
    Ok(Some(record))
}

/// Lets each block update an invoice until its payments are final.
pub(crate) fn await_confirmations(
    transaction: &WriteTransaction,
    record: &Record,
    tip: u32,
) -> Result<(), StoreError> {
    let mut confirming = transaction.open_table(CONFIRMING)?;
    match record.invoice.is_final(tip) {
        true => confirming.remove(record.id.0)?,
        false => confirming.insert(record.id.0, ())?,
    };
    Ok(())
}

/// Whether an invoice is within its time, or waits for confirmations.
pub(crate) fn awaits_money(read: &ReadTransaction) -> Result<bool, StoreError> {
    Ok(read.open_table(WAKEUPS)?.first()?.is_some()
        || read.open_table(CONFIRMING)?.first()?.is_some())
}

/// The invoice `id`, unless it is damaged.
pub(crate) fn readable(
    transaction: &WriteTransaction,
    id: Option<InvoiceId>,
) -> Result<Option<Record>, StoreError> {
    id.map_or(Ok(None), |id| skip_damaged(get_in(transaction, id)))
}

/// Reports a damaged record in the log, and continues without it.
pub(crate) fn skip_damaged(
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
pub(crate) fn expire_due(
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

/// Lets an invoice expire, because its address was polled after the expiry time.
pub(crate) fn mark_expiry_polled(
    transaction: &WriteTransaction,
    id: InvoiceId,
    now: Now,
) -> Result<(), StoreError> {
    if let Some(record) = update(transaction, id, now, |record| record.is_end_unseen = false)? {
        transaction
            .open_table(UNPOLLED_EXPIRIES)?
            .remove((record.invoice.terms.last_second(), id.0))?;
    }
    Ok(())
}

/// Does [`mark_expiry_polled`] for all invoices whose last second is before `time`. Returns their
/// identifiers.
pub(crate) fn mark_polled_until(
    transaction: &WriteTransaction,
    time: u64,
    now: Now,
) -> Result<Vec<InvoiceId>, StoreError> {
    let mut unpolled = transaction.open_table(UNPOLLED_EXPIRIES)?;
    let ids = unpolled.extract_if(..(time, 0), |_, ()| true)?;
    let ids = ids.map(|entry| Ok(InvoiceId(entry?.0.value().1)));
    let ids = ids.collect::<Result<Vec<_>, redb::StorageError>>()?;
    drop(unpolled);
    ids.iter().try_for_each(|&id| mark_expiry_polled(transaction, id, now))?;
    Ok(ids)
}

/// The earliest time in [`UNPOLLED_EXPIRIES`].
pub(crate) fn first_unpolled_expiry(read: &ReadTransaction) -> Result<Option<u64>, StoreError> {
    Ok(read.open_table(UNPOLLED_EXPIRIES)?.first()?.map(|(key, _)| key.value().0))
}

/// The invoices whose address still needs a poll after their expiry. Of those that ended before
/// `overdue`, it returns only the newest `max_overdue`.
pub(crate) fn unpolled(
    read: &ReadTransaction,
    overdue: u64,
    max_overdue: usize,
) -> Result<Vec<InvoiceId>, StoreError> {
    let unpolled = read.open_table(UNPOLLED_EXPIRIES)?;
    let older = unpolled.range(..(overdue, 0))?.rev().take(max_overdue);
    let entries = unpolled.range((overdue, 0)..)?.chain(older);
    entries.map(|entry| Ok(InvoiceId(entry?.0.value().1))).collect()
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

/// Reads an invoice within a write transaction.
pub(crate) fn get_in(
    transaction: &WriteTransaction,
    id: InvoiceId,
) -> Result<Option<Record>, StoreError> {
    store::get(&transaction.open_table(INVOICES)?, NAME, id.0)
}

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
        if let Some(record) = skip_damaged(store::get(&invoices, NAME, id))? {
            visit(record);
        }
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
        let Some(record) = skip_damaged(store::get(&invoices, NAME, id))? else { continue };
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
    transaction.open_table(WAKEUPS)?;
    transaction.open_table(CONFIRMING)?;
    transaction.open_table(UNPOLLED_EXPIRIES)?;
    transaction.open_table(PAYMENT_HASHES)?;
    transaction.open_table(stand_in::LOST)?;
    transaction.open_table(expiries::EXPIRIES)?;
    transaction.open_table(balance::PULL_PAYMENTS_BY_INVOICE)?;
    Ok(())
}
