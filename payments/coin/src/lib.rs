//! Accounts with the coin of a Warpline chain, through the JSON-RPC of a node.
//!
//! The coin is bitcoin. It has 18 decimals, because wallets expect them, so a satoshi is 10^10 wei.
//!
//! The methods of [`ChainNode`] block until the node answers. Do not call them on an async executor's thread.
//!
//! Our programs send through the outbox of their account (`outbox.rs`), which owns nonces, fees and finality.
//!
//! Only a block ends a transaction (`node/evidence.rs`). `node/routes.rs` lists the methods that a node must have.
//!
//! A payment takes its gas limit from the node's estimate. Reserves for later payments come from a `GasBudget`
//! (`gas.rs`), which has a separate value for Amsterdam.
//!
//! The peg's contract is declared once: its ABI in `peg.rs`, and its storage slots in `peg_contract.rs` of
//! `warpline-chain`.

mod accounts;
pub mod confidential;
mod finality;
pub mod gas;
pub mod issued;
mod node;
pub mod outbox;
pub mod peg;
mod safeguards;
mod sending;
mod stored;

pub use accounts::{Accounts, Addresses, address};
pub use finality::Tips;
pub use node::routes::NodeUse;
pub use node::{Block, ChainNode, ChainNodeError, Receipt, SignedTransaction};
pub use safeguards::{USUAL_CAP, chosen_gas_cap};
pub use stored::Fate;

use alloy_primitives::U256;
use bitcoin::Amount;

/// A satoshi in wei.
pub const WEI_PER_SAT: u64 = 10_000_000_000;

/// An amount of bitcoin in wei.
pub fn wei(amount: Amount) -> U256 {
    U256::from(amount.to_sat()) * U256::from(WEI_PER_SAT)
}

/// An amount in wei as bitcoin, rounded down to whole satoshis.
pub fn satoshis(wei: U256) -> Amount {
    Amount::from_sat((wei / U256::from(WEI_PER_SAT)).saturating_to())
}
