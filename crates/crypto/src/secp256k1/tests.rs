//! Compares the lanes with libsecp256k1.

use ::secp256k1::{PublicKey, SecretKey};
use alloy_primitives::{keccak256, uint};

use super::{
    field::{Field, limb_bits, limbs_of, number_in},
    sum::{FIRST_STEP, Step, steps},
    *,
};
use crate::lanes::MAX_LANES;

const N: U256 = ORDER.value;
const LAMBDA: U256 = uint!(0x5363ad4cc05c30e0a5261c028812645a122e22ea20816678df02967c1b23bd72_U256);

type Signed = (Signature, B256);

fn random(seed: u64, part: u8) -> U256 {
    keccak256([&seed.to_le_bytes()[..], &[part]].concat()).into()
}

/// Numbers near the powers of two, the primes and their halves.
fn edges() -> Vec<U256> {
    let powers =
        [0, 29, 32, 52, 64, 127, 128, 129, 130, 208, 232, 255].map(|bits: usize| U256::ONE << bits);
    let others = [N, N >> 1_usize, PRIME.value, PRIME.value - N, LAMBDA, N - LAMBDA, U256::MAX];
    let near = |edge: U256| [edge - U256::ONE, edge, edge + U256::ONE];
    powers.into_iter().chain(others).flat_map(near).collect()
}

/// A way to compute in lanes.
#[derive(Clone, Copy, Debug)]
enum Path {
    Native(Simd),
    /// Wide limbs, on the model of IFMA.
    Model(Simd),
    /// One signature at a time.
    Single(Simd),
}

fn paths() -> Vec<Path> {
    let vectors = || Simd::supported().filter(|simd| *simd != Simd::Portable);
    let model = vectors().last().filter(|simd| *simd != Simd::Avx512Ifma);
    let others = [model.map(Path::Model), vectors().last().map(Path::Single)];
    vectors().map(Path::Native).chain(others.into_iter().flatten()).collect()
}

impl Path {
    fn signers(self, signed: &[Signed]) -> Vec<Option<Address>> {
        struct WideSums<'a>(&'a [Terms]);
        impl Kernel for WideSums<'_> {
            type Output = Vec<Option<Sum>>;
            const MULTIPLIES: bool = true;

            fn lanes(&self) -> usize {
                MAX_LANES
            }

            fn run<V: Lanes>(self) -> Self::Output {
                V::enabled(
                    #[inline(always)]
                    || sum::sums::<V, WIDE>(self.0),
                )
            }
        }
        signers_by(signed, |terms| match self {
            Self::Native(simd) => lanes::run(simd, Sums(terms)).unwrap(),
            Self::Single(simd) => {
                terms.chunks(1).flat_map(|one| lanes::run(simd, Sums(one)).unwrap()).collect()
            }
            Self::Model(simd) => lanes::run(simd, WideSums(terms)).unwrap(),
        })
    }
}

/// Compares all paths with the library. Returns the number of valid signatures, and the most of them that the
/// lanes of any path have left to the library.
fn compare(signed: &[Signed]) -> (usize, usize) {
    let expected: Vec<_> =
        signed.iter().map(|(signature, hash)| by_library(signature, hash)).collect();
    let mut most_left = 0;
    for path in paths() {
        let found = signed.chunks(BATCH).flat_map(|batch| path.signers(batch));
        let mut left = 0;
        for ((found, expected), signed) in found.zip(&expected).zip(signed) {
            assert!(found.is_none() || found == *expected, "{path:?}: {signed:?}");
            left += usize::from(found != *expected);
        }
        most_left = most_left.max(left);
    }
    (expected.iter().flatten().count(), most_left)
}

/// The signature whose point is `nonce G`, and whose key is the sum with these factors.
fn crafted(nonce: U256, of_point: U256, of_generator: U256) -> Signed {
    let secret = SecretKey::from_secret_bytes(nonce.to_be_bytes()).unwrap();
    let point = PublicKey::from_secret_key(&secret).serialize();
    let r = U256::from_be_slice(&point[1..]);
    let hash = ORDER.negate(of_generator.mul_mod(r, N));
    (Signature::new(r, of_point.mul_mod(r, N), point[0] == 3), hash.into())
}

