//! The page of an invoice.

use maud::{DOCTYPE, Markup, html};
use warpline_money::{Msat, PaymentSource, PaymentState, Price, Status, Summary, Unit};

use super::qr;
use crate::{CoinAccount, IssuedOffer, Links, Record, Shop};

/// How often a page without scripts loads itself again, in seconds.
const RELOAD_S: u32 = 5;

/// A page with one sentence.
pub(super) fn message(shop: &Shop, text: &str) -> Markup {
    frame(shop, "Payment", false, &html! { main { p.note { (text) } } })
}

pub(super) fn frame(shop: &Shop, title: &str, is_waiting: bool, content: &Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                link rel="stylesheet" href={ (shop.base_path()) "/style.css" };
                script src={ (shop.base_path()) "/script.js" } defer {}
                @if is_waiting {
                    noscript { meta http-equiv="refresh" content=(RELOAD_S); }
                }
            }
            body { (content) }
        }
    }
}

/// The page of an invoice as it is now.
pub(super) fn page(shop: &Shop, record: &Record) -> Markup {
    let (summary, name) = (shop.summary(record), &shop.config().name);
    let is_waiting = matches!(summary.status, Status::New | Status::Processing);
    let content = html! {
        main data-status=(format!("{:?}", summary.status)) data-waiting[is_waiting] {
            h1 { (name) }
            @if let Some(order) = record.order_id() { p.order { "Order " (order) } }
            @match summary.status {
                Status::New => (pay(shop, record, &summary)),
                Status::Processing => (confirming(record, &summary)),
                Status::Settled => (settled(record, &summary)),
                Status::Expired => (expired(record, &summary)),
                Status::Invalid => p.note { "This invoice is no longer valid. Ask the shop for a new one." },
            }
            @if !is_waiting && let Some(url) = record.redirect() {
                a.button href=(url) rel="noopener" { "Back to the shop" }
            }
        }
    };
    frame(shop, &format!("{name}: {}", record.price), is_waiting, &content)
}

/// How to pay.
pub(super) fn pay(shop: &Shop, record: &Record, summary: &Summary) -> Markup {
    let links = shop.links(record);
    let first = links.first(record);
    let Some(link) = first.any() else {
        return match shop.now().time >= record.invoice.terms.expires_at {
            true => html! { p.note { "The time to pay is over." } },
            false => {
                html! { p.note data-retry { "The shop cannot take this payment now. This page tries again." } }
            }
        };
    };
    html! {
        (amount(record, summary))
        @if summary.paid > Msat::ZERO {
            p.note { (part(record, summary.paid)) " arrived. Please pay the rest." }
        }
        (qr::link(&link, first.bitcoin.is_none() && first.lightning.is_some()))
        p { "Scan with any " (wallets(&first)) " wallet" }
        a.button.primary href=(link) { "Open wallet" }
        div.copies {
            @if let Some(lightning) = &links.lightning {
                (copy("Lightning invoice", lightning.trim_start_matches("lightning:")))
            }
            @if let Some(address) = record.address.as_ref().filter(|_| links.bitcoin.is_some()) {
                (copy("Bitcoin address", &address.assume_checked_ref().to_string()))
            }
            @if let (Some(account), Some(link)) = (&record.account, &links.coins) {
                (coins(account, link, &first))
            }
            @for (offer, link) in record.offers.iter().zip(&links.issued) {
                (issued(offer, link, record, summary, first.any().as_ref() != Some(link)))
            }
        }
        p.time data-until=(record.invoice.terms.expires_at) {
            "Pay within " span { (minutes(record.invoice.terms.expires_at, shop.now().time)) }
        }
    }
}

/// How to pay with the coins of a Warpline chain. Their wallets do not understand the other codes.
fn coins(account: &CoinAccount, link: &str, links: &Links) -> Markup {
    let network = format!("chain {}", account.chain_id);
    html! {
        details {
            summary { "Warpline address" }
            @if links.any().as_deref() != Some(link) { (qr::link(link, false)) }
            p { "Bitcoin on the " (network) ", for wallets such as MetaMask" }
            code { (account.address) }
        }
    }
}

/// How to pay with issued money.
fn issued(
    offer: &IssuedOffer,
    link: &str,
    record: &Record,
    summary: &Summary,
    has_code: bool,
) -> Markup {
    html! {
        details {
            summary { (offer.name) }
            @if has_code { (qr::link(link, false)) }
            p { (offer.due(&record.invoice.terms, summary.due)) " of this money on chain " (offer.chain_id) ":" }
            code { (offer.token) }
            p { "Address of this payment. Send nothing else to it, because it would be lost:" }
            code { (offer.address) }
        }
    }
}

