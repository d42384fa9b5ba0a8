//! The books for accountants: a table, and files for accounting programs.
//!
//! Each [stablecoin](crate::IssuedMoney) has a statement of its own.

mod download;
mod table;

use axum::{
    extract::{RawQuery, State},
    response::Response,
};
use jiff::civil::Date;
use rust_decimal::Decimal;
use warpline_input::CheckedAddress;
use warpline_money::{Price, Unit};

use self::{
    download::download,
    table::{Table, Values},
};
use super::{Caller, error::ApiError, params::Params, period};
use crate::{
    Permission, Shop,
    books::{Pricing, bitcoin_statement, token_statement},
    ledger::statement::{Period, StatementError},
};

/// The longest number of an account in ISO 20022.
const MAX_ACCOUNT: usize = 34;

/// How the books value bitcoin in a fiat currency. `rate` is the price of one bitcoin for the
/// entries that have no stored rate.
fn pricing(unit: Unit, rate: Option<Decimal>) -> Result<Pricing, ApiError> {
    let Unit::Currency(currency) = unit else {
        return Err(ApiError::invalid("currency", "choose a currency such as `EUR`"));
    };
    let price = rate.map(|rate| Price::new(rate, unit)).transpose();
    let price = price.map_err(|error| ApiError::invalid("rate", error))?;
    Ok(Pricing { currency, per_bitcoin: price.map(Price::amount) })
}

fn refusal(error: StatementError) -> ApiError {
    match error {
        StatementError::Store(error) => ApiError::Store(error),
        error => ApiError::invalid("statement", error),
    }
}

async fn close(shop: &Shop, period: Period) -> Result<(), ApiError> {
    if shop.ledger().lags_behind(period.until) {
        let problem = "the machine's clock has just jumped: ask again in a minute";
        return Err(ApiError::invalid("endDay", problem));
    }
    Ok(shop.close_books(period.until).await?)
}

fn read_day(query: &mut Params, name: &'static str) -> Result<Option<Date>, ApiError> {
    let text = query.get::<String>(name)?.or_else(|| query.has_empty(name).then(String::new));
    let day = text.map(|it| Date::strptime("%F", it.trim())).transpose();
    day.map_err(|_| ApiError::invalid(name, "expected a day such as `2027-01-31`"))
}

/// Reads Unix times, or the booking days `startDay` and `endDay`.
fn read_period(shop: &Shop, query: &mut Params) -> Result<Period, ApiError> {
    let times = period::read(query)?;
    let first = read_day(query, "startDay")?;
    let last = read_day(query, "endDay")?;
    if first.or(last).is_none() {
        return Ok(times);
    }
    if times.times() != (0..=u64::MAX) {
        return Err(ApiError::invalid(
            "startDay",
            "name the period either by days or by Unix times",
        ));
    }
    if last.is_some() && first > last {
        return Err(ApiError::invalid("startDay", "the first day is after the last one"));
    }
    let calendar = shop.journal()?.state.calendar;
    let end = last.and_then(|it| it.tomorrow().ok()).map(|it| calendar.start(it).saturating_sub(1));
    Ok(Period { since: first.map(|it| calendar.start(it)), until: end.unwrap_or(u64::MAX) })
}

pub(super) async fn get_table(
    caller: Caller,
    State(shop): State<Shop>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    caller.require(Permission::View)?;
    table(&shop, query).await
}

/// The file `books.csv` for the query of a request.
pub(in crate::web) async fn table(
    shop: &Shop,
    query: Option<String>,
) -> Result<Response, ApiError> {
    let mut query = Params::of_query(query);
    let (period, rate) = (read_period(shop, &mut query)?, query.number("rate")?);
    let unit = query.get("currency")?.or_else(|| rate.map(|_| shop.config().currency));
    let pricing = unit.map(|unit| pricing(unit, rate)).transpose()?;
    query.refuse("token", "the table has all money: choose a bank format for one token")?;
    if query.get::<String>("format")?.is_some_and(|format| format != "csv") {
        return Err(ApiError::invalid("format", "`books.xml` has the bank formats"));
    }
    let has_tax = query.flag("includeTax")?.unwrap_or(false);
    let is_journal = query.flag("journal")?.unwrap_or_else(|| query.has_empty("journal"));
    let values = match (is_journal, shop.config().currency, pricing) {
        (false, ..) => pricing.map_or(Values::OfDocuments, Values::In),
        (true, Unit::Currency(own), Some(other)) if other.currency != own => {
            let problem = format!("the journal is in the shop's currency, {}", own.code());
            return Err(ApiError::invalid("currency", problem));
        }
        (true, Unit::Currency(currency), None) => {
            Values::OfJournal(Some(Pricing { currency, per_bitcoin: None }))
        }
        (true, ..) => Values::OfJournal(pricing),
    };
    query.skip(&["account"]);
    query.deny_unknown()?;
    if !matches!(values, Values::OfDocuments) {
        shop.value_entries().await?;
    }
    close(shop, period).await?;
    let journal = shop.journal()?;
    download("text/csv", move |file| {
        // Buffer the whole table, so that a slow client does not keep a read transaction open.
        let table = Table { journal, values, has_tax }.write(period.times()).map_err(refusal)?;
        file.write_all(&table).map_err(|error| ApiError::invalid("table", error))
    })
    .await
}

pub(super) async fn get_statement(
    caller: Caller,
    State(shop): State<Shop>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    caller.require(Permission::View)?;
    statement(&shop, query).await
}

/// The file `books.xml` for the query of a request.
pub(in crate::web) async fn statement(
    shop: &Shop,
    query: Option<String>,
) -> Result<Response, ApiError> {
    let mut query = Params::of_query(query);
    let (period, format) = (read_period(shop, &mut query)?, query.get::<String>("format")?);
    let (token, currency) = (query.get::<CheckedAddress>("token")?, query.get("currency")?);
    let rate = query.number("rate")?;
    let account = query.get("account")?.unwrap_or_else(|| "till".to_owned());
    if account.chars().count() > MAX_ACCOUNT {
        return Err(ApiError::invalid("account", "expected at most 34 characters"));
    }
    query.deny_unknown()?;
    let money = match token {
        Some(_) if currency.is_some() || rate.is_some() => {
            return Err(ApiError::invalid(
                "token",
                "issued money has its own currency, and no rate",
            ));
        }
        Some(CheckedAddress(token)) => {
            let money = shop.config().issued.iter().find(|money| money.token == token);
            Some(*money.ok_or(ApiError::NotFound("issued money"))?)
        }
        None => None,
    };
    if money.is_none() {
        shop.value_entries().await?;
    }
    close(shop, period).await?;
    let journal = shop.journal()?;
    let currency = currency.unwrap_or(shop.config().currency);
    let now = shop.now().time;
    let period = Period { until: period.until.min(now.max(journal.state.open_since)), ..period };
    download("application/xml", move |file| {
        let draft = match money {
            Some(money) => token_statement(&journal, period, &money),
            None => bitcoin_statement(&journal, period, pricing(currency, rate)?),
        };
        let statement = draft.and_then(|it| it.finish(&journal, account, now));
        // A slow client must not keep a read transaction open.
        drop(journal);
        let (statement, days) = statement.map_err(refusal)?;
        let written = match format.as_deref() {
            None | Some("camt.053") => statement.write(&days, file),
            Some("camt.054") => statement.write_notification(&days, file),
            _ => return Err(ApiError::invalid("format", "expected `camt.053` or `camt.054`")),
        };
        written.map_err(|error| ApiError::invalid("statement", error))
    })
    .await
}
