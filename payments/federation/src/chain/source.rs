//! The sidechain node as a trait. Its responses are untrusted until the verifier has checked them.

use std::{fmt, ops::RangeInclusive};

use alloy_consensus::Header;
use alloy_eips::eip4895::Withdrawal;
use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_sol_types::SolCall;
use bitcoin::Amount;
use serde::Deserialize;
use warpline_coin::{ChainNodeError, outbox::OutboxError};
use warpline_peg::{Anchor, MAX_PEG_OUTS, PegOut};
use warpline_primitives::Key;

use crate::{
    certificate::Certificate,
    chain::contract::{
        Request, State, acceptCall, acceptedCall, lengthsCall, peg_out, requestsFromCall,
    },
    paid::PaidPositions,
};

/// A node's candidate for the next finalized block, which is its newest stored block, and its
/// current finalized block.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Candidate {
    /// It is the final block, or descends from it.
    pub(crate) candidate: Anchor,
    pub(crate) timestamp: u64,
    pub(crate) finalized: Anchor,
    /// The bitcoin block up to which the finalized block has credited deposits.
    pub(crate) bitcoin_block: B256,
    /// The height of the node's last certificate.
    pub(crate) height: u64,
}

/// A block without its transactions.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct ChainBlock {
    #[serde(flatten)]
    pub(crate) header: Header,
    /// The credits, and then the signature of the sequencer, if any.
    pub(crate) withdrawals: Vec<Withdrawal>,
}

impl ChainBlock {
    /// The number and the computed hash.
    pub(crate) fn anchor(&self) -> Anchor {
        Anchor { block: self.header.number, hash: self.header.hash_slow().0 }
    }

    /// The bitcoin block up to which the chain has credits.
    pub(crate) fn up_to(&self) -> B256 {
        self.header.parent_beacon_block_root.unwrap_or_default()
    }
}

/// The accepted peg-outs from a position on.
#[derive(Debug)]
pub(crate) struct Accepted {
    /// The sum of all earlier ones.
    pub(crate) before: Amount,
    pub(crate) peg_outs: Vec<PegOut>,
}

/// A node of the chain.
pub(crate) trait ChainSource: fmt::Debug + Send + Sync {
    /// The chain id (EIP-155).
    fn chain_id(&self) -> Result<u64, ChainNodeError>;

    /// The block with the tag `finalized`.
    fn newest(&self) -> Result<Anchor, ChainNodeError>;

    /// The newest stored block, at most with the number `last`. This method and the next two need
    /// version 3 of the peg, in which the operators finalize blocks with commit certificates.
    fn candidate(&self, _last: Option<u64>) -> Result<Candidate, ChainNodeError> {
        Err(ChainNodeError::Format("eth_getCandidate"))
    }

    /// The node's certificates after a height. A node whose peg has no certificates lists none.
    fn certificates(&self, after: u64) -> Result<Vec<Certificate>, ChainNodeError>;

    fn send_certificates(&self, _: &[Certificate]) -> Result<(), ChainNodeError> {
        Err(ChainNodeError::Format("eth_sendCertificates"))
    }

    /// Waits briefly for a lagging node to reach this block. A timeout is no error.
    fn await_block(&self, _number: u64) -> Result<(), ChainNodeError> {
        Ok(())
    }

    /// The last block that the node lacks because it has started from a snapshot; 0 if it has all blocks.
    fn last_missing_block(&self) -> Result<u64, ChainNodeError>;

    /// The blocks with these numbers, up to the first missing one.
    fn blocks(&self, numbers: RangeInclusive<u64>) -> Result<Vec<ChainBlock>, ChainNodeError>;

    /// For each block hash, whether the contract has logged `Accepted` in that block.
    fn have_acceptances(&self, blocks: &[B256]) -> Result<Vec<bool>, ChainNodeError>;

    /// Calls the contract on the state after `at`.
    fn call(&self, input: Bytes, at: &Anchor) -> Result<Bytes, ChainNodeError>;

    /// A storage slot of the contract after `at`.
    fn slot(&self, slot: U256, at: &Anchor) -> Result<U256, ChainNodeError>;

    /// Sends a transaction to the contract, and returns its hash.
    fn transact(&self, key: &Key, input: Bytes) -> Result<B256, OutboxError>;

    /// Repeats the lost transactions of the account of `key`, and raises the fees that have become too low. Returns
    /// the concerns of its outbox, which include a failure that lasts.
    fn tend(&self, key: &Key) -> Vec<String>;

