//! Blocks of Ethereum or of an OP Stack rollup, for code that only stores and fetches them.
//!
//! Each block of a rollup begins with a deposit, so a block shows its kind without the rules of its chain.

use alloy_consensus::{Block, Extended};
use alloy_primitives::B256;
use alloy_rlp::{Header, PayloadView};
use op_alloy_consensus::{DEPOSIT_TX_TYPE_ID, OpTxEnvelope};
use warpline_primitives::Transaction;

use crate::block::{BlockDecodeError, decode_as};

pub(crate) type AnyTransaction = Extended<Transaction, OpTxEnvelope>;
pub(crate) type AnyBlock = Block<AnyTransaction>;

/// Decodes the RLP of a block, and returns it with its hash.
pub(crate) fn decode_any(rlp: &[u8]) -> Result<(AnyBlock, B256), BlockDecodeError> {
    Ok(if is_of_rollup(rlp) {
        let (block, hash) = decode_as(rlp)?;
        (block.map_transactions(Extended::Other), hash)
    } else {
        let (block, hash) = decode_as(rlp)?;
        (block.map_transactions(Extended::BuiltIn), hash)
    })
}

/// Whether the block `rlp` begins with a deposit.
pub(crate) fn is_of_rollup(mut rlp: &[u8]) -> bool {
    let Ok(PayloadView::List(parts)) = Header::decode_raw(&mut rlp) else { return false };
    let first = parts.get(1).copied().and_then(|mut list| {
        let mut transactions = Header::decode_bytes(&mut list, true).ok()?;
        Header::decode_bytes(&mut transactions, false).ok()?.first()
    });
    first == Some(&DEPOSIT_TX_TYPE_ID)
}

/// The hash that `transaction` has from its decoder.
pub(crate) fn hash_of(transaction: &AnyTransaction) -> B256 {
    match transaction {
        Extended::BuiltIn(transaction) => *transaction.tx_hash(),
        Extended::Other(transaction) => transaction.tx_hash(),
    }
}
