//! The vectors of x86-64.
//!
//! *Invariant:* code for a vector type runs only if the processor has the type's features. The types are
//! private, so other modules reach them only through [`run`], which asks the processor first.

#![expect(unsafe_code, reason = "vector instructions that are chosen at run time")]

use std::arch::{asm, x86_64::*};

use super::{Kernel, Lanes, Words};
use crate::Simd;

/// Runs `kernel` with the instructions of `simd`. Returns `None` for [`Simd::Portable`].
pub(crate) fn run<K: Kernel>(simd: Simd, kernel: K) -> Option<K::Output> {
    // A few wide instructions lower the clock of some processors for a millisecond. So small batches, such as
    // those during an execution, use none.
    let is_small = kernel.lanes() <= Avx2::COUNT;
    Some(match simd {
        _ if !simd.is_supported() => return None,
        Simd::Portable | Simd::Neon => return None,
        _ if const { K::MULTIPLIES } && kernel.lanes() == 1 && Single::is_supported() => {
            kernel.run::<Single>()
        }
        Simd::Avx512Ifma if K::MULTIPLIES => kernel.run::<Ifma>(),
        Simd::Avx512 | Simd::Avx512Ifma if !is_small => kernel.run::<Avx512>(),
        Simd::Avx512 | Simd::Avx512Ifma if const { !K::MULTIPLIES } => kernel.run::<Avx512Half>(),
        Simd::Avx2 | Simd::Avx512 | Simd::Avx512Ifma => kernel.run::<Avx2>(),
    })
}

/// The same reference, hidden from the optimiser.
#[inline(always)]
#[expect(clippy::pointers_in_nomem_asm_block, reason = "the assembly does not follow the pointer")]
fn hidden<T>(value: &T) -> &T {
    let mut pointer = std::ptr::from_ref(value);
    // SAFETY: the assembly is a comment, so the pointer remains that of `value`.
    unsafe {
        asm!("/* {} */", inout(reg) pointer, options(nomem, nostack, preserves_flags));
        &*pointer
    }
}

