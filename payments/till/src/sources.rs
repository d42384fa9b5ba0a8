//! The sources of bitcoin chain data: a node, or Esplora and Electrum servers.
//!
//! A server sees the shop's addresses, and can hide payments or invent unconfirmed ones. On mainnet,
//! each confirmation needs a [proof]. All calls block.

mod electrum;
mod esplora;
mod failover;
mod fees;
mod probe;
mod proof;
mod retry_after;
pub mod routes;
mod server;

use std::{thread, time::Duration};

use bitcoin::{
    Address, BlockHash, FeeRate, Network, OutPoint, ScriptBuf, Target, Transaction, TxOut, Txid,
    block::Header, constants::genesis_block,
};
pub use warpline_bitcoind::{BitcoinNode, BitcoinNodeError};
use warpline_http::{Failure, shown};

pub use self::{
    electrum::Electrum, esplora::Esplora, fees::FeeEstimates, probe::Probe,
    retry_after::ServerPause,
};
pub(crate) use self::{
    failover::Failover,
    probe::try_node_route,
    proof::{Claim, ProofError, WorkFloor},
    server::{HistoryTx, InBlock, Server},
};

/// How often [`Sources::unspent`] asks the servers about the same scripts.
const ATTEMPTS: u32 = 8;
/// The scripts for which [`Sources::unspent`] asks one server before it may change to another.
const SCRIPTS_AT_ONCE: usize = 10;

/// A bitcoin node, or a list of servers with failover. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Sources {
    pub(crate) kind: Kind,
    /// The floor for a network that has none of its own.
    pub(crate) floor: Option<WorkFloor>,
}

#[derive(Clone, Debug)]
pub(crate) enum Kind {
    Node(BitcoinNode),
    Servers(Failover),
}

/// A UTXO.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unspent {
    /// The txid and the output index.
    pub outpoint: OutPoint,
    /// The amount and the script.
    pub output: TxOut,
    /// The height of its block; `None` if it is in the mempool.
    pub height: Option<u32>,
}

/// A source follows another network than the shop.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the shop uses the network {expected}, but {source_name} follows {}: correct the node or the server in \
     till.toml",
    found.map_or("an unknown network".to_owned(), |it| it.to_string())
)]
pub struct OtherNetwork {
    /// The node or the server, without the secrets of its URL.
    pub source_name: String,
    /// The network of the shop.
    pub expected: Network,
    /// The network of the source.
    pub found: Option<Network>,
}

impl OtherNetwork {
    /// The error for a bitcoin node of the network `found`, unless that is the expected one.
    pub(crate) fn of_node(found: Network, expected: Network) -> Option<Self> {
        let source_name = "the bitcoin node".to_owned();
        (found != expected).then_some(Self { source_name, expected, found: Some(found) })
    }
}

/// A source cannot be used. No message contains the secrets of a URL.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The bitcoin node does not answer as expected.
    #[error(transparent)]
    Node(#[from] BitcoinNodeError),
    /// A server does not answer, or refuses all requests for now.
    #[error(transparent)]
    Unreachable(#[from] warpline_http::Error),
    /// The connection to an Electrum server has broken, or the server is overloaded.
    #[error("lost the connection to {url}: {reason}")]
    Disconnected {
        /// The server.
        url: String,
        /// The cause.
        reason: String,
    },
    /// A server refuses one request, for example about an address with too many transactions.
    #[error("{url} refuses the request: {reason}")]
    Refused {
        /// The server.
        url: String,
        /// The server's explanation.
        reason: String,
    },
    /// The response of a server does not follow its protocol.
    #[error(
        "the answer of {url} does not follow its protocol: check the address. That of an Esplora server often ends with /api"
    )]
    Format {
        /// The server.
        url: String,
    },
    /// A text is not the address of a server.
    #[error(
        "expected a server such as `https://mempool.space/api`, `ssl://HOST:PORT` or `tcp://HOST:PORT`, found `{0}`"
    )]
    Url(String),
    /// The source follows another network.
    #[error(transparent)]
    OtherNetwork(#[from] OtherNetwork),
    /// The source lacks blocks.
    #[error(
        "{source_name} is at block {height} of {newest}: wait until it has caught up. If this shop has used another network, set up a new one"
    )]
    Behind {
        /// The node or the server.
        source_name: String,
        /// The height of its newest block.
        height: u32,
        /// The height of the newest block that the shop or the source knows of.
        newest: u32,
    },
    /// The server's `Retry-After` has not elapsed.
    #[error("{url} limits its clients, and has asked for a pause")]
    Paused {
        /// The server.
        url: String,
        /// The time that is left.
        rest: Duration,
    },
    /// The server answers, but names no fee rate.
    #[error("{url} has no fee estimate: try again later, or add another server")]
    NoEstimate {
        /// The server.
        url: String,
    },
    /// The last request for this route has timed out, so the client waits before the next one.
    #[error("{url} has not answered `{route}` in time")]
    Slow {
        /// The server.
        url: String,
        /// The path or the method.
        route: &'static str,
    },
}

