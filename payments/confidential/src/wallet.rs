//! Reads balances and makes proofs. The commands and the wallet page run this same code.

use std::{fmt, iter::once};

use bytemuck::bytes_of;
use curve25519_dalek::{RistrettoPoint, Scalar};
use solana_zk_sdk::{
    encryption::{
        auth_encryption::{AeCiphertext, AeKey},
        derivation::derive_confidential_keys_from_ikm,
        elgamal::{ElGamalCiphertext, ElGamalKeypair, ElGamalPubkey},
        grouped_elgamal::GroupedElGamal,
        pedersen::{Pedersen, PedersenOpening},
    },
    zk_elgamal_proof_program::{
        build_batched_grouped_ciphertext_3_handles_validity_proof_data as prove_validity,
        build_batched_range_proof_u64_data, build_batched_range_proof_u128_data,
        build_ciphertext_commitment_equality_proof_data as prove_equality,
        build_pubkey_validity_proof_data,
    },
};
use warpline_elgamal::sum::{LOW_BITS, Sum, TRANSFER_BITS, parts, share};

use crate::{MAX_UNITS, logarithm};

/// An amount is encrypted as a low part of 16 bits and a high part. The sum of 16 million low parts fits into this many bits.
const MAX_LOW_BITS: u32 = 40;
const AES_COPY_BYTES: usize = 36;

/// Reads amounts, and proves statements about them. It cannot move money: only the account's own key can.
///
/// All amounts are in the token's smallest unit.
pub struct ViewKey {
    keypair: ElGamalKeypair,
    aes_key: AeKey,
    /// The keys that this one has replaced, newest first.
    earlier: Vec<ElGamalKeypair>,
}

/// An account in the pool: its public key, its encrypted balance, and the payments that it has not collected.
#[derive(Clone)]
pub struct Holding {
    key: [u8; 32],
    balance: Sum,
    /// The balance after the last spending, under AES. It spares the owner a search through 48 bits.
    copy: [u8; AES_COPY_BYTES],
    pending: Sum,
}

/// The readers of a payment's amount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Party {
    /// The account that pays.
    Sender,
    /// The account that is paid.
    Receiver,
    /// The auditor of the pool.
    Auditor,
}

/// The last two arguments of the contract's `pay` and `withdraw`. They fit only the present balance.
#[derive(Clone, Debug)]
pub struct Spending {
    /// The remaining balance, which only the owner can read.
    pub copy: [[u8; 32]; 2],
    /// The ciphertexts and proofs.
    pub proof: Vec<u8>,
}

impl Holding {
    /// Reads the 352 bytes that the contract's `holdingOf` returns. `None` if they are something else.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let (&key, rest) = bytes.split_first_chunk()?;
        Some(Self {
            key,
            balance: Sum::read(rest.get(..128)?)?,
            copy: *rest[128..].first_chunk()?,
            pending: Sum::read(rest.get(192..)?)?,
        })
    }

    /// The public key; `None` if the account has not registered.
    pub fn key(&self) -> Option<[u8; 32]> {
        (self.key != [0; 32]).then_some(self.key)
    }

    /// Whether a payment waits for `collect`, even one of 0. Everybody can see this.
    pub fn has_pending(&self) -> bool {
        self.pending.to_bytes() != [0; 128]
    }
}

impl fmt::Debug for ViewKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ViewKey").finish_non_exhaustive()
    }
}

impl ViewKey {
    /// Derives the key from a secret, such as `r` and `s` of a signature.
    ///
    /// # Panics
    /// Never: the library refuses only other lengths.
    pub fn new(secret: &[u8; 64]) -> Self {
        let (keypair, aes_key) =
            derive_confidential_keys_from_ikm(secret).expect("a secret of 64 bytes");
        Self { keypair, aes_key, earlier: Vec::new() }
    }

    /// The public key.
    pub fn public(&self) -> [u8; 32] {
        self.keypair.pubkey().to_bytes()
    }

    /// The public key with a proof of knowledge of its secret, 96 bytes in all.
    ///
    /// # Panics
    /// Never: the key is valid.
    pub fn registration(&self) -> Vec<u8> {
        bytes_of(&build_pubkey_validity_proof_data(&self.keypair).expect("a valid key")).to_vec()
    }

