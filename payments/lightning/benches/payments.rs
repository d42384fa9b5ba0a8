//! Lightning payments per second: of a shop with invoices and notifications, and of its Lightning
//! node alone. The payer, the provider and the shop share the processors.
//!
//! `cargo bench -p warpline-lightning` takes half a minute.

#![expect(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark may panic and print")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use axum::{Router, routing::post};
use bitcoin::Network;
use rust_decimal::Decimal;
use tokio::net::TcpListener;
use warpline_lightning::{LightningNode, LocalNetwork};
use warpline_money::{Msat, Status};
use warpline_till::{
    Clock, Description, Lightning as _, LightningWish, NewInvoice, Rates, Shop, ShopConfig,
    open_store,
};

const PAYMENTS: usize = 200;
const IN_FLIGHT: usize = 20;
const ROUNDS: usize = 3;
const SAT: u64 = 500;

struct World {
    network: LocalNetwork,
    node: LightningNode,
    shop: Shop,
}

/// Runs `payment` many times, some of them at once, and returns the number per second.
async fn measure<F: Future<Output = ()> + Send + 'static>(
    world: &Arc<World>,
    payment: impl Fn(Arc<World>) -> F + Clone + Send + 'static,
) -> f64 {
    let (next, start) = (Arc::new(AtomicUsize::new(0)), Instant::now());
    let workers: Vec<_> = (0..IN_FLIGHT)
        .map(|_| {
            let (next, world, payment) = (Arc::clone(&next), Arc::clone(world), payment.clone());
            tokio::spawn(async move {
                while next.fetch_add(1, Ordering::Relaxed) < PAYMENTS {
                    payment(Arc::clone(&world)).await;
                }
            })
        })
        .collect();
    for worker in workers {
        worker.await.unwrap();
    }
    PAYMENTS as f64 / start.elapsed().as_secs_f64()
}

fn wish(sat: u64) -> LightningWish {
    let description = Description::Text("bench".to_owned());
    LightningWish { amount: Msat::from_sat(sat), description, valid_for_s: 3_600, is_public: false }
}

async fn pay_node(world: Arc<World>) {
    let request = world.node.request(wish(SAT)).await.unwrap();
    world.network.pay(&request.bolt11).await.unwrap();
}

async fn pay_shop(world: Arc<World>) {
    let price = format!("{SAT} sat").parse().unwrap();
    let id = world.shop.create(NewInvoice::new(price)).await.unwrap().id;
    let record = world.shop.get_with_lightning(id).await.unwrap().unwrap();
    world.network.pay(&record.requests[0].bolt11).await.unwrap();
    while world.shop.summary(&world.shop.get(id).unwrap().unwrap()).status != Status::Settled {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

async fn start(directory: &std::path::Path) -> Arc<World> {
    let network = LocalNetwork::start(directory).await.unwrap();
    let store = open_store(directory).unwrap();
    let node = network.start_shop(store.clone()).await.unwrap();
    let config = ShopConfig {
        has_private_webhooks: true,
        ..ShopConfig::new(Network::Regtest, "http://localhost")
    };
    let (clock, rates) = (Clock::system(), Rates::fixed(Decimal::ONE));
    let lightning = Some(Arc::new(node.clone()) as _);
    let shop = Shop::open(config, store, clock, rates, lightning).await.unwrap();
    Arc::new(World { network, node, shop })
}

#[tokio::main]
async fn main() {
    // `cargo test --benches` only checks that the program starts.
    if !std::env::args().any(|argument| argument == "--bench") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let world = start(directory.path()).await;
    let notified = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&notified);
    let receive = post(async move |_: String| _ = count.fetch_add(1, Ordering::Relaxed));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, Router::new().route("/", receive)).await });
    world.shop.notify(&url, &["InvoiceSettled"]).await.unwrap();
    let shop = world.shop.clone();
    tokio::spawn(async move { shop.run().await });

    // The first payment opens a channel that is large enough for all others.
    let report = |world: &Arc<World>| {
        let world = Arc::clone(world);
        tokio::spawn(async move { world.node.report_to(world.shop.clone()).await })
    };
    let first = world.node.request(wish(2_000_000)).await.unwrap();
    world.network.pay(&first.bolt11).await.unwrap();
    let mut ratios = Vec::new();
    for _ in 0..ROUNDS {
        let ldk = Arc::clone(world.node.ldk());
        let events = tokio::spawn(async move {
            loop {
                ldk.next_event_async().await;
                ldk.event_handled().unwrap();
            }
        });
        let alone = measure(&world, pay_node).await;
        events.abort();
        let reporter = report(&world);
        let shop = measure(&world, pay_shop).await;
        reporter.abort();
        println!("node alone {alone:5.1}/s   shop {shop:5.1}/s   {:.2}", shop / alone);
        ratios.push(shop / alone);
    }
    ratios.sort_by(f64::total_cmp);
    println!(
        "median {:.2}, notifications {}",
        ratios[ROUNDS / 2],
        notified.load(Ordering::Relaxed)
    );
    // The nodes wait for their tasks, which end with the runtime.
    let stop = move || {
        world.node.ldk().stop().unwrap();
        world.network.stop();
    };
    tokio::task::spawn_blocking(stop).await.unwrap();
}
