//! Tells monitors and plugins whether the shop sees its payments.

use axum::{Json, extract::State};
use serde_json::{Value, json};

use super::{Caller, methods};
use crate::Shop;

/// This route needs no key, so it names no causes.
pub(super) async fn health(State(shop): State<Shop>) -> Json<Value> {
    Json(json!({ "synchronized": shop.health().problems.is_empty() }))
}

pub(super) async fn server(_: Caller, State(shop): State<Shop>) -> Json<Value> {
    let health = shop.health();
    Json(json!({
        "version": env!("CARGO_PKG_VERSION"),
        "supportedPaymentMethods": methods(&shop),
        "fullySynched": health.problems.is_empty(),
        "problems": health.problems,
        "warnings": health.warnings,
        "secondsSinceLastLook": health.last_look_s,
    }))
}
