//! The list of invoices, with its search.

use maud::{Markup, html};
use serde_json::Value;
use warpline_money::{Msat, Price, Status};

use super::{
    layout::{PER_PAGE, page, pager, problem, select, skipped},
    text,
    visit::{Answer, Refusal, Visit},
};
use crate::{Record, Shop, shop::search::Filter};

/// The value of `status` for invoices that [wait for a decision](Shop::undecided).
const UNDECIDED: &str = "undecided";
/// The values of `status`, their names and their meanings.
const STATUSES: [(&str, &str, &[Status]); 7] = [
    ("", "All", &[]),
    ("settled", "Settled", &[Status::Settled]),
    ("processing", "Processing", &[Status::Processing]),
    ("new", "New", &[Status::New]),
    (UNDECIDED, "Needs a decision", &[]),
    ("expired", "Expired", &[Status::Expired]),
    ("invalid", "Invalid", &[Status::Invalid]),
];

pub(super) async fn list(visit: Visit) -> Answer {
    let skip = skipped(&visit)?;
    let found = async {
        let (filter, is_narrow) = (filter(&visit)?, visit.field("status") == UNDECIDED);
        let find = move |shop: &Shop| match is_narrow {
            true => shop.undecided(&filter, skip, PER_PAGE + 1),
            false => shop.search(&filter, skip, PER_PAGE + 1),
        };
        visit.read(find).await
    };
    let found = found.await;
    let content = html! {
        form.panel.filters role="search" {
            label.grows { "Search"
                input type="search" name="q" value=(visit.field("q"))
                    placeholder="Order, e-mail, amount, address or identifier";
            }
            (select(("status", "Status"), visit.field("status"), STATUSES.map(|(value, name, _)| (value, name))))
            label { "From" input type="date" name="from" value=(visit.field("from")); }
            label { "Until" input type="date" name="until" value=(visit.field("until")); }
            button.button.primary { "Find" }
        }
        @match &found {
            Err(refusal) => (problem(refusal)),
            Ok(records) if records.is_empty() => { p.panel.empty { "No invoice matches. The search compares the start of orders, e-mail addresses, amounts and identifiers." } }
            Ok(records) => {
                section.panel { (table(visit.shop(), &records[..records.len().min(PER_PAGE)])) }
                (pager(&visit, skip, records.len() > PER_PAGE))
            }
        }
    };
    page(&visit, "Invoices", &content)
}

fn filter(visit: &Visit) -> Result<Filter, Refusal> {
    let status = STATUSES.iter().find(|(value, ..)| *value == visit.field("status"));
    let (_, _, statuses) =
        status.ok_or_else(|| Refusal::invalid("choose a status from the list"))?;
    let (from, until) = text::period(visit)?;
    Ok(Filter {
        orders: Vec::new(),
        statuses: statuses.to_vec(),
        text: Some(searched(visit)).filter(|text| !text.is_empty()),
        from: from.unwrap_or(0),
        until: until.unwrap_or(u64::MAX),
    })
}

/// The text of the search. The index knows an amount only as `12.50`, and an identifier without a word before it.
fn searched(visit: &Visit) -> String {
    let typed = visit.field("q");
    // `A12` and `12` are also the starts of orders.
    let has_cents = typed.contains([',', '.']);
    match Price::read(typed, Some(visit.shop().config().currency)) {
        Ok(price) if has_cents && !typed.bytes().all(|it| it.is_ascii_digit() || it == b'.') => {
            price.amount().to_string()
        }
        _ => typed.trim_start_matches("Invoice ").to_owned(),
    }
}

pub(super) fn table(shop: &Shop, records: &[Record]) -> Markup {
    html! {
        table.rows {
            thead { tr { th { "Order" } th { "Date" } th { "Status" } th.number { "Amount" } } }
            tbody {
                @for record in records {
                    tr {
                        td { a href={ "/office/invoices/" (record.id) } { bdi { (title(record)) } } }
                        td.soft { (text::time(shop, record.invoice.terms.created_at)) }
                        td { (status(shop, record)) }
                        td.number { (price(record)) }
                    }
                }
            }
        }
    }
}

/// What a list calls an invoice: its order, its description or the start of its identifier.
pub(super) fn title(record: &Record) -> String {
    let description = || record.metadata.get("itemDesc").and_then(Value::as_str).map(str::to_owned);
    let title = record.order_id().filter(|it| !it.trim().is_empty()).or_else(description);
    match title.filter(|it| !it.trim().is_empty()) {
        Some(title) if title.chars().count() > 60 => title.chars().take(59).chain(['…']).collect(),
        Some(title) => title,
        None => format!("Invoice {:.8}", record.id.to_string()),
    }
}

pub(super) fn price(record: &Record) -> String {
    match record.awaits_amount() {
        true => "Any amount".to_owned(),
        false => text::price(record.price),
    }
}

/// The status, and what is unusual about the payments.
pub(super) fn status(shop: &Shop, record: &Record) -> Markup {
    let summary = shop.summary(record);
    let (name, class) = match summary.status {
        Status::New => ("New", ""),
        Status::Processing => ("Processing", "waits"),
        Status::Settled => ("Settled", "good"),
        Status::Expired => ("Expired", ""),
        Status::Invalid => ("Invalid", "bad"),
    };
    let remark = match () {
        () if record.invoice.decision.is_some() => Some(("by decision", "")),
        () if summary.paid_late > Msat::ZERO => Some(("paid late", "waits")),
        () if summary.paid > Msat::ZERO && summary.due > Msat::ZERO => {
            Some(("paid short", "waits"))
        }
        () if summary.overpaid > Msat::ZERO => Some(("overpaid", "waits")),
        () => None,
    };
    html! {
        span class={ "badge " (class) } { (name) }
        @if let Some((remark, class)) = remark { " " span class={ "badge " (class) } { (remark) } }
    }
}
