//! Lists the invoices that a query selects.

use std::str::FromStr;

use axum::{
    Json,
    extract::{RawQuery, State},
};
use warpline_money::Status;

use super::{Answer, Caller, error::ApiError, format, members::Members, period};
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

fn filter(query: &mut Members) -> Result<Filter, ApiError> {
    let period = period::read(query)?;
    Ok(Filter {
        orders: query.list("orderId")?,
        statuses: query.list("status")?.into_iter().map(|Wanted(status)| status).collect(),
        text: query.get("textSearch")?,
        from: period.since.unwrap_or(0),
        until: period.until,
    })
}

pub(super) async fn list(
    caller: Caller,
    State(shop): State<Shop>,
    RawQuery(query): RawQuery,
) -> Answer {
    caller.can(Right::ViewInvoices)?;
    let mut query = Members::of_query(query);
    let filter = filter(&mut query)?;
    let (skip, take) = (query.get("skip")?.unwrap_or(0), query.get("take")?);
    let has_methods = query.flag("includePaymentMethods")?.unwrap_or(false);
    // The shop archives no invoices.
    query.flag("includeArchived")?;
    query.end()?;
    let take = take.unwrap_or(DEFAULT_LIST).min(MAX_LIST + 1);
    let records = shop.search(&filter, skip, take)?;
    if records.len() > MAX_LIST {
        // A client would take a shorter list for the last one.
        let problem = format!("an answer has at most {MAX_LIST} invoices: use `skip` for more");
        return Err(ApiError::invalid("take", problem));
    }
    Ok(Json(records.iter().map(|it| format::invoice_with(&shop, it, has_methods)).collect()))
}
