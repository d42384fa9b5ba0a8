//! A connection to a node of the chain.
//!
//! From version 3 of its peg on, a sidechain's block is final only with the operators' certificate.

pub(crate) mod evidence;
mod requests;
pub(crate) mod routes;

use std::{
    collections::HashMap,
    fmt,
    sync::{Arc, Weak, atomic::AtomicBool},
    thread::sleep,
    time::{Duration, Instant},
};

use alloy_primitives::{Address, B256, Bytes, U64, U128, U256};
use alloy_sol_types::SolCall;
use bitcoin::Amount;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use warpline_http::{Failure, RouteFailures, Rpc, Settings};

use crate::{
    outbox::Account,
    peg::PEG_ADDRESS,
    safeguards::{CertificateSupport, IdentityCheck, USUAL_CAP, chosen_gas_cap},
    satoshis,
};

const MAX_RESPONSE_BYTES: u64 = 64 << 20;
/// The bounds of the backoff between two polls for a receipt.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A connection to a node of the chain. Cheap to clone.
#[derive(Clone)]
pub struct ChainNode {
    rpc: Rpc,
    url: Arc<str>,
    /// What the senders of each account share.
    pub(crate) accounts: Arc<Mutex<HashMap<Address, Weak<Account>>>>,
    /// Set once the node has refused `eth_getHeaderAndWithdrawals`, but has returned the whole blocks.
    needs_full_blocks: Arc<AtomicBool>,
    certificate_support: Arc<CertificateSupport>,
    identity: Option<Arc<IdentityCheck>>,
    failures: RouteFailures,
    /// The hash of a block that a node must have if its logs are to count.
    pub(crate) required_block: Option<B256>,
}

impl fmt::Debug for ChainNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChainNode").field("rpc", &self.rpc).finish_non_exhaustive()
    }
}

/// A node of the chain does not answer as expected.
#[derive(Debug, thiserror::Error)]
pub enum ChainNodeError {
    /// There is no answer.
    #[error("the chain's node at {url} does not answer: {failure}")]
    Connection {
        /// The URL of the node, without its secrets.
        url: Arc<str>,
        /// The reason.
        failure: Failure,
    },
    /// The node reports an error, for example because a contract refuses a call.
    #[error("the chain's node refuses {method}: {message}")]
    Refused {
        /// The method.
        method: &'static str,
        /// The message of the node.
        message: String,
        /// The encoded error of the contract, if it has one.
        reason: Bytes,
    },
    /// The answer has an unexpected form.
    #[error(
        "the answer of the chain's node to {0} has an unexpected format. Payments need a chain with their \
         contracts, and with the hard fork Cancun: check `alloc` and `cancunTime` in its genesis file"
    )]
    Format(&'static str),
    /// The chain lacks a contract.
    #[error(
        "the chain has no contract at {0}. Check the address, and whether the genesis file contains the contracts for \
         payments"
    )]
    NoContract(Address),
    /// The node has not shown that it serves the [expected chain](ChainNode::only_if). The request was not sent.
    #[error("{0}")]
    Unverified(Box<dyn std::error::Error + Send + Sync>),
}

/// The used fields of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Block {
    /// The number.
    pub number: U64,
    /// The hash.
    pub hash: B256,
    /// The time in Unix seconds.
    pub timestamp: U64,
    /// The price of gas in wei, without a tip.
    pub base_fee_per_gas: U128,
    /// The bitcoin block up to which the chain has minted coins for peg-ins, in the field of EIP-4788. The bytes are in
    /// the order in which Bitcoin hashes them.
    pub parent_beacon_block_root: B256,
}

/// A transaction that can be sent any number of times. The chain executes it once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedTransaction {
    /// The encoded transaction.
    pub encoded: Bytes,
    /// The transaction hash.
    pub hash: B256,
    /// The sender's nonce.
    pub nonce: u64,
}

