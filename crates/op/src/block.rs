//! Decodes the blocks of a rollup.

use alloy_consensus::{SignableTransaction, crypto::RecoveryError, transaction::Recovered};
use alloy_primitives::Signature;
use op_alloy_consensus::{OpReceiptEnvelope, OpTxEnvelope};
use warpline_primitives::{BlockOutput, RecoveredBlock};
use warpline_replay::{
    BlockDecodeError, BlockInput, Capture, InputError, Origin, PendingSenders, Senders,
    SignatureRange, decode_block_of, senders_of_signed,
};

/// A block of a rollup, with its senders.
pub type OpBlock = RecoveredBlock<OpTxEnvelope>;
/// Such a block with its parent state.
pub type OpInput = BlockInput<OpTxEnvelope>;
/// The result of such a block. Its `blob_gas_used` is 0: the header has the [DA footprint](crate::da_footprint) there.
pub type OpOutput = BlockOutput<OpReceiptEnvelope>;

/// Decodes the RLP of a block and recovers its senders, on the calling thread.
///
/// # Errors
/// If the bytes are not exactly one block, or a signature is invalid.
pub fn decode_block(rlp: &[u8]) -> Result<OpBlock, BlockDecodeError> {
    let block = decode_block_of(rlp)?;
    let senders = PendingSenders::with(&block, senders_of).finish()?;
    let transactions = block.transactions.into_iter().zip(senders);
    let transactions =
        transactions.map(|(tx, sender)| Recovered::new_unchecked(tx.into_inner(), sender));
    Ok(OpBlock { transactions: transactions.collect(), ..block })
}

/// Prepares a captured block for execution.
///
/// # Errors
/// As [`Capture::into_input`], and if the block does not belong to a rollup.
pub fn input_of(capture: Capture, origin: Origin) -> Result<OpInput, InputError> {
    capture.into_input_of(origin, |rlp, _| decode_block(rlp))
}

/// Recovers the senders of `transactions` in vector lanes, for [`PendingSenders::with`]. A deposit names its sender.
pub fn senders_of(transactions: &[Recovered<OpTxEnvelope>]) -> Senders {
    let signed: Vec<_> = transactions.iter().filter_map(|tx| signed(tx)).collect();
    let mut recovered = senders_of_signed(&signed, SignatureRange::LowerHalf).into_iter();
    let sender = |tx: &Recovered<OpTxEnvelope>| match tx.inner() {
        OpTxEnvelope::Deposit(deposit) => Some(Ok(deposit.from)),
        OpTxEnvelope::PostExec(refunds) => Some(Ok(refunds.signer_address())),
        _ => recovered.next(),
    };
    transactions
        .iter()
        .map(sender)
        .map(|sender| sender.unwrap_or_else(|| Err(RecoveryError::new())))
        .collect()
}

fn signed(tx: &OpTxEnvelope) -> Option<(&dyn SignableTransaction<Signature>, Signature)> {
    match tx {
        OpTxEnvelope::Legacy(signed) => Some((signed.tx(), *signed.signature())),
        OpTxEnvelope::Eip2930(signed) => Some((signed.tx(), *signed.signature())),
        OpTxEnvelope::Eip1559(signed) => Some((signed.tx(), *signed.signature())),
        OpTxEnvelope::Eip7702(signed) => Some((signed.tx(), *signed.signature())),
        OpTxEnvelope::Deposit(_) | OpTxEnvelope::PostExec(_) => None,
    }
}
