//! `--fork-transaction-hash`: the fork starts before the block of a transaction, and executes the block up to it.

use alloy_consensus::transaction::Recovered;
use alloy_primitives::{Address, B256, U64};
use anyhow::{Context as _, bail, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use warpline_engine::Budget;
use warpline_node::{BlockAttributes, Chain};
use warpline_primitives::Transaction;
use warpline_replay::ask;

use crate::{commands::dev::genesis::Genesis, shared::remote::Connection};

/// A block of the other chain, without the transactions after the chosen one.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PartialBlock {
    number: U64,
    timestamp: U64,
    #[serde(default)]
    miner: Address,
    base_fee_per_gas: Option<U64>,
    mix_hash: Option<B256>,
    parent_beacon_block_root: Option<B256>,
    transactions: Vec<Value>,
    /// Whether the whole block ends with the gas refunds of Lagoon.
    #[serde(skip)]
    has_refunds: bool,
}

impl PartialBlock {
    /// Fetches the block that ends with the transaction `hash`.
    pub(super) fn fetch(connection: &Connection, hash: B256) -> anyhow::Result<Self> {
        let found: Value = ask(connection, "eth_getTransactionByHash", json!([hash]))?;
        ensure!(!found.is_null(), "the other node has no transaction {hash}");
        let number = &found["blockNumber"];
        ensure!(!number.is_null(), "no block contains the transaction {hash} yet");
        let block: Option<Self> = ask(connection, "eth_getBlockByNumber", json!([number, true]))?;
        let mut block = block.with_context(|| format!("the other node has no block {number}"))?;
        let index = block.transactions.iter().position(|it| it["hash"] == json!(hash));
        let index =
            index.with_context(|| format!("block {number} lacks the transaction {hash}"))?;
        let last_type = block.transactions.last().and_then(|it| it["type"].as_str());
        block.has_refunds = last_type.is_some_and(|it| it.eq_ignore_ascii_case("0x7d"));
        ensure!(
            !block.has_refunds || index + 1 < block.transactions.len(),
            "{hash} only lists the gas refunds at the end of its block: use --fork-block-number {}",
            block.number
        );
        block.transactions.truncate(index + 1);
        Ok(block)
    }

    /// The number of the block before this one.
    pub(super) fn parent(&self) -> u64 {
        self.number.to::<u64>().saturating_sub(1)
    }

    /// Adds the block to `chain`, with the values that its transactions saw. Only the last one must be valid there.
    /// Returns a remark for each one that is not.
    pub(super) fn execute(
        self,
        chain: &mut Chain,
        genesis: &Genesis,
    ) -> anyhow::Result<Vec<String>> {
        let (mut candidates, mut notes) = (Vec::new(), Vec::new());
        if self.has_refunds {
            notes.push("The fork lacks the gas refunds of its last block.".to_owned());
        }
        for (index, json) in self.transactions.iter().enumerate() {
            match decode(json, genesis) {
                Ok(transaction) => candidates.push(transaction),
                Err(error) if index + 1 == self.transactions.len() => return Err(error),
                Err(error) => notes.push(format!("The fork lacks a transaction: {error}.")),
            }
        }
        let hashes: Vec<B256> = candidates.iter().map(|it| *it.tx_hash()).collect();
        let head = &chain.head().header;
        let base_fee = genesis.given.base_fee.or(self.base_fee_per_gas.map(|fee| fee.to()));
        let attributes = BlockAttributes {
            timestamp: self.timestamp.to(),
            beneficiary: self.miner,
            gas_limit: head.gas_limit,
            // The transactions of a chain without a base fee may pay any price.
            base_fee: head.base_fee_per_gas.map(|_| base_fee.unwrap_or_default()),
            prev_randao: self.mix_hash.unwrap_or_default(),
            parent_beacon_block_root: self.parent_beacon_block_root.unwrap_or_default(),
            ..BlockAttributes::default()
        };
        let new = chain.build(attributes, candidates, Budget::default())?;
        for skipped in new.skipped {
            let (hash, reason) = (hashes[skipped.index], skipped.reason);
            if skipped.index + 1 == hashes.len() {
                bail!("the transaction {hash} is invalid in the fork: {reason}");
            }
            notes.push(format!("The fork lacks the transaction {hash}: {reason}."));
        }
        Ok(notes)
    }
}

fn decode(json: &Value, genesis: &Genesis) -> anyhow::Result<Recovered<Transaction>> {
    let (hash, kind) = (&json["hash"], &json["type"]);
    if kind == "0x7e" {
        ensure!(genesis.rules.op_fork.is_some(), "{hash} is a deposit, which needs --optimism");
        return warpline_node::deposit_from_json(json.clone())
            .with_context(|| format!("deposit {hash}"));
    }
    let decode = || {
        let sender = Address::deserialize(&json["from"])?;
        serde_json::Result::Ok(Recovered::new_unchecked(Transaction::deserialize(json)?, sender))
    };
    decode().with_context(|| format!("{hash} of the type {kind} is no transaction of Ethereum"))
}
