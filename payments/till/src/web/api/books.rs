//! The books for accountants: a table, and files for accounting programs.
//!
//! *Issued money* is a stablecoin (ERC-20). Each one has a statement of its own.

mod download;
mod table;

use alloy_primitives::Address;
use axum::{
    extract::{RawQuery, State},
    response::Response,
};
use rust_decimal::Decimal;
use warpline_money::{Price, Unit};

use self::{download::download, table::Table};
use super::{Caller, error::ApiError, params::Params, period};
use crate::{Permission, Shop, books::Valuation, ledger::statement::StatementError};

/// The longest number of an account in ISO 20022.
const MAX_ACCOUNT: usize = 34;

/// How the books value bitcoin in a fiat currency. `rate` is the price of one bitcoin for the
/// entries that have no stored rate.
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
    caller.require(Permission::View)?;
    table(&shop, caller.dialect.query(query)?).await
}

/// The file `books.csv` for the query of a request.
pub(in crate::web) async fn table(
    shop: &Shop,
    query: Option<String>,
) -> Result<Response, ApiError> {
    let mut query = Params::of_query(query);
    let (period, rate) = (period::read(&mut query)?, query.number("rate")?);
    let unit = query.get("currency")?.or_else(|| rate.map(|_| shop.config().currency));
    let valuation = unit.map(|unit| valuation(unit, rate)).transpose()?;
    query.refuse("token", "the table has all money: choose a bank format for one token")?;
    if query.get::<String>("format")?.is_some_and(|format| format != "csv") {
        return Err(ApiError::invalid("format", "`books.xml` has the bank formats"));
    }
    let has_tax = query.flag("includeTax")?.unwrap_or(false);
    query.skip(&["account"]);
    query.deny_unknown()?;
    let (shop, times) = (shop.clone(), period.since.unwrap_or(0)..=period.until);
    download("text/csv", move |file| {
        // Buffer the whole table, so that a slow client does not keep a read transaction open.
        let table = Table { shop: &shop, times, valuation, has_tax }.write()?;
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
    statement(&shop, caller.dialect.query(query)?).await
}

/// The file `books.xml` for the query of a request.
pub(in crate::web) async fn statement(
    shop: &Shop,
    query: Option<String>,
) -> Result<Response, ApiError> {
    let mut query = Params::of_query(query);
    let (period, format) = (period::read(&mut query)?, query.get::<String>("format")?);
    let (token, currency) = (query.get::<Address>("token")?, query.get("currency")?);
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
        Some(token) => {
            let money = shop.config().issued.iter().find(|money| money.token == token);
            Some(*money.ok_or(ApiError::NotFound("issued money"))?)
        }
        None => None,
    };
    let shop = shop.clone();
    download("application/xml", move |file| {
        let statement = match money {
            Some(money) => shop.issued().statement(account, period, &money),
            None => {
                let currency = currency.unwrap_or(shop.config().currency);
                shop.books().statement(account, period, valuation(currency, rate)?)
            }
        };
        let statement = statement.map_err(|error| match error {
            StatementError::Store(error) => ApiError::Store(error),
            error => ApiError::invalid("statement", error),
        })?;
        let written = match format.as_deref() {
            None | Some("camt.053") => statement.write(file),
            Some("camt.054") => statement.write_notification(file),
            _ => return Err(ApiError::invalid("format", "expected `camt.053` or `camt.054`")),
        };
        written.map_err(|error| ApiError::invalid("statement", error))
    })
    .await
}
