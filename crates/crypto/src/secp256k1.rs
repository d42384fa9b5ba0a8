//! Recovers the signers of ECDSA signatures on secp256k1, one signature in each vector lane. A single
//! signature runs the same formulas in ordinary registers.
//!
//! The public key of a signature `(r, s)` over the hash `z` is `(s / r) R - (z / r) G`, where `R` is the point
//! with the x-coordinate `r` (SEC 1, section 4.1.6).
//!
//! The lanes answer only if they have met no special case. libsecp256k1 decides on all other signatures:
//! invalid ones, and valid ones whose sum meets two points with the same x-coordinate. So the lanes never
//! reject a signature.

#[cfg(test)]
mod bounds;
mod digits;
mod field;
mod modulus;
mod point;
mod sum;
#[cfg(test)]
mod tests;

use ::secp256k1::{
    Message,
    ecdsa::{RecoverableSignature, RecoveryId},
};
use alloy_primitives::{Address, B256, Signature, U256};

use crate::{
    Simd, keccak256_each,
    lanes::{self, Kernel, Lanes},
};
use digits::Halves;
use field::{FULL, NARROW, WIDE};
use modulus::{ORDER, PRIME};
use sum::{Sum, Terms};

/// The most signatures that share their inversions. More gain nothing.
const BATCH: usize = 64;

/// The address that has signed each hash, in the same order. An invalid signature gives `None`.
///
/// The results are those of libsecp256k1. Like that library, the function accepts a high `s`, which Ethereum
/// forbids in transactions since Homestead (EIP-2). It runs on the calling thread. Batches of 16 or more
/// signatures reach nearly the full speed. The first batch of a process prepares a table of 320 KiB.
pub fn recover_signers(signed: &[(Signature, B256)]) -> Vec<Option<Address>> {
    recover_with(Simd::active(), signed)
}

fn recover_with(simd: Simd, signed: &[(Signature, B256)]) -> Vec<Option<Address>> {
    let mut signers = Vec::with_capacity(signed.len());
    for batch in signed.chunks(BATCH) {
        let in_lanes = in_lanes(simd, batch);
        signers.extend(batch.iter().enumerate().map(|(index, (signature, hash))| {
            in_lanes.get(index).copied().flatten().or_else(|| by_library(signature, hash))
        }));
    }
    signers
}

fn by_library(signature: &Signature, hash: &B256) -> Option<Address> {
    let parity = if signature.v() { RecoveryId::One } else { RecoveryId::Zero };
    let signature = RecoverableSignature::from_compact(&signature.as_bytes()[..64], parity).ok()?;
    let key = signature.recover_ecdsa(Message::from_digest(hash.0)).ok()?;
    Some(Address::from_raw_public_key(&key.serialize_uncompressed()[1..]))
}

/// The signers that the lanes can find. The list is empty without vector instructions, and in an unoptimised build.
pub(crate) fn in_lanes(simd: Simd, signed: &[(Signature, B256)]) -> Vec<Option<Address>> {
    // By llvm-mca, two lanes of NEON are slower than the library. Without the optimiser, each inlined
    // value has its own place on the stack, and the frames exceed a thread's 2 MiB.
    if cfg!(unoptimised) || matches!(simd, Simd::Portable | Simd::Neon) {
        return Vec::new();
    }
    signers_by(signed, |terms| lanes::run(simd, Sums(terms)).unwrap_or_default())
}

/// The signers whose public keys `sums` finds.
fn signers_by(
    signed: &[(Signature, B256)],
    sums: impl FnOnce(&[Terms]) -> Vec<Option<Sum>>,
) -> Vec<Option<Address>> {
    let is_scalar = |number: U256| !number.is_zero() && number < ORDER.value;
    let is_in_range =
        |index: &usize| is_scalar(signed[*index].0.r()) && is_scalar(signed[*index].0.s());
    let indices: Vec<usize> = (0..signed.len()).filter(is_in_range).collect();
    let terms = terms_of(indices.iter().map(|index| &signed[*index]));
    let sums = sums(&terms);
    let found = indices.into_iter().zip(sums).filter_map(|(index, sum)| Some((index, sum?)));
    let (indices, sums): (Vec<usize>, Vec<Sum>) = found.unzip();
    let mut signers = vec![None; signed.len()];
    for (index, hash) in indices.into_iter().zip(keccak256_each(public_keys(&sums))) {
        signers[index] = Some(Address::from_word(hash));
    }
    signers
}

/// The terms of each public key. Each `r` and `s` must be above zero and below the order.
fn terms_of<'a>(signed: impl Iterator<Item = &'a (Signature, B256)> + Clone) -> Vec<Terms> {
    let inverses = ORDER.inverses(signed.clone().map(|(signature, _)| signature.r()).collect());
    let terms = signed.zip(inverses).map(|((signature, hash), inverse)| {
        let minus_hash = ORDER.negate(ORDER.reduce(U256::from_be_bytes(hash.0)));
        Terms {
            x: signature.r(),
            is_y_odd: signature.v(),
            of_point: Halves::of(ORDER.multiply(signature.s(), inverse)),
            of_generator: Halves::of(ORDER.multiply(minus_hash, inverse)),
        }
    });
    terms.collect()
}

/// The affine coordinates of each sum, as the 64 bytes whose hash gives the address.
fn public_keys(sums: &[Sum]) -> impl Iterator<Item = [u8; 64]> {
    let inverses = PRIME.inverses(sums.iter().map(|sum| sum.z).collect());
    sums.iter().zip(inverses).map(|(sum, inverse)| {
        let (x, y) = sum.affine(inverse);
        let mut key = [0; 64];
        key[..32].copy_from_slice(&x.to_be_bytes::<32>());
        key[32..].copy_from_slice(&y.to_be_bytes::<32>());
        key
    })
}

/// Computes the sum of each [`Terms`].
struct Sums<'a>(&'a [Terms]);

impl Kernel for Sums<'_> {
    type Output = Vec<Option<Sum>>;
    const MULTIPLIES: bool = true;

    fn lanes(&self) -> usize {
        self.0.len()
    }

    fn run<V: Lanes>(self) -> Self::Output {
        V::enabled(
            #[inline(always)]
            || {
                if const { V::COUNT == 1 } {
                    sum::sums::<V, FULL>(self.0)
                } else if V::HAS_IFMA {
                    sum::sums::<V, WIDE>(self.0)
                } else {
                    sum::sums::<V, NARROW>(self.0)
                }
            },
        )
    }
}
