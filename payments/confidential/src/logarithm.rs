//! Solves the discrete logarithm of a small amount with the baby-step giant-step algorithm.
//!
//! The search of `solana-zk-sdk` ends at 2^32, which the summed low parts of many received payments exceed. It also
//! takes its worst-case time for each amount.

use std::{collections::HashMap, iter::successors, sync::LazyLock};

use curve25519_dalek::{
    RistrettoPoint, Scalar, constants::RISTRETTO_BASEPOINT_POINT, ristretto::CompressedRistretto,
};
use solana_zk_sdk::encryption::pedersen::H;

const BABY_STEPS: u64 = 1 << 16;
/// The number of points whose compression shares one field inversion.
const BATCH_SIZE: usize = 64;

/// Encodes each point `P` of `start`, `start + step`, and so on as `2 * (P + H)`. Only doubled points can be
/// compressed in a batch. Adding the Pedersen generator `H` keeps the identity out of the batch inversion.
fn encoded_steps(
    start: RistrettoPoint,
    step: RistrettoPoint,
) -> impl Iterator<Item = CompressedRistretto> {
    let mut points = successors(Some(start + *H), move |it| Some(it + step));
    std::iter::repeat_with(move || {
        RistrettoPoint::double_and_compress_batch(&Vec::from_iter(points.by_ref().take(BATCH_SIZE)))
    })
    .flatten()
}

/// `None` if the amount has more than `bits` bits, which are at least 16. The time grows with the amount.
pub(crate) fn find(point: RistrettoPoint, bits: u32) -> Option<u64> {
    static BABY_STEP_TABLE: LazyLock<HashMap<CompressedRistretto, u16>> = LazyLock::new(|| {
        encoded_steps(RistrettoPoint::default(), RISTRETTO_BASEPOINT_POINT)
            .zip(0..=u16::MAX)
            .collect()
    });
    let candidates = encoded_steps(point, -RistrettoPoint::mul_base(&Scalar::from(BABY_STEPS)));
    (0..(1 << bits) / BABY_STEPS).zip(candidates).find_map(|(giant_steps, it)| {
        Some(giant_steps * BABY_STEPS + u64::from(*BABY_STEP_TABLE.get(&it)?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_covers_its_range_and_no_more() {
        for (units, bits) in [
            (0, 16),
            (65_535, 16),
            (65_536, 16),
            (65_536, 17),
            (64 * BABY_STEPS, 32),
            (70_000 * 65_535, 40),
        ] {
            let point = RistrettoPoint::mul_base(&Scalar::from(units));
            assert_eq!(find(point, bits), (units < 1 << bits).then_some(units));
        }
    }
}
