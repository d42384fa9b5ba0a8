//! The page on which a customer takes a refund.

use axum::{
    extract::{Path, RawForm, State},
    response::{Html, Redirect, Response},
};
use maud::{Markup, html};
use serde_json::{Map, Value};
use warpline_money::TransferState;

use super::{
    PageError, Pages,
    checkout::{frame, sat},
    id, lnurl, qr,
};
use crate::{RefundKey, Shop, Transfer};

fn find(shop: &Shop, key: &str) -> Result<(RefundKey, Transfer), PageError> {
    let key = id(key)?;
    Ok((key, shop.refund(key)?.ok_or(PageError::NotFound)?))
}

pub(super) async fn show(
    State(Pages { shop, .. }): State<Pages>,
    Path(key): Path<String>,
) -> Result<Html<String>, PageError> {
    let (key, refund) = find(&shop, &key)?;
    Ok(Html(page(&shop, key, &refund).into_string()))
}

/// Records where the customer wants the money.
pub(super) async fn take(
    State(Pages { shop, .. }): State<Pages>,
    Path(key): Path<String>,
    RawForm(form): RawForm,
) -> Result<Redirect, PageError> {
    let (key, _) = find(&shop, &key)?;
    let mut fields: Map<_, _> = form_urlencoded::parse(&form)
        .map(|(name, value)| (name.into_owned(), Value::from(value.into_owned())))
        .collect();
    let to = fields.remove("to");
    let to = to.as_ref().and_then(Value::as_str).unwrap_or_default();
    // If the refund was taken meanwhile, the page says so.
    shop.take_refund(key, to, fields).await?;
    Ok(Redirect::to(&format!("{}/refund/{key}", shop.base_path())))
}

/// Sends an event for each change of a refund.
pub(super) async fn changes(
    State(pages): State<Pages>,
    Path(key): Path<String>,
) -> Result<Response, PageError> {
    let (_, refund) = find(&pages.shop, &key)?;
    Ok(pages.events(refund.id.0))
}

fn page(shop: &Shop, key: RefundKey, refund: &Transfer) -> Markup {
    let is_waiting =
        refund.state.is_under_way() || matches!(refund.state, TransferState::Held { .. });
    let content = html! {
        main data-waiting[is_waiting] {
            h1 { "Refund from " (shop.config().name) }
            p.amount { (sat(refund.amount)) }
            @match &refund.state {
                TransferState::Open { problem, .. } => (ask(shop, key, problem.as_deref())),
                TransferState::Named { .. }
                | TransferState::Allowed { .. }
                | TransferState::Sending { .. } => {
                    div.sign.waiting { "→" }
                    p.note { "Your money is on its way." }
                }
                // The reason could warn a suspect.
                TransferState::Held { .. } => {
                    div.sign.waiting { "→" }
                    p.note {
                        "The shop has your request, and has to confirm the payment. This can take some days."
                    }
                }
                TransferState::ByHand { to } => {
                    div.sign.waiting { "→" }
                    p.note { "The shop will send the money to this address. This can take some days." }
                    p.receipt { (to) }
                }
                TransferState::Sent { .. } => {
                    div.sign { "✓" }
                    p.note { "The money was sent." }
                }
                TransferState::Refused { .. }
                | TransferState::Failed { .. }
                | TransferState::Returned { .. }
                | TransferState::Cancelled => {
                    p.note { "This refund is no longer valid. Ask the shop for a new one." }
                }
            }
        }
    };
    frame(shop, "Refund", is_waiting, &content)
}

fn ask(shop: &Shop, key: RefundKey, problem: Option<&str>) -> Markup {
    let has_lightning = shop.has_lightning();
    let url = format!("{}/wallet", shop.refund_link(key));
    let code = lnurl::encode(&url).filter(|_| has_lightning);
    let expected = match has_lightning {
        true => "Lightning address, Lightning invoice or bitcoin address",
        false => "Bitcoin address",
    };
    let account = shop.config().coins.as_ref().map(|_| ", or account on the chain (0x…)");
    html! {
        @if let Some(problem) = problem { p.note.problem { (problem) } }
        @if let Some(code) = code {
            (qr::link(&format!("lightning:{code}"), true))
            p { "Scan with a Lightning wallet to get the money" }
        }
        form method="post" {
            label for="to" { (expected) (account.unwrap_or_default()) }
            input #to.text name="to" autocomplete="off" spellcheck="false" required;
            @if shop.config().policy.is_some() {
                label for="name" { "Your name" }
                input #name.text name="name" autocomplete="name" spellcheck="false" required;
            }
            button.button.primary { "Send me the money" }
        }
    }
}
