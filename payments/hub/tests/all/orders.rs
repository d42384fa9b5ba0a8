//! Orders of a shop whose transactions get lost, or whose hub fails.

use std::{sync::Arc, time::Duration};

use axum::{
    Json, Router,
    http::StatusCode,
    routing::{get, post},
};
use bitcoin::{
    Network,
    hashes::{Hash as _, sha256},
};
use serde_json::json;
use tokio::sync::mpsc;
use warpline_coin::ChainNode;
use warpline_hub::{HubClient, Info};
use warpline_money::Msat;
use warpline_testkit::harness::{Fault, FaultyProxy, eventually, serve};
use warpline_till::{
    Attempt, Clock, Lightning as _, LightningWish, Order, Outcome, Problem, Rates, Shop,
    ShopConfig, Wallet as _, open_store,
};

use crate::world::{CHAIN, CUSTOMER, HUB, key, run, start_chain, start_chain_at};

const MAX_FEE: Msat = Msat::from_sat(100);

fn order(name: &str, request: String) -> Order {
    Order { id: sha256::Hash::hash(name.as_bytes()), request, amount: Msat::from_sat(5_000) }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_equal_orders_never_share_a_transaction() {
    let (_stop, node, chain) = start_chain_at().await;
    let proxy = FaultyProxy::http(chain);
    proxy.fail("eth_sendRawTransaction", Fault::Missing);
    let url = proxy.url();
    let directory = tempfile::tempdir().unwrap();
    let (lossy, store) = (ChainNode::new(&url), open_store(directory.path()).unwrap());
    let client = HubClient::new(&url, Network::Regtest, lossy, key(CUSTOMER), store).unwrap();
    let ana = key(83).address;
    let orders = ["first", "second"].map(|name| order(name, ana.to_string()));
    let refused = client.pay(&order("lost", format!("0x{}", "fd".repeat(20))), MAX_FEE, true).await;
    assert!(
        matches!(refused, Attempt::Ended(Outcome::Failed { problem }) if problem.to_string().contains("sub-address"))
    );

    assert_eq!(client.pay(&orders[0], MAX_FEE, true).await, Attempt::Pending);
    proxy.heal();
    // With other fees, the second transaction differs, and makes the first one void.
    let mut paid = 0;
    for order in orders.iter().rev() {
        loop {
            match client.pay(order, MAX_FEE, false).await {
                Attempt::Pending => tokio::time::sleep(Duration::from_millis(50)).await,
                Attempt::Ended(outcome) => {
                    paid += u64::from(matches!(outcome, Outcome::PaidOnChain { .. }));
                    break;
                }
                unproven => panic!("the chain proves each result: {unproven:?}"),
            }
        }
    }
    assert!(paid > 0);
    assert_eq!(run(move || node.balance(ana).unwrap()).await.to_sat(), paid * 5_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_of_the_hub_ends_the_payment_with_its_sentence() {
    let (_stop, node) = start_chain().await;
    let (fee, account) = (Msat::ZERO, key(HUB).address);
    let max = Msat::from_sat(1_000_000);
    let info = Info {
        chain_id: CHAIN,
        account,
        node_id: None,
        fee_ppm: 0,
        base_fee: fee,
        first_fee: fee,
        max,
    };
    let ((sender, mut locks), chain) = (mpsc::unbounded_channel(), node.clone());
    let send = async move |Json(order): Json<warpline_hub::Order>| {
        let now = run(move || chain.newest().unwrap().timestamp.to::<u64>()).await;
        let hours = (order.terms.deadline_s() - now).div_ceil(3_600);
        sender.send(hours).unwrap();
        (StatusCode::BAD_REQUEST, Json(json!({ "error": "no route" })))
    };
    let hub =
        Router::new().route("/v1", get(async move || Json(info))).route("/v1/send", post(send));
    let directory = tempfile::tempdir().unwrap();
    let (url, store) = (serve!(hub), open_store(directory.path()).unwrap());
    let client = HubClient::new(&url, Network::Regtest, node, key(CUSTOMER), store).unwrap();
    let attempt = client.pay(&order("tea", "lnbcrt1".to_owned()), MAX_FEE, true).await;
    assert_eq!(attempt, Attempt::failed(Problem::Uncoded("no route".to_owned())));
    assert_eq!([locks.try_recv().ok(), locks.try_recv().ok()], [Some(240), None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_absent_a_refusing_and_an_outdated_hub_reach_the_health() {
    warpline_testkit::set_deadline();
    let nowhere = "http://127.0.0.1:1";
    for url in [
        nowhere.to_owned(),
        serve!(Router::new().fallback(async || StatusCode::FORBIDDEN)),
        serve!(Router::new()),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let store = open_store(directory.path()).unwrap();
        let client = HubClient::new(
            &url,
            Network::Regtest,
            ChainNode::new(nowhere),
            key(CUSTOMER),
            store.clone(),
        )
        .unwrap();
        let config = ShopConfig::new(Network::Regtest, "http://localhost");
        let shop = Shop::open(
            config,
            store,
            Clock::system(),
            Rates::fixed(1.into()),
            Some(Arc::new(client.clone())),
        )
        .await
        .unwrap();
        let reported = shop.clone();
        tokio::spawn(async move { client.report_to(reported).await });
        let problem = warpline_testkit::wait_for("a problem", || shop.health().problems.pop());
        assert!(problem.contains("takes no Lightning payments"), "{problem}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_route_of_the_hub_fails_alone_and_is_named() {
    let world = crate::world::World::new().await;
    for route in HubClient::ROUTES {
        for fault in [Fault::Missing, Fault::Garbled] {
            let proxy = FaultyProxy::http(&world.url);
            proxy.fail(route.name, fault);
            let directory = tempfile::tempdir().unwrap();
            let store = open_store(directory.path()).unwrap();
            let node = world.node.clone();
            let client =
                HubClient::new(&proxy.url(), Network::Regtest, node, key(CUSTOMER), store.clone())
                    .unwrap();
            let config = ShopConfig::new(Network::Regtest, "http://localhost");
            let lightning = Some(Arc::new(client.clone()) as _);
            let shop =
                Shop::open(config, store, Clock::system(), Rates::fixed(1.into()), lightning);
            let shop = shop.await.unwrap();
            let check = async {
                let warning = eventually!(route.name, shop.health().warnings.pop());
                assert!(warning.contains(&format!("fails at `{}`", route.name)), "{warning}");
                let description = warpline_till::Description::Text("tea".to_owned());
                let amount = Msat::from_sat(50_000);
                let wish =
                    LightningWish { amount, description, valid_for_s: 600, is_public: false };
                let makes_invoices = !["/v1", "/v1/receive"].contains(&route.name);
                assert_eq!(client.request(wish).await.is_ok(), makes_invoices, "{}", route.name);
                // The hub refuses this order. Only its own answer may end the order.
                let attempt = client.pay(&order("tea", "lnbcrt1".to_owned()), MAX_FEE, true).await;
                let takes_orders = !["/v1", "/v1/send"].contains(&route.name);
                assert_eq!(attempt != Attempt::Pending, takes_orders, "{}", route.name);
                assert_eq!(shop.health().warnings.len(), 1);
            };
            tokio::select! {
                () = client.report_to(shop.clone()) => panic!("the client has stopped"),
                () = check => {}
            }
        }
    }
}
