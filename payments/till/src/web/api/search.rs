//! Lists the invoices that a query selects.

use std::str::FromStr;

use axum::{
    Json,
    extract::{RawQuery, State},
};
use warpline_money::Status;

use super::{ApiResult, Caller, error::ApiError, format, params::Params, period};
use crate::{
    Shop,
    shop::{rights::Right, search::Filter},
};

/// The maximum number of invoices in one response.
const MAX_LIST: usize = 1_000;
const DEFAULT_LIST: usize = 50;

/// A status in a query, also with the names of BTCPay Server's first API.
struct StatusParam(Status);

impl FromStr for StatusParam {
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

/// Reads the search filter; `None` if it matches nothing.
///
/// A client with an unset variable sends a parameter without a value. If that matched all invoices,
/// the client would mistake another customer's paid invoice for the one that it looks for.
fn filter(query: &mut Params) -> Result<Option<Filter>, ApiError> {
    let period = period::read(query)?;
    let mut orders = query.list("orderId")?;
    orders.extend(query.has_empty("orderId").then(String::new));
    let statuses: Vec<_> =
        query.list("status")?.into_iter().map(|StatusParam(status)| status).collect();
    let mut text = query.get::<String>("textSearch")?;
    let has_empty = text.take_if(|text| text.trim().is_empty()).is_some()
        || query.has_empty("textSearch")
        || (query.has_empty("status") && statuses.is_empty());
    // An empty parameter is harmless if an order or a text already narrows the search.
    let matches_nothing = has_empty && orders.is_empty() && text.is_none();
    let (from, until) = (period.since.unwrap_or(0), period.until);
    Ok((!matches_nothing).then_some(Filter { orders, statuses, text, price: None, from, until }))
}

pub(super) async fn list(
    caller: Caller,
    State(shop): State<Shop>,
    RawQuery(query): RawQuery,
) -> ApiResult {
    caller.require(Right::ViewInvoices)?;
    let mut query = Params::of_query(query);
    let filter = filter(&mut query)?;
    let (skip, take) = (query.get("skip")?.unwrap_or(0), query.get("take")?);
    let has_methods = query.flag("includePaymentMethods")?.unwrap_or(false);
    // The shop archives no invoices.
    query.flag("includeArchived")?;
    query.deny_unknown()?;
    let take = take.unwrap_or(DEFAULT_LIST).min(MAX_LIST + 1);
    let records = filter.map_or(Ok(Vec::new()), |filter| shop.search(&filter, skip, take))?;
    if records.len() > MAX_LIST {
        // A client would mistake a truncated list for the last page.
        let problem = format!("an answer has at most {MAX_LIST} invoices: use `skip` for more");
        return Err(ApiError::invalid("take", problem));
    }
    let invoices = records.iter().map(|it| format::invoice_with(&shop, it, has_methods));
    Ok(Json(invoices.collect::<Result<_, _>>()?))
}
