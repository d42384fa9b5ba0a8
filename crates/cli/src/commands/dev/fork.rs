//! `warpline dev --fork-url`: a development chain that continues another one.

mod endpoints;
mod rules;
mod start;
mod transaction;

use std::{str::FromStr, time::Duration};

use alloy_primitives::B256;
use anyhow::ensure;
use clap::Args;
use warpline_engine::EngineConfig;
use warpline_node::Chain;

pub(super) use self::rules::of_ethereum;
pub(super) use self::start::Forks;
use self::start::{Point, Reading};
use super::{chain::chain_id, genesis::Genesis};
use crate::shared::remote::{args::Link, ensure_one_receiver};

/// Public nodes refuse requests when they are busy. The delays before these retries add up to 13 seconds.
const RETRIES: u32 = 7;
/// A refused connection usually means a wrong URL. These retries take three seconds.
const RECONNECTS: u32 = 5;
/// The same number for the longer delays of anvil.
const RECONNECTS_AS_ANVIL: u32 = 2;
/// The compute units that anvil expects an average call to cost.
const UNITS_PER_CALL: u64 = 20;

#[derive(Args, Debug)]
#[command(next_help_heading = "Forking another chain")]
pub(super) struct ForkArgs {
    /// Fork the chain of the node with this JSON-RPC URL, on a copy that only this node has. `URL@BLOCK`
    /// names a block [default: the newest]. Also takes a name from `rpc_endpoints` in foundry.toml, or `@FILE` with a
    /// URL and its headers. Several nodes take turns.
    #[arg(long, short, visible_alias = "rpc-url", value_name = "URL", conflicts_with = "datadir")]
    fork_url: Vec<String>,
    /// The last block of the other chain. A negative number counts back from the newest block.
    #[arg(long, value_name = "BLOCK", requires = "fork_url", allow_negative_numbers = true)]
    fork_block_number: Option<BlockNumber>,
    /// Continue after this transaction. The node executes its block up to it.
    #[arg(long, value_name = "HASH", requires = "fork_url", conflicts_with = "fork_block_number")]
    fork_transaction_hash: Option<B256>,
    /// The id or name of the other chain. The node then starts without a request if the cache has the block.
    #[arg(long, value_name = "ID", requires = "fork_url", value_parser = chain_id)]
    fork_chain_id: Option<u64>,
    /// Let the other node prove all values against the state root of the block (`eth_getProof`).
    #[arg(long, requires = "fork_url")]
    fork_verify: bool,
    /// Fork a chain with other gas or limits, such as Monad, Sei, MegaETH or ZKsync, under those of Ethereum.
    #[arg(long)]
    fork_ethereum_gas: bool,
    /// Name the fork's block by its number in requests to the other node, and never by its hash.
    #[arg(long, requires = "fork_url")]
    fork_state_by_number: bool,
    /// Do not cache values of the other chain on disk.
    #[arg(long, requires = "fork_url")]
    no_storage_caching: bool,
    /// A header without a secret for the requests to a single --fork-url, as `Name: value`. Can be repeated.
    #[arg(long, value_name = "HEADER", requires = "fork_url")]
    fork_header: Vec<String>,
    /// Maximum time for an answer of the other node, in milliseconds; 0 for no limit [default: 30000; as anvil,
    /// 45000].
    #[arg(long, value_name = "MS")]
    timeout: Option<u64>,
    /// Number of retries if the other node is busy or fails [default: 7].
    #[arg(long, value_name = "N")]
    retries: Option<u32>,
    /// Delay before the first retry, in milliseconds. It doubles up to 10 seconds [default: 100; as anvil, 1000].
    #[arg(long, value_name = "MS")]
    fork_retry_backoff: Option<u64>,
    /// The rate limit of the provider. After a refusal, the node waits until it allows 20 units for each refused
    /// call.
    #[arg(long, alias = "cups", value_name = "UNITS")]
    compute_units_per_second: Option<u64>,
    /// Do not apply --compute-units-per-second.
    #[arg(long, visible_alias = "no-rpc-rate-limit")]
    no_rate_limit: bool,
}

/// A value of `--fork-block-number`.
#[derive(Clone, Copy, Debug)]
struct BlockNumber(Point);

impl FromStr for BlockNumber {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = |digits: &str| digits.parse().map_err(|_| "expected a decimal number");
        Ok(Self(match text.strip_prefix('-') {
            Some(digits) => Point::BeforeNewest(number(digits)?),
            None => Point::Block(number(text)?),
        }))
    }
}

