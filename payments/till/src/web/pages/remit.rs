//! The pages on which customers send money to others.
//!
//! One page accompanies a remittance: it shows the quote, then how to pay, and at last whether the money has
//! arrived or comes back.

use std::borrow::Cow;

use axum::{
    extract::{Path, RawForm, RawQuery, State},
    http::StatusCode,
    response::{IntoResponse as _, Redirect, Response},
};
use maud::{Markup, html};
use rust_decimal::Decimal;
use warpline_money::{Currency, Msat, Status, TransferState, Unit};

use super::{
    PageError, Pages,
    checkout::{confirming, pay},
    field,
    frame::{self, Page, Sign, countdown, fact, outcome},
    id,
    language::Language,
    sale::public_price,
    visit::Visit,
};
use crate::{
    BankReceiver, CreateError, MarketRate, Problem, Quote, QuoteError, QuoteId, Receiver, Record,
    Remittance, Transfer, TransferKind,
};

/// What a customer has typed into the form.
#[derive(Default)]
struct Typed {
    amount: String,
    to: String,
    name: String,
    bic: String,
    /// The currency of a bank account; none for a wallet.
    currency: Option<Currency>,
}

impl Typed {
    fn read(form: &[u8]) -> Self {
        let text = |name| field(form, name).unwrap_or_default().trim().to_owned();
        let currency = Currency::from_code(&text("currency"));
        Self {
            amount: text("amount"),
            to: text("to"),
            name: text("name"),
            bic: text("bic"),
            currency,
        }
    }

    fn receiver(&self) -> Receiver {
        let to = self.to.clone();
        match self.currency {
            Some(currency) => {
                let (name, bic) = (self.name.clone(), Some(self.bic.clone()));
                Receiver::Bank(BankReceiver { currency, name, account: to, bic })
            }
            None => Receiver::Wallet(to),
        }
    }
}

/// The form for an amount and a receiver.
pub(super) async fn form(visit: Visit, RawQuery(query): RawQuery) -> Result<Response, PageError> {
    visit.shop.config().remittances.as_ref().ok_or(PageError::NotFound)?;
    Ok(ask(&visit, &Typed::read(query.unwrap_or_default().as_bytes()), None))
}

fn ask(visit: &Visit, typed: &Typed, problem: Option<&Markup>) -> Response {
    let (config, words) = (visit.shop.config(), visit.language);
    let partners = || config.remittances.iter().flat_map(|it| &it.partners);
    let link = |currency: Option<Currency>| match currency {
        Some(currency) => visit.link(&format!("/remit?currency={}", currency.code())),
        None => visit.link("/remit"),
    };
    let tab = |currency, name: &str| {
        html! { a href=(link(currency)) aria-current=[(currency == typed.currency).then_some("true")] { (name) } }
    };
    let is_bank = typed.currency.is_some();
    let content = html! {
        h2 { (words.text("remit.title")) }
        @if partners().next().is_some() {
            nav.tabs aria-label=(words.text("remit.title")) {
                (tab(None, words.text("remit.wallet")))
                @for partner in partners() {
                    (tab(Some(partner.currency), &words.fill("remit.bank", &[("code", partner.currency.code())])))
                }
            }
        }
        form method="post" action=(link(typed.currency)) {
            label for="amount" { (words.fill("remit.amount", &[("code", config.currency.code())])) }
            input #amount.large name="amount" value=(typed.amount) inputmode="decimal"
                autocomplete="off" required[is_bank] autofocus;
            @if let Some(currency) = typed.currency {
                input type="hidden" name="currency" value=(currency.code());
                label for="name" { (words.text("remit.name")) }
                input #name name="name" value=(typed.name) autocomplete="off" required;
            } @else {
                p.hint { (words.text("remit.empty")) }
            }
            label for="to" { (words.text(if is_bank { "remit.account" } else { "remit.to" })) }
            input #to name="to" value=(typed.to) autocomplete="off" autocapitalize="none" spellcheck="false" required;
            @if is_bank {
                label for="bic" { (words.text("remit.bic")) }
                input #bic name="bic" value=(typed.bic) autocomplete="off" spellcheck="false";
            }
            @if let Some(problem) = problem { (frame::problem(problem)) }
            button.button.primary { (words.text("remit.quote")) }
        }
    };
    Page::titled(words.text("remit.title")).show(visit, &content)
}

