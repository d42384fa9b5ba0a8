//! The JSON messages between a [shop](warpline_till::Shop) and a [hub](crate::Hub).

use alloy_primitives::{Address, B256};
use bitcoin::secp256k1::PublicKey;
use serde::{Deserialize, Serialize};
use warpline_money::Msat;

use crate::swap::Terms;

/// The fees and limits of a hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Info {
    /// The chain id.
    pub chain_id: u64,
    /// The hub's account on the chain.
    pub account: Address,
    /// The hub's Lightning node, whose own invoices the hub does not pay. A hub need not name it.
    #[serde(default)]
    pub node_id: Option<PublicKey>,
    /// The hub's fee for each payment, in millionths of the amount.
    pub fee_ppm: u32,
    /// A fixed fee, which covers the gas of the hub's transaction.
    pub base_fee: Msat,
    /// An extra fee for a payment to an account without coins. The hub funds the gas of that
    /// account's first claim with it.
    pub first_fee: Msat,
    /// The limit for a payment, and for all open payments to one account.
    pub max: Msat,
}

impl Info {
    /// The hub's fee for a payment.
    pub fn fee(&self, amount: Msat) -> Msat {
        let fee = u128::from(amount.get()) * u128::from(self.fee_ppm);
        let fee = u64::try_from(fee.div_ceil(1_000_000)).unwrap_or(u64::MAX);
        self.base_fee.plus(Msat::new(fee))
    }
}

/// The request for a Lightning invoice whose payment becomes coins on the chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wish {
    /// The hash of a preimage that only the account's owner knows.
    pub hash: B256,
    /// The account that gets the coins.
    pub account: Address,
    /// The amount of the invoice.
    pub amount: Msat,
    /// The net amount for the account, after the hub's fee.
    pub share: Msat,
    /// The salt from which the owner derives the preimage.
    pub salt: B256,
    /// The description of the invoice.
    pub text: String,
    /// The description hash of the invoice (BOLT 11). It replaces `text`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text_hash: Option<B256>,
    /// How long the payer can pay, in seconds.
    pub valid_for_s: u32,
}

/// A Lightning invoice (BOLT 11).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bolt11 {
    /// The encoded invoice.
    pub bolt11: String,
}

/// An on-chain HTLC that the hub has funded for an account, or will fund in the next block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    /// The terms of the lock.
    pub terms: Terms,
    /// The salt in the [`Wish`].
    pub salt: B256,
    /// The amount in the [`Wish`].
    pub amount: Msat,
    /// The net amount in the [`Wish`].
    pub share: Msat,
}

/// The request to pay a Lightning invoice with locked coins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The invoice.
    pub bolt11: String,
    /// The terms of the lock. The hub pays when the lock is in a final block.
    pub terms: Terms,
}

/// The body of an error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// A sentence for the user.
    pub error: String,
}
