//! Payments to others, and decisions about all money that leaves. BTCPay Server calls them payouts.
//!
//! The code calls each of them a [transfer](crate::Transfer), and the [cashier](crate::Cashier)
//! sends it. A held payout waits for an approval, or for a release after AML screening has stopped
//! it.

use axum::{
    Json,
    extract::{Path, RawQuery, State},
    http::HeaderMap,
};
use serde_json::{Value, json};
use warpline_money::{Msat, Proof, Rail, TransferState};

use super::{
    ApiResult, Caller,
    error::ApiError,
    format::{refund_link, unit},
    params::Params,
    quotes::rate as rate_document,
};
use crate::{
    Cashier, Permission, Preview, Shop, Transfer,
    cashier::PaymentOptions,
    destination::Destination,
    ledger::{Cause, Outgoing, PullTerms, payments::in_bitcoin, transfers::state_name},
    options::Method,
    shop::rights::Right,
};

/// The `payoutMethodId` of a remittance that a partner company pays out to a bank account.
const BANK: &str = "BANK";
/// How many days back a list goes.
const LIST_DAYS: u64 = 90;

pub(super) async fn pay(
    caller: Caller,
    State(cashier): State<Cashier>,
    headers: HeaderMap,
    body: String,
) -> ApiResult {
    caller.require(Permission::Pay)?;
    let mut request = Params::of_body(&body)?;
    let destination = destination(&mut request)?;
    // `currency` and `maxFee` (in satoshis) are extensions of BTCPay Server's API.
    let amount = super::price(&mut request, "amount", "currency")?.map(|price| {
        let problem = "expected BTC or SATS: `POST …/payouts/preview` converts other currencies";
        price.in_bitcoin().ok_or_else(|| ApiError::invalid("currency", problem))
    });
    let options = PaymentOptions {
        max_fee: request.get("maxFee")?.map(Msat::from_sat),
        metadata: request.object("metadata")?.unwrap_or_default(),
        awaits_approval: request.flag("approved")? != Some(true),
    };
    request
        .refuse("pullPaymentId", "claim a pull payment with `POST …/pull-payments/ID/payouts`")?;
    request.deny_unknown()?;
    // The idempotency key is mandatory, because a retry after a timeout would pay twice.
    let once = super::idempotency_key(&headers, &format!("pay {body}"))
        .ok_or(ApiError::NoIdempotencyKey)?;
    let paid = cashier.pay(&destination, amount.transpose()?, options, &caller.info, once);
    response(cashier.shop(), &paid.await?)
}

/// Reads the receiver, and checks that it matches the requested payment method.
fn destination(request: &mut Params) -> Result<String, ApiError> {
    let text = request.required("destination")?;
    let chosen = Destination::read(&text, true).ok().map(|destination| destination.method());
    // The second name is that of BTCPay Server 1.
    for name in ["payoutMethodId", "paymentMethod"] {
        let problem = match (request.get::<Method>(name)?, chosen) {
            (Some(Method::Bitcoin), _) => {
                "the shop has no key for your bitcoin wallet, and pays by BTC-LN".to_owned()
            }
            (Some(wanted), Some(chosen)) if wanted != chosen => {
                format!("this destination needs {chosen}")
            }
            _ => continue,
        };
        return Err(ApiError::invalid(name, problem));
    }
    Ok(text)
}

/// Approves a payout that was made without `"approved": true`, or the claim of a pull payment.
pub(super) async fn approve(
    caller: Caller,
    State(cashier): State<Cashier>,
    path: Path<String>,
    mut request: Params,
) -> ApiResult {
    caller.require(Permission::Pay)?;
    let revision = request.get("revision")?.unwrap_or(0);
    request.refuse("rateRule", "the amount of a payout is in bitcoin already")?;
    request.deny_unknown()?;
    let id = super::id(path, "payout")?;
    if revision > cashier.shop().pull(id)?.revision() {
        return Err(ApiError::invalid("revision", "the payout has no such revision"));
    }
    let cause = Cause::key(&caller.info.label);
    response(cashier.shop(), &cashier.approve(id, revision, &caller.info, cause).await?)
}

