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

/// The low parts of 16 million credits fit into this many bits.
const MOST_LOW_BITS: u32 = 40;
const COPY_BYTES: usize = 36;

/// Reads amounts, and proves statements about them. It cannot move money: only the account's own key can.
///
/// All amounts are in the token's smallest unit.
pub struct ViewKey {
    pair: ElGamalKeypair,
    for_copies: AeKey,
    /// The keys that this one has replaced, newest first.
    earlier: Vec<ElGamalKeypair>,
}

/// What the contract stores for an account.
#[derive(Clone)]
pub struct Holding {
    key: [u8; 32],
    balance: Sum,
    /// The balance after the last spending, under AES. It spares the owner a search through 48 bits.
    copy: [u8; COPY_BYTES],
    pending: Sum,
}

/// The readers of a payment's amount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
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
#[non_exhaustive]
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
    #[doc(hidden)]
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
        let (pair, for_copies) =
            derive_confidential_keys_from_ikm(secret).expect("a secret of 64 bytes");
        Self { pair, for_copies, earlier: Vec::new() }
    }

    /// The public key.
    pub fn public(&self) -> [u8; 32] {
        self.pair.pubkey().to_bytes()
    }

    /// The public key with a proof that it has a secret, 96 bytes in all.
    ///
    /// # Panics
    /// Never: the key is valid.
    pub fn registration(&self) -> Vec<u8> {
        bytes_of(&build_pubkey_validity_proof_data(&self.pair).expect("a valid key")).to_vec()
    }

    /// A copy that also reads the payments of replaced keys. `words` is the result of the contract's `earlierKeysOf`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_earlier(&self, words: &[u8]) -> Self {
        let unwrap = |next: &mut ElGamalKeypair, [public, wrapped]: &[[u8; 32]; 2]| {
            let secret = Scalar::from_bytes_mod_order(*wrapped) - pad(next, public)?;
            // The library panics on 0.
            *next = ElGamalKeypair::new(Some(secret).filter(|it| *it != Scalar::ZERO)?.into());
            (next.pubkey().to_bytes() == *public).then(|| next.clone())
        };
        let entries = words.as_chunks().0.as_chunks().0;
        let earlier = entries.iter().rev().scan(self.pair.clone(), unwrap).collect();
        Self { pair: self.pair.clone(), for_copies: self.for_copies.clone(), earlier }
    }

    fn pairs(&self) -> impl Iterator<Item = &ElGamalKeypair> {
        once(&self.pair).chain(&self.earlier)
    }

    /// What the account can spend now; `None` if it has another key.
    pub fn available(&self, holding: &Holding) -> Option<u64> {
        let Holding { balance, copy, .. } = Some(holding).filter(|it| it.key == self.public())?;
        let copied = if *copy == [0; COPY_BYTES] {
            0
        } else {
            self.for_copies.decrypt(&AeCiphertext::from_bytes(copy)?)?
        };
        copied.checked_add(decrypt(
            &self.pair,
            Sum { low: balance.low.subtract_amount(copied), ..*balance },
            MOST_LOW_BITS,
        )?)
    }

    /// What the account has received and not collected; `None` if it has another key.
    pub fn pending(&self, holding: &Holding) -> Option<u64> {
        decrypt(
            &self.pair,
            Some(holding).filter(|it| it.key == self.public())?.pending,
            MOST_LOW_BITS,
        )
    }

    /// Whether the available and the pending money add up to `units`. This needs no search.
    pub fn has_total(&self, holding: &Holding, units: u64) -> bool {
        let rest = holding.balance.plus(holding.pending).joined().subtract_amount(units);
        self.pairs().any(|it| point(it, &rest) == RistrettoPoint::default())
    }

    /// Reads the 256 bytes of a payment's amount; `None` if this is not the key of `party`.
    pub fn amount(&self, encrypted: &[u8], party: Party) -> Option<u64> {
        let sum = Sum::read(&share(encrypted, party as usize))?;
        self.pairs().find_map(|it| decrypt(it, sum, LOW_BITS))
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

    /// The last two arguments of the contract's `replaceKey`. `None` if a key is wrong.
    #[doc(hidden)]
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
        let wrapped = self.pair.secret().get_scalar() + pad(&next.pair, &self.public())?;
        Some((wrapped.to_bytes(), moved.proof))
    }

    fn transfer(
        &self,
        holding: &Holding,
        readers: [[u8; 32]; 2],
        units: u64,
        opening_of_rest: PedersenOpening,
    ) -> Option<Spending> {
        let (left, [low, high]) = (self.left(holding, units)?, parts(units));
        let [receiver, auditor] = readers.map(|it| ElGamalPubkey::try_from(&it[..]).ok());
        let (keys, values) = ([self.pair.pubkey(), &receiver?, &auditor?], [left, low, high, 0]);
        let (commitments, openings): (Vec<_>, Vec<_>) =
            once((Pedersen::with(left, &opening_of_rest), opening_of_rest))
                .chain([low, high, 0].map(Pedersen::new))
                .unzip();
        let encrypted =
            [1, 2].map(|at| GroupedElGamal::encrypt_with(keys, values[at], &openings[at]));
        let amount = encrypted.map(|it| it.to_bytes()).concat();
        let rest =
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
        let equality =
            prove_equality(&self.pair, &rest, &commitments[0], &openings[0], left).ok()?;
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
            left,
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
        let (left, public) = (self.left(holding, units)?, PedersenOpening::new_rand());
        let rest = holding.balance.joined() - self.pair.pubkey().encrypt_with(units, &public);
        let (commitment, opening) = Pedersen::new(left);
        let equality = prove_equality(&self.pair, &rest, &commitment, &opening, left).ok()?;
        let range = build_batched_range_proof_u64_data(
            vec![&commitment],
            vec![left],
            vec![64],
            vec![&opening],
        )
        .ok()?;
        Some(self.spending(
            left,
            &[
                public.as_bytes(),
                &commitment.to_bytes(),
                bytes_of(&equality.proof),
                bytes_of(&range.proof),
            ],
        ))
    }

    fn left(&self, holding: &Holding, units: u64) -> Option<u64> {
        self.available(holding)?.checked_sub(units).filter(|_| units <= MAX_UNITS)
    }

    fn spending(&self, left: u64, proof: &[&[u8]]) -> Spending {
        let mut copy = [[0; 32]; 2];
        copy.as_flattened_mut()[..COPY_BYTES]
            .copy_from_slice(&self.for_copies.encrypt(left).to_bytes());
        Spending { copy, proof: proof.concat() }
    }
}

/// The amount times the generator.
fn point(key: &ElGamalKeypair, ciphertext: &ElGamalCiphertext) -> RistrettoPoint {
    ciphertext.commitment.get_point() - key.secret().get_scalar() * ciphertext.handle.get_point()
}

/// The low part comes first, because a wrong key fails at once on the 16 bits of a payment.
fn decrypt(key: &ElGamalKeypair, sum: Sum, low_bits: u32) -> Option<u64> {
    let low = logarithm::find(point(key, &sum.low), low_bits)?;
    Some((logarithm::find(point(key, &sum.high), 32)? << LOW_BITS) + low)
}

/// The one-time pad for the secret of a replaced key. It is an output of HKDF, so it tells nothing about `next`.
fn pad(next: &ElGamalKeypair, replaced: &[u8; 32]) -> Option<Scalar> {
    let input = [&b"warpline replaced view key"[..], next.secret().as_bytes(), replaced].concat();
    Some(*derive_confidential_keys_from_ikm(&input).ok()?.0.secret().get_scalar())
}