/// Defines a vector type. The optimiser joins shifts to rotations, and bit operations to ternary ones, where
/// the features allow it.
macro_rules! vector {
    ($(#[$doc:meta])* $name:ident, 4 lanes, $registers:literal registers, $features:literal) => {
        vector! {
            $(#[$doc])* $name(__m256i), 4, $features, $registers ymm_reg,
            _mm256_set1_epi64x _mm256_loadu_si256 _mm256_storeu_si256 _mm256_add_epi64 _mm256_sub_epi64
            _mm256_mul_epu32 _mm256_and_si256 _mm256_or_si256 _mm256_xor_si256 _mm256_andnot_si256
            _mm256_sllv_epi64 _mm256_srlv_epi64,
        }
    };
    ($(#[$doc:meta])* $name:ident, 8 lanes, $features:literal, $($more:tt)*) => {
        vector! {
            $(#[$doc])* $name(__m512i), 8, $features, 32 zmm_reg,
            _mm512_set1_epi64 _mm512_loadu_si512 _mm512_storeu_si512 _mm512_add_epi64 _mm512_sub_epi64
            _mm512_mul_epu32 _mm512_and_si512 _mm512_or_si512 _mm512_xor_si512 _mm512_andnot_si512
            _mm512_sllv_epi64 _mm512_srlv_epi64, $($more)*
        }
    };
    (
        $(#[$doc:meta])* $name:ident($inner:ty), $count:literal, $features:literal, $registers:literal $register:ident,
        $splat:ident $load:ident $store:ident $add:ident $sub:ident $mul:ident
        $and:ident $or:ident $xor:ident $and_not:ident $shl:ident $shr:ident, $($more:tt)*
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy)]
        struct $name($inner);

        impl $name {
            #[inline(never)]
            #[target_feature(enable = $features)]
            fn call<T>(work: impl FnOnce() -> T) -> T {
                // Only a variable makes the compiler align the stack. Spilled vectors would otherwise cross cache lines.
                let aligned = std::mem::MaybeUninit::<Self>::uninit();
                hidden(&aligned);
                work()
            }

            #[inline]
            #[target_feature(enable = $features)]
            fn hide(mut self) -> Self {
                // SAFETY: the assembly is a comment.
                unsafe {
                    asm!("/* {} */", inout($register) self.0, options(nomem, nostack, preserves_flags));
                }
                self
            }
        }

        impl Lanes for $name {
            const COUNT: usize = $count;
            $($more)*

            #[inline(always)]
            fn enabled<T>(work: impl FnOnce() -> T) -> T {
                // SAFETY: the processor has the features, by the invariant of this module.
                unsafe { Self::call(work) }
            }

            #[inline(always)]
            fn in_memory<T>(value: &T) -> &T {
                if $registers > 16 { value } else { hidden(value) }
            }

            instructions! {
                fn splat(word: u64) -> Self { Self($splat(word.cast_signed())) }
                fn load(words: &Words) -> Self { Self($load(words.as_ptr().cast())) }
                fn store(self, words: &mut Words) { $store(words.as_mut_ptr().cast(), self.0) }
                fn add(self, other: Self) -> Self { Self($add(self.0, other.0)) }
                fn sub(self, other: Self) -> Self { Self($sub(self.0, other.0)) }
                fn mul32(self, other: Self) -> Self { Self($mul(self.0, other.0)) }
                fn and(self, other: Self) -> Self { Self($and(self.0, other.0)) }
                fn xor(self, other: Self) -> Self { Self($xor(self.0, other.0)) }
                fn and_not(self, other: Self) -> Self { Self($and_not(self.0, other.0)) }
                fn shl(self, bits: u32) -> Self { Self($shl(self.0, $splat(bits.into()))) }
                fn shr(self, bits: u32) -> Self { Self($shr(self.0, $splat(bits.into()))) }
                fn select(self, set: Self, clear: Self) -> Self {
                    Self($or(self.and(set).0, self.and_not(clear).0))
                }
                fn rotate_left(self, bits: u32) -> Self {
                    Self($or(self.shl(bits).0, self.shr((64 - bits) % 64).0))
                }
                fn opaque(self) -> Self { self.hide() }
            }
        }
    };
}

vector! { Avx2, 4 lanes, 16 registers, "avx2" }

vector! {
    /// Keccak needs half as many instructions as with AVX2, and keeps its state in registers.
    Avx512Half, 4 lanes, 32 registers, "avx2,avx512f,avx512vl"
}

vector! { Avx512, 8 lanes, "avx2,avx512f,avx512vl", }

vector! {
    Ifma, 8 lanes, "avx2,avx512f,avx512vl,avx512ifma",
    const HAS_IFMA: bool = true;
    instructions! {
        fn add_low52(self, a: Self, b: Self) -> Self { Self(_mm512_madd52lo_epu64(self.0, a.0, b.0)) }
        fn add_high52(self, a: Self, b: Self) -> Self { Self(_mm512_madd52hi_epu64(self.0, a.0, b.0)) }
    }
}

/// One lane in an ordinary register. A vector costs more than one product of 64 bits.
#[derive(Clone, Copy)]
struct Single(u64);

impl Single {
    fn is_supported() -> bool {
        is_x86_feature_detected!("bmi2")
    }

    #[inline(never)]
    #[target_feature(enable = "bmi2")]
    fn call<T>(work: impl FnOnce() -> T) -> T {
        work()
    }
}

/// Defines methods that return a [`Single`] with the given word.
macro_rules! words {
    ($(fn $name:ident($($parameters:tt)*) $word:block)*) => {$(
        #[inline(always)]
        fn $name($($parameters)*) -> Self {
            Self($word)
        }
    )*};
}

impl Lanes for Single {
    const COUNT: usize = 1;

    #[inline(always)]
    fn enabled<T>(work: impl FnOnce() -> T) -> T {
        // SAFETY: the processor has the features, by the invariant of this module.
        unsafe { Self::call(work) }
    }

    #[inline(always)]
    fn store(self, words: &mut Words) {
        words[0] = self.0;
    }

    words! {
        fn splat(word: u64) { word }
        fn load(words: &Words) { words[0] }
        fn add(self, other: Self) { self.0.wrapping_add(other.0) }
        fn sub(self, other: Self) { self.0.wrapping_sub(other.0) }
        fn mul32(self, other: Self) { (self.0 % (1 << 32)) * (other.0 % (1 << 32)) }
        fn and(self, other: Self) { self.0 & other.0 }
        fn xor(self, other: Self) { self.0 ^ other.0 }
        fn and_not(self, other: Self) { !self.0 & other.0 }
        fn shl(self, bits: u32) { self.0 << bits }
        fn shr(self, bits: u32) { self.0 >> bits }
        fn select(self, set: Self, clear: Self) { self.0 & set.0 | !self.0 & clear.0 }
        fn rotate_left(self, bits: u32) { self.0.rotate_left(bits) }
        fn opaque(self) { self.0 }
    }
}
