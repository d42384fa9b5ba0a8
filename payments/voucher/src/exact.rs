//! The scheme `exact` of x402: one signed transfer for each request.
//!
//! The shop's sponsor submits the payer's transfer after the request, and pays its gas.

use alloy_primitives::U256;
use axum::http::HeaderMap;
use warpline_contracts::SAT_ADDRESS;
use warpline_money::Msat;
use warpline_till::{
    Hold,
    sponsor::{Purpose, SignedTransfer, Sponsor},
};

use crate::{
    margin::Expense,
    message::{Envelope, Exact, PaymentError, Transfer},
    offers::{Extra, Prices},
};

/// Extracts the signed transfer. `None` if the payment names no token.
pub(crate) fn transfer(payment: Envelope<Exact>) -> Option<SignedTransfer> {
    let Exact {
        authorization: Transfer { from, to, value, valid_after, valid_before, nonce },
        signature,
    } = payment.payload;
    Some(SignedTransfer {
        token: payment.accepted.asset?,
        from,
        to,
        value: U256::from(value),
        valid_after,
        valid_before,
        nonce,
        signature,
    })
}

/// Verifies and reserves a signed transfer (EIP-3009). It is submitted after the service has
/// responded. The signed amount is fixed, so a request costs all of it or nothing.
pub(crate) async fn hold(
    sponsor: &Sponsor,
    prices: &Prices,
    payment: Envelope<Exact>,
) -> Result<Hold, PaymentError> {
    let amount = payment.accepted.amount;
    let is_offered = |it: &SignedTransfer| {
        it.value == U256::from(amount)
            && prices
                .cost(it.token, it.to)
                .is_some_and(|it| prices.has_exact(it) && amount >= it.least)
    };
    reserve(sponsor, prices, transfer(payment).filter(is_offered).ok_or(PaymentError::Terms)?).await
}

/// As [`hold`], for a transfer whose terms the paywall has checked already.
pub(crate) async fn reserve(
    sponsor: &Sponsor,
    prices: &Prices,
    transfer: SignedTransfer,
) -> Result<Hold, PaymentError> {
    let (SignedTransfer { token, from, to, .. }, value) =
        (transfer.clone(), transfer.value.saturating_to::<u128>());
    let (reserved, prices) =
        (sponsor.reserve(transfer).await.map_err(PaymentError::Transfer)?, prices.clone());
    let income = (token == SAT_ADDRESS)
        .then(|| (Msat::new(value.try_into().unwrap_or(u64::MAX)), to == sponsor.account()));
    Ok(Hold::new(Some(token), value, async move |used| {
        if used == 0 {
            return Ok(HeaderMap::new());
        }
        match reserved.settle(Purpose { document: "paywall".to_owned(), income }).await {
            Ok(transaction) => {
                prices.note_gas(&[Expense::Transfer], token, value);
                Ok(prices.offer.receipt(from, Some((transaction, value)), Extra::default()))
            }
            Err(cause) => Err(prices.refuse(PaymentError::Transfer(cause), None)),
        }
    }))
}