/// Rejects the claim of a pull payment, which stays open. BTCPay Server has no such request.
pub(super) async fn reject(
    caller: Caller,
    State(cashier): State<Cashier>,
    path: Path<String>,
    mut request: Params,
) -> ApiResult {
    caller.require(Permission::Pay)?;
    let (by, reason) = (request.get("name")?, request.get("reason")?);
    request.deny_unknown()?;
    let cause = Cause { by, reason, ..Cause::key(&caller.info.label) };
    response(cashier.shop(), &cashier.reject(super::id(path, "payout")?, cause).await?)
}

/// Says what a payment would cost. BTCPay Server has no such request.
pub(super) async fn preview(
    caller: Caller,
    State(cashier): State<Cashier>,
    mut request: Params,
) -> ApiResult {
    caller.require(Permission::Pay)?;
    let destination = destination(&mut request)?;
    let price = super::price(&mut request, "amount", "currency")?;
    request.deny_misspelt(&[])?;
    let Preview { amount, max_fee, rate } = cashier.preview(&destination, price).await?;
    Ok(Json(json!({
        "amount": in_bitcoin(amount),
        "maxFee": in_bitcoin(max_fee),
        "rate": rate.as_ref().map(rate_document),
    })))
}

pub(super) async fn list(
    caller: Caller,
    State(shop): State<Shop>,
    RawQuery(query): RawQuery,
) -> ApiResult {
    caller.require(Right::ViewPayouts)?;
    let mut query = Params::of_query(query);
    let has_cancelled = query.flag("includeCancelled")?.unwrap_or(true);
    query.deny_unknown()?;
    let since = shop.now().time.saturating_sub(LIST_DAYS * 24 * 3_600);
    let is_listed = |transfer: &&Transfer| has_cancelled || transfer.state.is_promised();
    let transfers = shop.ledger().transfers_since(since)?;
    let describe = |transfer: &Transfer| {
        let mut description = format(&shop, transfer)?;
        if transfer.is_to_bank() {
            description["bankOrder"] = json!(shop.remittances().bank_order(transfer.id)?);
        }
        if let Some(request) = Outgoing::of(shop.store(), transfer)?.and_then(|it| it.request) {
            description["pegRequest"] = json!(request);
        }
        // Any holder of the link can claim the money.
        if caller.require(Permission::Pay).is_ok() {
            description["viewLink"] = json!(refund_link(&shop, transfer));
        }
        Ok(description)
    };
    let list = transfers.iter().filter(is_listed).map(describe);
    Ok(Json(list.collect::<Result<_, ApiError>>()?))
}

pub(super) async fn get(caller: Caller, State(shop): State<Shop>, path: Path<String>) -> ApiResult {
    caller.require(Right::ViewPayouts)?;
    let transfer = shop.transfer(super::id(path, "payout")?)?;
    response(&shop, &transfer.ok_or(ApiError::NotFound("payout"))?)
}

/// Who releases or cancels a payout, and why.
struct Decision {
    name: String,
    reason: String,
    /// Confirms that the bank will not execute the transfer order that it has got for this payout.
    bank_refused: bool,
}

impl Decision {
    fn read(mut request: Params) -> Result<Self, ApiError> {
        let decision = Self {
            name: request.get("name")?.unwrap_or_default(),
            reason: request.get("reason")?.unwrap_or_default(),
            bank_refused: request.flag("bankRefused")?.unwrap_or_default(),
        };
        request.deny_unknown().map(|()| decision)
    }

    /// Decisions about held payments need a name and a reason.
    fn check(&self) -> Result<(), ApiError> {
        for (field, text) in [("name", &self.name), ("reason", &self.reason)] {
            if text.trim().is_empty() {
                return Err(ApiError::invalid(field, "say who decides about the payment, and why"));
            }
        }
        Ok(())
    }
}

