//! Payers, the gate of a shop, and the chain.

use std::{path::Path, sync::Arc};

use axum::{Router, http::StatusCode};
use bitcoin::Network;
use rust_decimal::Decimal;
use warpline_harness::serve;
use warpline_money::FinePrice;
use warpline_till::{
    Clock, Held, Rates, Shop, ShopConfig,
    gate::{self, GateConfig, Paths, Tariff},
};
use warpline_voucher::abi::Channels::{finalizeWithdrawCall, initiateWithdrawCall};

use crate::{
    node::KEYS,
    payer::PAYMENT,
    world::{DELAY_S, PRICE, RECEIVER, World, hold},
};

/// Starts a gate in front of a service that answers each path but one.
async fn gate(world: &World) -> String {
    let answer = async |path: axum::http::Uri| match path.path() {
        "/broken" => (StatusCode::INTERNAL_SERVER_ERROR, "out of order"),
        _ => (StatusCode::OK, "the forecast"),
    };
    gate_for(world, &serve!(Router::new().fallback(answer))).await.0
}

pub(crate) async fn gate_for(world: &World, service: &str) -> (String, Shop) {
    let upstream = service.parse().unwrap();
    let config = ShopConfig::new(Network::Regtest, "");
    let rates = Rates::fixed(Decimal::from(50_000));
    let shop = Shop::open(config, world.store.clone(), Clock::system(), rates, None).await.unwrap();
    let (price, mut paths) = (FinePrice::read("5 sat").unwrap(), Paths::default());
    paths.add("/pass", Tariff::Pass(price)).unwrap();
    let config = GateConfig { price, paths, open_for_s: 60, upstream, public_url: String::new() };
    (serve!(gate::routes(shop.clone(), config, Some(Arc::new(world.vouchers.clone())))), shop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a client for x402"]
async fn programs_buy_with_the_public_client() {
    let tools = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../dev/tools");
    assert!(tools.join("node_modules").exists(), "the clients are missing: run dev/install-tools");
    let world = World::new().await;
    let gate = gate(&world).await;
    let mut client = tokio::process::Command::new("node");
    let client = client.arg(tools.join("x402.mjs"));
    let client = client.args([format!("{gate}/forecast"), world.node.url.clone()]);
    let output = client.arg(KEYS[1].to_string()).output().await.unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_of_the_service_costs_nothing() {
    let world = World::new().await;
    let (gate, payer) = (gate(&world).await, world.payer(0, 10 * PRICE));
    let payment = payer.pay(PRICE, PRICE)[PAYMENT].to_str().unwrap().to_owned();
    let request = async |path: &str| {
        let request = ureq::get(format!("{gate}/{path}")).header(PAYMENT, &payment);
        let request = request.config().http_status_as_error(false).build();
        tokio::task::spawn_blocking(move || request.call().unwrap().status()).await.unwrap()
    };
    assert_eq!(request("broken").await, 500);
    assert_eq!(request("forecast").await, 200);
    assert_eq!(request("forecast").await, 402);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_download_is_free_also_if_its_voucher_could_pay_again() {
    let world = World::new().await;
    let download = async || rand::random::<u64>().to_string().repeat(2_000);
    let (gate, _) = gate_for(&world, &serve!(Router::new().fallback(download))).await;
    let payer = world.payer(0, 10 * PRICE);
    let first = hold(&world.vouchers, payer.pay(PRICE, PRICE)).await;
    assert!(matches!(first, Held::Paid(_)), "the first voucher is refused");
    let payment = payer.pay(2 * PRICE, PRICE)[PAYMENT].to_str().unwrap().to_owned();
    let request = async || {
        let request = ureq::get(&gate).header(PAYMENT, &payment);
        let read = move || request.call().unwrap().body_mut().read_to_string().unwrap();
        tokio::task::spawn_blocking(read).await.unwrap()
    };
    let sold = request().await;
    assert!(request().await == sold, "the repetition has another body");
    // The total falls to the base of the download's voucher.
    drop(first);
    assert!(request().await == sold, "the voucher has bought a second download");
    assert_eq!(world.pay(payer.pay(2 * PRICE, PRICE)).await, Ok(2 * PRICE));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seller_claims_from_many_channels_at_once() {
    let world = World::new().await;
    for salt in 0..5 {
        let payer = world.payer(salt, 3_000 * PRICE);
        assert_eq!(world.pay(payer.pay(2_000 * PRICE, 2_000 * PRICE)).await, Ok(2_000 * PRICE));
    }
    world.vouchers.claim().await.unwrap();
    assert_eq!(world.node.tokens(RECEIVER), 0, "vouchers wait a day for others");
    world.advance(86_400);
    world.vouchers.claim().await.unwrap();
    assert_eq!(world.node.tokens(RECEIVER), 5 * 2_000 * PRICE);
    assert_eq!(world.vouchers.claims(), world.vouchers.claims());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watcher_claims_while_the_seller_sleeps() {
    let world = World::new().await;
    let payer = world.payer(0, 10 * PRICE);
    for total in 1..=7 {
        world.pay(payer.pay(total * PRICE, PRICE)).await.unwrap();
    }
    let claims = world.claims();
    // The watcher has an account of its own, and no key of the seller.
    let watcher = world.node.chain(2);
    assert!(claims.send_before_withdrawals(&watcher).unwrap().is_empty());
    let withdrawal =
        initiateWithdrawCall { config: payer.config.clone(), amount: 10 * PRICE as u128 };
    assert!(payer.call(&world.node, &withdrawal));
    assert_eq!(claims.send_before_withdrawals(&watcher).unwrap().len(), 1);
    assert!(claims.send_before_withdrawals(&watcher).unwrap().is_empty());
    let end = finalizeWithdrawCall { config: payer.config.clone() };
    assert!(!payer.call(&world.node, &end), "the payer must wait");
    // Blocks that follow each other quickly are ahead of the clock.
    world.node.advance(DELAY_S + 60);
    assert!(payer.call(&world.node, &end));
    assert_eq!(world.node.tokens(RECEIVER), 7 * PRICE);
    assert_eq!(world.node.tokens(payer.key.address), 3 * PRICE);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payer_who_leaves_can_spend_only_the_rest() {
    let world = World::new().await;
    let payer = world.payer(0, 3_000 * PRICE);
    world.pay(payer.pay(2_000 * PRICE, 2_000 * PRICE)).await.unwrap();
    let amount = 2_500 * PRICE as u128;
    let withdrawal = initiateWithdrawCall { config: payer.config.clone(), amount };
    assert!(payer.call(&world.node, &withdrawal));
    world.vouchers.claim().await.unwrap();
    assert_eq!(world.node.tokens(RECEIVER), 2_000 * PRICE);
    let reason = world.refused(payer.pay(2_001 * PRICE, PRICE)).await;
    assert_eq!(reason, "cumulative_exceeds_balance");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_of_everything_settles_after_a_refund_and_names_lost_vouchers() {
    let world = World::new().await;
    let [refunded, gone] = [0, 1].map(|salt| world.payer(salt, 10 * PRICE));
    for payment in [refunded.pay(PRICE, PRICE), refunded.leave(PRICE), gone.pay(PRICE, PRICE)] {
        world.pay(payment).await.unwrap();
    }
    let (config, amount) = (gone.config.clone(), (10 * PRICE).into());
    assert!(gone.call(&world.node, &initiateWithdrawCall { config: config.clone(), amount }));
    world.node.advance(DELAY_S + 60);
    assert!(gone.call(&world.node, &finalizeWithdrawCall { config }));
    for transactions in [1, 0] {
        let claimed = world.vouchers.claim_all().await.unwrap();
        assert_eq!((claimed.transactions.len(), claimed.uncovered.get()), (transactions, PRICE));
        assert_eq!(world.node.tokens(RECEIVER), PRICE);
    }
}