    /// The nonce and the wei of each account after `at`.
    fn accounts(
        &self,
        accounts: &[Address],
        at: &Anchor,
    ) -> Result<Vec<(u64, U256)>, ChainNodeError>;

    /// The coins of an account after the newest block.
    fn balance(&self, account: Address) -> Result<Amount, ChainNodeError>;
}

impl dyn ChainSource + '_ {
    /// The block with this number; `None` if there is none.
    pub(crate) fn block(&self, number: u64) -> Result<Option<ChainBlock>, ChainNodeError> {
        Ok(self.blocks(number..=number)?.pop().filter(|it| it.header.number == number))
    }

    /// Whether the node says that its chain contains this block.
    pub(crate) fn contains(&self, block: &Anchor) -> Result<bool, ChainNodeError> {
        Ok(self.block(block.block)?.is_some_and(|it| it.anchor() == *block))
    }

    /// Calls a function of the contract on the state after `at`.
    pub(crate) fn view<C: SolCall>(
        &self,
        call: &C,
        at: &Anchor,
    ) -> Result<C::Return, ChainNodeError> {
        let answer = self.call(call.abi_encode().into(), at)?;
        C::abi_decode_returns(&answer).map_err(|_| ChainNodeError::Format("eth_call"))
    }

    /// Up to `count` accepted peg-outs from `position` on.
    pub(crate) fn accepted(
        &self,
        position: u64,
        count: usize,
        at: &Anchor,
    ) -> Result<Accepted, ChainNodeError> {
        let call = acceptedCall { position: U256::from(position), count: U256::from(count) };
        let accepted = self.view(&call, at)?;
        let peg_outs = accepted.found.iter().map(peg_out).collect();
        Ok(Accepted { before: Amount::from_sat(accepted.before), peg_outs })
    }

    /// The oldest accepted peg-outs that are not `paid`, with their positions.
    pub(crate) fn unpaid(
        &self,
        paid: &PaidPositions,
        at: &Anchor,
    ) -> Result<Vec<(u64, PegOut)>, ChainNodeError> {
        let rest = self.accepted(paid.end, MAX_PEG_OUTS - paid.deferred.len(), at)?.peg_outs;
        Ok(paid.unpaid().zip(self.deferred(paid, at)?.into_iter().chain(rest)).collect())
    }

    /// The sum of the `paid` peg-outs.
    pub(crate) fn paid_sum(
        &self,
        paid: &PaidPositions,
        at: &Anchor,
    ) -> Result<Amount, ChainNodeError> {
        let all = self.accepted(paid.end, 0, at)?.before;
        self.deferred(paid, at)?
            .iter()
            .try_fold(all, |sum, it| sum.checked_sub(it.amount))
            .ok_or(ChainNodeError::Format("eth_call"))
    }

    /// The peg-outs that are still unpaid although Bitcoin has paid later ones.
    fn deferred(&self, paid: &PaidPositions, at: &Anchor) -> Result<Vec<PegOut>, ChainNodeError> {
        let mut found = Vec::new();
        for run in paid.deferred.chunk_by(|a, b| a + 1 == *b) {
            found.extend(self.accepted(run[0], run.len(), at)?.peg_outs);
        }
        if found.len() == paid.deferred.len() {
            Ok(found)
        } else {
            Err(ChainNodeError::Format("eth_call"))
        }
    }

    /// The number of accepted requests, and the number of all.
    pub(crate) fn lengths(&self, at: &Anchor) -> Result<(u64, u64), ChainNodeError> {
        let lengths = self.view(&lengthsCall {}, at)?;
        Ok((lengths.acceptedRequests.saturating_to(), lengths.allRequests.saturating_to()))
    }

    /// Up to `count` requests from `id` on. Accepted and cancelled ones are `None`.
    pub(crate) fn open_requests(
        &self,
        id: u64,
        count: usize,
        at: &Anchor,
    ) -> Result<Vec<Option<PegOut>>, ChainNodeError> {
        let call = requestsFromCall { id: U256::from(id), count: U256::from(count) };
        let requests = self.view(&call, at)?;
        let open = |it: &Request| (it.state == State::Open).then(|| peg_out(it));
        Ok(requests.iter().map(open).collect())
    }

    /// Sends the acceptance of requests from the account of `key`.
    pub(crate) fn accept(
        &self,
        key: &Key,
        ids: Vec<u64>,
        signatures: Vec<Bytes>,
    ) -> Result<B256, OutboxError> {
        let input = acceptCall { ids, signatures }.abi_encode();
        self.transact(key, input.into())
    }
}
