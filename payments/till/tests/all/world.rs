//! A shop with everything around it.

use std::{
    ops::Bound::Unbounded,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use axum::{
    Router,
    http::HeaderMap,
    routing::{get, post},
};
use bitcoin::{Amount, Network, Txid};
use parking_lot::Mutex;
use redb::{StorageBackend as _, backends::FileBackend};
use rust_decimal::Decimal;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{net::TcpListener, task::JoinHandle};
use warpline_bank::BankAccount;
use warpline_coin::ChainNode;
use warpline_harness::{eventually, wait_until};
use warpline_money::{Currency, Margin, Status};
use warpline_regtest::Regtest;
use warpline_till::{
    BitcoinNode, Cashier, Clock, ConfirmError, Confirmation, InvoiceId, IssuedMoney, KeyInfo,
    Lightning, Partner, Payout, Permission, Policy, RateSource, Rates, Record, RemittanceConfig,
    Shop, ShopConfig, Sources, Unconfirmed, Wallet, api, follow_issued, office, open_store, pages,
    store::Store,
};

use crate::{node::FakeNode, sources::Servers};

/// The time at the start of every test.
pub(crate) const START: u64 = 4_000_000_000;
/// The public key of a wallet on a test network.
pub(crate) const TPUB: &str = "tpubDC5FSnBiZDMmhiuCmWAYsLwgLYrrT9rAqvTySfuCCrgsWz8wxMXUS9Tb9iVMvcRbvFcAHGkMD5Kx8koh4GquNGNTfohfk7pgjhaPCdXpoba";
/// Tests wait at most this long for something that happens in the background.
const TIMEOUT_S: u64 = 60;

/// How a shop sees the bitcoin network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Via {
    Node,
    Esplora,
    Electrum,
}

pub(crate) struct World {
    pub(crate) bitcoin: Regtest,
    /// The servers of a simulated network that the shop asks, with their protocols.
    pub(crate) servers: Vec<(Servers, Via)>,
    pub(crate) shop: Shop,
    pub(crate) node: Option<Arc<FakeNode>>,
    chain: Option<ChainNode>,
    pub(crate) key: String,
    clock: Arc<AtomicU64>,
    rates: Rates,
    pub(crate) directory: TempDir,
    pub(crate) api: String,
    pub(crate) pages: String,
    tasks: Vec<JoinHandle<()>>,
}

impl World {
    pub(crate) async fn new() -> Self {
        Self::open(Regtest::start().await.unwrap(), None, |_, _| {}).await.started().await
    }

    pub(crate) async fn with_lightning() -> Self {
        let node = Some(Arc::default());
        Self::open(Regtest::start().await.unwrap(), node, |_, _| {}).await.started().await
    }

    /// A shop with Lightning on the simulated network. Unlike Bitcoin Core, that lets a test replace any
    /// transaction, also one whose change is spent.
    pub(crate) async fn simulated() -> Self {
        let node = Some(Arc::default());
        Self::open(Regtest::simulate().await.unwrap(), node, |_, _| {}).await.started().await
    }

    /// A shop whose clock agrees with the network's. Each of `protocols` gets servers of its own. Without any,
    /// the shop asks a node, which can be Bitcoin Core.
    pub(crate) async fn watching(protocols: &[Via]) -> Self {
        let bitcoin = match protocols {
            [] => Regtest::start().await,
            _ => Regtest::simulate().await,
        };
        let mut world = Self::open(bitcoin.unwrap(), None, |_, _| {}).await;
        for &via in protocols {
            world.servers.push((Servers::start(&world.bitcoin).await, via));
        }
        // The simulated blocks of the start are a second apart, so they reach into the future.
        world.bitcoin.advance(200);
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 200;
        world.clock = Arc::new(AtomicU64::new(now));
        world.reopen(|_| {}, |_| {}).await;
        world
    }

    /// A shop with Lightning that asks a command or a server about payments, for at most `time_limit`.
    pub(crate) async fn with_policy(ask: &str, time_limit: Duration) -> Self {
        let node = Some(Arc::default());
        let world = Self::open(Regtest::start().await.unwrap(), node, |config, directory| {
            // The command runs in the folder of the shop.
            config.policy = Some(Policy::new(ask, directory.to_owned(), time_limit));
        });
        world.await.started().await
    }

