//! Recovers the senders of transactions in vector lanes, on any number of threads.

use std::sync::{
    OnceLock,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use alloy_consensus::{
    SignableTransaction, Signed,
    crypto::{RecoveryError, SECP256K1N_HALF, secp256k1},
    transaction::Recovered,
};
use alloy_eips::Encodable2718 as _;
use alloy_primitives::{Address, B256, Signature};
use warpline_chain::{ChainSpec, EthereumHardforks};
use warpline_crypto::{keccak256_each, recover_signers};
use warpline_primitives::{RecoveredBlock, SenderSource, Transaction};

use crate::BlockDecodeError;

/// The transactions that a thread should pass to [`senders_of`] at once. Fewer would repeat the work that they
/// share. More would divide a short block unevenly among the threads.
pub const SENDERS_PER_PART: usize = 16;

/// For each transaction, its sender or the error of its signature.
pub type Senders = Vec<Result<Address, RecoveryError>>;

/// Evaluates an expression for the signed transaction in any variant.
macro_rules! each_type {
    ($transaction:expr, $signed:ident => $value:expr) => {
        match $transaction {
            Transaction::Legacy($signed) => $value,
            Transaction::Eip2930($signed) => $value,
            Transaction::Eip1559($signed) => $value,
            Transaction::Eip4844($signed) => $value,
            Transaction::Eip7702($signed) => $value,
        }
    };
}

/// The values of `s` that a signature may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignatureRange {
    /// All values, before Homestead.
    Full,
    /// The lower half, since Homestead (EIP-2).
    LowerHalf,
}

impl SignatureRange {
    /// The range in the block with this number.
    pub fn at(chain: &ChainSpec, number: u64) -> Self {
        if chain.is_homestead_active_at_block(number) { Self::LowerHalf } else { Self::Full }
    }
}

/// The sender of each transaction, or the error of its signature. The function runs on the calling thread.
pub fn senders_of<'a>(
    transactions: impl IntoIterator<Item = &'a Transaction>,
    range: SignatureRange,
) -> Vec<Result<Address, RecoveryError>> {
    let signed = transactions.into_iter().map(|transaction| {
        each_type!(transaction, signed => (signed.tx() as &dyn SignableTransaction<Signature>, *signed.signature()))
    });
    senders_of_signed(&signed.collect::<Vec<_>>(), range)
}

/// As [`senders_of`], for transactions of any type with their signatures.
pub fn senders_of_signed(
    transactions: &[(&dyn SignableTransaction<Signature>, Signature)],
    range: SignatureRange,
) -> Senders {
    let hashes =
        hashes_of(transactions, |(transaction, _), out| transaction.encode_for_signing(out));
    let signed: Vec<_> = transactions.iter().map(|(_, signature)| *signature).zip(hashes).collect();
    let sender = |((signature, hash), signer): (&(Signature, B256), Option<Address>)| {
        if range == SignatureRange::LowerHalf && signature.s() > SECP256K1N_HALF {
            // alloy refuses the signature at once, with an error that names the rule.
            return secp256k1::recover_signer(signature, *hash);
        }
        signer.ok_or_else(RecoveryError::new)
    };
    signed.iter().zip(recover_signers(&signed)).map(sender).collect()
}

/// As [`senders_of`], but only for the transactions that name the zero address.
fn unknown_of(part: &[Recovered<Transaction>], range: SignatureRange) -> Senders {
    let unknown = part.iter().filter(|it| it.signer().is_zero());
    let mut found = senders_of(unknown.map(Recovered::inner), range).into_iter();
    part.iter()
        .filter_map(|it| if it.signer().is_zero() { found.next() } else { Some(Ok(it.signer())) })
        .collect()
}

/// The hashes that alloy would compute one by one.
pub(crate) fn hashes_of_signed(transactions: &[Recovered<Transaction>]) -> Vec<B256> {
    hashes_of(transactions, |it, out| it.encode_2718(out))
}

pub(crate) fn with_hash(transaction: Transaction, hash: B256) -> Transaction {
    each_type!(transaction, signed => {
        let signature = *signed.signature();
        Signed::new_unchecked(signed.strip_signature(), signature, hash).into()
    })
}

/// For each transaction, the hash of the bytes that `encode` appends.
fn hashes_of<T>(transactions: &[T], encode: fn(&T, &mut Vec<u8>)) -> Vec<B256> {
    let mut bytes = Vec::with_capacity(256 * transactions.len());
    let ranges = transactions.iter().map(|transaction| {
        let start = bytes.len();
        encode(transaction, &mut bytes);
        start..bytes.len()
    });
    let ranges: Vec<_> = ranges.collect();
    keccak256_each(ranges.into_iter().map(|range| &bytes[range]))
}

