//! The page of an invoice.

use axum::{
    Extension, Json,
    extract::Path,
    http::header,
    response::{IntoResponse as _, Redirect, Response},
};
use maud::{Markup, html};
use serde_json::json;
use warpline_money::{Msat, Status, Summary, Unit, internal::PaymentSource};

use super::{
    Framed, PageError,
    frame::{Page, Sign, fact, identifier, outcome},
    id,
    language::Language,
    receipt,
    top_up::{self, Refused},
    visit::Visit,
    ways,
};
use crate::{InvoiceId, IssuedOffer, Record, options::Method};

pub(super) async fn show(visit: Visit, Path(invoice): Path<String>) -> Result<Response, PageError> {
    let record = visit.shop.get_with_lightning(id(&invoice)?).await?.ok_or(PageError::NotFound)?;
    Ok(page(visit, &record, None))
}

/// `/i/ID/request`: the payment URIs on the page of an invoice, for wallets. A wallet on another site may read them.
pub(super) async fn request(
    visit: Visit,
    Path(invoice): Path<String>,
) -> Result<Response, PageError> {
    let record = visit.shop.get_with_lightning(id(&invoice)?).await?.ok_or(PageError::NotFound)?;
    let links = visit.shop.links(&record);
    let signed = Vec::from_iter(
        record.offers.iter().filter_map(|it| super::signed::Terms::of(&visit.shop, &record, it)),
    );
    let request = json!({
        "status": visit.shop.summary(&record).status,
        "shop": visit.shop.config().name,
        "description": description(&record),
        "expires_at": record.invoice.terms.expires_at,
        "coins": links.coins,
        "lightning": links.lightning,
        "issued": links.issued,
        "signed": signed,
    });
    Ok(([(header::ACCESS_CONTROL_ALLOW_ORIGIN, "*")], Json(request)).into_response())
}

/// `/i/ID/METHOD`, with which BTCPay Server opens an invoice at one way to pay.
pub(super) async fn with_method(
    visit: Visit,
    Path((invoice, method)): Path<(String, String)>,
) -> Result<Redirect, PageError> {
    Ok(redirect(&visit, id(&invoice)?, &[("method", &id::<Method>(&method)?.to_string())]))
}

/// `/invoice?id=ID`, the older address of an invoice at BTCPay Server.
pub(super) async fn by_query(visit: Visit) -> Result<Redirect, PageError> {
    Ok(redirect(&visit, id(&visit.parameter("id").unwrap_or_default())?, &[]))
}

/// Leads to the page of an invoice, with other values for some parameters.
pub(super) fn redirect(visit: &Visit, id: InvoiceId, changes: &[(&str, &str)]) -> Redirect {
    let query = visit.query_with(changes);
    Redirect::to(&format!("{}/i/{id}{}", visit.shop.base_path(), query.trim_end_matches('?')))
}

/// The page of an invoice as it is now.
pub(super) fn page(visit: Visit, record: &Record, refused: Option<&Refused>) -> Response {
    let mut visit = visit.about(record);
    visit.is_modal = visit.parameter("view").is_some_and(|view| view == "modal");
    let (words, summary) = (visit.language, visit.shop.summary(record));
    let form = top_up::form(&visit, record, &summary, refused);
    let content = html! {
        @match summary.status {
            Status::New if refused.is_some() && form.is_some() => {
                (subject(words, record))
                h2.amount { (price(words, record)) }
                (form.clone().unwrap_or_default())
            }
            Status::New => { (subject(words, record)) (pay(&visit, record, &summary, form.as_ref())) }
            Status::Processing => (confirming(words, record, &summary)),
            Status::Settled => (settled(words, record, &summary)),
            Status::Expired => (expired(words, record, &summary)),
            Status::Invalid => {
                (outcome(Sign::Stopped, words.text("invoice.invalid")))
                p.note { (words.text("invoice.ask")) }
            }
        }
        (facts(words, record, summary.status))
        (exits(&visit, record, summary.status))
    };
    let is_waiting = matches!(summary.status, Status::New | Status::Processing);
    // Around a modal, the web shop's own script leads on.
    let redirects =
        record.options.redirects && summary.status == Status::Settled && !visit.is_modal;
    let page = Page {
        title: price(words, record),
        // An update would remove the reason of a refusal.
        live: (is_waiting && refused.is_none()).then(|| format!("/i/{}", record.id)),
        has_form: form.is_some()
            && record.requests.is_empty()
            && matches!(ways::wanted(&visit, record), None | Some(Method::Lightning)),
        redirect: record.redirect().filter(|_| redirects),
        invoice: Some((record.id.to_string(), format!("{:?}", summary.status))),
    };
    (visit.is_modal.then_some(Extension(Framed)), page.show(&visit, &content)).into_response()
}

fn price(words: &Language, record: &Record) -> String {
    match record.awaits_amount() {
        true => words.text("pay.any_amount").to_owned(),
        false => words.price(record.price),
    }
}

/// What the payer buys, as the shop's software describes it.
pub(super) fn description(record: &Record) -> Option<&str> {
    record.metadata.get("itemDesc")?.as_str().filter(|text| !text.trim().is_empty())
}

