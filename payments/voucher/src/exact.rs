//! The scheme `exact` of x402: one signed transfer for each request.

use alloy_primitives::U256;
use axum::http::HeaderMap;
use serde_json::json;
use warpline_contracts::SAT_ADDRESS;
use warpline_money::Msat;
use warpline_till::{
    Hold,
    sponsor::{Purpose, SignedTransfer, Sponsor},
};

use crate::{
    message::{Envelope, Exact, Problem, Transfer},
    offers::Prices,
};

/// Checks a transfer, which leaves after the service has answered. A signed amount cannot shrink, so an answer costs all or nothing.
pub(crate) async fn hold(
    sponsor: &Sponsor,
    prices: &Prices,
    payment: Envelope<Exact>,
) -> Result<Hold, Problem> {
    let Exact {
        authorization: Transfer { from, to, value, valid_after, valid_before, nonce },
        signature,
    } = payment.payload;
    let cost = payment.accepted.asset.and_then(|it| prices.cost(it, to));
    let token = cost
        .filter(|it| prices.has_exact(it) && value >= it.least && value == payment.accepted.amount)
        .ok_or(Problem::Terms)?
        .token;
    let transfer = SignedTransfer {
        token,
        from,
        to,
        value: U256::from(value),
        valid_after,
        valid_before,
        nonce,
        signature,
    };
    let (reserved, prices) =
        (sponsor.reserve(transfer).await.map_err(Problem::Transfer)?, prices.clone());
    let income = (token == SAT_ADDRESS)
        .then(|| (Msat::new(value.try_into().unwrap_or(u64::MAX)), to == sponsor.account()));
    Ok(Hold::new(Some(token), value, async move |used| {
        if used == 0 {
            return Ok(HeaderMap::new());
        }
        match reserved.settle(Purpose { document: "paywall".to_owned(), income }).await {
            Ok(transaction) => {
                Ok(prices.offer.receipt(from, Some((transaction, value)), &json!({})))
            }
            Err(cause) => Err(prices.refuse(Problem::Transfer(cause), None)),
        }
    }))
}