/// The senders of a block, which threads recover while the block is being executed.
///
/// [`decode_block_of`](crate::decode_block_of) gives a suitable block.
#[derive(Debug)]
pub struct PendingSenders<'b, T = Transaction> {
    block: &'b RecoveredBlock<T>,
    recover: fn(&[Recovered<T>]) -> Senders,
    parts: Vec<OnceLock<Senders>>,
    part_len: usize,
    /// The first part that no thread has started. Relaxed, because each part synchronises its own readers.
    next: AtomicUsize,
}

impl<'b> PendingSenders<'b> {
    /// Prepares the recovery under the rules of `chain`. The senders that `block` names do not count.
    pub fn new(block: &'b RecoveredBlock, chain: &ChainSpec) -> Self {
        let recover: fn(&[Recovered<Transaction>]) -> Senders =
            match SignatureRange::at(chain, block.number()) {
                SignatureRange::Full => {
                    |part| senders_of(part.iter().map(Recovered::inner), SignatureRange::Full)
                }
                SignatureRange::LowerHalf => {
                    |part| senders_of(part.iter().map(Recovered::inner), SignatureRange::LowerHalf)
                }
            };
        Self::with(block, recover)
    }

    /// As [`new`](Self::new), but only the zero address stands for an unknown sender.
    #[doc(hidden)]
    pub fn unknown(block: &'b RecoveredBlock, chain: &ChainSpec) -> Self {
        match SignatureRange::at(chain, block.number()) {
            SignatureRange::Full => {
                Self::with(block, |part| unknown_of(part, SignatureRange::Full))
            }
            SignatureRange::LowerHalf => {
                Self::with(block, |part| unknown_of(part, SignatureRange::LowerHalf))
            }
        }
    }
}

impl<'b, T> PendingSenders<'b, T> {
    /// Prepares the recovery for a chain with other transactions. `recover` returns one result for each of its
    /// transactions.
    pub fn with(block: &'b RecoveredBlock<T>, recover: fn(&[Recovered<T>]) -> Senders) -> Self {
        // Longer parts share more inversions, and a long block still has one for each thread.
        let part_len = SENDERS_PER_PART * (block.transactions.len() / 256).clamp(1, 4);
        let parts = block.transactions.chunks(part_len).map(|_| OnceLock::new()).collect();
        Self { block, recover, parts, part_len, next: AtomicUsize::new(0) }
    }

    /// Makes each transaction a part. Without lanes, a longer part saves nothing, and the execution waits for it.
    #[doc(hidden)]
    #[must_use]
    pub fn one_by_one(self) -> Self {
        let parts = self.block.transactions.iter().map(|_| OnceLock::new()).collect();
        Self { parts, part_len: 1, next: AtomicUsize::new(0), ..self }
    }

    /// All senders in block order. Recovers the missing ones first.
    ///
    /// # Errors
    /// [`BlockDecodeError::Sender`] for the first invalid signature.
    pub fn finish(self) -> Result<Vec<Address>, BlockDecodeError> {
        (0..self.parts.len()).for_each(|number| _ = self.part(number));
        let senders = self.parts.into_iter().filter_map(OnceLock::into_inner).flatten().enumerate();
        senders
            .map(|(index, sender)| {
                sender.map_err(|source| BlockDecodeError::Sender { index, source })
            })
            .collect()
    }

    /// Recovers a part, or waits for the thread that does.
    fn part(&self, number: usize) -> &[Result<Address, RecoveryError>] {
        self.parts[number].get_or_init(|| {
            let rest = &self.block.transactions[number * self.part_len..];
            (self.recover)(&rest[..rest.len().min(self.part_len)])
        })
    }
}

impl<T: Sync> SenderSource for PendingSenders<'_, T> {
    fn sender(&self, index: usize) -> Address {
        let number = index / self.part_len;
        while self.parts[number].get().is_none() && self.recover_part() {}
        self.part(number)[index % self.part_len].as_ref().copied().unwrap_or_default()
    }

    fn recover_part(&self) -> bool {
        let number = self.next.fetch_add(1, Relaxed);
        (number < self.parts.len()).then(|| self.part(number)).is_some()
    }

    fn open_parts(&self) -> usize {
        self.parts.len().saturating_sub(self.next.load(Relaxed))
    }
}
