//! Finds a small amount from its multiple of the generator, by baby steps and giant steps.
//!
//! The library's search ends at 2^32, which the low parts of many credits exceed. It also takes its longest time for each amount.

use std::{collections::HashMap, iter::successors, sync::LazyLock};

use curve25519_dalek::{
    RistrettoPoint, Scalar, constants::RISTRETTO_BASEPOINT_POINT, ristretto::CompressedRistretto,
};
use solana_zk_sdk::encryption::pedersen::H;

const TABLE: u64 = 1 << 16;
/// The points that share one inversion.
const BATCH: usize = 64;

/// The doubled encodings of `start`, `start + step`, and so on. Adding `H` keeps the identity out of the inversion.
fn walk(start: RistrettoPoint, step: RistrettoPoint) -> impl Iterator<Item = CompressedRistretto> {
    let mut points = successors(Some(start + *H), move |it| Some(it + step));
    std::iter::repeat_with(move || {
        RistrettoPoint::double_and_compress_batch(&Vec::from_iter(points.by_ref().take(BATCH)))
    })
    .flatten()
}

/// `None` if the amount has more than `bits` bits, which are at least 16. The time grows with the amount.
pub(crate) fn find(point: RistrettoPoint, bits: u32) -> Option<u64> {
    static SMALL: LazyLock<HashMap<CompressedRistretto, u16>> = LazyLock::new(|| {
        walk(RistrettoPoint::default(), RISTRETTO_BASEPOINT_POINT).zip(0..=u16::MAX).collect()
    });
    let candidates = walk(point, -RistrettoPoint::mul_base(&Scalar::from(TABLE)));
    (0..(1 << bits) / TABLE)
        .zip(candidates)
        .find_map(|(steps, it)| Some(steps * TABLE + u64::from(*SMALL.get(&it)?)))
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
            (64 * TABLE, 32),
            (70_000 * 65_535, 40),
        ] {
            let point = RistrettoPoint::mul_base(&Scalar::from(units));
            assert_eq!(find(point, bits), (units < 1 << bits).then_some(units));
        }
    }
}
