//! Proves that no limb overflows: the formulas run on intervals that contain every possible limb.
//!
//! Each formula gets the widest input that it allows, and must return magnitude 1. So the bounds hold for any
//! sequence of formulas.

use alloy_primitives::U256;

use super::{
    field::{Field, NARROW, WIDE, limbs_of},
    point::{Affine, Jacobian},
    sum::roots_at,
};
use crate::lanes::{Lanes, Words};

/// All numbers from the first to the second. An operation panics if it would lose a bit for one of them.
#[derive(Clone, Copy, Debug)]
struct Interval(u64, u64);

impl Lanes for Interval {
    const COUNT: usize = 1;

    fn enabled<T>(work: impl FnOnce() -> T) -> T {
        work()
    }

    fn splat(word: u64) -> Self {
        Self(word, word)
    }

    fn add(self, other: Self) -> Self {
        Self(self.0 + other.0, self.1.checked_add(other.1).expect("a sum overflows"))
    }

    fn sub(self, other: Self) -> Self {
        Self(self.0.checked_sub(other.1).expect("a difference is negative"), self.1 - other.0)
    }

    fn mul32(self, other: Self) -> Self {
        assert!(self.1.max(other.1) <= u32::MAX.into(), "a factor has more than 32 bits");
        Self(self.0 * other.0, self.1 * other.1)
    }

    fn add_low52(self, a: Self, b: Self) -> Self {
        self.add(Self(0, largest_product(a, b).min(MASK52.into()).try_into().unwrap()))
    }

    fn add_high52(self, a: Self, b: Self) -> Self {
        self.add(Self(0, (largest_product(a, b) >> 52).try_into().unwrap()))
    }

    fn and(self, other: Self) -> Self {
        Self(0, self.1.min(other.1))
    }

    fn shl(self, bits: u32) -> Self {
        assert!(self.1.leading_zeros() >= bits, "a shift overflows");
        Self(self.0 << bits, self.1 << bits)
    }

    fn shr(self, bits: u32) -> Self {
        Self(self.0 >> bits, self.1 >> bits)
    }

    fn select(self, set: Self, clear: Self) -> Self {
        Self(set.0.min(clear.0), set.1.max(clear.1))
    }

    fn opaque(self) -> Self {
        self
    }

    fn load(_: &Words) -> Self {
        unreachable!("no formula loads")
    }

    fn store(self, _: &mut Words) {
        unreachable!("no formula stores")
    }

    fn xor(self, _: Self) -> Self {
        unreachable!("no formula uses this operation")
    }

    fn and_not(self, _: Self) -> Self {
        unreachable!("no formula uses this operation")
    }

    fn rotate_left(self, _: u32) -> Self {
        unreachable!("no formula uses this operation")
    }
}

const MASK52: u64 = (1 << 52) - 1;

fn largest_product(a: Interval, b: Interval) -> u128 {
    assert!(a.1.max(b.1) <= MASK52, "a factor has more than 52 bits");
    u128::from(a.1) * u128::from(b.1)
}

/// Every number of magnitude 1. The limbs that take the last carries exceed their bits.
fn any<const N: usize>() -> Field<Interval, N> {
    let excess: &[u64] = if N == WIDE { &[0, 0, 0, 0, 1 << 8] } else { &[1 << 25, 1 << 18] };
    let mut limbs = limbs_of(U256::MAX);
    limbs.iter_mut().zip(excess).for_each(|(limb, excess)| *limb += excess);
    Field(limbs.map(|most| Interval(0, most)))
}

#[track_caller]
fn assert_magnitude_one<const N: usize>(numbers: impl IntoIterator<Item = Field<Interval, N>>) {
    for number in numbers {
        assert!(
            number.0.iter().zip(any::<N>().0).all(|(limb, most)| limb.1 <= most.1),
            "{number:?}"
        );
    }
}

#[test]
fn doubling_and_adding_keep_every_limb_in_bounds() {
    double_and_add::<NARROW>();
    double_and_add::<WIDE>();
}

fn double_and_add<const N: usize>() {
    let any = any::<N>;
    let point = Jacobian { x: any(), y: any(), z: any() };
    let mut double = point;
    double.double();
    assert_magnitude_one([double.x, double.y, double.z]);
    let other = Affine { x: any(), y: any().negate_if(Interval(0, u64::MAX)).factor() };
    for scale in [None, Some(&any())] {
        let mut sum = point;
        sum.add(&other, scale);
        assert_magnitude_one([sum.x, sum.y, sum.z]);
    }
    assert_magnitude_one([other.y.normalized(), Field::mul(&any(), &any())]);
}

#[test]
fn roots_and_tables_keep_every_limb_in_bounds() {
    roots_and_tables::<NARROW>();
    roots_and_tables::<WIDE>();
}

fn roots_and_tables<const N: usize>() {
    let any = any::<N>;
    assert_magnitude_one(roots_at(&[any()])[0]);
    let (mut point, mut other) = (Affine { x: any(), y: any() }, Affine { x: any(), y: any() });
    let (multiples, scale) = point.odd_multiples(16, &Field::splat(U256::ONE));
    for multiple in multiples {
        assert_magnitude_one([multiple.x, multiple.y, scale]);
    }
    let factor = point.add_and_scale(&mut other);
    assert_magnitude_one([point.x, point.y, other.x, other.y, factor]);
}

#[test]
#[should_panic(expected = "a sum overflows")]
fn the_intervals_find_a_product_of_too_large_magnitudes() {
    let difference = any::<NARROW>().sub(&any());
    Field::mul(&difference, &difference);
}

#[test]
#[should_panic(expected = "more than 52 bits")]
fn the_intervals_find_a_wide_factor_without_its_carries() {
    Field::square(&any::<WIDE>().add(&any()));
}
