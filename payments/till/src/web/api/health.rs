//! Tells monitors and plugins whether the shop sees its payments.

use axum::{Json, extract::State};
use serde_json::{Value, json};

use super::{Caller, dialect::Subject};
use crate::{Shop, options::Method};

/// The version of BTCPay Server whose API the shop follows. Plugins refuse to work with a low number.
const BTCPAY_VERSION: &str = "2.4.1";

/// This route needs no key, so it names no causes.
pub(super) async fn health(State(shop): State<Shop>) -> Json<Value> {
    Json(json!({ "synchronized": shop.health().problems.is_empty() }))
}

pub(super) async fn server(caller: Caller, State(shop): State<Shop>) -> Json<Value> {
    let health = shop.health();
    let bitcoin = shop.config().payout.as_ref().map(|_| {
        json!({
            "paymentMethodId": Method::Bitcoin.to_string(),
            "chainHeight": shop.height(),
            "syncHeight": shop.height(),
            "available": health.problems.is_empty(),
        })
    });
    let server = json!({
        "version": BTCPAY_VERSION,
        "tillVersion": warpline_version::VERSION,
        "onion": "",
        "syncStatus": bitcoin.as_slice(),
        "supportedPaymentMethods": shop.methods().iter().map(ToString::to_string).collect::<Vec<_>>(),
        "fullySynched": health.problems.is_empty(),
        "problems": health.problems,
        "warnings": health.warnings,
        "secondsSinceLastLook": health.last_look_s,
    });
    caller.dialect.answer(Subject::Server, server)
}
