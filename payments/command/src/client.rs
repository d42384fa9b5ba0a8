//! Commands that talk to a running shop.

use std::{
    io::{self, Write as _},
    path::PathBuf,
    thread::sleep,
    time::{Duration, Instant},
};

use alloy_primitives::Address;
use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use jiff::{civil::Date, tz::TimeZone};
use qrcode::{EcLevel, QrCode, render::unicode::Dense1x2};
use serde_json::{Value, json};
use warpline_http::{Client, Failure, Header, Request, Settings};
use warpline_input::CheckedAddress;
use warpline_money::{Price, Unit};
use warpline_till::Links;

use crate::config::ApiCredentials;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a command waits for the Lightning node.
const LIGHTNING_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a command waits for an answer of the shop, which can contain all its books.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);

/// The arguments of `till invoice`.
#[derive(Args, Debug)]
pub struct InvoiceArgs {
    /// The price, for example `12.50 EUR` or `5000 sat`.
    #[arg(num_args = 1..=2, value_names = ["AMOUNT", "CURRENCY"], required = true)]
    price: Vec<String>,
    /// Your number for the order.
    #[arg(long, value_name = "TEXT")]
    order: Option<String>,
    /// The folder of the shop.
    #[arg(long, default_value = "till", value_name = "DIR")]
    directory: PathBuf,
}

pub(crate) fn invoice(args: &InvoiceArgs) -> anyhow::Result<()> {
    let price = Price::read(&args.price.join(" "), None)?;
    let access = ApiCredentials::read(&args.directory)?;
    let body = json!({
        "amount": price.amount().to_string(),
        "currency": price.unit().code(),
        "metadata": { "orderId": args.order },
    });
    let invoice = call(&access, "/stores/till/invoices", Some(&body))?;
    let link = invoice["checkoutLink"].as_str().unwrap_or_default();
    let id = invoice["id"].as_str().unwrap_or_default();
    if let Some(payment) =
        payment_link(&access, &format!("/stores/till/invoices/{id}"), LIGHTNING_TIMEOUT)?
    {
        print_qr_code(&payment);
    }
    anstream::println!("{price}  {link}");
    Ok(())
}

/// The link with which a wallet pays the invoice at `path`. A Lightning node that has just started
/// needs some seconds to make its part of the link.
pub(crate) fn payment_link(
    access: &ApiCredentials,
    path: &str,
    timeout: Duration,
) -> anyhow::Result<Option<String>> {
    let enabled = call(access, "/stores/till/payment-methods", None)?;
    let method_count = enabled.as_array().map_or(0, Vec::len);
    let start = Instant::now();
    loop {
        let methods = call(access, &format!("{path}/payment-methods"), None)?;
        let payment = |id: &str| {
            let method =
                methods.as_array()?.iter().find(|method| method["paymentMethodId"] == id)?;
            Some(method["paymentLink"].as_str()?.to_owned())
        };
        let issued = methods.as_array().into_iter().flatten();
        let issued = issued.filter(|method| method["additionalData"]["token"].is_string());
        let links = Links {
            bitcoin: payment("BTC-CHAIN"),
            lightning: payment("BTC-LN"),
            coins: payment("BTC-WARPLINE"),
            issued: issued
                .filter_map(|method| method["paymentLink"].as_str().map(str::to_owned))
                .collect(),
        };
        let is_complete = links.lightning.is_some() || (method_count == 1 && links.any().is_some());
        if is_complete || start.elapsed() >= timeout {
            return Ok(links.any());
        }
        sleep(POLL_INTERVAL);
    }
}

/// Prints a QR code.
pub(crate) fn print_qr_code(text: &str) {
    if let Ok(code) = QrCode::with_error_correction_level(text, EcLevel::L) {
        // Terminals are dark, and scanners need dark dots on a light ground.
        let mut picture = code.render::<Dense1x2>();
        let (dark, light) = (Dense1x2::Light, Dense1x2::Dark);
        anstream::println!("{}", picture.dark_color(dark).light_color(light).build());
    }
}

/// Prints a file. If the disk is full, this is an error, and no panic.
pub(crate) fn print_file(text: &str) -> anyhow::Result<()> {
    let mut output = io::stdout().lock();
    let end = if text.ends_with('\n') { "" } else { "\n" };
    write!(output, "{text}{end}").and_then(|()| output.flush()).context("the file is incomplete")
}

