//! The sum `a R + b G`, for another point `R` and other factors in each lane.
//!
//! The four halves of the factors share their doublings. All lanes take the same [`steps`], and differ only in the
//! multiples that they look up.

use std::sync::OnceLock;

use alloy_primitives::{U256, uint};

use super::{
    digits::{BITS, Halves},
    field::{Field, LIMBS, limbs_of, number_in},
    modulus::PRIME,
    point::{Affine, Jacobian},
};
use crate::lanes::{Lanes, MAX_LANES, Words, unroll};

/// The generator (SEC 2, section 2.4.1).
const GENERATOR: [U256; 2] = uint!([
    0x79be667ef9dcbbac55a06295ce870b07029bfcdb2dce28d959f2815b16f81798_U256,
    0x483ada7726a3c4655da4fbfc0e1108a8fd17b448a68554199c47d08ffb10d4b8_U256,
]);

/// The cube root of 1 by which the second half multiplies x-coordinates.
const BETA: U256 = uint!(0x7ae96a2b657c07106e64479eac3434e99cf0497512f58995c1396c28719501ee_U256);

/// The bits in a digit for `R`, whose multiples each signature computes anew.
const POINT_WIDTH: usize = 5;
const POINT_MULTIPLES: usize = 1 << (POINT_WIDTH - 1);
/// The bits in a digit for the generator, whose multiples the process computes once.
const GENERATOR_WIDTH: usize = 13;
const GENERATOR_MULTIPLES: usize = 1 << (GENERATOR_WIDTH - 1);
const _: () = assert!(BITS.is_multiple_of(POINT_WIDTH) && BITS.is_multiple_of(GENERATOR_WIDTH));

/// The terms of one sum.
#[derive(Clone, Copy, Debug)]
pub(super) struct Terms {
    /// The x-coordinate of `R`, below the prime.
    pub(super) x: U256,
    pub(super) is_y_odd: bool,
    pub(super) of_point: Halves,
    pub(super) of_generator: Halves,
}

/// A sum in Jacobian coordinates, which are below the prime. `z` is not zero.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sum {
    x: U256,
    y: U256,
    pub(super) z: U256,
}

impl Sum {
    /// The affine coordinates. `inverse` is that of `z`, in Montgomery form.
    pub(super) fn affine(&self, inverse: U256) -> (U256, U256) {
        let square = PRIME.multiply(inverse, inverse);
        (PRIME.multiply(self.x, square), PRIME.multiply(self.y, PRIME.multiply(square, inverse)))
    }
}

/// A step towards the sum. An addition uses the digit of a `half` that counts 2 to the power of `bit`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Double,
    AddPoint { half: usize, bit: usize },
    AddGenerator { half: usize, bit: usize },
}

/// The step that gives the first value of the sum.
pub(super) const FIRST_STEP: Step = Step::AddPoint { half: 0, bit: BITS - POINT_WIDTH };

/// The steps after the first one.
pub(super) fn steps() -> &'static [Step] {
    static STEPS: OnceLock<Vec<Step>> = OnceLock::new();
    STEPS.get_or_init(|| {
        let top = BITS - POINT_WIDTH;
        let mut steps = vec![Step::AddPoint { half: 1, bit: top }];
        for bit in (0..top).rev() {
            steps.push(Step::Double);
            if bit.is_multiple_of(POINT_WIDTH) {
                steps.extend([0, 1].map(|half| Step::AddPoint { half, bit }));
            }
            if bit.is_multiple_of(GENERATOR_WIDTH) {
                steps.extend([0, 1].map(|half| Step::AddGenerator { half, bit }));
            }
        }
        steps
    })
}

impl Step {
    /// The multiple that an addition needs for these `terms`: its index among the odd ones, and its sign.
    #[inline(always)]
    pub(super) fn digit(self, terms: &Terms) -> Option<super::digits::Digit> {
        match self {
            Self::Double => None,
            Self::AddPoint { half, bit } => Some(terms.of_point.digit(half, bit, POINT_WIDTH)),
            Self::AddGenerator { half, bit } => {
                Some(terms.of_generator.digit(half, bit, GENERATOR_WIDTH))
            }
        }
    }
}

