//! Swaps in a simulated world, and with real Lightning nodes and a chain.

#![expect(clippy::unwrap_used, clippy::panic, reason = "a failure ends the test")]

mod contract;
mod fees;
mod interface;
mod monitoring;
mod orders;
mod simulation;
mod stories;
mod world;
