//! Files for the banks of partners, and from them. BTCPay Server has no such requests.
//!
//! A *partner* is a company that pays the shop's remittances out to the receivers' bank accounts.

use axum::{
    Json,
    body::Bytes,
    extract::{RawQuery, State},
    http::header::CONTENT_TYPE,
    response::{IntoResponse, Response},
};
use serde_json::json;
use warpline_money::Currency;

use super::{ApiResult, Caller, error::ApiError, params::Params};
use crate::{
    Permission, Shop,
    ledger::remittances::bank::{BankError, PayoutUpdate},
};

/// Writes a credit transfer order (ISO 20022 `pain.001`) for the payouts that wait for a partner.
/// The parameter `again` names an earlier order to write once more.
pub(super) async fn order(
    caller: Caller,
    State(shop): State<Shop>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    caller.require(Permission::Pay)?;
    let mut query = Params::of_query(caller.dialect.query(query)?);
    let (code, again) = (query.get::<String>("currency")?, query.get("again")?);
    query.deny_unknown()?;
    let unknown = || ApiError::invalid("currency", "expected a currency code such as `EUR`");
    let currency = code.map(|it| Currency::from_code(&it.to_uppercase()).ok_or_else(unknown));
    let currency = currency.transpose()?;
    let file = shop.remittances().order_payouts(currency, again).await.map_err(to_api_error)?;
    Ok(([(CONTENT_TYPE, "application/xml")], file).into_response())
}

/// Reads a statement or a status report of a partner's bank, or a ZIP archive of them, and answers with the payouts in it.
pub(super) async fn statement(caller: Caller, State(shop): State<Shop>, file: Bytes) -> ApiResult {
    caller.require(Permission::Pay)?;
    let updates = shop.remittances().read_payouts(&file).await.map_err(to_api_error)?;
    let describe = |PayoutUpdate { id, payout, state, open, reason }: &PayoutUpdate| {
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
    Ok(Json(updates.iter().map(describe).collect()))
}

fn to_api_error(error: BankError) -> ApiError {
    match error {
        BankError::Store(error) => error.into(),
        error => ApiError::invalid("file", error),
    }
}
