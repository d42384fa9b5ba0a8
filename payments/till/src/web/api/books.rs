//! The books for accountants: a table, and files for accounting programs.

use alloy_primitives::Address;
use axum::{
    extract::{RawQuery, State},
    http::header::CONTENT_TYPE,
    response::{IntoResponse, Response},
};
use jiff::Timestamp;
use rust_decimal::Decimal;
use warpline_money::{Currency, Price, Rate, Unit};

use super::{Caller, error::ApiError, members::Members, period};
use crate::{
    Permission, Shop,
    books::{Entry, Valuation},
    ledger::{audit::harmless, statement::StatementError},
    receive::issued::IssuedEntry,
};

/// The longest number of an account in ISO 20022.
const MAX_ACCOUNT: usize = 34;

/// Bitcoin valued in a currency.
fn valuation(unit: Unit, rate: Option<Decimal>) -> Result<Valuation, ApiError> {
    let Unit::Currency(currency) = unit else {
        return Err(ApiError::invalid("currency", "choose a currency such as `EUR`"));
    };
    let price = rate.map(|rate| Price::new(rate, unit)).transpose();
    let price = price.map_err(|error| ApiError::invalid("rate", error))?;
    Ok(Valuation { currency, per_bitcoin: price.map(Price::amount) })
}

pub(super) async fn get_table(
    caller: Caller,
    State(shop): State<Shop>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    caller.can(Permission::View)?;
    table(&shop, query).await
}

/// The file `books.csv` for the query of a request.
pub(in crate::web) async fn table(
    shop: &Shop,
    query: Option<String>,
) -> Result<Response, ApiError> {
    let mut query = Members::of_query(query);
    let (period, rate) = (period::read(&mut query)?, query.number("rate")?);
    let unit = query.get("currency")?.or_else(|| rate.map(|_| shop.config().currency));
    let valuation = unit.map(|unit| valuation(unit, rate)).transpose()?;
    query.refuse("token", "the table has all money: choose a bank format for one token")?;
    if query.get::<String>("format")?.is_some_and(|format| format != "csv") {
        return Err(ApiError::invalid("format", "`books.xml` has the bank formats"));
    }
    query.skip(&["account"]);
    query.end()?;
    let books = shop.books().entries()?;
    let books: Vec<_> = match valuation {
        Some(valuation) => valuation.rates(&books).collect(),
        None => books.iter().map(|entry| (entry, entry.rate)).collect(),
    };
    let times = period.since.unwrap_or(0)..=period.until;
    let books = books.into_iter().filter(|(entry, _)| times.contains(&entry.booking.at));
    let mut rows: Vec<_> =
        books.map(|(entry, rate)| (entry.booking.at, row(entry, rate))).collect();
    for money in &shop.config().issued {
        let entries = shop.issued().books(money)?;
        let entries = entries.iter().filter(|entry| times.contains(&entry.movement.at));
        let entries = entries.filter(|entry| !entry.movement.amount.is_zero());
        rows.extend(entries.map(|entry| (entry.movement.at, issued_row(entry, money.currency))));
    }
    rows.sort_by_key(|&(at, _)| at);
    let table = write(rows.into_iter().map(|(_, row)| row))
        .map_err(|error| ApiError::invalid("table", error))?;
    Ok(([(CONTENT_TYPE, "text/csv")], table).into_response())
}

pub(super) async fn get_statement(
    caller: Caller,
    State(shop): State<Shop>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    caller.can(Permission::View)?;
    statement(&shop, query).await
}

/// The file `books.xml` for the query of a request.
pub(in crate::web) async fn statement(
    shop: &Shop,
    query: Option<String>,
) -> Result<Response, ApiError> {
    let mut query = Members::of_query(query);
    let (period, format) = (period::read(&mut query)?, query.get::<String>("format")?);
    let (token, currency) = (query.get::<Address>("token")?, query.get("currency")?);
    let rate = query.number("rate")?;
    let account = query.get("account")?.unwrap_or_else(|| "till".to_owned());
    if account.chars().count() > MAX_ACCOUNT {
        return Err(ApiError::invalid("account", "expected at most 34 characters"));
    }
    query.end()?;
    let statement = match token {
        Some(_) if currency.is_some() || rate.is_some() => {
            return Err(ApiError::invalid(
                "token",
                "issued money has its own currency, and no rate",
            ));
        }
        Some(token) => {
            let money = shop.config().issued.iter().find(|money| money.token == token);
            let money = money.ok_or(ApiError::NotFound("issued money"))?;
            shop.issued().statement(account, period, money)
        }
        None => {
            let currency = currency.unwrap_or(shop.config().currency);
            shop.books().statement(account, period, valuation(currency, rate)?)
        }
    };
    let statement = statement.map_err(|error| match error {
        StatementError::Store(error) => ApiError::Store(error),
        error => ApiError::invalid("statement", error),
    })?;
    let mut file = Vec::new();
    let written = match format.as_deref() {
        None | Some("camt.053") => statement.write(&mut file),
        Some("camt.054") => statement.write_notification(&mut file),
        Some(_) => return Err(ApiError::invalid("format", "expected `camt.053` or `camt.054`")),
    };
    written.map_err(|error| ApiError::invalid("statement", error))?;
    Ok(([(CONTENT_TYPE, "application/xml")], file).into_response())
}

/// The columns of the table.
const COLUMNS: [&str; 8] =
    ["time", "document", "order", "from", "to", "satoshis", "value", "currency"];
type Row = [String; COLUMNS.len()];

fn write(rows: impl Iterator<Item = Row>) -> Result<Vec<u8>, csv::Error> {
    let mut table = csv::Writer::from_writer(Vec::new());
    table.write_record(COLUMNS)?;
    rows.into_iter().try_for_each(|row| table.write_record(row))?;
    Ok(table.into_inner().unwrap_or_default())
}

fn time(at: u64) -> String {
    let at = i64::try_from(at).ok().and_then(|at| Timestamp::from_second(at).ok());
    at.map(|at| at.to_string()).unwrap_or_default()
}

fn row(entry: &Entry, rate: Option<Rate>) -> Row {
    let Entry { booking, document, order, .. } = entry;
    [
        time(booking.at),
        document.clone(),
        harmless(order.as_deref().unwrap_or_default()),
        booking.from.to_string(),
        booking.to.to_string(),
        booking.amount.to_string().trim_end_matches(" sat").to_owned(),
        rate.map(|rate| entry.value(rate).to_string()).unwrap_or_default(),
        rate.map(|rate| rate.currency.code().to_owned()).unwrap_or_default(),
    ]
}

/// A row for issued money, with all its decimals.
fn issued_row(entry: &IssuedEntry, currency: Currency) -> Row {
    [
        time(entry.movement.at),
        entry.document(),
        harmless(entry.order.as_deref().unwrap_or_default()),
        entry.from.to_string(),
        entry.to.to_string(),
        String::new(),
        entry.movement.amount.abs().to_string(),
        currency.code().to_owned(),
    ]
}
