//! Operators, nodes and users, on a simulated bitcoin network or with Bitcoin Core.

#![expect(clippy::unwrap_used, reason = "a failure ends the test")]

mod fees;
mod interface;
mod outbox;
mod reorganisations;
mod stories;
mod turns;
mod world;
