//! A shop that reaches a development chain through a proxy.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use alloy_primitives::Address;
use bitcoin::{
    Amount, Network,
    hashes::{Hash as _, sha256},
};
use rust_decimal::Decimal;
use serde_json::json;
use tempfile::TempDir;
use tokio::task::{JoinSet, block_in_place};
use warpline_coin::{Accounts, ChainNode, issued::IssuedMoney::accountOfCall, wei};
use warpline_contracts::SAT_ADDRESS;
use warpline_harness::{FaultyProxy, eventually, serve};
use warpline_money::{Msat, Status, TransferState};
use warpline_till::{
    Cashier, Clock, CoinPayout, CoinWallet, InvoiceId, NewInvoice, Once, PaymentOptions, Rates,
    Record, Shop, ShopConfig, TransferId, api, follow_issued, watch_coins, watch_node,
};

use crate::{
    issued_payments::Chain,
    world::{START, free_store, own_key},
};

pub(super) const PAYOUT_SAT: u64 = 1_000;

pub(super) struct Rig {
    pub(super) chain: Chain,
    pub(super) proxy: FaultyProxy,
    /// The shop's connection, through the proxy.
    pub(super) node: ChainNode,
    pub(super) shop: Shop,
    clock: Arc<AtomicU64>,
    tasks: JoinSet<()>,
    folder: TempDir,
}

fn accounts() -> Accounts {
    Accounts::new(&[7; 64])
}

async fn open(folder: &std::path::Path, chain: &Chain, clock: &Arc<AtomicU64>) -> Shop {
    let config = ShopConfig {
        coins: Some(CoinPayout { addresses: accounts().addresses(), chain_id: 31_337 }),
        issued: vec![chain.money],
        ..ShopConfig::new(Network::Regtest, "https://shop.example")
    };
    let clock = Arc::clone(clock);
    let clock = Clock::new(move || clock.load(Relaxed));
    std::fs::create_dir_all(folder).unwrap();
    let store = free_store(folder).await;
    Shop::open(config, store, clock, Rates::fixed(50_000.into()), None).await.unwrap()
}

impl Rig {
    /// A running shop whose first account has the coins of one invoice.
    pub(super) async fn funded() -> Self {
        warpline_harness::set_deadline();
        let chain = block_in_place(|| Chain::start_with(&["--base-fee", "7", "--no-priority-fee"]));
        chain.allow_merchant();
        let proxy = FaultyProxy::http(chain.dev.url());
        let folder = TempDir::new().unwrap();
        let clock = Arc::new(AtomicU64::new(START));
        let shop = open(folder.path(), &chain, &clock).await;
        let node = ChainNode::new(&proxy.url());
        let mut rig = Self { chain, proxy, node, shop, clock, tasks: JoinSet::new(), folder };
        rig.start();
        rig.pay_coins(rig.invoice().await, 100_000);
        rig.wallet().collect().await.unwrap();
        rig
    }

    pub(super) fn wallet(&self) -> CoinWallet {
        CoinWallet::new(self.shop.clone(), self.node.clone(), accounts(), SAT_ADDRESS, None)
    }

    fn cashier(&self) -> Cashier {
        Cashier::new(self.shop.clone(), None).with_coins(self.wallet())
    }

    pub(super) fn start(&mut self) {
        let shop = self.shop.clone();
        let cashier = self.cashier();
        self.tasks.spawn(watch_node(shop.clone(), self.node.clone()));
        self.tasks.spawn(watch_coins(shop.clone(), self.node.clone(), accounts()));
        self.tasks.spawn(follow_issued(shop.clone(), self.node.clone(), self.chain.money));
        self.tasks.spawn(async move { shop.run().await });
        self.tasks.spawn(async move { cashier.run().await });
    }

    pub(super) async fn stop(&mut self) {
        self.tasks.shutdown().await;
    }

    /// Closes a stopped shop, lets `change` edit its database, and opens it again.
    pub(super) async fn reopen(&mut self, change: impl FnOnce(&redb::WriteTransaction)) {
        self.shop = open(&self.folder.path().join("other"), &self.chain, &self.clock).await;
        let path = self.folder.path().join(warpline_till::store::FILE);
        let database = eventually!("the closed database", redb::Database::open(&path).ok());
        let transaction = database.begin_write().unwrap();
        change(&transaction);
        transaction.commit().unwrap();
        drop(database);
        self.shop = open(self.folder.path(), &self.chain, &self.clock).await;
    }