impl SourceError {
    /// Whether the server limits this client. That says nothing about the route.
    pub(crate) fn is_rate_limit(&self) -> bool {
        let is_429 =
            matches!(self, Self::Unreachable(error) if error.failure.status() == Some(429));
        is_429 || self.retry_after().is_some()
    }

    /// The remaining `Retry-After` of the server.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Paused { rest, .. } => Some(*rest),
            Self::Unreachable(error) => match error.failure {
                Failure::Status { retry_after, .. } => retry_after,
                _ => None,
            },
            _ => None,
        }
    }
}

impl Sources {
    /// A bitcoin node.
    pub const fn node(node: BitcoinNode) -> Self {
        Self { kind: Kind::Node(node), floor: None }
    }

    /// Servers in the order in which the shop tries them: `https://` or `http://` for Esplora, and
    /// `ssl://HOST:PORT` or `tcp://HOST:PORT` for Electrum. This call needs no network.
    ///
    /// # Errors
    /// Fails if the list is empty, or if an address has another form.
    pub fn servers(urls: &[impl AsRef<str>]) -> Result<Self, SourceError> {
        let has_port = |host: &str| {
            let split = host.trim_end_matches('/').rsplit_once(':');
            split.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
        };
        let server = |url: &str| match url.to_ascii_lowercase().split_once("://") {
            Some(("http" | "https", _)) => Ok(Server::Esplora(Esplora::new(url))),
            Some(("tcp" | "ssl", host)) if has_port(host) => {
                Ok(Server::Electrum(Electrum::new(&url.to_ascii_lowercase())))
            }
            _ => Err(SourceError::Url(shown(url))),
        };
        let servers = urls.iter().map(|url| server(url.as_ref())).collect::<Result<Vec<_>, _>>()?;
        let mut servers = servers.into_iter();
        let first = servers.next().ok_or(SourceError::Url(String::new()))?;
        Ok(Self { kind: Kind::Servers(Failover::new(first, servers)), floor: None })
    }

    /// Lets servers prove each confirmation on a test network too, as they must on mainnet. No header
    /// may have a target above `easiest`. Mainnet keeps its own limit.
    #[must_use]
    pub fn with_proofs(self, easiest: Target) -> Self {
        Self { floor: Some(WorkFloor(easiest)), ..self }
    }

    /// Whether a server's header has the work that a shop demands of a new block of `network`.
    pub fn has_plausible_work(network: Network, header: &Header) -> bool {
        WorkFloor::of(network).is_none_or(|floor| floor.is_reached_by(header))
    }

    /// Checks that the node, or each server that answers, follows the network `expected`.
    ///
    /// # Errors
    /// Fails if one follows another network, or if the node does not answer.
    pub fn check_network(&self, expected: Network) -> Result<(), SourceError> {
        let other = match &self.kind {
            Kind::Node(node) => OtherNetwork::of_node(node.state()?.network, expected),
            Kind::Servers(servers) => {
                servers.all().iter().find_map(|it| match it.check_network(expected) {
                    Err(SourceError::OtherNetwork(other)) => Some(other),
                    _ => None,
                })
            }
        };
        other.map_or(Ok(()), |other| Err(other.into()))
    }

    /// The height of the newest block.
    ///
    /// # Errors
    /// Fails if no source answers.
    pub fn height(&self) -> Result<u32, SourceError> {
        self.query(|node| Ok(node.best_block()?.0), Server::height)
    }

