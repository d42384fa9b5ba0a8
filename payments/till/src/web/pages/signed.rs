//! Gasless payments: a payer who has stablecoins, but no native coins for gas, signs a transfer.
//! The shop's [sponsor](crate::sponsor::Sponsor) submits it.

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use axum::{
    Json,
    extract::Path,
    http::{StatusCode, header},
    response::{IntoResponse as _, Response},
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use warpline_money::{Msat, Status};

use super::{PageError, context::PageContext, id};
use crate::{
    IssuedOffer, Record, Shop,
    ledger::offers::units,
    sponsor::{Declined, Purpose, SignedTransfer, forget},
};

/// The EIP-3009 authorisation that pays the rest of an invoice. Its `validAfter` is 0.
#[derive(Serialize)]
pub(super) struct Terms {
    chain_id: u64,
    token: Address,
    name: String,
    to: Address,
    value: U256,
    valid_before: u64,
    /// The token accepts this nonce once from each payer, so a second signature pays nothing.
    nonce: B256,
}

impl Terms {
    pub(super) fn of(shop: &Shop, record: &Record, offer: &IssuedOffer) -> Option<Self> {
        let (summary, terms) = (shop.summary(record), &record.invoice.terms);
        let value = units(offer.due(terms, summary.due).amount, offer.decimals);
        let is_open = summary.status == Status::New && summary.due > Msat::ZERO && !value.is_zero();
        let is_sponsored =
            shop.sponsor().is_some_and(|it| it.has_budget() && it.chain_id() == offer.chain_id);
        (is_open && is_sponsored && offer.confidential.is_none()).then(|| Self {
            chain_id: offer.chain_id,
            token: offer.token,
            name: offer.name.clone(),
            to: offer.address,
            value,
            valid_before: terms.expires_at,
            nonce: keccak256(format!("{} {value}", record.id)),
        })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Signed {
    token: Address,
    from: Address,
    signature: Bytes,
}

/// The signature is the only authority, so any site may send one.
const CORS_HEADERS: [(header::HeaderName, &str); 2] = [
    (header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
    (header::ACCESS_CONTROL_ALLOW_HEADERS, "content-type"),
];

pub(super) async fn preflight() -> Response {
    (StatusCode::NO_CONTENT, CORS_HEADERS).into_response()
}

/// `POST /i/ID/request`: submits a signed transfer. The task that follows the token's events books
/// the payment later.
pub(super) async fn take(
    context: PageContext,
    Path(invoice): Path<String>,
    body: String,
) -> Result<Response, PageError> {
    let record = context.shop.get(id(&invoice)?)?.ok_or(PageError::NotFound)?;
    let (status, answer) = match send(&context.shop, &record, &body).await {
        Ok(transaction) => (StatusCode::OK, json!({ "transaction": transaction })),
        Err(key) => {
            (StatusCode::UNPROCESSABLE_ENTITY, json!({ "error": context.language.text(key) }))
        }
    };
    Ok((status, CORS_HEADERS, Json(answer)).into_response())
}

/// The error is a translation key.
async fn send(shop: &Shop, record: &Record, body: &str) -> Result<B256, &'static str> {
    let Signed { token, from, signature } =
        serde_json::from_str(body).map_err(|_| "error.request")?;
    let terms = record
        .offers
        .iter()
        .find(|it| it.token == token)
        .and_then(|it| Terms::of(shop, record, it));
    let (Terms { to, value, valid_before, nonce, .. }, sponsor) =
        terms.zip(shop.sponsor()).ok_or("sign.closed")?;
    let transfer = SignedTransfer {
        token,
        from,
        to,
        value,
        valid_after: U256::ZERO,
        valid_before: U256::from(valid_before),
        nonce,
        signature,
    };
    let purpose = Purpose { document: record.id.to_string(), income: None };
    let id = sponsor.id_of(&transfer);
    let send = async {
        let sent = sponsor.reserve(transfer).await?.settle(purpose).await?;
        shop.store().write(move |it| forget(it, id)).await?;
        Ok(sent)
    };
    send.await.map_err(|it| match it {
        Declined::Signature | Declined::Invalid => "sign.invalid",
        Declined::Used | Declined::Busy | Declined::Pending => "sign.sent",
        Declined::Time => "pay.over",
        Declined::Funds => "sign.funds",
        Declined::Frozen | Declined::NotAllowed(_) | Declined::Paused => "sign.blocked",
        Declined::Fees | Declined::Unavailable => "sign.later",
    })
}
