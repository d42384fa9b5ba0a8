//! Verifies the signatures of the precompile `P256VERIFY` (EIP-7951) with AWS-LC.
//!
//! revm's default, the crate `p256`, needs several times as long for a unit of gas as `ecrecover`. AWS-LC is large, so
//! it has a crate of its own, and only the programs that name this crate compile it.

#![warn(missing_docs)]

#[cfg(test)]
mod tests;

use aws_lc_rs::{
    digest::{Digest, SHA256},
    signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey},
};

/// As [`warpline_crypto::install`], and revm also uses AWS-LC for `P256VERIFY`. The results stay the same.
///
/// ```
/// // At the start of `main`, before the first block.
/// assert!(warpline_p256::install());
/// ```
pub fn install() -> bool {
    warpline_crypto::provide_p256(verify);
    warpline_crypto::install()
}

/// Whether `signature`, which is `r` and `s`, is valid for `hash` and the key with these coordinates.
fn verify(hash: &[u8; 32], signature: &[u8; 64], key: &[u8; 64]) -> bool {
    // SEC 1 marks an uncompressed point with a 4.
    let mut point = [4; 65];
    point[1..].copy_from_slice(key);
    let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, &point);
    Digest::import_less_safe(hash, &SHA256)
        .is_ok_and(|it| key.verify_digest(&it, signature).is_ok())
}
