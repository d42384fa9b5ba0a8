//! The interface of `Peg.sol`, and the digests that operators sign for it.
//!
//! An operator's key also signs transactions. So an operator computes each digest itself, and never signs a hash
//! that a node has given to it.

use alloy_primitives::{B256, keccak256};
use alloy_sol_types::{SolValue as _, sol};
use bitcoin::{Amount, ScriptBuf};
use warpline_chain::PEG_ADDRESS;
use warpline_peg::PegOut;

sol! {
    #[derive(Debug, PartialEq, Eq)]
    enum State { None, Open, Accepted, Cancelled }

    #[derive(Debug)]
    struct Request {
        address sender;
        uint64 amount;
        State state;
        uint64 maxFee;
        bytes script;
    }

    function withdraw(bytes script, uint64 maxFee) returns (uint256 id);
    function cancel(uint256 id);
    function accept(uint64[] ids, bytes[] signatures);
    function accepted(uint256 position, uint256 count) returns (uint64 before, Request[] found);
    function digest(uint256 position, uint64[] ids) returns (bytes32 message);
    function digestInputs(uint64[] ids) returns (bytes32 running, uint64 total, bytes32[] found);
    function lengths() returns (uint256 acceptedRequests, uint256 allRequests);
    function requestsFrom(uint256 id, uint256 count) returns (Request[] found);

    event Accepted(uint256 indexed id, uint256 position);

    #[derive(Debug)]
    interface Errors {
        error NotWholeSatoshis();
        error NoAddress();
        error TooSmall(uint256 smallest);
        error TooLarge(uint256 largest);
        error NotOpen();
        error NotSender();
    }
}

impl Request {
    pub(crate) fn peg_out(&self) -> PegOut {
        PegOut {
            script: ScriptBuf::from_bytes(self.script.to_vec()),
            amount: Amount::from_sat(self.amount),
            max_fee: Amount::from_sat(self.maxFee),
        }
    }
}

/// The digest of an acceptance in version 1 of the contract.
pub(crate) fn digest_v1(chain_id: u64, position: u64, ids: &[u64]) -> B256 {
    keccak256((chain_id, PEG_ADDRESS, position, ids).abi_encode_params())
}

/// The digest of an acceptance in version 2 of the contract. `inputs` has a history for each request.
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
