//! Payments over a simulated Lightning node.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use bitcoin::{
    Amount, Network,
    hashes::{Hash as _, sha256},
};
use rust_decimal::Decimal;
use tempfile::TempDir;
use tokio::sync::Semaphore;
use warpline_harness::eventually;
use warpline_money::Msat;
use warpline_regtest::Regtest;
use warpline_till::{
    BitcoinNode, Clock, InvoiceId, Lightning, LightningError, LightningPayment, LightningRequest,
    LightningWish, NewInvoice, Payout, Rates, Record, Requested, Shop, ShopConfig, Sources,
    open_store,
};

use crate::{
    node::FakeNode,
    world::{START, TPUB, World},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_settles_the_invoice_at_once() {
    let world = World::with_lightning().await;
    let id = world.invoice("5000", "sat").await;
    let record = world.record(id);
    assert_eq!(record.address, None, "the fee of a bitcoin payment would be too high");
    let page = world.page(&format!("/i/{id}")).await.1;
    assert!(page.contains("lightning:LNBCRT"), "{page}");
    let payment = LightningPayment {
        payment_hash: record.requests[0].payment_hash,
        amount: Msat::from_sat(5_000),
        fee: Msat::ZERO,
    };
    for _ in 0..2 {
        world.shop.receive(payment).await.unwrap();
        assert_eq!(world.status(id), "Settled");
        assert_eq!(world.record(id).invoice.payments.len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn larger_amounts_can_be_paid_both_ways() {
    let world = World::with_lightning().await;
    let id = world.invoice("100", "EUR").await;
    let link = world.shop.links(&world.record(id)).unified().unwrap();
    assert!(link.starts_with("bitcoin:BCRT1Q"), "{link}");
    assert!(link.contains("?amount=0.002&lightning=LNBCRT"), "{link}");
    // The payer pays a part, and gets a Lightning invoice for the rest.
    world.pay(id, 150_000);
    world.until("a part", || world.shop.summary(&world.record(id)).due.sat_ceil() == 50_000).await;
    let page = world.page(&format!("/i/{id}")).await.1;
    assert!(page.contains("Please pay the rest"), "{page}");
    let newest = || world.record(id).requests.last().unwrap().amount;
    world.until("a new request", || newest() == Msat::from_sat(50_000)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_hangs_stops_no_sale() {
    let world = World::with_lightning().await;
    let node: &Arc<FakeNode> = world.node.as_ref().unwrap();
    node.hangs.store(true, Ordering::Relaxed);
    let id = world.invoice("5000", "sat").await;
    assert_eq!(world.record(id).requests, []);
    node.hangs.store(false, Ordering::Relaxed);
    let page = world.page(&format!("/i/{id}")).await.1;
    assert!(page.contains("lightning:LNBCRT"), "{page}");
}

/// A node that answers when the test allows it. Its invoices end after ten minutes, and it refuses
/// payments below 10,000 satoshis.
struct Distant {
    answers: Arc<Semaphore>,
    orders: AtomicU64,
    clock: AtomicU64,
}

impl Lightning for Distant {
    fn request(&self, LightningWish { amount, .. }: LightningWish) -> Requested {
        self.orders.fetch_add(1, Ordering::Relaxed);
        let bolt11 = (self.clock.load(Ordering::Relaxed) + 600).to_string();
        let answers = Arc::clone(&self.answers);
        Box::pin(async move {
            answers.acquire().await.unwrap().forget();
            let payment_hash = sha256::Hash::hash(bolt11.as_bytes());
            match amount < Msat::from_sat(10_000) {
                true => Err(LightningError("the fee is too high".to_owned())),
                false => Ok(LightningRequest { bolt11, payment_hash, amount }),
            }
        })
    }

    fn offer(&self) -> Option<String> {
        None
    }

    fn expires_at(&self, request: &LightningRequest) -> Option<u64> {
        request.bolt11.parse().ok()
    }
}

async fn shop_with_a_distant_node() -> (Shop, Arc<Distant>, TempDir) {
    warpline_harness::set_deadline();
    let answers = Arc::new(Semaphore::new(0));
    let node = Arc::new(Distant { answers, orders: 0.into(), clock: START.into() });
    let (directory, timed) = (tempfile::tempdir().unwrap(), Arc::clone(&node));
    let payout = Some(Payout::parse(TPUB, Network::Regtest).unwrap());
    let config = ShopConfig { payout, ..ShopConfig::new(Network::Regtest, "https://shop.example") };
    let clock = Clock::new(move || timed.clock.load(Ordering::Relaxed));
    let (store, rates) = (open_store(directory.path()).unwrap(), Rates::fixed(Decimal::ONE));
    let shop = Shop::open(config, store, clock, rates, Some(Arc::clone(&node) as _));
    (shop.await.unwrap(), node, directory)
}

async fn create(shop: &Shop, price: &str) -> Record {
    shop.create(NewInvoice::new(price.parse().unwrap())).await.unwrap()
}

async fn record_when(shop: &Shop, id: InvoiceId, is_true: impl Fn(&Record) -> bool) -> Record {
    eventually!("the invoice's state", shop.get(id).unwrap().filter(&is_true))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_answer_is_kept_until_it_expires() {
    let (shop, node, _directory) = shop_with_a_distant_node().await;
    let Record { id, requests, .. } = create(&shop, "15000 sat").await;
    assert_eq!(requests, []);
    let allow = async { node.answers.add_permits(9) };
    let (first, second, ()) =
        tokio::join!(shop.get_with_lightning(id), shop.get_with_lightning(id), allow);
    assert_eq!([first, second].map(|it| it.unwrap().unwrap().requests.len()), [1, 1]);
    assert_eq!(node.orders.load(Ordering::Relaxed), 1);

    node.clock.fetch_add(600, Ordering::Relaxed);
    let record = shop.get_with_lightning(id).await.unwrap().unwrap();
    let shown = record.request_for(&shop.summary(&record)).unwrap();
    assert_eq!(node.expires_at(shown), Some(START + 1_200));
    assert_eq!(node.orders.load(Ordering::Relaxed), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_invoice_gets_an_address_if_the_node_refuses() {
    let (shop, node, _directory) = shop_with_a_distant_node().await;
    let bitcoin = Regtest::start().await.unwrap();
    let source = BitcoinNode::new(&format!("http://{}", bitcoin.address()), "user", "password");
    tokio::spawn(Sources::node(source).watch(shop.clone()));
    eventually!("the newest block", shop.height() == bitcoin.height());
    let Record { id, address, .. } = create(&shop, "5000 sat").await;
    assert_eq!(address, None);
    node.answers.add_permits(1);
    let address = record_when(&shop, id, |it| it.address.is_some()).await.address.unwrap();
    bitcoin.pay(&address.assume_checked(), Amount::from_sat(5_000));
    let paid = record_when(&shop, id, |it| !it.invoice.payments.is_empty()).await;
    assert_eq!(shop.summary(&paid).due, Msat::ZERO);
}
