//! The page on which a customer takes a refund.

use axum::{
    extract::{Path, RawForm, State},
    response::{Redirect, Response},
};
use maud::{Markup, html};
use serde_json::{Map, Value};
use warpline_money::{TransferState, Unit};

use super::{
    PageError, Pages,
    frame::{self, Page, Sign, fact, outcome},
    id,
    language::Language,
    lnurl, qr,
    visit::Visit,
};
use crate::{Problem, Record, RefundKey, Shop, Transfer, TransferKind, ledger::Pull};

fn find(shop: &Shop, key: &str) -> Result<(RefundKey, Transfer), PageError> {
    let key = id(key)?;
    Ok((key, shop.refund(key)?.ok_or(PageError::NotFound)?))
}

pub(super) async fn show(visit: Visit, Path(key): Path<String>) -> Result<Response, PageError> {
    let (key, refund) = find(&visit.shop, &key)?;
    let record = refund.invoice().map(|id| visit.shop.get(id)).transpose()?.flatten();
    let visit = match &record {
        Some(record) => visit.about(record),
        None => visit,
    };
    let (words, pull) = (visit.language, visit.shop.pull(refund.id)?);
    let problem = visit.shop.ledger().problem(&refund)?;
    let amount = html! {
        p.amount { (words.sat(refund.amount)) }
        @if let Some(price) = pull.price.filter(|it| it.unit() != Unit::Satoshi) { p.soft { (words.price(price)) } }
        @if let Some(value) = record.as_ref().and_then(|it| value(words, &refund, it)) { p.soft { (value) } }
    };
    let content = html! {
        @if let TransferState::Open { .. } = &refund.state {
            h2.subject { (words.text("refund.title")) }
            (amount)
            (ask(&visit, key, &pull, problem.as_ref()))
        } @else {
            @let (sign, headline, text) = progress(&refund.state);
            (outcome(sign, words.text(headline)))
            (amount)
            p.note { (words.text(text)) }
            @if let TransferState::ByHand { to } = &refund.state { p.note { code { (to) } } }
        }
        dl {
            @if !pull.name.is_empty() { (fact(words.text("fact.subject"), &pull.name)) }
            @if !pull.description.is_empty() { (fact(words.text("fact.item"), &pull.description)) }
            @if let Some(order) = record.and_then(|it| it.order_id()) { (fact(words.text("fact.order"), &order)) }
        }
    };
    let has_form = matches!(refund.state, TransferState::Open { .. });
    let is_held = matches!(refund.state, TransferState::Held { .. });
    // A wallet can take an open refund through its code.
    let is_live = refund.state.is_under_way() || is_held || has_form;
    let live = is_live.then(|| format!("/refund/{key}"));
    Ok(Page { live, has_form, ..Page::titled(words.text("refund.title")) }.show(&visit, &content))
}

/// Records where the customer wants the money.
pub(super) async fn take(
    visit: Visit,
    Path(key): Path<String>,
    RawForm(form): RawForm,
) -> Result<Redirect, PageError> {
    let (key, _) = find(&visit.shop, &key)?;
    let mut fields: Map<_, _> = form_urlencoded::parse(&form)
        .map(|(name, value)| (name.into_owned(), Value::from(value.into_owned())))
        .collect();
    let to = fields.remove("to");
    let to = to.as_ref().and_then(Value::as_str).unwrap_or_default();
    // If the refund was taken meanwhile, the page says so.
    visit.shop.take_refund(key, to, fields).await?;
    Ok(Redirect::to(&visit.link(&format!("/refund/{key}"))))
}

/// Sends an event for each change of a refund.
pub(super) async fn changes(
    State(pages): State<Pages>,
    Path(key): Path<String>,
) -> Result<Response, PageError> {
    let (_, refund) = find(&pages.shop, &key)?;
    Ok(pages.events(refund.id.0))
}

/// The part of the customer's payment that a refund returns, in the currency and at the rate of the invoice.
fn value(words: &Language, refund: &Transfer, record: &Record) -> Option<String> {
    let (TransferKind::Refund { share, .. }, Some(rate)) = (refund.kind(), record.rate) else {
        return None;
    };
    let amount = words.amount(rate.value(share), Unit::Currency(rate.currency));
    Some(words.fill("refund.share", &[("amount", &amount)]))
}

/// The sign, and the keys of the headline and the sentence, for a refund that the customer has taken.
const fn progress(state: &TransferState) -> (Sign, &'static str, &'static str) {
    match state {
        TransferState::Open { .. }
        | TransferState::Named { .. }
        | TransferState::Allowed { .. }
        | TransferState::Sending { .. } => (Sign::Moving, "remit.moving", "refund.moving"),
        // The reason could warn a suspect.
        TransferState::Held { .. } => (Sign::Waiting, "refund.waiting", "refund.held"),
        TransferState::ByHand { .. } => (Sign::Waiting, "refund.waiting", "refund.by_hand"),
        TransferState::Sent { .. } => (Sign::Done, "refund.done", "refund.sent"),
        TransferState::Refused { .. }
        | TransferState::Failed { .. }
        | TransferState::Returned { .. }
        | TransferState::Cancelled => (Sign::Stopped, "invoice.invalid", "refund.invalid"),
    }
}

fn ask(visit: &Visit, key: RefundKey, pull: &Pull, problem: Option<&Problem>) -> Markup {
    let (shop, words) = (&visit.shop, visit.language);
    let url = format!("{}/wallet", shop.refund_link(key));
    let code = lnurl::encode(&url).filter(|_| shop.pays_by_lightning() && !pull.needs_approval);
    let ways = words.text(if shop.pays_by_lightning() { "refund.to" } else { "pay.address" });
    let label = match shop.config().coins {
        Some(_) => words.fill("refund.or_account", &[("ways", ways)]),
        None => ways.to_owned(),
    };
    html! {
        @if let Some(code) = code {
            (qr::link(visit, &format!("lightning:{code}"), true))
            p.hint { (words.text("refund.scan")) }
        }
        @if pull.needs_approval { p.notice { (words.text("refund.approval")) } }
        form method="post" {
            label for="to" { (label) }
            input #to name="to" autocomplete="off" autocapitalize="none" spellcheck="false" required
                autofocus[problem.is_some()] aria-describedby=[problem.map(|_| "problem")];
            @if let Some(problem) = problem { (frame::problem(&words.problem(problem))) }
            @if shop.config().policy.is_some() {
                label for="name" { (words.text("refund.name")) }
                input #name name="name" autocomplete="name" spellcheck="false" required;
            }
            button #take.button.primary { (words.text("refund.take")) }
        }
    }
}