    /// A shop that also takes issued money of a chain.
    pub(crate) async fn with_issued(chain: ChainNode, money: IssuedMoney) -> Self {
        let node = Some(Arc::default());
        let configure = |config: &mut ShopConfig, _: &Path| config.issued.push(money);
        let mut world = Self::open(Regtest::simulate().await.unwrap(), node, configure).await;
        world.chain = Some(chain);
        world.started().await
    }

    /// Opens a shop without starting it. `configure` gets its settings and its folder.
    async fn open(
        bitcoin: Regtest,
        node: Option<Arc<FakeNode>>,
        configure: impl FnOnce(&mut ShopConfig, &Path),
    ) -> Self {
        warpline_harness::set_deadline();
        let clock = Arc::new(AtomicU64::new(START));
        let directory = tempfile::tempdir().unwrap();
        let mut config = ShopConfig {
            name: "Tea & Biscuits".to_owned(),
            currency: "EUR".parse().unwrap(),
            payout: Some(Payout::parse(TPUB, Network::Regtest).unwrap()),
            remittances: Some(RemittanceConfig {
                margin: Margin::new(Decimal::ONE, Decimal::new(5, 1)).unwrap(),
                partners: vec![Partner {
                    name: "Padala Bank".to_owned(),
                    currency: Currency::PHP,
                    fee: Decimal::TEN,
                    account: BankAccount::new("Padala Bank", "10203040", Some("PADAPHMM")).unwrap(),
                    max: Some("50000 PHP".parse().unwrap()),
                }],
            }),
            has_private_webhooks: true,
            ..ShopConfig::new(Network::Regtest, "https://shop.example")
        };
        configure(&mut config, directory.path());
        let rates = Rates::fixed(50_000.into());
        let shop = open(directory.path(), config, &clock, &rates, node.clone()).await;
        let key = own_key(&shop).await;
        Self {
            bitcoin,
            servers: Vec::new(),
            shop,
            node,
            chain: None,
            key,
            clock,
            rates,
            directory,
            api: String::new(),
            pages: String::new(),
            tasks: Vec::new(),
        }
    }

    async fn started(mut self) -> Self {
        self.start().await;
        self
    }

    pub(crate) fn sources(&self) -> Sources {
        let node = |url: &str| Sources::node(BitcoinNode::new(url, "user", "password"));
        let url = |(servers, via): &(Servers, Via)| match via {
            Via::Electrum => servers.electrum(),
            _ => servers.http(),
        };
        match &self.servers[..] {
            [] => node(&format!("http://{}", self.bitcoin.address())),
            [(servers, Via::Node)] => node(&servers.http()),
            all => Sources::servers(&all.iter().map(url).collect::<Vec<_>>())
                .unwrap()
                .with_proofs(bitcoin::Target::MAX_ATTAINABLE_REGTEST),
        }
    }

    async fn start(&mut self) {
        let sources = self.sources();
        let shop = self.shop.clone();
        self.tasks.push(tokio::spawn(async move { shop.run().await }));
        self.tasks.push(tokio::spawn(sources.watch(self.shop.clone())));
        for money in self.shop.config().issued.clone() {
            let chain = self.chain.clone().unwrap();
            self.tasks.push(tokio::spawn(follow_issued(self.shop.clone(), chain, money)));
        }
        let wallet = self.node.clone().map(|node| node as Arc<dyn Wallet>);
        let cashier = Cashier::new(self.shop.clone(), wallet);
        self.api =
            self.serve(api::routes(cashier.clone()).merge(office::routes(cashier.clone()))).await;
        self.tasks.push(tokio::spawn(async move { cashier.run().await }));
        self.pages = self.serve(pages::routes(self.shop.clone())).await;
        // The watcher knows the network from here on.
        let height = self.bitcoin.height();
        self.shop.first_look().await.unwrap();
        let sees = || self.shop.height() == height && self.shop.health().last_look_s.is_some();
        self.until("the shop sees the network", sees).await;
    }

