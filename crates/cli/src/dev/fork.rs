//! `warpline dev --fork-url`: a development chain that continues another one.

use std::time::Duration;

use alloy_primitives::keccak256;
use anyhow::{Context as _, ensure};
use clap::Args;
use warpline_engine::EngineConfig;
use warpline_node::{
    Chain, ChainOptions,
    fork::{ForkCache, ForkOptions, RemoteState},
};
use warpline_primitives::{Account, AccountDiff, StateDiff};
use warpline_storage::GenesisBlock;

use super::genesis::{Genesis, Hardfork};
use crate::remote::{args::Link, cache::users_cache, connect};

/// Public nodes refuse requests when they are busy. The delays before these retries add up to 13 seconds.
const RETRIES: u32 = 7;
/// A refused connection usually means a wrong URL. These retries take three seconds.
const RECONNECTS: u32 = 5;

#[derive(Args, Debug)]
#[command(next_help_heading = "Continuing another chain")]
pub(super) struct ForkArgs {
    /// Continue the chain of the node with this JSON-RPC URL, on a copy that only this node has. `URL@BLOCK`
    /// names a block [default: the newest].
    #[arg(long, short, visible_alias = "rpc-url", value_name = "URL", conflicts_with = "datadir")]
    fork_url: Option<String>,
    /// The last block of the other chain.
    #[arg(long, value_name = "BLOCK", requires = "fork_url")]
    fork_block_number: Option<u64>,
    /// Let the other node prove all values against the state root of the block (`eth_getProof`).
    #[arg(long, requires = "fork_url")]
    pub(super) fork_verify: bool,
    /// Do not cache values of the other chain on disk.
    #[arg(long, requires = "fork_url")]
    pub(super) no_storage_caching: bool,
    /// A header for the requests to --fork-url, such as `X-Api-Key: VALUE`. Can be repeated.
    #[arg(long, value_name = "HEADER", requires = "fork_url")]
    fork_header: Vec<String>,
    /// Maximum time for an answer of the other node, in milliseconds; 0 for no limit.
    #[arg(long, value_name = "MS", default_value_t = 30_000)]
    timeout: u64,
    /// Number of retries if the other node is busy or fails [default: 7].
    #[arg(long, value_name = "N")]
    retries: Option<u32>,
    /// Delay before the first retry, in milliseconds. It doubles up to 10 seconds.
    #[arg(long, value_name = "MS", default_value_t = 100)]
    fork_retry_backoff: u64,
}

impl ForkArgs {
    /// Whether the chain continues another one.
    pub(super) const fn is_used(&self) -> bool {
        self.fork_url.is_some()
    }

    /// The seconds that a call may take beyond its usual limit, so that it outlasts the retries.
    pub(super) fn patience_s(&self) -> u64 {
        const MAX_S: u64 = 24 * 3_600;
        let retries = self.retries.unwrap_or(if self.is_used() { RETRIES } else { 0 });
        let longest_delay_s = self.fork_retry_backoff.div_ceil(1_000).max(10);
        longest_delay_s.saturating_mul(retries.into()).min(MAX_S)
    }

    /// How to connect to the other node.
    pub(super) fn link(&self) -> Link {
        Link {
            url_option: "--fork-url",
            header_option: "--fork-header",
            timeout: Duration::from_millis(if self.timeout == 0 { u64::MAX } else { self.timeout }),
            reconnects: self.retries.unwrap_or(RECONNECTS),
            first_delay: Duration::from_millis(self.fork_retry_backoff),
            ..Link::new(&self.fork_header, self.retries.unwrap_or(RETRIES))
        }
    }

    /// The URL of the other node, and the last block of its chain.
    pub(super) fn target(&self) -> anyhow::Result<Option<(&str, Option<u64>)>> {
        let Some(url) = &self.fork_url else { return Ok(None) };
        let (url, named) = match url.rsplit_once('@') {
            Some((url, block)) if block.bytes().all(|it| it.is_ascii_digit()) => {
                (url, Some(block.parse().context("--fork-url: the number of the block")?))
            }
            _ => (url.as_str(), None),
        };
        ensure!(
            named.is_none() || self.fork_block_number.is_none(),
            "--fork-url names a block already: remove --fork-block-number"
        );
        Ok(Some((url, named.or(self.fork_block_number))))
    }
}

/// Makes chains that continue others.
#[derive(Clone)]
pub(super) struct Forks {
    /// The accounts and the other values of a new chain.
    pub(super) genesis: Genesis,
    /// `None` for the id of the other chain.
    pub(super) chain_id: Option<u64>,
    /// `None` for the rules of the other chain.
    pub(super) hardfork: Option<Hardfork>,
    pub(super) verify: bool,
    pub(super) uses_cache: bool,
    pub(super) link: Link,
    /// The value of `--fork-url`.
    pub(super) first_url: Option<String>,
}

impl Forks {
    /// Starts a chain after `block` of the node at `url`. All later ones get the same id and rules.
    pub(super) fn start(&mut self, url: &str, block: Option<u64>) -> anyhow::Result<Chain> {
        let cache = users_cache("forks").filter(|_| self.uses_cache);
        let options = ForkOptions {
            url: url.to_owned(),
            block,
            accounts: self.genesis.accounts.clone(),
            cache: cache.map(|folder| ForkCache::new(folder, url)),
            verify: self.verify,
        };
        let mut link = self.link.clone();
        // A client can name any server in `anvil_reset`, which must not get the keys.
        if self.first_url.as_deref() != Some(url) {
            link.headers.clear();
        }
        let (point, state) = RemoteState::open(connect(url, &link)?, options)?;
        let hardfork = || Hardfork::of(point.chain_id, &point.header);
        self.genesis.chain_id = *self.chain_id.get_or_insert(point.chain_id);
        self.genesis.hardfork = *self.hardfork.get_or_insert_with(hardfork);
        let config = self.genesis.source().genesis_block()?.config;
        let mut changes = StateDiff::default();
        let mut insert = |address, account, storage_wiped| {
            let account = Some(account);
            changes.insert_account(
                address,
                AccountDiff { account, storage_wiped, ..AccountDiff::default() },
            );
        };
        for address in &self.genesis.accounts {
            let account = Account {
                balance: self.genesis.balance,
                nonce: point.nonces.get(address).copied().unwrap_or_default(),
                // On public chains, thieves have put code into these accounts, whose keys are known.
                code_hash: keccak256([]),
            };
            insert(*address, account, false);
        }
        for (address, code) in self.genesis.hardfork.request_contracts() {
            // Chains on top of Ethereum lack them. Their queues start empty.
            let account = Account { nonce: 1, code_hash: keccak256(code), ..Account::default() };
            insert(address, account, true);
        }
        for (_, code) in self.genesis.hardfork.request_contracts() {
            changes.insert_code(keccak256(code), code.clone());
        }
        let genesis =
            GenesisBlock { config, header: point.header, state: changes, is_forked: true };
        let (engine, options) = (EngineConfig::default(), ChainOptions::default());
        Ok(Chain::forked(&genesis, state, engine, options)?)
    }
}
