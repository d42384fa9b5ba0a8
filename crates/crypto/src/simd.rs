//! The choice of vector instructions, made at run time.

use std::{
    fmt,
    str::FromStr,
    sync::atomic::{AtomicU8, Ordering::Relaxed},
};

/// A set of vector instructions, slowest first. All sets give the same results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Simd {
    /// No vector instructions: libsecp256k1, and alloy's Keccak.
    Portable,
    /// AVX2 on x86-64, with four lanes.
    Avx2,
    /// AVX-512 (F and VL) on x86-64, with eight lanes.
    Avx512,
}

/// A set of vector instructions cannot be chosen.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SimdError {
    /// No set has this name.
    #[error("`{0}` is no set of vector instructions: choose portable, avx2 or avx512")]
    Unknown(String),
    /// The processor lacks the set.
    #[error("this processor lacks {0}: choose {best}", best = Simd::best())]
    Unsupported(Simd),
}

/// The index of the fastest set that the program allows. Relaxed, because every set gives the same results.
static LIMIT: AtomicU8 = AtomicU8::new(Simd::Avx512 as u8);

impl Simd {
    const ALL: [Self; 3] = [Self::Portable, Self::Avx2, Self::Avx512];

    /// The fastest set that this processor has.
    pub fn best() -> Self {
        #[cfg(target_arch = "x86_64")]
        if is_x86_feature_detected!("avx2") {
            let wide = is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512vl");
            return if wide { Self::Avx512 } else { Self::Avx2 };
        }
        Self::Portable
    }

    /// All sets that this processor has, slowest first.
    pub fn supported() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(|simd| *simd <= Self::best())
    }

    /// The set that this crate uses: the [best](Self::best) one, unless the program has
    /// [selected](Self::select) another.
    pub fn active() -> Self {
        Self::ALL[usize::from(LIMIT.load(Relaxed))].min(Self::best())
    }

    /// Makes all threads of the process use this set.
    ///
    /// # Errors
    /// [`SimdError::Unsupported`] if the processor lacks it.
    pub fn select(self) -> Result<(), SimdError> {
        if self > Self::best() {
            return Err(SimdError::Unsupported(self));
        }
        LIMIT.store(self as u8, Relaxed);
        Ok(())
    }

    /// The name in lower case, which [`FromStr`] accepts.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Portable => "portable",
            Self::Avx2 => "avx2",
            Self::Avx512 => "avx512",
        }
    }
}

impl fmt::Display for Simd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Ignores case, hyphens and surrounding spaces, so `AVX-512` works too.
impl FromStr for Simd {
    type Err = SimdError;

    fn from_str(text: &str) -> Result<Self, SimdError> {
        let name = text.trim().replace('-', "");
        let found = Self::ALL.into_iter().find(|simd| simd.name().eq_ignore_ascii_case(&name));
        found.ok_or_else(|| SimdError::Unknown(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_ordinary_spellings() {
        assert_eq!(Simd::ALL.map(|simd| simd.name().parse()), Simd::ALL.map(Ok));
        assert_eq!(" AVX-512\r\n".parse(), Ok(Simd::Avx512));
        assert_eq!("neon".parse::<Simd>(), Err(SimdError::Unknown("neon".to_owned())));
    }
}
