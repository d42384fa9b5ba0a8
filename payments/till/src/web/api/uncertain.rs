//! Lists [uncertain payments](crate::ledger::uncertain::Uncertain), and records the outcomes that
//! the owner decides. BTCPay Server has no such requests.

use axum::{
    Json,
    extract::{Path, State},
};
use serde_json::{Value, json};

use super::{ApiError, ApiResult, Caller, params::Params};
use crate::{
    Permission, Shop,
    ledger::{
        Cause,
        payments::in_bitcoin,
        uncertain::{Subject, Uncertain},
    },
    waiting::blocking,
};

pub(super) async fn list(caller: Caller, State(shop): State<Shop>) -> ApiResult {
    caller.require(Permission::View)?;
    Ok(Json(
        blocking(move || shop.ledger().undecided_payments()).await?.iter().map(format).collect(),
    ))
}

pub(super) async fn decide(
    caller: Caller,
    State(shop): State<Shop>,
    Path(id): Path<String>,
    mut request: Params,
) -> ApiResult {
    // Even a decision about an incoming payment needs `pay`: once it is booked as received, it can
    // be refunded.
    caller.require(Permission::Pay)?;
    let has_happened = request
        .flag("happened")?
        .ok_or_else(|| ApiError::invalid("happened", "expected true or false"))?;
    let cause = Cause {
        by: request.get("name")?,
        reason: request.get("reason")?,
        ..Cause::key(&caller.info.label)
    };
    request.deny_unknown()?;
    let payment =
        shop.ledger().undecided_payments()?.into_iter().find(|it| id.parse() == Ok(it.key()));
    let payment = payment.ok_or(ApiError::NotFound("uncertain payment: it may have ended"))?;
    let response = json!({ "id": id, "happened": has_happened });
    shop.ledger().record_outcome(payment, has_happened, cause).await?;
    Ok(Json(response))
}

fn format(payment: &Uncertain) -> Value {
    let (kind, subject) = payment.subject.name();
    let (amount, reference) = match &payment.subject {
        Subject::Invoice { amount, payment_hash: hash, .. }
        | Subject::Transfer { amount, order: hash, .. } => {
            (Some(in_bitcoin(*amount)), hash.to_string())
        }
        Subject::Sale { request, .. } => (None, request.clone()),
    };
    json!({
        "id": format!("{:x}", payment.key()),
        "type": kind,
        "subject": subject,
        "date": payment.since,
        "amount": amount,
        "reference": reference,
        "advice": payment.advice(),
    })
}
