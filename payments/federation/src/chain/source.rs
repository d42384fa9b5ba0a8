//! What an operator asks its node of the chain. The answers are claims until the verifier has checked them.

use std::{fmt, ops::RangeInclusive};

use alloy_consensus::Header;
use alloy_eips::eip4895::Withdrawal;
use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_sol_types::SolCall;
use bitcoin::Amount;
use serde::Deserialize;
use warpline_coin::ChainNodeError;
use warpline_peg::{Anchor, PegOut};
use warpline_primitives::Key;

use crate::chain::contract::{
    Request, State, acceptCall, acceptedCall, lengthsCall, requestsFromCall,
};

/// A block without its transactions.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct ChainBlock {
    #[serde(flatten)]
    pub(crate) header: Header,
    /// The credits, and then the signature of the block maker, if any.
    #[serde(default)]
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

    /// Gives a lagging node a moment to get the block with this number. The block may still be missing then.
    fn await_block(&self, _number: u64) -> Result<(), ChainNodeError> {
        Ok(())
    }

    /// The last block that the node lacks because it has started from a snapshot; 0 if it has all blocks.
    fn last_missing(&self) -> Result<u64, ChainNodeError> {
        Ok(0)
    }

    /// The blocks with these numbers, up to the first missing one.
    fn blocks(&self, numbers: RangeInclusive<u64>) -> Result<Vec<ChainBlock>, ChainNodeError>;

    /// For each block hash, whether the contract has logged `Accepted` in that block.
    fn have_acceptances(&self, blocks: &[B256]) -> Result<Vec<bool>, ChainNodeError>;

    /// Calls the contract on the state after `at`.
    fn call(&self, input: Bytes, at: &Anchor) -> Result<Bytes, ChainNodeError>;

    /// A storage slot of the contract after `at`.
    fn slot(&self, slot: U256, at: &Anchor) -> Result<U256, ChainNodeError>;

    /// Sends a transaction to the contract, and returns its hash.
    fn transact(&self, key: &Key, input: Bytes) -> Result<B256, ChainNodeError>;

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
        let peg_outs = accepted.found.iter().map(Request::peg_out).collect();
        Ok(Accepted { before: Amount::from_sat(accepted.before), peg_outs })
    }

    /// The number of accepted requests, and the number of all.
    pub(crate) fn lengths(&self, at: &Anchor) -> Result<(u64, u64), ChainNodeError> {
        let lengths = self.view(&lengthsCall {}, at)?;
        Ok((lengths.acceptedRequests.saturating_to(), lengths.allRequests.saturating_to()))
    }

    /// Up to `count` requests from `id` on. Those that are not open are `None`.
    pub(crate) fn open_requests(
        &self,
        id: u64,
        count: usize,
        at: &Anchor,
    ) -> Result<Vec<Option<PegOut>>, ChainNodeError> {
        let call = requestsFromCall { id: U256::from(id), count: U256::from(count) };
        let requests = self.view(&call, at)?;
        let open = |it: &Request| (it.state == State::Open).then(|| it.peg_out());
        Ok(requests.iter().map(open).collect())
    }

    /// Sends the acceptance of requests from the account of `key`.
    pub(crate) fn accept(
        &self,
        key: &Key,
        ids: Vec<u64>,
        signatures: Vec<Bytes>,
    ) -> Result<B256, ChainNodeError> {
        let input = acceptCall { ids, signatures }.abi_encode();
        self.transact(key, input.into())
    }
}
