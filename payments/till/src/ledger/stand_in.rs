//! Replaces an invoice that cannot be decoded or that a backup lacks, so that its money is still booked.

use std::collections::HashMap;

use redb::{ReadTransaction, ReadableTable as _, TableDefinition, WriteTransaction};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use warpline_money::{Decision, Invoice, Price, Terms, Unit};

use super::{
    Now, index,
    record::{INVOICES, SCRIPTS, TIMELINE},
    top_up::ANY_AMOUNT,
};
use crate::{
    InvoiceId, Record,
    options::TopUp,
    store::{self, StoreError},
};

/// The bytes of the replaced invoices.
const UNREADABLE: TableDefinition<'_, u128, &[u8]> = TableDefinition::new("unreadable invoices");
const LOST_NAME: &str = "lost invoices";
/// A stand-in for each address that a restore has skipped. Its first payment makes it an invoice.
pub(crate) const LOST: TableDefinition<'_, u128, &[u8]> = TableDefinition::new(LOST_NAME);

struct Fields<'a>(HashMap<String, &'a RawValue>);

impl Fields<'_> {
    fn get<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        serde_json::from_str(self.0.get(name)?.get()).ok()
    }
}

/// An invoice with the readable fields. It is `Invalid`, so its money waits for the owner's decision.
fn salvage(id: InvoiceId, bytes: &[u8], now: Now) -> Record {
    let fields = Fields(serde_json::from_slice(bytes).unwrap_or_default());
    let invoice =
        fields.get("invoice").unwrap_or_else(|| Invoice::new(Terms::new(ANY_AMOUNT, now.time, 0)));
    let invoice = Invoice { decision: Some(Decision::Invalid), ..invoice };
    let price = fields.get("price").unwrap_or_else(|| Price::zero(Unit::Satoshi));
    let mut record = Record::new(price, fields.get("rate"), invoice, now.tip);
    record.id = id;
    let has_no_price = price.amount().is_zero() && record.invoice.terms.amount == ANY_AMOUNT;
    record.options.top_up = has_no_price.then_some(TopUp::Open);
    record.created_tip = fields.get("created_tip").unwrap_or(0);
    record.address = fields.get("address");
    record.account = fields.get("account");
    record.offers = fields.get("offers").unwrap_or_default();
    record.requests = fields.get("requests").unwrap_or_default();
    // Within a list, the metadata is nested as deeply as within a record.
    let metadata =
        fields.0.get("metadata").and_then(|it| serde_json::from_str(&format!("[{it}]")).ok());
    [record.metadata] = metadata.unwrap_or_default();
    record
}

/// Watches an address that the shop may have given out after a backup, which ends at `since`.
pub(crate) fn expect_lost(
    transaction: &WriteTransaction,
    address: &bitcoin::Address,
    since: Now,
    now: u64,
) -> Result<(), StoreError> {
    let mut record = salvage(InvoiceId::random(), &[], since);
    record.created_tip = since.tip;
    record.invoice.terms.expires_at = now;
    record.address = Some(address.as_unchecked().clone());
    record.metadata.insert("itemDesc".to_owned(), "An invoice that the backup lacks".into());
    let mut scripts = transaction.open_table(SCRIPTS)?;
    if scripts.get(address.script_pubkey().as_bytes())?.is_none() {
        scripts.insert(address.script_pubkey().as_bytes(), record.id.0)?;
        store::put(&mut transaction.open_table(LOST)?, LOST_NAME, record.id.0, &record)?;
    }
    Ok(())
}

pub(crate) fn lost_ids(read: &ReadTransaction) -> Result<Vec<InvoiceId>, StoreError> {
    read.open_table(LOST)?.iter()?.map(|row| Ok(InvoiceId(row?.0.value()))).collect()
}

/// Reads an invoice or its stand-in.
pub(crate) fn read(
    read: &ReadTransaction,
    id: InvoiceId,
    now: Now,
) -> Result<Option<Record>, StoreError> {
    let Some(stored) = read.open_table(INVOICES)?.get_owned(id.0)? else {
        return store::get(&read.open_table(LOST)?, LOST_NAME, id.0);
    };
    Ok(Some(
        serde_json::from_slice(stored.value()).unwrap_or_else(|_| salvage(id, stored.value(), now)),
    ))
}

/// As [`read`], but stores the stand-in.
pub(crate) fn read_or_replace(
    transaction: &WriteTransaction,
    id: InvoiceId,
    now: Now,
) -> Result<Option<Record>, StoreError> {
    let mut invoices = transaction.open_table(INVOICES)?;
    let record = if let Some(stored) = invoices.get(id.0)? {
        match serde_json::from_slice(stored.value()) {
            Ok(record) => return Ok(Some(record)),
            Err(error) => {
                tracing::error!(%error, invoice = %id, "an unreadable invoice is marked invalid")
            }
        }
        transaction.open_table(UNREADABLE)?.insert(id.0, stored.value())?;
        // The sums of sales may contain the invoice, and its share cannot be computed any more.
        index::mark_incomplete(transaction)?;
        salvage(id, stored.value(), now)
    } else if let Some(lost) = transaction.open_table(LOST)?.remove(id.0)? {
        let record: Record = store::decode(lost.value(), LOST_NAME)?;
        transaction.open_table(TIMELINE)?.insert((record.invoice.terms.created_at, id.0), ())?;
        record
    } else {
        return Ok(None);
    };
    store::put(&mut invoices, "invoices", id.0, &record)?;
    index::invoice(transaction, None, &record)?;
    Ok(Some(record))
}