    /// A copy that also reads the payments of replaced keys. `words` is the result of the contract's `earlierKeysOf`.
    #[must_use]
    pub fn with_earlier(&self, words: &[u8]) -> Self {
        let unwrap_key = |next: &mut ElGamalKeypair, [public, wrapped]: &[[u8; 32]; 2]| {
            let secret = Scalar::from_bytes_mod_order(*wrapped) - one_time_pad(next, public)?;
            // The library panics on 0.
            if secret == Scalar::ZERO {
                return None;
            }
            *next = ElGamalKeypair::new(secret.into());
            (next.pubkey().to_bytes() == *public).then(|| next.clone())
        };
        let entries = words.as_chunks().0.as_chunks().0;
        let earlier = entries.iter().rev().scan(self.keypair.clone(), unwrap_key).collect();
        Self { keypair: self.keypair.clone(), aes_key: self.aes_key.clone(), earlier }
    }

    fn keypairs(&self) -> impl Iterator<Item = &ElGamalKeypair> {
        once(&self.keypair).chain(&self.earlier)
    }

    /// What the account can spend now; `None` if it has another key.
    pub fn available(&self, holding: &Holding) -> Option<u64> {
        if holding.key != self.public() {
            return None;
        }
        let Holding { balance, copy, .. } = holding;
        let cached_balance = if *copy == [0; AES_COPY_BYTES] {
            0
        } else {
            self.aes_key.decrypt(&AeCiphertext::from_bytes(copy)?)?
        };
        // The search covers only what has been added since the AES copy was written.
        cached_balance.checked_add(decrypt(
            &self.keypair,
            Sum { low: balance.low.subtract_amount(cached_balance), ..*balance },
            MAX_LOW_BITS,
        )?)
    }

    /// What the account has received and not collected; `None` if it has another key.
    pub fn pending(&self, holding: &Holding) -> Option<u64> {
        if holding.key != self.public() {
            return None;
        }
        decrypt(&self.keypair, holding.pending, MAX_LOW_BITS)
    }

    /// Whether the available and the pending money add up to `units`. This needs no search.
    pub fn has_total(&self, holding: &Holding, units: u64) -> bool {
        let difference = holding.balance.plus(holding.pending).joined().subtract_amount(units);
        self.keypairs().any(|it| decrypt_to_point(it, &difference) == RistrettoPoint::default())
    }

    /// Reads the 256 bytes of a payment's amount; `None` if this is not the key of `party`.
    pub fn amount(&self, encrypted: &[u8], party: Party) -> Option<u64> {
        let sum = Sum::read(&share(encrypted, party as usize))?;
        self.keypairs().find_map(|it| decrypt(it, sum, LOW_BITS))
    }

    /// Proves a payment. `None` if less is available, or if a key is wrong.
    pub fn pay(
        &self,
        holding: &Holding,
        receiver: [u8; 32],
        auditor: [u8; 32],
        units: u64,
    ) -> Option<Spending> {
        self.transfer(holding, [receiver, auditor], units, PedersenOpening::new_rand())
    }

    /// Rotates the view key: returns the last two arguments of the contract's `replaceKey`. `None` if a key is wrong.
    pub fn hand_over(
        &self,
        holding: &Holding,
        next: &Self,
        auditor: [u8; 32],
    ) -> Option<([u8; 32], Vec<u8>)> {
        // With this known opening, the contract sees that 0 remains.
        let opening = PedersenOpening::new(Scalar::ONE);
        let moved =
            self.transfer(holding, [next.public(), auditor], self.available(holding)?, opening)?;
        let wrapped =
            self.keypair.secret().get_scalar() + one_time_pad(&next.keypair, &self.public())?;
        Some((wrapped.to_bytes(), moved.proof))
    }

