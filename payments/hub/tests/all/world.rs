//! A shop without a Lightning node, its hub, and a customer with a Lightning wallet.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use alloy_primitives::Address;
use bitcoin::{
    Amount, Network,
    key::{Keypair, Secp256k1},
};
use parking_lot::Mutex;
use rust_decimal::Decimal;
use tempfile::TempDir;
use tokio::{runtime::Runtime, sync::oneshot, task::JoinHandle};
use warpline_coin::{Accounts, ChainNode};
use warpline_engine::EngineConfig;
use warpline_federation::{Description, PegConfig};
use warpline_hub::{Hub, HubClient, HubConfig, routes};
use warpline_lightning::{LightningNode, LocalNetwork, Login, NodeOptions};
use warpline_money::{Margin, Msat, Status};
use warpline_node::{
    Chain, ChainOptions, ChainSource, Mining, SequencerConfig,
    config::{HttpConfig, Namespace, RpcConfig},
    service::{self, ServiceConfig},
};
use warpline_peg::Group;
use warpline_primitives::Key;
use warpline_storage::Database;
use warpline_testkit::harness::{eventually, wait_until};
use warpline_till::{
    Cashier, Clock, CoinPayout, InvoiceId, NewInvoice, Rates, Record, RemittanceConfig, Shop,
    ShopConfig, open_store, store::Store, watch_coins,
};

/// The time for anything that must happen.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const CHAIN: u64 = 7_001;
/// The time between two blocks of the chain, as `docs/bitcoin.md` suggests it.
const BLOCK: Duration = Duration::from_secs(1);

pub(crate) const HUB: u8 = 81;
/// A customer with coins on the chain.
pub(crate) const CUSTOMER: u8 = 82;

pub(crate) fn key(byte: u8) -> Key {
    Key::new([byte; 32].into())
}

pub(crate) struct World {
    pub(crate) shop: Shop,
    pub(crate) client: HubClient,
    hub: Mutex<Option<RunningHub>>,
    hub_store: Store,
    listener: TcpListener,
    pub(crate) url: String,
    pub(crate) node: ChainNode,
    pub(crate) network: LocalNetwork,
    /// The shop's own account on the chain.
    pub(crate) account: Address,
    /// What the shop's clock is ahead, in seconds.
    ahead: Arc<AtomicU64>,
    lightning: LightningNode,
    tasks: Vec<JoinHandle<()>>,
    stop: Option<oneshot::Sender<()>>,
    _directory: TempDir,
}

/// A runtime of its own lets a kill end the hub's connections too.
struct RunningHub {
    hub: Hub,
    runtime: Option<Runtime>,
}

impl Drop for RunningHub {
    fn drop(&mut self) {
        self.runtime.take().unwrap().shutdown_background();
    }
}

impl World {
    pub(crate) async fn new() -> Self {
        Self::with_genesis(|_| {}).await
    }

    pub(crate) async fn with_genesis(edit: fn(&mut serde_json::Value)) -> Self {
        let (stop, node, _) = start_edited_chain(edit).await;
        Self::on(node, Some(stop)).await
    }

    /// `stop` ends the chain.
    pub(crate) async fn on(node: ChainNode, stop: Option<oneshot::Sender<()>>) -> Self {
        warpline_testkit::set_deadline();
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let network = LocalNetwork::start(path).await.unwrap();
        let hub_store = Store::open(&path.join("hub.redb")).unwrap();
        let lightning = start_lightning(path, &network, hub_store.clone()).await;
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());

