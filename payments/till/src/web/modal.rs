//! The script with which a web shop shows an invoice in an overlay on its own page.
//!
//! Both the API's port and that of the public pages serve it, because an e-commerce plugin knows
//! only one address of this server.

use axum::{http::header::CONTENT_TYPE, response::IntoResponse};

/// The path that the plugins of BTCPay Server load.
pub(super) const PATH: &str = "/modal/btcpay.js";

pub(super) async fn script() -> impl IntoResponse {
    ([(CONTENT_TYPE, "text/javascript")], include_str!("modal.js"))
}