/// The result of a transaction that is in a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Receipt {
    /// The transaction hash.
    pub transaction_hash: B256,
    /// The number of its block.
    pub block_number: U64,
    block_hash: B256,
    /// The gas that it has used.
    pub gas_used: U64,
    /// The price of the gas in wei.
    pub effective_gas_price: U128,
    status: U64,
}

impl Receipt {
    /// Whether the transaction ran without reverting.
    pub fn has_succeeded(&self) -> bool {
        !self.status.is_zero()
    }

    /// The fee in wei.
    pub fn fee(&self) -> U256 {
        self.gas_used.to::<U256>() * self.effective_gas_price.to::<U256>()
    }
}

impl ChainNode {
    /// A node with JSON-RPC over HTTP at `url`.
    pub fn new(url: &str) -> Self {
        let settings =
            Settings { max_bytes: MAX_RESPONSE_BYTES, ..Settings::within(Duration::from_secs(30)) };
        Self {
            rpc: Rpc::new(url, settings),
            url: url.into(),
            accounts: Arc::default(),
            needs_full_blocks: Arc::default(),
            certificate_support: Arc::default(),
            identity: None,
            failures: RouteFailures::default(),
            required_block: None,
        }
    }

    /// Sends no request before the node has passed `check`, and checks it again after each outage.
    #[must_use]
    pub fn only_if(
        self,
        check: impl Fn(&Self) -> Result<(), Box<dyn std::error::Error + Send + Sync>>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        Self { identity: Some(Arc::new(IdentityCheck::new(check))), ..self }
    }

    /// Runs the check of [`only_if`](Self::only_if), unless the node has passed it.
    ///
    /// # Errors
    /// Fails with the check's error, as [`Unverified`](ChainNodeError::Unverified).
    pub fn verify(&self) -> Result<(), ChainNodeError> {
        let Some(identity) = self.identity.as_ref().filter(|check| !check.has_passed()) else {
            return Ok(());
        };
        identity.run(&self.unchecked()).map_err(ChainNodeError::Unverified)
    }

    const fn is_checked(&self) -> bool {
        self.identity.is_some()
    }

    fn unchecked(&self) -> Self {
        Self { identity: None, ..self.clone() }
    }

    /// The URL of the node. It may contain a key.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The chain ID (EIP-155).
    ///
    /// # Errors
    /// Fails if the node does not answer, as all later methods do.
    pub fn chain_id(&self) -> Result<u64, ChainNodeError> {
        Ok(self.ask::<U64>("eth_chainId", json!([]))?.to())
    }

    /// Checks that the chain has a contract at `address`.
    ///
    /// # Errors
    /// Fails with [`NoContract`](ChainNodeError::NoContract) if there is none.
    pub fn require(&self, address: Address) -> Result<(), ChainNodeError> {
        let code: Bytes = self.ask("eth_getCode", json!([address, "latest"]))?;
        match code.is_empty() {
            true => Err(ChainNodeError::NoContract(address)),
            false => Ok(()),
        }
    }

    /// Requires finality certificates (version 3 of the peg's rules), even if the node claims to have none.
    pub fn expect_certificates(&self) {
        self.certificate_support.set(true);
    }

    fn has_certificates(&self) -> Result<bool, ChainNodeError> {
        if let Some(cached) = self.certificate_support.get() {
            return Ok(cached);
        }
        self.verify()?;
        let answer = self.send_batch("eth_getCertificates", [json!([U64::MAX])]);
        let has_certificates = match answer.map(|mut answers| answers.pop()) {
            Ok(Some(Ok(answer))) if answer.get().starts_with('{') => true,
            Ok(Some(Ok(answer))) if answer.get() == "null" => false,
            Ok(Some(Err(fault))) if fault.is_unavailable() => {
                return self.parse_response("eth_getCertificates", Err(fault));
            }
            // A proxy may refuse or garble the method. That says nothing about the peg's version, so any peg
            // keeps the cap on fees and the wait for final blocks.
            Ok(_) | Err(Failure::Status { status: ..429, .. }) => {
                !self.ask::<Bytes>("eth_getCode", json!([PEG_ADDRESS, "latest"]))?.is_empty()
            }
            Err(failure) => return Err(self.connection_error(failure)),
        };
        self.certificate_support.set(has_certificates);
        Ok(has_certificates)
    }

