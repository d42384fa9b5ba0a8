//! How to start a node.

use std::{net::SocketAddr, path::PathBuf};

use bitcoin::{Network, secp256k1::PublicKey};
use ldk_node::lightning::ln::msgs::SocketAddress;

/// The chain source.
#[derive(Clone)]
pub enum ChainSource {
    /// The JSON-RPC of Bitcoin Core.
    BitcoinCore {
        /// The host name or address.
        host: String,
        /// The port.
        port: u16,
        /// How the node logs in.
        login: Login,
    },
    /// The URLs of Esplora servers. A running node moves to the next server if one fails.
    Esplora(Vec<String>),
    /// An Electrum server: `ssl://HOST:PORT` or `tcp://HOST:PORT`.
    Electrum(String),
}

/// How to log in to Bitcoin Core.
#[derive(Clone)]
pub enum Login {
    /// A user name and a password.
    Password(String, String),
    /// The file into which Bitcoin Core writes a new password at every start.
    Cookie(PathBuf),
}

/// A Lightning service provider (LSP), and the terms that the node accepts. The provider opens a channel when the first
/// payment arrives (LSPS2, bLIP 52).
#[derive(Clone)]
pub struct Provider {
    /// The node of the provider.
    pub node: PublicKey,
    /// Its address. A host name is looked up for each connection.
    pub address: SocketAddress,
    /// The access token or coupon that the provider has given out.
    pub token: Option<String>,
    /// The highest fee for a channel, in millionths of the payment that opens it. `None` allows 2% or
    /// 5,000 satoshis, whichever is more, but never more than 10%.
    pub max_fee_ppm: Option<u32>,
}

/// How to start a node.
#[derive(Clone)]
pub struct NodeOptions {
    /// The bitcoin network.
    pub network: Network,
    /// The folder for logs.
    pub directory: PathBuf,
    /// The seed from which all keys of the node are derived.
    pub seed: [u8; 64],
    /// The node starts with the first of these sources that works.
    pub sources: Vec<ChainSource>,
    /// Where other nodes can connect; `None` for a node that only connects to others.
    pub listen: Option<SocketAddr>,
    /// The name that other nodes see.
    pub alias: String,
    /// The node that opens channels to this one.
    pub provider: Option<Provider>,
    /// The URL of a server for rapid gossip sync. With `None`, the node learns routes from its peers.
    pub rapid_gossip_sync: Option<String>,
    /// The node refuses a new channel with anchor outputs unless its wallet has this many satoshis for
    /// each such channel. A new node has no coins, so the default is 0. Until it has
    /// [`RESERVE_SAT`](crate::RESERVE_SAT) for each channel, it limits its invoices, and forwards nothing.
    pub per_channel_reserve_sats: u64,
}

impl Provider {
    /// A provider without a token, and with the default limit for its fee.
    pub const fn new(node: PublicKey, address: SocketAddress) -> Self {
        Self { node, address, token: None, max_fee_ppm: None }
    }
}

impl NodeOptions {
    /// A node without a provider that only connects to others.
    pub const fn new(
        network: Network,
        directory: PathBuf,
        seed: [u8; 64],
        sources: Vec<ChainSource>,
    ) -> Self {
        Self {
            network,
            directory,
            seed,
            sources,
            listen: None,
            alias: String::new(),
            provider: None,
            rapid_gossip_sync: None,
            per_channel_reserve_sats: 0,
        }
    }
}
