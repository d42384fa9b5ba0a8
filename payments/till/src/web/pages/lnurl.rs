//! LNURL-pay, Lightning addresses and LNURL-withdraw.
//!
//! With LNURL-pay, the payer chooses the amount, and the wallet fetches an invoice (LUD-06,
//! LUD-16). With LNURL-withdraw, the customer's wallet submits an invoice for a refund (LUD-03).

use axum::{
    Json,
    extract::{Path, RawQuery, State},
    http::header::ACCESS_CONTROL_ALLOW_ORIGIN,
    response::{IntoResponse, Response},
};
use bech32::{Bech32, Hrp};
use bitcoin::hashes::{Hash as _, sha256};
use serde_json::{Map, Value, json};
use warpline_money::{Msat, Price, TransferState};

use super::{Pages, field};
use crate::{NewInvoice, Shop};

/// The smallest and the largest amount that a payer can choose, if the node can receive it.
const MIN: Msat = Msat::from_sat(1);
const MAX: Msat = Msat::from_sat(100_000_000);
/// The longest name before the `@`.
const MAX_NAME: usize = 64;

/// Encodes a URL as `LNURL1…` (LUD-01). `None` without HTTPS, except on localhost, because wallets
/// would reject it.
pub(crate) fn encode(url: &str) -> Option<String> {
    let safe = ["https://", "http://localhost:", "http://127.0.0.1:"];
    let is_safe = safe.iter().any(|start| url.starts_with(start));
    let prefix = Hrp::parse("lnurl").ok().filter(|_| is_safe)?;
    bech32::encode_upper::<Bech32>(prefix, url.as_bytes()).ok()
}

/// A response for wallets, which may run in a browser.
fn json_response(body: Value) -> Response {
    ([(ACCESS_CONTROL_ALLOW_ORIGIN, "*")], Json(body)).into_response()
}

fn error_response(reason: &str) -> Response {
    json_response(json!({ "status": "ERROR", "reason": reason }))
}

/// The path at which wallets ask about a name.
pub(crate) fn pay_path(name: &str) -> String {
    format!("/.well-known/lnurlp/{name}")
}

/// The LNURL metadata, to which the invoice's description hash commits: the shop's name and the
/// Lightning address.
fn metadata(shop: &Shop, name: &str) -> String {
    let config = shop.config();
    let host = config.public_url.split_once("://").map_or("", |(_, host)| host);
    let host = host.split(['/', ':']).next().unwrap_or_default();
    json!([["text/plain", config.name], ["text/identifier", format!("{name}@{host}")]]).to_string()
}

/// Tells a wallet what it can pay. If it names an amount in millisatoshis, this makes an invoice.
pub(crate) async fn pay(
    State(Pages { shop, public, .. }): State<Pages>,
    Path(name): Path<String>,
    RawQuery(query): RawQuery,
) -> Response {
    let is_valid = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.');
    if name.len() > MAX_NAME || !name.bytes().all(is_valid) || !shop.has_lightning() {
        return error_response("there is no such address");
    }
    let metadata = metadata(&shop, &name);
    let query = query.unwrap_or_default();
    let possible = shop.lightning().map_or(MIN..=MAX, |node| node.receivable());
    let (min, max) = (MIN.max(*possible.start()), MAX.min(*possible.end()));
    if min > max {
        return error_response("the shop cannot take Lightning payments now");
    }
    let Some(amount) = field(query.as_bytes(), "amount") else {
        return json_response(json!({
            "tag": "payRequest",
            "callback": format!("{}{}", shop.config().public_url, pay_path(&name)),
            "minSendable": min,
            "maxSendable": max,
            "metadata": metadata,
        }));
    };
    let amount = Msat::new(amount.parse().unwrap_or_default());
    if !(min..=max).contains(&amount) {
        return error_response(&format!("this amount is not possible: send {min} to {max}"));
    }
    if !public.allows() {
        return error_response("too many payments at once: try again");
    }
    let new = NewInvoice {
        is_public: true,
        description_hash: Some(sha256::Hash::hash(metadata.as_bytes())),
        metadata: Map::from_iter([("itemDesc".to_owned(), name.into())]),
        ..NewInvoice::new(Price::from(amount))
    };
    let created = match shop.create(new).await {
        Ok(record) => shop.get_with_lightning(record.id).await,
        Err(error) => {
            tracing::warn!(%error, "a payer gets no invoice");
            return error_response("the shop cannot take this payment now");
        }
    };
    match created.ok().flatten().and_then(|mut record| record.requests.pop()) {
        Some(request) => json_response(json!({ "pr": request.bolt11, "routes": [] })),
        None => error_response("the shop cannot take this payment now"),
    }
}

/// Tells a wallet about a refund. If the wallet sends an invoice in `pr`, that becomes the refund's
/// destination, and the shop pays it in the background.
pub(crate) async fn withdraw(
    State(Pages { shop, .. }): State<Pages>,
    Path(refund): Path<String>,
    RawQuery(query): RawQuery,
) -> Response {
    let Ok(key) = refund.parse() else { return error_response("there is no such refund") };
    let pull = shop.refund(key).ok().flatten().and_then(|refund| shop.pull(refund.id).ok());
    if pull.is_some_and(|pull| pull.needs_approval) {
        // The wallet's invoice would expire before the merchant approves it.
        return error_response(
            "the shop approves this refund first: open its page, and type an address",
        );
    }
    if let Some(invoice) = field(query.unwrap_or_default().as_bytes(), "pr") {
        return match shop.take_refund(key, &invoice, Map::new()).await {
            Ok(true) => json_response(json!({ "status": "OK" })),
            Ok(false) => match shop.refund(key).ok().flatten().map(|it| it.state) {
                Some(TransferState::Open { problem, .. }) => error_response(
                    problem.as_deref().unwrap_or("the shop cannot read this invoice"),
                ),
                _ => error_response("this refund was taken already"),
            },
            Err(_) => error_response("the shop has a problem: try again later"),
        };
    }
    match shop.refund(key) {
        Ok(Some(refund)) if matches!(refund.state, TransferState::Open { .. }) => {
            json_response(json!({
                "tag": "withdrawRequest",
                "callback": format!("{}/wallet", shop.refund_link(key)),
                "k1": key,
                "defaultDescription": format!("Refund from {}", shop.config().name),
                "minWithdrawable": refund.amount,
                "maxWithdrawable": refund.amount,
            }))
        }
        _ => error_response("this refund was taken already"),
    }
}
