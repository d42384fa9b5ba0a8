//! Tests of reading, fetching and verifying blocks.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod advice;
mod capture;
mod chain_file;
mod common;
mod ethrex;
pub mod example;
mod fixtures;
mod folder;
mod fuzz;
mod lagoon;
mod mainnet;
mod malformed;
mod parts;
mod pevm;
mod remote;
mod saved;
mod senders;
mod verify;