    /// An invoice over 5,000 satoshis that takes coins and the stablecoin.
    pub(super) async fn invoice(&self) -> InvoiceId {
        let create = || self.shop.create(NewInvoice::new("5000 sat".parse().unwrap()));
        let has_offer = |record: &Record| !record.offers.is_empty();
        eventually!("an offer", Some(create().await.unwrap()).filter(has_offer), interval_ms = 100)
            .id
    }

    pub(super) fn record(&self, id: InvoiceId) -> Record {
        self.shop.get(id).unwrap().unwrap()
    }

    pub(super) fn status(&self, id: InvoiceId) -> Status {
        self.shop.summary(&self.record(id)).status
    }

    pub(super) fn account(&self, id: InvoiceId) -> Address {
        self.record(id).account.unwrap().address
    }

    pub(super) fn warnings(&self) -> String {
        self.shop.health().warnings.join("\n")
    }

    pub(super) fn pay_coins(&self, id: InvoiceId, sat: u64) {
        let payer = self.chain.dev.ask("eth_accounts", &json!([]))[3].take();
        let payment =
            json!({ "from": payer, "to": self.account(id), "value": wei(Amount::from_sat(sat)) });
        self.chain.dev.ask("eth_sendTransaction", &json!([payment]));
    }

    pub(super) fn pay_tokens(&self, id: InvoiceId) {
        self.chain.pay(&self.shop.links(&self.record(id)).issued[0], 100);
    }

    /// Orders a payout. `None` if the shop refuses the order.
    pub(super) async fn pay_out(&self, to: Address) -> Option<TransferId> {
        let key = self.shop.check_key(&own_key(&self.shop).await).unwrap().unwrap();
        let hash = sha256::Hash::from_byte_array(rand::random());
        let once = Once { key: hash, request: hash };
        let amount = Some(Msat::from_sat(PAYOUT_SAT));
        let transfer = self
            .cashier()
            .pay(&to.to_string(), amount, PaymentOptions::default(), &key, once)
            .await;
        transfer.ok().map(|transfer| transfer.id)
    }

    pub(super) fn state(&self, payout: Option<TransferId>) -> Option<TransferState> {
        Some(self.shop.transfer(payout?).unwrap().unwrap().state)
    }

    /// Puts the shop's clock forward.
    pub(super) fn skip(&self, seconds: u64) {
        self.clock.fetch_add(seconds, Relaxed);
    }

    /// Makes a block, `seconds` later.
    pub(super) fn mine(&self, seconds: u64) {
        self.chain.advance(seconds);
    }

    /// Waits for `count` further calls of a method.
    pub(super) async fn after_more(&self, method: &str, count: usize) {
        let wanted = self.proxy.count(method) + count;
        eventually!(format!("calls of {method}"), self.proxy.count(method) >= wanted);
    }

    pub(super) fn sat(&self, account: Address) -> Decimal {
        Decimal::from_i128_with_scale(self.chain.node.funds(account).unwrap().to(), 10)
    }

    /// The books must have the coins and the tokens that the chain has. Each fee is rounded to a millisatoshi.
    pub(super) async fn assert_books_agree(&self) {
        self.wallet().collect().await.unwrap();
        let url = serve!(api::routes(self.cashier())) + "/api/v1/stores/till/books.csv";
        let login = format!("token {}", own_key(&self.shop).await);
        let request = || ureq::get(url).header("authorization", login).call().unwrap();
        let books = block_in_place(|| request().body_mut().read_to_string().unwrap());
        let booked = |account: &str, column: usize| -> Decimal {
            let change = |row: &str| {
                let cells: Vec<_> = row.split(',').collect();
                let sign = i8::from(cells[4] == account) - i8::from(cells[3] == account);
                cells[column].parse::<Decimal>().unwrap_or_default() * Decimal::from(sign)
            };
            books.lines().skip(1).map(change).sum()
        };
        let invoices = self.shop.list(0, usize::MAX, |_| true).unwrap();
        let of_invoices = invoices.iter().map(|record| record.account.unwrap().address);
        let coins: Decimal =
            of_invoices.chain([accounts().key(0).address]).map(|account| self.sat(account)).sum();
        assert!((booked("chain", 5) - coins).abs() < Decimal::new(1, 1), "{coins}: {books}");
        let Chain { node, money, .. } = &self.chain;
        let holding = accountOfCall { owner: money.receiver };
        let units = node.view(money.token, &holding, node.newest().unwrap().hash).unwrap().balance;
        assert_eq!(booked("issued money", 6), Decimal::new(units.to(), 6), "{books}");
    }
}
