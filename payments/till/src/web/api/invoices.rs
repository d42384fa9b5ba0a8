//! Creates, reads and updates invoices.

use axum::{
    Json,
    extract::{Path, RawQuery, State},
    http::HeaderMap,
};
use serde_json::{Map, Value, json};
use warpline_money::Decision;

use super::{
    ApiResult, Caller,
    checkout::{self, Checkout},
    error::ApiError,
    format,
    params::Params,
    price::PriceParams,
};
use crate::{
    InvoiceId, NewInvoice, Permission, Record, Shop, options::ReceiptOptions, shop::rights::Right,
};

/// The longest metadata of an invoice in bytes. The same holds for its search terms.
const MAX_METADATA: usize = 64 << 10;

pub(super) async fn create(
    caller: Caller,
    State(shop): State<Shop>,
    headers: HeaderMap,
    body: String,
) -> ApiResult {
    caller.require(Permission::Sell)?;
    let mut request = Params::of_body(&body)?;
    let price_params = PriceParams::read(&mut request)?;
    let metadata = checked(request.object("metadata")?.unwrap_or_default())?;
    let Checkout { valid_for_s, redirect_url, mut options } =
        Checkout::read(request.inner("checkout")?, &shop)?;
    options.receipt = receipt(request.inner("receipt")?)?;
    options.search_terms = request.list("additionalSearchTerms")?;
    if options.search_terms.iter().map(String::len).sum::<usize>() > MAX_METADATA {
        let problem = format!("longer than {MAX_METADATA} bytes");
        return Err(ApiError::invalid("additionalSearchTerms", problem));
    }
    // `orderId` and `orderUrl` belong in `metadata`. At the top level, they are tolerated if they
    // have the same value there.
    request.skip_unchanged(
        &json!({ "orderId": metadata.get("orderId"), "orderUrl": metadata.get("orderUrl") }),
    );
    request.deny_related(&checkout::PATHS, &checkout::TOPICS)?;
    let price = price_params.price(&shop, &mut options)?;
    let once = super::idempotency_key(&headers, &body);
    let new =
        NewInvoice { valid_for_s, metadata, redirect_url, once, options, ..NewInvoice::new(price) };
    let record = shop.create(new).await?;
    Ok(Json(format::invoice(&shop, &record)?))
}

fn receipt(mut params: Params) -> Result<ReceiptOptions, ApiError> {
    let options = ReceiptOptions {
        enabled: params.flag("receipt.enabled")?,
        show_qr: params.flag("receipt.showQR")?,
        show_payments: params.flag("receipt.showPayments")?,
    };
    params.deny_misspelt(&[]).map(|()| options)
}

/// Checks that the database can read the metadata again. serde_json accepts some documents whose
/// written form is nested too deeply.
fn checked(metadata: Map<String, Value>) -> Result<Map<String, Value>, ApiError> {
    let written = Value::Object(metadata).to_string();
    if written.len() > MAX_METADATA {
        return Err(ApiError::invalid("metadata", format!("longer than {MAX_METADATA} bytes")));
    }
    serde_json::from_str(&written).map_err(|error| ApiError::invalid("metadata", error))
}

pub(super) async fn get(
    caller: Caller,
    State(shop): State<Shop>,
    path: Path<String>,
    RawQuery(query): RawQuery,
) -> ApiResult {
    caller.require(Right::ViewInvoices)?;
    let mut query = Params::of_query(query);
    let has_methods = query.flag("includePaymentMethods")?.unwrap_or(false);
    query.deny_misspelt(&[])?;
    let id = super::id(path, "invoice")?;
    let record = if has_methods { shop.with_all_methods(id).await? } else { shop.get(id)? };
    let record = record.ok_or(ApiError::NotFound("invoice"))?;
    Ok(Json(format::invoice_with(&shop, &record, has_methods)?))
}

pub(super) async fn update(
    caller: Caller,
    State(shop): State<Shop>,
    path: Path<String>,
    mut request: Params,
) -> ApiResult {
    caller.require(Permission::Sell)?;
    let (id, metadata) = (super::id(path, "invoice")?, request.object("metadata")?);
    // Some clients send the whole invoice back.
    request.skip_unchanged(&format::invoice(&shop, &find(&shop, id)?)?);
    for name in ["amount", "currency", "checkout", "status", "expirationTime"] {
        request.refuse(name, "this request changes only `metadata`")?;
    }
    request.deny_misspelt(&[])?;
    let metadata =
        metadata.ok_or_else(|| ApiError::invalid("metadata", "`metadata` is missing"))?;
    let record = shop.set_metadata(id, checked(metadata)?).await?;
    let record = record.ok_or(ApiError::NotFound("invoice"))?;
    Ok(Json(format::invoice(&shop, &record)?))
}

pub(super) async fn payment_methods(
    caller: Caller,
    State(shop): State<Shop>,
    path: Path<String>,
    RawQuery(query): RawQuery,
) -> ApiResult {
    caller.require(Right::ViewInvoices)?;
    let mut query = Params::of_query(query);
    let has_invalid = !query.flag("onlyAccountedPayments")?.unwrap_or(true);
    query.deny_misspelt(&[])?;
    let record = shop.with_all_methods(super::id(path, "invoice")?).await?;
    let record = record.ok_or(ApiError::NotFound("invoice"))?;
    let methods = format::methods(&shop, &record, has_invalid);
    Ok(Json(methods))
}

/// Each payment method is active from the start, so this only checks that the invoice has it.
pub(super) async fn activate(
    caller: Caller,
    State(shop): State<Shop>,
    Path((id, method)): Path<(String, String)>,
) -> Result<(), ApiError> {
    caller.require(Right::ViewInvoices)?;
    let record = find(&shop, super::id(Path(id), "invoice")?)?;
    let found = method.parse().ok().filter(|it| checkout::methods(&shop, &record).contains(it));
    found.map(drop).ok_or(ApiError::NotFound("payment method"))
}

fn find(shop: &Shop, id: InvoiceId) -> Result<Record, ApiError> {
    shop.get(id)?.ok_or(ApiError::NotFound("invoice"))
}

/// Sets an invoice to `Settled` or `Invalid` by hand.
pub(super) async fn mark(
    caller: Caller,
    State(shop): State<Shop>,
    path: Path<String>,
    mut request: Params,
) -> ApiResult {
    caller.require(Right::Mark)?;
    // Some clients write the names in lower case.
    let decision = match request.required("status")?.to_lowercase().as_str() {
        "settled" => Decision::Settled,
        "invalid" => Decision::Invalid,
        _ => return Err(ApiError::invalid("status", "expected `Settled` or `Invalid`")),
    };
    let record = shop.decide(super::id(path, "invoice")?, decision, caller.info.label).await?;
    let record = record.ok_or(ApiError::NotFound("invoice"))?;
    Ok(Json(format::invoice(&shop, &record)?))
}