const fn wallets(links: &Links) -> &'static str {
    match (&links.bitcoin, &links.lightning) {
        (None, None) => "Ethereum",
        (Some(_), Some(_)) => "Bitcoin or Lightning",
        (Some(_), None) => "Bitcoin",
        _ => "Lightning",
    }
}

/// A text for wallets on other devices. With scripts, a click on it copies it.
pub(super) fn copy(name: &str, text: &str) -> Markup {
    html! {
        details {
            summary { (name) }
            code { (text) }
        }
    }
}

/// A part of an invoice in satoshis, or in issued money if the payer uses it.
fn part(record: &Record, part: Msat) -> String {
    let paid = record.invoice.payments.iter().find_map(|payment| match payment.source {
        PaymentSource::Issued { amount, .. } => Some(amount.currency),
        _ => None,
    });
    let is_used = |offer: &&IssuedOffer| match paid {
        Some(currency) => offer.price.currency == currency,
        None => !record.has_bitcoin_price(),
    };
    match record.offers.iter().find(is_used) {
        Some(offer) => offer.due(&record.invoice.terms, part).to_string(),
        None => sat(part),
    }
}

/// The price, and the missing amount.
fn amount(record: &Record, summary: &Summary) -> Markup {
    let due = if summary.due > Msat::ZERO { summary.due } else { record.invoice.terms.amount };
    html! {
        p.amount { (shown(&record.price)) }
        @if summary.paid > Msat::ZERO || (!matches!(record.price.unit(), Unit::Satoshi) && record.has_bitcoin_price()) {
            p.sat { (part(record, due)) }
        }
    }
}

pub(super) fn confirming(record: &Record, summary: &Summary) -> Markup {
    html! {
        div.sign.waiting { "✓" }
        (amount(record, summary))
        p.note {
            "Your payment has arrived. It is final after "
            (match summary.missing_confirmations {
                0 | 1 => "the next bitcoin block".to_owned(),
                more => format!("{more} more bitcoin blocks"),
            })
            ". A block takes about ten minutes. You can close this page."
        }
    }
}

fn settled(record: &Record, summary: &Summary) -> Markup {
    html! {
        div.sign { "✓" }
        p.amount { "Paid" }
        p.sat { (shown(&record.price)) }
        @if summary.overpaid > Msat::ZERO {
            p.note { "You paid " (part(record, summary.overpaid)) " too much. Ask the shop to return it." }
        }
        @for payment in record.invoice.payments.iter().filter(|it| it.state != PaymentState::Gone) {
            p.receipt {
                (match payment.source {
                    PaymentSource::Bitcoin(_) => format!("{} by bitcoin", sat(payment.amount)),
                    PaymentSource::Lightning(_) => format!("{} by Lightning", sat(payment.amount)),
                    PaymentSource::Coins { .. } => format!("{} on the Warpline chain", sat(payment.amount)),
                    PaymentSource::Issued { amount, .. } => format!("{amount} on the Warpline chain"),
                })
            }
        }
    }
}

fn expired(record: &Record, summary: &Summary) -> Markup {
    let arrived = summary.paid.plus(summary.paid_late);
    html! {
        div.sign.over { "⏱" }
        p.amount { "Expired" }
        @if arrived > Msat::ZERO {
            p.note {
                (part(record, arrived)) " arrived, but too late or too little. The shop has recorded it: "
                "ask for your goods or your money."
            }
        } @else {
            p.note { "Nothing was paid. Go back to the shop to try again." }
        }
    }
}

/// A price with groups of digits.
pub(super) fn shown(price: &Price) -> String {
    match price.in_bitcoin() {
        Some(amount) if matches!(price.unit(), Unit::Satoshi) => sat(amount),
        _ => price.to_string(),
    }
}

/// An amount in satoshis with groups of digits, which are easier to compare.
pub(super) fn sat(amount: Msat) -> String {
    let text = amount.to_string();
    let end = text.find(['.', ' ']).unwrap_or(text.len());
    let (digits, rest) = text.split_at(end);
    let mut grouped = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index) % 3 == 0 {
            // A thin space that does not break the line.
            grouped.push('\u{202f}');
        }
        grouped.push(digit);
    }
    grouped + rest
}

pub(super) fn minutes(until: u64, now: u64) -> String {
    let seconds = until.saturating_sub(now);
    format!("{}:{:02}", seconds / 60, seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_have_groups_of_three_digits() {
        for (msat, expected) in [
            (999_000, "999 sat"),
            (1_234_567_000, "1\u{202f}234\u{202f}567 sat"),
            (1_000_001, "1\u{202f}000.001 sat"),
        ] {
            assert_eq!(sat(Msat::new(msat)), expected);
        }
        assert_eq!(minutes(1_000, 935), "1:05");
        assert_eq!(minutes(1_000, 2_000), "0:00");
    }
}