/// Appends the sum of each of `terms`, which fit into the lanes. A sum is `None` if the curve has no point `R`, or
/// if an addition was exceptional.
#[inline(always)]
pub(super) fn append<V: Lanes>(terms: &[Terms], sums: &mut Vec<Option<Sum>>) {
    let (one, beta) = (Field::<V>::splat(U256::ONE), Field::splat(BETA));
    let (point, errors) = lift(terms);
    let (multiples, scale) = point.odd_multiples(POINT_MULTIPLES, &one);
    let mut tables = [[[[0; MAX_LANES]; LIMBS]; POINT_MULTIPLES]; 2];
    for (index, multiple) in multiples.iter().enumerate() {
        tables[0][index] = packed(&multiple.x, &multiple.y);
        tables[1][index] = packed(&Field::mul(&multiple.x, &beta), &multiple.y);
    }
    let generators = generators::<V>();

    let first: Affine<V> =
        look_up(FIRST_STEP, terms, |index, limb, lane| tables[0][index][limb][lane]);
    let mut sum = Jacobian { x: first.x, y: first.y.normalized(), z: one };
    for step in steps() {
        match *step {
            Step::Double => sum.double(),
            Step::AddPoint { half, .. } => {
                let table = &tables[half];
                sum.add(&look_up(*step, terms, |index, limb, lane| table[index][limb][lane]), None);
            }
            Step::AddGenerator { half, .. } => {
                let mut multiple = look_up(*step, terms, |index, limb, _| generators[index][limb]);
                if half == 1 {
                    multiple.x = Field::mul(&multiple.x, &beta);
                }
                sum.add(&multiple, Some(&scale));
            }
        }
    }

    let (x, y, z) = (sum.x.store(), sum.y.store(), Field::mul(&sum.z, &scale).store());
    sums.extend((0..terms.len()).map(|lane| {
        let sum = Sum { x: number_in(&x, lane), y: number_in(&y, lane), z: number_in(&z, lane) };
        (number_in(&errors, lane).is_zero() && !sum.z.is_zero()).then_some(sum)
    }));
}

/// The points `R`, and `y² - x³ - 7`. That is zero in the lanes whose point exists.
#[inline(always)]
fn lift<V: Lanes>(terms: &[Terms]) -> (Affine<V>, [Words; LIMBS]) {
    let x = Field::<V>::load(terms.iter().map(|terms| terms.x));
    let (root, error) = root_at(&x);
    let (roots, mut is_other) = (root.store(), [0; MAX_LANES]);
    for (lane, terms) in terms.iter().enumerate() {
        is_other[lane] = mask(number_in(&roots, lane).bit(0) != terms.is_y_odd);
    }
    (Affine { x, y: root.negate_if(V::load(&is_other)).normalized() }, error.store())
}

/// A y-coordinate for `x`, and `y² - x³ - 7`.
#[inline(always)]
pub(super) fn root_at<V: Lanes>(x: &Field<V>) -> (Field<V>, Field<V>) {
    let square = Field::mul_add(&Field::square(x), x, &Field::splat(U256::from(7)));
    let root = square.square_root();
    (root, Field::square_add(&root, &square.negate(1)))
}

/// Two coordinates of magnitude 1 in one list of limbs, `y` in the upper 32 bits.
#[inline(always)]
fn packed<V: Lanes>(x: &Field<V>, y: &Field<V>) -> [Words; LIMBS] {
    let mut both = *x;
    unroll!(at in [0 1 2 3 4 5 6 7 8] { both.0[at] = x.0[at].xor(y.0[at].shl(32)) });
    both.store()
}

/// The multiple that each lane adds in `step`. `table` returns a [`packed`] limb by index, limb and lane.
#[inline(always)]
fn look_up<V: Lanes>(
    step: Step,
    terms: &[Terms],
    table: impl Fn(usize, usize, usize) -> u64,
) -> Affine<V> {
    let (mut indices, mut is_negative) = ([0; MAX_LANES], [0; MAX_LANES]);
    for (lane, terms) in terms.iter().enumerate() {
        if let Some(digit) = step.digit(terms) {
            (indices[lane], is_negative[lane]) = (digit.index, mask(digit.is_negative));
        }
    }
    let (mut x, mut y) = (Field([V::splat(0); LIMBS]), Field([V::splat(0); LIMBS]));
    unroll!(limb in [0 1 2 3 4 5 6 7 8] {
        let mut words = [0; MAX_LANES];
        for lane in 0..V::COUNT {
            words[lane] = table(indices[lane], limb, lane);
        }
        let both = V::load(&words);
        (x.0[limb], y.0[limb]) = (both.and(V::splat(u32::MAX.into())), both.shr(32));
    });
    Affine { x, y: y.negate_if(V::load(&is_negative)) }
}

const fn mask(is_set: bool) -> u64 {
    if is_set { u64::MAX } else { 0 }
}

/// The odd multiples of the generator, [`packed`].
fn generators<V: Lanes>() -> &'static [[u64; LIMBS]] {
    static MULTIPLES: OnceLock<Vec<[u64; LIMBS]>> = OnceLock::new();
    MULTIPLES.get_or_init(|| {
        V::enabled(
            #[inline(always)]
            || compute_generators::<V>(),
        )
    })
}

#[inline(always)]
fn compute_generators<V: Lanes>() -> Vec<[u64; LIMBS]> {
    let generator = Affine::<V> { x: Field::splat(GENERATOR[0]), y: Field::splat(GENERATOR[1]) };
    let (multiples, scale) = generator.odd_multiples(GENERATOR_MULTIPLES, &Field::splat(U256::ONE));
    let z = number_in(&scale.store(), 0);
    let inverse = PRIME.inverses(vec![z])[0];
    let mut table = Vec::with_capacity(GENERATOR_MULTIPLES);
    for multiple in &multiples {
        let (x, y) = (number_in(&multiple.x.store(), 0), number_in(&multiple.y.store(), 0));
        let (x, y) = Sum { x, y, z }.affine(inverse);
        let (x, y) = (limbs_of(x), limbs_of(y));
        table.push(std::array::from_fn(|at| x[at] | y[at] << 32));
    }
    table
}