        let store = open_store(path).unwrap();
        let accounts = Accounts::new(&[6; 64]);
        let own = accounts.key(0);
        let client =
            HubClient::new(&url, Network::Regtest, node.clone(), own, store.clone()).unwrap();
        let coins = Some(CoinPayout { addresses: accounts.addresses(), chain_id: CHAIN });
        let margin = Margin::new(Decimal::ONE, Decimal::ZERO).unwrap();
        let remittances = Some(RemittanceConfig { margin, partners: Vec::new() });
        let config = ShopConfig::new(Network::Regtest, "http://localhost");
        let config = ShopConfig { coins, remittances, ..config };
        let rates = Rates::fixed(Decimal::from(50_000));
        let receiver = Some(Arc::new(client.clone()) as _);
        let ahead = Arc::new(AtomicU64::new(0));
        let (system, added) = (Clock::system(), Arc::clone(&ahead));
        let clock = Clock::new(move || system.now() + added.load(Ordering::Relaxed));
        let shop = Shop::open(config, store, clock, rates, receiver).await.unwrap();
        let (reporter, reported) = (client.clone(), shop.clone());
        let cashier = Cashier::new(shop.clone(), Some(Arc::new(client.clone())));
        let tasks = vec![
            tokio::spawn(async move { reporter.report_to(reported).await }),
            tokio::spawn(async move { cashier.run().await }),
            tokio::spawn(watch_coins(shop.clone(), node.clone(), accounts)),
        ];
        let world = Self {
            shop,
            client,
            hub: Mutex::default(),
            hub_store,
            listener,
            url,
            node,
            network,
            account: own.address,
            ahead,
            lightning,
            tasks,
            stop,
            _directory: directory,
        };
        world.start_hub(world.node.clone()).await;
        world
    }

    /// Kills the hub if it runs, and starts it with the same database. Its Lightning node keeps running.
    pub(crate) async fn start_hub(&self, node: ChainNode) {
        *self.hub.lock() = None;
        let (lightning, store) = (self.lightning.clone(), self.hub_store.clone());
        let config = HubConfig { key: key(HUB), fee_ppm: 4_000, max: Msat::from_sat(1_000_000) };
        let hub = run(move || Hub::open(config, lightning, node, store).unwrap()).await;
        let (served, listener) = (hub.clone(), self.listener.try_clone().unwrap());
        let runtime = Runtime::new().unwrap();
        runtime.spawn(async move {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            tokio::join!(served.run(), axum::serve(listener, routes(served.clone())).into_future())
        });
        *self.hub.lock() = Some(RunningHub { hub, runtime: Some(runtime) });
    }

    pub(crate) fn hub(&self) -> Hub {
        self.hub.lock().as_ref().unwrap().hub.clone()
    }

    /// Makes an invoice that can be paid by Lightning.
    pub(crate) async fn invoice(&self, price: &str) -> Record {
        let id = self.shop.create(NewInvoice::new(price.parse().unwrap())).await.unwrap().id;
        self.payable(id).await
    }

    /// Waits until an invoice can be paid by Lightning.
    pub(crate) async fn payable(&self, id: InvoiceId) -> Record {
        loop {
            let record = self.shop.get_with_lightning(id).await.unwrap().unwrap();
            if !record.requests.is_empty() {
                return record;
            }
        }
    }

    pub(crate) async fn until_settled(&self, id: InvoiceId) {
        let status = || self.shop.summary(&self.shop.get(id).unwrap().unwrap()).status;
        until("paid", || status() == Status::Settled).await;
    }

    /// The status and the text of one of the hub's pages.
    pub(crate) async fn page(&self, path: &str) -> (u16, String) {
        let request = warpline_http::Request::get(&self.url).path(path);
        let settings =
            warpline_http::Settings { retries: 0, ..warpline_http::Settings::within(TIMEOUT) };
        let answer =
            run(move || warpline_http::Client::new(settings).send(&request).unwrap()).await;
        (answer.status, answer.text().to_string())
    }

    pub(crate) fn stop_chain(&mut self) {
        self.stop = None;
    }

    pub(crate) fn advance(&self, seconds: u64) {
        self.ahead.fetch_add(seconds, Ordering::Relaxed);
    }

    /// Pays coins of the customer to an account.
    pub(crate) async fn pay(&self, to: Address, sat: u64) {
        let node = self.node.clone();
        run(move || node.pay(&key(CUSTOMER), to, Amount::from_sat(sat)).unwrap()).await;
    }

    pub(crate) async fn coins(&self, account: Address) -> Msat {
        let node = self.node.clone();
        run(move || node.balance(account).unwrap()).await.into()
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
        *self.hub.lock() = None;
        // This fails only if the node has stopped already.
        let _ = self.lightning.ldk().stop();
        self.stop_chain();
    }
}

