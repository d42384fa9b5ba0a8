//! Pull payments: BTCPay Server's name for refunds, with or without an invoice.
//!
//! A pull payment has one [claim](crate::ledger::transfers::pulls), for the whole amount, and its
//! payout has the identifier of the pull payment. That identifier appears in the books, so it is no
//! secret, and each request here needs an API key. The customer's link (`viewLink`) contains a
//! separate secret.

use axum::{
    Json,
    extract::{Path, RawQuery, State},
    http::HeaderMap,
};
use serde_json::{Map, Value, json};
use warpline_money::{Price, TransferState, Unit};

use super::{
    ApiResult, Caller, error::ApiError, format, params::Params, payouts, price::total, refunds,
};
use crate::{
    Cashier, CashierError, Permission, Shop, Transfer,
    cashier::RefundOptions,
    destination::Destination,
    ledger::{Cause, PullTerms},
    options::Method,
    shop::rights::Right,
};

/// A larger timestamp must be in milliseconds, and is rejected.
const MAX_TIME_S: u64 = 100_000_000_000;

pub(super) async fn create(
    caller: Caller,
    State(cashier): State<Cashier>,
    headers: HeaderMap,
    body: String,
) -> ApiResult {
    caller.require(Right::Propose)?;
    let (shop, mut request) = (cashier.shop(), Params::of_body(&body)?);
    let amount = request.number("amount")?;
    let amount = amount.ok_or_else(|| ApiError::invalid("amount", "`amount` is missing"))?;
    let unit = request.required("currency")?.trim().parse::<Unit>();
    let unit = unit.map_err(|error| ApiError::invalid("currency", error))?;
    let price = total(amount, unit)?;
    let options = RefundOptions {
        pull: terms(&mut request, shop.now().time)?,
        methods: refunds::methods(&mut request, shop)?,
        // The merchant's AML screening gets this metadata. BTCPay Server lacks this field.
        metadata: request.object("metadata")?.unwrap_or_default(),
        ..RefundOptions::default()
    };
    request.deny_unknown()?;
    if !options.pull.needs_approval {
        caller.require(Permission::Pay)?;
    }
    let once = super::idempotency_key(&headers, &format!("pull {body}"));
    let refund = cashier.pull_payment(price, options, &caller.info, once).await?;
    Ok(Json(describe(&caller, shop, &refund)?))
}

fn terms(request: &mut Params, now: u64) -> Result<PullTerms, ApiError> {
    if request.number("period")?.is_some_and(|period| !period.is_zero()) {
        let problem = "a pull payment is paid once: make one for each period";
        return Err(ApiError::invalid("period", problem));
    }
    if time(request, "startsAt")?.is_some_and(|start| start > now) {
        let problem = "a pull payment starts at once: make it when it should start";
        return Err(ApiError::invalid("startsAt", problem));
    }
    let expires_at = time(request, "expiresAt")?;
    if expires_at.is_some_and(|end| end <= now) {
        return Err(ApiError::invalid("expiresAt", "this time is over: send `null` for no end"));
    }
    let days = request.get("BOLT11Expiration");
    let days = days.map_err(|_| ApiError::invalid("BOLT11Expiration", "expected whole days"))?;
    Ok(PullTerms {
        needs_approval: request.flag("autoApproveClaims")? != Some(true),
        expires_at,
        min_valid_days: days.unwrap_or_default(),
        ..refunds::texts(request)?
    })
}

fn time(request: &mut Params, name: &'static str) -> Result<Option<u64>, ApiError> {
    let time = request.get(name).ok().filter(|time| time.is_none_or(|it: u64| it < MAX_TIME_S));
    time.ok_or_else(|| ApiError::invalid(name, "expected a Unix time in seconds"))
}

pub(super) async fn list(
    caller: Caller,
    State(shop): State<Shop>,
    RawQuery(query): RawQuery,
    body: Params,
) -> ApiResult {
    caller.require(Right::ViewPayouts)?;
    let has_archived = flag("includeArchived", query, body)?;
    let mut list = Vec::new();
    for refund in shop.ledger().transfers()?.iter().filter(|it| is_refund(it)) {
        let refund = describe(&caller, &shop, refund)?;
        if has_archived || refund["archived"] == false {
            list.push(refund);
        }
    }
    Ok(Json(list.into()))
}

/// Reads the boolean `name`, which is the only parameter of a list request. The PHP client sends it
/// in the body.
fn flag(name: &'static str, query: Option<String>, mut body: Params) -> Result<bool, ApiError> {
    let mut query = Params::of_query(query);
    let flag = query.flag(name)?.or(body.flag(name)?).unwrap_or(false);
    query.deny_unknown().and(body.deny_unknown()).map(|()| flag)
}

pub(super) async fn get(caller: Caller, State(shop): State<Shop>, path: Path<String>) -> ApiResult {
    Ok(Json(describe(&caller, &shop, &find_visible(&caller, &shop, path)?)?))
}

pub(super) async fn archive(
    caller: Caller,
    State(cashier): State<Cashier>,
    path: Path<String>,
) -> ApiResult {
    caller.require(Right::Propose)?;
    let (shop, cause) = (cashier.shop(), Cause::key(&caller.info.label));
    let refund = find(shop, path)?;
    if !can_claim(&caller, &refund, &shop.pull(refund.id)?) {
        return Err(ApiError::Forbidden(Permission::Pay.into()));
    }
    cashier.archive(refund.id, cause).await?;
    Ok(Json(describe(&caller, shop, &refund)?))
}

