//! Encrypted amounts with zero-knowledge proofs, for `ConfidentialMoney.sol` (`docs/design/tokens.md#confidential-payments`).
//!
//! Amounts are under twisted ElGamal, whose ciphertexts can be added. [`precompile`] checks and adds them for the
//! contract. A [`ViewKey`] reads them, and makes proofs. All proofs are those of `solana-zk-sdk`.
//!
//! The precompile's verifier is in `warpline-elgamal`, below the engine. Neither crate uses a clock, a disk or a network.

mod logarithm;
mod wallet;

pub use wallet::{Holding, Party, Spending, ViewKey};
pub use warpline_elgamal::{MAX_UNITS, precompile};
