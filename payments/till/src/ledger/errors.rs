//! The errors of creating an invoice or a transfer. Several layers return them.

use std::fmt;

use alloy_primitives::Address;
use warpline_money::{IssuedAmount, Msat, RefundError};

use crate::{RatesError, store::StoreError};

/// Why an invoice was not made.
#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    /// There is no reliable price of bitcoin in the currency.
    #[error(transparent)]
    Rate(#[from] RatesError),
    /// The price is above 21 million bitcoin.
    #[error("the price is more than all bitcoin")]
    TooLarge,
    /// The shop can take neither bitcoin nor Lightning payments of this amount.
    #[error("{0} is too little for a bitcoin payment, and the invoice cannot use Lightning")]
    TooSmall(Msat),
    /// The shop has no Lightning node.
    #[error("the shop takes no Lightning payments")]
    NoLightning,
    /// The shop has not seen the bitcoin network or the chain yet.
    #[error("the shop cannot see its network now: see its log, and try again")]
    NoNetwork,
    /// The stablecoin watcher is failing, and no other payment method is available.
    #[error("the shop takes no issued money now: {0}")]
    Issued(String),
    /// The client has used the same idempotency key for another request.
    #[error("the key was used for another request")]
    Reused,
    /// The database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Why a refund or an outgoing payment cannot be created or changed.
#[derive(Debug, thiserror::Error)]
pub enum CashierError {
    /// There is no such invoice, refund or payment.
    #[error("there is no such {0}")]
    NotFound(&'static str),
    /// The invoice has less money to return.
    #[error(transparent)]
    Refund(#[from] RefundError),
    /// The customer has paid with stablecoins, and the shop has no key for the merchant's account.
    #[error("the customer has paid with issued money. Return it from your own account: send {0}")]
    Issued(Returns),
    /// The customer has paid less issued money, or with another unit.
    #[error("the customer has paid with issued money. You can return at most {0}")]
    IssuedLimit(Returns),
    /// The customer has got all issued money back.
    #[error("this invoice is already refunded")]
    Refunded,
    /// There is no reliable price of bitcoin in the currency.
    #[error(transparent)]
    Rate(#[from] RatesError),
    /// The transfer exceeds the API key's daily limit.
    #[error("this key can send {left} more today")]
    Limit {
        /// What the key can still order.
        left: Msat,
    },
    /// The shop has no Lightning node.
    #[error("the shop has no Lightning node that could pay")]
    NoWallet,
    /// The wallet has less money.
    #[error("the Lightning node can send {sendable} now")]
    TooLittle {
        /// The largest possible payment.
        sendable: Msat,
    },
    /// The destination cannot be paid.
    #[error("{0}")]
    Destination(String),
    /// The client has used the same idempotency key for another request.
    #[error("the key was used for another request")]
    Reused,
    /// The transfer has another state.
    #[error("this is not possible: {0}")]
    WrongState(&'static str),
    /// The database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Stablecoin refunds that the merchant must send manually. Each has an amount, the payer's
/// account, and the confidential pool if the payer used one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Returns(pub(crate) Vec<(IssuedAmount, Address, Option<Address>)>);

impl fmt::Display for Returns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (amount, payer, pool)) in self.0.iter().enumerate() {
            let and = if index > 0 { " and " } else { "" };
            write!(f, "{and}{amount} to {payer}")?;
            if let Some(pool) = pool {
                write!(
                    f,
                    " with `warpline confidential pay --pool {pool}`, not as a public transfer"
                )?;
            }
        }
        Ok(())
    }
}
