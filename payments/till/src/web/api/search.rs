//! Lists the invoices that a query selects.

use std::str::FromStr;

use axum::extract::{RawQuery, State};
use warpline_money::Status;

use super::{Answer, Caller, dialect::Subject, error::ApiError, format, members::Members, period};
use crate::{
    Shop,
    shop::{rights::Right, search::Filter},
};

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

/// `None` if the query matches nothing. A client whose variable is unset sends an empty filter, and would
/// take another customer's paid invoice for its own.
fn filter(query: &mut Members) -> Result<Option<Filter>, ApiError> {
    let period = period::read(query)?;
    let mut orders = query.list("orderId")?;
    orders.extend(query.has_empty("orderId").then(String::new));
    let statuses: Vec<_> = query.list("status")?.into_iter().map(|Wanted(status)| status).collect();
    let mut text = query.get::<String>("textSearch")?;
    let has_empty = text.take_if(|text| text.trim().is_empty()).is_some()
        || query.has_empty("textSearch")
        || (query.has_empty("status") && statuses.is_empty());
    // Beside an order or a text, an empty field of a form cannot add other orders.
    let is_void = has_empty && orders.is_empty() && text.is_none();
    let (from, until) = (period.since.unwrap_or(0), period.until);
    Ok((!is_void).then_some(Filter { orders, statuses, text, from, until }))
}

pub(super) async fn list(
    caller: Caller,
    State(shop): State<Shop>,
    RawQuery(query): RawQuery,
) -> Answer {
    caller.can(Right::ViewInvoices)?;
    let mut query = Members::of_query(caller.dialect.query(query)?);
    let filter = filter(&mut query)?;
    let (skip, take) = (query.get("skip")?.unwrap_or(0), query.get("take")?);
    let has_methods = query.flag("includePaymentMethods")?.unwrap_or(false);
    // The shop archives no invoices.
    query.flag("includeArchived")?;
    query.end()?;
    let take = take.unwrap_or(DEFAULT_LIST).min(MAX_LIST + 1);
    let records = filter.map_or(Ok(Vec::new()), |filter| shop.search(&filter, skip, take))?;
    if records.len() > MAX_LIST {
        // A client would take a shorter list for the last one.
        let problem = format!("an answer has at most {MAX_LIST} invoices: use `skip` for more");
        return Err(ApiError::invalid("take", problem));
    }
    let invoices = records.iter().map(|it| format::invoice_with(&shop, it, has_methods));
    Ok(caller.dialect.answer(Subject::Invoice, invoices.collect()))
}
