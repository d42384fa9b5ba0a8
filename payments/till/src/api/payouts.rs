//! Refunds, and payments to others. BTCPay Server calls them pull payments and payouts.

use axum::{
    Json,
    extract::{Path, State},
    http::HeaderMap,
};
use rust_decimal::Decimal;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use warpline_money::{Msat, RefundWish, TransferState};

use super::{
    Caller, Document,
    error::ApiError,
    format::{BANK, BITCOIN, LIGHTNING, in_bitcoin},
    quotes::rate as rate_document,
};
use crate::{
    Cashier, CashierError, Permission, Preview, Purpose, Shop, Transfer, coin_wallet::Outgoing,
};

/// How many days back a list goes.
const LIST_DAYS: u64 = 90;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NewRefund {
    refund_variant: Option<String>,
    custom_amount: Option<Value>,
    custom_currency: Option<String>,
    subtract_percentage: Option<Decimal>,
    /// For the policy. This field is ours.
    #[serde(default)]
    metadata: Map<String, Value>,
}

pub(super) async fn refund(
    caller: Caller,
    State(cashier): State<Cashier>,
    State(shop): State<Shop>,
    path: Path<String>,
    headers: HeaderMap,
    body: String,
) -> Result<Json<Value>, ApiError> {
    caller.can(Permission::Pay)?;
    let request: NewRefund = super::parse(&body)?;
    if request.subtract_percentage.is_some_and(|percentage| !percentage.is_zero()) {
        let problem = "use `refundVariant: Custom` to return only a part";
        return Err(ApiError::invalid("subtractPercentage", problem));
    }
    let wish = match request.refund_variant.as_deref() {
        None | Some("RateThen") => RefundWish::AsPaid,
        Some("CurrentRate" | "Fiat") => RefundWish::AsPriced,
        Some("OverpaidAmount") => RefundWish::Excess,
        Some("Custom") => {
            let amount = request.custom_amount.unwrap_or_default();
            RefundWish::Exactly(super::price(&amount, request.custom_currency.as_deref())?)
        }
        Some(_) => {
            let expected = "expected RateThen, CurrentRate, Fiat, OverpaidAmount or Custom";
            return Err(ApiError::invalid("refundVariant", expected));
        }
    };
    let invoice = super::id(path, "invoice")?;
    let once = super::once(&headers, &format!("refund {invoice} {body}"));
    let refund = cashier.refund(invoice, wish, request.metadata, &caller.info, once).await?;
    let issued = match wish {
        RefundWish::AsPaid => match shop.issued_returns(invoice, wish).await {
            Ok(returns) => returns.map(|returns| format!("send {returns}")),
            Err(CashierError::Refunded) => None,
            Err(error) => Some(error.to_string()),
        },
        _ => None,
    };
    Ok(Json(json!({
        "id": refund.id,
        "name": format!("Refund of {}", refund.amount),
        "description": "",
        "currency": "BTC",
        "amount": in_bitcoin(refund.amount),
        "autoApproveClaims": true,
        "archived": false,
        "viewLink": link(&shop, &refund),
        // What the merchant returns by hand. This field is ours.
        "issuedMoney": issued,
    })))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NewPayout {
    destination: String,
    /// In bitcoin.
    amount: Option<Value>,
    /// In satoshis. This field is ours.
    max_fee: Option<u64>,
    #[serde(default)]
    metadata: Map<String, Value>,
}

pub(super) async fn pay(
    caller: Caller,
    State(cashier): State<Cashier>,
    headers: HeaderMap,
    body: String,
) -> Result<Json<Value>, ApiError> {
    caller.can(Permission::Pay)?;
    let request: NewPayout = super::parse(&body)?;
    let amount = match request.amount {
        None | Some(Value::Null) => None,
        Some(amount) => super::price(&amount, Some("BTC"))?.in_bitcoin(),
    };
    // A client that gets no answer will send the request again.
    let once = super::once(&headers, &format!("pay {body}")).ok_or(ApiError::NoIdempotencyKey)?;
    let max_fee = request.max_fee.map(Msat::from_sat);
    let NewPayout { destination, metadata, .. } = request;
    let paid = cashier.pay(&destination, amount, max_fee, metadata, &caller.info, once).await?;
    Ok(Json(format(&paid)))
}

#[derive(Deserialize)]
pub(super) struct Plan {
    destination: String,
    amount: Option<Value>,
    currency: Option<String>,
}

/// Says what a payment would cost. BTCPay Server has no such request.
pub(super) async fn preview(
    caller: Caller,
    State(cashier): State<Cashier>,
    Document(Plan { destination, amount, currency }): Document<Plan>,
) -> Result<Json<Value>, ApiError> {
    caller.can(Permission::Pay)?;
    let price = amount.map(|amount| super::price(&amount, currency.as_deref())).transpose()?;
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
) -> Result<Json<Value>, ApiError> {
    caller.can(Permission::View)?;
    let since = shop.now().time.saturating_sub(LIST_DAYS * 24 * 3_600);
    let is_listed = |transfer: &&Transfer| {
        let waits = matches!(
            transfer.state,
            TransferState::Open { .. } | TransferState::Held { .. } | TransferState::ByHand { .. }
        );
        transfer.created_at >= since || waits || transfer.state.is_under_way()
    };
    let transfers = shop.transfers()?;
    let describe = |transfer: &Transfer| {
        let mut description = format(transfer);
        if description["payoutMethodId"] == BANK {
            description["bankOrder"] = json!(shop.bank_order(transfer.id)?);
        }
        if let Some(request) = Outgoing::of(shop.store(), transfer)?.and_then(|it| it.request) {
            description["pegRequest"] = json!(request);
        }
        // The link allows a visitor to take the money.
        if caller.can(Permission::Pay).is_ok() {
            description["viewLink"] = json!(link(&shop, transfer));
        }
        Ok(description)
    };
    let list = transfers.iter().filter(is_listed).map(describe);
    Ok(Json(list.collect::<Result<_, ApiError>>()?))
}

pub(super) async fn get(
    caller: Caller,
    State(shop): State<Shop>,
    path: Path<String>,
) -> Result<Json<Value>, ApiError> {
    caller.can(Permission::View)?;
    let transfer = shop.transfer(super::id(path, "payout")?)?;
    Ok(Json(format(&transfer.ok_or(ApiError::NotFound("payout"))?)))
}

/// A decision of a person.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Decision {
    name: String,
    reason: String,
    /// For a payout to a bank account that was ordered: the bank will not pay it.
    bank_refused: bool,
}

