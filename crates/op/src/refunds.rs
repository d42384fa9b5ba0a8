//! The gas refunds of Lagoon. The sequencer lists them in the block's last transaction, which has type 0x7D.
//!
//! The source is `protocol/lagoon` in the OP Stack specification.

use alloy_consensus::Transaction as _;
use op_alloy_consensus::{OpReceiptEnvelope, OpTxEnvelope, PostExecPayload};
use warpline_chain::OpFork;

use crate::{OpBlock, OpError};

pub(crate) const fn payload_of(tx: &OpTxEnvelope) -> Option<&PostExecPayload> {
    if let OpTxEnvelope::PostExec(tx) = tx { Some(&tx.inner().payload) } else { None }
}

/// The refund of the transaction at `index`, in gas.
pub(crate) fn of(block: &OpBlock, index: usize) -> u64 {
    let Some(payload) = block.transactions.last().and_then(|last| payload_of(last)) else {
        return 0;
    };
    let entries = &payload.gas_refund_entries;
    entries
        .binary_search_by_key(&(index as u64), |it| it.index)
        .map_or(0, |at| entries[at].gas_refund)
}

/// Checks the place and the form of the list.
pub(crate) fn check(block: &OpBlock, fork: OpFork) -> Result<(), OpError> {
    let mut all = block.transactions.iter().enumerate();
    let Some((index, payload)) = all.find_map(|(index, tx)| Some((index, payload_of(tx)?))) else {
        return Ok(());
    };
    let entries = &payload.gas_refund_entries;
    let named = |at: u64| block.transactions[..index].get(usize::try_from(at).ok()?);
    let rules = [
        (fork >= OpFork::Lagoon, "need Lagoon: check the chain's fork times"),
        (index + 1 == block.transactions.len(), "must end the block"),
        (
            payload.version == 1 && payload.block_number == block.number(),
            "must name version 1 and this block",
        ),
        (
            !entries.is_empty() && entries.iter().all(|it| it.gas_refund > 0),
            "must not be empty or zero",
        ),
        (entries.is_sorted_by(|one, next| one.index < next.index), "must have ascending indexes"),
        (
            entries.iter().all(|it| named(it.index).is_some_and(|tx| !tx.is_deposit())),
            "must name signed transactions",
        ),
    ];
    rules
        .iter()
        .find(|(holds, _)| !holds)
        .map_or(Ok(()), |(_, rule)| Err(OpError::Refunds { index, rule }))
}

/// Checks the block's gas limit, which applies to the gas before the refunds.
pub(crate) fn check_gas(block: &OpBlock, receipts: &[OpReceiptEnvelope]) -> Result<(), OpError> {
    if block.transactions.last().is_none_or(|last| payload_of(last).is_none()) {
        return Ok(());
    }
    let broken = |rule| Err(OpError::Refunds { index: block.transactions.len() - 1, rule });
    if receipts.len() != block.transactions.len() {
        return broken("need all candidates of a new block");
    }
    let (mut used, mut refunded) = (0_u64, 0_u64);
    for (index, (tx, receipt)) in block.transactions.iter().zip(receipts).enumerate() {
        if used.saturating_add(refunded).saturating_add(tx.gas_limit()) > block.header.gas_limit {
            return broken("make no room under the gas limit");
        }
        (used, refunded) =
            (receipt.cumulative_gas_used(), refunded.saturating_add(of(block, index)));
    }
    Ok(())
}
