//! Quotes for [remittances](crate::Remittance). BTCPay Server has no such requests.

use axum::{
    Json,
    extract::{Path, State},
};
use serde_json::{Value, json};
use warpline_money::{Price, Unit};

use super::{ApiResult, Caller, error::ApiError, format, params::Params};
use crate::{BankReceiver, MarketRate, Permission, Quote, Receiver, Shop};

/// Reads `destination`: a string names a wallet, and an object a bank account.
fn receiver(request: &mut Params) -> Result<Receiver, ApiError> {
    let mut bank = match request.value("destination")? {
        Some(Value::String(to)) => return Ok(Receiver::Wallet(to)),
        Some(Value::Object(bank)) => Params::from(bank),
        _ => return Err(ApiError::invalid("destination", "expected a wallet or a bank account")),
    };
    let Some(Unit::Currency(currency)) = bank.get("destination.currency")? else {
        return Err(ApiError::invalid("destination.currency", "expected a code such as `EUR`"));
    };
    let (name, account) =
        (bank.required("destination.name")?, bank.required("destination.account")?);
    let bic = bank.get("destination.bic")?;
    bank.deny_unknown()?;
    Ok(Receiver::Bank(BankReceiver { currency, name, account, bic }))
}

pub(super) async fn create(
    caller: Caller,
    State(shop): State<Shop>,
    mut request: Params,
) -> ApiResult {
    caller.require(Permission::Sell)?;
    let (to, price) = (receiver(&mut request)?, super::price(&mut request, "amount", "currency")?);
    request.deny_unknown()?;
    let quote = shop.quote(to, price).await?;
    Ok(Json(describe(&shop, &quote)))
}

/// Takes a quote, and answers with its invoice.
pub(super) async fn take(
    caller: Caller,
    State(shop): State<Shop>,
    path: Path<String>,
) -> ApiResult {
    caller.require(Permission::Sell)?;
    let key = super::id(path, "quote")?;
    let mut invoice = format::invoice(&shop, &shop.take_quote(key).await?)?;
    // Link to the remittance's page. Unlike the invoice's, it also shows whether the receiver has
    // got the money.
    invoice["checkoutLink"] = json!(shop.remittance_link(key));
    Ok(Json(invoice))
}

fn describe(shop: &Shop, quote: &Quote) -> Value {
    let money = |price: &Price| json!({ "amount": price.amount().to_string(), "currency": price.unit().code() });
    let fees = quote.fees.iter().map(
        |fee| json!({ "name": fee.name, "recipient": fee.taker, "amount": money(&fee.amount) }),
    );
    let key = quote.remittance.key;
    json!({
        "id": key,
        "checkoutLink": shop.remittance_link(key),
        "destination": quote.remittance.to,
        "pays": money(&quote.price),
        "fees": fees.collect::<Vec<_>>(),
        "arrives": money(&quote.arrives),
        "rates": quote.rate.iter().chain(&quote.receiver_rate).map(rate).collect::<Vec<_>>(),
        "expirationTime": quote.expires_at,
    })
}

/// The price of one bitcoin, with its sources.
pub(super) fn rate(MarketRate { rate, sources }: &MarketRate) -> Value {
    json!({
        "currency": rate.currency.code(),
        "perBitcoin": rate.per_bitcoin.to_string(),
        "sources": **sources,
    })
}
