//! Translates query strings from [generation](crate::shop::keys::Generation) 1 of the API to
//! generation 2.
//!
//! Generation 1 ignores unknown parameters.

use crate::web::api::{error::ApiError, params::normalize_name, period::LAST_S};

/// The most invoices in one response. Generation 1 silently lowers a larger `take`.
const MAX_LIST: u64 = 1_000;
const STATUSES: [&str; 5] = ["new", "processing", "settled", "expired", "invalid"];

type Pairs = Vec<(String, String)>;

/// Translates `query` to generation 2. `path` has the segments of the request's path.
pub(super) fn translate(path: &[&str], query: &str) -> Result<String, ApiError> {
    let given: Pairs = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
    let has = |name| only(&given, &[name]).iter().any(|(_, value)| !value.is_empty());
    let dated = |names| [only(&given, &["startDate", "endDate"]), only(&given, names)].concat();
    let pairs = match path {
        ["invoices"] => invoices(&given)?,
        ["invoices", _] => only(&given, &["includePaymentMethods"]),
        ["invoices", _, "payment-methods"] => {
            let name = "onlyAccountedPayments";
            vec![only(&given, &[name]).pop().unwrap_or_else(|| pair(name, false))]
        }
        ["payouts"] => only(&given, &["includeCancelled"]),
        ["payouts", "bank-order"] => only(&given, &["currency", "again"]),
        ["books.csv"] if has("currency") => {
            dated(&["currency", "rate", "includeTax", "journal", "startDay", "endDay"])
        }
        ["books.csv"] => dated(&["includeTax", "journal", "startDay", "endDay"]),
        ["books.xml"] if has("token") => {
            dated(&["account", "format", "token", "startDay", "endDay"])
        }
        ["books.xml"] => dated(&["account", "format", "currency", "rate", "startDay", "endDay"]),
        ["audit"] => only(&given, &["noted"]),
        ["audit.csv" | "audit.jsonl"] => dated(&["about"]),
        ["webhooks", _, "deliveries"] => only(&given, &["count"]),
        _ => return Ok(query.to_owned()),
    };
    Ok(form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish())
}

/// The first parameter with each of the `names`. An unreadable flag or count and an `endDate` after
/// the year 9999 are dropped, so that the default applies.
fn only(given: &Pairs, names: &[&str]) -> Pairs {
    let counts = |(name, value): &&(String, String)| match name.as_str() {
        "includePaymentMethods" | "includeCancelled" | "includeTax" | "onlyAccountedPayments" => {
            value.to_lowercase().parse::<bool>().is_ok()
        }
        "count" => value.parse::<usize>().is_ok(),
        "endDate" => !value.parse().is_ok_and(|time: u64| time > LAST_S),
        _ => true,
    };
    let first = names.iter().filter_map(|name| given.iter().find(|(it, _)| it == name));
    first.filter(counts).cloned().collect()
}

/// Translates a search for invoices. An unknown status and an impossible period match no invoice.
/// If a numeric parameter is repeated, its last value counts.
fn invoices(given: &Pairs) -> Result<Pairs, ApiError> {
    let number = |name: &str| {
        let last = given.iter().rfind(|(it, _)| it == name).map(|(_, text)| text.parse::<u64>());
        last.transpose().map_err(|error| ApiError::invalid(name, error))
    };
    // Accept any spelling of a filter, such as `order_id` or `orderId[]`. Dropping the filter as
    // unknown would return the invoices of other orders.
    let filter = |wanted: &'static str| {
        let is_wanted = move |name: &str| {
            name.split('[').next().map(normalize_name) == Some(normalize_name(wanted))
        };
        given.iter().filter(move |(name, _)| is_wanted(name)).cloned()
    };
    let (since, until) = (number("startDate")?.unwrap_or(0), number("endDate")?);
    let until = until.unwrap_or(LAST_S).min(LAST_S);
    let (skip, take) = (number("skip")?, number("take")?);
    let (mut pairs, unknown): (Pairs, Pairs) =
        filter("status").partition(|(_, status)| STATUSES.contains(&&*status.to_lowercase()));
    if since > until || (pairs.is_empty() && !unknown.is_empty()) {
        return Ok(vec![pair("take", 0)]);
    }
    pairs.extend(filter("orderId").chain(filter("textSearch").take(1)));
    pairs.extend([pair("startDate", since), pair("endDate", until)]);
    pairs.extend(skip.map(|skip| pair("skip", skip)));
    pairs.extend(take.map(|take| pair("take", take.min(MAX_LIST))));
    pairs.extend(only(given, &["includePaymentMethods"]));
    Ok(pairs)
}

fn pair(name: &str, value: impl ToString) -> (String, String) {
    (name.to_owned(), value.to_string())
}
