//! One paid invoice buys one request, whether L402, MPP or a cookie proves it.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use axum::{
    Router,
    body::Body,
    extract::Request,
    http::StatusCode,
    response::{IntoResponse as _, Redirect},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Map, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
};
use warpline_money::Msat;
use warpline_till::{
    InvoiceId, LightningPayment, LightningRequest,
    gate::{self, GateConfig, Paths},
};

use super::{buy, header, request};
use crate::world::World;

const DAY_S: u64 = 86_400;

/// A service that numbers its answers. The query chooses how it fails.
#[derive(Clone, Default)]
struct Counter(Arc<AtomicU32>);

impl Counter {
    fn runs(&self) -> u32 {
        self.0.load(Ordering::SeqCst)
    }

    async fn gate(&self, world: &mut World) -> String {
        let runs = Arc::clone(&self.0);
        let answer = async move |request: Request| match request.uri().query() {
            Some("error") => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
            Some("moved") => Redirect::permanent("/new").into_response(),
            Some("broken") => {
                let parts = tokio_stream::iter([Ok("a"), Err(io::Error::other("broken"))]);
                ([("content-length", "2")], Body::from_stream(parts)).into_response()
            }
            _ => format!("run {}", runs.fetch_add(1, Ordering::SeqCst) + 1).into_response(),
        };
        let service = world.serve(Router::new().fallback(answer)).await;
        gate_for(world, &service).await
    }
}

async fn gate_for(world: &mut World, service: &str) -> String {
    let config = GateConfig {
        price: "5 sat".parse::<warpline_money::Price>().unwrap().into(),
        paths: Paths::default(),
        open_for_s: 3_600,
        upstream: service.parse().unwrap(),
        public_url: "http://gate.example".to_owned(),
    };
    world.serve(gate::routes(world.shop.clone(), config, None)).await
}

/// The header of a new L402 payment for `/order`.
async fn l402(gate: &str) -> String {
    let (token, preimage) = buy(&format!("{gate}/order")).await;
    format!("authorization: L402 {token}:{preimage}")
}

/// Sends a request such as `POST /order`. Returns the body after status 200, and otherwise the status.
async fn send(gate: &str, line: &str, proof: &str, body: &str) -> String {
    let mut buyer = TcpStream::connect(gate.replace("http://", "")).await.unwrap();
    let length = body.len();
    let request = format!("{line} HTTP/1.0\r\n{proof}\r\ncontent-length: {length}\r\n\r\n{body}");
    buyer.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    buyer.read_to_string(&mut answer).await.unwrap();
    match &answer[9..12] {
        "200" => answer.split_once("\r\n\r\n").unwrap().1.to_owned(),
        status => status.to_owned(),
    }
}

/// Pays the newest invoice, and returns it.
async fn pay(world: &World) -> InvoiceId {
    let id = world.shop.list(0, 1, |_| true).unwrap()[0].id;
    let mut record = world.shop.get_with_lightning(id).await.unwrap().unwrap();
    let LightningRequest { payment_hash, amount, .. } = record.requests.remove(0);
    world.shop.receive(LightningPayment { payment_hash, amount, fee: Msat::ZERO }).await.unwrap();
    id
}

