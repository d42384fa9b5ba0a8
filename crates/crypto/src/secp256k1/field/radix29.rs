//! Products of nine limbs of 29 bits, for instructions that multiply 32 bits. `N` is [`LIMBS`].
//!
//! A lane has room for a column of products if the magnitudes of the factors multiply to at most 7.

use crate::lanes::{Lanes, unroll};

pub(super) const LIMBS: usize = 9;
pub(super) const LIMB_BITS: u32 = 29;
const LIMB_MASK: u64 = (1 << LIMB_BITS) - 1;

const TOP_BITS: u32 = 24;
const TOP_MASK: u64 = (1 << TOP_BITS) - 1;

/// Modulo the prime, 2²⁵⁶ is `OVER_LOW` in the first limb, and 2 to the power of `OVER_SHIFT` in the second.
const OVER_LOW: u64 = 977;
const OVER_SHIFT: u32 = 32 - LIMB_BITS;
/// The same for 2²⁶¹, which a tenth limb would count.
const WRAP_LOW: u64 = OVER_LOW << (LIMB_BITS - TOP_BITS);
const WRAP_SHIFT: u32 = OVER_SHIFT + LIMB_BITS - TOP_BITS;

/// The number with 17 columns, of which `add_column` adds one to a sum.
///
/// Each column from 9 on becomes a limb, which wraps around into two low columns. Columns 16 and 8 come first.
/// Then little remains for the highest limb at the end, and no second round of carries delays the next product.
#[inline(always)]
pub(super) fn of_columns<V: Lanes, const N: usize>(add_column: impl Fn(usize, V) -> V) -> [V; N] {
    let (zero, mask, wrap) = (V::splat(0), V::splat(LIMB_MASK), V::splat(WRAP_LOW));
    let last = add_column(16, zero);
    // This is column 17. Its second part wraps around twice.
    let beyond = last.shr(LIMB_BITS);
    let middle = add_column(8, zero).add(beyond.mul32(wrap));
    let mut limbs = [middle.and(mask); N];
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
    wrapped(limbs)
}

/// Moves what exceeds the highest limb into the two lowest ones.
#[inline(always)]
fn wrapped<V: Lanes, const N: usize>(mut limbs: [V; N]) -> [V; N] {
    // Without `opaque`, the optimiser turns the product into one of 64 bits, which takes three.
    let over = limbs[8].shr(TOP_BITS).opaque();
    limbs[0] = limbs[0].add(over.mul32(V::splat(OVER_LOW)));
    limbs[1] = limbs[1].add(over.shl(OVER_SHIFT));
    limbs[8] = limbs[8].and(V::splat(TOP_MASK));
    limbs
}

/// Adds a column of `a b` to `sum`.
#[inline(always)]
pub(super) fn product<V: Lanes, const N: usize>(
    a: &[V; N],
    b: &[V; N],
    column: usize,
    mut sum: V,
) -> V {
    let b = V::in_memory(b);
    unroll!(at in [0 1 2 3 4 5 6 7 8] {
        let other = column.wrapping_sub(at);
        if other < LIMBS {
            sum = sum.add(a[at].mul32(b[other])).opaque();
        }
    });
    sum
}

/// Adds a column of `a multiple` to `sum`. Mirrored products are equal, so the function computes one of each pair.
#[inline(always)]
pub(super) fn square<V: Lanes, const N: usize>(
    a: &[V; N],
    multiple: &[V; N],
    column: usize,
    mut sum: V,
) -> V {
    let a = V::in_memory(a);
    unroll!(at in [0 1 2 3 4 5 6 7 8] {
        let other = column.wrapping_sub(at);
        if other <= at {
            let factor = multiple[other];
            let factor = if other == at { factor } else { factor.add(factor) };
            sum = sum.add(a[at].mul32(factor)).opaque();
        }
    });
    sum
}

/// Adds a column of `number` to `sum`.
#[inline(always)]
pub(super) fn addend<V: Lanes, const N: usize>(number: &[V; N], column: usize, sum: V) -> V {
    if column < LIMBS { sum.add(number[column]) } else { sum }
}

/// The same number with magnitude 1.
#[inline(always)]
pub(super) fn normalized<V: Lanes, const N: usize>(mut limbs: [V; N]) -> [V; N] {
    unroll!(at in [0 1 2 3 4 5 6 7] {
        limbs[at + 1] = limbs[at + 1].add(limbs[at].shr(LIMB_BITS));
        limbs[at] = limbs[at].and(V::splat(LIMB_MASK));
    });
    wrapped(limbs)
}
