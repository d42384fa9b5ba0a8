//! A JSON-RPC client for a sidechain node and its peg contract.

pub(crate) mod contract;
pub(crate) mod source;

use std::{
    collections::HashMap,
    ops::{Deref, RangeInclusive},
    sync::Arc,
    thread::sleep,
    time::{Duration, Instant},
};

use alloy_primitives::{Address, B256, Bytes, U64, U256};
use alloy_sol_types::{SolCall as _, SolEvent as _, SolInterface as _};
use bitcoin::Amount;
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use warpline_chain::PEG_ADDRESS;
use warpline_coin::{
    Block,
    outbox::{Call, Calls, OutboxError},
    wei,
};
use warpline_peg::Anchor;
use warpline_primitives::Key;

use crate::certificate::Certificate;
use crate::chain::{
    contract::{Accepted, Errors, acceptCall, cancelCall, withdrawCall},
    source::{Candidate, ChainBlock, ChainSource},
};

pub use warpline_coin::ChainNodeError;

/// How long an operator waits for a block that the nodes of other operators have.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A connection to a node of the chain that also knows its peg. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ChainNode(
    warpline_coin::ChainNode,
    /// The pending acceptances of each operator's account.
    Arc<Mutex<HashMap<Address, Calls>>>,
);

impl Deref for ChainNode {
    type Target = warpline_coin::ChainNode;

    fn deref(&self) -> &warpline_coin::ChainNode {
        &self.0
    }
}

impl ChainNode {
    /// A node with JSON-RPC over HTTP at `url`.
    pub fn new(url: &str) -> Self {
        Self(warpline_coin::ChainNode::new(url), Arc::default())
    }

    fn acceptances(&self, key: &Key) -> Calls {
        let new =
            || Calls::in_memory(self.0.clone(), *key).taking_over(|it| accepted_by(it).is_some());
        self.1.lock().entry(key.address).or_insert_with(new).clone()
    }

    /// The call that asks for a payment of `amount` to a bitcoin address, less a fee of at most `max_fee`.
    pub fn withdrawal(to: &bitcoin::Address, amount: Amount, max_fee: Amount) -> Call {
        let script = to.script_pubkey().into_bytes().into();
        let input = withdrawCall { script, maxFee: max_fee.to_sat() }.abi_encode();
        Call::new(PEG_ADDRESS, wei(amount), input)
    }

    /// The call that takes back a request that the operators have not accepted.
    pub fn cancellation(request: u64) -> Call {
        Call::new(PEG_ADDRESS, U256::ZERO, cancelCall { id: U256::from(request) }.abi_encode())
    }

    /// Gives an error of the peg's contract a message that tells the user what to do.
    pub fn explain(error: ChainNodeError) -> ChainNodeError {
        decode_revert(error)
    }

    /// The number of the request that a transaction has made; `None` if it has made none.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn request_of(&self, transaction: B256) -> Result<Option<u64>, ChainNodeError> {
        let receipt: Value = self.ask("eth_getTransactionReceipt", json!([transaction]))?;
        Ok(warpline_coin::peg::request_in(&receipt, PEG_ADDRESS).map(|id| id.saturating_to()))
    }
}

/// Uses only the namespace `eth`, and only the states of recent blocks.
impl ChainSource for ChainNode {
    fn chain_id(&self) -> Result<u64, ChainNodeError> {
        self.0.chain_id()
    }

    fn newest(&self) -> Result<Anchor, ChainNodeError> {
        let block: Option<Block> = self.headers(&[json!("finalized")])?.pop().flatten();
        let block = block.ok_or(ChainNodeError::Format("eth_getBlockByNumber"))?;
        Ok(Anchor { block: block.number.to(), hash: block.hash.0 })
    }

    fn candidate(&self, last: Option<u64>) -> Result<Candidate, ChainNodeError> {
        self.ask("eth_getCandidate", json!([last.map(U64::from)]))
    }

    fn certificates(&self, after: u64) -> Result<Vec<Certificate>, ChainNodeError> {
        #[derive(serde::Deserialize)]
        struct Response {
            certificates: Vec<Certificate>,
        }
        let response: Option<Response> =
            self.ask("eth_getCertificates", json!([U64::from(after)]))?;
        Ok(response.map(|it| it.certificates).unwrap_or_default())
    }

    fn send_certificates(&self, certificates: &[Certificate]) -> Result<(), ChainNodeError> {
        self.ask("eth_sendCertificates", json!([certificates]))
    }

