//! `warpline bench --save`: writes generated blocks as prestate snapshots.
//!
//! A snapshot has no rules. Its readers, also other engines, take those of mainnet at the block's
//! number and time. So a saved block poses as a mainnet block under Cancun, which they all support.

use std::{collections::BTreeMap, path::Path};

use alloy_consensus::Transaction as _;
use alloy_primitives::{B256, U64, U128};
use anyhow::Context as _;
use serde_json::{Value, json};
use warpline_chain::{ChainSpec, EthereumHardfork};
use warpline_engine::{Engine, Ethereum};
use warpline_primitives::{MemoryState, RecoveredBlock, StateSource as _};
use warpline_terminal::{Printer, write_new};
use warpline_workloads::{GeneratedBlock, seal};

use super::generated::Generator;

/// A block number of mainnet between Cancun and Prague, and its time in seconds since 1970.
const NUMBER: u64 = 20_000_000;
const TIMESTAMP: u64 = 1_717_281_407;

/// Writes one new file for each workload. `engine` has the rules of mainnet.
pub(super) fn run(
    generator: &Generator,
    engine: &Engine<Ethereum>,
    printer: &Printer,
    folder: &Path,
) -> anyhow::Result<()> {
    std::fs::create_dir_all(folder)
        .with_context(|| format!("cannot create {}", folder.display()))?;
    let path_of = |workload| folder.join(format!("{workload}.json"));
    if let Some(taken) = generator.workloads.iter().map(path_of).find(|path| path.exists()) {
        anyhow::bail!("{} exists: remove it, or name another folder", taken.display());
    }
    let cancun = ChainSpec::at_fork(EthereumHardfork::Cancun, ChainSpec::mainnet().chain_id());
    for workload in &generator.workloads {
        let GeneratedBlock { mut block, state, .. } = generator.block_on(cancun.clone(), *workload);
        block.header.number = NUMBER;
        block.header.timestamp = TIMESTAMP;
        block.header.requests_hash = None;
        let output = engine.execute_reference(&block, &state)?;
        // A snapshot has no trie, so no reader can check a state root.
        let block = seal(block, &output, B256::ZERO);
        let path = path_of(workload);
        write_new(&path, &snapshot(&block, &state)?.to_string(), false)?;
        printer.line(format_args!("wrote {}", path.display()))?;
    }
    Ok(())
}

fn snapshot(block: &RecoveredBlock, state: &MemoryState) -> anyhow::Result<Value> {
    let mut accounts = BTreeMap::new();
    let mut codes = BTreeMap::new();
    for (address, account, slots) in state.accounts() {
        let storage: BTreeMap<_, _> = slots.into_iter().flatten().collect();
        let mut entry =
            json!({"balance": account.balance, "nonce": account.nonce, "storage": storage});
        if account.has_code() {
            entry["code_hash"] = json!(account.code_hash);
            codes.insert(account.code_hash, state.code(account.code_hash)?);
        }
        accounts.insert(address, entry);
    }
    let block = rpc_block(block)?;
    Ok(json!({"block": block, "pre_state": accounts, "codes": codes, "block_hashes": {}}))
}

/// The block as `eth_getBlockByNumber` returns it with full transactions.
fn rpc_block(block: &RecoveredBlock) -> serde_json::Result<Value> {
    let header = &block.header;
    let transactions = block.transactions.iter().enumerate().map(|(index, transaction)| {
        let price = transaction.effective_gas_price(header.base_fee_per_gas);
        let mut entry = serde_json::to_value(transaction.inner())?;
        entry["from"] = json!(transaction.signer());
        entry["gasPrice"] = json!(U128::from(price));
        entry["blockHash"] = json!(block.hash);
        entry["blockNumber"] = json!(U64::from(header.number));
        entry["transactionIndex"] = json!(U64::from(index));
        Ok(entry)
    });
    let mut entry = serde_json::to_value(header)?;
    entry["hash"] = json!(block.hash);
    entry["transactions"] = transactions.collect::<serde_json::Result<Value>>()?;
    entry["uncles"] = json!([]);
    entry["withdrawals"] = json!(block.withdrawals);
    Ok(entry)
}
