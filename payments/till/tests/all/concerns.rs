//! The owner hears of each outside service that fails.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use axum::{
    Json, Router,
    http::StatusCode,
    routing::{get, post},
};
use bitcoin::{Network, consensus::encode::serialize_hex, constants::genesis_block};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};
use warpline_coin::{Accounts, ChainNode};
use warpline_harness::{Fault, FaultyProxy};
use warpline_regtest::Regtest;
use warpline_till::{
    BitcoinNode, Clock, NewInvoice, Payout, RateSource, Rates, Shop, ShopConfig, Sources,
    open_store, watch_coins,
};

use crate::{
    sources::Servers,
    world::{START, TPUB, Via, World},
};

/// Nothing listens here.
const NOWHERE: &str = "127.0.0.1:1";

#[derive(Clone, Default)]
struct Mailbox {
    mails: Arc<Mutex<Vec<String>>>,
    is_broken: Arc<AtomicBool>,
}

impl Mailbox {
    fn listen(&self, shop: &Shop) -> JoinHandle<()> {
        let (shop, this) = (shop.clone(), self.clone());
        let send = move |_, text| {
            let sent = (!this.is_broken.load(Relaxed)).then(|| this.mails.lock().push(text));
            std::future::ready(sent.ok_or_else(|| "no server".to_owned()))
        };
        tokio::spawn(async move { shop.tell_owner(send).await })
    }

    /// How often a concern with these words has started, and ended.
    fn count(&self, words: &str) -> (usize, usize) {
        self.mails.lock().iter().fold((0, 0), |(starts, ends), text| {
            let (started, ended) = text.split_once("Resolved:").unwrap_or((text, ""));
            (starts + started.matches(words).count(), ends + ended.matches(words).count())
        })
    }

    async fn expect(&self, world: &World, words: &str, count: (usize, usize)) {
        let has_come = || {
            world.skip(1);
            self.count(words) == count
        };
        world.until(&format!("{words} {count:?}"), has_come).await;
    }
}

/// Another shop with the world's clock, and without any task.
async fn bare_shop(world: &World, name: &str, rates: Rates) -> Shop {
    let config = ShopConfig {
        currency: "EUR".parse().unwrap(),
        payout: Some(Payout::parse(TPUB, Network::Signet).unwrap()),
        ..ShopConfig::new(Network::Signet, "https://shop.example")
    };
    let (folder, clock): (_, Arc<AtomicU64>) = (world.directory.path().join(name), world.clock());
    std::fs::create_dir(&folder).unwrap();
    Shop::open(
        config,
        open_store(&folder).unwrap(),
        Clock::new(move || clock.load(Relaxed)),
        rates,
        None,
    )
    .await
    .unwrap()
}

/// Lets a server of regtest pass for one of signet. On regtest, a shop accepts a new and shorter chain.
async fn as_signet(url: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (scheme, server) = url.split_once("://").unwrap();
    let (own, server) =
        (format!("{scheme}://{}", listener.local_addr().unwrap()), server.to_owned());
    let marks = |network: Network| {
        let header = genesis_block(network).header;
        [
            header.block_hash().to_string(),
            serialize_hex(&header),
            format!("{:9}", format!("\"{network}\"")),
        ]
    };
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (mut requests, mut client) = client.into_split();
            let (mut answers, mut server) = TcpStream::connect(&server).await.unwrap().into_split();
            tokio::spawn(async move { tokio::io::copy(&mut requests, &mut server).await });
            tokio::spawn(async move {
                let mut buffer = vec![0; 1 << 16];
                while let Ok(length @ 1..) = answers.read(&mut buffer).await {
                    let text = String::from_utf8_lossy(&buffer[..length]).into_owned();
                    let text = std::iter::zip(marks(Network::Regtest), marks(Network::Signet))
                        .fold(text, |it, (old, new)| it.replace(&old, &new));
                    drop(client.write_all(text.as_bytes()).await);
                }
            });
        }
    });
    own
}

