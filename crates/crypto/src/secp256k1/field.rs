//! Numbers modulo the prime of the field, one in each lane.
//!
//! A number has eight limbs of 29 bits, and a highest one of 24. Sums and differences do not carry, so their limbs
//! grow. A number has the *magnitude* `m` if its limbs are at most about `m` times as large as that. Every product
//! has magnitude 1.
//!
//! A lane has room for a column of products if the magnitudes of the factors multiply to at most 7. The
//! tests in `bounds.rs` prove this for every formula, on intervals instead of numbers.

use alloy_primitives::U256;

use super::modulus::PRIME;
use crate::lanes::{Lanes, MAX_LANES, Words, unroll};

pub(super) const LIMBS: usize = 9;
const LIMB_BITS: u32 = 29;
pub(super) const LIMB_MASK: u64 = (1 << LIMB_BITS) - 1;

const TOP_BITS: u32 = 24;
pub(super) const TOP_MASK: u64 = (1 << TOP_BITS) - 1;

/// Modulo the prime, 2²⁵⁶ is `OVER_LOW` in the first limb, and 2 to the power of `OVER_SHIFT` in the second.
const OVER_LOW: u64 = 977;
const OVER_SHIFT: u32 = 32 - LIMB_BITS;
/// The same for 2²⁶¹, which a tenth limb would count.
const WRAP_LOW: u64 = OVER_LOW << (LIMB_BITS - TOP_BITS);
const WRAP_SHIFT: u32 = OVER_SHIFT + LIMB_BITS - TOP_BITS;

/// The limbs of the prime. Each is nearly as large as possible.
const ZERO: [u64; LIMBS] = {
    let mut limbs = [LIMB_MASK; LIMBS];
    limbs[0] -= OVER_LOW - 1;
    limbs[1] -= 1 << OVER_SHIFT;
    limbs[LIMBS - 1] = TOP_MASK;
    limbs
};

/// A number in each lane, lowest limb first.
#[derive(Clone, Copy, Debug)]
pub(super) struct Field<V>(pub(super) [V; LIMBS]);

