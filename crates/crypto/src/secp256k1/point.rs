//! Points on the curve `y² = x³ + 7`, one in each lane.
//!
//! The formulas do not use the 7. So they also work on a curve whose points are *scaled*: `(c² x, c³ y)` for a
//! number `c`. A point `(x, y, z)` of that curve is the point `(x, y, c z)` of the real one.
//!
//! An addition of points with the same x-coordinate is *exceptional*: its `z` is zero. Every later `z` is a
//! multiple of that `z`, so the caller finds the zero at the end.

use super::field::Field;
use crate::lanes::Lanes;

/// The point `(x, y)`. `x` has magnitude 1.
#[derive(Clone, Copy, Debug)]
pub(super) struct Affine<V, const N: usize> {
    pub(super) x: Field<V, N>,
    pub(super) y: Field<V, N>,
}

/// The point `(x / z², y / z³)`. All coordinates have magnitude 1.
#[derive(Clone, Copy, Debug)]
pub(super) struct Jacobian<V, const N: usize> {
    pub(super) x: Field<V, N>,
    pub(super) y: Field<V, N>,
    pub(super) z: Field<V, N>,
}

impl<V: Lanes, const N: usize> Affine<V, N> {
    /// The same point on the curve that is scaled by `factor`.
    #[inline(always)]
    pub(super) fn scaled(&self, factor: &Field<V, N>) -> Self {
        let square = Field::square(factor);
        let cube = Field::mul(&square, factor);
        Self { x: Field::mul(&self.x, &square), y: Field::mul(&self.y, &cube) }
    }

    /// Adds `other`, and scales both points by the returned factor, so that both stay affine (Meloni, 2007). All
    /// coordinates have magnitude 1.
    #[inline(always)]
    pub(super) fn add_and_scale(&mut self, other: &mut Self) -> Field<V, N> {
        let (run, rise) = (self.x.sub(&other.x).normalized(), self.y.sub(&other.y).normalized());
        let square = Field::square(&run);
        let own_x = Field::mul(&self.x, &square);
        other.x = Field::mul(&other.x, &square);
        other.y = Field::mul(&other.y, &own_x.sub(&other.x).factor());
        self.x = Field::square_add(&rise, &own_x.add(&other.x).negate(2));
        self.y = Field::mul_add(&rise, &other.x.sub(&self.x).factor(), &other.y.negate(1));
        run
    }

    /// The first `count` odd multiples of this point, on the curve that is scaled by the returned factor. No
    /// addition is exceptional, because the order of each point is far above `count`.
    #[inline(always)]
    pub(super) fn odd_multiples(
        &self,
        count: usize,
        one: &Field<V, N>,
    ) -> (Vec<Self>, Field<V, N>) {
        let mut double = Jacobian { x: self.x, y: self.y, z: *one };
        double.double();
        let mut step = Self { x: double.x, y: double.y };
        let mut multiple = self.scaled(&double.z);
        let (mut multiples, mut factors) = (Vec::with_capacity(count), Vec::with_capacity(count));
        for _ in 1..count {
            multiples.push(multiple);
            factors.push(multiple.add_and_scale(&mut step));
        }
        // Each multiple still lacks the factors that came after it.
        let mut lacking = *one;
        for (multiple, factor) in multiples.iter_mut().zip(&factors).rev() {
            lacking = Field::mul(&lacking, factor);
            *multiple = multiple.scaled(&lacking);
        }
        multiples.push(multiple);
        (multiples, Field::mul(&lacking, &double.z))
    }
}

impl<V: Lanes, const N: usize> Jacobian<V, N> {
    /// Doubles the point. No point has `y = 0`, so there is no exception.
    #[inline(always)]
    pub(super) fn double(&mut self) {
        V::enabled(
            #[inline(always)]
            || {
                let (two_x, two_y) = (self.x.add(&self.x), self.y.add(&self.y));
                let slope = Field::square_times(&self.x, &two_x.add(&self.x), 3);
                let two_y_squared = Field::square_times(&self.y, &two_y, 2);
                // The usual formulas give the negative of this `y` and `z`, which is the same point.
                self.z.set(&Field::mul(&two_y.negate(2).factor(), &self.z));
                let old_x = Field::mul(&two_x.factor(), &two_y_squared);
                self.x.set(&Field::square_add(&slope, &old_x.add(&old_x).negate(2)));
                let twice = two_y_squared.add(&two_y_squared);
                self.y = Field::mul_add_square(
                    &slope,
                    &self.x.sub(&old_x).factor(),
                    &two_y_squared,
                    &twice,
                );
            },
        );
    }

    /// Adds `other`, whose `y` is a factor of at most magnitude 2. With a `scale`, this point is on the curve that is scaled by
    /// it, and `other` is on the real one.
    #[inline(always)]
    pub(super) fn add(&mut self, other: &Affine<V, N>, scale: Option<&Field<V, N>>) {
        V::enabled(
            #[inline(always)]
            || {
                let scaled;
                let z = match scale {
                    Some(scale) => {
                        scaled = Field::mul(&self.z, scale);
                        &scaled
                    }
                    None => &self.z,
                };
                let minus_y = self.y.negate(1);
                let z_squared = Field::square(z);
                let z_cubed = Field::mul(&z_squared, z);
                let run = Field::mul_add(&other.x, &z_squared, &self.x.negate(1));
                let rise = Field::mul_add(&other.y, &z_cubed, &minus_y);
                let run_squared = Field::square(&run);
                self.z.set(&Field::mul(&self.z, &run));
                let run_cubed = Field::mul(&run_squared, &run);
                let old_x = Field::mul(&self.x, &run_squared);
                self.x.set(&Field::square_add(&rise, &old_x.add(&old_x).add(&run_cubed).negate(3)));
                self.y = Field::mul_add_mul(
                    &rise,
                    &old_x.sub(&self.x).factor(),
                    &minus_y.factor(),
                    &run_cubed,
                );
            },
        );
    }
}
