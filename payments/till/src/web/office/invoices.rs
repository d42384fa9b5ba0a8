//! The list of invoices, with its search.

use maud::{Markup, html};
use serde_json::Value;
use warpline_money::{Msat, Price, Status};

use super::{
    context::{OfficeContext, OfficeError, PageResult},
    layout::{PER_PAGE, page, pager, problem, select, skipped},
    text,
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

pub(super) async fn list(context: OfficeContext) -> PageResult {
    let skip = skipped(&context)?;
    let found = async {
        let (filter, only_undecided) = (filter(&context)?, context.field("status") == UNDECIDED);
        let find = move |shop: &Shop| match only_undecided {
            true => shop.undecided(&filter, skip, PER_PAGE + 1),
            false => shop.search(&filter, skip, PER_PAGE + 1),
        };
        context.read(find).await
    };
    let found = found.await;
    let content = html! {
        form.panel.filters role="search" {
            label.grows { "Search"
                input type="search" name="q" value=(context.field("q"))
                    placeholder="Order, e-mail, amount, address or identifier";
            }
            (select(("status", "Status"), context.field("status"), STATUSES.map(|(value, name, _)| (value, name))))
            label { "From" input type="date" name="from" value=(context.field("from")); }
            label { "Until" input type="date" name="until" value=(context.field("until")); }
            button.button.primary { "Find" }
        }
        @match &found {
            Err(error) => (problem(error)),
            Ok(records) if records.is_empty() => { p.panel.empty { "No invoice matches. The search compares the start of orders, e-mail addresses, amounts and identifiers." } }
            Ok(records) => {
                section.panel { (table(context.shop(), &records[..records.len().min(PER_PAGE)])) }
                (pager(&context, skip, records.len() > PER_PAGE))
            }
        }
    };
    page(&context, "Invoices", &content)
}

fn filter(context: &OfficeContext) -> Result<Filter, OfficeError> {
    let status = STATUSES.iter().find(|(value, ..)| *value == context.field("status"));
    let (_, _, statuses) =
        status.ok_or_else(|| OfficeError::invalid("choose a status from the list"))?;
    let (from, until) = text::period(context)?;
    Ok(Filter {
        orders: Vec::new(),
        statuses: statuses.to_vec(),
        text: Some(searched(context)).filter(|text| !text.is_empty()),
        from: from.unwrap_or(0),
        until: until.unwrap_or(u64::MAX),
    })
}

/// Normalises the search text. The index has amounts only as `12.50`, and identifiers without the
/// prefix `Invoice `.
fn searched(context: &OfficeContext) -> String {
    let typed = context.field("q");
    // Only a text with a decimal mark is an amount: `A12` and `12` can be prefixes of orders.
    let has_cents = typed.contains([',', '.']);
    match Price::read(typed, Some(context.shop().config().currency)) {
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
    let remark = if record.invoice.decision.is_some() {
        Some(("by decision", ""))
    } else if summary.paid_late > Msat::ZERO {
        Some(("paid late", "waits"))
    } else if summary.paid > Msat::ZERO && summary.due > Msat::ZERO {
        Some(("paid short", "waits"))
    } else if summary.overpaid > Msat::ZERO {
        Some(("overpaid", "waits"))
    } else {
        None
    };
    html! {
        span class={ "badge " (class) } { (name) }
        @if let Some((remark, class)) = remark { " " span class={ "badge " (class) } { (remark) } }
    }
}
