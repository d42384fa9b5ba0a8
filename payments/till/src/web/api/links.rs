//! The pages to which plugins link. BTCPay Server has them beside its API, so they redirect from here.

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

/// The browser sends the cookie of the back office only below `/office`.
async fn consent(RawQuery(query): RawQuery) -> Redirect {
    Redirect::to(&format!("/office/authorize?{}", query.unwrap_or_default()))
}