/// What an addition adds, as factors of the point and the generator.
fn added(step: Step, terms: &Terms) -> [U256; 2] {
    let digit = step.digit(terms).unwrap();
    let value = U256::from(2 * digit.index + 1);
    let value = if digit.is_negative { N - value } else { value };
    let of_half = |half| if half == 1 { value.mul_mod(LAMBDA, N) } else { value };
    match step {
        Step::AddPoint { half, .. } => [of_half(half), U256::ZERO],
        Step::AddGenerator { half, .. } => [U256::ZERO, of_half(half)],
        Step::Double => unreachable!(),
    }
}

/// Follows the steps on factors instead of points. Calls `see` with the sum and the addend of each addition.
fn follow(factors: [U256; 2], mut see: impl FnMut([U256; 2], [U256; 2])) {
    let [of_point, of_generator] = factors.map(Halves::of);
    let terms = Terms { x: U256::ZERO, is_y_odd: false, of_point, of_generator };
    let mut sum = added(FIRST_STEP, &terms);
    for step in steps() {
        let addend = if matches!(step, Step::Double) { sum } else { added(*step, &terms) };
        if !matches!(step, Step::Double) {
            see(sum, addend);
        }
        sum = [0, 1].map(|at| sum[at].add_mod(addend[at], N));
    }
    assert_eq!(sum, factors);
}

#[test]
fn the_digits_add_up_to_the_factors() {
    let scalars = edges().into_iter().chain((0..500).map(|seed| random(seed, 0)));
    for scalar in scalars.map(|scalar| ORDER.reduce(scalar)) {
        follow([scalar, ORDER.negate(scalar)], |_, _| {});
    }
}

/// `WARPLINE_SIGNATURES` sets the number of valid signatures, and `WARPLINE_SIGNATURE_SEED` the first seed.
#[test]
fn the_lanes_recover_random_signatures_as_the_library_does() {
    let setting = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let (wanted, first) =
        (setting("WARPLINE_SIGNATURES", 5_000), setting("WARPLINE_SIGNATURE_SEED", 0));
    let (mut seed, mut valid): (u64, u64) = (first, 0);
    while valid < wanted {
        // Half of all numbers are no x-coordinate, so half of these signatures are invalid.
        let signed = (seed..seed + 1_000).map(|seed| {
            let signature = Signature::new(random(seed, 0), random(seed, 1), seed % 2 == 0);
            (signature, random(seed, 2).into())
        });
        let (found, left) = compare(&signed.collect::<Vec<_>>());
        assert_eq!(left, 0, "seeds from {seed}");
        assert!((400..600).contains(&found), "seeds from {seed}");
        (seed, valid) = (seed + 1_000, valid + found as u64);
    }
}

#[test]
fn numbers_at_the_edges_give_the_results_of_the_library() {
    let edges = edges();
    let mut signed = Vec::new();
    for (a, b) in edges.iter().flat_map(|a| edges.iter().map(move |b| (*a, *b))) {
        let (other, is_odd) = (random(signed.len() as u64, 0), signed.len() % 2 == 0);
        signed.push((Signature::new(a, b, is_odd), other.into()));
        signed.push((Signature::new(a, other, is_odd), b.into()));
        signed.push(crafted(other, ORDER.reduce(a), ORDER.reduce(b)));
    }
    // With a small nonce, the point and the generator have multiples in common.
    for nonce in (1..40).map(U256::from).chain([LAMBDA, N - U256::ONE]) {
        signed.extend(
            edges.iter().map(|edge| crafted(nonce, ORDER.reduce(*edge), ORDER.reduce(*edge))),
        );
    }
    let (valid, _) = compare(&signed);
    assert!(valid > signed.len() / 2 && valid < signed.len(), "{valid} of {}", signed.len());
}

#[test]
fn each_exceptional_addition_goes_to_the_library() {
    for seed in 0..3 {
        let factors = [random(seed, 0), random(seed, 1)];
        let (mut signed, mut additions) = (Vec::new(), 0);
        follow(factors, |sum, addend| {
            additions += 1;
            // The sum is the addend or its negative, if the nonce solves a linear equation.
            for addend in [addend, addend.map(|factor| ORDER.negate(factor))] {
                let [of_point, of_generator] = [0, 1].map(|at| sum[at].add_mod(addend[at], N));
                let nonce = ORDER.negate(of_generator).mul_mod(of_point.inv_mod(N).unwrap(), N);
                signed.extend((!nonce.is_zero()).then(|| crafted(nonce, factors[0], factors[1])));
            }
        });
        // The first three additions combine small multiples of the point alone, which never meet.
        assert_eq!((additions, signed.len()), (71, 2 * (71 - 3)));
        let expected: Vec<_> =
            signed.iter().map(|(signature, hash)| by_library(signature, hash)).collect();
        assert_eq!(expected.iter().flatten().count(), signed.len() - 1, "one key is infinity");
        for path in paths() {
            assert_eq!(path.signers(&signed), vec![None; signed.len()], "{path:?}");
        }
        for simd in Simd::supported() {
            assert_eq!(recover_with(simd, &signed), expected, "{simd}");
        }
    }
}

