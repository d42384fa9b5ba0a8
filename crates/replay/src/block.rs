//! Decodes blocks from RLP and recovers the senders of their transactions.

use std::{
    mem,
    ops::Range,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use alloy_consensus::{Block, Header, crypto::RecoveryError, transaction::Recovered};
use alloy_primitives::{Address, B256};
use alloy_rlp::Decodable;
use rayon::prelude::*;
use warpline_chain::ChainSpec;
use warpline_primitives::{RecoveredBlock, SenderSource as _, Transaction};

use crate::senders::{PendingSenders, SignatureRange, hashes_of_signed, senders_of, with_hash};

/// The transactions that a thread decodes, hashes or moves at a time. Fewer take less time than waking it.
const TRANSACTIONS_PER_PART: usize = 128;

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

/// As [`decode_block`], but the threads of the current rayon pool share the work.
///
/// # Errors
/// As [`decode_block`].
pub fn decode_block_in_parallel(
    rlp: &[u8],
    chain: &ChainSpec,
) -> Result<RecoveredBlock, BlockDecodeError> {
    let mut block = with_hashes(decode_signed(rlp)?);
    recover_unknown(&mut block, chain)?;
    Ok(block)
}

/// As [`decode_block_of`], on the current rayon pool.
pub fn decode_signed<T: Decodable + Clone + Send + Sync>(
    rlp: &[u8],
) -> Result<RecoveredBlock<T>, BlockDecodeError> {
    // alloy's decoder decides on each error, and on each unusual encoding.
    decode_in_parts(rlp).map_or_else(|| decode_block_of(rlp), Ok)
}

fn decode_in_parts<T: Decodable + Clone + Send + Sync>(
    mut rlp: &[u8],
) -> Option<RecoveredBlock<T>> {
    let mut fields = alloy_rlp::Header::decode_bytes(&mut rlp, true).ok()?;
    let (header, hash) = Header::decode_sealed(&mut fields).ok()?.into_parts();
    let alloy_rlp::PayloadView::List(items) = alloy_rlp::Header::decode_raw(&mut fields).ok()?
    else {
        return None;
    };
    let ommers = Vec::decode(&mut fields).ok()?;
    let withdrawals =
        (!fields.is_empty()).then(|| alloy_rlp::decode_exact(fields)).transpose().ok()?;
    // With a stand-in for errors, the threads can write straight into the list.
    let (stand_in, has_failed) =
        (alloy_rlp::decode_exact::<T>(items.first()?).ok()?, AtomicBool::new(!rlp.is_empty()));
    let transactions = items.par_iter().with_min_len(TRANSACTIONS_PER_PART).map(|item| {
        let decoded =
            alloy_rlp::decode_exact(item).inspect_err(|_| has_failed.store(true, Relaxed));
        Recovered::new_unchecked(decoded.unwrap_or_else(|_| stand_in.clone()), Address::ZERO)
    });
    let block =
        RecoveredBlock { header, hash, transactions: transactions.collect(), ommers, withdrawals };
    (!has_failed.into_inner()).then_some(block)
}

/// The same block, whose transactions know their hashes. Uses the current rayon pool.
pub fn with_hashes(mut block: RecoveredBlock) -> RecoveredBlock {
    block.transactions.par_chunks_mut(TRANSACTIONS_PER_PART).for_each(add_hashes);
    block
}

fn add_hashes(transactions: &mut [Recovered<Transaction>]) {
    let hashes = hashes_of_signed(transactions);
    replace_each(transactions, |at, transaction| transaction.map(|it| with_hash(it, hashes[at])));
}

/// Gives each transaction its sender. Uses the current rayon pool.
pub fn name_senders<T: Clone + Send>(block: &mut RecoveredBlock<T>, senders: &[Address]) {
    assert_eq!(block.transactions.len(), senders.len(), "each transaction has a sender");
    let size = 16 * TRANSACTIONS_PER_PART;
    block.transactions.par_chunks_mut(size).zip(senders.par_chunks(size)).for_each(
        |(part, senders)| {
            replace_each(part, |at, it| Recovered::new_unchecked(it.into_inner(), senders[at]));
        },
    );
}

/// Changes items in place, by a function that consumes them.
fn replace_each<T: Clone>(items: &mut [T], change: impl Fn(usize, T) -> T) {
    let Some(mut spare) = items.first().cloned() else { return };
    for (at, item) in items.iter_mut().enumerate() {
        let changed = change(at, mem::replace(item, spare));
        spare = mem::replace(item, changed);
    }
}

/// Recovers each sender that `block` names as the zero address, on the current rayon pool.
pub fn recover_unknown(
    block: &mut RecoveredBlock,
    chain: &ChainSpec,
) -> Result<(), BlockDecodeError> {
    let pending = PendingSenders::unknown(block, chain);
    (0..pending.open_parts()).into_par_iter().for_each(|_| _ = pending.recover_part());
    let senders = pending.finish()?;
    name_senders(block, &senders);
    Ok(())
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
    let mut block =
        assemble(block, hash, (0..indices.start).map(|_| Ok(Address::ZERO)).chain(senders))?;
    add_hashes(&mut block.transactions);
    Ok(block)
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
