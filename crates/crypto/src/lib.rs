//! Fast cryptography for the validation of blocks.
//!
//! - [`recover_signers`] recovers the signers of many ECDSA signatures at once.
//! - [`keccak256_each`] hashes many inputs at once.
//! - `install` gives revm faster functions for its precompiles. It needs the default feature `precompiles`.
//!
//! The batches run in the lanes of vector instructions. The crate chooses these at run time: see [`Simd`].
//! No function takes a secret key, and none runs in constant time.
//!
//! ```
//! use alloy_primitives::keccak256;
//!
//! let inputs = ["one", "two", "three"];
//! assert_eq!(warpline_crypto::keccak256_each(&inputs), inputs.map(keccak256));
//! ```

#![warn(missing_docs)]
#![cfg_attr(
    not(any(target_arch = "x86_64", target_arch = "aarch64")),
    allow(dead_code, reason = "no vector type runs the algorithms")
)]

#[cfg(feature = "precompiles")]
mod bn254;
mod keccak;
mod lanes;
#[cfg(feature = "precompiles")]
mod modexp;
#[cfg(feature = "precompiles")]
mod precompiles;
mod secp256k1;
mod simd;

#[doc(hidden)]
pub use keccak::keccak256;
pub use keccak::keccak256_each;
#[cfg(feature = "precompiles")]
pub use precompiles::{install, with_defaults};
#[cfg(feature = "precompiles")]
#[doc(hidden)]
pub use precompiles::{provide_p256, with_default_curves};
pub use secp256k1::recover_signers;
pub use simd::{Simd, SimdError};
