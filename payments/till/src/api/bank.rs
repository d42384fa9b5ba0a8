//! Files for the banks of partners, and from them. BTCPay Server has no such requests.

use axum::{
    Json,
    body::Bytes,
    extract::{RawQuery, State},
    http::header::CONTENT_TYPE,
    response::{IntoResponse, Response},
};
use serde_json::{Value, json};
use warpline_money::Currency;

use super::{Caller, error::ApiError};
use crate::{
    Permission, Shop,
    pages::field,
    remittances::bank::{BankError, PayoutNews},
};

/// Orders the payouts that wait for a partner (`pain.001`).
pub(super) async fn order(
    caller: Caller,
    State(shop): State<Shop>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    caller.can(Permission::Pay)?;
    let query = query.unwrap_or_default();
    let code = field(query.as_bytes(), "currency");
    let currency = code.and_then(|code| Currency::from_code(&code.to_uppercase()));
    let again = field(query.as_bytes(), "again").filter(|order| !order.is_empty());
    let file = shop.order_payouts(currency, again).await.map_err(refuse)?;
    Ok(([(CONTENT_TYPE, "application/xml")], file).into_response())
}

/// Reads a statement or a status report of a partner's bank, or a ZIP archive of them, and answers with the payouts in it.
pub(super) async fn statement(
    caller: Caller,
    State(shop): State<Shop>,
    file: Bytes,
) -> Result<Json<Value>, ApiError> {
    caller.can(Permission::Pay)?;
    let news = shop.read_payouts(&file).await.map_err(refuse)?;
    let describe = |PayoutNews { id, payout, state, open, reason }: &PayoutNews| {
        json!({
            "id": id,
            "name": payout.name,
            "account": payout.account,
            "amount": payout.amount.amount().to_string(),
            "currency": payout.amount.unit().code(),
            "open": open.to_string(),
            "state": state,
            "reason": reason,
        })
    };
    Ok(Json(news.iter().map(describe).collect()))
}

fn refuse(error: BankError) -> ApiError {
    match error {
        BankError::Store(error) => error.into(),
        error => ApiError::invalid("file", error),
    }
}
