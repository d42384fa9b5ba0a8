//! Tests of bank files: written ones, those of banks, and hostile ones.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod banks;
mod checks;
mod files;
mod lists;
mod orders;
mod schemas;
mod statements;
mod transfers;
