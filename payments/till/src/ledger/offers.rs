//! Where a payer pays: what an invoice stores for each way to pay, beside a bitcoin address.

use alloy_primitives::{Address, U256};
use bitcoin::hashes::sha256;
use serde::{Deserialize, Serialize};
use warpline_money::{IssuedAmount, Msat, Terms};

use super::journal::in_wei;

/// A Lightning invoice that a payer can pay (BOLT 11).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LightningRequest {
    /// The encoded invoice, which starts with `ln`.
    pub bolt11: String,
    /// What identifies the payment.
    pub payment_hash: sha256::Hash,
    /// The amount to pay.
    pub amount: Msat,
}

/// The account of an invoice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The address.
    pub address: Address,
    /// The number of the chain.
    pub chain_id: u64,
    /// Its number among the shop's accounts.
    pub(crate) index: u32,
}

impl Account {
    /// A link with which wallets pay `amount`, or one that the payer types (EIP-681).
    pub(crate) fn link(&self, amount: Option<Msat>) -> String {
        let value = amount.map(|amount| format!("?value={}", in_wei(amount)));
        format!("ethereum:{}@{}{}", self.address, self.chain_id, value.unwrap_or_default())
    }
}

/// How a payer can pay an invoice with issued money.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedOffer {
    /// The name that the issuer has chosen.
    pub name: String,
    /// The address of the contract.
    pub token: Address,
    /// The number of its chain.
    pub chain_id: u64,
    /// The sub-address of the merchant's account for this invoice.
    pub address: Address,
    /// The price of the whole invoice.
    pub price: IssuedAmount,
    pub(crate) decimals: u8,
}

impl IssuedOffer {
    /// What the missing part of an invoice costs.
    pub(crate) fn due(&self, terms: &Terms, due: Msat) -> IssuedAmount {
        terms.price_of(due, self.price)
    }

    /// A link with which wallets pay an amount (EIP-681).
    pub(crate) fn link(&self, due: IssuedAmount) -> String {
        let Self { token, chain_id, address, decimals, .. } = self;
        let due = due.amount.normalize();
        let missing = u32::from(*decimals).saturating_sub(due.scale());
        let units = U256::from(due.mantissa().unsigned_abs())
            .saturating_mul(U256::from(10).saturating_pow(U256::from(missing)));
        format!("ethereum:{token}@{chain_id}/transfer?address={address}&uint256={units}")
    }
}