    fn await_block(&self, number: u64) -> Result<(), ChainNodeError> {
        let start = Instant::now();
        while self.newest()?.block < number && start.elapsed() < BLOCK_TIMEOUT {
            sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn last_missing_block(&self) -> Result<u64, ChainNodeError> {
        #[derive(serde::Deserialize)]
        struct Capabilities {
            blocks: Available,
        }
        #[derive(serde::Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Available {
            oldest_block: U64,
        }
        match self.ask::<Capabilities>("eth_capabilities", json!([])) {
            // A gateway may lack the method. Its node is then excused from no block.
            Err(ChainNodeError::Refused { .. }) => Ok(0),
            answer => Ok(answer?.blocks.oldest_block.to::<u64>().saturating_sub(1)),
        }
    }

    fn blocks(&self, numbers: RangeInclusive<u64>) -> Result<Vec<ChainBlock>, ChainNodeError> {
        let numbers: Vec<_> = numbers.map(|number| json!(U64::from(number))).collect();
        Ok(self.headers(&numbers)?.into_iter().map_while(|block| block).collect())
    }

    fn have_acceptances(&self, blocks: &[B256]) -> Result<Vec<bool>, ChainNodeError> {
        let topics = [Accepted::SIGNATURE_HASH];
        let filter =
            |hash| json!([{ "blockHash": hash, "address": PEG_ADDRESS, "topics": topics }]);
        let logs: Vec<Vec<IgnoredAny>> = self.ask_all("eth_getLogs", blocks.iter().map(filter))?;
        Ok(logs.iter().map(|logs| !logs.is_empty()).collect())
    }

    fn call(&self, input: Bytes, at: &Anchor) -> Result<Bytes, ChainNodeError> {
        self.ask("eth_call", json!([{ "to": PEG_ADDRESS, "data": input }, by_hash(at)]))
    }

    fn slot(&self, slot: U256, at: &Anchor) -> Result<U256, ChainNodeError> {
        self.ask("eth_getStorageAt", json!([PEG_ADDRESS, B256::from(slot), by_hash(at)]))
    }

    fn transact(&self, key: &Key, input: Bytes) -> Result<B256, OutboxError> {
        let (calls, call) = (self.acceptances(key), Call::new(PEG_ADDRESS, U256::ZERO, input));
        // A copy with other signatures would queue behind the pending acceptance, and fail.
        let (ids, pending) = (accepted_by(&call), calls.pending()?);
        let same = pending.into_iter().find(|(_, it)| ids.is_some() && accepted_by(it) == ids);
        same.map_or_else(|| calls.send(call), |(id, _)| Ok(id))
    }

    fn tend(&self, key: &Key) -> Vec<String> {
        let calls = self.acceptances(key);
        if let Err(error) = calls.poll_if_due() {
            tracing::debug!(%error, "transactions wait");
        }
        calls.concerns().list()
    }

    fn accounts(
        &self,
        accounts: &[Address],
        at: &Anchor,
    ) -> Result<Vec<(u64, U256)>, ChainNodeError> {
        let params = accounts.iter().map(|account| json!([account, by_hash(at)]));
        let nonces: Vec<U64> = self.ask_all("eth_getTransactionCount", params)?;
        Ok(nonces.iter().map(U64::to).zip(self.funds_of(accounts, at.hash.into())?).collect())
    }

    fn balance(&self, account: Address) -> Result<Amount, ChainNodeError> {
        self.0.balance(account)
    }
}

/// The requests that `call` accepts; `None` for another call.
fn accepted_by(call: &Call) -> Option<Vec<u64>> {
    acceptCall::abi_decode(&call.input)
        .ok()
        .filter(|_| call.to == PEG_ADDRESS.into())
        .map(|it| it.ids)
}

/// A block as a parameter (EIP-1898).
fn by_hash(block: &Anchor) -> Value {
    json!({ "blockHash": B256::new(block.hash) })
}

/// Gives an error of the contract a message that tells the user what to do.
fn decode_revert(error: ChainNodeError) -> ChainNodeError {
    use Errors::ErrorsErrors as Reason;
    let ChainNodeError::Refused { method, reason, .. } = &error else { return error };
    let message = match Reason::abi_decode(reason) {
        Err(_) => return error,
        Ok(Reason::TooSmall(it)) => {
            format!("the amount must be at least {} satoshis with this highest fee", it.smallest)
        }
        Ok(Reason::TooLarge(it)) => format!("the amount must be at most {} satoshis", it.largest),
        Ok(Reason::NotOpen(_)) => "the request is accepted or cancelled already".to_owned(),
        Ok(Reason::NotSender(_)) => "the request belongs to another account".to_owned(),
        Ok(Reason::NoAddress(_)) => "bitcoin nodes forward no payments to this script".to_owned(),
        Ok(Reason::NotWholeSatoshis(_)) => "the amount must be in whole satoshis".to_owned(),
    };
    ChainNodeError::Refused { method, message, reason: reason.clone() }
}

#[cfg(test)]
mod tests;
