//! A shop whose payers use real Lightning nodes. The bitcoin network is simulated, or Bitcoin
//! Core's if `BITCOIND_EXE` names it.

#![expect(clippy::unwrap_used, clippy::panic, reason = "a test may panic")]

mod breach;
mod options;

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::Router;
use bitcoin::{Network, hex::DisplayHex as _};
use rust_decimal::Decimal;
use tempfile::TempDir;
use tokio::{net::TcpListener, task::JoinHandle};
use warpline_harness::{Browser, eventually};
use warpline_lightning::{
    LightningNode, LocalNetwork,
    ldk_node::lightning_invoice::{Bolt11InvoiceDescription, Description},
};
use warpline_money::{Msat, RefundWish, Status, TransferState};
use warpline_till::{
    Attempt, Cashier, Clock, InvoiceId, KeyInfo, Lightning as _, NewInvoice, Outcome, Rates,
    Record, Shop, ShopConfig, TransferId, TransferKind, Wallet as _,
    gate::{self, GateConfig, Paths},
    open_store, pages,
};

/// A new shop without coins or channels, and its customers.
struct World {
    shop: Shop,
    cashier: Cashier,
    node: LightningNode,
    network: Arc<LocalNetwork>,
    tasks: Vec<JoinHandle<()>>,
    _directory: TempDir,
}

impl World {
    async fn new() -> Self {
        warpline_harness::set_deadline();
        let directory = tempfile::tempdir().unwrap();
        let network = Arc::new(LocalNetwork::start(directory.path()).await.unwrap());
        let store = open_store(directory.path()).unwrap();
        let node = network.start_shop(store.clone()).await.unwrap();
        let (listener, url) = listen().await;
        let config = ShopConfig::new(Network::Regtest, &url);
        let (clock, rates) = (Clock::system(), Rates::fixed(Decimal::from(50_000)));
        let lightning = Some(Arc::new(node.clone()) as _);
        let shop = Shop::open(config, store, clock, rates, lightning).await.unwrap();
        let (reporter, reported) = (node.clone(), shop.clone());
        let routes = pages::routes(shop.clone());
        let cashier = Cashier::new(shop.clone(), Some(Arc::new(node.clone())));
        let worker = cashier.clone();
        let tasks = vec![
            tokio::spawn(async move { worker.run().await }),
            tokio::spawn(async move { reporter.report_to(reported).await }),
            tokio::spawn(async move { axum::serve(listener, routes).await.unwrap() }),
        ];
        Self { shop, cashier, node, network, tasks, _directory: directory }
    }

    async fn serve(&mut self, routes: Router) -> String {
        let (listener, url) = listen().await;
        self.tasks.push(tokio::spawn(async move { axum::serve(listener, routes).await.unwrap() }));
        url
    }

    /// Makes an invoice, and waits until it can be paid. The provider may need longer than a new
    /// invoice waits.
    async fn invoice(&self, price: &str) -> Record {
        let id = self.shop.create(NewInvoice::new(price.parse().unwrap())).await.unwrap().id;
        loop {
            let record = self.shop.get_with_lightning(id).await.unwrap().unwrap();
            if !record.requests.is_empty() {
                return record;
            }
        }
    }

    /// A refund of an invoice, taken with the text `to`.
    async fn refund(&self, invoice: InvoiceId, sat: u64, to: &str) -> TransferId {
        let params = RefundWish::Exactly(Msat::from_sat(sat).into());
        let key = KeyInfo::new("test", &[]);
        let refund =
            self.cashier.refund(invoice, params, Default::default(), &key, None).await.unwrap();
        let TransferKind::Refund { key, .. } = refund.kind else { panic!("{refund:?}") };
        assert!(self.shop.take_refund(key, to, Default::default()).await.unwrap());
        refund.id
    }

    async fn until_sent(&self, transfer: TransferId) -> TransferState {
        let state = || self.shop.transfer(transfer).unwrap().unwrap().state;
        let has_ended =
            || matches!(state(), TransferState::Sent { .. } | TransferState::Open { .. });
        until("the refund ends", has_ended).await;
        state()
    }

