//! Finds out which transaction has used a nonce (`docs/design/money.md#evidence-from-a-chains-node`).
//!
//! A `null` receipt proves nothing: the node may lag behind a load balancer, or may have dropped its index of old
//! transactions. So a transaction counts as replaced only if a final block has another one with its nonce.

use alloy_primitives::{Address, B256, Bytes, U64, U256};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use warpline_http::Lookup;

use crate::{Block, ChainNode, ChainNodeError, Receipt, outbox::Call};

/// A transaction in a block.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Executed {
    pub(crate) hash: B256,
    from: Address,
    nonce: U64,
    to: Option<Address>,
    value: U256,
    input: Bytes,
    block_number: U64,
    block_hash: B256,
}

impl Executed {
    pub(crate) fn call(&self) -> Call {
        Call::new(self.to, self.value, self.input.clone())
    }
}

impl ChainNode {
    /// Looks for the transaction that has used a `nonce` of `sender`, up to the block `at`. The result is found if
    /// that is one of `versions`, and absent with the hash of the other transaction otherwise.
    pub fn execution(
        &self,
        sender: Address,
        nonce: u64,
        versions: &[B256],
        at: &Block,
    ) -> Result<Lookup<Receipt, B256>, ChainNodeError> {
        self.execution_with(sender, nonce, versions, at, |_| Ok(false))
    }

    /// Does [`execution`](Self::execution), but `is_own` can accept a transaction that `versions` lacks.
    pub(crate) fn execution_with<E: From<ChainNodeError>>(
        &self,
        sender: Address,
        nonce: u64,
        versions: &[B256],
        at: &Block,
        is_own: impl FnOnce(&Executed) -> Result<bool, E>,
    ) -> Result<Lookup<Receipt, B256>, E> {
        if let Some(receipt) = self.receipt_among(versions, at)? {
            return Ok(Lookup::Found(receipt));
        }
        let Some(executed) = self.user_of_nonce(sender, nonce, at)? else {
            return Ok(Lookup::Unknown);
        };
        if versions.contains(&executed.hash) || is_own(&executed)? {
            // Only the receipt tells whether the transaction has reverted, and what it has cost.
            let receipt = self.receipt_in(executed.hash, executed.block_hash)?;
            return Ok(receipt.map_or(Lookup::Unknown, Lookup::Found));
        }
        // A block that is not final can still give way to one with our transaction.
        let is_final = executed.block_number <= self.newest()?.number;
        Ok(if is_final { Lookup::Absent(executed.hash) } else { Lookup::Unknown })
    }

    /// The receipt of one of `versions`, if the node has it at hand.
    fn receipt_among(
        &self,
        versions: &[B256],
        at: &Block,
    ) -> Result<Option<Receipt>, ChainNodeError> {
        let params = versions.iter().map(|hash| json!([hash]));
        // The caller searches the blocks if this method fails.
        let answers = self.ask_each::<Option<Receipt>>("eth_getTransactionReceipt", params);
        for receipt in answers.into_iter().flatten().flatten().flatten() {
            if versions.contains(&receipt.transaction_hash)
                && self.precedes(receipt.block_number, receipt.block_hash, at)?
            {
                return Ok(Some(receipt));
            }
        }
        Ok(None)
    }

    /// Whether a block is `at` or one of its ancestors. A node that lags can still name a replaced block.
    fn precedes(&self, number: U64, hash: B256, at: &Block) -> Result<bool, ChainNodeError> {
        if number >= at.number {
            return Ok(hash == at.hash);
        }
        Ok(self.block(number.to())?.is_some_and(|block| block.hash == hash))
    }

    /// The transaction of `sender` with this nonce, if the node can show it in a block up to `at`.
    fn user_of_nonce(
        &self,
        sender: Address,
        nonce: u64,
        at: &Block,
    ) -> Result<Option<Executed>, ChainNodeError> {
        #[derive(Deserialize)]
        struct Body {
            transactions: Vec<Value>,
        }
        let is_wanted =
            |executed: &Executed| executed.from == sender && executed.nonce == U64::from(nonce);
        let params = json!([sender, U64::from(nonce)]);
        // This method only saves the search, so its failure does not matter.
        let named = self.ask_if_offered::<Executed>("eth_getTransactionBySenderAndNonce", params);
        let mut found = named.ok().flatten().filter(is_wanted);
        if found.is_none() {
            let number = U64::from(self.block_that_uses(sender, nonce, at)?);
            let body: Option<Body> = self.ask("eth_getBlockByNumber", json!([number, true]))?;
            // A rollup's own transactions can lack members.
            let transactions = body.into_iter().flat_map(|body| body.transactions);
            found = transactions.flat_map(serde_json::from_value::<Executed>).find(is_wanted);
        }
        let Some(executed) = found else { return Ok(None) };
        Ok(self.precedes(executed.block_number, executed.block_hash, at)?.then_some(executed))
    }

    /// Bisects for the first block after which the nonce is used. The result is a guess, which the caller checks.
    fn block_that_uses(
        &self,
        sender: Address,
        nonce: u64,
        at: &Block,
    ) -> Result<u64, ChainNodeError> {
        let mut first = 0;
        let mut last = at.number.to::<u64>();
        while first < last {
            let middle = first.midpoint(last);
            match self.transactions_of(sender, &format!("{middle:#x}")) {
                Ok(used) if used > nonce => last = middle,
                // A pruned node lacks old states.
                Ok(_) | Err(ChainNodeError::Refused { .. }) => first = middle + 1,
                Err(error) => return Err(error),
            }
        }
        Ok(last)
    }

    /// The receipt of a transaction in the block with the hash `block`, from either method that can have it.
    fn receipt_in<T: DeserializeOwned>(
        &self,
        transaction: B256,
        block: B256,
    ) -> Result<Option<T>, ChainNodeError> {
        let is_wanted = |receipt: &Value| {
            let hash = |member: &str| B256::deserialize(&receipt[member]).ok();
            hash("transactionHash") == Some(transaction) && hash("blockHash") == Some(block)
        };
        let single = self.ask::<Option<serde_json::Map<_, _>>>(
            "eth_getTransactionReceipt",
            json!([transaction]),
        );
        let mut found = single.ok().flatten().map(Value::Object).filter(is_wanted);
        if found.is_none() {
            let all: Option<Vec<Value>> = self.ask("eth_getBlockReceipts", json!([block]))?;
            found = all.into_iter().flatten().find(is_wanted);
        }
        let receipt = found.map(serde_json::from_value).transpose();
        receipt.map_err(|_| ChainNodeError::Format("eth_getTransactionReceipt"))
    }

    /// The whole receipt with its logs, as JSON. `None` if the node lacks it now.
    pub fn whole_receipt(&self, receipt: &Receipt) -> Result<Option<Value>, ChainNodeError> {
        self.receipt_in(receipt.transaction_hash, receipt.block_hash)
    }
}
