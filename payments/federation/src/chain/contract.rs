//! The interface of `Peg.sol`, and the digests that operators sign for it.
//!
//! An operator's key also signs transactions. So an operator computes each digest itself, and never signs a hash
//! that a node has given to it.

use alloy_primitives::{B256, keccak256};
use alloy_sol_types::SolValue as _;
use bitcoin::{Amount, ScriptBuf};
use warpline_chain::PEG_ADDRESS;
pub(crate) use warpline_coin::peg::*;
use warpline_peg::PegOut;

pub(crate) fn peg_out(request: &Request) -> PegOut {
    PegOut {
        script: ScriptBuf::from_bytes(request.script.to_vec()),
        amount: Amount::from_sat(request.amount),
        max_fee: Amount::from_sat(request.maxFee),
    }
}

/// The digest that operators sign to accept peg-out requests, in version 1 of the contract.
pub(crate) fn digest_v1(chain_id: u64, position: u64, ids: &[u64]) -> B256 {
    keccak256((chain_id, PEG_ADDRESS, position, ids).abi_encode_params())
}

/// The digest of an acceptance in version 2 of the contract.
///
/// `position` is the length of the queue. `inputs.running` is the hash chain of the requests
/// accepted so far, and `inputs.total` their sum in satoshis. For each request, `inputs.found` has
/// a hash of its block's parent hash, number and time, which prevents a replay on a branch that
/// forks before that parent.
pub(crate) fn digest_v2(
    chain_id: u64,
    peg_id: B256,
    position: u64,
    requests: &[(u64, Request)],
    inputs: &digestInputsReturn,
) -> B256 {
    let mut running = inputs.running;
    for ((id, it), history) in requests.iter().zip(&inputs.found) {
        let words =
            (running, *id, it.sender, it.amount, it.maxFee, keccak256(&it.script), *history);
        running = keccak256(words.abi_encode_params());
    }
    let tag = keccak256("warpline acceptance 2");
    let words = (tag, chain_id, PEG_ADDRESS, peg_id, position, inputs.total, running);
    keccak256(words.abi_encode_params())
}

#[cfg(test)]
mod tests;
