//! The sum `a R + b G`, for another point `R` and other factors in each lane.
//!
//! The four halves of the factors share their doublings. All lanes take the same [`steps`], and differ only in the
//! multiples that they look up.

use std::sync::OnceLock;

use alloy_primitives::{U256, uint};

use super::{
    digits::{BITS, Halves},
    field::{Field, NARROW, WIDE, number_in},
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

/// The words of a [packed](pack) point. Narrow limbs leave the last one unused.
const PACKED: usize = 2 * WIDE;

/// The sum of each of `terms`. A sum is `None` if the curve has no point `R`, or if an addition was exceptional.
#[inline(always)]
pub(super) fn sums<V: Lanes, const N: usize>(terms: &[Terms]) -> Vec<Option<Sum>> {
    let (mut xs, mut sums) = (Vec::new(), Vec::with_capacity(terms.len()));
    for terms in terms.chunks(V::COUNT) {
        xs.push(Field::<V, N>::load(terms.iter().map(|terms| terms.x)));
    }
    let mut tables = [[[[0; MAX_LANES]; PACKED]; POINT_MULTIPLES]; 2];
    for ((terms, x), [root, error]) in terms.chunks(V::COUNT).zip(&xs).zip(&roots_at(&xs)) {
        let (roots, mut is_other) = (root.store(), [0; MAX_LANES]);
        for (lane, terms) in terms.iter().enumerate() {
            is_other[lane] = mask(number_in(&roots, lane).bit(0) != terms.is_y_odd);
        }
        let point = Affine { x: *x, y: root.negate_if(V::load(&is_other)).normalized() };
        let (errors, [x, y, z]) = (error.store(), sum_of(terms, &point, &mut tables));
        sums.extend((0..terms.len()).map(|lane| {
            let sum =
                Sum { x: number_in(&x, lane), y: number_in(&y, lane), z: number_in(&z, lane) };
            (number_in(&errors, lane).is_zero() && !sum.z.is_zero()).then_some(sum)
        }));
    }
    sums
}

/// The coordinates of the sums of `terms`, which fit into the lanes. `tables` is room for the multiples of `point`.
#[inline(always)]
fn sum_of<V: Lanes, const N: usize>(
    terms: &[Terms],
    point: &Affine<V, N>,
    tables: &mut [[[Words; PACKED]; POINT_MULTIPLES]; 2],
) -> [[Words; N]; 3] {
    let (one, beta) = (Field::splat(U256::ONE), Field::splat(BETA));
    let (multiples, scale) = point.odd_multiples(POINT_MULTIPLES, &one);
    for (index, multiple) in multiples.iter().enumerate() {
        pack(&multiple.x, &multiple.y, &mut tables[0][index]);
        pack(&Field::mul(&multiple.x, &beta), &multiple.y, &mut tables[1][index]);
    }
    let generators = generators::<V, N>();

    let first = look_up(FIRST_STEP, terms, &tables[0]);
    let mut sum = Jacobian { x: first.x, y: first.y.normalized(), z: one };
    for step in steps() {
        match *step {
            Step::Double => sum.double(),
            Step::AddPoint { half, .. } => sum.add(&look_up(*step, terms, &tables[half]), None),
            Step::AddGenerator { half, .. } => {
                let mut multiple = look_up(*step, terms, generators);
                if half == 1 {
                    multiple.x.set(&Field::mul(&multiple.x, &beta));
                }
                sum.add(&multiple, Some(&scale));
            }
        }
    }
    [sum.x.store(), sum.y.store(), Field::mul(&sum.z, &scale).store()]
}

/// For each `x`, a y-coordinate and `y² - x³ - 7`. That is zero in the lanes whose point exists.
#[inline(always)]
pub(super) fn roots_at<V: Lanes, const N: usize>(xs: &[Field<V, N>]) -> Vec<[Field<V, N>; 2]> {
    let (mut squares, mut roots) = (Vec::with_capacity(xs.len()), Vec::with_capacity(xs.len()));
    for x in xs {
        squares.push(Field::mul_add(&Field::square(x), x, &Field::splat(U256::from(7))));
    }
    for (root, square) in Field::square_roots(&squares).iter().zip(&squares) {
        roots.push([*root, Field::square_add(root, &square.negate(1))]);
    }
    roots
}

/// Stores two coordinates of magnitude 1. The limbs of `y` follow those of `x`, but narrow ones take the upper 32 bits.
#[inline(always)]
fn pack<V: Lanes, const N: usize>(x: &Field<V, N>, y: &Field<V, N>, words: &mut [Words; PACKED]) {
    for at in 0..N {
        if const { N != NARROW } {
            x.0[at].store(&mut words[at]);
            y.0[at].store(&mut words[N + at]);
        } else {
            x.0[at].xor(y.0[at].shl(32)).store(&mut words[at]);
        }
    }
}

/// A word of a table: one for each lane, or the same for all.
trait Word {
    fn load<V: Lanes>(&self) -> V;
}

impl Word for Words {
    #[inline(always)]
    fn load<V: Lanes>(&self) -> V {
        V::load(self)
    }
}

impl Word for u64 {
    #[inline(always)]
    fn load<V: Lanes>(&self) -> V {
        V::splat(*self)
    }
}

/// The multiple that each lane adds in `step`, from a `table` of [packed](pack) points.
#[inline(always)]
fn look_up<V: Lanes, const N: usize>(
    step: Step,
    terms: &[Terms],
    table: &[[impl Word; PACKED]],
) -> Affine<V, N> {
    let (mut words, mut is_negative) = ([V::splat(0); PACKED], V::splat(0));
    unroll!(lane in [0 1 2 3 4 5 6 7] {
        if lane < V::COUNT && let Some(digit) = step.digit(terms.get(lane).unwrap_or(&terms[0])) {
            let point = &table[digit.index];
            is_negative = is_negative.with_lane(lane, V::splat(mask(digit.is_negative)));
            unroll!(at in [0 1 2 3 4 5 6 7 8 9] { words[at] = words[at].with_lane(lane, point[at].load()) });
        }
    });
    let (mut x, mut y) = (Field([V::splat(0); N]), Field([V::splat(0); N]));
    for at in 0..N {
        (x.0[at], y.0[at]) = if const { N != NARROW } {
            (words[at], words[N + at])
        } else {
            (words[at].and(V::splat(u32::MAX.into())), words[at].shr(32))
        };
    }
    Affine { x, y: y.negate_if(is_negative).factor() }
}

const fn mask(is_set: bool) -> u64 {
    if is_set { u64::MAX } else { 0 }
}

/// The odd multiples of the generator, [packed](pack).
fn generators<V: Lanes, const N: usize>() -> &'static [[u64; PACKED]] {
    static MULTIPLES: [OnceLock<Vec<[u64; PACKED]>>; NARROW + 1] =
        [const { OnceLock::new() }; NARROW + 1];
    MULTIPLES[N].get_or_init(|| {
        V::enabled(
            #[inline(always)]
            || compute_generators::<V, N>(),
        )
    })
}

#[inline(always)]
fn compute_generators<V: Lanes, const N: usize>() -> Vec<[u64; PACKED]> {
    let generator = Affine::<V, N> { x: Field::splat(GENERATOR[0]), y: Field::splat(GENERATOR[1]) };
    let (multiples, scale) = generator.odd_multiples(GENERATOR_MULTIPLES, &Field::splat(U256::ONE));
    let z = number_in(&scale.store(), 0);
    let inverse = PRIME.inverses(vec![z])[0];
    let mut table = Vec::with_capacity(GENERATOR_MULTIPLES);
    for multiple in &multiples {
        let (x, y) = (number_in(&multiple.x.store(), 0), number_in(&multiple.y.store(), 0));
        let (x, y) = Sum { x, y, z }.affine(inverse);
        let mut words = [[0; MAX_LANES]; PACKED];
        pack::<V, N>(&Field::splat(x), &Field::splat(y), &mut words);
        table.push(words.map(|lanes| lanes[0]));
    }
    table
}