    /// The tag of the newest settled block: `finalized` on a sidechain of version 3, and otherwise `latest`.
    pub fn settled_tag(&self) -> Result<&'static str, ChainNodeError> {
        Ok(if self.has_certificates()? { "finalized" } else { "latest" })
    }

    /// Lowers a price of gas in wei to the sender's cap. An invalid cap falls back to the default, on any chain.
    pub(crate) fn cap_gas_price(&self, price: u128) -> Result<u128, ChainNodeError> {
        Ok(match chosen_gas_cap() {
            Ok(Some(cap)) => price.min(cap),
            Err(_) => price.min(USUAL_CAP),
            _ if price > USUAL_CAP && self.has_certificates()? => USUAL_CAP,
            _ => price,
        })
    }

    /// The newest final block.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn newest(&self) -> Result<Block, ChainNodeError> {
        const METHOD: &str = "eth_getBlockByNumber";
        self.ask::<Option<Block>>(METHOD, json!(["finalized", false]))?
            .ok_or(ChainNodeError::Format(METHOD))
    }

    /// The block with this number; `None` if there is none.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn block(&self, number: u64) -> Result<Option<Block>, ChainNodeError> {
        self.ask("eth_getBlockByNumber", json!([U64::from(number), false]))
    }

    /// Calls a function of a contract on the state after the block with the hash `at`.
    ///
    /// # Errors
    /// Fails if the node does not answer, or if the contract refuses the call.
    pub fn view<C: SolCall>(
        &self,
        contract: Address,
        call: &C,
        at: B256,
    ) -> Result<C::Return, ChainNodeError> {
        const METHOD: &str = "eth_call";
        let call = json!({ "to": contract, "data": Bytes::from(call.abi_encode()) });
        let answer: Bytes = self.ask(METHOD, json!([call, { "blockHash": at }]))?;
        C::abi_decode_returns(&answer).map_err(|_| ChainNodeError::Format(METHOD))
    }

    /// The balance of an account, rounded down to whole satoshis.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn balance(&self, account: Address) -> Result<Amount, ChainNodeError> {
        Ok(satoshis(self.funds(account)?))
    }

    /// The balance of an account in wei.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn funds(&self, account: Address) -> Result<U256, ChainNodeError> {
        self.ask("eth_getBalance", json!([account, "latest"]))
    }

    /// The balance of an account after the block with the hash `at`, in wei.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn funds_at(&self, account: Address, at: B256) -> Result<U256, ChainNodeError> {
        self.ask("eth_getBalance", json!([account, { "blockHash": at }]))
    }

    /// The balances of several accounts after the block with the hash `at`, in wei and in the same order.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn funds_of(&self, accounts: &[Address], at: B256) -> Result<Vec<U256>, ChainNodeError> {
        let params = accounts.iter().map(|account| json!([account, { "blockHash": at }]));
        self.ask_all("eth_getBalance", params)
    }

    /// The price of gas now, with a tip, in wei.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn gas_price(&self) -> Result<U256, ChainNodeError> {
        self.ask("eth_gasPrice", json!([])).or_else(|error| {
            if matches!(error, ChainNodeError::Unverified(_)) {
                return Err(error);
            }
            // A claim with a deadline must not wait for one of two sources of prices.
            let sum = || {
                let tip: U256 = self.ask("eth_maxPriorityFeePerGas", json!([]))?;
                Ok(tip.saturating_add(self.latest()?.base_fee_per_gas.to()))
            };
            sum().map_err(|_: ChainNodeError| error)
        })
    }

    /// Estimates the gas of a call.
    pub fn estimate(&self, call: &Value) -> Result<U64, ChainNodeError> {
        let not_valid_yet =
            alloy_primitives::keccak256("AuthorizationNotValidNow(uint256,uint256)");
        match self.ask("eth_estimateGas", json!([call])) {
            // The newest block of an idle chain can be older than the `validAfter` of a signed transfer (EIP-3009).
            Err(ChainNodeError::Refused { reason, .. })
                if reason.starts_with(&not_valid_yet[..4]) =>
            {
                self.ask("eth_estimateGas", json!([call, "pending"]))
            }
            gas => gas,
        }
    }

    /// Sends a signed transaction. Waits up to ten seconds for room in a full mempool.
    ///
    /// # Errors
    /// Fails if the node does not answer, or if it refuses the transaction, for example as already known.
    pub fn submit(&self, transaction: &SignedTransaction) -> Result<B256, ChainNodeError> {
        const MAX_RETRIES: u32 = 40;
        const RETRY_INTERVAL: Duration = Duration::from_millis(250);
        for _ in 0..MAX_RETRIES {
            match self.broadcast(transaction) {
                Err(error) if is_mempool_full(&error) => sleep(RETRY_INTERVAL),
                sent => return sent,
            }
        }
        self.broadcast(transaction)
    }

    pub(crate) fn broadcast(&self, signed: &SignedTransaction) -> Result<B256, ChainNodeError> {
        self.ask("eth_sendRawTransaction", json!([signed.encoded]))
    }

    /// The number of transactions that an account has sent, according to the block `at`, for example `latest`.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn transactions_of(&self, account: Address, at: &str) -> Result<u64, ChainNodeError> {
        Ok(self.ask::<U64>("eth_getTransactionCount", json!([account, at]))?.to())
    }

    /// The result of a transaction; `None` if the node does not know it. That does not prove that no block has it.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn receipt(&self, transaction: B256) -> Result<Option<Receipt>, ChainNodeError> {
        self.ask("eth_getTransactionReceipt", json!([transaction]))
    }

    /// Waits until a transaction is in a block, at most for `timeout`. On a sidechain of version 3, that block must be
    /// final.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn wait(
        &self,
        transaction: B256,
        timeout: Duration,
    ) -> Result<Option<Receipt>, ChainNodeError> {
        let (start, mut interval) = (Instant::now(), MIN_POLL_INTERVAL);
        loop {
            let mut receipt = self.receipt(transaction)?;
            if receipt.is_some() && self.has_certificates()? {
                // The first receipt may be from a block that a reorg has removed, so read it again after the final block.
                let finalized = self.newest()?.number;
                receipt = self.receipt(transaction)?.filter(|it| it.block_number <= finalized);
            }
            if receipt.is_some() || start.elapsed() >= timeout {
                return Ok(receipt);
            }
            sleep(interval);
            interval = MAX_POLL_INTERVAL.min(interval * 5 / 4);
        }
    }
}

pub(crate) fn is_mempool_full(error: &ChainNodeError) -> bool {
    /// Geth's messages. These errors have no code of their own.
    const MESSAGES: [&str; 2] = ["txpool is full", "account limit exceeded"];
    matches!(error, ChainNodeError::Refused { message, .. } if MESSAGES.iter().any(|it| message.contains(it)))
}

/// Whether a node refuses a transaction because it has that transaction.
pub(crate) fn is_already_known(error: &ChainNodeError) -> bool {
    /// The messages of Geth, of Besu and of Nethermind.
    const MESSAGES: [&str; 3] = ["already known", "known transaction", "alreadyknown"];
    let ChainNodeError::Refused { message, .. } = error else { return false };
    MESSAGES.iter().any(|known| message.to_ascii_lowercase().contains(known))
}

#[cfg(test)]
mod tests;
