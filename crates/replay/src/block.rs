//! Decodes blocks from RLP and recovers the senders of their transactions.

use std::ops::Range;

use alloy_consensus::{Block, crypto::RecoveryError, transaction::Recovered};
use alloy_primitives::{Address, B256};
use alloy_rlp::Decodable;
use rayon::prelude::*;
use warpline_chain::ChainSpec;
use warpline_primitives::{RecoveredBlock, Transaction};

use crate::senders::{SENDERS_PER_PART, SignatureRange, senders_of, with_hashes};

/// A block cannot be decoded, or the sender of a transaction cannot be recovered.
///
/// In a blockchain test such a block is invalid. In any other input this is an error.
#[derive(Debug, thiserror::Error)]
pub enum BlockDecodeError {
    /// The bytes are not the RLP of a block.
    #[error("malformed RLP: {0}")]
    Rlp(#[from] alloy_rlp::Error),
    /// There are more bytes after the block.
    #[error("malformed RLP: {count} bytes after the end")]
    TrailingBytes {
        /// Number of bytes after the block.
        count: usize,
    },
    /// A signature is invalid. Since Homestead this includes signatures whose `s` is in the upper
    /// half of its range (EIP-2).
    #[error("transaction {index}: {source}")]
    Sender {
        /// The transaction's index.
        index: usize,
        /// The error of the signature check.
        source: RecoveryError,
    },
}

/// Decodes the RLP of a block and recovers its senders under the rules of `chain`, on the calling
/// thread.
///
/// # Errors
/// If the bytes are not exactly one block, or a signature is invalid.
pub fn decode_block(rlp: &[u8], chain: &ChainSpec) -> Result<RecoveredBlock, BlockDecodeError> {
    decode_with_senders(rlp, 0..usize::MAX, chain)
}

/// As [`decode_block`], but the threads of the current rayon pool share the senders.
///
/// # Errors
/// As [`decode_block`].
pub fn decode_block_in_parallel(
    rlp: &[u8],
    chain: &ChainSpec,
) -> Result<RecoveredBlock, BlockDecodeError> {
    let (block, hash) = decode_exact(rlp)?;
    let range = SignatureRange::at(chain, block.header.number);
    let parts = block.body.transactions.par_chunks(SENDERS_PER_PART);
    let senders: Vec<_> = parts.flat_map_iter(|part| senders_of(part, range)).collect();
    assemble(hashed(block), hash, senders)
}

/// Decodes the RLP of a block, and names the zero address as each sender. [`PendingSenders`](crate::PendingSenders)
/// recovers the real ones.
///
/// # Errors
/// If the bytes are not exactly one block.
pub fn decode_block_without_senders(rlp: &[u8]) -> Result<RecoveredBlock, BlockDecodeError> {
    decode_block_of(rlp)
}

/// Decodes the RLP of a block, and returns it with its hash.
pub(crate) fn decode_exact(rlp: &[u8]) -> Result<(Block<Transaction>, B256), BlockDecodeError> {
    decode_as(rlp)
}

/// Decodes the RLP of a block with transactions of the type `T`, and names the zero address as each sender.
///
/// # Errors
/// If the bytes are not exactly one block.
pub fn decode_block_of<T: Decodable>(rlp: &[u8]) -> Result<RecoveredBlock<T>, BlockDecodeError> {
    let (block, hash) = decode_as(rlp)?;
    assemble(block, hash, [])
}

pub(crate) fn decode_as<T: Decodable>(rlp: &[u8]) -> Result<(Block<T>, B256), BlockDecodeError> {
    let mut rest = rlp;
    let block = Block::<T>::decode_sealed(&mut rest)?;
    if !rest.is_empty() {
        return Err(BlockDecodeError::TrailingBytes { count: rest.len() });
    }
    Ok(block.into_parts())
}

/// Decodes a block, and recovers the senders of the transactions in `indices`. All others get the zero address.
pub(crate) fn decode_with_senders(
    rlp: &[u8],
    indices: Range<usize>,
    chain: &ChainSpec,
) -> Result<RecoveredBlock, BlockDecodeError> {
    let (block, hash) = decode_exact(rlp)?;
    let wanted = block.body.transactions.iter().take(indices.end).skip(indices.start);
    let senders = senders_of(wanted, SignatureRange::at(chain, block.header.number));
    assemble(hashed(block), hash, (0..indices.start).map(|_| Ok(Address::ZERO)).chain(senders))
}

/// The same block, whose transactions know their hashes.
fn hashed(mut block: Block<Transaction>) -> Block<Transaction> {
    block.body.transactions = with_hashes(block.body.transactions).collect();
    block
}

/// Gives the first transactions these senders, and all others the zero address.
fn assemble<T>(
    Block { header, body }: Block<T>,
    hash: B256,
    senders: impl IntoIterator<Item = Result<Address, RecoveryError>>,
) -> Result<RecoveredBlock<T>, BlockDecodeError> {
    let mut senders = senders.into_iter();
    let mut transactions = Vec::with_capacity(body.transactions.len());
    for (index, transaction) in body.transactions.into_iter().enumerate() {
        let sender = senders.next().unwrap_or(Ok(Address::ZERO));
        let sender = sender.map_err(|source| BlockDecodeError::Sender { index, source })?;
        transactions.push(Recovered::new_unchecked(transaction, sender));
    }
    Ok(RecoveredBlock {
        header,
        hash,
        transactions,
        ommers: body.ommers,
        withdrawals: body.withdrawals,
    })
}
