//! Faster functions for revm's precompiles.

use std::cell::Cell;

use revm::precompile::{Crypto, DefaultCrypto, PrecompileHalt, install_crypto};

use crate::{bn254, modexp};

/// Makes revm use faster functions for precompiles, in the whole process. Returns `false` if revm has already
/// computed a precompile, or if the program has installed other functions. Then nothing changes.
///
/// | Precompile | Instead of revm's default |
/// |---|---|
/// | 5, modular exponentiation | Montgomery multiplication for odd moduli of up to 256 bits, and Euclid's algorithm for inverses |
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

/// Calls `work` while the precompiles on this thread use revm's default functions. Benchmarks compare
/// with this.
pub fn with_defaults<T>(work: impl FnOnce() -> T) -> T {
    /// Ends the exception, also after a panic.
    struct End(bool);
    impl Drop for End {
        fn drop(&mut self) {
            USES_DEFAULTS.set(self.0);
        }
    }
    let _end = End(USES_DEFAULTS.replace(true));
    work()
}

thread_local! {
    static USES_DEFAULTS: Cell<bool> = const { Cell::new(false) };
}

#[derive(Debug)]
struct Faster;

impl Crypto for Faster {
    fn bn254_g1_mul(&self, point: &[u8], scalar: &[u8]) -> Result<[u8; 64], PrecompileHalt> {
        let product = if USES_DEFAULTS.get() { None } else { bn254::multiply(point, scalar) };
        product.map_or_else(|| DefaultCrypto.bn254_g1_mul(point, scalar), Ok)
    }

    fn modexp(&self, base: &[u8], exp: &[u8], modulus: &[u8]) -> Result<Vec<u8>, PrecompileHalt> {
        let power = if USES_DEFAULTS.get() { None } else { modexp::power(base, exp, modulus) };
        power.map_or_else(|| DefaultCrypto.modexp(base, exp, modulus), |power| Ok(power.into()))
    }
}
