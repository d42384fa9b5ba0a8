//! Faster functions for revm's precompiles.

use std::{cell::Cell, sync::OnceLock};

use alloy_primitives::Signature;
use revm::precompile::{Crypto, DefaultCrypto, PrecompileHalt, install_crypto};

use crate::{Simd, bn254, modexp, secp256k1};

/// Makes revm use faster functions for precompiles, in the whole process. Returns `false` if revm has already
/// computed a precompile, or if the program has installed other functions. Then nothing changes.
///
/// | Precompile | Instead of revm's default |
/// |---|---|
/// | 1, recovery of a signer | limbs of 64 bits, on x86-64 with AVX2 |
/// | 5, modular exponentiation | Montgomery multiplication for odd moduli of up to 256 bits, and Euclid's algorithm for inverses |
/// | 6, addition on BN254 | Lehmer's algorithm for the inverse |
/// | 7, multiplication on BN254 | half as many doublings, by the curve's endomorphism |
///
/// ```
/// // At the start of `main`, before the first block.
/// warpline_crypto::install();
/// ```
///
/// The results are those of revm's functions. A library should leave this call to its program.
pub fn install() -> bool {
    install_crypto(Faster)
}

/// Whether a signature on the curve P-256 is valid. The arguments are the hash, `r` and `s`, and the key's coordinates.
type VerifyP256 = fn(&[u8; 32], &[u8; 64], &[u8; 64]) -> bool;

static P256: OnceLock<VerifyP256> = OnceLock::new();

/// Adds `verify` to the functions of [`install`], before or after that call. Only the first function counts.
///
/// Cargo gives this crate the same features in all programs of a build. So a feature would make the small program
/// `replay` compile AWS-LC too.
#[doc(hidden)]
pub fn provide_p256(verify: VerifyP256) {
    P256.get_or_init(|| verify);
}

/// Calls `work` while the precompiles on this thread use revm's default functions. Benchmarks compare
/// with this.
pub fn with_defaults<T>(work: impl FnOnce() -> T) -> T {
    with(Own::Nothing, work)
}

/// As [`with_defaults`], but keeps the faster exponentiation and P-256. They stand for reth's GMP and AWS-LC in the
/// baseline of whole blocks.
#[doc(hidden)]
pub fn with_default_curves<T>(work: impl FnOnce() -> T) -> T {
    with(Own::AsReth, work)
}

/// The functions of this crate that a thread uses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Own {
    Nothing,
    AsReth,
    All,
}

fn with<T>(own: Own, work: impl FnOnce() -> T) -> T {
    /// Ends the exception, also after a panic.
    struct End(Own);
    impl Drop for End {
        fn drop(&mut self) {
            OWN.set(self.0);
        }
    }
    let _end = End(OWN.replace(own));
    work()
}

thread_local! {
    static OWN: Cell<Own> = const { Cell::new(Own::All) };
}

#[derive(Debug)]
struct Faster;

impl Crypto for Faster {
    fn secp256k1_ecrecover(
        &self,
        rs: &[u8; 64],
        parity: u8,
        hash: &[u8; 32],
    ) -> Result<[u8; 32], PrecompileHalt> {
        let is_own = OWN.get() == Own::All && parity <= 1;
        let signed = [(Signature::from_bytes_and_parity(rs, parity == 1), hash.into())];
        let signer = is_own.then(|| secp256k1::in_lanes(Simd::active(), &signed).pop()?).flatten();
        signer.map_or_else(
            || DefaultCrypto.secp256k1_ecrecover(rs, parity, hash),
            |signer| Ok(signer.into_word().0),
        )
    }

    fn bn254_g1_add(&self, one: &[u8], other: &[u8]) -> Result<[u8; 64], PrecompileHalt> {
        let sum = if OWN.get() == Own::All { bn254::add(one, other) } else { None };
        sum.map_or_else(|| DefaultCrypto.bn254_g1_add(one, other), Ok)
    }

    fn bn254_g1_mul(&self, point: &[u8], scalar: &[u8]) -> Result<[u8; 64], PrecompileHalt> {
        let product = if OWN.get() == Own::All { bn254::multiply(point, scalar) } else { None };
        product.map_or_else(|| DefaultCrypto.bn254_g1_mul(point, scalar), Ok)
    }

    fn modexp(&self, base: &[u8], exp: &[u8], modulus: &[u8]) -> Result<Vec<u8>, PrecompileHalt> {
        let power =
            if OWN.get() == Own::Nothing { None } else { modexp::power(base, exp, modulus) };
        power.map_or_else(|| DefaultCrypto.modexp(base, exp, modulus), |power| Ok(power.into()))
    }

    fn secp256r1_verify_signature(&self, hash: &[u8; 32], rs: &[u8; 64], key: &[u8; 64]) -> bool {
        match P256.get().filter(|_| OWN.get() != Own::Nothing) {
            Some(verify) => verify(hash, rs, key),
            None => DefaultCrypto.secp256r1_verify_signature(hash, rs, key),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloy_primitives::keccak256;

    use super::*;

    #[test]
    fn the_recovered_signer_is_that_of_revm() {
        let mut valid = 0;
        for seed in 0..=u8::MAX {
            let [r, s, hash] = [0, 1, 2].map(|part| keccak256([seed, part]).0);
            let s = [s, s, [0; 32], [0xff; 32]][usize::from(seed % 4)];
            let rs = [r, s].as_flattened().try_into().unwrap();
            let parity = seed / 4 % 4;
            let expected = DefaultCrypto.secp256k1_ecrecover(&rs, parity, &hash);
            assert_eq!(Faster.secp256k1_ecrecover(&rs, parity, &hash), expected, "{seed}");
            valid += usize::from(expected.is_ok());
        }
        assert!((20..50).contains(&valid), "{valid}");
    }
}
