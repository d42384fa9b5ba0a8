//! The genesis file of `--init`.
//!
//! As in anvil, the file gives the accounts, the chain id and a few values of the header. The options give the rules,
//! so the files of rollups and of chains with other seals work too.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use alloy_primitives::{Address, U64};
use anyhow::Context as _;
use serde::Deserialize;
use serde_json::{
    json,
    value::{RawValue, to_raw_value},
};
use warpline_chain::{Genesis, GenesisAccount};
use warpline_limits::FileLimit;

use crate::shared::genesis::mistakes;

/// The parts of a genesis file that apply.
#[derive(Debug)]
pub(super) struct Init {
    pub(super) chain_id: u64,
    pub(super) confidential_time: Option<u64>,
    pub(super) timestamp: u64,
    pub(super) base_fee: Option<u64>,
    pub(super) number: Option<u64>,
    pub(super) coinbase: Address,
    pub(super) excess_blob_gas: u64,
    pub(super) alloc: Arc<BTreeMap<Address, GenesisAccount>>,
    /// Does not apply. The node says so if it differs from the limit of the chain.
    pub(super) gas_limit: Option<u64>,
    /// The [mistakes] outside `config`.
    pub(super) mistakes: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", expecting = "a genesis file")]
struct File {
    config: Config,
    timestamp: U64,
    base_fee_per_gas: Option<U64>,
    number: Option<U64>,
    coinbase: Address,
    excess_blob_gas: Option<U64>,
    gas_limit: Option<U64>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Config {
    chain_id: Option<U64>,
    confidential_time: Option<U64>,
}

impl Init {
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let read = || Self::parse(FileLimit::GENESIS.read_text(path)?.as_bytes());
        read().with_context(|| format!("--init {}", path.display()))
    }

    fn parse(json: &[u8]) -> anyhow::Result<Self> {
        let file: File = serde_json::from_slice(json)?;
        let chain_id = file.config.chain_id.map_or(1, |id| id.to());
        // The reader of `warpline init` knows all spellings of accounts. It takes only Ethereum's rules and block 0.
        let config = to_raw_value(&json!({"chainId": chain_id}))?;
        let mut members: BTreeMap<String, &RawValue> = serde_json::from_slice(json)?;
        members.retain(|name, _| !["config", "number"].contains(&&*name.to_ascii_lowercase()));
        members.insert("config".into(), &config);
        let without_rules = serde_json::to_vec(&members)?;
        let genesis = Genesis::from_json(&without_rules)?;
        let alloc = Arc::new(genesis.alloc().clone());
        let number = |value: Option<U64>| value.map(|it| it.to());
        Ok(Self {
            chain_id,
            confidential_time: number(file.config.confidential_time),
            timestamp: file.timestamp.to(),
            base_fee: number(file.base_fee_per_gas),
            number: number(file.number),
            coinbase: file.coinbase,
            excess_blob_gas: number(file.excess_blob_gas).unwrap_or_default(),
            alloc,
            mistakes: mistakes::find(&without_rules, genesis.warnings()),
            gas_limit: number(file.gas_limit),
        })
    }
}
