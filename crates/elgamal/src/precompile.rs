//! The function behind the precompile. It is a rule of running chains, so no result may change.
//!
//! The first byte of the input selects an operation. Sizes are in bytes, and amounts are big-endian. A balance and a
//! credit have two ciphertexts of 64 bytes: the low and the high part.
//!
//! | Byte | Operation | Input | Output |
//! |---|---|---|---|
//! | 0 | register | key (32), proof (64), salt (32) | an empty balance |
//! | 1 | transfer | keys of sender, receiver and auditor (96), balance, proof (1,440) | the rest, and the receiver's credit |
//! | 2 | withdraw | key (32), balance, amount (8), proof (928) | the rest |
//! | 3 | add | two balances | their sum |
//! | 4 | deposit | balance, amount (8) | the new balance |

use bytemuck::Pod;
use curve25519_dalek::Scalar;
use solana_zk_elgamal_proof_interface::proof_data::{
    BatchedGroupedCiphertext3HandlesValidityProofData as Validity, BatchedRangeProofU64Data,
    BatchedRangeProofU128Data, CiphertextCommitmentEqualityProofData as Equality,
    PubkeyValidityProofData,
};
use solana_zk_sdk::{
    encryption::{elgamal::ElGamalPubkey, pedersen::PedersenOpening},
    zk_elgamal_proof_program::VerifyZkProof,
};

use crate::{
    MAX_UNITS,
    sum::{Sum, TRANSFER_BITS, parts, share},
};

type Operation = fn(&[u8]) -> Option<Vec<u8>>;

/// Each operation with its gas, which buys no more time than that of `ecrecover` (docs/confidential.md).
const OPERATIONS: [(u64, Operation); 5] = [
    (30_000, register),
    (400_000, transfer),
    (250_000, withdraw),
    (10_000, add),
    (15_000, deposit),
];
const UNKNOWN_GAS: u64 = 100;
const NO_HIGH_PART: [u8; 64] = [0; 64];

fn operation(input: &[u8]) -> Option<&'static (u64, Operation)> {
    OPERATIONS.get(usize::from(*input.first()?))
}

/// The gas of a call, whether its input is valid or not.
pub fn gas(input: &[u8]) -> u64 {
    operation(input).map_or(UNKNOWN_GAS, |(gas, _)| *gas)
}

/// The output of a call. `None` if the input is invalid; the precompile then returns no bytes.
pub fn run(input: &[u8]) -> Option<Vec<u8>> {
    operation(input)?.1(&input[1..])
}

fn fields<const N: usize>(mut input: &[u8], sizes: [usize; N]) -> Option<[&[u8]; N]> {
    (input.len() == sizes.iter().sum::<usize>())
        .then(|| sizes.map(|size| input.split_off(..size).unwrap_or_default()))
}

/// `pieces` are the statement and the proof, in the library's layout.
fn verify<T: Pod + VerifyZkProof>(pieces: &[&[u8]]) -> Option<()> {
    bytemuck::try_from_bytes::<T>(&pieces.concat()).ok()?.verify_proof().ok()
}

/// The library's statement has room for eight commitments.
fn verify_range<T: Pod + VerifyZkProof>(
    commitments: &[&[u8]],
    bits: &[u8],
    proof: &[u8],
) -> Option<()> {
    let unused = 8 - bits.len();
    verify::<T>(&[&commitments.concat(), &vec![0; 32 * unused], bits, &vec![0; unused], proof])
}

fn units(bytes: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(bytes.try_into().ok()?)).filter(|it| *it <= MAX_UNITS)
}

/// The salt makes each account's ciphertext unique, so a proof fits no other account, contract or chain.
fn register(input: &[u8]) -> Option<Vec<u8>> {
    let [key, proof, salt] = fields(input, [32, 64, 32])?;
    verify::<PubkeyValidityProofData>(&[key, proof])?;
    let opening = PedersenOpening::new(Scalar::from_bytes_mod_order(salt.try_into().ok()?));
    Some(
        [ElGamalPubkey::try_from(key).ok()?.encrypt_with(0_u64, &opening).to_bytes(), NO_HIGH_PART]
            .concat(),
    )
}

fn transfer(input: &[u8]) -> Option<Vec<u8>> {
    let [keys, balance, amount, commitment, padding, validity, equality, range] =
        fields(input, [96, 128, 256, 32, 32, 192, 192, 736])?;
    // The library takes an empty key as "no auditor".
    if keys[64..] == [0; 32] {
        return None;
    }
    let rest = (Sum::read(balance)?.joined() - Sum::read(&share(amount, 0))?.joined()).to_bytes();
    verify::<Validity>(&[keys, amount, validity])?;
    verify::<Equality>(&[&keys[..32], &rest, commitment, equality])?;
    verify_range::<BatchedRangeProofU128Data>(
        &[commitment, &amount[..32], &amount[128..160], padding],
        &TRANSFER_BITS,
        range,
    )?;
    Some([&rest[..], &NO_HIGH_PART, &share(amount, 1)].concat())
}

/// The owner encrypts the amount with a public opening. Without it, an incoming payment could cancel the balance's
/// opening, and the library refuses such a ciphertext.
fn withdraw(input: &[u8]) -> Option<Vec<u8>> {
    let [key, balance, amount, opening, commitment, equality, range] =
        fields(input, [32, 128, 8, 32, 32, 192, 672])?;
    let taken = ElGamalPubkey::try_from(key)
        .ok()?
        .encrypt_with(units(amount)?, &PedersenOpening::from_bytes(opening)?);
    let rest = (Sum::read(balance)?.joined() - taken).to_bytes();
    verify::<Equality>(&[key, &rest, commitment, equality])?;
    verify_range::<BatchedRangeProofU64Data>(&[commitment], &[64], range)?;
    Some([rest, NO_HIGH_PART].concat())
}

fn add(input: &[u8]) -> Option<Vec<u8>> {
    let [first, second] = fields(input, [128, 128])?;
    Some(Sum::read(first)?.plus(Sum::read(second)?).to_bytes())
}

fn deposit(input: &[u8]) -> Option<Vec<u8>> {
    let [balance, amount] = fields(input, [128, 8])?;
    let (balance, [low, high]) = (Sum::read(balance)?, parts(units(amount)?));
    Some(Sum { low: balance.low.add_amount(low), high: balance.high.add_amount(high) }.to_bytes())
}
