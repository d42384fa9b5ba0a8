//! Keccak-256 in vector lanes: each lane hashes one input, and then takes the next.
//!
//! The permutation is Keccak-f\[1600\] of FIPS 202, section 3. Ethereum uses the original padding, not that of
//! SHA-3.

use std::cmp::Reverse;

use alloy_primitives::B256;

use crate::{
    Simd,
    lanes::{self, Kernel, Lanes, MAX_LANES, Words, unroll},
};

/// The bytes of input that one permutation absorbs.
const RATE: usize = 136;

/// The length of a full branch node is below this. Sorting pays only for longer inputs.
const SHORT: usize = 4 * RATE;

/// The rotation of each word, by `x + 5 y`.
const ROTATIONS: [u32; 25] =
    [0, 1, 62, 28, 27, 36, 44, 6, 55, 20, 3, 10, 43, 25, 39, 41, 45, 15, 21, 8, 18, 2, 61, 56, 14];

/// The constant of each round, from the shift register of FIPS 202, algorithm 5.
const ROUND_CONSTANTS: [u64; 24] = {
    let (mut constants, mut register, mut step) = ([0; 24], 1_u8, 0);
    while step < 24 * 7 {
        constants[step / 7] |= ((register & 1) as u64) << ((1 << (step % 7)) - 1);
        register = (register << 1) ^ ((register >> 7) * 0x71);
        step += 1;
    }
    constants
};

/// The Keccak-256 hash of each input, in the same order. Four or more inputs are several times as fast as
/// single ones.
pub fn keccak256_each<T: AsRef<[u8]>>(inputs: impl IntoIterator<Item = T>) -> Vec<B256> {
    let inputs: Vec<T> = inputs.into_iter().collect();
    hash_each(Simd::active(), inputs.iter().map(AsRef::as_ref).enumerate().collect())
}

/// The Keccak-256 hash of one input. With AVX-512, even a single lane is faster than scalar code.
#[doc(hidden)]
pub fn keccak256(input: impl AsRef<[u8]>) -> B256 {
    hash_one(Simd::active(), input.as_ref())
}

fn hash_one(simd: Simd, input: &[u8]) -> B256 {
    let in_lane =
        matches!(simd, Simd::Avx512 | Simd::Avx512Ifma).then(|| lanes::run(simd, One(input)));
    in_lane.flatten().unwrap_or_else(|| alloy_primitives::keccak256(input))
}

/// Hashes the same input in all lanes.
struct One<'a>(&'a [u8]);

impl Kernel for One<'_> {
    type Output = B256;
    const MULTIPLIES: bool = false;

    fn lanes(&self) -> usize {
        1
    }

    fn run<V: Lanes>(self) -> B256 {
        let (blocks, rest) = self.0.as_chunks();
        let (last, mut hash) = (padded(rest), [[0; MAX_LANES]; 4]);
        V::enabled(
            #[inline(always)]
            || {
                let mut state = [V::splat(0); 25];
                for index in 0..=blocks.len() {
                    let words = blocks.get(index).unwrap_or(&last).as_chunks().0;
                    unroll!(at in [0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16] {
                        state[at] = state[at].xor(V::splat(u64::from_le_bytes(words[at])));
                    });
                    permute(&mut state);
                }
                unroll!(at in [0 1 2 3] { state[at].store(&mut hash[at]) });
            },
        );
        hash_in(&hash, 0)
    }
}

/// An input, and the index of its hash.
type Input<'a> = (usize, &'a [u8]);

fn hash_each(simd: Simd, mut inputs: Vec<Input<'_>>) -> Vec<B256> {
    let mut hashes = vec![B256::ZERO; inputs.len()];
    if inputs.iter().any(|(_, input)| input.len() >= SHORT) {
        // A long input at the end would keep one lane busy alone.
        inputs.sort_unstable_by_key(|(_, input)| Reverse(input.len()));
    }
    let blocks = |input: &[u8]| input.len() / RATE + 1;
    let mut total: usize = inputs.iter().map(|(_, input)| blocks(input)).sum();
    let mut inputs = inputs.as_slice();
    // An input of more than two thirds of the work is faster alone.
    while let [(index, input), rest @ ..] = inputs
        && 3 * blocks(input) > 2 * total
    {
        hashes[*index] = hash_one(simd, input);
        total -= blocks(input);
        inputs = rest;
    }
    if !inputs.is_empty() && lanes::run(simd, Many { inputs, hashes: &mut hashes }).is_none() {
        for (index, input) in inputs {
            hashes[*index] = hash_one(simd, input);
        }
    }
    hashes
}

/// Hashes an input in each lane.
struct Many<'a> {
    inputs: &'a [Input<'a>],
    hashes: &'a mut [B256],
}