/// The arguments of `till key`.
#[derive(Args, Debug)]
pub struct KeyArgs {
    /// A name by which you recognise the key.
    #[arg(required_unless_present = "list")]
    label: Option<String>,
    /// List the keys, without their secrets.
    #[arg(long, conflicts_with_all = ["label", "revoke", "allow", "max_per_day"])]
    list: bool,
    /// Revoke the key with this name, or with this identifier from `--list`, and the keys that it has made.
    #[arg(long, conflicts_with_all = ["allow", "max_per_day"])]
    revoke: bool,
    /// What the key allows: `sell` makes invoices, `view` sees them, `manage` changes them, `pay` sends money,
    /// `release` decides about payments that AML screening holds, and `audit` reads the audit log. BTCPay Server's names
    /// work too, such as `cancreatenonapprovedpullpayments`.
    #[arg(
        long,
        value_name = "PERMISSIONS",
        value_delimiter = ',',
        default_values = ["sell", "view"]
    )]
    allow: Vec<String>,
    /// The most satoshis that the key can send in 24 hours, with fees. A key with `pay` needs this limit.
    #[arg(long, value_name = "SATOSHIS")]
    max_per_day: Option<u64>,
    /// The folder of the shop.
    #[arg(long, default_value = "till", value_name = "DIR")]
    pub(crate) directory: PathBuf,
}

pub(crate) fn key(args: &KeyArgs, access: &ApiCredentials) -> anyhow::Result<()> {
    match &args.label {
        None => list_keys(access),
        Some(name) if args.revoke => revoke_key(name, access),
        Some(_) => make_key(args, access),
    }
}

fn all_keys(access: &ApiCredentials) -> anyhow::Result<Vec<Value>> {
    Ok(serde_json::from_value(call(access, "/api-keys", None)?)?)
}

fn list_keys(access: &ApiCredentials) -> anyhow::Result<()> {
    for key in all_keys(access)? {
        let allows = key["allows"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let allows = allows.collect::<Vec<_>>().join(",");
        let limit = key["maxPerDay"].as_u64().map(|sat| format!("  at most {sat} sat a day"));
        // Print the name as JSON, with quotes and escapes. An API client has chosen it, so it can
        // contain control characters.
        let (id, name) = (key["id"].as_str().unwrap_or_default(), &key["label"]);
        let waits = key["doubts"].as_array().is_some_and(|doubts| !doubts.is_empty());
        let state = if waits { "  waits for `till confirm`" } else { "" };
        anstream::println!("{id}  {name}  {allows}{}{state}", limit.unwrap_or_default());
    }
    Ok(())
}

fn revoke_key(name: &str, access: &ApiCredentials) -> anyhow::Result<()> {
    let keys = all_keys(access)?;
    let is_named = |key: &&Value| key["label"] == name || key["id"] == name;
    let mut named = keys.iter().filter(is_named);
    // The text may be the secret itself, so the message does not repeat it.
    let key = named.next().context("no key has this name or identifier: see `till key --list`")?;
    ensure!(
        named.next().is_none(),
        "several keys have this name: give an identifier from `till key --list`"
    );
    ensure!(
        key["id"] != call(access, "/api-keys/current", None)?["id"],
        "the commands need this key. `till serve` replaces it at each start"
    );
    let path = format!("/api-keys/{}", key["id"].as_str().unwrap_or_default());
    send(access, "DELETE", &path, None, None)?;
    anstream::println!("The key {} is revoked.", key["label"]);
    let remaining = all_keys(access)?;
    let is_gone = |old: &&Value| remaining.iter().all(|other| other["id"] != old["id"]);
    for descendant in keys.iter().filter(is_gone).filter(|old| *old != key) {
        anstream::println!("So is the key {}, which came from it.", descendant["label"]);
    }
    Ok(())
}

fn make_key(args: &KeyArgs, access: &ApiCredentials) -> anyhow::Result<()> {
    let body = json!({
        "label": args.label,
        "permissions": args.allow,
        "maxPerDay": args.max_per_day,
    });
    let key = call(access, "/api-keys", Some(&body))?;
    anstream::println!("{}", key["apiKey"].as_str().unwrap_or_default());
    for id in key["othersWithLabel"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        anstream::eprintln!(
            "warning: an older key with this name stays valid. To revoke it: till key --revoke {id}"
        );
    }
    Ok(())
}

/// The arguments of `till books`.
#[derive(Args, Debug)]
pub struct BooksArgs {
    /// Leave out everything before this day (UTC), for example `2026-01-01`.
    #[arg(long, value_name = "DATE")]
    since: Option<Date>,
    /// Leave out everything after this day.
    #[arg(long, value_name = "DATE")]
    until: Option<Date>,
    /// The first booking day, in the shop's time zone, for example `2027-01-01`.
    #[arg(long, value_name = "DATE", value_parser = booking_day, conflicts_with_all = ["since", "until"])]
    from: Option<Date>,
    /// The last booking day.
    #[arg(long, value_name = "DATE", value_parser = booking_day, conflicts_with_all = ["since", "until"])]
    to: Option<Date>,
    /// Write each entry of the journal, with its booking day, and its value and rate in the shop's currency.
    #[arg(long, conflicts_with = "token")]
    journal: bool,
    /// `csv` is a table. Accounting programs import `camt.053` as a bank statement, or `camt.054` as
    /// single bookings.
    #[arg(long, value_parser = ["csv", "camt.053", "camt.054"], default_value = "csv")]
    format: String,
    /// The currency of the values, for example `EUR`. Bank formats use the shop's currency by default.
    #[arg(long, value_name = "CODE")]
    currency: Option<String>,
    /// The price of one bitcoin, for bookings whose price the shop does not know.
    #[arg(long, value_name = "PRICE", requires = "currency")]
    rate: Option<String>,
    /// Write a statement of your account with this stablecoin (ERC-20) instead, for bank formats.
    #[arg(long, value_name = "ADDRESS", value_parser = CheckedAddress::parse, conflicts_with_all = ["currency", "rate"])]
    token: Option<Address>,
    /// Add the price, the tax and the tip of each sale to the table.
    #[arg(long)]
    tax: bool,
    /// The number of your bitcoin account in the accounting program, for bank formats.
    #[arg(long, value_name = "NUMBER", default_value = "till")]
    account: String,
    /// The folder of the shop.
    #[arg(long, default_value = "till", value_name = "DIR")]
    pub(crate) directory: PathBuf,
}

fn booking_day(text: &str) -> Result<Date, &'static str> {
    Date::strptime("%F", text.trim()).map_err(|_| "expected a day such as 2027-01-31")
}

