//! Encrypted amounts with zero-knowledge proofs, for `ConfidentialMoney.sol` (ADR 0078).
//!
//! Amounts are under twisted ElGamal, whose ciphertexts can be added. [`precompile`] checks and adds them for the
//! contract. A [`ViewKey`] reads them, and makes proofs. All proofs are those of `solana-zk-sdk`.

mod logarithm;
pub mod precompile;
mod sum;
mod wallet;

pub use wallet::{Holding, Party, Spending, ViewKey};

/// The largest amount, and the most that a pool holds, in the token's smallest unit.
pub const MAX_UNITS: u64 = (1 << 48) - 1;