/// Runs a function that waits for answers outside of the test's thread.
pub(crate) async fn run<T: Send + 'static>(run: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(run).await.unwrap()
}

pub(crate) async fn until(what: &str, is_true: impl Fn() -> bool) {
    eventually!(what, is_true(), timeout_s = TIMEOUT.as_secs());
}

/// Starts a chain on which the hub and the customer have a bitcoin.
pub(crate) async fn start_chain() -> (oneshot::Sender<()>, ChainNode) {
    let (stop, node, _) = start_chain_at().await;
    (stop, node)
}

/// The same, with the URL of the node.
pub(crate) async fn start_chain_at() -> (oneshot::Sender<()>, ChainNode, String) {
    start_edited_chain(|_| {}).await
}

async fn start_edited_chain(
    edit: fn(&mut serde_json::Value),
) -> (oneshot::Sender<()>, ChainNode, String) {
    warpline_testkit::set_deadline();
    let operator = Keypair::from_seckey_slice(&Secp256k1::new(), &[1; 32]).unwrap();
    let group = Group::new(1, vec![operator.x_only_public_key().0]).unwrap();
    let peg = PegConfig {
        network: Network::Regtest,
        confirmations: 6,
        operators: group.clone(),
        emergency: group,
        treasury: None,
    };
    let mut genesis = Description::new(peg, warpline_peg::Version::V1).genesis(CHAIN);
    edit(&mut genesis);
    for owner in [HUB, CUSTOMER] {
        let bitcoin = serde_json::json!({ "balance": "0xde0b6b3a7640000" });
        genesis["alloc"][key(owner).address.to_string()] = bitcoin;
    }
    let genesis = ChainSource::Json(genesis.to_string().into_bytes()).genesis_block().unwrap();
    let database = Database::in_memory(&genesis).unwrap();
    let engine = EngineConfig::with_threads(1);
    let chain = Chain::in_database(database, engine, ChainOptions::default()).unwrap();
    let http =
        HttpConfig { enabled: true, port: 0, api: vec![Namespace::Eth], ..HttpConfig::default() };
    let config = ServiceConfig {
        // A payment costs a satoshi.
        min_tip: 500_000,
        rpc: RpcConfig { http, ..RpcConfig::default() },
        sequencer: Some(SequencerConfig { mining: Mining::Interval(BLOCK), ..Default::default() }),
        ..ServiceConfig::default()
    };
    let (stop, stopped) = oneshot::channel::<()>();
    let (started, address) = oneshot::channel();
    tokio::spawn(async move {
        let started = |listening: service::Listening| started.send(listening.http).unwrap();
        service::run(chain, config, started, async { _ = stopped.await }).await.unwrap();
    });
    let address = address.await.unwrap().unwrap();
    let url = format!("http://{address}");
    let node = ChainNode::new(&url);
    let first = node.clone();
    // The time of the genesis block is 0.
    let is_started = move || first.newest().unwrap().number.to::<u64>() > 0;
    run(move || wait_until("block 1", is_started)).await;
    (stop, node, url)
}

/// Starts the hub's Lightning node, which has a channel with the customer's provider.
async fn start_lightning(directory: &Path, network: &LocalNetwork, store: Store) -> LightningNode {
    let free = std::net::SocketAddr::from(([127, 0, 0, 1], warpline_testkit::free_port()));
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, free.port()));
    let source = warpline_lightning::ChainSource::BitcoinCore {
        host: "127.0.0.1".to_owned(),
        port: network.bitcoin.address().port(),
        login: Login::Password("user".to_owned(), "password".to_owned()),
    };
    let mut options = NodeOptions::new(Network::Regtest, directory.into(), [5; 64], vec![source]);
    options.listen = Some(listen);
    options.alias = "hub".to_owned();
    let node = run(move || LightningNode::start(&options, &store).unwrap()).await;
    network.open_channel(node.ldk().node_id(), listen, 10_000_000).await.unwrap();
    node
}
