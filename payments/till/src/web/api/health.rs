//! Tells monitors and plugins whether the shop sees its payments.

use axum::{Json, extract::State};
use serde_json::{Value, json};

use super::{ApiError, ApiResult, Caller};
use crate::{
    Permission, Shop,
    options::Method,
    shop::concerns::{Concern, KINDS},
    waiting::blocking,
};

/// The version of BTCPay Server whose API the shop follows. Plugins refuse to work with a low number.
const BTCPAY_VERSION: &str = "2.4.1";

/// This route needs no key, so it names no causes.
pub(super) async fn health(State(shop): State<Shop>) -> Json<Value> {
    Json(json!({ "synchronized": shop.health().problems.is_empty() }))
}

pub(super) async fn server(_: Caller, State(shop): State<Shop>) -> Json<Value> {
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
        "tillVersion": env!("CARGO_PKG_VERSION"),
        "onion": "",
        "syncStatus": bitcoin.as_slice(),
        "supportedPaymentMethods": shop.methods().iter().map(ToString::to_string).collect::<Vec<_>>(),
        "fullySynched": health.problems.is_empty(),
        "problems": health.problems,
        "warnings": health.warnings,
        "secondsSinceLastLook": health.last_look_s,
    });
    Json(server)
}

async fn read(caller: &Caller, shop: Shop) -> Result<Vec<Concern>, ApiError> {
    caller.require(Permission::View)?;
    Ok(blocking(move || shop.concerns()).await?)
}

pub(super) async fn concerns(caller: Caller, State(shop): State<Shop>) -> ApiResult {
    let item = |it: Concern| json!({ "kind": it.kind, "text": it.text, "subjects": it.subjects });
    Ok(Json(read(&caller, shop).await?.into_iter().map(item).collect()))
}

/// The number of concerns in Prometheus's text format.
pub(super) async fn metrics(caller: Caller, State(shop): State<Shop>) -> Result<String, ApiError> {
    let all = read(&caller, shop).await?;
    let line = |kind| {
        format!(
            "till_concerns{{kind=\"{kind}\"}} {}\n",
            all.iter().filter(|it| it.kind == kind).count()
        )
    };
    Ok(format!(
        "# HELP till_concerns Items that need the owner.\n# TYPE till_concerns gauge\n{}",
        KINDS.map(line).concat()
    ))
}
