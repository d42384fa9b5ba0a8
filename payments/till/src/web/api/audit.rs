//! The audit log for people who check the shop.

use axum::{
    Json,
    extract::{RawQuery, State},
    http::header::CONTENT_TYPE,
    response::{IntoResponse, Response},
};
use serde_json::{Value, json};

use super::{Caller, error::ApiError, members::Members, period};
use crate::{Permission, Shop, ledger::audit};

/// Checks the log, and compares it with the seal in `noted`.
pub(super) async fn check(
    caller: Caller,
    State(shop): State<Shop>,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, ApiError> {
    caller.can(Permission::View)?;
    let mut query = Members::of_query(query);
    let noted = query.get("noted")?;
    query.end()?;
    let seal = shop.check_audit_log(noted.as_slice())?;
    let seal = seal.map_err(|error| ApiError::invalid("log", error))?;
    Ok(Json(json!({ "entries": seal.entries, "seal": seal.to_string() })))
}

pub(super) async fn table(
    caller: Caller,
    shop: State<Shop>,
    query: RawQuery,
) -> Result<Response, ApiError> {
    Ok(([(CONTENT_TYPE, "text/csv")], export(caller, shop, query, audit::Format::Csv).await?)
        .into_response())
}

pub(super) async fn lines(
    caller: Caller,
    shop: State<Shop>,
    query: RawQuery,
) -> Result<Response, ApiError> {
    let file = export(caller, shop, query, audit::Format::JsonLines).await?;
    Ok(([(CONTENT_TYPE, "application/jsonl")], file).into_response())
}

async fn export(
    caller: Caller,
    State(shop): State<Shop>,
    RawQuery(query): RawQuery,
    format: audit::Format,
) -> Result<String, ApiError> {
    caller.can(Permission::View)?;
    let mut query = Members::of_query(query);
    let period = period::read(&mut query)?;
    let selection = audit::Selection {
        about: query.get("about")?,
        since: period.since.unwrap_or(0),
        until: period.until,
    };
    query.end()?;
    Ok(shop.ledger().export_audit_log(&selection, format, &caller.info.label).await?)
}
