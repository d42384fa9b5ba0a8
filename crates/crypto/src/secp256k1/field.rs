//! Numbers modulo the prime of the field, one in each lane.
//!
//! A number has `N` limbs of equal size, except that the highest one ends at bit 256. Sums and differences do not
//! carry, so their limbs grow. A number has the *magnitude* `m` if its limbs are at most about `m` times as large as
//! that. Every product has magnitude 1.
//!
//! The tests in `bounds.rs` prove that no formula overflows, on intervals instead of numbers.

mod radix29;
mod radix52;
mod radix64;

use alloy_primitives::U256;

use super::modulus::PRIME;
use crate::lanes::{Lanes, MAX_LANES, Words, unroll};
use radix29::{addend, of_columns, product, square};
use radix52::Columns;
use radix64::Number;

/// The number of limbs without IFMA, and with it.
pub(super) const NARROW: usize = radix29::LIMBS;
pub(super) const WIDE: usize = radix52::LIMBS;
/// The number of limbs if there is only one lane.
pub(super) const FULL: usize = radix64::LIMBS;

/// A number in each lane, lowest limb first.
#[derive(Clone, Copy, Debug)]
pub(super) struct Field<V, const N: usize>(pub(super) [V; N]);

/// Repeats a block for each index below `N`.
macro_rules! each_limb {
    ($at:ident $body:block) => {
        unroll!($at in [0 1 2 3 4 5 6 7 8] { if $at < N $body })
    };
}

