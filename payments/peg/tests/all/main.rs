//! Tests of sweeps: on a simulated ledger with random events, against hostile plans, and with Bitcoin
//! Core.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod bitcoin_core;
mod handover;
mod hostile;
mod members;
mod payout;
mod policy;
mod random;