pub(super) async fn release(
    caller: Caller,
    State(cashier): State<Cashier>,
    path: Path<String>,
    request: Params,
) -> ApiResult {
    caller.require(Permission::Release)?;
    let decision = Decision::read(request)?;
    decision.check()?;
    let Decision { name, reason, .. } = decision;
    let id = super::id(path, "payout")?;
    // No limit has counted a claim that a key without `pay` has proposed. A key with only `release` has none either.
    if cashier.awaits_approval(id)? && cashier.shop().pull(id)?.needs_approval {
        caller.require(Permission::Pay)?;
    }
    response(cashier.shop(), &cashier.release(id, &name, &reason, &caller.info).await?)
}

pub(super) async fn cancel(
    caller: Caller,
    State(cashier): State<Cashier>,
    path: Path<String>,
    request: Params,
) -> ApiResult {
    caller.require(Permission::Pay)?;
    let decision = Decision::read(request)?;
    let id = super::id(path, "payout")?;
    let transfer = cashier.shop().transfer(id)?;
    let is_held = transfer.is_some_and(|it| matches!(it.state, TransferState::Held { .. }));
    // Clients of BTCPay Server send no body to cancel a payout that they have not approved.
    if is_held && !cashier.awaits_approval(id)? {
        decision.check()?;
    }
    let Decision { name, reason, bank_refused } = decision;
    let cancelled = cashier.cancel(id, &name, &reason, &caller.info, bank_refused).await?;
    response(cashier.shop(), &cancelled)
}

pub(super) async fn mark_paid(
    caller: Caller,
    State(cashier): State<Cashier>,
    path: Path<String>,
    mut request: Params,
) -> ApiResult {
    caller.require(Permission::Pay)?;
    request.refuse("amount", "a payout can only be paid whole")?;
    let paid = cashier.paid_by_hand(super::id(path, "payout")?, &caller.info).await?;
    response(cashier.shop(), &paid)
}

fn response(shop: &Shop, transfer: &Transfer) -> ApiResult {
    Ok(Json(format(shop, transfer)?))
}

/// The amount and the currency in which a transfer was ordered.
pub(super) fn original(transfer: &Transfer, pull: &PullTerms) -> (String, &'static str) {
    match pull.price {
        Some(price) => (price.amount().to_string(), unit(price.unit(), true)),
        None => (in_bitcoin(transfer.amount), "BTC"),
    }
}

pub(super) fn format(shop: &Shop, transfer: &Transfer) -> Result<Value, ApiError> {
    let pull = shop.pull(transfer.id)?;
    let (amount, currency) = original(transfer, &pull);
    let is_refund = transfer.kind.claim_key().is_some();
    let fee = match transfer.state {
        TransferState::Sent { fee, .. } => Some(in_bitcoin(fee)),
        _ => None,
    };
    let method = match transfer.rail {
        Some(Rail::Bank) => BANK.to_owned(),
        Some(Rail::Bitcoin) => Method::Bitcoin.to_string(),
        Some(Rail::Sidechain) => Method::Coins.to_string(),
        // BTCPay Server's clients need a method, even before the receiver has named a destination.
        Some(Rail::Lightning) | None => Method::Lightning.to_string(),
    };
    let proof = transfer.state.proof().map(|proof| {
        let proof_type = match proof {
            Proof::Preimage(_) => "LightningPreimage",
            Proof::Sidechain(_) => "WarplineTransaction",
            Proof::Bitcoin(_) => "PayoutTransactionOnChainBlob",
        };
        json!({ "proofType": proof_type, "id": proof.to_string() })
    });
    Ok(json!({
        "id": transfer.id,
        "pullPaymentId": is_refund.then_some(transfer.id),
        "type": transfer.kind.name(),
        "revision": pull.revision(),
        "date": transfer.created_at,
        "destination": transfer.state.receiver(),
        "originalCurrency": currency,
        "originalAmount": amount,
        "payoutCurrency": "BTC",
        "payoutAmount": in_bitcoin(transfer.amount),
        "payoutMethodId": method,
        "state": state_name(&transfer.state),
        "paymentProof": proof,
        "metadata": { "invoiceId": transfer.invoice() },
        "fee": fee,
        "problem": transfer.state.reason(),
        "name": Some(&pull.name).filter(|name| !name.is_empty()),
        "orderedBy": transfer.ordered_by,
    }))
}
