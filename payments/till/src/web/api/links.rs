//! Redirects for the pages to which e-commerce plugins link.
//!
//! BTCPay Server serves its pages and its API at one address, so plugins build such links from the
//! API's URL.

use axum::{
    Router,
    extract::{Path, RawQuery, State},
    http::Uri,
    response::Redirect,
    routing::get,
};

use super::error::ApiError;
use crate::{Cashier, InvoiceId, Shop, web::modal};

/// None of these routes needs a key, or tells anything about the shop.
pub(super) fn routes() -> Router<Cashier> {
    Router::new()
        .route("/i/{invoice}", get(for_payer))
        .route("/i/{invoice}/{part}", get(for_payer))
        .route("/invoices/{invoice}", get(for_merchant))
        .route("/api-keys/authorize", get(consent))
        .route(modal::PATH, get(modal::script))
}

async fn for_payer(State(shop): State<Shop>, uri: Uri) -> Redirect {
    let path = uri.path_and_query().map_or("", |it| it.as_str());
    Redirect::to(&format!("{}{path}", shop.config().public_url))
}

async fn for_merchant(path: Path<String>) -> Result<Redirect, ApiError> {
    let id: InvoiceId = super::id(path, "invoice")?;
    Ok(Redirect::to(&format!("/office/invoices/{id}")))
}

/// Redirects to the page on which the owner grants an API key. That page must be below `/office`,
/// because the browser sends the session cookie only there.
async fn consent(RawQuery(query): RawQuery) -> Redirect {
    Redirect::to(&format!("/office/authorize?{}", query.unwrap_or_default()))
}
