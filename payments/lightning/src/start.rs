//! Builds LDK's node from the options, and starts it with its [relay](crate::relay::Relay).

use std::{
    collections::HashMap,
    env, io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use bitcoin::{
    Network,
    bip32::Xpriv,
    hex::DisplayHex as _,
    secp256k1::{PublicKey, Secp256k1, SecretKey},
};
use ldk_node::{
    BuildError, Builder, Node, NodeError,
    config::{AnchorChannelsConfig, Config, ElectrumSyncConfig, EsploraSyncConfig},
    lightning::{routing::gossip::NodeAlias, sign::KeysManager},
    liquidity::LSPS2ServiceConfig,
};
use warpline_http::Secrets;
use warpline_till::store::{Store, StoreError};

use crate::{
    chain::{ChainSync, Source},
    fees::{FeeSource, Fees},
    invoices::Invoices,
    logs::RedactingLogger,
    options::{ChainSource, NodeOptions},
    provider::{FeeOfferExpiries, LspClient},
    relay::{self, Relay},
    servers::{Protocol, Server, Servers},
    store::LdkStore,
    upkeep::NodeServices,
    upstream::{BitcoinCore, SourceError},
};

/// How long a start waits for the node to reach the newest block.
const FIRST_SYNC_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a start waits for fee estimates. A command that closes channels at once should not pay the fixed rates.
const FIRST_FEES_TIMEOUT: Duration = Duration::from_secs(2);
/// With Esplora or Electrum servers, [`ChainSync`] decides when LDK syncs.
const ON_DEMAND: Option<EsploraSyncConfig> =
    Some(EsploraSyncConfig { background_sync_config: None });

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The settings do not fit together, or the stored data is unusable.
    #[error("the Lightning node cannot be set up: {0}")]
    Build(#[from] BuildError),
    /// LDK refuses to start.
    #[error("the Lightning node cannot start: {0}")]
    Ldk(#[from] NodeError),
    /// The database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// No source of blocks can be used. This is the failure of the last one.
    #[error("the Lightning node cannot start: {0}")]
    Source(SourceError),
    /// The address for other nodes is in use.
    #[error(
        "the Lightning node cannot listen at {0}: {1}. Free the port, or change `listen` under [lightning]"
    )]
    Listen(SocketAddr, io::Error),
    /// The system has no thread or port left.
    #[error("the Lightning node cannot start: {0}")]
    System(io::Error),
}

impl StartError {
    /// Whether a later attempt with the same options can succeed.
    pub const fn is_temporary(&self) -> bool {
        match self {
            Self::Ldk(error) => matches!(
                error,
                NodeError::ConnectionFailed
                    | NodeError::FeerateEstimationUpdateFailed
                    | NodeError::FeerateEstimationUpdateTimeout
            ),
            Self::Build(_)
            | Self::Store(_)
            | Self::Source(SourceError::Missing | SourceError::Network { .. })
            | Self::System(_) => false,
            Self::Source(_) | Self::Listen(..) => true,
        }
    }
}

/// Starts a node with the first source that works. With `service`, the node is a provider itself.
pub(crate) fn start(
    options: &NodeOptions,
    store: &Store,
    service: Option<&LSPS2ServiceConfig>,
) -> Result<(Arc<Node>, Arc<NodeServices>), StartError> {
    if let Some(address) = options.listen {
        // Test the port first, because LDK binds only after it has begun to sync. That sync could go on writing to the
        // store while the next attempt reads it.
        TcpListener::bind(address).map_err(|error| StartError::Listen(address, error))?;
    }
    let mut failure = None::<StartError>;
    for position in 0..options.sources.len() {
        match start_with(position, options, store, service) {
            Err(error) if error.is_temporary() || matches!(error, StartError::Source(_)) => {
                // A wrong network is a permanent error. It must not mask the temporary error of
                // another source.
                if error.is_temporary() || failure.as_ref().is_none_or(|it| !it.is_temporary()) {
                    failure = Some(error);
                }
            }
            result => return result,
        }
    }
    Err(failure.unwrap_or(StartError::Source(SourceError::Missing)))
}