    async fn until_settled(&self, id: InvoiceId) {
        let status = || self.shop.summary(&self.shop.get(id).unwrap().unwrap()).status;
        until("paid", || status() == Status::Settled).await;
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
        // This fails only if the node has stopped already.
        let _ = self.node.ldk().stop();
    }
}

async fn until(what: &str, is_true: impl Fn() -> bool) {
    eventually!(what, is_true(), timeout_s = 60);
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (listener, url)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_shop_without_coins_or_channels_is_paid() {
    let world = World::new().await;
    // The provider opens a channel for the first payment, and takes a fee. The others need none.
    for (price, has_fee) in [("50 EUR", true), ("1 EUR", false), ("5 sat", false)] {
        let record = world.invoice(price).await;
        world.network.pay(&record.requests[0].bolt11).await.unwrap();
        world.until_settled(record.id).await;
        let payments = world.shop.get(record.id).unwrap().unwrap().invoice.payments;
        assert_eq!(payments[0].amount, record.invoice.terms.amount);
        assert_eq!(payments[0].fee > Msat::ZERO, has_fee);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn customers_get_money_back_to_any_wallet() {
    let world = World::new().await;
    let record = world.invoice("50 EUR").await;
    world.network.pay(&record.requests[0].bolt11).await.unwrap();
    world.until_settled(record.id).await;
    let can_send = || world.node.balance().sendable > Msat::from_sat(90_000);
    until("the money can be spent", can_send).await;
    let customer = world.network.customer().ldk();
    let before = customer.list_balances().total_lightning_balance_sats;
    let text = Description::new("refund".to_owned()).unwrap();
    let text = Bolt11InvoiceDescription::Direct(text);
    let invoice = customer.bolt11_payment().receive(10_000_000, &text, 3_600).unwrap();
    let open = customer.bolt11_payment().receive_variable_amount(&text, 3_600).unwrap();
    let offer = customer.bolt12_payment().receive_variable_amount("refunds", None).unwrap();
    for to in
        [invoice.to_string(), format!("lightning:{open}"), offer.to_string(), offer.to_string()]
    {
        let refund = world.refund(record.id, 10_000, &to).await;
        let state = world.until_sent(refund).await;
        assert!(matches!(state, TransferState::Sent { proof: Some(_), .. }), "{to}: {state:?}");
    }
    let has_all = || customer.list_balances().total_lightning_balance_sats == before + 40_000;
    until("the customer has all refunds", has_all).await;
    // A node on the way wants nearly everything. The customer's wallet tells the sender about that
    // fee.
    world.network.charge(9_900_000).unwrap();
    let before = world.node.balance().total;
    let expensive = async || {
        let invoice = customer.bolt11_payment().receive(10_000_000, &text, 3_600).unwrap();
        world.until_sent(world.refund(record.id, 10_000, &invoice.to_string()).await).await
    };
    while let TransferState::Sent { fee, .. } = expensive().await {
        // The wallet has not heard of the new fee yet.
        assert!(fee <= Msat::from_sat(100), "{fee}");
    }
    assert!(world.node.balance().total <= before);
    let own = world.invoice("5000 sat").await.requests[0].bolt11.clone();
    let refund = world.refund(record.id, 5_000, &own).await;
    let TransferState::Open { problem, .. } = world.until_sent(refund).await else { panic!() };
    assert_eq!(problem.unwrap(), "This invoice belongs to the shop itself.");
    let refund = world.refund(record.id, 5_000, &invoice.to_string()).await;
    let TransferState::Open { problem, .. } = world.until_sent(refund).await else { panic!() };
    assert_eq!(problem.unwrap(), "This invoice is for 10000 sat. Make one for 5000 sat.");
}

#[tokio::test(flavor = "multi_thread")]
async fn people_pay_without_an_invoice() {
    let world = World::new().await;
    let record = world.invoice("50 EUR").await;
    world.network.pay(&record.requests[0].bolt11).await.unwrap();
    world.until_settled(record.id).await;
    let url = format!("{}/.well-known/lnurlp/ana", world.shop.config().public_url);
    let code =
        bech32::encode::<bech32::Bech32>(bech32::Hrp::parse("lnurl").unwrap(), url.as_bytes());
    let offer = world.node.offer().unwrap();
    for (to, sat) in [(code.unwrap(), 700), (offer.to_string(), 800), (offer.to_string(), 900)] {
        let payer = world.network.customer();
        let order = payer.resolve(&to, Some(Msat::from_sat(sat))).await.unwrap();
        assert_eq!(payer.pay(&order, Msat::from_sat(10), true).await, Attempt::Pending);
        let mut end = Attempt::Pending;
        while end == Attempt::Pending {
            tokio::time::sleep(Duration::from_millis(5)).await;
            end = payer.pay(&order, Msat::from_sat(10), false).await;
        }
        assert!(matches!(end, Attempt::Ended(Outcome::Paid { .. })), "{to}: {end:?}");
        let is_new = |it: &Record| it.invoice.terms.amount == Msat::from_sat(sat);
        let found = || world.shop.list(0, 1, is_new).unwrap().pop();
        until("the shop knows the payment", || found().is_some()).await;
        world.until_settled(found().unwrap().id).await;
    }
}

/// Reads the QR code in a picture of the page.
fn scan(browser: &Browser) -> String {
    let file = tempfile::Builder::new().suffix(".png").tempfile().unwrap();
    let base64 = base64::engine::general_purpose::STANDARD;
    std::fs::write(&file, base64::Engine::decode(&base64, browser.screenshot()).unwrap()).unwrap();
    let scan =
        std::process::Command::new("zbarimg").args(["-q", "--raw"]).arg(file.path()).output();
    String::from_utf8(scan.expect("zbarimg is installed").stdout).unwrap().trim().to_owned()
}

/// The customer sees only the picture of the page.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs chromedriver and zbarimg"]
async fn a_payer_scans_the_page_and_it_turns_green() {
    let browser = Browser::start(420);
    let world = World::new().await;
    let record = world.invoice("12.50 EUR").await;
    browser.open(&world.shop.link(record.id));
    let code = scan(&browser);
    let bolt11 = code.strip_prefix("LIGHTNING:").expect("a Lightning invoice");
    let start = Instant::now();
    world.network.pay(&bolt11.to_lowercase()).await.unwrap();
    browser.wait_for("Paid");
    println!("the page was green {} ms after the customer paid", start.elapsed().as_millis());
    world.until_settled(record.id).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a client for L402"]
async fn a_program_buys_a_page_with_a_public_client() {
    let tools = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../dev/tools");
    assert!(tools.join("node_modules").exists(), "the clients are missing: run dev/install-tools");
    let mut world = World::new().await;
    // A new node gets its channel with a larger payment.
    let first = world.invoice("20000 sat").await;
    world.network.pay(&first.requests[0].bolt11).await.unwrap();
    world.until_settled(first.id).await;
    let service = world.serve(Router::new().fallback(async || "the forecast")).await;
    let config = GateConfig {
        price: "5 sat".parse::<warpline_money::Price>().unwrap().into(),
        paths: Paths::default(),
        open_for_s: 60,
        upstream: service.parse().unwrap(),
        public_url: String::new(),
    };
    let gate = world.serve(gate::routes(world.shop.clone(), config, None)).await;
    let network = Arc::clone(&world.network);
    let pay = async move |bolt11: String| network.pay(&bolt11).await.unwrap().to_lower_hex_string();
    let wallet = world.serve(Router::new().fallback(pay)).await;
    let mut client = tokio::process::Command::new("node");
    let client = client.arg(tools.join("l402.mjs")).args([format!("{gate}/forecast"), wallet]);
    let output = client.output().await.unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
}
