//! An encrypted amount in two parts. Decryption solves a discrete logarithm by a search, and each part is small enough for it.

use solana_zk_sdk::encryption::elgamal::ElGamalCiphertext;

pub const LOW_BITS: u32 = 16;
/// What the range proof of a transfer covers: the remaining balance, both parts of the amount, and a padding to 128 bits.
pub const TRANSFER_BITS: [u8; 4] = [64, 16, 32, 16];

/// The amount is `low + 65,536 * high`. Zero bytes are the amount 0.
#[derive(Clone, Copy, Debug)]
pub struct Sum {
    pub low: ElGamalCiphertext,
    pub high: ElGamalCiphertext,
}

/// The low and the high part of an amount.
pub const fn parts(units: u64) -> [u64; 2] {
    [units % (1 << LOW_BITS), units >> LOW_BITS]
}

impl Sum {
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let (low, high) = bytes.split_at_checked(64)?;
        Some(Self {
            low: ElGamalCiphertext::from_bytes(low)?,
            high: ElGamalCiphertext::from_bytes(high)?,
        })
    }

    pub fn to_bytes(self) -> Vec<u8> {
        [self.low.to_bytes(), self.high.to_bytes()].concat()
    }

    pub fn plus(self, other: Self) -> Self {
        Self { low: self.low + other.low, high: self.high + other.high }
    }

    /// One ciphertext of the whole amount.
    pub fn joined(self) -> ElGamalCiphertext {
        self.low + (0..LOW_BITS).fold(self.high, |it, _| it + it)
    }
}

/// The [`Sum`] for one party of a payment. Each part of `amount` has a commitment, and a handle for each of three parties.
pub fn share(amount: &[u8], party: usize) -> Vec<u8> {
    amount
        .as_chunks::<128>()
        .0
        .iter()
        .flat_map(|part| [&part[..32], &part[32 * (party + 1)..][..32]])
        .flatten()
        .copied()
        .collect()
}
