//! The ways to pay an open invoice: a choice between them, and the code and the texts of the chosen one.

use maud::{Markup, html};
use warpline_money::{Msat, Summary};

use super::{
    frame::{MAX_COUNTDOWN_S, copy, countdown},
    numbers::{BITCOIN_DECIMALS, padded},
    qr,
    signed::Terms,
    visit::Visit,
};
use crate::{Links, Record, options::Method};

/// A way to pay, with its link for wallets.
struct Way<'r> {
    /// `None` stands for one code that Bitcoin and Lightning wallets both read.
    method: Option<Method>,
    name: &'r str,
    /// `None` until the payer has typed an amount.
    link: Option<String>,
}

/// The ways that an invoice has now. If it `asks` for an amount, Lightning is one of them before it has a link.
fn ways<'r>(visit: &Visit, record: &'r Record, links: &Links, asks: bool) -> Vec<Way<'r>> {
    let has_both = links.bitcoin.is_some() && links.lightning.is_some() && !asks;
    let own = [
        (None, visit.language.text("pay.any"), links.unified().filter(|_| has_both)),
        (Some(Method::Lightning), "Lightning", links.lightning.clone()),
        (Some(Method::Bitcoin), "Bitcoin", links.bitcoin.clone()),
        (Some(Method::Coins), "Warpline", links.coins.clone()),
    ];
    let own = own.into_iter().map(|(method, name, link)| Way { method, name, link });
    let own = own.filter(|it| it.link.is_some() || (asks && it.method == Some(Method::Lightning)));
    let issued = record.offers.iter().zip(&links.issued).map(|(offer, link)| Way {
        method: Some(offer.method()),
        name: if offer.confidential.is_some() {
            visit.language.text("pay.private")
        } else {
            &offer.name
        },
        link: Some(link.clone()),
    });
    own.chain(issued).collect()
}

/// The way that the payer has chosen, or else the shop's software.
pub(super) fn wanted(visit: &Visit, record: &Record) -> Option<Method> {
    visit.parameter("method").map_or(record.options.first_method, |it| it.parse().ok())
}

/// How to pay. `None` if there is no way at the moment. `form` asks for the amount of a Lightning payment.
pub(super) fn show(
    visit: &Visit,
    record: &Record,
    summary: &Summary,
    form: Option<&Markup>,
) -> Option<Markup> {
    let (words, links) = (visit.language, visit.shop.links(record));
    let (ways, wanted) = (ways(visit, record, &links, form.is_some()), wanted(visit, record));
    let chosen = ways.iter().find(|way| way.method == wanted).or(ways.first())?;
    let scan = match chosen.method {
        None => words.text("pay.scan_any").to_owned(),
        Some(Method::Bitcoin | Method::Lightning) => {
            words.fill("pay.scan", &[("kind", chosen.name)])
        }
        Some(Method::Confidential(_)) => words.fill("pay.scan", &[("kind", "Warpline")]),
        Some(_) => words.fill("pay.scan", &[("kind", "Ethereum")]),
    };
    let offer = record.offers.iter().find(|it| Some(it.method()) == chosen.method);
    let terms = offer.and_then(|it| Terms::of(&visit.shop, record, it));
    Some(html! {
        @if ways.len() > 1 {
            nav.tabs aria-label=(words.text("pay.with")) {
                @for way in &ways {
                    @let method = way.method.map_or_else(|| "any".to_owned(), |it| it.to_string());
                    a id=(method) href=(visit.query_with(&[("method", &method)]))
                        aria-current=[(way.method == chosen.method).then_some("true")] { (way.name) }
                }
            }
        }
        @if let Some(form) = form.filter(|_| chosen.method == Some(Method::Lightning)) { (form) }
        @if let Some(terms) = terms {
            button #sign.button.primary type="button" data-terms=(serde_json::json!(terms))
                data-url=(visit.link(&format!("/i/{}/request", record.id))) data-later=(words.text("sign.later"))
                data-chain=(words.text("sign.chain")) { (words.text("sign.button")) }
            p #refusal.notice role="alert" {}
        }
        @if let Some(link) = &chosen.link {
            (qr::link(visit, link, chosen.method == Some(Method::Lightning)))
            p.hint { (scan) }
            a #wallet.button.primary href=(link) target=[visit.is_modal.then_some("_top")] {
                (words.text("pay.open"))
            }
        }
        (texts(visit, record, summary, &links, chosen.method))
    })
}

/// What a payer copies into a wallet that cannot scan.
fn texts(
    visit: &Visit,
    record: &Record,
    summary: &Summary,
    links: &Links,
    method: Option<Method>,
) -> Markup {
    let words = visit.language;
    let shows = |it| method.is_none_or(|method| method == it);
    let offer = record.offers.iter().find(|it| method == Some(it.method()));
    html! {
        @if let Some(link) = links.lightning.as_ref().filter(|_| shows(Method::Lightning)) {
            (copy(words, "pay.lightning", link.trim_start_matches("lightning:")))
        }
        @if let Some(address) = record.address.as_ref().filter(|_| shows(Method::Bitcoin)) {
            (copy(words, "pay.address", &address.assume_checked_ref().to_string()))
            @if method.is_some() && !record.awaits_amount() {
                @let due = Msat::from_sat(summary.due.sat_ceil()).in_bitcoin();
                (copy(words, "pay.amount", &padded(due, BITCOIN_DECIMALS).to_string()))
            }
        }
        @if let Some(account) = record.account.filter(|_| method == Some(Method::Coins)) {
            p.note { (words.fill("pay.coins", &[("chain", &account.chain_id.to_string())])) }
            (copy(words, "pay.account", &account.address.to_string()))
        }
        @if offer.is_some_and(|it| it.confidential.is_some()) {
            p.note { (words.text("pay.confidential")) }
            (copy(words, "pay.link", &visit.shop.link(record.id)))
        } @else if let Some(offer) = offer {
            @let amount = words.issued(offer.due(&record.invoice.terms, summary.due));
            @let chain = offer.chain_id.to_string();
            p.note { (words.fill("pay.issued", &[("amount", &amount), ("name", &offer.name), ("chain", &chain)])) }
            (copy(words, "pay.account", &offer.address.to_string()))
            (copy(words, "pay.token", &offer.token.to_string()))
        }
    }
}

/// How long the payer has time.
pub(super) fn deadline(visit: &Visit, record: &Record) -> Markup {
    let (shop, words, end) = (&visit.shop, visit.language, record.invoice.terms.expires_at);
    if end.saturating_sub(shop.now().time) < MAX_COUNTDOWN_S {
        return countdown(visit, "pay.within", end);
    }
    let date = words.date(end, shop.preferences().zone());
    html! { p.time { (words.fill("pay.until", &[("date", &date)])) } }
}