impl Kernel for Many<'_> {
    type Output = ();
    const MULTIPLIES: bool = false;

    fn lanes(&self) -> usize {
        self.inputs.len()
    }

    fn run<V: Lanes>(self) {
        let mut waiting = self.inputs.iter().copied();
        // The part of each lane's input that it has not absorbed.
        let mut unread: [Option<Input<'_>>; MAX_LANES] = [None; MAX_LANES];
        let mut state = [V::enabled(
            #[inline(always)]
            || V::splat(0),
        ); 25];
        let mut words = [[0; MAX_LANES]; 4];
        let mut blocks = [[0; MAX_LANES]; RATE / 8];
        loop {
            let mut continues = [0; MAX_LANES];
            let mut ends = [None; MAX_LANES];
            let mut is_idle = true;
            for lane in 0..V::COUNT {
                continues[lane] = if unread[lane].is_some() { u64::MAX } else { 0 };
                let Some((index, input)) = unread[lane].take().or_else(|| waiting.next()) else {
                    continue;
                };
                is_idle = false;
                if let Some((block, rest)) = input.split_first_chunk() {
                    put_block(&mut blocks, lane, block);
                    unread[lane] = Some((index, rest));
                } else {
                    put_block(&mut blocks, lane, &padded(input));
                    ends[lane] = Some(index);
                }
            }
            if is_idle {
                return;
            }
            // Only this part has the vector's features. The compiler would use wide instructions for the copies above.
            V::enabled(
                #[inline(always)]
                || {
                    let continues = V::load(&continues);
                    unroll!(at in [0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16] {
                        state[at] = state[at].and(continues).xor(V::load(&blocks[at]));
                    });
                    unroll!(at in [17 18 19 20 21 22 23 24] { state[at] = state[at].and(continues) });
                    permute(&mut state);
                    unroll!(at in [0 1 2 3] { state[at].store(&mut words[at]) });
                },
            );
            for (lane, index) in ends[..V::COUNT].iter().enumerate() {
                if let Some(index) = index {
                    self.hashes[*index] = hash_in(&words, lane);
                }
            }
        }
    }
}

/// The last block of an input, whose `rest` is shorter than a block.
#[inline(always)]
fn padded(rest: &[u8]) -> [u8; RATE] {
    let mut block = [0; RATE];
    block[..rest.len()].copy_from_slice(rest);
    block[rest.len()] = 1;
    block[RATE - 1] |= 0x80;
    block
}

#[inline(always)]
fn put_block(blocks: &mut [Words; RATE / 8], lane: usize, block: &[u8; RATE]) {
    for (words, word) in blocks.iter_mut().zip(block.as_chunks().0) {
        words[lane] = u64::from_le_bytes(*word);
    }
}

#[inline(always)]
fn hash_in(state: &[Words; 4], lane: usize) -> B256 {
    let mut hash = B256::ZERO;
    for (bytes, words) in hash.as_chunks_mut().0.iter_mut().zip(state) {
        *bytes = words[lane].to_le_bytes();
    }
    hash
}

#[inline(always)]
fn permute<V: Lanes>(state: &mut [V; 25]) {
    for constants in ROUND_CONSTANTS.as_chunks::<2>().0 {
        *state = round(&round(state, constants[0]), constants[1]);
    }
}

/// The steps θ, ρ, π, χ and ι, one row of the result at a time.
#[inline(always)]
fn round<V: Lanes>(state: &[V; 25], constant: u64) -> [V; 25] {
    let mut parity = [state[0]; 5];
    unroll!(x in [0 1 2 3 4] {
        let upper = state[x].xor(state[x + 5]).xor(state[x + 10]);
        parity[x] = upper.xor(state[x + 15]).xor(state[x + 20]);
    });
    let mut effect = parity;
    unroll!(x in [0 1 2 3 4] {
        effect[x] = parity[(x + 4) % 5].xor(parity[(x + 1) % 5].rotate_left(1));
    });
    let mut next = *state;
    unroll!(y in [0 1 2 3 4] {
        let mut row = parity;
        unroll!(x in [0 1 2 3 4] {
            let from = (x + 3 * y) % 5 + 5 * x;
            row[x] = state[from].xor_and_rotate(effect[from % 5], ROTATIONS[from]);
        });
        unroll!(x in [0 1 2 3 4] {
            next[x + 5 * y] = row[x].xor(row[(x + 1) % 5].and_not(row[(x + 2) % 5]));
        });
    });
    next[0] = next[0].xor(V::splat(constant));
    next
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn assert_hashes(inputs: &[&[u8]]) {
        let expected: Vec<_> = inputs.iter().map(alloy_primitives::keccak256).collect();
        for simd in Simd::supported() {
            let found = hash_each(simd, inputs.iter().copied().enumerate().collect());
            assert_eq!(found, expected, "{simd}");
            assert!(inputs.iter().map(|it| hash_one(simd, it)).eq(found), "{simd}");
        }
    }

    #[test]
    fn inputs_of_every_length_have_alloys_hashes() {
        let bytes: Vec<u8> = (0..=255).cycle().step_by(7).take(6 * RATE).collect();
        let inputs: Vec<_> = (0..=bytes.len()).map(|len| &bytes[bytes.len() - len..]).collect();
        assert_hashes(&inputs);
        for count in 0..=2 * MAX_LANES + 1 {
            assert_hashes(&inputs[RATE - 3..][..count]);
        }
    }

    proptest! {
        #[test]
        fn short_and_long_inputs_share_the_lanes(
            inputs in vec(prop_oneof![9 => vec(any::<u8>(), 0..300), 1 => vec(any::<u8>(), 0..5000)], 0..20),
        ) {
            assert_hashes(&inputs.iter().map(Vec::as_slice).collect::<Vec<_>>());
        }
    }
}
