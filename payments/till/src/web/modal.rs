//! The script with which a web shop shows an invoice above its own page.
//!
//! Both listeners serve it, because a plugin knows only one address of the shop.

use axum::{http::header::CONTENT_TYPE, response::IntoResponse};

/// The path that the plugins of BTCPay Server load.
pub(super) const PATH: &str = "/modal/btcpay.js";

pub(super) async fn script() -> impl IntoResponse {
    ([(CONTENT_TYPE, "text/javascript")], include_str!("modal.js"))
}