/// Makes a quote, and shows its page.
pub(super) async fn quote(
    State(Pages { shop, public, .. }): State<Pages>,
    visit: Visit,
    RawForm(form): RawForm,
) -> Response {
    let (words, typed) = (visit.language, Typed::read(&form));
    let refuse = |status: StatusCode, problem: Markup| {
        (status, ask(&visit, &typed, Some(&problem))).into_response()
    };
    let price = match typed.amount.as_str() {
        "" => None,
        amount => match public_price(words, amount, shop.config().currency) {
            Ok(price) => Some(price),
            Err(problem) => return refuse(StatusCode::UNPROCESSABLE_ENTITY, html! { (problem) }),
        },
    };
    if !public.allows() {
        return refuse(StatusCode::TOO_MANY_REQUESTS, html! { (words.text("error.busy")) });
    }
    let config = shop.config();
    match shop.remittances().quote(typed.receiver(), price, config.currency, &config.name).await {
        Ok(quote) => Redirect::to(&link(&visit, quote.remittance.key)).into_response(),
        Err(no) => {
            let text = no.problem.as_ref().map(|it| words.problem(it));
            refuse(status(&no.error), text.unwrap_or_else(|| words.no_quote(&no.error)))
        }
    }
}

fn link(visit: &Visit, key: QuoteId) -> String {
    visit.link(&format!("/remit/{key}"))
}

/// The status of an answer.
pub(crate) const fn status(error: &QuoteError) -> StatusCode {
    match error {
        QuoteError::Off => StatusCode::NOT_FOUND,
        QuoteError::Late | QuoteError::Used => StatusCode::CONFLICT,
        QuoteError::Rate(_) | QuoteError::Busy | QuoteError::Create(CreateError::NoNetwork) => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        QuoteError::Create(CreateError::Store(_)) => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::UNPROCESSABLE_ENTITY,
    }
}

pub(super) async fn show(visit: Visit, Path(text): Path<String>) -> Result<Response, PageError> {
    let (shop, key) = (&visit.shop, id(&text)?);
    if let Some(record) = shop.remittance(key)? {
        let record = shop.get_with_lightning(record.id).await?.ok_or(PageError::NotFound)?;
        let remittance = record.remittance.as_ref().ok_or(PageError::NotFound)?;
        let transfers = shop.transfers_of(record.id)?;
        let sent = transfers.iter().find(|it| matches!(it.kind(), TransferKind::Remittance { .. }));
        let paid = sent.map(|it| shop.remittances().paid_out(it.id)).transpose()?.flatten();
        let problem = sent.map(|it| shop.ledger().problem(it)).transpose()?.flatten();
        let journey = sent.map(|it| {
            journey(visit.language, it, remittance, paid.unwrap_or_default(), problem.as_ref())
        });
        return Ok(progress(&visit, &record, remittance, journey, &transfers));
    }
    let quote = shop.open_quote(key).filter(|quote| shop.now().time <= quote.expires_at);
    Ok(match quote {
        Some(quote) => offer(&visit, &quote),
        None => refusal(&visit, &QuoteError::Late, key),
    })
}

/// Takes a quote. The page then shows how to pay.
pub(super) async fn take(visit: Visit, Path(text): Path<String>) -> Result<Response, PageError> {
    let key = id(&text)?;
    Ok(match visit.shop.take_quote(key).await {
        Ok(_) => Redirect::to(&link(&visit, key)).into_response(),
        Err(error) => refusal(&visit, &error, key),
    })
}