    /// The fee rate for a confirmation within `blocks`, and at least 1 sat/vB.
    ///
    /// # Errors
    /// Fails if no source has an estimate. A test network without estimates gets the lowest rate.
    pub fn fee_rate(&self, blocks: u32) -> Result<FeeRate, SourceError> {
        let lowest = FeeRate::from_sat_per_vb_u32(1);
        let is_test_network = || {
            let genesis = self.query(|_| Ok(None), |server| server.block_hash(0).map(Some));
            genesis.is_ok_and(|hash| hash != Some(genesis_block(Network::Bitcoin).block_hash()))
        };
        match self.query(|node| Ok(node.fee_rates(blocks)?.1), |server| server.fee_rate(blocks)) {
            // A test network can have too few transactions for an estimate, ever.
            Err(SourceError::NoEstimate { .. }) if is_test_network() => Ok(lowest),
            rate => Ok(rate?.max(lowest)),
        }
    }

    /// Sends a transaction to the network.
    ///
    /// # Errors
    /// Fails if no source takes it. Sources also refuse a transaction that is in a block already.
    pub fn broadcast(&self, transaction: &Transaction) -> Result<Txid, SourceError> {
        self.query(|node| node.send(transaction).map(drop), |it| it.broadcast(transaction))?;
        Ok(transaction.compute_txid())
    }

    /// The unspent outputs of scripts, without those that a transaction in the mempool spends.
    ///
    /// A node finds only outputs in blocks, and needs minutes on the main network. A public Esplora
    /// server gets one request a second, for one script.
    ///
    /// # Errors
    /// Fails if the node does not answer, or if all servers fail for about four minutes.
    pub fn unspent(&self, scripts: &[ScriptBuf]) -> Result<Vec<Unspent>, SourceError> {
        let servers = match &self.kind {
            Kind::Servers(servers) => servers.all(),
            Kind::Node(node) => {
                let mut unspent = Vec::new();
                for (outpoint, output, height) in node.scan(scripts)? {
                    if node.is_unspent(outpoint)? {
                        unspent.push(Unspent { outpoint, output, height: Some(height) });
                    }
                }
                return Ok(unspent);
            }
        };
        let (mut unspent, mut server_index) = (Vec::new(), 0);
        for scripts in scripts.chunks(SCRIPTS_AT_ONCE) {
            let mut failures = 0;
            unspent.extend(loop {
                let error = match servers[server_index % servers.len()].unspent(scripts) {
                    Ok(found) => break found,
                    Err(error) => error,
                };
                (failures, server_index) = (failures + 1, server_index + 1);
                if failures == ATTEMPTS {
                    return Err(error);
                }
                tracing::warn!(%error, "trying again");
                let backoff =
                    warpline_http::backoff(Duration::from_secs(1), failures, Duration::MAX);
                thread::sleep(
                    backoff.max(error.retry_after().unwrap_or_default().min(backoff * 10)),
                );
            });
        }
        Ok(unspent)
    }

    /// Whether a source shows that an output of `address` is spent. A server must show the spending transaction,
    /// because its list of UTXOs also lacks an output that it has lost.
    pub fn is_spent(&self, outpoint: OutPoint, address: &Address) -> Result<bool, SourceError> {
        let has_spender = |server: &Server| {
            let history = server.history(address, 0)?;
            Ok(history.iter().any(|transaction| transaction.inputs.contains(&outpoint)))
        };
        self.query(|node| Ok(!node.is_unspent(outpoint)?), has_spender)
    }

    /// Whether a source knows this block. An Electrum server knows only the first and the recent ones.
    pub(crate) fn has_block(&self, hash: BlockHash) -> Result<bool, SourceError> {
        self.query(|node| Ok(node.header(hash)?.is_some()), |it| it.has_block(hash))
    }

    /// Asks the node, or the servers until one answers. The error is that of the first server.
    pub(crate) fn query<T>(
        &self,
        of_node: impl FnOnce(&BitcoinNode) -> Result<T, BitcoinNodeError>,
        of_server: impl Fn(&Server) -> Result<T, SourceError>,
    ) -> Result<T, SourceError> {
        match &self.kind {
            Kind::Node(node) => Ok(of_node(node)?),
            Kind::Servers(servers) => servers.ask(of_server),
        }
    }
}
