//! Prices and passes of the paywall by path prefix.

use std::sync::Arc;

use axum::{Router, http::Uri, response::Redirect, routing::get};
use warpline_money::{FinePrice, Msat};
use warpline_till::{
    InvoiceId, LightningPayment, LightningRequest,
    gate::{self, GateConfig, Paths, Tariff},
};

use crate::{
    gate::{Coins, buy, header, request, status},
    world::World,
};

async fn start(world: &mut World) -> String {
    let go = async |uri: Uri| Redirect::permanent(uri.query().unwrap());
    let service = world.serve(Router::new().route("/go", get(go)).fallback(async || "goods")).await;
    let (price, mut paths) = (|text| FinePrice::read(text).unwrap(), Paths::default());
    paths.add("/films/*", Tariff::Pass(price("500sat"))).unwrap();
    paths.add("/films/*/extras", Tariff::Each(price("7sat"))).unwrap();
    paths.add("/player", Tariff::Free).unwrap();
    let config = GateConfig {
        price: price("5sat"),
        paths,
        open_for_s: 3_600,
        upstream: service.parse().unwrap(),
        public_url: "http://gate.example/paid".to_owned(),
    };
    world.serve(gate::routes(world.shop.clone(), config, Some(Arc::new(Coins)))).await
}

/// The statuses of a segment of the film `sea`, of its extras, and of another film.
async fn statuses(gate: &str, set_cookie: &str) -> Vec<u16> {
    assert!(set_cookie.contains("; Path=/paid/films/sea;"), "{set_cookie}");
    let (cookie, mut found) = (set_cookie.split(';').next().unwrap(), Vec::new());
    for path in ["sea/hd/2.ts", "sea/extras/1.ts", "seal/1.ts"] {
        let answer = request(format!("{gate}/films/{path}"), vec![("cookie", cookie.to_owned())]);
        found.push(answer.await.status().as_u16());
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn each_prefix_has_its_price() {
    let mut world = World::with_lightning().await;
    let gate = start(&mut world).await;
    let ask = async |path| request(format!("{gate}{path}"), vec![]).await;
    for (path, price) in [("/a", "5000"), ("/films/a/1.ts", "500000"), ("/films/a/extras", "7000")]
    {
        assert_eq!(header(&ask(path).await, "price"), price, "{path}");
    }
    assert_eq!(ask("/player/hls.js").await.body(), "goods");
    assert_eq!(ask("/player/%2e%2e/films/a/1.ts").await.status(), 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_in_a_header_buys_a_pass_that_survives_a_restart() {
    let mut world = World::with_lightning().await;
    let url = format!("{}/films/sea/index.m3u8", start(&mut world).await);
    let cookie = header(&request(url, vec![("coins", "500000".to_owned())]).await, "set-cookie");
    world.restart(|_| {}).await;
    let gate = start(&mut world).await;
    assert_eq!(statuses(&gate, &cookie).await, [200, 402, 402]);
    // This character has high bits of the pass's end.
    let prolonged = format!("{}B{}", &cookie[..15], &cookie[16..]);
    assert_eq!(statuses(&gate, &prolonged).await, [402; 3]);
    world.advance(3_601);
    assert_eq!(statuses(&gate, &cookie).await, [402; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invoice_buys_a_pass() {
    let mut world = World::with_lightning().await;
    let gate = start(&mut world).await;
    let (url, html) = (format!("{gate}/films/sea/"), vec![("accept", "text/html".to_owned())]);
    let page = header(&request(url.clone(), html.clone()).await, "location");
    let id: InvoiceId = page.rsplit('/').next().unwrap().parse().unwrap();
    let asked = world.shop.get_with_lightning(id).await.unwrap().unwrap().requests.remove(0);
    assert_eq!(asked.amount, Msat::from_sat(500));
    let LightningRequest { payment_hash, amount, .. } = asked;
    world.shop.receive(LightningPayment { payment_hash, amount, fee: Msat::ZERO }).await.unwrap();
    let back = request(format!("{url}?till-invoice={id}"), html).await;
    assert_eq!(statuses(&gate, &header(&back, "set-cookie")).await, [200, 402, 402]);

    let (token, preimage) = buy(&url).await;
    for segment in 1..=3 {
        assert_eq!(status(&format!("{url}hd/{segment}.ts"), &token, &preimage).await, 200);
    }
    assert_eq!(status(&format!("{gate}/films/sky/"), &token, &preimage).await, 402);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redirect_opens_no_path_with_another_price() {
    let mut world = World::with_lightning().await;
    let gate = start(&mut world).await;
    let (token, preimage) = buy(&format!("{gate}/go")).await;
    let paid = vec![("authorization", format!("L402 {token}:{preimage}"))];
    assert_eq!(request(format!("{gate}/go?/films/sea/1.ts"), paid).await.status(), 308);
    assert_eq!(status(&format!("{gate}/films/sea/1.ts"), &token, &preimage).await, 402);
}
