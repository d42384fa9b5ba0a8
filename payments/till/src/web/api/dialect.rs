//! Translates between a key's [generation](crate::shop::keys::Generation) and the newest one, which the handlers
//! implement (`docs/design/shop.md#generations`).
//!
//! A request is translated step by step from its key's generation to the newest, and the response
//! is translated back. The hash stored with an `Idempotency-Key` is that of the untranslated body,
//! so a retry is still recognised after an upgrade of the shop.

mod first;
mod first_queries;

use axum::{Json, http::request::Parts};
use rust_decimal::{Decimal, RoundingStrategy};
use serde_json::Value;
use warpline_money::{AmountError, Price, Unit};

use super::{error::ApiError, params::Params};
use crate::{Record, Shop, shop::keys::Generation};

/// The method and the segments of the path, without `/api/v1` and the store.
type Route<'a> = (&'a str, &'a [&'a str]);

/// The kinds of response that differ between generations.
#[derive(Clone, Copy)]
pub(super) enum Subject<'a> {
    Invoice,
    PaymentMethods(&'a Record),
    Payout,
    Key,
    Server,
}

/// The translator for one request.
pub(super) struct Dialect {
    generation: Generation,
    method: String,
    path: String,
    shop: Shop,
}

impl Dialect {
    pub(super) fn new(generation: Generation, request: &Parts, shop: &Shop) -> Self {
        // A nested router has removed its own prefix.
        let path = request.uri.path().trim_start_matches("/api/v1").trim_matches('/').to_owned();
        Self { generation, method: request.method.to_string(), path, shop: shop.clone() }
    }

    fn segments(&self) -> Vec<&str> {
        self.path.split('/').collect()
    }

    pub(super) fn body(&self, text: &str) -> Result<Params, ApiError> {
        let mut params = match self.generation {
            Generation::First => first::body((&self.method, &self.segments()), text, &self.shop),
            Generation::Second | Generation::Third | Generation::Fourth => Params::of_body(text),
        }?;
        // Before generation 3, a payout counts as approved unless the request says otherwise.
        if self.generation < Generation::Third
            && (&*self.method, &*self.path) == ("POST", "payouts")
        {
            let is_approved = params.flag("approved")?.unwrap_or(true);
            params.add("approved", is_approved.into());
        }
        Ok(params)
    }

    pub(super) fn query(&self, query: Option<String>) -> Result<Option<String>, ApiError> {
        match self.generation {
            Generation::First => {
                first_queries::translate(&self.segments(), &query.unwrap_or_default()).map(Some)
            }
            Generation::Second | Generation::Third | Generation::Fourth => Ok(query),
        }
    }

    /// Translates a document, or each one in a list.
    pub(super) fn response(&self, subject: Subject<'_>, mut response: Value) -> Json<Value> {
        let documents = match &mut response {
            Value::Array(list) => list.as_mut_slice(),
            document => std::slice::from_mut(document),
        };
        match self.generation {
            Generation::First => documents.iter_mut().for_each(|it| first::response(subject, it)),
            Generation::Second | Generation::Third | Generation::Fourth => {}
        }
        Json(response)
    }

    /// Rounds a web shop's total to the decimals of its unit, as BTCPay Server does. Earlier generations refuse further
    /// decimals.
    pub(super) fn total(&self, amount: Decimal, unit: Unit) -> Result<Price, ApiError> {
        let round = |decimals| {
            amount.round_dp_with_strategy(decimals, RoundingStrategy::MidpointAwayFromZero)
        };
        let is_exact = self.generation < Generation::Fourth;
        let rounded = match unit {
            _ if is_exact => amount,
            Unit::Currency(_) => round(unit.decimals()),
            // Bitcoin gets whole satoshis, unless that changes it by a percent.
            Unit::Satoshi | Unit::Bitcoin => (unit.decimals() - 3..unit.decimals())
                .map(round)
                .find(|it| (it - amount).abs() < amount / Decimal::ONE_HUNDRED)
                .unwrap_or_else(|| round(unit.decimals())),
        };
        // A total that rounds to zero stays an error.
        Price::new(if rounded.is_zero() { amount } else { rounded }, unit).map_err(|error| {
            match error {
                AmountError::Decimals { .. } if is_exact => {
                    ApiError::invalid("amount", format!("{error}. A key of generation 4 rounds it"))
                }
                _ => ApiError::invalid("amount", error),
            }
        })
    }

    /// Whether a webhook may subscribe to unknown events. Newer generations cannot express such a
    /// request, so the handler has to ask.
    pub(super) fn takes_any_event(&self) -> bool {
        self.generation == Generation::First
    }
}
