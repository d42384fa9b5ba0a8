//! Addition and multiplication on the curve BN254 (EIP-196).

use alloy_primitives::U256;
use ark_bn254::{Fq, Fr, G1Affine, G1Projective, g1::Config};
use ark_ec::{AffineRepr as _, scalar_mul::glv::GLVConfig as _};
use ark_ff::{AdditiveGroup as _, BigInt, Field as _, PrimeField as _};

/// The bits of a [`Digits`] entry, with its sign.
const WIDTH: u32 = 5;
/// The odd multiples of a point that the digits need: 1, 3, ..., 15.
const MULTIPLES: usize = 1 << (WIDTH - 2);

/// Returns `scalar · point`. All numbers are big-endian.
///
/// Returns `None` if the point is infinite or invalid.
pub(crate) fn multiply(point: &[u8], scalar: &[u8]) -> Option<[u8; 64]> {
    bytes_of(product(point_of(point)?, Fr::from_be_bytes_mod_order(scalar))?)
}

/// Returns the sum, or `None` if a point is infinite or invalid.
pub(crate) fn add(one: &[u8], other: &[u8]) -> Option<[u8; 64]> {
    bytes_of(point_of(one)? + point_of(other)?)
}

fn point_of(bytes: &[u8]) -> Option<G1Affine> {
    let (x, y) = bytes.split_at_checked(32)?;
    let point = G1Affine::new_unchecked(coordinate(x)?, coordinate(y)?);
    // The infinite point has the coordinates (0, 0), which `is_on_curve` accepts.
    (point.is_on_curve() && (point.x, point.y) != (Fq::ZERO, Fq::ZERO)).then_some(point)
}

/// The affine form of finite points, for one inversion. ruint inverts several times as fast as arkworks.
fn affine<const N: usize>(points: [G1Projective; N]) -> Option<[G1Affine; N]> {
    let mut product = Fq::ONE;
    let before = points.map(|point| {
        let next = product * point.z;
        std::mem::replace(&mut product, next)
    });
    let inverse =
        U256::from_limbs(product.into_bigint().0).inv_mod(U256::from_limbs(Fq::MODULUS.0))?;
    let mut inverse = Fq::from_bigint(BigInt(inverse.into_limbs()))?;
    let mut affine = [G1Affine::identity(); N];
    for ((affine, point), before) in affine.iter_mut().zip(points).zip(before).rev() {
        let own = inverse * before;
        let square = own.square();
        *affine = G1Affine::new_unchecked(point.x * square, point.y * square * own);
        inverse *= point.z;
    }
    Some(affine)
}

fn bytes_of(point: G1Projective) -> Option<[u8; 64]> {
    let mut bytes = [0; 64];
    if point.z != Fq::ZERO {
        let (x, y) = affine([point])?[0].xy()?;
        let limbs = [x, y].into_iter().flat_map(|it| it.into_bigint().0.into_iter().rev());
        for (bytes, limb) in bytes.as_chunks_mut().0.iter_mut().zip(limbs) {
            *bytes = limb.to_be_bytes();
        }
    }
    Some(bytes)
}

fn coordinate(bytes: &[u8]) -> Option<Fq> {
    let mut limbs = [0; 4];
    for (limb, bytes) in limbs.iter_mut().rev().zip(bytes.as_chunks::<8>().0) {
        *limb = u64::from_be_bytes(*bytes);
    }
    Fq::from_bigint(BigInt(limbs))
}