#[tokio::test(flavor = "multi_thread")]
async fn an_l402_payment_buys_one_action_also_at_once_and_after_a_restart() {
    let mut world = World::with_lightning().await;
    let service = Counter::default();
    let gate = service.gate(&mut world).await;
    let proof = l402(&gate).await;
    let id = pay(&world).await;
    let order = |number: u32| {
        let gate = gate.clone();
        let proof = proof.clone();
        async move { (send(&gate, "POST /order", &proof, &number.to_string()).await, number) }
    };
    let mut answers = (0..20).map(|at| order(at % 10)).collect::<JoinSet<_>>().join_all().await;
    answers.retain(|(answer, _)| answer != "402");
    let sold = answers[0].1;
    assert_eq!(answers, [("run 1".to_owned(), sold), ("run 1".to_owned(), sold)]);

    world
        .shop
        .set_metadata(id, Map::from_iter([("gatePath".into(), json!("/order"))]))
        .await
        .unwrap();
    world.restart(|_| {}).await;
    let gate = service.gate(&mut world).await;
    assert_eq!(send(&gate, "POST /order", &proof, &sold.to_string()).await, "run 1");
    for line in ["POST /order", "GET /order"] {
        assert_eq!(send(&gate, line, &proof, "").await, "402");
    }
    // A backup has no answers, so only the invoice knows of the sale.
    let path = world.close().await;
    warpline_till::store::forget_channels(&path).unwrap();
    world.restart(|_| {}).await;
    let gate = service.gate(&mut world).await;
    assert_eq!(send(&gate, "POST /order", &proof, &sold.to_string()).await, "402");
    assert_eq!(service.runs(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_buyer_keeps_a_payment_that_the_service_has_not_answered() {
    let mut world = World::with_lightning().await;
    let service = Counter::default();
    let closed = format!("http://127.0.0.1:{}", warpline_harness::free_port());
    let down = gate_for(&mut world, &closed).await;
    let gate = service.gate(&mut world).await;
    for (method, expected) in [("GET", "run 1"), ("POST", "run 2")] {
        let proof = l402(&gate).await;
        pay(&world).await;
        assert_eq!(send(&down, &format!("{method} /order"), &proof, "").await, "502");
        assert_eq!(send(&gate, &format!("{method} /order?error"), &proof, "").await, "500");
        world.advance(2 * DAY_S);
        assert_eq!(send(&gate, &format!("{method} /order"), &proof, "").await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_decides_about_an_action_whose_answer_has_broken_off() {
    let mut world = World::with_lightning().await;
    let gate = Counter::default().gate(&mut world).await;
    for (has_acted, expected) in [(true, ["409", "409"]), (false, ["run 1", "402"])] {
        let proof = l402(&gate).await;
        assert_eq!(send(&gate, "POST /order?broken", &proof, "").await, "502");
        assert_eq!(send(&gate, "POST /order", &proof, "").await, "409");
        assert_eq!(world.outcome(has_acted).await, 200);
        for (body, expected) in ["a", "b"].into_iter().zip(expected) {
            assert_eq!(send(&gate, "POST /order", &proof, body).await, expected);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_proofs_of_one_payment_buy_one_request() {
    let mut world = World::with_lightning().await;
    let service = Counter::default();
    let gate = service.gate(&mut world).await;
    for first in 0..3 {
        // Each refusal has made an invoice too.
        world.advance(1);
        let asked = request(format!("{gate}/order"), vec![]).await;
        let lines = Vec::from_iter(asked.headers().get_all("www-authenticate"));
        let quoted = Vec::from_iter(lines[0].to_str().unwrap().split('"'));
        let preimage = quoted[3].strip_prefix("lnbcrt").unwrap();
        let mpp = lines[1].to_str().unwrap()["Payment ".len()..].replace('"', "");
        let parameters = mpp.split(", ").map(|parameter| parameter.split_once('=').unwrap());
        let challenge = Map::from_iter(parameters.map(|(name, value)| (name.into(), value.into())));
        let credential = json!({ "challenge": challenge, "payload": { "preimage": preimage } });
        let mut proofs = [
            format!("authorization: L402 {}:{preimage}", quoted[1]),
            format!("authorization: Payment {}", URL_SAFE_NO_PAD.encode(credential.to_string())),
            format!("cookie: till-invoice={}", pay(&world).await),
        ];
        proofs.rotate_left(first);
        let sold = format!("run {}", first + 1);
        assert_eq!(send(&gate, "POST /order", &proofs[0], "tea").await, sold);
        for proof in &proofs {
            assert_eq!(send(&gate, "POST /order", proof, "cake").await, "402", "{proof}");
        }
    }
    assert_eq!(service.runs(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repetition_finds_its_answer_behind_a_redirect() {
    let mut world = World::with_lightning().await;
    let gate = Counter::default().gate(&mut world).await;
    let proof = l402(&gate).await;
    for _ in 0..2 {
        assert_eq!(send(&gate, "GET /order?moved", &proof, "").await, "308");
        assert_eq!(send(&gate, "GET /new", &proof, "").await, "run 1");
    }
    assert_eq!(send(&gate, "GET /order", &proof, "").await, "402");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_browser_that_has_bought_a_page_can_reload_it() {
    let mut world = World::with_lightning().await;
    let gate = Counter::default().gate(&mut world).await;
    let html = ("accept", "text/html".to_owned());
    request(format!("{gate}/order"), vec![html.clone()]).await;
    let back = format!("{gate}/order?till-invoice={}", pay(&world).await);
    let come_back = async |headers| {
        let cookie = header(&request(back.clone(), headers).await, "set-cookie");
        cookie.split(';').next().unwrap().to_owned()
    };
    let own = come_back(vec![]).await;
    assert_eq!(come_back(vec![("cookie", own.clone())]).await, own);
    let other = come_back(vec![]).await;
    for (line, cookie, expected) in [
        ("GET /order", own.clone(), "run 1"),
        ("GET /order", format!("visits=2; {own}"), "run 1"),
        ("GET /order?page=2", own, "303"),
        ("GET /order", other, "303"),
    ] {
        let proof = format!("accept: text/html\r\ncookie: {cookie}");
        assert_eq!(send(&gate, line, &proof, "").await, expected, "{line} {cookie}");
    }
}
