//! Products of five limbs of 52 bits, for IFMA. `N` is [`LIMBS`].
//!
//! The instructions read only 52 bits of a limb, so each factor must have magnitude 1.

use crate::lanes::{Lanes, unroll};

pub(super) const LIMBS: usize = 5;
pub(super) const LIMB_BITS: u32 = 52;
const LIMB_MASK: u64 = (1 << LIMB_BITS) - 1;
const TOP_BITS: u32 = 48;
/// 2²⁵⁶ modulo the prime.
const OVER: u64 = (1 << 32) + 977;

/// A sum of products without carries.
#[derive(Clone, Copy)]
pub(super) struct Columns<V>([V; 2 * LIMBS]);

impl<V: Lanes> Columns<V> {
    #[inline(always)]
    pub(super) fn zero() -> Self {
        Self([V::splat(0); 2 * LIMBS])
    }

    /// `times a²`. Mirrored products are equal, so the function computes one of each pair.
    #[inline(always)]
    pub(super) fn square<const N: usize>(a: &[V; N], times: usize) -> Self {
        let mut sum = Self::zero();
        unroll!(at in [4 3 2 1] {
            unroll!(other in [3 2 1 0] {
                if other < at {
                    sum.add_product(at + other, a[at], a[other]);
                }
            });
        });
        sum = sum.plus(&sum.0);
        unroll!(at in [4 3 2 1 0] { sum.add_product(2 * at, a[at], a[at]) });
        let once = sum.0;
        for _ in 1..times {
            sum = sum.plus(&once);
        }
        sum
    }

    #[inline(always)]
    pub(super) fn plus<const N: usize>(mut self, limbs: &[V; N]) -> Self {
        for (column, limb) in self.0.iter_mut().zip(limbs) {
            *column = column.add(*limb);
        }
        self
    }

    /// The high columns come first, because their carries take longest.
    #[inline(always)]
    pub(super) fn plus_product<const N: usize>(mut self, a: &[V; N], b: &[V; N]) -> Self {
        unroll!(at in [4 3 2 1 0] {
            unroll!(other in [4 3 2 1 0] { self.add_product(at + other, a[at], b[other]) });
        });
        self
    }

    #[inline(always)]
    fn add_product(&mut self, column: usize, a: V, b: V) {
        self.0[column] = self.0[column].add_low52(a, b);
        self.0[column + 1] = self.0[column + 1].add_high52(a, b);
    }

    /// The same number with magnitude 1. Each high column becomes a limb, and wraps around into two low ones.
    #[inline(always)]
    pub(super) fn reduced<const N: usize>(mut self) -> [V; N] {
        let spare = LIMB_BITS - TOP_BITS;
        let wrap = V::splat(OVER << spare);
        unroll!(at in [5 6 7 8] {
            self.0[at + 1] = self.0[at + 1].add(self.0[at].shr(LIMB_BITS));
            self.add_product(at - LIMBS, self.0[at].and(V::splat(LIMB_MASK)), wrap);
        });
        self.0[5] = V::splat(0);
        self.add_product(4, self.0[9], wrap);
        self.add_product(0, self.0[4].shr(TOP_BITS).add(self.0[5].shl(spare)), V::splat(OVER));
        let mut limbs = [wrap; N];
        unroll!(at in [0 1 2 3 4] { limbs[at] = self.0[at] });
        carried(limbs)
    }
}

/// The same number with magnitude 1.
#[inline(always)]
pub(super) fn normalized<V: Lanes, const N: usize>(mut limbs: [V; N]) -> [V; N] {
    let over = limbs[4].shr(TOP_BITS);
    limbs[0] = limbs[0].add(over.mul32(V::splat(OVER - (1 << 32)))).add(over.shl(32));
    carried(limbs)
}

/// Drops what exceeds the highest limb, which the caller has wrapped around. Then carries into that limb.
#[inline(always)]
fn carried<V: Lanes, const N: usize>(mut limbs: [V; N]) -> [V; N] {
    limbs[4] = limbs[4].and(V::splat((1 << TOP_BITS) - 1));
    unroll!(at in [0 1 2 3] {
        limbs[at + 1] = limbs[at + 1].add(limbs[at].shr(LIMB_BITS));
        limbs[at] = limbs[at].and(V::splat(LIMB_MASK));
    });
    limbs
}
