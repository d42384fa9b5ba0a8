//! The answers in which anvil departs from Otterscan's specification.

use alloy_primitives::B256;
use alloy_rpc_types_trace::{
    otterscan::{InternalOperation, OperationType, TraceEntry},
    parity::{Action, CallType, CreationMethod, TransactionTrace},
};
use jsonrpsee::types::ErrorCode;

use super::{Call, Fault, RpcError};
use crate::rpc::methods::parity::frames_of_transaction;

/// The code of anvil's error for an unknown block (EIP-1898).
const NOT_FOUND: i32 = -32001;

/// Whether the node gives these answers.
pub(crate) fn is_followed(call: &Call) -> bool {
    call.node.dev().is_ok_and(|dev| dev.options().follows_anvil)
}

/// Turns the answer `null` about an unknown block into anvil's error.
pub(crate) fn known_block<T>(call: &Call, found: Option<T>) -> Result<Option<T>, Fault> {
    match found {
        None if is_followed(call) => Err(Fault::new(NOT_FOUND, "Resource not found")),
        found => Ok(found),
    }
}

/// The calls of a transaction, without creations and removals of contracts.
pub(crate) fn trace(call: &Call, hash: B256) -> Result<Vec<TraceEntry>, RpcError> {
    let frames = frames_of_transaction(call, hash)?.unwrap_or_default();
    Ok(frames.iter().filter_map(|frame| TraceEntry::from_transaction_trace(&frame.trace)).collect())
}

/// The payments, creations and removals of contracts, with the outer frame and with failed ones. A removal
/// takes the place of the frame that makes it.
pub(crate) fn internal_operations(
    call: &Call,
    hash: B256,
) -> Result<Vec<InternalOperation>, Fault> {
    let unknown = || Fault::new(ErrorCode::InternalError.code(), "Required data unavailable");
    let frames = frames_of_transaction(call, hash)?.ok_or_else(unknown)?;
    let mut operations = Vec::new();
    // For each open frame, its position in `operations`.
    let mut open = Vec::new();
    for frame in frames.iter().map(|frame| &frame.trace) {
        open.truncate(frame.trace_address.len());
        match open.last().filter(|_| frame.action.is_selfdestruct()) {
            Some(parent) => operations[*parent] = operation(frame),
            None => {
                open.push(operations.len());
                operations.push(operation(frame));
            }
        }
    }
    Ok(operations.into_iter().flatten().collect())
}

fn operation(frame: &TransactionTrace) -> Option<InternalOperation> {
    let (r#type, from, to, value) = match &frame.action {
        Action::Call(call) if call.call_type == CallType::Call && !call.value.is_zero() => {
            (OperationType::OpTransfer, call.from, call.to, call.value)
        }
        Action::Create(create) => {
            let kind = match create.creation_method {
                CreationMethod::Create2 => OperationType::OpCreate2,
                _ => OperationType::OpCreate,
            };
            let address = frame.result.as_ref().and_then(|result| result.created_contract());
            (kind, create.from, address.unwrap_or_default(), create.value)
        }
        Action::Selfdestruct(it) => {
            (OperationType::OpSelfDestruct, it.address, it.refund_address, it.balance)
        }
        Action::Call(_) | Action::Reward(_) => return None,
    };
    Some(InternalOperation { r#type, from, to, value })
}
