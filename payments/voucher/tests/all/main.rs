//! Vouchers on a real chain: `warpline dev`.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod gas;
mod hostile;
mod interface;
mod node;
mod payer;
mod sales;
mod streams;
mod world;
