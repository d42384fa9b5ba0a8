//! The books and the audit log: files to download, and the newest entries of the log.

use axum::{
    http::header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    response::IntoResponse as _,
};
use maud::html;
use serde_json::{Value, json};
use warpline_money::Unit;

use super::{
    context::{OfficeContext, OfficeError, PageResult},
    layout::{PER_PAGE, copyable, input, page, pager, select, skipped},
    text,
};
use crate::{
    ledger::{
        audit::{self, Format, Selection},
        journal::Writer,
    },
    shop::sales,
    web::api::books,
};

/// The values of `file`, and their names.
const FILES: [(&str, &str); 6] = [
    ("books.csv", "Books as a table (CSV)"),
    ("journal.csv", "Journal in the shop's currency (CSV)"),
    ("camt053.xml", "Books as a bank statement (camt.053)"),
    ("camt054.xml", "Books as a notification (camt.054)"),
    ("audit.csv", "Audit log as a table (CSV)"),
    ("audit.jsonl", "Audit log with its seals (JSON Lines)"),
];

pub(super) async fn show(context: OfficeContext) -> PageResult {
    let shop = context.shop();
    let today = sales::date(shop.now().time, &shop.preferences().zone());
    let currency = Some(shop.config().currency).filter(|unit| matches!(unit, Unit::Currency(_)));
    let is_ahead = shop.journal()?.is_ahead_of(shop.now().time)?;
    let content = html! {
        @if is_ahead {
            section.panel.narrow {
                h2 { "The books are ahead of the clock" }
                form.stack method="post" action="/office/books/reopen" {
                    (context.hidden_fields())
                    p { "The clock says " (text::time(shop, shop.now().time)) ". If that is wrong, correct it." }
                    p { "If it is right, reopen the books, and discard your exports that reach beyond today." }
                    button.button.danger { "Reopen the books" }
                }
            }
        }
        section.panel.narrow {
            h2 { "Download for your accountant" }
            form.stack method="post" data-download {
                (context.hidden_fields())
                (select(("file", "File"), &context.typed("file", ""), FILES))
                div.pair {
                    label { "From" input type="date" name="from" value=(context.typed("from", today.first_of_month())); }
                    label { "Until" input type="date" name="until" value=(context.typed("until", today)); }
                }
                (input(&context, ("currency", "Currency of the books"), currency.map_or("", Unit::code), "A bank statement needs one, such as EUR."))
                (input(&context, ("rate", "Price of one bitcoin"), "", "Optional. It values the entries for which the shop has no rate."))
                button.button.primary { "Download" }
            }
            p.hint { "Days start in the shop's time zone. The times in the files are UTC." }
        }
    };
    page(&context, "Books", &content)
}

pub(super) async fn reopen(context: OfficeContext) -> PageResult {
    context.record("books reopened", json!({})).await?;
    context.shop().ledger().write(|transaction, now| Writer::reopen(transaction, now.time)).await?;
    context.redirect_with_notice("/office/books", "The later movements are booked today.")
}