async fn sources(via: Via, servers: Option<&Servers>) -> Sources {
    let url = match (servers, via) {
        (Some(servers), Via::Electrum) => as_signet(servers.electrum()).await,
        (Some(servers), _) => as_signet(servers.http()).await,
        (None, Via::Electrum) => format!("tcp://{NOWHERE}"),
        (None, _) => format!("http://{NOWHERE}"),
    };
    match via {
        Via::Node => Sources::node(BitcoinNode::new(&url, "user", "password")),
        _ => Sources::servers(&[url]).unwrap(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_hears_of_each_fault_of_a_source_of_blocks_and_of_its_end() {
    const WORDS: &str = "cannot see bitcoin payments";
    let (world, behind) = (World::watching(&[Via::Node]).await, Regtest::simulate().await.unwrap());
    world.bitcoin.mine(10);
    let (good, refusing, stale) =
        (&world.servers[0].0, Servers::start(&world.bitcoin).await, Servers::start(&behind).await);
    refusing.refuse_each(1);
    let check = async |via: Via| {
        let shop = bare_shop(&world, &format!("{via:?}"), Rates::fixed(1.into())).await;
        let watch = async |servers| tokio::spawn(sources(via, servers).await.watch(shop.clone()));
        let (mut watcher, mailbox) = (watch(Some(good)).await, Mailbox::default());
        world
            .until("the first poll", || {
                shop.height() == world.bitcoin.height() && shop.health().problems.is_empty()
            })
            .await;
        mailbox.listen(&shop);
        for (count, faulty) in [None, Some(&refusing), Some(&stale)].into_iter().enumerate() {
            for (servers, ends) in [(faulty, count), (Some(good), count + 1)] {
                watcher.abort();
                watcher = watch(servers).await;
                mailbox.expect(&world, WORDS, (count + 1, ends)).await;
            }
        }
    };
    let ((), (), ()) = tokio::join!(check(Via::Node), check(Via::Esplora), check(Via::Electrum));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_hears_of_each_fault_of_the_rates() {
    let mut world = World::simulated().await;
    let routes = Router::new()
        .route("/Refusing", get(async || StatusCode::TOO_MANY_REQUESTS))
        .route("/Stale", get(async || Json(json!({ "price": 50_000, "time": START - 3_600 }))));
    let server = world.serve(routes).await;
    for (fault, server) in
        [("Absent", &format!("http://{NOWHERE}")), ("Refusing", &server), ("Stale", &server)]
    {
        let url = format!("{server}/{fault}");
        let mut source = RateSource::new(url.leak(), "price");
        (source.time_path, source.is_trusted) = (Some("time"), true);
        let (shop, mailbox) =
            (bare_shop(&world, fault, Rates::from_sources(vec![source])).await, Mailbox::default());
        shop.create(NewInvoice::new("5 EUR".parse().unwrap())).await.unwrap_err();
        mailbox.listen(&shop);
        mailbox.expect(&world, "no price of bitcoin in EUR", (1, 0)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_hears_of_an_absent_and_a_refusing_web_shop() {
    let (mut world, mailbox) = (World::simulated().await, Mailbox::default());
    mailbox.listen(&world.shop);
    for (count, url) in
        [(1, format!("http://{NOWHERE}")), (2, world.receiver(&[500; 1_000]).await.0)]
    {
        world.shop.notify(&url, &["InvoiceCreated"]).await.unwrap();
        world.invoice("1", "EUR").await;
        mailbox.expect(&world, "Webhooks to", (count, 0)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mail_waits_for_its_server_and_a_restart_does_not_repeat_it() {
    let (world, mailbox) = (World::simulated().await, Mailbox::default());
    mailbox.is_broken.store(true, Relaxed);
    let first = mailbox.listen(&world.shop);
    world
        .until("a warning", || {
            world.shop.health().warnings.concat().contains("cannot send its e-mails")
        })
        .await;
    let metrics = world.call("GET", "/stores/till/metrics", Value::Null).await.1;
    assert!(metrics.as_str().unwrap().contains("till_concerns{kind=\"warning\"} 1\n"), "{metrics}");
    mailbox.is_broken.store(false, Relaxed);
    world.until_later("the warning's end", || world.shop.health().warnings.is_empty()).await;
    first.abort();
    mailbox.listen(&world.shop);
    let id = world.invoice("100", "EUR").await;
    world.pay(id, 5_000);
    mailbox.expect(&world, "1 invoice was paid late, short", (1, 0)).await;
    assert_eq!(mailbox.count("has no backup"), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_hears_of_each_fault_of_a_chains_node() {
    let mut world = World::simulated().await;
    let syncing = async |Json(calls): Json<Value>| {
        let answer = |call: &Value| json!({ "jsonrpc": "2.0", "id": call["id"], "result": { "highestBlock": "0x9" } });
        Json(
            calls.as_array().map_or_else(|| answer(&calls), |all| all.iter().map(answer).collect()),
        )
    };
    let routes = Router::new()
        .route("/Refusing", post(async || StatusCode::FORBIDDEN))
        .route("/Stale", post(syncing));
    let server = world.serve(routes).await;
    for (fault, server, cause) in [
        ("Absent", &format!("http://{NOWHERE}"), "does not answer"),
        ("Refusing", &server, "status 403"),
        ("Stale", &server, "lacks blocks"),
    ] {
        let (shop, mailbox) =
            (bare_shop(&world, fault, Rates::fixed(1.into())).await, Mailbox::default());
        mailbox.listen(&shop);
        tokio::spawn(watch_coins(
            shop,
            ChainNode::new(&format!("{server}/{fault}")),
            Accounts::new(&[7; 64]),
        ));
        mailbox.expect(&world, cause, (1, 0)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_hears_of_a_payout_that_the_policy_does_not_decide() {
    for ask in [&format!("http://{NOWHERE}"), "exit 1", "sleep 60"] {
        let (world, mailbox) =
            (World::with_policy(ask, std::time::Duration::from_secs(1)).await, Mailbox::default());
        mailbox.listen(&world.shop);
        world.post(&format!("/refund/{}", world.open_refund(5_000).await), "to=lncustomer").await;
        mailbox.expect(&world, "1 payout waits for your decision", (1, 0)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_servers_pause_holds_for_all_its_clients() {
    let proxy = FaultyProxy::http(NOWHERE);
    proxy.inject(|_| Some(Fault::Busy(Some(600))));
    let url = proxy.url() + "/paused";
    for _ in 0..3 {
        Sources::servers(&[&url]).unwrap().height().unwrap_err();
    }
    assert_eq!(proxy.calls().len(), 1);
}