    pub(crate) async fn serve(&mut self, routes: Router) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        self.tasks.push(tokio::spawn(async move { axum::serve(listener, routes).await.unwrap() }));
        format!("http://{address}")
    }

    /// Ends all tasks of the shop, and opens its database again.
    pub(crate) async fn restart(&mut self, while_closed: impl FnOnce(&Regtest)) {
        self.reopen(while_closed, |_| {}).await;
    }

    /// Restarts the shop with a source of rates, and returns its price in euros. At 0, it gives no rate.
    pub(crate) async fn move_rates(&mut self, first: u64) -> Arc<AtomicU64> {
        let price = Arc::new(AtomicU64::new(first));
        let shared = Arc::clone(&price);
        let answer = get(async move || {
            let euros = Some(shared.load(Ordering::Relaxed)).filter(|it| *it > 0);
            json!(euros.map(|it| json!({ "EUR": it, "USD": it + 7_001, "GBP": it - 9_003 })))
                .to_string()
        });
        let url = warpline_harness::serve!(Router::new().fallback(answer)) + "/{CODE}";
        let mut source = RateSource::new(url.leak(), "{CODE}");
        source.is_trusted = true;
        self.rates = Rates::from_sources(vec![source]);
        self.restart(|_| {}).await;
        price
    }

    /// Restarts the shop with other settings.
    pub(crate) async fn reopen(
        &mut self,
        while_closed: impl FnOnce(&Regtest),
        change: impl FnOnce(&mut ShopConfig),
    ) {
        for task in self.tasks.drain(..) {
            task.abort();
            let _ = task.await;
        }
        while_closed(&self.bitcoin);
        // The database can be opened again when nothing uses the old shop any more.
        let mut config = self.shop.config().clone();
        change(&mut config);
        let other = self.directory.path().join("other");
        self.shop = open(&other, config.clone(), &self.clock, &self.rates, None).await;
        self.shop =
            open(self.directory.path(), config, &self.clock, &self.rates, self.node.clone()).await;
        self.start().await;
    }

    /// Restarts the shop, and returns its database.
    pub(crate) async fn backup(&mut self) -> Vec<u8> {
        let backup = std::fs::read(self.close().await).unwrap();
        self.restart(|_| {}).await;
        backup
    }

    pub(crate) async fn restore(&mut self, backup: &[u8]) {
        self.restore_and_skip(backup, 0).await;
    }

    /// Restores the shop, and lets it pay again.
    pub(crate) async fn restore_and_skip(&mut self, backup: &[u8], skipped: u32) {
        self.restore_in_quarantine(backup, skipped).await;
        self.confirm(Confirmation { has_payments: true, ..Confirmation::default() }).await.unwrap();
    }

    /// Restores the shop, and makes a new [`key`](Self::key), as the commands do.
    pub(crate) async fn restore_in_quarantine(&mut self, backup: &[u8], skipped: u32) {
        let path = self.close().await;
        std::fs::write(&path, backup).unwrap();
        std::fs::remove_file(path.with_extension("age")).unwrap();
        let now = self.clock.load(Ordering::Relaxed);
        let store = free_store(self.directory.path()).await;
        store.mark_restored(now, now).await.unwrap();
        store.skip_to(store.skip_to(0, 0).await.unwrap().address + skipped, 0).await.unwrap();
        drop(store);
        self.restart(|_| {}).await;
        self.key = own_key(&self.shop).await;
    }

    /// Confirms in a stopped shop, restarts it, and returns what still waits.
    pub(crate) async fn confirm(
        &mut self,
        confirmation: Confirmation,
    ) -> Result<Unconfirmed, ConfirmError> {
        self.close().await;
        let store = free_store(self.directory.path()).await;
        let confirmed = store.confirm(confirmation, "test").await;
        let left = store.unconfirmed().await.unwrap();
        drop(store);
        self.restart(|_| {}).await;
        confirmed.map(|()| left)
    }

    /// Returns the path of the closed database.
    pub(crate) async fn close(&mut self) -> std::path::PathBuf {
        self.tasks.iter().for_each(JoinHandle::abort);
        let (directory, config) = (self.directory.path(), self.shop.config().clone());
        self.shop = open(&directory.join("lost"), config, &self.clock, &self.rates, None).await;
        let path = directory.join(warpline_till::store::FILE);
        self.until("the closed database", || {
            let file = FileBackend::new(std::fs::File::open(&path).unwrap());
            let is_free = file.try_lock_shared_range(Unbounded, Unbounded).unwrap();
            file.close().unwrap();
            is_free
        })
        .await;
        path
    }

    /// Puts the shop's clock forward, and waits until the shop has seen the invoices that end.
    pub(crate) fn advance(&self, seconds: u64) {
        let now = self.clock.fetch_add(seconds, Ordering::Relaxed) + seconds;
        let is_unseen = |it: &Record| {
            it.invoice.terms.last_second() < now && self.shop.summary(it).status == Status::New
        };
        wait_until("the ends of invoices", || self.shop.list(0, 1, is_unseen).unwrap().is_empty());
    }

    /// Puts the clocks of the shop and of the network forward, without waiting.
    pub(crate) fn skip(&self, seconds: u32) {
        self.bitcoin.advance(seconds);
        self.clock.fetch_add(seconds.into(), Ordering::Relaxed);
    }

    pub(crate) fn clock(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.clock)
    }

    /// Waits until `is_true`.
    pub(crate) async fn until(&self, what: &str, is_true: impl Fn() -> bool) {
        eventually!(what, is_true(), timeout_s = TIMEOUT_S);
    }

    /// The same, while the shop's time runs 200 times as fast.
    pub(crate) async fn until_later(&self, what: &str, is_true: impl Fn() -> bool) {
        let is_true = || {
            self.advance(1);
            is_true()
        };
        self.until(what, is_true).await;
    }

    /// Calls the private API, and returns the status with the answer.
    pub(crate) async fn call(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        self.call_with(&self.key, &[], method, path, body).await
    }

    pub(crate) async fn call_with(
        &self,
        key: &str,
        headers: &[(&str, &str)],
        method: &str,
        path: &str,
        body: Value,
    ) -> (u16, Value) {
        // A server that leaves a body unread resets the connection, which cuts a long answer short.
        let body = if method == "GET" && body.is_null() { String::new() } else { body.to_string() };
        self.request(key, headers, method, path, body).await
    }

    /// Sends a file to the private API.
    pub(crate) async fn upload(&self, path: &str, file: String) -> (u16, Value) {
        self.request(&self.key, &[], "POST", path, file).await
    }

    async fn request(
        &self,
        key: &str,
        headers: &[(&str, &str)],
        method: &str,
        path: &str,
        body: String,
    ) -> (u16, Value) {
        let mut request = ureq::http::Request::builder()
            .method(method)
            .uri(format!("{}/api/v1{path}", self.api))
            .header("authorization", format!("token {key}"))
            .header("content-type", "application/json");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(body).unwrap();
        tokio::task::spawn_blocking(move || {
            let config = ureq::Agent::config_builder().http_status_as_error(false);
            let client: ureq::Agent = config.allow_non_standard_methods(true).build().into();
            let mut answer = client.run(request).unwrap();
            let text = answer.body_mut().read_to_string().unwrap();
            let body = serde_json::from_str(&text).unwrap_or(Value::String(text));
            (answer.status().as_u16(), body)
        })
        .await
        .unwrap()
    }

    /// Makes an invoice through the API, and returns its identifier.
    pub(crate) async fn invoice(&self, amount: &str, currency: &str) -> InvoiceId {
        let body =
            json!({ "amount": amount, "currency": currency, "metadata": { "orderId": "17" } });
        let (status, invoice) = self.call("POST", "/stores/till/invoices", body).await;
        assert_eq!(status, 200, "{invoice}");
        let id = invoice["id"].as_str().unwrap().parse().unwrap();
        // The answer of the node can come after that of the API.
        if self.node.as_ref().is_some_and(|node| !node.hangs.load(Ordering::Relaxed)) {
            let is_complete = |it: Record| !it.has_bitcoin_price() || !it.requests.is_empty();
            self.until("a Lightning invoice", || is_complete(self.record(id))).await;
        }
        id
    }

    pub(crate) fn record(&self, id: InvoiceId) -> Record {
        self.shop.get(id).unwrap().unwrap()
    }

    pub(crate) fn status(&self, id: InvoiceId) -> String {
        format!("{:?}", self.shop.summary(&self.record(id)).status)
    }

    pub(crate) async fn until_status(&self, id: InvoiceId, status: &str) {
        self.until(status, || self.status(id) == status).await;
    }

    /// Pays the bitcoin address of an invoice.
    pub(crate) fn pay(&self, id: InvoiceId, sat: u64) -> Txid {
        let address = self.record(id).address.unwrap().assume_checked();
        self.bitcoin.pay(&address, Amount::from_sat(sat))
    }

    /// Loads a page for payers, and returns its status and text.
    pub(crate) async fn page(&self, path: &str) -> (u16, String) {
        self.load(path, None).await
    }

    /// Sends a form, and returns the page that follows.
    pub(crate) async fn post(&self, path: &str, form: &str) -> (u16, String) {
        self.load(path, Some(form.to_owned())).await
    }

    async fn load(&self, path: &str, form: Option<String>) -> (u16, String) {
        let url = format!("{}{path}", self.pages);
        tokio::task::spawn_blocking(move || {
            let config = ureq::Agent::config_builder().http_status_as_error(false);
            let client: ureq::Agent = config.build().into();
            let answer = match form {
                None => client.get(&url).call(),
                Some(form) => client
                    .post(&url)
                    .header("content-type", "application/x-www-form-urlencoded")
                    .send(form),
            };
            let mut answer = answer.unwrap();
            (answer.status().as_u16(), answer.body_mut().read_to_string().unwrap())
        })
        .await
        .unwrap()
    }

    /// Starts a server that records notifications. It answers with the statuses in `answers`, and
    /// then with 200.
    pub(crate) async fn receiver(&mut self, answers: &[u16]) -> (String, Received) {
        let received = Received::default();
        let answers = Arc::new(Mutex::new(answers.to_vec()));
        let all = Arc::clone(&received);
        let receive = post(move |headers: HeaderMap, body: String| {
            let mut answers = answers.lock();
            let status = if answers.is_empty() { 200 } else { answers.remove(0) };
            all.lock().push((headers, body, status));
            std::future::ready(axum::http::StatusCode::from_u16(status).unwrap())
        });
        let url = self.serve(Router::new().route("/", receive)).await;
        (url, received)
    }
}

