//! Accounts with the coin of a Warpline chain, through the JSON-RPC of a node.
//!
//! The coin is bitcoin. It has 18 decimals, because wallets expect them, so a satoshi is 10^10 wei.
//!
//! All methods of [`ChainNode`] wait for the node. Call them on a thread that can wait.

mod accounts;
mod caution;
#[doc(hidden)]
pub mod confidential;
mod finality;
#[doc(hidden)]
pub mod gas;
pub mod issued;
mod node;
#[doc(hidden)]
pub mod peg;
mod replacing;
mod stored;

pub use accounts::{Accounts, Addresses, address};
pub use caution::{USUAL_CAP, chosen_gas_cap};
pub use node::{Block, ChainNode, ChainNodeError, Receipt, SignedTransaction};
pub use stored::Fate;
#[doc(hidden)]
pub use {finality::Tips, replacing::Bid};

use alloy_primitives::U256;
use bitcoin::Amount;

/// A satoshi in wei.
pub const WEI_PER_SAT: u64 = 10_000_000_000;

/// An amount of bitcoin in wei.
pub fn wei(amount: Amount) -> U256 {
    U256::from(amount.to_sat()) * U256::from(WEI_PER_SAT)
}

/// An amount in wei as bitcoin. Parts of a satoshi do not count.
pub fn satoshis(wei: U256) -> Amount {
    Amount::from_sat((wei / U256::from(WEI_PER_SAT)).saturating_to())
}
