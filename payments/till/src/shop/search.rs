//! Finds invoices by their order, their status, a text or their time.

use serde_json::Value;
use warpline_money::Status;

use super::Shop;
use crate::{
    Record,
    ledger::{payments, record},
    store::StoreError,
};

/// What an invoice must match. An empty list accepts every invoice, and so does the default.
#[derive(Clone, Debug)]
pub(crate) struct Filter {
    pub(crate) orders: Vec<String>,
    pub(crate) statuses: Vec<Status>,
    /// The start of one of the invoice's terms. Case and outer spaces do not count.
    pub(crate) text: Option<String>,
    /// The first second in which the invoice may have been made, in Unix time.
    pub(crate) from: u64,
    /// The last such second.
    pub(crate) until: u64,
}

impl Default for Filter {
    fn default() -> Self {
        Self { orders: Vec::new(), statuses: Vec::new(), text: None, from: 0, until: u64::MAX }
    }
}

impl Shop {
    /// Returns up to `take` invoices that match, the newest first, after the first `skip` of them.
    pub(crate) fn search(
        &self,
        filter: &Filter,
        skip: usize,
        take: usize,
    ) -> Result<Vec<Record>, StoreError> {
        let text = filter.text.as_ref().map(|text| text.trim().to_lowercase());
        self.list(skip, take, |record| {
            let has_text =
                |text: &String| terms(record).any(|term| term.to_lowercase().starts_with(text));
            (filter.from..=filter.until).contains(&record.invoice.terms.created_at)
                && (filter.orders.is_empty()
                    || record.order_id().is_some_and(|order| filter.orders.contains(&order)))
                && (filter.statuses.is_empty()
                    || filter.statuses.contains(&self.summary(record).status))
                && text.as_ref().is_none_or(has_text)
        })
    }

    /// Visits the invoices that were made since a time in Unix seconds, the oldest first.
    pub(crate) fn each_since(
        &self,
        since_s: u64,
        mut visit: impl FnMut(Record),
    ) -> Result<(), StoreError> {
        let read = self.store().read()?;
        for id in record::ids_since(&read, since_s)? {
            record::readable(record::get(&read, id))?.into_iter().for_each(&mut visit);
        }
        Ok(())
    }
}

/// The texts by whose start `textSearch` finds an invoice.
fn terms(record: &Record) -> impl Iterator<Item = String> {
    let own = [
        Some(record.id.to_string()),
        record.order_id(),
        record.metadata.get("buyerEmail").and_then(Value::as_str).map(str::to_owned),
        Some(record.price.amount().to_string()),
        record.has_bitcoin_price().then(|| payments::in_bitcoin(record.invoice.terms.amount)),
        record.address.as_ref().map(|address| address.assume_checked_ref().to_string()),
        record.account.as_ref().map(|account| account.address.to_string()),
    ];
    let requests = record.requests.iter();
    (own.into_iter().flatten())
        .chain(requests.flat_map(|it| [it.bolt11.clone(), it.payment_hash.to_string()]))
        .chain(record.offers.iter().map(|offer| offer.address.to_string()))
        .chain(record.invoice.payments.iter().map(|it| payments::payment_id(&it.source)))
        .chain(record.options.search_terms.iter().cloned())
}
