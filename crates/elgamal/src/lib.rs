//! Verifies zero-knowledge proofs about encrypted amounts, and adds such amounts (`docs/design/tokens.md#confidential-payments`).
//!
//! The engine runs [`precompile`]. Keys and provers are in `warpline-confidential`, which also has the tests of this crate.

#![warn(missing_docs)]

pub mod precompile;
#[doc(hidden)]
pub mod sum;

/// The largest amount, and the most that a pool holds, in the token's smallest unit.
pub const MAX_UNITS: u64 = (1 << 48) - 1;