impl Decision {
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
    Document(decision): Document<Decision>,
) -> Result<Json<Value>, ApiError> {
    caller.can(Permission::Release)?;
    decision.check()?;
    let Decision { name, reason, .. } = decision;
    let id = super::id(path, "payout")?;
    Ok(Json(format(&cashier.release(id, &name, &reason, &caller.info).await?)))
}

pub(super) async fn cancel(
    caller: Caller,
    State(cashier): State<Cashier>,
    path: Path<String>,
    body: String,
) -> Result<Json<Value>, ApiError> {
    caller.can(Permission::Pay)?;
    // Clients of BTCPay Server send no body.
    let decision = if body.is_empty() { None } else { super::parse::<Option<Decision>>(&body)? };
    let decision = decision.unwrap_or_default();
    let id = super::id(path, "payout")?;
    let transfer = cashier.shop().transfer(id)?;
    if transfer.is_some_and(|it| matches!(it.state, TransferState::Held { .. })) {
        decision.check()?;
    }
    let Decision { name, reason, bank_refused } = decision;
    let cancelled = cashier.cancel(id, &name, &reason, &caller.info, bank_refused).await?;
    Ok(Json(format(&cancelled)))
}

pub(super) async fn mark_paid(
    caller: Caller,
    State(cashier): State<Cashier>,
    path: Path<String>,
) -> Result<Json<Value>, ApiError> {
    caller.can(Permission::Pay)?;
    Ok(Json(format(&cashier.paid_by_hand(super::id(path, "payout")?, &caller.info).await?)))
}

/// What BTCPay Server calls a state. `AwaitingDestination` is ours.
pub(crate) const fn state(state: &TransferState) -> &'static str {
    match state {
        TransferState::Open { .. } => "AwaitingDestination",
        TransferState::Named { .. }
        | TransferState::Allowed { .. }
        | TransferState::Sending { .. } => "InProgress",
        TransferState::Held { .. } => "AwaitingApproval",
        TransferState::ByHand { .. } => "AwaitingPayment",
        TransferState::Sent { .. } => "Completed",
        TransferState::Refused { .. }
        | TransferState::Failed { .. }
        | TransferState::Returned { .. }
        | TransferState::Cancelled => "Cancelled",
    }
}

/// The customer's page of a refund.
fn link(shop: &Shop, transfer: &Transfer) -> Option<String> {
    match transfer.purpose {
        Purpose::Refund { key, .. } => Some(shop.refund_link(key)),
        Purpose::Remittance { .. } | Purpose::Payment | Purpose::Withdrawal => None,
    }
}

fn format(transfer: &Transfer) -> Value {
    let (to, proof, problem) = match &transfer.state {
        TransferState::Open { problem, .. } => (None, None, problem.as_ref()),
        TransferState::Held { to, reason } => (Some(to), None, Some(reason)),
        TransferState::Named { to }
        | TransferState::Allowed { to }
        | TransferState::Sending { to, .. }
        | TransferState::ByHand { to } => (Some(to), None, None),
        TransferState::Sent { to, preimage, .. } => (Some(to), preimage.as_ref(), None),
        TransferState::Refused { reason: problem }
        | TransferState::Failed { problem, .. }
        | TransferState::Returned { problem, .. } => (None, None, Some(problem)),
        TransferState::Cancelled => (None, None, None),
    };
    let fee = match transfer.state {
        TransferState::Sent { fee, .. } => Some(in_bitcoin(fee)),
        _ => None,
    };
    let is_bank = matches!(transfer.purpose, Purpose::Remittance { is_bank: true, .. });
    let method = match transfer.state {
        _ if is_bank => BANK,
        _ if transfer.is_peg_out() => BITCOIN,
        TransferState::ByHand { .. } | TransferState::Sent { preimage: None, .. } => BITCOIN,
        _ => LIGHTNING,
    };
    let proof_type =
        if transfer.is_peg_out() { "PayoutTransactionOnChainBlob" } else { "LightningPreimage" };
    json!({
        "id": transfer.id,
        "type": transfer.purpose.name(),
        "date": transfer.created_at,
        "destination": to,
        "originalCurrency": "BTC",
        "originalAmount": in_bitcoin(transfer.amount),
        "payoutCurrency": "BTC",
        "payoutAmount": in_bitcoin(transfer.amount),
        "payoutMethodId": method,
        "state": state(&transfer.state),
        "paymentProof": proof.map(|preimage| json!({ "proofType": proof_type, "id": preimage })),
        "metadata": { "invoiceId": transfer.invoice() },
        "fee": fee,
        "problem": problem,
    })
}