pub(super) async fn download(context: OfficeContext) -> PageResult {
    let (shop, (from, until)) = (context.shop(), text::period(&context)?);
    let file = FILES.iter().find(|(value, _)| *value == context.field("file"));
    let (file, _) = *file.ok_or_else(|| OfficeError::invalid("choose a file from the list"))?;
    let mut response = if let Some(kind) = file.strip_prefix("audit.") {
        let (format, kind) = match kind {
            "csv" => (Format::Csv, "text/csv"),
            _ => (Format::JsonLines, "application/jsonl"),
        };
        let selection =
            Selection { about: None, since: from.unwrap_or(0), until: until.unwrap_or(u64::MAX) };
        let log = shop.ledger().export_audit_log(&selection, format, &context.label()).await?;
        ([(CONTENT_TYPE, kind)], log).into_response()
    } else {
        let query = query(&context, file)?;
        let made = match file {
            "books.csv" | "journal.csv" => books::table(shop, Some(query)).await,
            _ => books::statement(shop, Some(query)).await,
        };
        let response = made.map_err(OfficeError::invalid)?;
        let details =
            json!({ "file": file, "from": context.field("from"), "until": context.field("until") });
        context.record("books downloaded", details).await?;
        response
    };
    // The typed dates are valid, but can have several spellings. Parse them again to get
    // `YYYY-MM-DD` for the file name.
    let days = ["from", "until"].map(|name| context.field(name).parse::<jiff::civil::Date>());
    let days: String = days.iter().flatten().map(|day| format!("{day}_")).collect();
    let name = format!("attachment; filename=\"{days}{file}\"")
        .try_into()
        .map_err(OfficeError::failure)?;
    response.headers_mut().insert(CONTENT_DISPOSITION, name);
    Ok(response)
}

/// The query with which the API makes this file.
fn query(context: &OfficeContext, file: &str) -> Result<String, OfficeError> {
    let currency = Some(context.field("currency")).filter(|code| !code.is_empty());
    let unit = currency.map(str::parse::<Unit>).transpose().map_err(OfficeError::invalid)?;
    let rate = Some(context.field("rate")).filter(|rate| !rate.is_empty());
    let rate = rate
        .map(|it| warpline_money::Price::read(it, unit))
        .transpose()
        .map_err(OfficeError::invalid)?;
    if rate.zip(unit).is_some_and(|(rate, unit)| rate.unit() != unit) {
        return Err(OfficeError::invalid(
            "the price of one bitcoin must be in the currency of the books",
        ));
    }
    let choice = match file {
        "books.csv" | "journal.csv" => ("includeTax", "true"),
        "camt053.xml" => ("format", "camt.053"),
        _ => ("format", "camt.054"),
    };
    let unit = unit.or(rate.map(|it| it.unit()));
    let day = |name| context.field(name).parse().ok().map(|it: jiff::civil::Date| it.to_string());
    let members = [
        ("startDay", day("from")),
        ("endDay", day("until")),
        ("journal", (file == "journal.csv").then(|| "true".to_owned())),
        ("currency", unit.map(|it| it.code().to_owned())),
        ("rate", rate.map(|it| it.amount().to_string())),
        (choice.0, Some(choice.1.to_owned())),
    ];
    let members = members.into_iter().filter_map(|(name, value)| Some((name, value?)));
    Ok(form_urlencoded::Serializer::new(String::new()).extend_pairs(members).finish())
}

pub(super) async fn audit_log(context: OfficeContext) -> PageResult {
    let (shop, skip) = (context.shop(), skipped(&context)?);
    let (seal, entries) = (shop.seal()?, audit::latest(&shop.store().read()?, skip, PER_PAGE)?);
    let content = html! {
        section.panel {
            h2 { "Seal" }
            p.hint { "Give it to your auditor. Nobody can then change an earlier entry unnoticed." }
            (copyable("the seal", &seal.to_string()))
        }
        section.panel {
            div.heading { h2 { "Newest entries" } a href="/office/books" { "Download" } }
            @for entry in &entries {
                @let member = |name| entry.get(name).and_then(Value::as_str);
                @let time = member("time").and_then(|it| it.parse::<jiff::Timestamp>().ok());
                details.entry {
                    summary {
                        span { (text::sentence(member("event").unwrap_or_default()).trim_end_matches('.')) }
                        span.soft { bdi { (member("key").or(member("by")).or(member("user")).unwrap_or_default()) } }
                        span.soft { (text::time(shop, time.map_or(0, |it| it.as_second().unsigned_abs()))) }
                    }
                    (super::invoice::metadata(entry))
                }
            }
        }
        (pager(&context, skip, seal.entries > (skip + PER_PAGE) as u64))
    };
    page(&context, "Audit log", &content)
}