fn start_with(
    position: usize,
    options: &NodeOptions,
    store: &Store,
    service: Option<&LSPS2ServiceConfig>,
) -> Result<(Arc<Node>, Arc<NodeServices>), StartError> {
    let fee_offers = Arc::<FeeOfferExpiries>::default();
    let has_attempted_rgs = Arc::default();
    let mut builder = builder(options, Arc::clone(&fee_offers), Arc::clone(&has_attempted_rgs));
    // Only a node that listens forwards. A provider keeps the terms that it has sold.
    let governs_forwarding = options.listen.is_some() && service.is_none();
    if let Some(service) =
        service.cloned().or_else(|| options.listen.map(|_| dummy_lsps2_service()))
    {
        builder.set_liquidity_provider_lsps2(service);
    }
    let fees = Arc::new(Fees::new(fee_sources(options, position), options.network));
    let (source, relay) = connect(&mut builder, &options.sources[position], &fees, options)?;
    let ldk_store = Arc::new(LdkStore::new(store.clone())?);
    let node = Arc::new(builder.build_with_store(Arc::clone(&ldk_store) as _)?);
    let height = node.status().current_best_block.height;
    let checked = match &source {
        Source::BitcoinCore(_) => Ok(()),
        Source::Servers(servers) => {
            servers.height.store(height, Relaxed);
            servers.tip().map(drop)
        }
    };
    checked.map_err(StartError::Source)?;
    refresh_briefly(&fees).map_err(StartError::System)?;
    node.start()?;
    let lsp = options.provider.clone().map(|provider| LspClient::new(provider, fee_offers));
    let services = Arc::new(NodeServices {
        chain: ChainSync::new(source, fees, options.network),
        invoices: Invoices::new(
            lsp,
            node_secret(&options.seed, options.network, node.node_id()),
            options.per_channel_reserve_sats,
        ),
        has_rapid_gossip: options.rapid_gossip_sync.is_some(),
        has_attempted_rgs,
        governs_forwarding,
        started_at: Instant::now(),
        isolated_since: Default::default(),
        ldk_store,
        _relay: relay,
    });
    services.spawn_background_tasks(&node).map_err(StartError::System)?;
    while !services.chain.has_polled() && services.started_at.elapsed() < FIRST_SYNC_TIMEOUT {
        thread::sleep(Duration::from_millis(5));
    }
    Ok((node, services))
}

/// All sources of the options, from the one at `position` onwards. Estimates can come from any of them.
fn fee_sources(options: &NodeOptions, position: usize) -> Vec<FeeSource> {
    let server =
        |protocol, url: &str| FeeSource::Server(Server::new(protocol, url, options.network));
    let (failed, others) = options.sources.split_at(position);
    let sources = others.iter().chain(failed).flat_map(|source| match source {
        ChainSource::BitcoinCore { host, port, login } => {
            vec![FeeSource::BitcoinCore(BitcoinCore::new(
                host,
                *port,
                login.clone(),
                options.network,
            ))]
        }
        ChainSource::Esplora(urls) => {
            urls.iter().map(|url| server(Protocol::Esplora, url)).collect()
        }
        ChainSource::Electrum(url) => vec![server(Protocol::Electrum, url)],
    });
    sources.collect()
}