fn subject(words: &Language, record: &Record) -> Markup {
    html! {
        @if let Some(text) = description(record) { p.subject dir="auto" { (text) } }
        @if let Some(order) = record.order_id() {
            p.soft { (words.fill("page.order", &[("order", &order)])) }
        }
    }
}

/// The amount, and how to pay it. `form` asks for the amount of a Lightning payment.
pub(super) fn pay(
    visit: &Visit,
    record: &Record,
    summary: &Summary,
    form: Option<&Markup>,
) -> Markup {
    let words = visit.language;
    let is_over = visit.shop.now().time >= record.invoice.terms.expires_at;
    let is_in_sat = record.price.unit() == Unit::Satoshi;
    html! {
        h2.amount { (price(words, record)) }
        @if summary.paid > Msat::ZERO {
            @let (paid, due) = (part(words, record, summary.paid), part(words, record, summary.due));
            p.notice { (words.fill("pay.rest", &[("paid", &paid), ("due", &due)])) }
        } @else if !is_in_sat && record.has_bitcoin_price() && !record.awaits_amount() {
            p.soft { (words.sat(summary.due)) }
        }
        @match ways::show(visit, record, summary, form) {
            Some(ways) => { (ways::deadline(visit, record)) (ways) }
            None if is_over => p.notice { (words.text("pay.over")) },
            None => p.notice data-retry { (words.text("pay.retry")) },
        }
    }
}

/// A part of an invoice in satoshis, or in issued money if the payer uses it.
fn part(words: &Language, record: &Record, part: Msat) -> String {
    let paid = record.payments().find_map(|payment| match payment.source {
        PaymentSource::Issued { amount, .. } => Some(amount.currency),
        _ => None,
    });
    let is_used = |offer: &&IssuedOffer| match paid {
        Some(currency) => offer.price.currency == currency,
        None => !record.has_bitcoin_price(),
    };
    match record.offers.iter().find(is_used) {
        Some(offer) => words.issued(offer.due(&record.invoice.terms, part)),
        None => words.sat(part),
    }
}

pub(super) fn confirming(words: &Language, record: &Record, summary: &Summary) -> Markup {
    html! {
        (outcome(Sign::Waiting, words.text("invoice.received")))
        p.amount { (words.price(record.price)) }
        p.note {
            @match summary.missing_confirmations {
                0 | 1 => (words.text("invoice.block")),
                more => (words.fill("invoice.blocks", &[("count", &more.to_string())])),
            }
        }
    }
}

fn settled(words: &Language, record: &Record, summary: &Summary) -> Markup {
    html! {
        (outcome(Sign::Done, words.text("invoice.paid")))
        p.amount { (words.price(record.price)) }
        @for payment in receipt::payments(record) { p.soft { (receipt::payment(words, &payment)) } }
        @if summary.overpaid > Msat::ZERO {
            @let amount = part(words, record, summary.overpaid);
            p.notice { (words.fill("invoice.overpaid", &[("amount", &amount)])) }
        }
    }
}

fn expired(words: &Language, record: &Record, summary: &Summary) -> Markup {
    let arrived = summary.paid.plus(summary.paid_late);
    html! {
        (outcome(Sign::Expired, words.text("invoice.expired")))
        @if arrived > Msat::ZERO {
            p.notice { (words.fill("invoice.late", &[("amount", &part(words, record, arrived))])) }
        } @else {
            p.note { (words.text("invoice.unpaid")) }
        }
    }
}

/// The details below the main message. An open invoice has its subject at the top.
fn facts(words: &Language, record: &Record, status: Status) -> Markup {
    let (is_open, is_over) =
        (status == Status::New, matches!(status, Status::Expired | Status::Invalid));
    html! {
        dl {
            @if !is_open {
                @if let Some(text) = description(record) { (fact(words.text("fact.item"), text)) }
                @if let Some(order) = record.order_id() { (fact(words.text("fact.order"), &order)) }
                (identifier(words, record.id))
            }
            @if is_over {
                (fact(words.text("receipt.total"), &price(words, record)))
            } @else if is_open || receipt::is_paid_in_bitcoin(record) {
                (receipt::conversion(words, record))
            }
        }
    }
}

/// The links that lead away. At a counter, the next sale comes first, and Enter starts it.
fn exits(visit: &Visit, record: &Record, status: Status) -> Markup {
    let (words, is_open) = (visit.language, status == Status::New);
    let next_sale = record.options.next_sale.as_ref();
    html! {
        @if let Some(url) = next_sale {
            a #next.button.primary[!is_open] href=(url) autofocus[!is_open] { (words.text("invoice.next")) }
        }
        @if !is_open && let Some(url) = record.redirect() {
            a #back.button.primary[next_sale.is_none()] href=(url) target=[visit.is_modal.then_some("_top")] {
                (words.text("invoice.back"))
            }
        }
        @if receipt::exists(record, status) {
            a #receipt.button href=(visit.link(&format!("/i/{}/receipt", record.id)))
                target=[visit.is_modal.then_some("_blank")] { (words.text("receipt.title")) }
        }
    }
}
