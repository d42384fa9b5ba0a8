//! The vectors of 64-bit ARM.
//!
//! *Invariant:* code for [`Neon`] runs only if the processor has NEON and the SHA3 instructions. The type is
//! private, so other modules reach it only through [`run`], which asks the processor first.

#![expect(unsafe_code, reason = "vector instructions that are chosen at run time")]

use std::arch::aarch64::*;

use super::{Kernel, Lanes, Words};
use crate::Simd;

/// Runs `kernel` with the instructions of `simd`. Returns `None` for [`Simd::Portable`].
pub(crate) fn run<K: Kernel>(simd: Simd, kernel: K) -> Option<K::Output> {
    (simd == Simd::Neon && simd.is_supported()).then(|| kernel.run::<Neon>())
}

/// Two lanes in 32 registers.
#[derive(Clone, Copy)]
struct Neon(uint64x2_t);

#[inline(never)]
#[target_feature(enable = "neon,sha3")]
fn call<T>(work: impl FnOnce() -> T) -> T {
    work()
}

impl Lanes for Neon {
    const COUNT: usize = 2;

    #[inline(always)]
    fn enabled<T>(work: impl FnOnce() -> T) -> T {
        // SAFETY: the processor has the features, by the invariant of this module.
        unsafe { call(work) }
    }

    /// The optimiser joins each product with its addition, so it keeps their order by itself.
    #[inline(always)]
    fn opaque(self) -> Self {
        self
    }

    instructions! {
        fn splat(word: u64) -> Self { Self(vdupq_n_u64(word)) }
        fn load(words: &Words) -> Self { Self(vld1q_u64(words.as_ptr())) }
        fn store(self, words: &mut Words) { vst1q_u64(words.as_mut_ptr(), self.0) }
        fn add(self, other: Self) -> Self { Self(vaddq_u64(self.0, other.0)) }
        fn sub(self, other: Self) -> Self { Self(vsubq_u64(self.0, other.0)) }
        fn mul32(self, other: Self) -> Self { Self(vmull_u32(vmovn_u64(self.0), vmovn_u64(other.0))) }
        fn and(self, other: Self) -> Self { Self(vandq_u64(self.0, other.0)) }
        fn xor(self, other: Self) -> Self { Self(veorq_u64(self.0, other.0)) }
        fn and_not(self, other: Self) -> Self { Self(vbicq_u64(other.0, self.0)) }
        fn shl(self, bits: u32) -> Self { Self(vshlq_u64(self.0, vdupq_n_s64(bits.into()))) }
        fn shr(self, bits: u32) -> Self { Self(vshlq_u64(self.0, vdupq_n_s64(-i64::from(bits)))) }
        fn select(self, set: Self, clear: Self) -> Self { Self(vbslq_u64(self.0, set.0, clear.0)) }
        fn rotate_left(self, bits: u32) -> Self {
            Self(vorrq_u64(self.shl(bits).0, self.shr((64 - bits) % 64).0))
        }
        fn xor_and_rotate(self, other: Self, bits: u32) -> Self {
            // XAR takes a literal, and rotates to the right. These are the rotations of Keccak.
            macro_rules! by {
                ($($left:literal)*) => {
                    match bits {
                        $($left => Self(vxarq_u64::<{ 64 - $left }>(self.0, other.0)),)*
                        _ => self.xor(other).rotate_left(bits),
                    }
                };
            }
            by!(1 2 3 6 8 10 14 15 18 20 21 25 27 28 36 39 41 43 44 45 55 56 61 62)
        }
    }
}
