//! The choice of vector instructions, made at run time.

use std::{
    fmt,
    str::FromStr,
    sync::{
        OnceLock,
        atomic::{AtomicU8, Ordering::Relaxed},
    },
};

/// A set of vector instructions. Those of one architecture are ordered by speed, slowest first. All sets give the same results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Simd {
    /// No vector instructions: libsecp256k1, and alloy's Keccak.
    Portable,
    /// AVX2 on x86-64, with four lanes.
    Avx2,
    /// AVX-512 (F and VL) on x86-64, with eight lanes.
    Avx512,
    /// AVX-512 with IFMA, which multiplies 52 bits: Intel since Ice Lake, and AMD since Zen 4.
    Avx512Ifma,
    /// NEON with the SHA3 instructions on 64-bit ARM, with two lanes. Only hashes use it.
    Neon,
}

/// A set of vector instructions cannot be chosen.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SimdError {
    /// No set has this name.
    #[error(
        "`{0}` is no set of vector instructions: choose portable, avx2, avx512, avx512ifma or neon"
    )]
    Unknown(String),
    /// The processor lacks the set.
    #[error("this processor lacks {0}: choose {best}", best = Simd::best())]
    Unsupported(Simd),
}

/// The index of the set that the program has selected. Relaxed, because every set gives the same results.
static SELECTED: AtomicU8 = AtomicU8::new(u8::MAX);

impl Simd {
    const ALL: [Self; 5] = [Self::Portable, Self::Avx2, Self::Avx512, Self::Avx512Ifma, Self::Neon];

    /// The fastest set that this processor has.
    pub fn best() -> Self {
        static BEST: OnceLock<Simd> = OnceLock::new();
        *BEST.get_or_init(|| Self::supported().last().unwrap_or(Self::Portable))
    }

    /// All sets that this processor has, slowest first.
    pub fn supported() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(|simd| simd.is_supported())
    }

    pub(crate) fn is_supported(self) -> bool {
        match self {
            #[cfg(target_arch = "x86_64")]
            Self::Avx2 | Self::Avx512 | Self::Avx512Ifma => {
                let wide =
                    is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512vl");
                is_x86_feature_detected!("avx2")
                    && (self < Self::Avx512 || wide)
                    && (self < Self::Avx512Ifma || is_x86_feature_detected!("avx512ifma"))
            }
            #[cfg(target_arch = "aarch64")]
            Self::Neon => std::arch::is_aarch64_feature_detected!("sha3"),
            _ => self == Self::Portable,
        }
    }

    /// The set that this crate uses: the [best](Self::best) one, unless the program has
    /// [selected](Self::select) another.
    pub fn active() -> Self {
        Self::ALL.get(usize::from(SELECTED.load(Relaxed))).copied().unwrap_or_else(Self::best)
    }

    /// Makes all threads of the process use this set.
    ///
    /// # Errors
    /// [`SimdError::Unsupported`] if the processor lacks it.
    pub fn select(self) -> Result<(), SimdError> {
        if !self.is_supported() {
            return Err(SimdError::Unsupported(self));
        }
        SELECTED.store(self as u8, Relaxed);
        Ok(())
    }

    /// The name in lower case, which [`FromStr`] accepts.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Portable => "portable",
            Self::Avx2 => "avx2",
            Self::Avx512 => "avx512",
            Self::Avx512Ifma => "avx512ifma",
            Self::Neon => "neon",
        }
    }
}

impl fmt::Display for Simd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Ignores case, hyphens, underscores and spaces, so `AVX-512 IFMA` works too.
impl FromStr for Simd {
    type Err = SimdError;

    fn from_str(text: &str) -> Result<Self, SimdError> {
        let name = text.trim().replace(['-', '_', ' '], "");
        let found = Self::ALL.into_iter().find(|simd| simd.name().eq_ignore_ascii_case(&name));
        found.ok_or_else(|| SimdError::Unknown(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An emulator without the instructions would let the tests of their lanes pass without running.
    #[test]
    fn the_processor_has_the_set_that_the_environment_names() {
        let named = std::env::var("WARPLINE_SIMD").map_or(Simd::Portable, |it| it.parse().unwrap());
        assert!(Simd::supported().any(|simd| simd == named));
        let foreign = if cfg!(target_arch = "aarch64") { Simd::Avx2 } else { Simd::Neon };
        assert_eq!(foreign.select(), Err(SimdError::Unsupported(foreign)));
    }

    #[test]
    fn names_have_ordinary_spellings() {
        assert_eq!(Simd::ALL.map(|simd| simd.name().parse()), Simd::ALL.map(Ok));
        assert_eq!(" AVX-512\r\n".parse(), Ok(Simd::Avx512));
        assert_eq!("AVX-512 IFMA".parse(), Ok(Simd::Avx512Ifma));
        assert_eq!("sve".parse::<Simd>(), Err(SimdError::Unknown("sve".to_owned())));
    }
}