/// Sends an event for each change of a remittance.
pub(super) async fn changes(
    State(pages): State<Pages>,
    Path(text): Path<String>,
) -> Result<Response, PageError> {
    let record = pages.shop.remittance(id(&text)?)?.ok_or(PageError::NotFound)?;
    Ok(pages.events(record.id.0))
}

/// Explains why a quote cannot be taken.
fn refusal(visit: &Visit, error: &QuoteError, key: QuoteId) -> Response {
    if let QuoteError::Create(error) = error {
        tracing::error!(%error, "a customer cannot send money");
    }
    let words = visit.language;
    let (link, name) = match error {
        QuoteError::Used => (link(visit, key), words.text("remit.follow")),
        _ => (visit.link("/remit"), words.text("remit.again")),
    };
    let content = html! {
        (outcome(Sign::Stopped, words.text("error.title")))
        p.note { (words.no_quote(error)) }
        a.button.primary href=(link) { (name) }
    };
    (status(error), Page::titled(words.text("remit.title")).show(visit, &content)).into_response()
}

/// The beginning and the end of a long text. Lightning invoices and offers have hundreds of characters.
fn short(text: &str) -> Cow<'_, str> {
    const ENDS: usize = 16;
    let letters: Vec<_> = text.chars().collect();
    if letters.len() <= 4 * ENDS {
        return text.into();
    }
    let (start, end) = (&letters[..ENDS], &letters[letters.len() - ENDS..]);
    start.iter().chain(&['…']).chain(end).copied().collect()
}

fn offer(visit: &Visit, quote: &Quote) -> Response {
    let (words, bank) = (visit.language, quote.remittance.bank.as_ref());
    let content = html! {
        h2.amount { (words.price(quote.arrives)) }
        p.soft {
            (words.fill("remit.arrives", &[("to", &short(&quote.remittance.to))]))
            @if let Some(bic) = bank.and_then(|it| it.bic.as_ref()) { ", " (bic) }
        }
        (countdown(visit, "remit.valid", quote.expires_at))
        dl.sale {
            div.total { dt { (words.text("remit.price")) } dd { (words.price(quote.price)) } }
        }
        dl.taxes {
            @for fee in &quote.fees {
                @let name = words.fill("remit.fee", &[("fee", &words.part(&fee.name)), ("taker", &fee.taker)]);
                (fact(&name, &words.price(fee.amount)))
            }
            @if let (Some(MarketRate { rate: from, .. }), Some(MarketRate { rate: to, .. }))
                = (&quote.rate, &quote.receiver_rate)
                && from.currency != to.currency
            {
                @let each = (to.per_bitcoin / from.per_bitcoin).round_dp(4);
                (fact(&format!("1 {}", from.currency.code()), &words.amount(each, Unit::Currency(to.currency))))
            }
            @for market in quote.rate.iter().chain(&quote.receiver_rate) { (rate(words, market)) }
        }
        @if let Some(payout) = bank {
            @let names = [("partner", payout.partner.as_str()), ("shop", &visit.shop.config().name)];
            p.hint { (words.fill("remit.partner", &names)) }
        }
        form method="post" { button.button.primary { (words.text("remit.send")) } }
    };
    Page::titled(words.text("remit.title")).show(visit, &content)
}

fn rate(words: &Language, MarketRate { rate, sources }: &MarketRate) -> Markup {
    let name = match sources.len() {
        0 => "1 BTC".to_owned(),
        count => words.fill("remit.median", &[("count", &count.to_string())]),
    };
    html! { div { dt title=(sources.join(", ")) { (name) } dd { (words.rate(*rate)) } } }
}

