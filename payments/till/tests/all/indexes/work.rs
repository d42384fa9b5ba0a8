//! Counts the pages of the database that a request reads. Linux counts the reads of each thread, and a
//! shop that has just opened has none of its records in memory.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bitcoin::{Network, Txid, hashes::Hash as _};
use serde_json::json;
use tempfile::TempDir;
use tokio::{
    net::TcpListener,
    task::{JoinSet, spawn_blocking},
};
use warpline_money::Msat;
use warpline_till::{Cashier, Clock, LightningPayment, NewInvoice, Rates, Shop, ShopConfig, api};

use crate::{node::FakeNode, world::START};

const DAY_S: u64 = 24 * 3_600;
const SALES_PER_DAY: u64 = 50;
const PAGE_BYTES: u64 = 4_096;

async fn open(directory: &TempDir, clock: Clock) -> Shop {
    let config = ShopConfig {
        name: "Tea & Biscuits".to_owned(),
        currency: "EUR".parse().unwrap(),
        ..ShopConfig::new(Network::Regtest, "https://shop.example")
    };
    let (store, node) =
        (crate::world::free_store(directory.path()).await, Arc::new(FakeNode::default()));
    Shop::open(config, store, clock, Rates::fixed(50_000.into()), Some(node)).await.unwrap()
}

/// A shop whose last day starts at [`START`], and its key. Half of its invoices are paid.
async fn filled(days: u64) -> (TempDir, String) {
    let (directory, time) = (tempfile::tempdir().unwrap(), Arc::new(AtomicU64::new(0)));
    let now = Arc::clone(&time);
    let shop = open(&directory, Clock::new(move || now.load(Ordering::Relaxed))).await;
    for day in (0..days).rev() {
        // Older days are outside of the list of transfers.
        time.store(START - day * 100 * DAY_S, Ordering::Relaxed);
        let mut sales = JoinSet::new();
        for sale in 0..SALES_PER_DAY {
            sales.spawn(sell(shop.clone(), format!("order-{day}-{sale}-x"), sale % 2 == 0));
        }
        sales.join_all().await;
        let (sent, all) =
            (Txid::hash(&day.to_be_bytes()), Msat::from_sat(20_000 * SALES_PER_DAY / 2));
        shop.book_withdrawal(sent, all, Msat::ZERO, Msat::ZERO, &[]).await.unwrap();
    }
    (directory, crate::world::own_key(&shop).await)
}

async fn sell(shop: Shop, order: String, is_paid: bool) {
    let mut new = NewInvoice::new("10 EUR".parse().unwrap());
    new.metadata.insert("orderId".to_owned(), json!(order));
    new.metadata.insert("itemDesc".to_owned(), json!("Tea. ".repeat(50)));
    let id = shop.create(new).await.unwrap().id;
    // The node's answer can come later than the invoice.
    let request = loop {
        match shop.get(id).unwrap().unwrap().requests.pop() {
            Some(request) => break request,
            None => tokio::task::yield_now().await,
        }
    };
    if is_paid {
        let (payment_hash, amount) = (request.payment_hash, request.amount);
        shop.receive(LightningPayment { payment_hash, amount, fee: Msat::ZERO }).await.unwrap();
    }
}

/// The pages that a request reads, and its answer.
async fn pages((directory, key): &(TempDir, String), path: &str) -> (u64, String) {
    let shop = open(directory, Clock::new(|| START + DAY_S)).await;
    let (path, key) = (path.to_owned(), format!("token {key}"));
    let measure = move || {
        let bytes = Arc::new(AtomicU64::new(0));
        let sum = Arc::clone(&bytes);
        let count = move || {
            let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
            let read = counters.lines().find_map(|it| it.strip_prefix("rchar: ")).unwrap();
            sum.fetch_add(read.parse().unwrap(), Ordering::Relaxed);
        };
        let mut server = tokio::runtime::Builder::new_multi_thread();
        let server = server.worker_threads(1).enable_all().on_thread_stop(count).build().unwrap();
        let listener = server.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}/api/v1/stores/till/{path}", listener.local_addr().unwrap());
        server.spawn(axum::serve(listener, api::routes(Cashier::new(shop, None))).into_future());
        let answer = ureq::get(url).header("authorization", key).call();
        let answer = answer.unwrap().body_mut().read_to_string().unwrap();
        drop(server);
        (bytes.load(Ordering::Relaxed) / PAGE_BYTES, answer)
    };
    spawn_blocking(measure).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_times_the_invoices_cost_at_most_twice_the_reads() {
    warpline_harness::set_deadline();
    let (small, large) = (filled(6).await, filled(60).await);
    let since = START - 2 * 100 * DAY_S;
    let day = format!("startDate={since}&endDate={}", since + DAY_S - 1);
    for (path, part, count) in [
        ("invoices?orderId=order-5-7-x", "checkoutLink", 1),
        ("invoices?orderId=none", "checkoutLink", 0),
        ("invoices?textSearch=ORDER-5-7-", "checkoutLink", 1),
        ("invoices?textSearch=order&take=5", "checkoutLink", 5),
        ("invoices?status=Processing", "checkoutLink", 0),
        (&format!("invoices?{day}&take=10"), "checkoutLink", 10),
        (&format!("books.csv?{day}&currency=EUR"), ",customers,lightning,", 25),
        (&format!("books.xml?{day}"), "<Ntry>", 25),
        ("lightning/BTC/balance", "\"books\":\"0\"", 1),
        ("payouts", "Completed", 1),
    ] {
        let (few, many) = (pages(&small, path).await, pages(&large, path).await);
        assert_eq!([&few.1, &many.1].map(|it| it.matches(part).count()), [count; 2], "{path}");
        assert!(many.0 <= 2 * few.0, "{path}: {} pages, and then {}", few.0, many.0);
    }
    let (few, many) = (pages(&small, "books.csv").await.0, pages(&large, "books.csv").await.0);
    assert!(many > 5 * few, "the count misses a scan: {few} pages, and then {many}");
    // This shop needs several transactions for its migration, and sends the file in parts.
    let store = crate::world::free_store(large.0.path()).await;
    store.write(super::to_version_3).await.unwrap();
    store.close().await;
    let statement = pages(&large, "books.xml").await.1;
    let statements =
        warpline_bank::BankFiles::read(statement.as_bytes()).unwrap().statements().unwrap();
    assert!(statement.len() > 1 << 20 && statements[0].movements.len() == 1_500);
}