/// Notifications: the headers, the body, and the status of the answer.
pub(crate) type Received = Arc<Mutex<Vec<(HeaderMap, String, u16)>>>;

impl Drop for World {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

async fn open(
    directory: &Path,
    config: ShopConfig,
    clock: &Arc<AtomicU64>,
    rates: &Rates,
    node: Option<Arc<FakeNode>>,
) -> Shop {
    std::fs::create_dir_all(directory).unwrap();
    let clock = Arc::clone(clock);
    let clock = Clock::new(move || clock.load(Ordering::Relaxed));
    let store = free_store(directory).await;
    let lightning = node.map(|node| node as Arc<dyn Lightning>);
    Shop::open(config, store, clock, rates.clone(), lightning).await.unwrap()
}

/// A key like that of the commands, which has no limit.
pub(crate) async fn own_key(shop: &Shop) -> String {
    let key = shop.create_key(KeyInfo::new("test", &Permission::ALL)).await.unwrap();
    shop.mark_own_key(&key).await.unwrap();
    key
}

/// Opens a database when nothing uses it any more.
pub(crate) async fn free_store(directory: &Path) -> Store {
    eventually!(
        "the database's lock",
        match open_store(directory) {
            Err(error) if error.to_string().contains("already open") => None,
            store => Some(store.unwrap()),
        }
    )
}