pub(super) async fn claims(
    caller: Caller,
    State(shop): State<Shop>,
    path: Path<String>,
    RawQuery(query): RawQuery,
    body: Params,
) -> ApiResult {
    let refund = find_visible(&caller, &shop, path)?;
    let has_cancelled = flag("includeCancelled", query, body)?;
    let is_listed = is_claimed(&refund) && (has_cancelled || refund.state.is_promised());
    let payout = is_listed.then(|| payouts::format(&shop, &refund)).transpose()?;
    Ok(Json(payout.into_iter().collect()))
}

pub(super) async fn get_claim(
    caller: Caller,
    State(shop): State<Shop>,
    Path((id, payout)): Path<(String, String)>,
) -> ApiResult {
    let refund = find_visible(&caller, &shop, Path(id))?;
    if !is_claimed(&refund) || payout.parse() != Ok(refund.id) {
        return Err(ApiError::NotFound("payout"));
    }
    Ok(Json(payouts::format(&shop, &refund)?))
}

/// Names the destination, as the customer does on the page.
pub(super) async fn claim(
    caller: Caller,
    State(shop): State<Shop>,
    path: Path<String>,
    mut request: Params,
) -> ApiResult {
    caller.require(Right::Propose)?;
    let refund = find(&shop, path)?;
    let pull = shop.pull(refund.id)?;
    let (Some(key), true) = (refund.kind.claim_key(), can_claim(&caller, &refund, &pull)) else {
        return Err(ApiError::Forbidden(Permission::Pay.into()));
    };
    let to = destination(&mut request)?;
    let whole = pull.price.map_or_else(|| refund.amount.in_bitcoin(), Price::amount);
    if request.number("amount")?.is_some_and(|amount| amount != whole) {
        let problem = format!("a claim takes the whole pull payment: send {whole}, or no `amount`");
        return Err(ApiError::invalid("amount", problem));
    }
    request.deny_unknown()?;
    let is_accepted = shop.take_refund(key, &to, Map::new()).await?;
    let refund = shop.transfer(refund.id)?.ok_or(ApiError::NotFound("pull payment"))?;
    match &refund.state {
        _ if is_accepted => Ok(Json(payouts::format(&shop, &refund)?)),
        TransferState::Open { problem, .. } => {
            let problem = problem.as_deref().unwrap_or("this is no receiver");
            Err(ApiError::invalid("destination", problem))
        }
        _ => Err(CashierError::WrongState("the pull payment has a claim, or has ended").into()),
    }
}

/// Reads the receiver. If it is a payment URI with several payment methods, the request's method
/// selects one.
fn destination(request: &mut Params) -> Result<String, ApiError> {
    let mut text = request.required("destination")?;
    for name in ["payoutMethodId", "paymentMethod"] {
        let Some(wanted) = request.get::<Method>(name)? else { continue };
        let chosen = Destination::read(&text, wanted == Method::Lightning);
        let chosen = chosen.map_err(|error| ApiError::invalid("destination", error))?;
        if chosen.method() != wanted {
            return Err(ApiError::invalid(
                name,
                format!("`destination` is no receiver for {wanted}"),
            ));
        }
        text = chosen.to;
    }
    Ok(text)
}

fn is_refund(transfer: &Transfer) -> bool {
    transfer.kind.claim_key().is_some()
}

fn is_claimed(refund: &Transfer) -> bool {
    let is_open = matches!(refund.state, TransferState::Open { .. });
    !is_open && (refund.background.attempts > 0 || refund.state.is_promised())
}

fn find(shop: &Shop, path: Path<String>) -> Result<Transfer, ApiError> {
    let transfer = shop.transfer(super::id(path, "pull payment")?)?;
    transfer.filter(is_refund).ok_or(ApiError::NotFound("pull payment"))
}

/// Finds a pull payment, if the caller may view all payouts or has created this one.
fn find_visible(caller: &Caller, shop: &Shop, path: Path<String>) -> Result<Transfer, ApiError> {
    let sees_all = caller.require(Right::ViewPayouts);
    let refund = find(shop, path);
    let is_own = refund.as_ref().is_ok_and(|it| it.ordered_by == caller.info.label);
    if is_own && caller.require(Right::Propose).is_ok() { refund } else { sees_all.and(refund) }
}

/// Whether the caller may name the destination.
///
/// A key without the permission `pay` may do so only if the claim still needs an approval, and if
/// this key has made the pull payment. Otherwise it could send money, or divert a customer's
/// refund.
fn can_claim(caller: &Caller, refund: &Transfer, pull: &PullTerms) -> bool {
    let is_own = refund.ordered_by == caller.info.label && caller.require(Right::Propose).is_ok();
    caller.require(Permission::Pay).is_ok() || (is_own && pull.needs_approval)
}

/// A refund as a pull payment.
pub(super) fn describe(caller: &Caller, shop: &Shop, refund: &Transfer) -> Result<Value, ApiError> {
    let pull = shop.pull(refund.id)?;
    let (amount, currency) = payouts::original(refund, &pull);
    let name = Some(pull.name.clone()).filter(|name| !name.is_empty());
    Ok(json!({
        "id": refund.id,
        "name": name.unwrap_or_else(|| format!("Refund of {}", refund.amount)),
        "description": pull.description,
        "currency": currency,
        "amount": amount,
        "startsAt": refund.created_at,
        "expiresAt": pull.expires_at,
        "BOLT11Expiration": pull.min_valid_days,
        "autoApproveClaims": !pull.needs_approval,
        "archived": pull.is_archived || refund.state == TransferState::Cancelled,
        "viewLink": format::refund_link(shop, refund).filter(|_| can_claim(caller, refund, &pull)),
    }))
}
