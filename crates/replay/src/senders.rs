//! Recovers the senders of transactions in vector lanes, on any number of threads.

use std::sync::{
    OnceLock,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use alloy_consensus::{
    SignableTransaction as _, Signed,
    crypto::{RecoveryError, SECP256K1N_HALF},
    transaction::SignerRecoverable as _,
};
use alloy_eips::Encodable2718 as _;
use alloy_primitives::{Address, B256};
use warpline_chain::{ChainSpec, EthereumHardforks};
use warpline_crypto::{keccak256_each, recover_signers};
use warpline_primitives::{RecoveredBlock, SenderSource, Transaction};

use crate::BlockDecodeError;

/// The transactions that a thread should pass to [`senders_of`] at once. Fewer would repeat the work that they
/// share. More would divide a block unevenly among the threads.
pub const SENDERS_PER_PART: usize = 16;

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
    let transactions: Vec<_> = transactions.into_iter().collect();
    let hashes = hashes_of(&transactions, |transaction, out| {
        each_type!(transaction, signed => signed.tx().encode_for_signing(out));
    });
    let signed: Vec<_> = transactions.iter().map(|it| *it.signature()).zip(hashes).collect();
    let sender = |(transaction, signer): (&Transaction, Option<Address>)| {
        if range == SignatureRange::LowerHalf && transaction.signature().s() > SECP256K1N_HALF {
            // alloy refuses the signature at once, with an error that names the rule.
            return transaction.recover_signer();
        }
        signer.ok_or_else(RecoveryError::new)
    };
    transactions.into_iter().zip(recover_signers(&signed)).map(sender).collect()
}

/// Gives the transactions their hashes, which alloy would otherwise compute one by one.
pub(crate) fn with_hashes(transactions: Vec<Transaction>) -> impl Iterator<Item = Transaction> {
    let hashes = hashes_of(&transactions.iter().collect::<Vec<_>>(), |it, out| it.encode_2718(out));
    transactions.into_iter().zip(hashes).map(|(transaction, hash)| {
        each_type!(transaction, signed => {
            let signature = *signed.signature();
            Signed::new_unchecked(signed.strip_signature(), signature, hash).into()
        })
    })
}

/// For each transaction, the hash of the bytes that `encode` appends.
fn hashes_of(transactions: &[&Transaction], encode: fn(&Transaction, &mut Vec<u8>)) -> Vec<B256> {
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
/// [`decode_block_without_senders`](crate::decode_block_without_senders) gives a suitable block.
#[derive(Debug)]
pub struct PendingSenders<'b> {
    block: &'b RecoveredBlock,
    range: SignatureRange,
    parts: Vec<OnceLock<Vec<Result<Address, RecoveryError>>>>,
    /// The first part that no thread has started. Relaxed, because each part synchronises its own readers.
    next: AtomicUsize,
}

impl<'b> PendingSenders<'b> {
    /// Prepares the recovery under the rules of `chain`. The senders that `block` names do not count.
    pub fn new(block: &'b RecoveredBlock, chain: &ChainSpec) -> Self {
        let parts = block.transactions.chunks(SENDERS_PER_PART).map(|_| OnceLock::new()).collect();
        let range = SignatureRange::at(chain, block.number());
        Self { block, range, parts, next: AtomicUsize::new(0) }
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
            let transactions = self.block.transactions[number * SENDERS_PER_PART..].iter();
            senders_of(transactions.take(SENDERS_PER_PART).map(|it| it.inner()), self.range)
        })
    }
}

impl SenderSource for PendingSenders<'_> {
    fn sender(&self, index: usize) -> Address {
        let number = index / SENDERS_PER_PART;
        while self.parts[number].get().is_none() && self.recover_part() {}
        self.part(number)[index % SENDERS_PER_PART].as_ref().copied().unwrap_or_default()
    }

    fn recover_part(&self) -> bool {
        let number = self.next.fetch_add(1, Relaxed);
        (number < self.parts.len()).then(|| self.part(number)).is_some()
    }

    fn open_parts(&self) -> usize {
        self.parts.len().saturating_sub(self.next.load(Relaxed))
    }
}