/// Starts the first refresh, and leaves it running if it is slow.
fn refresh_briefly(fees: &Arc<Fees>) -> io::Result<()> {
    let refreshed = Arc::clone(fees);
    thread::Builder::new()
        .name("lightning fees".to_owned())
        .spawn(move || refreshed.refresh_if_due())?;
    let start = Instant::now();
    while !fees.has_refreshed() && start.elapsed() < FIRST_FEES_TIMEOUT {
        thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}

/// A builder with everything but the source of blocks.
fn builder(
    options: &NodeOptions,
    fee_offers: Arc<FeeOfferExpiries>,
    has_attempted_rgs: Arc<AtomicBool>,
) -> Builder {
    let mut alias = [0; 32];
    let name = &options.alias.as_bytes()[..options.alias.floor_char_boundary(32)];
    alias[..name.len()].copy_from_slice(name);
    let anchors = AnchorChannelsConfig {
        per_channel_reserve_sats: options.per_channel_reserve_sats,
        ..AnchorChannelsConfig::default()
    };
    let mut builder = Builder::from_config(Config {
        storage_dir_path: options.directory.to_string_lossy().into_owned(),
        network: options.network,
        listening_addresses: options.listen.map(|listen| vec![listen.into()]),
        node_alias: options.listen.map(|_| NodeAlias(alias)),
        anchor_channels_config: Some(anchors),
        ..Config::default()
    });
    builder.set_entropy_seed_bytes(options.seed);
    let servers = options.sources.iter().flat_map(|source| match source {
        ChainSource::Esplora(urls) => urls.as_slice(),
        ChainSource::BitcoinCore { .. } | ChainSource::Electrum(_) => &[],
    });
    let urls = servers.chain(&options.rapid_gossip_sync).map(|it| Secrets::of(it)).collect();
    let token = options.provider.as_ref().and_then(|it| it.token.clone());
    builder.set_custom_logger(Arc::new(RedactingLogger {
        urls,
        token: token.clone(),
        fee_offers,
        has_attempted_rgs,
    }));
    if let Some(provider) = &options.provider {
        builder.set_liquidity_source_lsps2(provider.node, provider.address.clone(), token);
    }
    if let Some(url) = &options.rapid_gossip_sync {
        builder.set_gossip_source_rgs(url.trim_end_matches('/').to_owned());
    }
    builder
}

/// Tells the builder where the node gets its blocks.
fn connect(
    builder: &mut Builder,
    source: &ChainSource,
    fees: &Arc<Fees>,
    options: &NodeOptions,
) -> Result<(Source, Relay), StartError> {
    let (loopback, network) = (Ipv4Addr::LOCALHOST.to_string(), options.network);
    let fees = Arc::clone(fees);
    let (protocol, urls) = match source {
        ChainSource::BitcoinCore { host, port, login } => {
            let core = Arc::new(BitcoinCore::new(host, *port, login.clone(), network));
            // Check the source first. Otherwise, a new node would store the genesis block as its
            // birthday, and scan the whole chain.
            core.blockchain_info().map_err(StartError::Source)?;
            let relay = Relay::start_core(Arc::clone(&core), fees).map_err(StartError::System)?;
            let (user, password) = (relay::USER.to_owned(), relay.password.clone());
            builder.set_chain_source_bitcoind_rpc(loopback, relay.port, user, password);
            return Ok((Source::BitcoinCore(core), relay));
        }
        ChainSource::Esplora(urls) => (Protocol::Esplora, urls.clone()),
        ChainSource::Electrum(url) => {
            // The later Electrum servers are fallbacks for this one.
            let urls = options.sources.iter().filter_map(|source| match source {
                ChainSource::Electrum(url) => Some(url.clone()),
                _ => None,
            });
            (Protocol::Electrum, urls.skip_while(|it| it != url).collect())
        }
    };
    let servers = Arc::new(Servers::new(protocol, &urls, network));
    // An HTTP proxy cannot reach the relay. LDK's Electrum client uses no proxy, so the relay translates its calls.
    let relay = if protocol == Protocol::Electrum || is_loopback_proxied() {
        let relay =
            Relay::start_electrum(Arc::clone(&servers), fees).map_err(StartError::System)?;
        let on_demand = Some(ElectrumSyncConfig { background_sync_config: None });
        builder.set_chain_source_electrum(format!("tcp://{loopback}:{}", relay.port), on_demand);
        relay
    } else {
        let relay = Relay::start_esplora(Arc::clone(&servers), fees).map_err(StartError::System)?;
        let headers = HashMap::from([("Authorization".to_owned(), relay.authorization())]);
        let url = format!("http://{loopback}:{}", relay.port);
        builder.set_chain_source_esplora_with_headers(url, headers, ON_DEMAND);
        relay
    };
    Ok((Source::Servers(servers), relay))
}

/// Whether LDK's client for Esplora would send its requests for the relay to a proxy.
fn is_loopback_proxied() -> bool {
    let variable = |name: &str| {
        let value = env::var(name).or_else(|_| env::var(name.to_lowercase()));
        value.ok().filter(|it| !it.is_empty())
    };
    let is_loopback = |host: &str| matches!(host.trim(), "*" | "127.0.0.1" | "127.0.0.0/8");
    variable("HTTP_PROXY").or_else(|| variable("ALL_PROXY")).is_some()
        && !variable("NO_PROXY").is_some_and(|hosts| hosts.split(',').any(is_loopback))
}

/// An LSPS2 service that no client can use, because its token is random.
///
/// LDK limits the inbound HTLCs in flight to a tenth of a channel. For channels that other peers
/// open, LDK Node lifts that limit only if this service is enabled.
fn dummy_lsps2_service() -> LSPS2ServiceConfig {
    LSPS2ServiceConfig {
        require_token: Some(rand::random::<[u8; 32]>().to_lower_hex_string()),
        advertise_service: false,
        channel_opening_fee_ppm: 1_000_000,
        channel_over_provisioning_ppm: 0,
        min_channel_opening_fee_msat: 0,
        min_channel_lifetime: 0,
        max_client_to_self_delay: 0,
        min_payment_size_msat: 0,
        max_payment_size_msat: 0,
        client_trusts_lsp: false,
    }
}

/// The key of a node with this seed. `None` if the node `id` has another one, because a later version of LDK
/// Node derives it differently.
fn node_secret(seed: &[u8; 64], network: Network, id: PublicKey) -> Option<SecretKey> {
    let master = Xpriv::new_master(network, seed).ok()?;
    let key =
        KeysManager::new(&master.private_key.secret_bytes(), 0, 0, true).get_node_secret_key();
    (key.public_key(&Secp256k1::new()) == id).then_some(key)
}