/// Defines a product for narrow, wide and full limbs. With `V::enabled`, the narrow one is a function of its own:
/// inlining all would overflow the processor's cache of decoded instructions.
macro_rules! products {
    ($(
        $(#[$doc:meta])*
        fn $name:ident($($parameters:tt)*) in $call:path { |$column:ident, $sum:ident| $narrow:expr, $wide:expr, $full:expr }
    )*) => {$(
        $(#[$doc])*
        #[inline(always)]
        pub(super) fn $name($($parameters)*) -> Self {
            if const { N == NARROW } {
                $call(#[inline(always)] || Self(of_columns(#[inline(always)] |$column, $sum| $narrow)))
            } else if const { N == FULL } {
                Self($full.limbs())
            } else if V::HAS_IFMA {
                Self($wide.reduced())
            } else {
                // Inlined, the model of IFMA would compile slowly.
                V::enabled(#[inline(always)] || Self($wide.reduced()))
            }
        }
    )*};
}

#[inline(always)]
fn inlined<T>(work: impl FnOnce() -> T) -> T {
    work()
}

impl<V: Lanes, const N: usize> Field<V, N> {
    /// Each of these limbs is nearly as large as possible.
    const PRIME: [u64; N] = limbs_of(PRIME.value);

    /// The same number in all lanes.
    #[inline(always)]
    pub(super) fn splat(number: U256) -> Self {
        let (limbs, mut field) = (limbs_of::<N>(number), Self([V::splat(0); N]));
        each_limb!(at { field.0[at] = V::splat(limbs[at]) });
        field
    }

    /// A number for each of the first lanes.
    #[inline(always)]
    pub(super) fn load(numbers: impl Iterator<Item = U256>) -> Self {
        let mut words = [[0; MAX_LANES]; N];
        for (lane, number) in numbers.enumerate() {
            for (words, limb) in words.iter_mut().zip(limbs_of::<N>(number)) {
                words[lane] = limb;
            }
        }
        let mut field = Self([V::splat(0); N]);
        each_limb!(at { field.0[at] = V::load(&words[at]) });
        field
    }

    /// The limbs of all lanes, for [`number_in`].
    #[inline(always)]
    pub(super) fn store(&self) -> [Words; N] {
        let mut words = [[0; MAX_LANES]; N];
        each_limb!(at { self.0[at].store(&mut words[at]) });
        words
    }

    #[inline(always)]
    fn number(&self) -> Number {
        Number::of(&self.0)
    }

    /// The sum. The magnitudes add up.
    #[inline(always)]
    pub(super) fn add(&self, other: &Self) -> Self {
        if const { N == FULL } {
            return Self(self.number().add(other.number()).limbs());
        }
        let mut sum = *self;
        each_limb!(at { sum.0[at] = self.0[at].add(other.0[at]) });
        sum
    }

    /// The negative of a number of at most this `magnitude`. Its magnitude is higher by one.
    #[inline(always)]
    pub(super) fn negate(&self, magnitude: u64) -> Self {
        if const { N == FULL } {
            return Self(Number::ZERO.sub(self.number()).limbs());
        }
        let mut negative = *self;
        each_limb!(at {
            negative.0[at] = V::splat(Self::PRIME[at] * (magnitude + 1)).sub(self.0[at]);
        });
        negative
    }

    /// Subtracts a number of magnitude 1. The magnitude grows by two.
    #[inline(always)]
    pub(super) fn sub(&self, other: &Self) -> Self {
        if const { N == FULL } {
            return Self(self.number().sub(other.number()).limbs());
        }
        self.add(&other.negate(1))
    }

    /// Negates a number of magnitude 1 in the lanes where `mask` is set. The result has magnitude 2.
    #[inline(always)]
    pub(super) fn negate_if(&self, mask: V) -> Self {
        let mut result = self.negate(1);
        each_limb!(at { result.0[at] = mask.select(result.0[at], self.0[at]) });
        result
    }

    /// Copies `other` limb by limb. An assignment would call `memcpy`.
    #[inline(always)]
    pub(super) fn set(&mut self, other: &Self) {
        each_limb!(at { self.0[at] = other.0[at].opaque() });
    }

    /// The same number with magnitude 1.
    #[inline(always)]
    pub(super) fn normalized(&self) -> Self {
        Self(if const { N == FULL } {
            self.0
        } else if const { N == WIDE } {
            radix52::normalized(self.0)
        } else {
            radix29::normalized(self.0)
        })
    }

    /// Prepares a sum or a difference for a product.
    #[inline(always)]
    pub(super) fn factor(self) -> Self {
        if const { N == WIDE } { self.normalized() } else { self }
    }

    products! {
        /// `a b`.
        fn mul(a: &Self, b: &Self) in V::enabled {
            |column, sum| product(&a.0, &b.0, column, sum),
            Columns::zero().plus_product(&a.0, &b.0),
            a.number().mul(b.number())
        }
        /// `a b + c`, for `c` of any small magnitude.
        fn mul_add(a: &Self, b: &Self, c: &Self) in V::enabled {
            |column, sum| product(&a.0, &b.0, column, addend(&c.0, column, sum)),
            Columns::zero().plus(&c.0).plus_product(&a.0, &b.0),
            a.number().mul(b.number()).add(c.number())
        }
        /// `a²`.
        fn square(a: &Self) in V::enabled {
            |column, sum| square(&a.0, &a.0, column, sum),
            Columns::square(&a.0, 1),
            a.number().square()
        }
        /// `a² + c`, for `c` of any small magnitude.
        fn square_add(a: &Self, c: &Self) in V::enabled {
            |column, sum| square(&a.0, &a.0, column, addend(&c.0, column, sum)),
            Columns::square(&a.0, 1).plus(&c.0),
            a.number().square().add(c.number())
        }
        /// `a multiple`, where `multiple` is the sum of `times` copies of `a`, at most three.
        fn square_times(a: &Self, multiple: &Self, times: usize) in V::enabled {
            |column, sum| square(&a.0, &multiple.0, column, sum),
            Columns::square(&a.0, times),
            a.number().square().times(times)
        }
        /// `a b + c d`.
        fn mul_add_mul(a: &Self, b: &Self, c: &Self, d: &Self) in inlined {
            |column, sum| product(&a.0, &b.0, column, product(V::in_memory(&c.0), &d.0, column, sum)),
            Columns::zero().plus_product(&c.0, &d.0).plus_product(&a.0, &b.0),
            a.number().mul(b.number()).add(c.number().mul(d.number()))
        }
        /// `a b + c twice`, where `twice` is `c + c`.
        fn mul_add_square(a: &Self, b: &Self, c: &Self, twice: &Self) in inlined {
            |column, sum| product(V::in_memory(&a.0), &b.0, column, square(V::in_memory(&c.0), &twice.0, column, sum)),
            Columns::square(&c.0, 2).plus_product(&a.0, &b.0),
            a.number().mul(b.number()).add(c.number().square().times(2))
        }
        /// As [`square`](Self::square), for a loop.
        fn square_in_place(a: &Self) in inlined {
            |column, sum| square(&a.0, &a.0, column, sum),
            Columns::square(&a.0, 1),
            a.number().square()
        }
    }

    /// A square root of each number of magnitude 1 that has one: its power with the exponent (prime + 1) / 4.
    #[inline(always)]
    pub(super) fn square_roots(numbers: &[Self]) -> Vec<Self> {
        // In binary, the exponent is 223 ones, a zero, 22 ones, 0000, 11 and 00. `onesN` is the power whose
        // exponent is N ones.
        let ones2 = Self::powers(numbers, &[(1, numbers)]);
        let ones3 = Self::powers(&ones2, &[(1, numbers)]);
        let ones11 = Self::powers(&ones3, &[(3, &ones3), (3, &ones3), (2, &ones2)]);
        let ones22 = Self::powers(&ones11, &[(11, &ones11)]);
        let ones44 = Self::powers(&ones22, &[(22, &ones22)]);
        let ones88 = Self::powers(&ones44, &[(44, &ones44)]);
        let ones223 = Self::powers(&ones88, &[(88, &ones88), (44, &ones44), (3, &ones3)]);
        Self::powers(&ones223, &[(23, &ones22), (6, &ones2), (2, &[])])
    }

    /// Each step squares the numbers several times, and multiplies them by their factors. The numbers take turns,
    /// because a single chain of squares leaves the multiplier idle.
    #[inline(always)]
    fn powers(numbers: &[Self], steps: &[(usize, &[Self])]) -> Vec<Self> {
        V::enabled(
            #[inline(always)]
            || {
                let mut powers = numbers.to_vec();
                for (squarings, factors) in steps {
                    for _ in 0..*squarings {
                        for power in &mut powers {
                            power.set(&Self::square_in_place(power));
                        }
                    }
                    for (power, factor) in powers.iter_mut().zip(*factors) {
                        power.set(&Self::mul(power, factor));
                    }
                }
                powers
            },
        )
    }
}

pub(super) const fn limb_bits(limbs: usize) -> usize {
    (match limbs {
        FULL => u64::BITS,
        WIDE => radix52::LIMB_BITS,
        _ => radix29::LIMB_BITS,
    }) as usize
}

#[inline(always)]
pub(super) const fn limbs_of<const N: usize>(number: U256) -> [u64; N] {
    let (mut limbs, bits) = ([0; N], limb_bits(N));
    each_limb!(at { limbs[at] = number.wrapping_shr(at * bits).as_limbs()[0] & (u64::MAX >> (64 - bits)) });
    limbs
}

/// The number of magnitude 1 in a lane, below the prime.
pub(super) fn number_in<const N: usize>(words: &[Words; N], lane: usize) -> U256 {
    let (mut number, mut overflows) = (U256::ZERO, false);
    each_limb!(at {
        let carry;
        let (limb, is_cut) = U256::from(words[at][lane]).overflowing_shl(at * limb_bits(N));
        (number, carry) = number.overflowing_add(limb);
        overflows |= is_cut | carry;
    });
    // A limb may exceed its bits a little, so the sum may just exceed 256.
    if overflows { number.wrapping_sub(PRIME.value) } else { PRIME.reduce(number) }
}
