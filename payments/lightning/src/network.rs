//! A small Lightning network on this machine, for demonstrations and tests.
//!
//! ```text
//!  customer ═══ channel ═══ provider ─ ─ opens a channel when the first payment comes ─ ─ shop
//! ```

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use bitcoin::{Amount, Network, secp256k1::PublicKey};
use ldk_node::{
    NodeError,
    config::ChannelConfig,
    lightning::ln::{channelmanager::PaymentId, msgs::SocketAddress},
    lightning_invoice::Bolt11Invoice,
    liquidity::LSPS2ServiceConfig,
    payment::{PaymentKind, PaymentStatus},
};
use tokio::time::{sleep, timeout};
use warpline_regtest::{Regtest, reserve_address};
use warpline_till::{
    open_store,
    store::{Store, StoreError},
};

use crate::{ChainSource, LightningNode, Login, NodeOptions, Provider, StartError};

/// The on-chain funds of the LSP.
const LSP_FUNDS: Amount = Amount::from_sat(100_000_000);
/// The size of the customer's channel in satoshis.
const CHANNEL_SAT: u64 = 10_000_000;
/// The time for each step of the preparation, and for a payment.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A simulated bitcoin network with a Lightning provider and a customer.
pub struct LocalNetwork {
    /// The bitcoin network.
    pub bitcoin: Regtest,
    provider: LightningNode,
    address: SocketAddr,
    customer: LightningNode,
}