/// What has become of the money.
fn progress(
    visit: &Visit,
    record: &Record,
    remittance: &Remittance,
    journey: Option<Markup>,
    transfers: &[Transfer],
) -> Response {
    let (words, summary) = (visit.language, visit.shop.summary(record));
    let is_open = matches!(summary.status, Status::New | Status::Processing);
    let has_money = summary.paid.plus(summary.paid_late) > Msat::ZERO;
    let is_waiting = is_open
        || transfers.iter().any(|it| it.state.is_under_way())
        // The refund follows within a second, or when the payment is final.
        || (has_money && transfers.is_empty());
    let (amount, to) = (words.price(remittance.arrives()), short(&remittance.to));
    let content = html! {
        p.subject { (words.fill("remit.heading", &[("amount", &amount), ("to", &to)])) }
        @match (summary.status, journey) {
            (Status::New, _) => (pay(visit, record, &summary, None)),
            (Status::Processing, _) => (confirming(words, record, &summary)),
            (_, Some(journey)) => (journey),
            (_, None) if has_money => {
                (outcome(Sign::Back, words.text("remit.unsent")))
                p.note { (words.text("remit.short")) }
            }
            (_, None) => {
                (outcome(Sign::Expired, words.text("invoice.expired")))
                p.note { (words.text("remit.unpaid")) }
                a.button href=(visit.link("/remit")) { (words.text("remit.again")) }
            }
        }
        @for transfer in transfers { (refund(visit, transfer)) }
    };
    let live = is_waiting.then(|| format!("/remit/{}", remittance.key));
    Page { live, ..Page::titled(words.text("remit.title")) }.show(visit, &content)
}

/// The way of the money to the receiver. `paid` is the part of a payout that has reached the bank account.
fn journey(
    words: &Language,
    transfer: &Transfer,
    remittance: &Remittance,
    paid: Decimal,
    problem: Option<&Problem>,
) -> Markup {
    let (arrives, bank) = (remittance.arrives(), remittance.bank.as_ref());
    let (sign, headline, text) = match (&transfer.state, bank) {
        (TransferState::Sent { .. }, Some(payout)) if paid < payout.amount.amount() => {
            (Sign::Back, "remit.in_part", "remit.part")
        }
        (TransferState::Sent { .. }, _) => (Sign::Done, "remit.done", "remit.arrived"),
        (TransferState::Failed { .. } | TransferState::Returned { .. }, _) => {
            (Sign::Back, "remit.unsent", "remit.returns")
        }
        // The reason of a refusal could warn a suspect.
        (TransferState::Refused { .. } | TransferState::Cancelled, _) => {
            (Sign::Back, "remit.unsent", "remit.refused")
        }
        (TransferState::Held { .. }, _) => (Sign::Waiting, "remit.moving", "remit.held"),
        (TransferState::ByHand { .. }, Some(_)) if paid.is_zero() => {
            (Sign::Moving, "remit.moving", "remit.at_partner")
        }
        (TransferState::ByHand { .. }, Some(_)) => (Sign::Moving, "remit.moving", "remit.rest"),
        _ => (Sign::Moving, "remit.moving", "remit.sending"),
    };
    let (amount, paid) = (words.price(arrives), words.amount(paid, arrives.unit()));
    let (to, partner) = (short(&remittance.to), bank.map_or("", |it| &it.partner));
    html! {
        (outcome(sign, words.text(headline)))
        p.note {
            @if let Some(problem) = problem {
                (words.problem(problem)) " "
            }
            (words.fill(text, &[("amount", &amount), ("paid", &paid), ("to", &to), ("partner", partner)]))
        }
    }
}

/// Money that comes back to the customer.
fn refund(visit: &Visit, transfer: &Transfer) -> Markup {
    let Some(key) = transfer.kind().claim_key() else { return html! {} };
    let (words, link) = (visit.language, visit.link(&format!("/refund/{key}")));
    let text = |key| words.fill(key, &[("amount", &words.sat(transfer.amount))]);
    match &transfer.state {
        TransferState::Open { .. } => {
            html! { a.button.primary href=(link) { (text("remit.take_back")) } }
        }
        TransferState::Refused { .. } | TransferState::Failed { .. } | TransferState::Cancelled => {
            html! {}
        }
        TransferState::Sent { .. } => html! { p.note { (text("remit.came_back")) } },
        _ => html! { a.button href=(link) { (text("remit.coming_back")) } },
    }
}
