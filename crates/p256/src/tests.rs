//! Compares AWS-LC with revm's default. A difference would split the chain.

use alloy_primitives::{U256, keccak256, uint};
use p256::{
    AffinePoint, ProjectivePoint, Scalar,
    elliptic_curve::{ops::Reduce as _, point::DecompressPoint as _, sec1::ToSec1Point as _},
};
use revm::precompile::{Crypto as _, DefaultCrypto, secp256r1::verify_impl};

/// The modulus of the field.
const P: U256 = uint!(0xffffffff00000001000000000000000000000000ffffffffffffffffffffffff_U256);
/// The order of the group.
const N: U256 = uint!(0xffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551_U256);
const G: ProjectivePoint = ProjectivePoint::GENERATOR;

/// The input of the precompile: the hash, `r`, `s`, and the key's coordinates.
type Input = [U256; 5];

fn bytes(input: Input) -> Vec<u8> {
    input.iter().flat_map(U256::to_be_bytes::<32>).collect()
}

/// The verdict of both libraries.
#[track_caller]
fn is_valid(input: Input) -> bool {
    let all = bytes(input);
    let (hash, signature, key) = (
        all[..32].try_into().unwrap(),
        all[32..96].try_into().unwrap(),
        all[96..].try_into().unwrap(),
    );
    let expected = DefaultCrypto.secp256r1_verify_signature(hash, signature, key);
    assert_eq!(super::verify(hash, signature, key), expected, "{input:x?}");
    expected
}

fn random(seed: u64, index: u64) -> U256 {
    keccak256([seed, index].map(u64::to_be_bytes).concat()).into()
}

fn scalar(number: U256) -> Scalar {
    Scalar::reduce(&p256::FieldBytes::from(number.to_be_bytes::<32>()))
}

fn number(scalar: Scalar) -> U256 {
    U256::from_be_slice(&scalar.to_bytes())
}

fn coordinates(point: ProjectivePoint) -> [U256; 2] {
    let encoded = point.to_affine().to_sec1_point(false);
    [encoded.x(), encoded.y()].map(|it| U256::from_be_slice(it.unwrap()))
}

/// The point with the lowest first coordinate from `x` on.
fn point_from(x: U256) -> ProjectivePoint {
    let at = |x: U256| AffinePoint::decompress(&x.to_be_bytes::<32>().into(), 0.into());
    Option::<AffinePoint>::from(at(x)).map_or_else(|| point_from(x + U256::ONE), Into::into)
}

/// A valid input, whose verification arrives at `point`. The key follows from the other values.
fn signed(hash: U256, point: ProjectivePoint, s: U256) -> Input {
    let r = scalar(coordinates(point)[0]);
    let [x, y] = coordinates((point * scalar(s) - G * scalar(hash)) * r.invert().unwrap());
    [hash, number(r), s, x, y]
}

fn edges() -> Vec<U256> {
    let around = |it: U256| [it.wrapping_sub(U256::ONE), it, it + U256::ONE];
    [U256::ZERO, N >> 1, U256::ONE << 255, N, P, P - N].into_iter().flat_map(around).collect()
}

#[test]
fn random_signatures_and_their_damaged_copies_get_the_same_verdicts() {
    for seed in 0..200 {
        let valid = signed(random(seed, 0), point_from(random(seed, 1) % P), random(seed, 2) % N);
        let [hash, r, s, x, y] = valid;
        assert!(is_valid(valid), "seed {seed}");
        // Unlike a transaction, the precompile takes a high `s` too.
        assert!(is_valid([hash, r, N - s, x, y]), "seed {seed}");
        assert!(!is_valid([hash, r, s, x, P - y]), "seed {seed}");
        for word in 0..5 {
            let mut damaged = valid;
            damaged[word] ^= U256::ONE << usize::from(random(seed, 3).byte(word));
            assert!(!is_valid(damaged), "seed {seed}");
        }
    }
}

#[test]
fn each_hash_and_each_s_of_the_group_can_be_valid() {
    for hash in edges() {
        for s in edges().into_iter().filter(|s| !s.is_zero() && *s < N) {
            assert!(is_valid(signed(hash, point_from(random(0, 0)), s)), "{hash:x}, {s:x}");
        }
    }
}

#[test]
fn an_edge_value_in_any_word_is_invalid() {
    let valid = signed(random(1, 0), point_from(random(1, 1)), random(1, 2));
    for (first, second) in (0..5).flat_map(|first| (first..5).map(move |second| (first, second))) {
        // Two zeros as the key are the point at infinity.
        for edge in edges() {
            let mut input = valid;
            (input[first], input[second]) = (edge, edge);
            assert!(!is_valid(input), "{input:x?}");
        }
    }
    // With a key at infinity, this signature would hold.
    let [r, _] = coordinates(G);
    assert!(!is_valid([U256::ONE, r, U256::ONE, U256::ZERO, U256::ZERO]));
}

#[test]
fn only_the_hash_and_the_resulting_point_are_reduced() {
    let small = U256::from(7);
    let [hash, r, s, x, y] = signed(small, point_from(N + U256::ONE), small);
    assert!(is_valid([hash, r, s, x, y]) && is_valid([hash + N, r, s, x, y]));
    assert!(!is_valid([hash, r + N, s, x, y]) && !is_valid([hash, r, s + N, x, y]));
    // With a hash of zero and `s` equal to `r`, the key is the point itself.
    for start in [U256::ONE, small] {
        let [x, y] = coordinates(point_from(start));
        assert!(is_valid([U256::ZERO, x, x, x, y]) && !is_valid([U256::ZERO, x, x, x + P, y]));
    }
}

#[test]
fn the_last_addition_may_double_a_point_but_not_cancel_it() {
    for seed in 0..20 {
        let (secret, nonce) = (scalar(random(seed, 0)), scalar(random(seed, 1)));
        let ([x, y], r) = (coordinates(G * secret), scalar(coordinates(G * nonce)[0]));
        let hash = r * secret;
        let s = number((hash + hash) * nonce.invert().unwrap());
        assert!(is_valid([number(hash), number(r), s, x, y]), "seed {seed}");
        assert!(!is_valid([number(-hash), number(r), s, x, y]), "seed {seed}");
    }
}

#[test]
fn the_precompile_works_after_the_installation() {
    assert!(super::install());
    let valid = bytes(signed(random(2, 0), G, random(2, 1)));
    assert!(verify_impl(&valid) && !verify_impl(&[1; 160]));
    assert!(warpline_crypto::with_defaults(|| verify_impl(&valid)));
}