impl ForkArgs {
    /// Whether the chain continues another one.
    pub(super) const fn is_used(&self) -> bool {
        !self.fork_url.is_empty()
    }

    /// The seconds that a call may take beyond its usual limit, so that it outlasts the retries.
    pub(super) fn patience_s(&self) -> u64 {
        const MAX_S: u64 = 24 * 3_600;
        let retries = self.retries.unwrap_or(if self.is_used() { RETRIES } else { 0 });
        let longest_delay_s = self.fork_retry_backoff.unwrap_or(0).div_ceil(1_000).max(10);
        longest_delay_s.saturating_mul(retries.into()).min(MAX_S)
    }

    /// Returns the factory of forks, and the first fork if the options ask for one. Adds remarks and the
    /// gas price of the other chain to `genesis`.
    pub(super) fn start(
        &self,
        genesis: &mut Genesis,
        engine: EngineConfig,
    ) -> anyhow::Result<(Forks, Option<Chain>)> {
        let (nodes, named) = endpoints::resolve(&self.fork_url)?;
        let link = self.link(genesis.follows_anvil);
        ensure_one_receiver(&Vec::from_iter(nodes.iter().map(|node| &node.url)), &link)?;
        let point = self.point(named, genesis)?;
        let reading = Reading {
            link,
            nodes,
            chain_id: self.fork_chain_id,
            verify: self.fork_verify,
            by_number: self.fork_state_by_number,
            uses_cache: !self.no_storage_caching,
            accepts_ethereum_gas: self.fork_ethereum_gas,
        };
        let first_url = reading.nodes.first().map(|node| node.url.clone());
        genesis.fork_url.clone_from(&first_url);
        let forks = Forks::new(genesis.clone(), reading, engine);
        let Some(url) = first_url else { return Ok((forks, None)) };
        let chain = forks.start(&url, point, &mut genesis.notes)?;
        if chain.head().header.base_fee_per_gas.is_none() && self.fork_chain_id.is_none() {
            genesis.gas_price = forks.gas_price(&url);
        }
        if genesis.follows_anvil && genesis.given.timestamp.is_some() {
            let note = "As in anvil, --timestamp does not apply: the clock continues from the fork's block.";
            genesis.notes.push(note.to_owned());
        }
        Ok((forks, Some(chain)))
    }

    /// Where the fork starts. `named` is the block after the URL.
    fn point(&self, named: Option<u64>, genesis: &mut Genesis) -> anyhow::Result<Point> {
        let named = named.map(Point::Block);
        let number = self.fork_block_number.map(|BlockNumber(point)| point);
        let chosen = number.or(self.fork_transaction_hash.map(Point::Transaction));
        if chosen.zip(named).is_some_and(|(chosen, named)| chosen != named) {
            let option =
                if number.is_some() { "--fork-block-number" } else { "--fork-transaction-hash" };
            ensure!(genesis.follows_anvil, "--fork-url names a block already: remove {option}");
            genesis.notes.push(format!("{option} replaces the block that --fork-url names."));
        }
        Ok(chosen.or(named).unwrap_or(Point::Newest))
    }

    /// How to connect to the other node.
    fn link(&self, follows_anvil: bool) -> Link {
        let (timeout_ms, delay_ms, reconnects) = match follows_anvil {
            true => (45_000, 1_000, RECONNECTS_AS_ANVIL),
            false => (30_000, 100, RECONNECTS),
        };
        let timeout_ms = self.timeout.unwrap_or(timeout_ms);
        let units = self.compute_units_per_second.filter(|_| !self.no_rate_limit);
        let call_us = units.and_then(|units| (UNITS_PER_CALL * 1_000_000).checked_div(units));
        Link {
            url_option: "--fork-url",
            header_option: "--fork-header",
            timeout: Duration::from_millis(if timeout_ms == 0 { u64::MAX } else { timeout_ms }),
            reconnects: self.retries.unwrap_or(reconnects),
            first_delay: Duration::from_millis(self.fork_retry_backoff.unwrap_or(delay_ms)),
            time_per_call: Duration::from_micros(call_us.unwrap_or_default()),
            ..Link::new(&self.fork_header, self.retries.unwrap_or(RETRIES))
        }
    }
}