pub(crate) fn books(args: &BooksArgs, access: &ApiCredentials) -> anyhow::Result<()> {
    let mut query = period(args.since, args.until)?;
    if let Some(currency) = &args.currency {
        query.append_pair("currency", currency);
    }
    if let Some((rate, currency)) = args.rate.as_ref().zip(args.currency.as_ref()) {
        let rate = read_rate(rate, currency)?.amount();
        query.append_pair("rate", &rate.to_string());
    }
    if let Some(token) = args.token {
        query.append_pair("token", &token.to_string());
    }
    for (name, day) in [("startDay", args.from), ("endDay", args.to)] {
        query.extend_pairs(day.map(|it| (name, it.to_string())));
    }
    if args.journal {
        ensure!(args.format == "csv", "the journal is a table: use --journal without --format");
        query.append_pair("journal", "true");
    }
    if args.tax {
        ensure!(args.format == "csv", "a bank statement has no taxes: use --tax without --format");
        query.append_pair("includeTax", "true");
    }
    let file = if args.format == "csv" {
        "books.csv"
    } else {
        query.append_pair("format", &args.format).append_pair("account", &args.account);
        "books.xml"
    };
    let path = format!("/stores/till/{file}?{}", query.finish());
    print_file(&send(access, "GET", &path, None, None)?)
}

/// Reads the price of one bitcoin as a person types it.
fn read_rate(text: &str, currency: &str) -> anyhow::Result<Price> {
    let unit: Unit = currency.parse().context("cannot read --currency")?;
    let rate = Price::read(text, Some(unit)).context("cannot read --rate")?;
    ensure!(
        rate.unit() == unit,
        "--rate is in {}, but --currency is {}",
        rate.unit().code(),
        unit.code()
    );
    Ok(rate)
}

