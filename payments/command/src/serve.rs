//! `till serve`: runs a [shop](warpline_till::Shop), with its [cashier](warpline_till::Cashier) and
//! its paywall.
//!
//! A [hub](warpline_hub::Hub) can take the place of the shop's own Lightning node.

pub(crate) mod node;
mod paywall;

use std::{
    convert::Infallible,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use axum::Router;
use tokio::{net::TcpListener, time::timeout};
use warpline_coin::{Accounts, ChainNode};
use warpline_contracts::SAT_ADDRESS;
use warpline_hub::HubClient;
use warpline_lightning::{ConnectedWallet, LightningNode};
use warpline_server::Responses;
use warpline_till::{
    Cashier, Clock, CoinPayout, CoinWallet, Connections, KeyInfo, Lightning, OWN_KEY_LABEL, Payout,
    Permission, Policy, Shop, ShopConfig, Wallet, api, follow_issued, office, open_store, pages,
    store::Store, watch_coins, watch_node,
};
use warpline_voucher::Vouchers;

pub(crate) use self::paywall::GateArgs;
use self::{
    node::NodeGuard,
    paywall::{gate_config, open_gate},
};
use crate::{
    admin::AdminHandler,
    claim::ClaimHandler,
    config::{
        ApiCredentials, ChainSettings, RemittanceSettings, Settings, migrate, public_url, seed,
    },
    damage, greeting, loss, shutdown, vouchers, withdrawals,
};

/// How long the shop waits for its channels or its coins before it opens.
const STARTUP_SYNC_TIMEOUT: Duration = Duration::from_secs(10);

/// An open shop without its pages and API.
pub(crate) struct OpenedShop {
    pub(crate) directory: PathBuf,
    pub(crate) settings: Settings,
    pub(crate) shop: Shop,
    pub(crate) store: Store,
    node: Option<ChainNode>,
    pub(crate) coins: Option<CoinWallet>,
    pub(crate) cashier: Cashier,
    /// The Lightning node, if it had started when the shop opened. [`new`](Self::new) waits for
    /// that.
    pub(crate) lightning: Option<LightningNode>,
    hub: Option<HubClient>,
    nwc_wallet: Option<ConnectedWallet>,
    node_guard: Option<NodeGuard>,
}

impl OpenedShop {
    /// Opens a shop for a command. Fails if its Lightning node does not start.
    pub(crate) async fn new(directory: &Path) -> anyhow::Result<Self> {
        Self::open(directory, false).await
    }

    /// Opens a shop. If it `serves` payers, its Lightning node can start later.
    async fn open(directory: &Path, serves: bool) -> anyhow::Result<Self> {
        let settings = Settings::read(directory)?;
        let chain = match &settings.chain {
            Some(chain) => {
                let node = settings.chain()?;
                chain.check(node.clone()).await?;
                Some((node, Accounts::new(&seed(directory)?)))
            }
            None => None,
        };
        let store = open_store(directory)?;
        let nwc_wallet = settings.connected_wallet(directory, &store).await?;
        let node_guard = start_node(&settings, directory, &store, serves).await?;
        let slot = node_guard.as_ref().map(|node_guard| &node_guard.slot);
        let node = chain.as_ref().map(|(node, _)| node.clone());
        let hub = hub(&settings, directory, node.clone(), &store)?;
        let config = ShopConfig {
            sponsor: vouchers::sponsor(&settings, chain.as_ref(), &store),
            view_keys: settings.view_keys(directory)?,
            ..config(&settings, directory)?
        };
        let receiver = match (slot, &hub) {
            (Some(slot), _) => Some(Arc::clone(slot) as Arc<dyn Lightning>),
            (None, Some(hub)) => Some(Arc::new(hub.clone()) as Arc<dyn Lightning>),
            (None, None) => nwc_wallet.clone().map(|it| Arc::new(it) as _),
        };
        let shop =
            Shop::open(config, store.clone(), Clock::system(), settings.rates(), receiver).await?;
        let wallet = match (slot, &hub) {
            (Some(slot), _) => Some(Arc::clone(slot) as Arc<dyn Wallet>),
            (None, Some(hub)) => Some(Arc::new(hub.clone()) as Arc<dyn Wallet>),
            (None, None) => nwc_wallet.clone().map(|it| Arc::new(it) as _),
        };
        if let Some(wallet) = &nwc_wallet {
            // The cached balance is zero until the first refresh.
            let _ = timeout(STARTUP_SYNC_TIMEOUT, wallet.refresh()).await;
        }
        let (mut cashier, mut coins) = (Cashier::new(shop.clone(), wallet), None);
        // These tasks end with the program.
        if settings.payout.is_some() || settings.lightning.is_some() {
            tokio::spawn(settings.sources()?.watch(shop.clone()));
        }
        if let Some((node, accounts)) = chain {
            if serves {
                tokio::spawn(watch_node(shop.clone(), node.clone()));
            }
            for &money in &shop.config().issued {
                tokio::spawn(follow_issued(shop.clone(), node.clone(), money));
            }
            if shop.config().coins.is_some() {
                tokio::spawn(watch_coins(shop.clone(), node.clone(), accounts.clone()));
                let sources = settings.sources().ok();
                let wallet = CoinWallet::new(shop.clone(), node, accounts, SAT_ADDRESS, sources)
                    .taking_over(warpline_voucher::is_claim);
                (cashier, coins) = (cashier.with_coins(wallet.clone()), Some(wallet));
            }
        }
        let (directory, lightning) = (directory.to_owned(), slot.and_then(|it| it.node().cloned()));
        Ok(Self {
            directory,
            settings,
            shop,
            store,
            node,
            coins,
            cashier,
            lightning,
            hub,
            nwc_wallet,
            node_guard,
        })
    }

    /// Searches for the money of a lost database, and books withdrawals. Returns only after a failure.
    async fn follow_wallet(&self) -> anyhow::Result<()> {
        if let Some(node_guard) = &self.node_guard {
            let node = node_guard.slot.started().await?;
            loss::spawn_scans(&self.settings, &self.directory, &self.store, node).await?;
            withdrawals::follow(self.shop.clone(), node.clone()).await;
        }
        std::future::pending().await
    }

    /// Sends webhooks until a signal stops the program.
    ///
    /// A web shop checks each event at the configured API, and may count a failed check as done. So only `serve`
    /// calls this, and the API stays open for the last requests.
    async fn send_webhooks(&self) -> Infallible {
        shutdown::delay_for(self.shop.send_webhooks(shutdown::requested())).await;
        std::future::pending().await
    }

    /// Runs the shop's tasks, and serves its API and `extra_routes`, until something fails. It sends no webhooks.
    async fn run_with_api(
        &self,
        api: TcpListener,
        access: &ApiCredentials,
        gate: Option<Vouchers>,
        extra_routes: Router,
    ) -> anyhow::Result<()> {
        let (directory, store, node) =
            (self.directory.clone(), self.store.clone(), self.node.clone());
        let slot = self.node_guard.as_ref().map(|node_guard| Arc::clone(&node_guard.slot));
        let admin = AdminHandler {
            directory: directory.clone(),
            settings: self.settings.clone(),
            store: store.clone(),
            node: Arc::new(move || slot.as_ref()?.node().cloned()),
        };
        let routes = api::routes(self.cashier.clone())
            .merge(extra_routes)
            .merge(admin.route(access))
            .merge(ClaimHandler { directory, store, node, gate }.route(access));
        let report = async {
            match (&self.node_guard, &self.hub) {
                (Some(node_guard), _) => {
                    let node = node_guard.slot.started().await?;
                    if let Some(address) = node.address().filter(|_| self.lightning.is_none()) {
                        anstream::println!("node   {address}");
                    }
                    node.report_to(self.shop.clone()).await;
                }
                (None, Some(hub)) => hub.report_to(self.shop.clone()).await,
                (None, None) => match &self.nwc_wallet {
                    Some(wallet) => wallet.report_to(self.shop.clone()).await,
                    None => std::future::pending().await,
                },
            }
            anyhow::Ok(())
        };
        tokio::select! {
            never = warpline_server::serve(api, routes, Connections::of_this_process().api, Responses::Free) => match never {},
            () = self.shop.run_without_webhooks() => return Err(damage::failure(&self.store, "shop")),
            () = self.cashier.run() => {}
            result = report => result?,
        }
        Ok(())
    }
}

/// Starts the shop's Lightning node, if it has one.
async fn start_node(
    settings: &Settings,
    directory: &Path,
    store: &Store,
    starts_in_background: bool,
) -> anyhow::Result<Option<NodeGuard>> {
    Ok(match &settings.lightning {
        None => None,
        Some(it) if it.hub.is_some() => it.check().map(|()| None)?,
        Some(_) if starts_in_background => {
            loss::detect_data_loss(settings, directory, store).await?;
            Some(
                NodeGuard::start_in_background(settings.node_options(directory)?, store.clone())
                    .await?,
            )
        }
        Some(_) => Some(NodeGuard::of(lightning(settings, directory, store.clone()).await?)),
    })
}

/// The client of the shop's hub, if it has one. Making it needs no network.
fn hub(
    settings: &Settings,
    directory: &Path,
    node: Option<ChainNode>,
    store: &Store,
) -> anyhow::Result<Option<HubClient>> {
    let Some(url) = settings.lightning.as_ref().and_then(|it| it.hub.as_ref()) else {
        return Ok(None);
    };
    let node = node.context("a hub needs [chain] in till.toml")?;
    let key = Accounts::new(&seed(directory)?).key(0);
    Ok(Some(HubClient::new(url, settings.network, node, key, store.clone())?))
}

fn config(settings: &Settings, directory: &Path) -> anyhow::Result<ShopConfig> {
    let payout = settings.payout.as_deref().map(|it| Payout::parse(it, settings.network));
    let coins = match settings.chain.as_ref().filter(|chain| chain.coins) {
        Some(chain) => Some(CoinPayout {
            addresses: Accounts::new(&seed(directory)?).addresses(),
            chain_id: chain.id,
        }),
        None => None,
    };
    let policy = settings.policy.as_ref().map(|policy| {
        let time_limit = Duration::from_secs(policy.time_limit_s);
        Policy::new(&policy.ask, directory.to_owned(), time_limit)
    });
    Ok(ShopConfig {
        name: settings.name.clone(),
        currency: settings.currency.parse()?,
        payout: payout.transpose().context("till.toml: `payout`")?,
        coins,
        issued: settings.chain.as_ref().map(ChainSettings::issued).unwrap_or_default(),
        policy,
        remittances: settings.remittance.as_ref().map(RemittanceSettings::read).transpose()?,
        has_private_webhooks: settings.private_webhooks,
        ..ShopConfig::new(settings.network, &settings.public_url)
    })
}

/// Writes `api.json`, with which other commands reach the API at `address`. A valid key is reused,
/// because the audit log records each new one.
async fn write_credentials(
    shop: &Shop,
    directory: &Path,
    address: SocketAddr,
) -> anyhow::Result<ApiCredentials> {
    let last = ApiCredentials::read(directory).map(|access| access.key).unwrap_or_default();
    let key = match shop.check_key(&last)? {
        Some(info) if info.label == OWN_KEY_LABEL => last,
        _ => {
            shop.remove_keys(OWN_KEY_LABEL.to_owned()).await?;
            shop.create_key(KeyInfo::new(OWN_KEY_LABEL, &Permission::ALL)).await?
        }
    };
    shop.mark_own_key(&key).await?;
    let access = ApiCredentials { url: format!("http://{address}"), key };
    access.write(directory)?;
    Ok(access)
}

pub(crate) async fn run(directory: PathBuf, gate: Option<GateArgs>) -> anyhow::Result<()> {
    damage::run_and_report(&directory, Box::pin(serve(directory.clone(), gate))).await
}

async fn serve(directory: PathBuf, gate: Option<GateArgs>) -> anyhow::Result<()> {
    let settings = Settings::read(&directory)?;
    public_url(&settings.public_url).context("till.toml: `public_url`")?;
    let gate = gate.map(|args| gate_config(&args).map(|it| (args, it))).transpose()?;
    let mailer = settings.mail.as_ref().map(|it| it.read()).transpose()?;
    let opened = OpenedShop::open(&directory, true).await?;
    let OpenedShop { settings, shop, .. } = &opened;
    migrate::save(settings);
    damage::clear_marker(&directory);
    crate::words::proof::tell_shop(&directory, settings.network, &opened.store).await?;
    // Wait for the first poll of the chain sources, which detects a wrong bitcoin network.
    shop.first_look().await?;
    if let Some(hub) = &opened.hub {
        // The cached balance is zero until the first refresh, so each payout would be refused.
        let _ = timeout(STARTUP_SYNC_TIMEOUT, hub.refresh()).await;
    }
    let pages = listen(
        settings.pages,
        "the checkout server",
        "free the port, or change `pages` in till.toml",
    )
    .await?;
    let api = listen(settings.api, "the API server", "free the port, or change `api` in till.toml")
        .await?;
    shop.remove_keys(OWN_KEY_LABEL.to_owned()).await?;
    let access = write_credentials(shop, &directory, settings.api).await?;
    if let Some(address) = opened.lightning.as_ref().and_then(LightningNode::address) {
        anstream::println!("node   {address}");
    }
    greeting::print(&opened, &access).await?;
    let gate = match gate {
        Some((args, config)) => Some(open_gate(&opened, args, config).await?),
        None => None,
    };
    vouchers::spawn_sponsor(shop, gate.is_some());
    if let Some(mailer) = mailer {
        tokio::spawn(mailer.run(shop.clone()));
    }
    let vouchers = gate.as_ref().and_then(|(.., vouchers)| vouchers.clone());
    let connections = Connections::of_this_process();
    let paywall = async {
        match gate {
            Some((listener, routes, vouchers)) => {
                let claim = async {
                    match vouchers {
                        Some(vouchers) => vouchers.run().await,
                        None => std::future::pending().await,
                    }
                };
                let routes = shutdown::track_requests(routes);
                tokio::select! {
                    never = warpline_server::serve(listener, routes, connections.gate, Responses::Paid) => match never {},
                    () = claim => {}
                }
            }
            None => std::future::pending().await,
        }
    };
    // The API stays reachable if visitors open all connections that the pages accept.
    let pages = warpline_server::serve(
        pages,
        pages::routes(shop.clone()),
        connections.pages,
        Responses::Free,
    );
    tokio::select! {
        never = pages => match never {},
        never = opened.send_webhooks() => match never {},
        () = paywall => {}
        result = opened.follow_wallet() => result?,
        result = opened.run_with_api(api, &access, vouchers, office::routes(opened.cashier.clone())) => result?,
    }
    Ok(())
}

/// Runs a command that needs a shop. If none runs in `directory`, this opens it until the command
/// ends.
pub(crate) async fn with_shop(
    directory: PathBuf,
    command: impl FnOnce(&ApiCredentials) -> anyhow::Result<()> + Send + 'static,
) -> anyhow::Result<()> {
    if let Some(access) = ApiCredentials::read(&directory).ok().filter(ApiCredentials::is_reachable)
    {
        return tokio::task::spawn_blocking(move || command(&access)).await?;
    }
    let opened = OpenedShop::new(&directory).await?;
    if let Some(node) = &opened.lightning {
        // Wait for the channel peers to reconnect, because payments need them. If the LSP does not
        // answer, the log says why.
        let _ = timeout(STARTUP_SYNC_TIMEOUT, node.reconnected()).await;
    }
    if let Some(hub) = &opened.hub {
        hub.refresh().await;
    }
    if let Some(coins) = &opened.coins {
        // The cashier retries a failed refresh, and logs the reason.
        let _ = timeout(STARTUP_SYNC_TIMEOUT, coins.refresh()).await;
    }
    let api = listen_on_free_port().await?;
    let access = write_credentials(&opened.shop, &directory, api.local_addr()?).await?;
    let command_access = access.clone();
    tokio::select! {
        result = tokio::task::spawn_blocking(move || command(&command_access)) => result?,
        result = opened.run_with_api(api, &access, None, Router::new()) => result,
    }
}

/// The same as [`with_shop`] for a command that only reads records. It needs no network, and no
/// Lightning node.
pub(crate) async fn with_records(
    directory: PathBuf,
    command: impl FnOnce(&ApiCredentials) -> anyhow::Result<()> + Send + 'static,
) -> anyhow::Result<()> {
    if let Some(access) = ApiCredentials::read(&directory).ok().filter(ApiCredentials::is_reachable)
    {
        return tokio::task::spawn_blocking(move || command(&access)).await?;
    }
    let settings = Settings::read(&directory)?;
    let config = config(&settings, &directory)?;
    let store = open_store(&directory)?;
    // The hub's client is needed even offline: it tells the books that this shop's Lightning
    // payments arrive as sidechain coins.
    let node = settings.chain.as_ref().map(|chain| ChainNode::new(&chain.node));
    let hub = hub(&settings, &directory, node, &store)?;
    let hub = hub.map(|hub| Arc::new(hub) as Arc<dyn Lightning>);
    let shop = Shop::open(config, store, Clock::system(), settings.rates(), hub).await?;
    let api = listen_on_free_port().await?;
    let access = write_credentials(&shop, &directory, api.local_addr()?).await?;
    let routes = api::routes(Cashier::new(shop, None));
    tokio::select! {
        result = tokio::task::spawn_blocking(move || command(&access)) => result?,
        result = async { axum::serve(api, routes).await } => Ok(result?),
    }
}

/// Binds `address`. An error names the `server`, and gives the `advice`.
pub(crate) async fn listen(
    address: SocketAddr,
    server: &str,
    advice: &str,
) -> anyhow::Result<TcpListener> {
    let listener = TcpListener::bind(address).await;
    listener.with_context(|| format!("{server} cannot listen at {address}: {advice}"))
}

async fn listen_on_free_port() -> anyhow::Result<TcpListener> {
    listen((Ipv4Addr::LOCALHOST, 0).into(), "the API server", "check the loopback interface").await
}

/// Starts the Lightning node for a command.
pub(crate) async fn lightning(
    settings: &Settings,
    directory: &Path,
    store: Store,
) -> anyhow::Result<LightningNode> {
    loss::detect_data_loss(settings, directory, &store).await?;
    node::start_with_few_retries(settings.node_options(directory)?, store).await
}
