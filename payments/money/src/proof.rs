//! The network that carries a transfer, and what shows that the transfer has arrived.

use std::fmt;

use bitcoin::{
    Txid,
    hashes::{Hash as _, sha256},
    hex::DisplayHex as _,
};
use serde::{Deserialize, Serialize};

/// The network on which a transfer reaches its receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rail {
    /// A Lightning invoice, an offer or a Lightning address.
    Lightning,
    /// An account on a Warpline chain.
    Sidechain,
    /// A bitcoin address.
    Bitcoin,
    /// A bank account, which a partner pays.
    Bank,
}

/// What shows that a transfer has arrived. Its text is hexadecimal, without `0x`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Proof {
    /// The preimage of a Lightning payment.
    Preimage([u8; 32]),
    /// The hash of a transaction on a Warpline chain.
    Sidechain([u8; 32]),
    /// The bitcoin transaction with which the peg or the Lightning node has paid.
    Bitcoin(Txid),
}

impl Proof {
    /// The network that gives such a proof.
    pub const fn rail(self) -> Rail {
        match self {
            Self::Preimage(_) => Rail::Lightning,
            Self::Sidechain(_) => Rail::Sidechain,
            Self::Bitcoin(_) => Rail::Bitcoin,
        }
    }

    /// The public name of the payment in its network: the payment hash, or the transaction.
    pub fn payment_id(self) -> String {
        match self {
            Self::Preimage(preimage) => sha256::Hash::hash(&preimage).to_string(),
            Self::Sidechain(_) | Self::Bitcoin(_) => self.to_string(),
        }
    }
}

impl fmt::Display for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Preimage(bytes) | Self::Sidechain(bytes) => write!(f, "{:x}", bytes.as_hex()),
            Self::Bitcoin(transaction) => transaction.fmt(f),
        }
    }
}
