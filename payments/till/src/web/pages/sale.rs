//! Two pages with a field for the amount: the point of sale for the staff, and a public page for
//! payers.

use axum::{
    extract::{RawForm, State},
    http::{StatusCode, Uri},
    response::{Html, IntoResponse as _, Redirect, Response},
};
use maud::{Markup, html};
use warpline_money::{Price, Unit};

use super::{
    Pages,
    checkout::{copy, frame},
    field, lnurl, qr,
};
use crate::{CreateError, Lightning, NewInvoice, Shop};

/// The path of the public page. The other one is for the staff.
const PUBLIC: &str = "/pay";

/// The form for an amount.
pub(super) async fn form(State(Pages { shop, .. }): State<Pages>, path: Uri) -> Html<String> {
    page(&shop, path.path(), "", None)
}

fn page(shop: &Shop, path: &str, typed: &str, problem: Option<&str>) -> Html<String> {
    let config = shop.config();
    let code = format!("{}{}", config.public_url, lnurl::pay_path("pay"));
    let code = lnurl::encode(&code).filter(|_| path == PUBLIC && shop.has_lightning());
    let button = if path == PUBLIC { "Pay" } else { "Show the code" };
    let content: Markup = html! {
        main {
            h1 { (config.name) }
            @if let Some(code) = code {
                (qr::link(&format!("lightning:{code}"), true))
                p { "Scan with a Lightning wallet and choose the amount there, or type it here" }
            }
            form method="post" {
                label for="amount" { "Amount in " (config.currency.code()) }
                input #amount name="amount" value=(typed) inputmode="decimal" autocomplete="off"
                    required autofocus[path != PUBLIC];
                @if let Some(problem) = problem { p.note { (problem) } }
                button.button.primary { (button) }
            }
            @if let Some(offer) = shop.lightning().and_then(Lightning::offer).filter(|_| path == PUBLIC) {
                div.copies { (copy("Lightning offer", &offer)) }
            }
        }
    };
    Html(frame(shop, &config.name, false, &content).into_string())
}

/// Reads an amount that a stranger has typed. The error is a text for the page.
///
/// Each other currency would make the shop ask all sources of rates, which ban busy clients.
pub(super) fn public_price(shop: &Shop, typed: &str) -> Result<Price, String> {
    let own = shop.config().currency;
    let price = Price::read(typed, Some(own)).map_err(|error| error.to_string())?;
    match price.unit() {
        unit @ Unit::Currency(_) if unit != own => {
            Err(format!("this page takes no {}: type the amount in {}", unit.code(), own.code()))
        }
        _ => Ok(price),
    }
}

/// Makes an invoice over the typed amount, and shows its page.
pub(super) async fn sell(
    State(Pages { shop, sales, public, .. }): State<Pages>,
    path: Uri,
    RawForm(form): RawForm,
) -> Response {
    let typed = field(&form, "amount").unwrap_or_default();
    let refuse = |status: StatusCode, problem: &str| {
        (status, page(&shop, path.path(), &typed, Some(problem))).into_response()
    };
    let is_public = path.path() == PUBLIC;
    let price = match is_public {
        true => public_price(&shop, &typed),
        false => Price::read(&typed, Some(shop.config().currency)).map_err(|it| it.to_string()),
    };
    let price = match price {
        Ok(price) => price,
        Err(problem) => return refuse(StatusCode::UNPROCESSABLE_ENTITY, &problem),
    };
    if !(if is_public { public } else { sales }).allows() {
        return refuse(StatusCode::TOO_MANY_REQUESTS, "Too many sales at once. Try again.");
    }
    let new = NewInvoice { is_public, ..NewInvoice::new(price) };
    match shop.create(new).await {
        Ok(record) => {
            Redirect::to(&format!("{}/i/{}", shop.base_path(), record.id)).into_response()
        }
        Err(CreateError::Store(error)) => {
            tracing::error!(%error, "a sale failed");
            refuse(StatusCode::INTERNAL_SERVER_ERROR, "The shop has a problem. Try again later.")
        }
        Err(error) => refuse(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()),
    }
}