/// Why the network does not start, or a customer cannot pay.
#[derive(Debug, thiserror::Error)]
pub enum LocalNetworkError {
    /// There is no free port.
    #[error("no free port: {0}")]
    Port(#[from] std::io::Error),
    /// A node does not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A node refuses to do something.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// Something takes longer than a minute.
    #[error("{0} takes too long")]
    Slow(&'static str),
    /// The invoice is unreadable.
    #[error("this is not a Lightning invoice")]
    Invoice,
    /// The payment has failed.
    #[error("the payment has failed")]
    Failed,
}

impl From<StoreError> for LocalNetworkError {
    fn from(error: StoreError) -> Self {
        Self::Start(error.into())
    }
}

impl LocalNetwork {
    /// Starts the network, and keeps its data in `directory`. This takes some seconds.
    ///
    /// # Errors
    /// Fails if a node does not start.
    pub async fn start(directory: &Path) -> Result<Self, LocalNetworkError> {
        let bitcoin = Regtest::start().await?;
        let service = LSPS2ServiceConfig {
            require_token: None,
            advertise_service: false,
            channel_opening_fee_ppm: 10_000,
            channel_over_provisioning_ppm: 1_000_000,
            min_channel_opening_fee_msat: 0,
            min_channel_lifetime: 4_320,
            max_client_to_self_delay: 1_024,
            min_payment_size_msat: 1_000,
            max_payment_size_msat: 100_000_000_000,
            client_trusts_lsp: false,
        };
        let (provider, address) =
            start_node(directory, &bitcoin, ("provider", 1), Some(service)).await?;
        let (customer, customer_address) =
            start_node(directory, &bitcoin, ("customer", 2), None).await?;
        bitcoin.pay(&provider.ldk().onchain_payment().new_address()?, LSP_FUNDS);
        bitcoin.mine(6);
        let network = Self { bitcoin, provider, address, customer };
        let balances = || network.provider.ldk().list_balances();
        wait_until("funding the provider", || balances().spendable_onchain_balance_sats > 0)
            .await?;
        let customer = network.customer.ldk().node_id();
        network.open_channel(customer, customer_address, CHANNEL_SAT).await?;
        Ok(network)
    }

    /// The provider that opens channels to new shops.
    pub fn provider(&self) -> Provider {
        Provider::new(self.provider.ldk().node_id(), self.address.into())
    }

    /// The customer's node, with a channel to the provider.
    pub const fn customer(&self) -> &LightningNode {
        &self.customer
    }

    /// Starts the Lightning node of a new shop, without coins or channels, with its data in `store`.
    ///
    /// # Errors
    /// Fails if the node does not start.
    pub async fn start_shop(&self, store: Store) -> Result<LightningNode, LocalNetworkError> {
        // LDK writes only logs into this folder, and this node has none.
        let mut options = node_options(&self.bitcoin, std::env::temp_dir(), 3);
        options.provider = Some(self.provider());
        start(options, store, None).await
    }

    /// Opens a channel from the provider to a node at `address`, and waits until it can be used.
    /// The node gets half of it.
    ///
    /// # Errors
    /// Fails if the node refuses, or does not answer.
    pub async fn open_channel(
        &self,
        node: PublicKey,
        address: SocketAddr,
        sat: u64,
    ) -> Result<(), LocalNetworkError> {
        let provider = self.provider.ldk();
        let push_msat = Some(sat / 2 * 1_000);
        let id = provider.open_channel(node, socket_address(address), sat, push_msat, None)?;
        let is_ready = || {
            if !self.bitcoin.is_pool_empty() {
                self.bitcoin.mine(6);
            }
            let channels = provider.list_channels();
            // Match the id, because an old channel with the node may become usable meanwhile.
            channels.iter().any(|channel| channel.is_usable && channel.user_channel_id == id)
        };
        wait_until("opening a channel", is_ready).await
    }

    /// Lets the provider connect to a node that has restarted. By itself, it tries only once a minute.
    ///
    /// # Errors
    /// Fails if the node does not answer within a minute.
    pub async fn connect(
        &self,
        node: PublicKey,
        address: SocketAddr,
    ) -> Result<(), LocalNetworkError> {
        let connects = || self.provider.ldk().connect(node, socket_address(address), false).is_ok();
        wait_until("connecting", connects).await
    }

    /// Makes the provider take this fee for each payment to the customer.
    ///
    /// # Errors
    /// Fails if the provider has stopped.
    pub fn charge(&self, msat: u32) -> Result<(), LocalNetworkError> {
        let (provider, customer) = (self.provider.ldk(), self.customer.ldk().node_id());
        for channel in provider.list_channels() {
            if channel.counterparty_node_id == customer {
                let config = ChannelConfig { forwarding_fee_base_msat: msat, ..channel.config };
                provider.update_channel_config(&channel.user_channel_id, customer, config)?;
            }
        }
        Ok(())
    }

    /// Whether the provider has a usable channel with a node.
    pub fn has_channel(&self, node: PublicKey) -> bool {
        let channels = self.provider.ldk().list_channels();
        channels.iter().any(|it| it.is_usable && it.counterparty_node_id == node)
    }

    /// Lets the customer pay a Lightning invoice, and returns the preimage, which proves the payment.
    ///
    /// # Errors
    /// Fails if the customer cannot pay.
    pub async fn pay(&self, bolt11: &str) -> Result<[u8; 32], LocalNetworkError> {
        let invoice: Bolt11Invoice = bolt11.parse().map_err(|_| LocalNetworkError::Invoice)?;
        let customer = self.customer.ldk();
        let id: PaymentId = customer.bolt11_payment().send(&invoice, None)?;
        let status = || customer.payment(&id).map(|payment| payment.status);
        wait_until("the payment", || status() != Some(PaymentStatus::Pending)).await?;
        match customer.payment(&id).map(|payment| payment.kind) {
            Some(PaymentKind::Bolt11 { preimage: Some(preimage), .. }) => Ok(preimage.0),
            _ => Err(LocalNetworkError::Failed),
        }
    }

    /// Stops the Lightning nodes.
    pub fn stop(&self) {
        for node in [&self.customer, &self.provider] {
            // This fails only if the node has stopped already.
            let _ = node.ldk().stop();
        }
    }
}

impl Drop for LocalNetwork {
    fn drop(&mut self) {
        self.stop();
    }
}

/// The seed is no secret, because the coins of this network are worth nothing.
fn node_options(bitcoin: &Regtest, directory: PathBuf, seed: u8) -> NodeOptions {
    let source = ChainSource::BitcoinCore {
        host: Ipv4Addr::LOCALHOST.to_string(),
        port: bitcoin.address().port(),
        login: Login::Password("user".to_owned(), "password".to_owned()),
    };
    NodeOptions::new(Network::Regtest, directory, [seed; 64], vec![source])
}

fn socket_address(address: SocketAddr) -> SocketAddress {
    SocketAddress::TcpIpV4 { addr: Ipv4Addr::LOCALHOST.octets(), port: address.port() }
}

async fn start_node(
    directory: &Path,
    bitcoin: &Regtest,
    (name, seed): (&str, u8),
    service: Option<LSPS2ServiceConfig>,
) -> Result<(LightningNode, SocketAddr), LocalNetworkError> {
    let directory = directory.join(name);
    std::fs::create_dir_all(&directory)?;
    let listen = reserve_address()?;
    let store = open_store(&directory)?;
    let mut options = node_options(bitcoin, directory, seed);
    options.listen = Some(listen);
    name.clone_into(&mut options.alias);
    let node = start(options, store, service).await?;
    // The customer's events have no other reader, and LDK keeps events until they are handled.
    let ldk = std::sync::Arc::clone(node.ldk());
    tokio::spawn(async move {
        loop {
            ldk.next_event_async().await;
            if ldk.event_handled().is_err() {
                return;
            }
        }
    });
    Ok((node, listen))
}

/// Starts a node on a thread that may block. With `service`, the node is a provider on these terms.
async fn start(
    options: NodeOptions,
    store: Store,
    service: Option<LSPS2ServiceConfig>,
) -> Result<LightningNode, LocalNetworkError> {
    let start =
        move || crate::start::start(&options, &store, service.as_ref()).map(LightningNode::new);
    Ok(tokio::task::spawn_blocking(start).await.map_err(std::io::Error::other)??)
}

async fn wait_until(
    what: &'static str,
    is_true: impl Fn() -> bool,
) -> Result<(), LocalNetworkError> {
    let waited = timeout(STEP_TIMEOUT, async {
        while !is_true() {
            sleep(POLL_INTERVAL).await;
        }
    });
    waited.await.map_err(|_| LocalNetworkError::Slow(what))
}
