//! Where a payer pays: what an invoice stores for each payment method, beside a bitcoin address.

use alloy_primitives::{Address, B256, U256};
use bitcoin::hashes::sha256;
use serde::{Deserialize, Serialize};
use warpline_money::{IssuedAmount, Msat, Terms};

use super::journal::in_wei;
use crate::options::Method;

/// A Lightning invoice that a payer can pay (BOLT 11).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LightningRequest {
    /// The encoded invoice, which starts with `ln`.
    pub bolt11: String,
    /// The payment hash.
    pub payment_hash: sha256::Hash,
    /// The amount to pay.
    pub amount: Msat,
}

/// The deposit account of an invoice on the sidechain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The address.
    pub address: Address,
    /// The chain ID (EIP-155).
    pub chain_id: u64,
    /// The BIP 32 index among the shop's accounts.
    pub(crate) index: u32,
}

impl Account {
    /// The EIP-681 URI that pays `amount`. With `None`, the payer enters the amount.
    pub(crate) fn link(&self, amount: Option<Msat>) -> String {
        let value = amount.map(|amount| format!("?value={}", in_wei(amount)));
        format!("ethereum:{}@{}{}", self.address, self.chain_id, value.unwrap_or_default())
    }
}

/// How a payer can pay an invoice with one stablecoin. It has nothing to do with a BOLT 12 offer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedOffer {
    /// The name that the issuer has chosen.
    pub name: String,
    /// The address of the contract.
    pub token: Address,
    /// The chain ID (EIP-155).
    pub chain_id: u64,
    /// The invoice's sub-address: an alias whose payments the token credits to the merchant's account. In a
    /// confidential pool, it is the account itself.
    pub address: Address,
    /// The price of the whole invoice.
    pub price: IssuedAmount,
    pub(crate) decimals: u8,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) confidential: Option<Confidential>,
}

/// The part of an offer whose contract is a confidential pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Confidential {
    /// The tag that links a confidential payment to the invoice.
    pub(crate) tag: B256,
    /// The transaction hash and log index of each payment through this pool.
    pub(crate) payments: Vec<(B256, u64)>,
}

/// An amount in the smallest unit of a token, rounded up.
pub(crate) fn units(amount: rust_decimal::Decimal, decimals: u8) -> U256 {
    let power = |exponent: u32| U256::from(10).saturating_pow(U256::from(exponent));
    U256::from(amount.mantissa().unsigned_abs())
        .saturating_mul(power(decimals.into()))
        .div_ceil(power(amount.scale()))
}

impl IssuedOffer {
    /// The outstanding amount `due`, converted to this token.
    pub(crate) fn due(&self, terms: &Terms, due: Msat) -> IssuedAmount {
        terms.price_of(due, self.price)
    }

    /// The EIP-681 URI that pays `due`.
    pub(crate) fn link(&self, due: IssuedAmount) -> String {
        let Self { token, chain_id, address, decimals, .. } = self;
        let units = units(due.amount, *decimals);
        match &self.confidential {
            // The pool has no function `pay`, so a wallet that cannot build proofs cannot send
            // money with this URI.
            Some(Confidential { tag, .. }) => format!(
                "ethereum:{token}@{chain_id}/pay?address={address}&bytes32={tag}&uint256={units}"
            ),
            None => {
                format!("ethereum:{token}@{chain_id}/transfer?address={address}&uint256={units}")
            }
        }
    }

    pub(crate) const fn method(&self) -> Method {
        match self.confidential {
            Some(_) => Method::Confidential(self.price.currency),
            None => Method::Issued(self.price.currency),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_token_with_few_decimals_gets_the_next_whole_unit() {
        assert_eq!(
            [0, 1, 2, 6].map(|it| super::units("12.50".parse().unwrap(), it).to::<u64>()),
            [13, 125, 1_250, 12_500_000]
        );
    }
}
