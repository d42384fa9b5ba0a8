//! The part of a peg's [description](crate::Description) that names its keys and its first
//! [treasury](warpline_peg::Treasury).

use alloy_primitives::Address;
use bitcoin::{
    Amount, Network, OutPoint,
    amount::serde::as_sat,
    key::{Parity, XOnlyPublicKey},
    secp256k1::PublicKey,
};
use serde::{Deserialize, Serialize};
use warpline_peg::{Group, Treasury};

/// Who holds the bitcoin of a peg, and where the first treasury is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PegConfig {
    /// The bitcoin network.
    pub network: Network,
    /// The confirmations that a sweep needs before the chain credits its peg-ins. The tip has one
    /// confirmation.
    pub confirmations: u32,
    /// The operators.
    pub operators: Group,
    /// The keys that can take the treasury after 90 days without a sweep.
    pub emergency: Group,
    /// The first treasury; `None` until it is paid.
    pub treasury: Option<FirstTreasury>,
}

/// The operators' first payment to the address of the treasury.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FirstTreasury {
    /// The output, as `TRANSACTION:INDEX`.
    pub output: OutPoint,
    /// The value in satoshis.
    #[serde(with = "as_sat")]
    pub value: Amount,
    /// The height of its block.
    pub height: u32,
}

impl FirstTreasury {
    pub(crate) const fn treasury(&self) -> Treasury {
        Treasury::first(self.output, self.value)
    }
}

/// The account on the chain that belongs to an operator's key.
pub fn account(key: &XOnlyPublicKey) -> Address {
    let key = PublicKey::from_x_only_public_key(*key, Parity::Even);
    Address::from_raw_public_key(&key.serialize_uncompressed()[1..])
}