/// The query parameters for a range of days, inclusive.
pub(crate) fn period(
    since: Option<Date>,
    until: Option<Date>,
) -> anyhow::Result<form_urlencoded::Serializer<'static, String>> {
    if let Some((since, until)) = since.zip(until) {
        ensure!(since <= until, "--since {since} is later than --until {until}");
    }
    let start = |date: Date| {
        Ok::<_, jiff::Error>(date.to_zoned_datetime(TimeZone::UTC)?.timestamp().as_second())
    };
    let mut query = form_urlencoded::Serializer::new(String::new());
    if let Some(since) = since {
        query.append_pair("startDate", &start(since)?.max(0).to_string());
    }
    if let Some(until) = until {
        query.append_pair("endDate", &(start(until.tomorrow()?)? - 1).max(0).to_string());
    }
    Ok(query)
}

/// An error response of the shop's API.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ApiError {
    pub(crate) code: String,
    message: String,
}

/// No shop answers, perhaps because it has just stopped.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the shop does not answer: start it with `till serve`")]
pub(crate) struct ShopUnreachable;

/// Sends a request to the running shop: a POST if there is a `body`.
pub(crate) fn call(
    access: &ApiCredentials,
    path: &str,
    body: Option<&Value>,
) -> anyhow::Result<Value> {
    let method = if body.is_some() { "POST" } else { "GET" };
    request(access, method, path, body, None)
}

/// Sends a request. The shop executes it at most once for each `idempotency_key`.
pub(crate) fn request(
    access: &ApiCredentials,
    method: &str,
    path: &str,
    body: Option<&Value>,
    idempotency_key: Option<&str>,
) -> anyhow::Result<Value> {
    Ok(serde_json::from_str(&send(access, method, path, body, idempotency_key)?)?)
}

/// Sends a file to the running shop.
pub(crate) fn post_file(access: &ApiCredentials, path: &str, file: &[u8]) -> anyhow::Result<Value> {
    Ok(serde_json::from_str(&send_bytes(access, "POST", path, file.to_vec(), None)?)?)
}

/// Sends a request, and returns the text of the answer.
pub(crate) fn send(
    access: &ApiCredentials,
    method: &str,
    path: &str,
    body: Option<&Value>,
    idempotency_key: Option<&str>,
) -> anyhow::Result<String> {
    let body = body.map(Value::to_string).unwrap_or_default();
    send_bytes(access, method, path, body.into_bytes(), idempotency_key)
}

fn send_bytes(
    access: &ApiCredentials,
    method: &str,
    path: &str,
    body: Vec<u8>,
    idempotency_key: Option<&str>,
) -> anyhow::Result<String> {
    let client = Client::new(Settings { max_bytes: u64::MAX, ..Settings::within(REQUEST_TIMEOUT) });
    let mut request = Request::new(method, &access.url)
        .path(&format!("/api/v1{path}"))
        .header(Header::new("authorization", &format!("token {}", access.key)))
        .body(body);
    if let Some(idempotency_key) = idempotency_key {
        request = request.header(Header::new("idempotency-key", idempotency_key));
    }
    let answer = client.send(&request).map_err(|error| match error.failure {
        Failure::Url | Failure::Header => {
            anyhow!("an argument has characters that HTTP does not allow")
        }
        _ => anyhow!(error).context(ShopUnreachable),
    })?;
    if answer.is_success() {
        return Ok(String::from_utf8(answer.body)?);
    }
    let answer: Value = serde_json::from_slice(&answer.body)
        .map_err(|_| anyhow!("the shop answers with {}", answer.refusal(&request)))?;
    let message = answer["message"].as_str().or_else(|| answer[0]["message"].as_str());
    Err(ApiError {
        code: answer["code"].as_str().unwrap_or_default().to_owned(),
        message: message.unwrap_or("the shop refuses the request").to_owned(),
    }
    .into())
}

#[cfg(test)]
mod tests {
    use jiff::civil::date;

    use super::*;

    #[test]
    fn a_rate_has_one_meaning() {
        for text in ["81250", "81,250.00", "81.250,00 €", "81 250"] {
            assert_eq!(read_rate(text, "EUR").unwrap().amount(), 81_250.into(), "{text}");
        }
        for (text, cause) in [("81.250", "81250"), ("81,250", "81250"), ("81250 USD", "is in USD")]
        {
            let error = format!("{:#}", read_rate(text, "EUR").unwrap_err());
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn a_period_does_not_end_before_its_start() {
        let (first, second) = (Some(date(2026, 1, 1)), Some(date(2026, 1, 2)));
        assert!(period(first, first).is_ok());
        let error = period(second, first).err().unwrap().to_string();
        assert_eq!(error, "--since 2026-01-02 is later than --until 2026-01-01");
    }
}