/// Defines functions that exist once for each vector type. Inlining them would overflow the processor's cache of
/// decoded instructions.
macro_rules! products {
    ($($(#[$doc:meta])* fn $name:ident($($parameters:tt)*) |$column:ident, $sum:ident| $terms:expr;)*) => {$(
        $(#[$doc])*
        #[inline(always)]
        pub(super) fn $name($($parameters)*) -> Self {
            V::enabled(#[inline(always)] || Self::of_columns(#[inline(always)] |$column, $sum| $terms))
        }
    )*};
}

impl<V: Lanes> Field<V> {
    /// The same number in all lanes.
    #[inline(always)]
    pub(super) fn splat(number: U256) -> Self {
        let (limbs, mut field) = (limbs_of(number), Self([V::splat(0); LIMBS]));
        unroll!(at in [0 1 2 3 4 5 6 7 8] { field.0[at] = V::splat(limbs[at]) });
        field
    }

    /// A number for each of the first lanes.
    #[inline(always)]
    pub(super) fn load(numbers: impl Iterator<Item = U256>) -> Self {
        let mut words = [[0; MAX_LANES]; LIMBS];
        for (lane, number) in numbers.enumerate() {
            for (words, limb) in words.iter_mut().zip(limbs_of(number)) {
                words[lane] = limb;
            }
        }
        let mut field = Self([V::splat(0); LIMBS]);
        unroll!(at in [0 1 2 3 4 5 6 7 8] { field.0[at] = V::load(&words[at]) });
        field
    }

    /// The limbs of all lanes, for [`number_in`].
    #[inline(always)]
    pub(super) fn store(&self) -> [Words; LIMBS] {
        let mut words = [[0; MAX_LANES]; LIMBS];
        unroll!(at in [0 1 2 3 4 5 6 7 8] { self.0[at].store(&mut words[at]) });
        words
    }

    /// The sum. The magnitudes add up.
    #[inline(always)]
    pub(super) fn add(&self, other: &Self) -> Self {
        let mut sum = *self;
        unroll!(at in [0 1 2 3 4 5 6 7 8] { sum.0[at] = self.0[at].add(other.0[at]) });
        sum
    }

    /// The negative of a number of at most this `magnitude`. Its magnitude is higher by one.
    #[inline(always)]
    pub(super) fn negate(&self, magnitude: u64) -> Self {
        let mut negative = *self;
        unroll!(at in [0 1 2 3 4 5 6 7 8] {
            negative.0[at] = V::splat(ZERO[at] * (magnitude + 1)).sub(self.0[at]);
        });
        negative
    }

    /// Subtracts a number of magnitude 1. The magnitude grows by two.
    #[inline(always)]
    pub(super) fn sub(&self, other: &Self) -> Self {
        self.add(&other.negate(1))
    }

    /// Negates a number of magnitude 1 in the lanes where `mask` is set. The result has magnitude 2.
    #[inline(always)]
    pub(super) fn negate_if(&self, mask: V) -> Self {
        let mut result = self.negate(1);
        unroll!(at in [0 1 2 3 4 5 6 7 8] { result.0[at] = mask.select(result.0[at], self.0[at]) });
        result
    }

    /// The same number with magnitude 1.
    #[inline(always)]
    pub(super) fn normalized(&self) -> Self {
        let mut limbs = self.0;
        unroll!(at in [0 1 2 3 4 5 6 7] {
            limbs[at + 1] = limbs[at + 1].add(limbs[at].shr(LIMB_BITS));
            limbs[at] = limbs[at].and(V::splat(LIMB_MASK));
        });
        Self::wrapped(limbs)
    }

    /// Copies `other` limb by limb. An assignment would call `memcpy`.
    #[inline(always)]
    pub(super) fn set(&mut self, other: &Self) {
        unroll!(at in [0 1 2 3 4 5 6 7 8] { self.0[at] = other.0[at].opaque() });
    }

    /// `a b + c d`.
    #[inline(always)]
    pub(super) fn mul_add_mul(a: &Self, b: &Self, c: &Self, d: &Self) -> Self {
        Self::of_columns(
            #[inline(always)]
            |column, sum| product(a, b, column, product(V::in_memory(c), d, column, sum)),
        )
    }

    /// `a b + c multiple`, with `multiple` as in [`square_times`](Self::square_times).
    #[inline(always)]
    pub(super) fn mul_add_square(a: &Self, b: &Self, c: &Self, multiple: &Self) -> Self {
        Self::of_columns(
            #[inline(always)]
            |column, sum| {
                product(V::in_memory(a), b, column, square(V::in_memory(c), multiple, column, sum))
            },
        )
    }

    products! {
        /// `a b`.
        fn mul(a: &Self, b: &Self) |column, sum| product(a, b, column, sum);
        /// `a b + c`, for `c` of any small magnitude.
        fn mul_add(a: &Self, b: &Self, c: &Self) |column, sum| product(a, b, column, addend(c, column, sum));
        /// `a²`.
        fn square(a: &Self) |column, sum| square(a, a, column, sum);
        /// `a² + c`, for `c` of any small magnitude.
        fn square_add(a: &Self, c: &Self) |column, sum| square(a, a, column, addend(c, column, sum));
        /// `a multiple`, where `multiple` is `a` added to itself, at most three times in all.
        fn square_times(a: &Self, multiple: &Self) |column, sum| square(a, multiple, column, sum);
    }

    /// A square root of a number of magnitude 1, if it has one: its power with the exponent (prime + 1) / 4.
    #[inline(always)]
    pub(super) fn square_root(&self) -> Self {
        // In binary, the exponent is 223 ones, a zero, 22 ones, 0000, 11 and 00. `onesN` is the power whose
        // exponent is N ones.
        let ones2 = self.shifted_times(1, self);
        let ones3 = ones2.shifted_times(1, self);
        let ones11 =
            ones3.shifted_times(3, &ones3).shifted_times(3, &ones3).shifted_times(2, &ones2);
        let ones22 = ones11.shifted_times(11, &ones11);
        let ones44 = ones22.shifted_times(22, &ones22);
        let ones88 = ones44.shifted_times(44, &ones44);
        let ones220 = ones88.shifted_times(88, &ones88).shifted_times(44, &ones44);
        let power =
            ones220.shifted_times(3, &ones3).shifted_times(23, &ones22).shifted_times(6, &ones2);
        Self::square(&Self::square(&power))
    }

    /// Squares the number `squarings` times, and multiplies it by `factor`.
    #[inline(always)]
    fn shifted_times(&self, squarings: usize, factor: &Self) -> Self {
        V::enabled(
            #[inline(always)]
            || {
                let mut power = *self;
                for _ in 0..squarings {
                    power = Self::of_columns(
                        #[inline(always)]
                        |column, sum| square(&power, &power, column, sum),
                    );
                }
                Self::mul(&power, factor)
            },
        )
    }

    /// The number with 17 columns, of which `add_column` adds one to a sum.
    ///
    /// Each column from 9 on becomes a limb, which wraps around into two low columns. Columns 16 and 8 come first.
    /// Then little remains for the highest limb at the end, and no second round of carries delays the next product.
    #[inline(always)]
    fn of_columns(add_column: impl Fn(usize, V) -> V) -> Self {
        let (zero, mask, wrap) = (V::splat(0), V::splat(LIMB_MASK), V::splat(WRAP_LOW));
        let last = add_column(16, zero);
        // This is column 17. Its second part wraps around twice.
        let beyond = last.shr(LIMB_BITS);
        let middle = add_column(8, zero).add(beyond.mul32(wrap));
        let mut limbs = [middle.and(mask); LIMBS];
        let mut high_carry = middle.shr(LIMB_BITS);
        let mut low_carry = beyond.mul32(V::splat(WRAP_LOW << WRAP_SHIFT));
        unroll!(at in [0 1 2 3 4 5 6] {
            // A carry comes last, so that the products of a column need not wait for it.
            let high = add_column(LIMBS + at, zero).add(high_carry);
            let low = add_column(at, zero).add(high.and(mask).mul32(wrap)).opaque().add(low_carry);
            limbs[at] = low.and(mask);
            high_carry = high.shr(LIMB_BITS);
            low_carry = low.shr(LIMB_BITS).add(high.and(mask).shl(WRAP_SHIFT));
            if at == 0 {
                low_carry = low_carry.add(beyond.shl(2 * WRAP_SHIFT));
            }
        });
        let high = high_carry.add(last.and(mask));
        let low = add_column(7, zero).add(high.mul32(wrap)).opaque().add(low_carry);
        limbs[7] = low.and(mask);
        limbs[8] = limbs[8].add(high.shl(WRAP_SHIFT)).add(low.shr(LIMB_BITS));
        Self::wrapped(limbs)
    }

    /// Moves what exceeds the highest limb into the two lowest ones.
    #[inline(always)]
    fn wrapped(mut limbs: [V; LIMBS]) -> Self {
        // Without `opaque`, the optimiser turns the product into one of 64 bits, which takes three.
        let over = limbs[8].shr(TOP_BITS).opaque();
        limbs[0] = limbs[0].add(over.mul32(V::splat(OVER_LOW)));
        limbs[1] = limbs[1].add(over.shl(OVER_SHIFT));
        limbs[8] = limbs[8].and(V::splat(TOP_MASK));
        Self(limbs)
    }
}

/// Adds a column of `a b` to `sum`.
#[inline(always)]
fn product<V: Lanes>(a: &Field<V>, b: &Field<V>, column: usize, mut sum: V) -> V {
    let b = V::in_memory(b);
    unroll!(at in [0 1 2 3 4 5 6 7 8] {
        let other = column.wrapping_sub(at);
        if other < LIMBS {
            sum = sum.add(a.0[at].mul32(b.0[other])).opaque();
        }
    });
    sum
}

/// Adds a column of `a multiple` to `sum`. Mirrored products are equal, so the function computes one of each pair.
#[inline(always)]
fn square<V: Lanes>(a: &Field<V>, multiple: &Field<V>, column: usize, mut sum: V) -> V {
    unroll!(at in [0 1 2 3 4 5 6 7 8] {
        let other = column.wrapping_sub(at);
        if other <= at {
            let factor = multiple.0[other];
            let factor = if other == at { factor } else { factor.add(factor) };
            sum = sum.add(a.0[at].mul32(factor)).opaque();
        }
    });
    sum
}

/// Adds a column of `number` to `sum`.
#[inline(always)]
fn addend<V: Lanes>(number: &Field<V>, column: usize, sum: V) -> V {
    if column < LIMBS { sum.add(number.0[column]) } else { sum }
}

#[inline(always)]
pub(super) fn limbs_of(number: U256) -> [u64; LIMBS] {
    let mut limbs = [0; LIMBS];
    unroll!(at in [0 1 2 3 4 5 6 7 8] {
        limbs[at] = (number >> (at * LIMB_BITS as usize)).as_limbs()[0] & LIMB_MASK;
    });
    limbs
}

/// The number of magnitude 1 in a lane, below the prime.
pub(super) fn number_in(words: &[Words; LIMBS], lane: usize) -> U256 {
    let (mut number, mut overflows) = (U256::ZERO, false);
    for (at, words) in words.iter().enumerate() {
        let carry;
        (number, carry) =
            number.overflowing_add(U256::from(words[lane]) << (at * LIMB_BITS as usize));
        overflows |= carry;
    }
    // The two lowest limbs may exceed 29 bits, so the sum may just exceed 256.
    if overflows { number.wrapping_sub(PRIME.value) } else { PRIME.reduce(number) }
}
