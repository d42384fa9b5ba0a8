//! The pages on which customers send money to others.
//!
//! One page accompanies a remittance: it shows the quote, then how to pay, and at last whether the money has
//! arrived or comes back.

use std::borrow::Cow;

use axum::{
    extract::{Path, RawForm, RawQuery, State},
    http::StatusCode,
    response::{Html, IntoResponse as _, Redirect, Response},
};
use maud::{Markup, html};
use rust_decimal::Decimal;
use warpline_money::{Currency, Msat, Status, TransferState};

use super::{
    PageError, Pages,
    checkout::{confirming, frame, minutes, pay, sat, shown},
    field, id,
    sale::public_price,
};
use crate::{
    BankReceiver, CreateError, MarketRate, Purpose, Quote, QuoteError, QuoteId, Receiver, Record,
    Remittance, Shop, Transfer,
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

/// The path of the form. The pages of quotes are below it.
fn path(shop: &Shop) -> String {
    format!("{}/remit", shop.base_path())
}

/// The form for an amount and a receiver.
pub(super) async fn form(
    State(Pages { shop, .. }): State<Pages>,
    RawQuery(query): RawQuery,
) -> Result<Response, PageError> {
    shop.config().remittances.as_ref().ok_or(PageError::NotFound)?;
    let typed = Typed::read(query.unwrap_or_default().as_bytes());
    Ok(ask(&shop, &typed, None).into_response())
}

fn ask(shop: &Shop, typed: &Typed, problem: Option<&str>) -> Html<String> {
    let config = shop.config();
    let partners = || config.remittances.iter().flat_map(|it| &it.partners);
    let to = match typed.currency {
        Some(_) => "IBAN or number of the account",
        None => "Lightning address, invoice or offer of the receiver",
    };
    let content = html! {
        main {
            h1 { "Send money with " (config.name) }
            @if partners().next().is_some() {
                p.sat {
                    a href=(path(shop)) { "To a Lightning wallet" }
                    @for partner in partners() {
                        @let code = partner.currency.code();
                        " · " a href={ (path(shop)) "?currency=" (code) } { (code) " to a bank account" }
                    }
                }
            }
            form method="post" action=(path(shop)) {
                label for="amount" { "You pay, in " (config.currency.code()) }
                input #amount name="amount" value=(typed.amount) inputmode="decimal"
                    autocomplete="off" required[typed.currency.is_some()] autofocus;
                @if let Some(currency) = typed.currency {
                    input type="hidden" name="currency" value=(currency.code());
                    label for="name" { "Name of the receiver" }
                    input #name.text name="name" value=(typed.name) autocomplete="off" required;
                }
                label for="to" { (to) }
                input #to.text name="to" value=(typed.to) autocomplete="off" spellcheck="false" required;
                @if typed.currency.is_some() {
                    label for="bic" { "BIC of the bank, if the account has no IBAN" }
                    input #bic.text name="bic" value=(typed.bic) autocomplete="off" spellcheck="false";
                } @else {
                    p.hint { "Leave the amount empty if the receiver's invoice names one." }
                }
                @if let Some(problem) = problem { p.note.problem { (sentence(problem)) } }
                button.button.primary { "Show what arrives" }
            }
        }
    };
    Html(frame(shop, &config.name, false, &content).into_string())
}

/// Makes a quote, and shows its page.
pub(super) async fn quote(
    State(Pages { shop, public, .. }): State<Pages>,
    RawForm(form): RawForm,
) -> Response {
    let typed = Typed::read(&form);
    let refuse = |status: StatusCode, problem: &str| {
        (status, ask(&shop, &typed, Some(problem))).into_response()
    };
    let price = match typed.amount.as_str() {
        "" => None,
        amount => match public_price(&shop, amount) {
            Ok(price) => Some(price),
            Err(problem) => return refuse(StatusCode::UNPROCESSABLE_ENTITY, &problem),
        },
    };
    if !public.allows() {
        return refuse(StatusCode::TOO_MANY_REQUESTS, "Too many customers at once. Try again.");
    }
    match shop.quote(typed.receiver(), price).await {
        Ok(quote) => {
            Redirect::to(&format!("{}/{}", path(&shop), quote.remittance.key)).into_response()
        }
        Err(error) => refuse(status(&error), &error.to_string()),
    }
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

pub(super) async fn show(
    State(Pages { shop, .. }): State<Pages>,
    Path(text): Path<String>,
) -> Result<Response, PageError> {
    let key = id(&text)?;
    if let Some(record) = shop.remittance(key)? {
        let record = shop.get_with_lightning(record.id).await?.ok_or(PageError::NotFound)?;
        let remittance = record.remittance.as_ref().ok_or(PageError::NotFound)?;
        let transfers = shop.transfers_of(record.id)?;
        let sent = transfers.iter().find(|it| matches!(it.purpose, Purpose::Remittance { .. }));
        let paid = sent.map(|it| shop.remittances().paid_out(it.id)).transpose()?.flatten();
        let journey = sent.map(|it| journey(it, remittance, paid.unwrap_or_default()));
        let page = progress(&shop, &record, remittance, journey, &transfers);
        return Ok(Html(page.into_string()).into_response());
    }
    let quote = shop.open_quote(key).filter(|quote| shop.now().time <= quote.expires_at);
    Ok(match quote {
        Some(quote) => Html(offer(&shop, &quote).into_string()).into_response(),
        None => refusal(&shop, &QuoteError::Late, None),
    })
}

/// Takes a quote. The page then shows how to pay.
pub(super) async fn take(
    State(Pages { shop, .. }): State<Pages>,
    Path(text): Path<String>,
) -> Result<Response, PageError> {
    let key = id(&text)?;
    Ok(match shop.take_quote(key).await {
        Ok(_) => Redirect::to(&format!("{}/{key}", path(&shop))).into_response(),
        Err(QuoteError::Used) => refusal(&shop, &QuoteError::Used, Some(key)),
        Err(error) => refusal(&shop, &error, None),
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

/// Explains why a quote cannot be taken. If it was used before, `used` leads to its page.
fn refusal(shop: &Shop, error: &QuoteError, used: Option<QuoteId>) -> Response {
    if let QuoteError::Create(error) = error {
        tracing::error!(%error, "a customer cannot send money");
    }
    let (link, name) = match used {
        Some(key) => (format!("{}/{key}", path(shop)), "Show what became of it"),
        None => (path(shop), "Ask for a new quote"),
    };
    let content = html! {
        main {
            p.note { (sentence(&error.to_string())) }
            a.button.primary href=(link) { (name) }
        }
    };
    (status(error), Html(frame(shop, "Send money", false, &content).into_string())).into_response()
}

/// Writes an error as a sentence.
fn sentence(text: &str) -> String {
    let mut rest = text.chars();
    let first = rest.next().map(|it| it.to_uppercase().to_string()).unwrap_or_default();
    format!("{first}{}.", rest.as_str().trim_end_matches('.'))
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

fn offer(shop: &Shop, quote: &Quote) -> Markup {
    let name = &shop.config().name;
    let content = html! {
        main {
            h1 { "Send money with " (name) }
            p.amount { (shown(&quote.arrives)) }
            p.sat {
                "arrives at " (short(&quote.remittance.to))
                @if let Some(bic) = quote.remittance.bank.as_ref().and_then(|it| it.bic.as_ref()) { ", " (bic) }
            }
            table {
                tr { th { "You pay" } td { (shown(&quote.price)) } }
                @for fee in &quote.fees {
                    tr { td { (fee.name) ", for " (fee.taker) } td { (shown(&fee.amount)) } }
                }
                @if let (Some(MarketRate { rate: from, .. }), Some(MarketRate { rate: to, .. }))
                    = (&quote.rate, &quote.receiver_rate)
                    && from.currency != to.currency
                {
                    tr {
                        td { "1 " (from.currency.code()) }
                        td { ((to.per_bitcoin / from.per_bitcoin).round_dp(4)) " " (to.currency.code()) }
                    }
                }
                @for market in quote.rate.iter().chain(&quote.receiver_rate) { (rate(market)) }
            }
            @if let Some(payout) = &quote.remittance.bank {
                p.hint {
                    (payout.partner) " pays the money to the bank account, and is responsible for it. "
                    (name) " itself moves no money between banks."
                }
            }
            form method="post" { button.button.primary { "Send it" } }
            p.time data-until=(quote.expires_at) {
                "Valid for " span { (minutes(quote.expires_at, shop.now().time)) }
            }
        }
    };
    frame(shop, name, false, &content)
}

fn rate(MarketRate { rate, sources }: &MarketRate) -> Markup {
    html! {
        tr {
            td title=(sources.join(", ")) {
                "1 BTC"
                @if !sources.is_empty() { ", median of " (sources.len()) " sources" }
            }
            td { (rate.per_bitcoin.round_dp(2)) " " (rate.currency.code()) }
        }
    }
}

/// What has become of the money.
fn progress(
    shop: &Shop,
    record: &Record,
    remittance: &Remittance,
    journey: Option<Markup>,
    transfers: &[Transfer],
) -> Markup {
    let (summary, name) = (shop.summary(record), &shop.config().name);
    let is_open = matches!(summary.status, Status::New | Status::Processing);
    let has_money = summary.paid.plus(summary.paid_late) > Msat::ZERO;
    let is_waiting = is_open
        || transfers.iter().any(|it| it.state.is_under_way())
        // The refund follows within a second, or when the payment is final.
        || (has_money && transfers.is_empty());
    let arrives = remittance.arrives();
    let content = html! {
        main data-waiting[is_waiting] {
            h1 { (name) }
            p.order { (shown(&arrives)) " to " (short(&remittance.to)) }
            @match (summary.status, journey) {
                (Status::New, _) => (pay(shop, record, &summary)),
                (Status::Processing, _) => (confirming(record, &summary)),
                (_, Some(journey)) => (journey),
                (_, None) if has_money => {
                    div.sign.over { "↩" }
                    p.amount { "Not sent" }
                    p.note { "Your payment came too late, or it was too small. You get it back." }
                }
                (_, None) => {
                    div.sign.over { "⏱" }
                    p.amount { "Expired" }
                    p.note { "Nothing was paid, and nothing was sent." }
                    a.button href=(path(shop)) { "Ask for a new quote" }
                }
            }
            @for transfer in transfers { (refund(shop, transfer)) }
        }
    };
    frame(shop, name, is_waiting, &content)
}

/// The way of the money to the receiver. `paid` is the part of a payout that has reached the bank account.
fn journey(transfer: &Transfer, remittance: &Remittance, paid: Decimal) -> Markup {
    let (arrives, to) = (shown(&remittance.arrives()), short(&remittance.to));
    match (&transfer.state, &remittance.bank) {
        (TransferState::Sent { .. }, Some(payout)) if paid < payout.amount.amount() => html! {
            div.sign.over { "↩" }
            p.amount { "Arrived in part" }
            p.note { (paid) " of " (arrives) " arrived at " (to) ". You get the rest back." }
        },
        (TransferState::Sent { .. }, _) => html! {
            div.sign { "✓" }
            p.amount { "Arrived" }
            p.note { (arrives) " arrived at " (to) "." }
        },
        (TransferState::Failed { problem, .. } | TransferState::Returned { problem, .. }, _) => {
            html! {
                div.sign.over { "↩" }
                p.amount { "Not sent" }
                p.note { (problem) " You get your money back." }
            }
        }
        // The reason of a refusal could warn a suspect.
        (TransferState::Refused { .. } | TransferState::Cancelled, _) => html! {
            div.sign.over { "↩" }
            p.amount { "Not sent" }
            p.note { "The shop could not send your money. You get it back." }
        },
        (TransferState::Held { .. }, _) => html! {
            div.sign.waiting { "→" }
            p.amount { "On its way" }
            p.note {
                "Your payment has arrived, and the shop has to confirm it. This can take some days."
            }
        },
        (TransferState::ByHand { .. }, Some(payout)) => html! {
            div.sign.waiting { "→" }
            p.amount { "On its way" }
            @if paid.is_zero() {
                p.note { (payout.partner) " pays the money to the account. This can take some days." }
            } @else {
                p.note {
                    (paid) " of " (arrives) " arrived. " (payout.partner) " still has to pay the rest."
                }
            }
        },
        _ => html! {
            div.sign.waiting { "→" }
            p.amount { "On its way" }
            p.note { "Your payment has arrived, and the shop sends the money on." }
        },
    }
}

/// Money that comes back to the customer.
fn refund(shop: &Shop, transfer: &Transfer) -> Markup {
    let Purpose::Refund { key, .. } = transfer.purpose else { return html! {} };
    let (amount, link) = (sat(transfer.amount), format!("{}/refund/{key}", shop.base_path()));
    match &transfer.state {
        TransferState::Open { .. } => html! {
            a.button.primary href=(link) { "Take " (amount) " back" }
        },
        TransferState::Refused { .. } | TransferState::Failed { .. } | TransferState::Cancelled => {
            html! {}
        }
        TransferState::Sent { .. } => html! { p.note { (amount) " came back to you." } },
        _ => html! { a.button href=(link) { (amount) " is on the way back to you" } },
    }
}
