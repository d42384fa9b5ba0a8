//! Lists the invoices that a query selects.

use std::str::FromStr;

use axum::{
    Json,
    extract::{RawQuery, State},
};
use serde_json::Value;
use warpline_money::Status;

use super::{Answer, Caller, error::ApiError, format, members::Members, period};
use crate::{Permission, Record, Shop, ledger::payments};

/// The most invoices in one answer.
const MAX_LIST: usize = 1_000;
const DEFAULT_LIST: usize = 50;

/// A status in a query, also with the names of BTCPay Server's first API.
struct Wanted(Status);

impl FromStr for Wanted {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, &'static str> {
        Ok(Self(match name.trim().to_lowercase().as_str() {
            "new" => Status::New,
            "processing" | "paid" => Status::Processing,
            "settled" | "confirmed" | "complete" => Status::Settled,
            "expired" => Status::Expired,
            "invalid" => Status::Invalid,
            _ => return Err("expected New, Processing, Settled, Expired or Invalid"),
        }))
    }
}

/// The filters of a list.
struct Filter {
    orders: Vec<String>,
    statuses: Vec<Wanted>,
    /// In lower case.
    text: Option<String>,
    from: u64,
    until: u64,
}

impl Filter {
    fn read(query: &mut Members) -> Result<Self, ApiError> {
        let period = period::read(query)?;
        Ok(Self {
            orders: query.list("orderId")?,
            statuses: query.list("status")?,
            text: query.get::<String>("textSearch")?.map(|text| text.trim().to_lowercase()),
            from: period.since.unwrap_or(0),
            until: period.until,
        })
    }

    fn accepts(&self, shop: &Shop, record: &Record) -> bool {
        let has_status = |wanted: &Wanted| wanted.0 == shop.summary(record).status;
        let has_text =
            |text: &String| terms(record).any(|term| term.to_lowercase().starts_with(text));
        (self.from..=self.until).contains(&record.invoice.terms.created_at)
            && (self.orders.is_empty()
                || record.order_id().is_some_and(|order| self.orders.contains(&order)))
            && (self.statuses.is_empty() || self.statuses.iter().any(has_status))
            && self.text.as_ref().is_none_or(has_text)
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

pub(super) async fn list(
    caller: Caller,
    State(shop): State<Shop>,
    RawQuery(query): RawQuery,
) -> Answer {
    caller.can(Permission::View)?;
    let mut query = Members::of_query(query);
    let filter = Filter::read(&mut query)?;
    let (skip, take) = (query.get("skip")?.unwrap_or(0), query.get("take")?);
    let has_methods = query.flag("includePaymentMethods")?.unwrap_or(false);
    // The shop archives no invoices.
    query.flag("includeArchived")?;
    query.end()?;
    let take = take.unwrap_or(DEFAULT_LIST).min(MAX_LIST + 1);
    let records = shop.list(skip, take, |record| filter.accepts(&shop, record))?;
    if records.len() > MAX_LIST {
        // A client would take a shorter list for the last one.
        let problem = format!("an answer has at most {MAX_LIST} invoices: use `skip` for more");
        return Err(ApiError::invalid("take", problem));
    }
    Ok(Json(records.iter().map(|it| format::invoice_with(&shop, it, has_methods)).collect()))
}