    fn transfer(
        &self,
        holding: &Holding,
        readers: [[u8; 32]; 2],
        units: u64,
        remainder_opening: PedersenOpening,
    ) -> Option<Spending> {
        let (remainder, [low, high]) = (self.remainder(holding, units)?, parts(units));
        let [receiver, auditor] = readers.map(|it| ElGamalPubkey::try_from(&it[..]).ok());
        let (keys, values) =
            ([self.keypair.pubkey(), &receiver?, &auditor?], [remainder, low, high, 0]);
        let (commitments, openings): (Vec<_>, Vec<_>) =
            once((Pedersen::with(remainder, &remainder_opening), remainder_opening))
                .chain([low, high, 0].map(Pedersen::new))
                .unzip();
        let encrypted =
            [1, 2].map(|at| GroupedElGamal::encrypt_with(keys, values[at], &openings[at]));
        let amount = encrypted.map(|it| it.to_bytes()).concat();
        let encrypted_remainder =
            holding.balance.joined() - Sum::read(&share(&amount, Party::Sender as usize))?.joined();
        let validity = prove_validity(
            keys[0],
            keys[1],
            keys[2],
            &encrypted[0],
            &encrypted[1],
            low,
            high,
            &openings[1],
            &openings[2],
        )
        .ok()?;
        let equality = prove_equality(
            &self.keypair,
            &encrypted_remainder,
            &commitments[0],
            &openings[0],
            remainder,
        )
        .ok()?;
        let bits = TRANSFER_BITS.map(usize::from).to_vec();
        let range = build_batched_range_proof_u128_data(
            commitments.iter().collect(),
            values.to_vec(),
            bits,
            openings.iter().collect(),
        )
        .ok()?;
        let [commitment, padding] = [0, 3].map(|at| commitments[at].to_bytes());
        Some(self.spending(
            remainder,
            &[
                &amount,
                &commitment,
                &padding,
                bytes_of(&validity.proof),
                bytes_of(&equality.proof),
                bytes_of(&range.proof),
            ],
        ))
    }

    /// Proves a withdrawal. `None` if less is available, or if the account has another key.
    pub fn withdraw(&self, holding: &Holding, units: u64) -> Option<Spending> {
        let (remainder, amount_opening) =
            (self.remainder(holding, units)?, PedersenOpening::new_rand());
        let encrypted_remainder =
            holding.balance.joined() - self.keypair.pubkey().encrypt_with(units, &amount_opening);
        let (commitment, opening) = Pedersen::new(remainder);
        let equality =
            prove_equality(&self.keypair, &encrypted_remainder, &commitment, &opening, remainder)
                .ok()?;
        let range = build_batched_range_proof_u64_data(
            vec![&commitment],
            vec![remainder],
            vec![64],
            vec![&opening],
        )
        .ok()?;
        Some(self.spending(
            remainder,
            &[
                amount_opening.as_bytes(),
                &commitment.to_bytes(),
                bytes_of(&equality.proof),
                bytes_of(&range.proof),
            ],
        ))
    }

    fn remainder(&self, holding: &Holding, units: u64) -> Option<u64> {
        self.available(holding)?.checked_sub(units).filter(|_| units <= MAX_UNITS)
    }

    fn spending(&self, remainder: u64, proof: &[&[u8]]) -> Spending {
        let mut copy = [[0; 32]; 2];
        copy.as_flattened_mut()[..AES_COPY_BYTES]
            .copy_from_slice(&self.aes_key.encrypt(remainder).to_bytes());
        Spending { copy, proof: proof.concat() }
    }
}

/// The amount times the generator.
fn decrypt_to_point(key: &ElGamalKeypair, ciphertext: &ElGamalCiphertext) -> RistrettoPoint {
    ciphertext.commitment.get_point() - key.secret().get_scalar() * ciphertext.handle.get_point()
}

/// The low part comes first, because a wrong key fails at once on the 16 bits of a payment.
fn decrypt(key: &ElGamalKeypair, sum: Sum, low_bits: u32) -> Option<u64> {
    let low = logarithm::find(decrypt_to_point(key, &sum.low), low_bits)?;
    Some((logarithm::find(decrypt_to_point(key, &sum.high), 32)? << LOW_BITS) + low)
}

/// The one-time pad for the secret of a replaced key. It is an output of HKDF, so it tells nothing about `next`.
fn one_time_pad(next: &ElGamalKeypair, replaced: &[u8; 32]) -> Option<Scalar> {
    let input = [&b"warpline replaced view key"[..], next.secret().as_bytes(), replaced].concat();
    Some(*derive_confidential_keys_from_ikm(&input).ok()?.0.secret().get_scalar())
}
