//! Submarine swaps between Lightning and the coin of a Warpline chain.
//!
//! With a [`HubClient`], a shop takes and makes Lightning payments without a Lightning node. A [`Hub`] is on the
//! other side: it has a Lightning node and coins on the chain. Neither of them must trust the other.
//!
//! ```text
//!  payer ── Lightning ──▶ hub ── coins, locked by Swap.sol ──▶ shop
//!         the hub gets the payer's money only with the preimage with which the shop takes the coins
//! ```
//!
//! The coins of a swap wait in a [`Lock`]. Each step of a swap is a pure function of its stored state and the state of
//! both chains (`receive`, `send`). The hub stores a decision before it acts, and each action is idempotent, so a
//! restart can repeat it (`worker`, `docs/design/finality.md#swaps`).

mod api;
mod book;
mod chain_state;
mod client;
mod hub;
mod receive;
mod send;
mod server;
mod settlement;
mod swap;
mod worker;

pub use api::{Bolt11, Info, Order, Promise, Refusal, Wish};
pub use client::{Claim, ClaimStep, HubClient, HubClientError};
pub use hub::{Hub, HubConfig, HubError};
pub use receive::{Duty, Facts, Held, Offer, Receive, ReceiveState};
pub use send::{Send, SendDuty, SendState};
pub use server::routes;
pub use swap::{Lock, Terms};
