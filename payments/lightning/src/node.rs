//! Starts a node, and reports its payments to the shop.

use std::{
    collections::{HashMap, HashSet},
    net::SocketAddr,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use bitcoin::{
    Network,
    hashes::{Hash as _, sha256},
    secp256k1::{PublicKey, SecretKey},
};
use ldk_node::{
    BuildError, Builder, Event, Node, NodeError,
    config::{AnchorChannelsConfig, Config},
    lightning::{ln::msgs::SocketAddress, routing::gossip::NodeAlias},
    lightning_invoice::{self, Bolt11InvoiceDescription},
    liquidity::LSPS2ServiceConfig,
    payment::PaymentKind,
};
use parking_lot::Mutex;
use warpline_http::Secrets;
use warpline_money::Msat;
use warpline_till::{
    Description, Lightning, LightningError, LightningPayment, LightningRequest, LightningWish,
    Outcome, Requested, Shop,
    store::{Store, StoreError},
};

use crate::{
    hold::{self, HeldPayment},
    logs::Logs,
    store::LdkStore,
    wallet,
};

/// The longest description in a Lightning invoice, in bytes (BOLT 11).
const MAX_DESCRIPTION: usize = 639;
/// The smallest payment for which a provider opens a channel. In a smaller channel, the reserve
/// that both sides keep leaves no room for the payment.
const MIN_FIRST: Msat = Msat::from_sat(10_000);
/// The most open invoices of strangers for which a provider would open a channel. Providers limit
/// all such requests of a shop, LDK's to ten.
const MAX_PUBLIC_CHANNELS: usize = 3;
/// The time between two attempts to record a payment.
const RETRY: Duration = Duration::from_secs(1);

/// Where the node learns about the bitcoin network.
#[derive(Clone)]
pub enum Backend {
    /// The JSON-RPC of Bitcoin Core.
    BitcoinCore {
        /// The host name or address.
        host: String,
        /// The port.
        port: u16,
        /// The user name.
        user: String,
        /// The password.
        password: String,
    },
    /// A server that speaks Esplora's protocol.
    Esplora(String),
}

/// A provider that opens a channel when the first payment arrives (LSPS2). Without channels, a node
/// can receive nothing.
#[derive(Clone, Debug)]
pub struct Provider {
    /// The node of the provider.
    pub node: PublicKey,
    /// Its address.
    pub address: SocketAddr,
}

/// How to start a node.
#[derive(Clone)]
pub struct LightningConfig {
    /// The bitcoin network.
    pub network: Network,
    /// The folder for logs.
    pub directory: PathBuf,
    /// The secret from which all keys of the node follow.
    pub seed: [u8; 64],
    /// Where the node learns about the bitcoin network.
    pub backend: Backend,
    /// Where other nodes can connect; `None` for a node that only connects to others.
    pub listen: Option<SocketAddr>,
    /// The name that other nodes see.
    pub alias: String,
    /// The node that opens channels to this one.
    pub provider: Option<Provider>,
}

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The settings do not fit together, or the stored data is unusable.
    #[error("the Lightning node cannot be set up: {0}")]
    Build(#[from] BuildError),
    /// The bitcoin node does not answer, or a port is in use.
    #[error("the Lightning node cannot start: {0}")]
    Start(#[from] NodeError),
    /// The database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A running Lightning node. Cheap to clone.
#[derive(Clone)]
pub struct LightningNode {
    node: Arc<Node>,
    has_provider: bool,
    /// The key that signs invoices; `None` if LDK Node derives it in an unknown way.
    pub(crate) identity: Option<SecretKey>,
    /// The open Lightning invoices by payment hash.
    open: Arc<Mutex<HashMap<sha256::Hash, Open>>>,
    /// The orders that this process has started to pay.
    pub(crate) started: Arc<Mutex<HashSet<sha256::Hash>>>,
    /// The orders from before the last start without news, and when this process first looked for them.
    pub(crate) silent: Arc<Mutex<HashMap<sha256::Hash, Instant>>>,
}

/// What has happened to a payment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum News {
    /// The node has received a payment.
    Received(LightningPayment),
    /// A payment to an invoice of [`hold`](LightningNode::hold) waits for a decision.
    Held(HeldPayment),
    /// An order has ended.
    Ended {
        /// What identifies the order.
        order: sha256::Hash,
        /// How it has ended.
        outcome: Outcome,
    },
}

/// A Lightning invoice that can still be paid.
struct Open {
    end: Instant,
    amount: Msat,
    /// Whether a stranger has asked for it.
    is_public: bool,
    /// Whether the provider opens a channel when it is paid.
    needs_channel: bool,
}

impl LightningNode {
    /// Starts a node that keeps its data in `store`. Call it on a thread that can wait, within a
    /// tokio runtime.
    ///
    /// # Errors
    /// Fails if the settings are wrong, or if the bitcoin network cannot be reached.
    pub fn start(config: LightningConfig, store: Store) -> Result<Self, StartError> {
        Self::start_with(config, store, None)
    }

    /// The same, for a node that can itself be a [`Provider`] on the terms in `service`.
    pub(crate) fn start_with(
        config: LightningConfig,
        store: Store,
        service: Option<LSPS2ServiceConfig>,
    ) -> Result<Self, StartError> {
        let address = |address: SocketAddr| match address {
            SocketAddr::V4(address) => {
                SocketAddress::TcpIpV4 { addr: address.ip().octets(), port: address.port() }
            }
            SocketAddr::V6(address) => {
                SocketAddress::TcpIpV6 { addr: address.ip().octets(), port: address.port() }
            }
        };
        let mut alias = [0; 32];
        let name = &config.alias.as_bytes()[..config.alias.floor_char_boundary(32)];
        alias[..name.len()].copy_from_slice(name);
        // A new node has no coins to keep in reserve. Otherwise it would refuse all channels.
        let anchors =
            AnchorChannelsConfig { per_channel_reserve_sats: 0, ..AnchorChannelsConfig::default() };
        let settings = Config {
            storage_dir_path: config.directory.to_string_lossy().into_owned(),
            network: config.network,
            listening_addresses: config.listen.map(|listen| vec![address(listen)]),
            node_alias: config.listen.map(|_| NodeAlias(alias)),
            anchor_channels_config: Some(anchors),
            ..Config::default()
        };
        let mut builder = Builder::from_config(settings);
        builder.set_entropy_seed_bytes(config.seed);
        builder.set_log_facade_logger();
        match config.backend {
            Backend::BitcoinCore { host, port, user, password } => {
                builder.set_chain_source_bitcoind_rpc(host, port, user, password);
            }
            Backend::Esplora(url) => {
                builder.set_custom_logger(Arc::new(Logs(Secrets::of(&url))));
                builder.set_chain_source_esplora(url, None);
            }
        }
        if let Some(provider) = &config.provider {
            builder.set_liquidity_source_lsps2(provider.node, address(provider.address), None);
        }
        if let Some(service) = service {
            builder.set_liquidity_provider_lsps2(service);
        }
        let node = Arc::new(builder.build_with_store(Arc::new(LdkStore::new(store)?))?);
        node.start()?;
        let has_provider = config.provider.is_some();
        let identity = hold::identity(&config.seed, config.network, node.node_id());
        Ok(Self {
            node,
            has_provider,
            identity,
            open: Arc::default(),
            started: Arc::default(),
            silent: Arc::default(),
        })
    }

    /// How other nodes find this one: `KEY@ADDRESS:PORT`. `None` if they cannot connect.
    pub fn address(&self) -> Option<String> {
        let listen = self.node.listening_addresses()?.into_iter().next()?;
        Some(format!("{}@{listen}", self.node.node_id()))
    }

    /// Waits until all channels can be used. After a start, this takes a moment.
    pub async fn reconnected(&self) {
        while self.node.list_channels().iter().any(|channel| !channel.is_usable) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// LDK's node, for everything that a shop does not need.
    pub fn ldk(&self) -> &Arc<Node> {
        &self.node
    }

    /// Reports payments to `shop`, until the task is cancelled.
    pub async fn report_to(&self, shop: Shop) {
        loop {
            let news = self.next_news().await;
            let recorded = match news {
                News::Received(payment) => shop.receive(payment).await,
                News::Ended { order, outcome } => shop.finish(order, outcome).await,
                // A shop makes no invoices for such payments.
                News::Held(_) => Ok(()),
            };
            self.handled(&recorded).await;
        }
    }

    /// Waits for news about a payment. They are repeated, also after a restart, until
    /// [`handled`](Self::handled) is called with a success.
    pub async fn next_news(&self) -> News {
        loop {
            let event = self.node.next_event_async().await;
            match self.news(&event) {
                Some(news) => return news,
                None => self.handled(&Ok(())).await,
            }
        }
    }

    /// Ends the last news if they are on the disk. Otherwise, it waits a moment, and
    /// [`next_news`](Self::next_news) repeats them.
    pub async fn handled(&self, recorded: &Result<(), StoreError>) {
        if let Err(error) = recorded {
            tracing::error!(%error, "cannot record a Lightning payment: trying again");
            tokio::time::sleep(RETRY).await;
        } else if let Err(error) = self.node.event_handled() {
            tracing::error!(%error, "Lightning events will be repeated");
        }
    }

    fn news(&self, event: &Event) -> Option<News> {
        let (id, hash, outcome) = match event {
            Event::PaymentReceived { payment_id, payment_hash, amount_msat, .. } => {
                let details = payment_id.and_then(|id| self.node.payment(&id));
                let fee = match details.map(|details| details.kind) {
                    Some(PaymentKind::Bolt11Jit { counterparty_skimmed_fee_msat, .. }) => {
                        Msat::new(counterparty_skimmed_fee_msat.unwrap_or_default())
                    }
                    _ => Msat::ZERO,
                };
                let payment_hash = sha256::Hash::from_byte_array(payment_hash.0);
                self.open.lock().remove(&payment_hash);
                let amount = Msat::new(*amount_msat).plus(fee);
                return Some(News::Received(LightningPayment { payment_hash, amount, fee }));
            }
            Event::PaymentClaimable {
                payment_hash, claimable_amount_msat, claim_deadline, ..
            } => {
                return Some(News::Held(HeldPayment {
                    payment_hash: sha256::Hash::from_byte_array(payment_hash.0),
                    amount: Msat::new(*claimable_amount_msat),
                    until: claim_deadline.unwrap_or_default(),
                }));
            }
            Event::PaymentSuccessful {
                payment_id,
                payment_hash,
                payment_preimage,
                fee_paid_msat,
            } => {
                let preimage = payment_preimage.map(|preimage| preimage.0).unwrap_or_default();
                let fee = Msat::new(fee_paid_msat.unwrap_or_default());
                (payment_id, Some(*payment_hash), Outcome::Paid { fee, preimage })
            }
            Event::PaymentFailed { payment_id, payment_hash, reason } => {
                (payment_id, *payment_hash, wallet::failed(*reason))
            }
            event => {
                log(event);
                return None;
            }
        };
        let order = id.and_then(|id| self.order(id, hash))?;
        if outcome.is_failure() && !self.has_started(order) {
            tracing::warn!(%order, "a payment from before the last start may have failed");
            return None;
        }
        Some(News::Ended { order, outcome })
    }

    fn invoice(&self, wish: LightningWish) -> Result<LightningRequest, LightningError> {
        let LightningWish { amount, description, valid_for_s, is_public } = wish;
        let error = |error: &dyn std::fmt::Display| LightningError(error.to_string());
        let description = describe(description)?;
        let channels = self.node.list_channels();
        let capacity = channels.iter().filter(|channel| channel.is_usable);
        // Most payers use one path, so only the largest channel counts. The provider keeps a part
        // of it for fees.
        let capacity = capacity.map(|it| it.inbound_capacity_msat / 20 * 19).max();
        let capacity = Msat::new(capacity.unwrap_or_default());
        // All open invoices can be paid at the same time. Strangers could make many without paying,
        // so theirs do not count.
        let (promised, strangers) = {
            let mut open = self.open.lock();
            open.retain(|_, it| it.end > Instant::now());
            let promised = open.values().filter(|it| !it.is_public).map(|it| it.amount);
            let strangers = open.values().filter(|it| it.is_public && it.needs_channel).count();
            (promised.sum::<Msat>(), strangers)
        };
        // No provider opens a channel for a small payment, so it may use capacity that
        // other open invoices count on.
        let can_receive =
            capacity >= promised.plus(amount) || (amount < MIN_FIRST && capacity >= amount);
        let payments = self.node.bolt11_payment();
        if !can_receive && self.has_provider && amount < MIN_FIRST {
            return Err(LightningError(format!(
                "the first payment must be at least {MIN_FIRST}, so that the provider opens a channel"
            )));
        }
        let needs_channel = !can_receive && self.has_provider;
        if needs_channel && is_public && strangers >= MAX_PUBLIC_CHANNELS {
            return Err(LightningError("strangers have too many open invoices".to_owned()));
        }
        let invoice = if !needs_channel {
            payments.receive(amount.get(), &description, valid_for_s)
        } else {
            payments.receive_via_jit_channel(amount.get(), &description, valid_for_s, None)
        };
        let invoice = invoice.map_err(|it| error(&it))?;
        let end = Instant::now() + Duration::from_secs(valid_for_s.into());
        let open = Open { end, amount, is_public, needs_channel };
        self.open.lock().insert(*invoice.payment_hash(), open);
        Ok(LightningRequest {
            bolt11: invoice.to_string(),
            payment_hash: *invoice.payment_hash(),
            amount,
        })
    }
}

/// The description of an invoice, in the form of LDK.
pub(crate) fn describe(
    description: Description,
) -> Result<Bolt11InvoiceDescription, LightningError> {
    Ok(match description {
        Description::Text(mut text) => {
            text.truncate(text.floor_char_boundary(MAX_DESCRIPTION));
            let text = lightning_invoice::Description::new(text);
            Bolt11InvoiceDescription::Direct(text.map_err(|it| LightningError(it.to_string()))?)
        }
        Description::Hash(hash) => Bolt11InvoiceDescription::Hash(lightning_invoice::Sha256(hash)),
    })
}

/// Tells the operator about channels, because they contain money.
fn log(event: &Event) {
    match event {
        Event::ChannelPending { channel_id, counterparty_node_id: peer, .. } => {
            tracing::info!(channel = %channel_id, %peer, "a Lightning channel waits for the network");
        }
        Event::ChannelReady { channel_id, .. } => {
            tracing::info!(channel = %channel_id, "a Lightning channel is ready");
        }
        Event::ChannelClosed { channel_id, reason, .. } => {
            let reason = reason.as_ref().map(ToString::to_string);
            tracing::warn!(channel = %channel_id, ?reason, "a Lightning channel is closed");
        }
        event => tracing::debug!(?event, "Lightning"),
    }
}

/// Stops a node when it is dropped. Without a stop, LDK closes channels at the next start, because
/// it has not written their newest state.
pub struct StopOnDrop(pub LightningNode);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        if let Err(error) = self.0.node.stop() {
            tracing::warn!(%error, "the Lightning node was not stopped");
        }
    }
}

impl Lightning for LightningNode {
    fn request(&self, wish: LightningWish) -> Requested {
        let node = self.clone();
        Box::pin(async move {
            // LDK waits for the disk, and with a provider for the network.
            let invoice = move || node.invoice(wish);
            let invoice = tokio::task::spawn_blocking(invoice).await;
            invoice.map_err(|panic| LightningError(panic.to_string()))?
        })
    }

    fn offer(&self) -> Option<String> {
        let channels = self.node.list_channels();
        let can_receive = channels.iter().any(|it| it.is_usable && it.inbound_capacity_msat > 0);
        let payments = can_receive.then(|| self.node.bolt12_payment())?;
        let alias = self.node.node_alias().map(|alias| alias.to_string()).unwrap_or_default();
        payments.receive_variable_amount(&alias, None).ok().map(|offer| offer.to_string())
    }
}