/// The curve has an endomorphism `φ` with `φ(P) = λ·P` that costs a single multiplication. The product is
/// `a·P + b·φ(P)`, where `a` and `b` have half as many bits as the scalar (Gallant, Lambert and Vanstone,
/// "Faster Point Multiplication on Elliptic Curves with Efficient Endomorphisms", 2001).
fn product(point: G1Affine, scalar: Fr) -> Option<G1Projective> {
    let (a, b) = Config::scalar_decomposition(scalar);
    let (a, b) = (Digits::new(a), Digits::new(b));

    let double = point.into_group().double();
    let mut multiples = [point.into_group(); MULTIPLES];
    for i in 1..MULTIPLES {
        multiples[i] = multiples[i - 1] + double;
    }
    let multiples = affine(multiples)?;
    let images = multiples.each_ref().map(Config::endomorphism_affine);

    let mut sum = G1Projective::ZERO;
    for place in (0..a.count.max(b.count)).rev() {
        sum.double_in_place();
        for (digits, multiples) in [(&a, &multiples), (&b, &images)] {
            match digits.digits[place] {
                0 => {}
                digit if (digit > 0) == digits.is_positive => sum += multiples[index(digit)],
                digit => sum -= multiples[index(digit)],
            }
        }
    }
    Some(sum)
}

const fn index(digit: i8) -> usize {
    digit.unsigned_abs() as usize / 2
}

/// A number in non-adjacent form of width 5: of five consecutive digits, at most one is not zero.
struct Digits {
    is_positive: bool,
    digits: [i8; 130],
    count: usize,
}

impl Digits {
    /// The decomposition of a scalar gives numbers of at most 127 bits, so `rest` cannot overflow.
    fn new((is_positive, number): (bool, Fr)) -> Self {
        let BigInt([low, high, ..]) = number.into_bigint();
        let mut rest = u128::from(low) | u128::from(high) << 64;
        let mut digits = [0; 130];
        let mut count = 0;
        while rest != 0 {
            if rest % 2 == 1 {
                let low = (rest % (1 << WIDTH)) as i8;
                let digit = if low < 1 << (WIDTH - 1) { low } else { low - (1 << WIDTH) };
                rest = rest.wrapping_sub_signed(digit.into());
                digits[count] = digit;
            }
            rest >>= 1;
            count += 1;
        }
        Self { is_positive, digits, count }
    }
}

#[cfg(test)]
mod tests {
    use alloy_primitives::U256;
    use proptest::prelude::*;
    use revm::precompile::{Crypto as _, DefaultCrypto};

    use super::{add, multiply};

    const ORDER: &str = "0x30644e72e131a029b85045b68181585d2833e84879b9709143e1f593f0000001";

    /// `factor` times the point (1, 2).
    fn point(factor: U256) -> [u8; 64] {
        let mut base = [0; 64];
        (base[31], base[63]) = (1, 2);
        DefaultCrypto.bn254_g1_mul(&base, &factor.to_be_bytes::<32>()).unwrap()
    }

    fn check(point: &[u8; 64], scalar: U256) {
        let scalar = scalar.to_be_bytes::<32>();
        let expected = DefaultCrypto.bn254_g1_mul(point, &scalar);
        let other = expected.clone().unwrap_or(*point);
        let sum = DefaultCrypto.bn254_g1_add(point, &other).ok();
        assert_eq!(add(point, &other), sum.filter(|_| other != [0; 64]));
        match multiply(point, &scalar) {
            Some(product) => assert_eq!(Ok(product), expected),
            None => assert!(expected.is_err() || *point == [0; 64]),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5_000))]

        #[test]
        fn products_are_those_of_the_default(
            factor in any::<[u64; 4]>(), scalar in any::<[u64; 4]>(), shift in 0..256_usize,
        ) {
            check(&point(U256::from_limbs(factor)), U256::from_limbs(scalar) >> shift);
        }
    }

    #[test]
    fn special_scalars_and_points() {
        let order: U256 = ORDER.parse().unwrap();
        let lambda: U256 =
            "21888242871839275217838484774961031246154997185409878258781734729429964517155"
                .parse()
                .unwrap();
        let mut points =
            vec![[0; 64], [1; 64], [255; 64], point(U256::ONE), point(order - U256::ONE)];
        points.push(point(lambda));
        for point in points {
            for near in [U256::ZERO, order, lambda, order - lambda, U256::MAX, U256::ONE << 128] {
                for distance in 0..20 {
                    check(&point, near.wrapping_add(U256::from(distance)));
                    check(&point, near.wrapping_sub(U256::from(distance)));
                }
            }
        }
    }
}