#[test]
fn a_special_signature_does_not_disturb_its_neighbours() {
    let valid = |seed| crafted(random(seed, 0), random(seed, 1), random(seed, 2));
    let infinite = crafted(U256::ONE, U256::ONE, N - U256::ONE);
    let with_r = |r| (Signature::new(r, U256::ONE, false), B256::ZERO);
    for count in (0..=2 * MAX_LANES + 1).chain([BATCH + 1]) {
        for special in [infinite, with_r(U256::ZERO), with_r(U256::from(5)), with_r(N)] {
            let mut signed: Vec<_> = (0..count as u64).map(valid).collect();
            signed.insert(count * 2 / 3, special);
            assert_eq!(compare(&signed), (count, 0));
            let expected = recover_with(Simd::Portable, &signed);
            assert_eq!(expected.iter().position(Option::is_none), Some(count * 2 / 3));
            assert_eq!(recover_signers(&signed), expected);
        }
    }
}

/// Random signatures hardly ever have limbs that are all zeros or all ones.
#[test]
fn products_of_extreme_limbs_are_right() {
    struct Products;
    impl Kernel for Products {
        type Output = ();
        const MULTIPLIES: bool = true;

        fn lanes(&self) -> usize {
            MAX_LANES
        }

        fn run<V: Lanes>(self) {
            extreme_products::<V, NARROW>();
            extreme_products::<V, WIDE>();
            // Intel's manual defines VPMADD52LUQ and VPMADD52HUQ in this way.
            for seed in 0..1_000 {
                let [sum, a, b, _] =
                    if seed == 0 { U256::MAX } else { random(seed, 0) }.into_limbs();
                let product = u128::from(a % (1 << 52)) * u128::from(b % (1 << 52));
                let halves = [product % (1 << 52), product >> 52];
                let expected = halves.map(|half| sum.wrapping_add(half.try_into().unwrap()));
                let [sum, a, b] = [sum, a, b].map(V::splat);
                let found = Field([sum.add_low52(a, b), sum.add_high52(a, b)]).store();
                assert_eq!(found.map(|words| words[0]), expected);
            }
        }
    }
    for simd in Simd::supported() {
        assert_eq!(lanes::run(simd, Products).is_some(), simd != Simd::Portable);
    }
}

fn extreme_products<V: Lanes, const LIMBS: usize>() {
    let (prime, full) = (PRIME.value, limbs_of::<LIMBS>(U256::MAX));
    let extreme = |seed: u64, part: u8| {
        let bytes = random(seed, part).to_le_bytes::<32>();
        let mut limbs: [u64; LIMBS] = std::array::from_fn(|at| {
            let choices = [0, 1, full[at], full[at], full[at] - 976, limbs_of::<LIMBS>(prime)[at]];
            // Every eighth number is near 2²⁵⁶.
            if at > 1 && bytes[9] < 32 { full[at] } else { choices[usize::from(bytes[at]) % 6] }
        });
        // One limb of a product may exceed its bits.
        let (at, excess) = if LIMBS == WIDE { (4, 1 << 7) } else { (0, 1 << 24) };
        limbs[at] += u64::from(bytes[10] % 2) * excess;
        let shift = |sum: U256, limb: &u64| {
            sum.mul_mod(U256::ONE << limb_bits(LIMBS), prime).add_mod(U256::from(*limb), prime)
        };
        (Field(limbs.map(V::splat)), limbs.iter().rev().fold(U256::ZERO, shift))
    };
    let value = |field: Field<V, LIMBS>| number_in(&field.store(), V::COUNT - 1);
    for seed in 0..5_000 {
        let ((a, of_a), (b, of_b)) = (extreme(seed, 0), extreme(seed, 1));
        let difference = of_a.add_mod(prime - of_b, prime);
        assert_eq!(value(a), of_a);
        assert_eq!(value(a.sub(&a).normalized()), U256::ZERO);
        assert_eq!(value(Field::square(&a)), of_a.mul_mod(of_a, prime));
        assert_eq!(value(Field::mul(&a.sub(&b).factor(), &b)), difference.mul_mod(of_b, prime));
    }
}
