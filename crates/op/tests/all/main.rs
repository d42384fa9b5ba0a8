//! The tests of this crate, in one program.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod failed_reads;
mod fees;
mod fetched;
mod headers;
mod random;
mod real;
mod rollup;
mod rules;
