//! Adds the missing values to a transaction, as wallets do.

use alloy_consensus::TypedTransaction;
use alloy_eips::BlockId;
use alloy_primitives::{Address, TxKind, U256};
use alloy_rpc_types_eth::TransactionRequest;
use warpline_primitives::StateSource as _;

use super::super::{
    RpcError,
    args::Json,
    calls,
    context::{Call, Node},
    fees::{base_fee_to_pay, next_blob_fee, suggested_tip},
    state,
};

/// What to do with a transaction that would fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failing {
    /// Give it the gas limit of the block, so that it fails on the chain, where tools can trace it.
    Accept,
    /// Return the reason of the failure.
    Refuse,
}

/// Adds everything but the nonce.
pub(super) fn fill(
    call: &Call,
    mut request: TransactionRequest,
    failing: Failing,
) -> Result<TransactionRequest, RpcError> {
    request.normalize_input();
    request.to.get_or_insert(TxKind::Create);
    request.chain_id.get_or_insert_with(|| call.context().rules().chain_id());
    fill_fees(call, &mut request)?;
    if request.gas.is_none() {
        let estimate = calls::estimate_gas(call, (Json(request.clone()), None, None, None));
        request.gas = Some(match (estimate, failing) {
            (Ok(gas), _) => gas.to(),
            (Err(_), Failing::Accept) => affordable_gas(call, &request)?,
            (Err(error), Failing::Refuse) => return Err(error),
        });
    }
    Ok(request)
}

/// Returns the gas limit of the next block, or less if the sender cannot pay so much.
fn affordable_gas(call: &Call, request: &TransactionRequest) -> Result<u64, RpcError> {
    let limit = call.node.sequencer()?.with_pool(|pool| pool.head_fees().gas_limit);
    let account = call.view().state().account(request.from.unwrap_or_default())?;
    let funds = account.unwrap_or_default().balance;
    let funds = funds.saturating_sub(request.value.unwrap_or_default());
    let price = request.max_fee_per_gas.or(request.gas_price).unwrap_or_default();
    let affordable = funds.checked_div(U256::from(price)).unwrap_or(U256::MAX);
    Ok(affordable.saturating_to::<u64>().min(limit))
}

/// Adds fees that the next blocks accept even if the base fee rises.
fn fill_fees(call: &Call, request: &mut TransactionRequest) -> Result<(), RpcError> {
    let view = call.view();
    let head = &view.head().header;
    if request.sidecar.is_some() && request.max_fee_per_blob_gas.is_none() {
        request.max_fee_per_blob_gas = next_blob_fee(call, head).map(|fee| fee.saturating_mul(2));
    }
    if request.gas_price.is_some() {
        return Ok(());
    }
    let base_fee = base_fee_to_pay(call, head);
    let tip = suggested_tip(call, &view)?;
    // Types 0 and 1 have a single price.
    if request.transaction_type.is_some_and(|kind| kind < 2) {
        request.gas_price = Some(2 * base_fee + tip);
        return Ok(());
    }
    let tip = request.max_priority_fee_per_gas.unwrap_or(tip);
    let max_fee = *request.max_fee_per_gas.get_or_insert(2 * base_fee + tip);
    request.max_priority_fee_per_gas.get_or_insert(tip.min(max_fee));
    Ok(())
}

/// Returns the sender of the transaction, by default the first account of the node.
pub(super) fn sender(node: &Node, request: &mut TransactionRequest) -> Result<Address, RpcError> {
    let first = || node.dev().ok()?.addresses().first().copied();
    request.from = request.from.or_else(first);
    request.from.ok_or(RpcError::NoSender)
}

/// Adds the nonce after the waiting transactions of `sender`, if the request has none.
pub(super) fn fill_nonce(
    call: &Call,
    request: &mut TransactionRequest,
    sender: Address,
) -> Result<(), RpcError> {
    if request.nonce.is_none() {
        let nonce = state::nonce(call, (sender, Some(BlockId::pending())))?;
        request.nonce = Some(nonce.to());
    }
    Ok(())
}

/// Converts a complete request.
pub(super) fn build(request: TransactionRequest) -> Result<TypedTransaction, RpcError> {
    request
        .build_typed_tx()
        .map_err(|request| RpcError::Incomplete(request.missing_keys().err().unwrap_or_default().1))
}
