//! Numbers with four full limbs, for one lane in ordinary registers.
//!
//! Each operation wraps its carries around at once. So every number is below 2²⁵⁶, and magnitudes do not matter.

use crate::lanes::{Lanes, MAX_LANES};

pub(super) const LIMBS: usize = 4;
/// 2²⁵⁶ modulo the prime.
const OVER: u64 = (1 << 32) + 977;

#[derive(Clone, Copy)]
pub(super) struct Number([u64; LIMBS]);

impl Number {
    pub(super) const ZERO: Self = Self([0; LIMBS]);

    /// The number in the first lane.
    #[inline(always)]
    pub(super) fn of<V: Lanes, const N: usize>(limbs: &[V; N]) -> Self {
        let mut number = Self::ZERO;
        for (word, limb) in number.0.iter_mut().zip(limbs) {
            let mut lanes = [0; MAX_LANES];
            limb.store(&mut lanes);
            *word = lanes[0];
        }
        number
    }

    #[inline(always)]
    pub(super) fn limbs<V: Lanes, const N: usize>(self) -> [V; N] {
        let mut limbs = [V::splat(0); N];
        for (limb, word) in limbs.iter_mut().zip(self.0) {
            *limb = V::splat(word);
        }
        limbs
    }

    #[inline(always)]
    pub(super) fn add(mut self, other: Self) -> Self {
        let carry = add_to(&mut self.0, &other.0);
        let overflows;
        (self.0[0], overflows) = self.0[0].overflowing_add(OVER * u64::from(carry));
        if overflows { self.rippled([0, 1, 0, 0]) } else { self }
    }

    #[inline(always)]
    pub(super) fn sub(mut self, other: Self) -> Self {
        let borrow = take_from(&mut self.0, &other.0);
        let underflows;
        (self.0[0], underflows) = self.0[0].overflowing_sub(OVER * u64::from(borrow));
        if underflows { self.borrowed() } else { self }
    }

    /// The sum of `count` copies, which is a small constant.
    #[inline(always)]
    pub(super) fn times(self, count: usize) -> Self {
        let mut sum = self;
        for _ in 1..count {
            sum = sum.add(self);
        }
        sum
    }

    #[inline(always)]
    pub(super) fn mul(self, other: Self) -> Self {
        let mut product = [0; 2 * LIMBS];
        for at in 0..LIMBS {
            // The product so far has `at + LIMBS` limbs, so no carry leaves the next one.
            add_to(&mut product[at..], &row(self.0[at], other.0));
        }
        reduced(product)
    }

    /// Mirrored products are equal, so the function computes one of each pair.
    #[inline(always)]
    pub(super) fn square(self) -> Self {
        let limbs = self.0;
        let mut mixed = [0; 2 * LIMBS];
        for low in 0..LIMBS - 1 {
            let mut carry = 0;
            for high in low + 1..LIMBS {
                (mixed[low + high], carry) =
                    limbs[low].carrying_mul_add(limbs[high], mixed[low + high], carry);
            }
            mixed[low + LIMBS] = carry;
        }
        let mut squares = [0; 2 * LIMBS];
        for at in 0..LIMBS {
            (squares[2 * at], squares[2 * at + 1]) = limbs[at].carrying_mul(limbs[at], 0);
        }
        let mut product = mixed;
        add_to(&mut product, &mixed);
        add_to(&mut product, &squares);
        reduced(product)
    }

    /// Adds a `carry` that hardly any number has.
    #[cold]
    #[inline(never)]
    fn rippled(mut self, carry: [u64; LIMBS]) -> Self {
        if add_to(&mut self.0, &carry) { self.rippled([OVER, 0, 0, 0]) } else { self }
    }

    /// Takes the borrow of the lowest limb from the others.
    #[cold]
    #[inline(never)]
    fn borrowed(mut self) -> Self {
        if take_from(&mut self.0, &[0, 1, 0, 0]) {
            // The number has wrapped around to nearly 2²⁵⁶, so this cannot borrow again.
            take_from(&mut self.0, &[OVER, 0, 0, 0]);
        }
        self
    }
}

/// The high half of a product wraps around twice.
#[inline(always)]
fn reduced([a, b, c, d, high @ ..]: [u64; 2 * LIMBS]) -> Number {
    let mut sum = [a, b, c, d, 0];
    add_to(&mut sum, &row(OVER, high));
    let [mut low @ .., top] = sum;
    let (first, second) = top.carrying_mul(OVER, 0);
    let overflows = add_to(&mut low, &[first, second, 0, 0]);
    if overflows { Number(low).rippled([OVER, 0, 0, 0]) } else { Number(low) }
}

/// All products come before the sums, which then form one chain of carries.
#[inline(always)]
fn row(factor: u64, limbs: [u64; LIMBS]) -> [u64; LIMBS + 1] {
    let mut lows = [0; LIMBS + 1];
    let mut highs = [0; LIMBS];
    for at in 0..LIMBS {
        (lows[at], highs[at]) = factor.carrying_mul(limbs[at], 0);
    }
    add_to(&mut lows[1..], &highs);
    lows
}

/// Adds `other` to the first limbs of `sum`, and returns their carry.
#[inline(always)]
fn add_to<const N: usize>(sum: &mut [u64], other: &[u64; N]) -> bool {
    let mut carry = false;
    for at in 0..N {
        (sum[at], carry) = sum[at].carrying_add(other[at], carry);
    }
    carry
}

#[inline(always)]
fn take_from(rest: &mut [u64; LIMBS], other: &[u64; LIMBS]) -> bool {
    let mut borrow = false;
    for at in 0..LIMBS {
        (rest[at], borrow) = rest[at].borrowing_sub(other[at], borrow);
    }
    borrow
}

#[cfg(test)]
mod tests {
    use alloy_primitives::U256;

    use super::*;
    use crate::secp256k1::modulus::PRIME;

    /// Random numbers never reach the carries that ripple.
    #[test]
    fn all_operations_on_extreme_limbs_are_right() {
        let prime = PRIME.value;
        let words = [0, 1, OVER, OVER.wrapping_neg(), u64::MAX];
        let numbers = (0..625)
            .map(|pick: usize| Number([1, 5, 25, 125].map(|digit| words[pick / digit % 5])));
        let value = |number: Number| U256::from_limbs(number.0) % prime;
        for a in numbers.clone() {
            assert_eq!(value(a.square()), value(a).mul_mod(value(a), prime));
            for b in numbers.clone() {
                assert_eq!(value(a.add(b)), value(a).add_mod(value(b), prime));
                assert_eq!(value(a.sub(b)), value(a).add_mod(prime - value(b), prime));
                assert_eq!(value(a.mul(b)), value(a).mul_mod(value(b), prime));
            }
        }
    }
}
