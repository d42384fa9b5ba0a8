//! Describes the accounts and the chain at the start.
//!
//! Programs search the text for `Private Keys`, for the keys after it, for `Mnemonic:` and for `Chain ID`.

use std::fmt::Write as _;

use alloy_consensus::Header;
use alloy_primitives::{B256, utils::format_ether};
use serde_json::{Value, json};
use warpline_chain::ChainConfig;
use warpline_node::ChainReader;
use warpline_primitives::StateSource as _;
use warpline_terminal::{GOOD, Styled};

use super::{accounts::Wallet, anvil, genesis::Genesis};
use crate::shared::remote::shown;

/// anvil's gas price before London, in wei.
const GAS_PRICE: u128 = 1_875_000_000;

pub(super) struct Summary<'a> {
    pub(super) reader: ChainReader,
    pub(super) rules: ChainConfig,
    pub(super) wallet: &'a Wallet,
    pub(super) genesis: &'a Genesis,
    /// The value of `--gas-price`.
    pub(super) gas_price: Option<u128>,
    pub(super) fork_url: Option<String>,
    /// The head of a state file, which the node loads after it has made this text.
    pub(super) loaded: Option<u64>,
    /// Remarks about the options. On standard error, tools such as prool would take them for a failed start.
    pub(super) notes: Vec<String>,
}

impl Summary<'_> {
    pub(super) fn text(&self) -> anyhow::Result<String> {
        let mut text = if self.genesis.follows_anvil { self.as_anvil()? } else { self.brief()? };
        for note in &self.notes {
            writeln!(text, "\n{note}")?;
        }
        Ok(text)
    }

    /// The content of `--config-out`, with anvil's members.
    pub(super) fn json(&self) -> Value {
        let (Wallet { phrase, path, keys, .. }, (first, hash)) = (self.wallet, self.head());
        let mut json = json!({
            "available_accounts": keys.iter().map(|key| key.address).collect::<Vec<_>>(),
            "private_keys": keys.iter().map(|key| key.secret()).collect::<Vec<_>>(),
            "wallet": {"mnemonic": phrase.to_string(), "derivation_path": path.to_string()},
            "base_fee": first.base_fee_per_gas.unwrap_or(self.genesis.base_fee).to_string(),
            "gas_price": self.gas_price.unwrap_or(GAS_PRICE).to_string(),
            "gas_limit": self.genesis.given.gas_limit.map(|limit| limit.to_string()),
        });
        if let Some(url) = &self.fork_url {
            json["endpoint"] = json!(url);
            json["block_number"] = json!(first.number);
            json["block_hash"] = json!(hash);
            json["chain_id"] = json!(self.rules.chain_id());
        } else {
            json["genesis_timestamp"] = json!(first.timestamp.to_string());
        }
        json
    }

    fn brief(&self) -> anyhow::Result<String> {
        let mut text = format!("Available Accounts\n{}", self.accounts()?);
        writeln!(text, "\nPrivate Keys\n{}", self.keys())?;
        let (head, _) = &self.head();
        let rules = self.rules.rules_for(head);
        writeln!(text, "Mnemonic:   {}", self.wallet.phrase)?;
        writeln!(text, "Chain ID:   {}", self.rules.chain_id())?;
        writeln!(text, "Hardfork:   {}", rules.fork_name_at(head.number, head.timestamp))?;
        if self.loaded.is_none() {
            writeln!(text, "Gas limit:  {}", head.gas_limit)?;
            writeln!(text, "Base fee:   {} wei", head.base_fee_per_gas.unwrap_or_default())?;
        }
        writeln!(text, "Block:      {}", self.loaded.unwrap_or(head.number))?;
        Ok(text)
    }

    /// The sections of anvil, in its order.
    fn as_anvil(&self) -> anyhow::Result<String> {
        let (Wallet { phrase, path, .. }, (first, hash)) = (self.wallet, self.head());
        let value = |value: &dyn std::fmt::Display| format!("\n{}\n", Styled(GOOD, value));
        let chain_id = self.rules.chain_id();
        let chain = match &self.fork_url {
            None => ("Chain ID", value(&chain_id)),
            Some(url) => {
                let (url, number) = (shown(url), first.number);
                let block = format!("Block number:   {number}\nBlock hash:     {hash}");
                ("Fork", format!("Endpoint:       {url}\n{block}\nChain ID:       {chain_id}\n"))
            }
        };
        let price = match first.base_fee_per_gas {
            Some(fee) => ("Base Fee", value(&fee)),
            None => ("Gas Price", value(&self.gas_price.unwrap_or(GAS_PRICE))),
        };
        let gas_limit = self.genesis.given.gas_limit.unwrap_or(first.gas_limit);
        let sections = [
            ("Available Accounts", format!("\n{}", self.accounts()?)),
            ("Private Keys", format!("\n{}", self.keys())),
            ("Wallet", format!("Mnemonic:          {phrase}\nDerivation path:   {path}\n\n")),
            chain,
            price,
            (
                "Gas Limit",
                if gas_limit == u64::MAX { value(&"Disabled") } else { value(&gas_limit) },
            ),
            ("Genesis Timestamp", value(&first.timestamp)),
            ("Genesis Number", value(&first.number)),
        ];
        let mut text = format!("\n    {}\n", anvil::VERSION);
        for (heading, body) in sections {
            write!(text, "\n{heading}\n==================\n{body}")?;
        }
        Ok(text)
    }

    /// The block after which the node starts.
    fn head(&self) -> (Header, B256) {
        let view = self.reader.view();
        (view.head().header.clone(), view.head().hash)
    }

    fn accounts(&self) -> anyhow::Result<String> {
        let (state, mut text) = (self.reader.view().state(), String::new());
        for (index, key) in self.wallet.keys.iter().enumerate() {
            let balance = state.account(key.address)?.unwrap_or_default().balance;
            writeln!(text, "({index}) {} ({} ETH)", key.address, format_ether(balance))?;
        }
        Ok(text)
    }

    fn keys(&self) -> String {
        let lines = self.wallet.keys.iter().enumerate();
        lines.map(|(index, key)| format!("({index}) {}\n", key.secret())).collect()
    }
}
