//! Sales at the paywall, with buyers who hang up and a service that breaks.

use std::{collections::BTreeMap, io, sync::Arc};

use alloy_primitives::keccak256;
use axum::{
    Router,
    body::Body,
    http::{HeaderMap, StatusCode, Uri},
};
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::{RwLock, mpsc},
};
use tokio_stream::wrappers::UnboundedReceiverStream;
use warpline_till::{
    AttachedPayments, Authorisation, Bill, Held, Hold, Later, Unpaid,
    gate::{self, GateConfig, Paths},
};

use crate::world::World;

/// A chain and a service. Each payment is the path of its request, and would be charged as often as the gate asks.
#[derive(Clone, Default)]
struct Outside {
    /// The actions and the charges of each path.
    counts: Arc<Mutex<BTreeMap<String, [u32; 2]>>>,
    is_chain_stuck: Arc<Mutex<bool>>,
    /// The service waits while a test holds this.
    pause: Arc<RwLock<()>>,
}

impl Outside {
    fn of(&self, path: &str) -> [u32; 2] {
        self.counts.lock().get(path).copied().unwrap_or_default()
    }

    fn charge(&self, path: &str) -> Result<HeaderMap, Unpaid> {
        if *self.is_chain_stuck.lock() {
            return Err(Unpaid {
                headers: HeaderMap::new(),
                text: String::new(),
                can_repeat: true,
            });
        }
        self.counts.lock().entry(path.to_owned()).or_default()[1] += 1;
        Ok(HeaderMap::new())
    }

    /// A path is `/KIND/BYTES/NAME`. Only its first answer fails.
    async fn answer(self, uri: Uri) -> (StatusCode, HeaderMap, Body) {
        let (path, parts) = (uri.path(), Vec::from_iter(uri.path().split('/')));
        self.counts.lock().entry(path.to_owned()).or_default()[0] += 1;
        let count = self.of(path)[0];
        let (kind, bytes) =
            (if count == 1 { parts[1] } else { "" }, parts[2].parse::<usize>().unwrap());
        let (sender, body) = mpsc::unbounded_channel();
        sender.send(Ok(vec![b'a'; bytes - 1])).unwrap();
        let end =
            if kind.ends_with("broken") { Err(io::Error::other("broken")) } else { Ok(vec![b'z']) };
        tokio::spawn(async move {
            drop(self.pause.read().await);
            sender.send(end).is_ok()
        });
        let header = if kind.starts_with("events") {
            ("content-type", "text/event-stream".to_owned())
        } else {
            ("content-length", bytes.to_string())
        };
        // Changing media has another version each time.
        let version = match parts[1] {
            "media" => Some(0),
            "changing" => Some(count),
            _ => None,
        };
        let headers = [header].into_iter().chain(version.map(|it| ("etag", format!("\"{it}\""))));
        (
            if kind == "error" { StatusCode::INTERNAL_SERVER_ERROR } else { StatusCode::OK },
            headers.map(|(name, it)| (name.parse().unwrap(), it.parse().unwrap())).collect(),
            Body::from_stream(UnboundedReceiverStream::new(body)),
        )
    }

    /// Returns the address of a new gate.
    async fn gate(&self, world: &mut World) -> String {
        let outside = self.clone();
        let upstream = world
            .serve(Router::new().fallback(move |uri| outside.answer(uri)))
            .await
            .parse()
            .unwrap();
        let config = GateConfig {
            price: "5 sat".parse::<warpline_money::Price>().unwrap().into(),
            paths: Paths::default(),
            open_for_s: 0,
            upstream,
            public_url: String::new(),
        };
        world
            .serve(gate::routes(world.shop.clone(), config, Some(Arc::new(self.clone()))))
            .await
            .replace("http://", "")
    }
}

impl AttachedPayments for Outside {
    fn offer(&self, _: &Bill) -> Option<HeaderMap> {
        Some(HeaderMap::new())
    }

    fn refuse_used(&self, _: &Bill) -> Unpaid {
        Unpaid { headers: HeaderMap::new(), text: String::new(), can_repeat: false }
    }

    fn identify(&self, headers: &HeaderMap) -> Option<Authorisation> {
        let header = headers["payment-signature"].to_str().unwrap().to_owned();
        Some(Authorisation::Transfer { id: keccak256(&header), header })
    }

    fn collect<'a>(&'a self, header: &'a str, _: &'a Bill) -> Later<'a, Result<HeaderMap, Unpaid>> {
        Box::pin(async { self.charge(header) })
    }

    fn hold<'a>(&'a self, _: &'a mut HeaderMap, bill: &'a Bill) -> Later<'a, Option<Held>> {
        let (outside, path) = (self.clone(), bill.url.clone());
        let settle =
            async move |used| if used == 0 { Ok(HeaderMap::new()) } else { outside.charge(&path) };
        Box::pin(async { Some(Held::Paid(Hold::new(None, 1, settle))) })
    }
}

async fn send(gate: &str, method: &str, path: &str, body: &str) -> TcpStream {
    let mut buyer = TcpStream::connect(gate).await.unwrap();
    let request = format!(
        "{method} {path} HTTP/1.0\r\npayment-signature: {path}\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    buyer.write_all(request.as_bytes()).await.unwrap();
    buyer
}

/// The status. With 200, the body must be whole.
async fn buy(gate: &str, method: &str, path: &str, body: &str) -> u16 {
    let mut answer = String::new();
    send(gate, method, path, body).await.read_to_string(&mut answer).await.unwrap();
    let (status, (_, body)) =
        (answer[9..12].parse().unwrap(), answer.split_once("\r\n\r\n").unwrap());
    assert!(
        status != 200 || body.ends_with('z') && path.contains(&format!("/{}/", body.len())),
        "{path}: {} bytes",
        body.len()
    );
    status
}

/// `WARPLINE_SHOP_SEEDS=FIRST..END` chooses other seeds, with 25 orders each.
#[tokio::test(flavor = "multi_thread")]
async fn each_authorisation_acts_and_pays_once() {
    let seeds = std::env::var("WARPLINE_SHOP_SEEDS").unwrap_or_else(|_| "0..3".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        let (mut world, outside, mut random) =
            (World::simulated().await, Outside::default(), StdRng::seed_from_u64(seed));
        let (mut gate, mut concerns) = (outside.gate(&mut world).await, 0);
        for order in 0..25 {
            let (method, kind) = (
                ["GET", "POST"][random.random_range(0..2)],
                ["whole", "events", "error", "broken"][random.random_range(0..4)],
            );
            let path = format!(
                "/{kind}/{}/{seed}-{order}",
                [2, 5_000, 255 << 10, 600_000][random.random_range(0..4)]
            );
            let pause = outside.pause.write().await;
            let buyer = send(&gate, method, &path, "").await;
            world.until("the action", || outside.of(&path)[0] == 1).await;
            drop((buyer, pause));
            if random.random_ratio(1, 12) {
                world.restart(|_| {}).await;
                gate = outside.gate(&mut world).await;
            }
            let expected = match (kind, method) {
                ("broken", "POST") => ((409, 409), [1, 0]),
                ("broken" | "error", _) => ((200, 200), [2, 1]),
                _ => ((200, 200), [1, 1]),
            };
            let statuses =
                tokio::join!(buy(&gate, method, &path, ""), buy(&gate, method, &path, ""));
            assert!([402, 409].contains(&buy(&gate, method, &path, "another order").await));
            assert_eq!((statuses, outside.of(&path)), expected, "{method} {path}");
            concerns += usize::from(statuses.0 == 409);
        }
        world.uncertain(concerns).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gate_collects_for_an_action_after_a_restart_and_after_the_owners_word() {
    let (mut world, outside) = (World::simulated().await, Outside::default());
    let gate = outside.gate(&mut world).await;
    *outside.is_chain_stuck.lock() = true;
    assert_eq!(
        [buy(&gate, "POST", "/whole/9/a", "").await, world.outcome(false).await],
        [503, 409]
    );
    world.restart(|_| {}).await;
    *outside.is_chain_stuck.lock() = false;
    let gate = outside.gate(&mut world).await;
    world.uncertain(0).await;
    assert_eq!(
        (buy(&gate, "POST", "/whole/9/a", "").await, outside.of("/whole/9/a")),
        (200, [1, 1])
    );
    for (path, has_acted, status, counts) in
        [("/broken/9/b", false, 200, [2, 1]), ("/broken/9/c", true, 409, [1, 1])]
    {
        assert_eq!(
            [buy(&gate, "POST", path, "").await, world.outcome(has_acted).await],
            [502, 200]
        );
        assert_eq!(buy(&gate, "POST", path, "").await, status);
        world.until("the charge", || outside.of(path) == counts).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_starts_before_its_end_and_a_long_answer_is_not_kept() {
    let (mut world, outside) = (World::simulated().await, Outside::default());
    let gate = outside.gate(&mut world).await;
    for (method, status, counts) in [("GET", 200, [2, 1]), ("POST", 410, [1, 1])] {
        let (path, pause) = (format!("/events-broken/9/{method}"), outside.pause.write().await);
        let mut buyer = send(&gate, method, &path, "").await;
        buyer.read_u8().await.unwrap();
        drop(pause);
        assert_eq!((buy(&gate, method, &path, "").await, outside.of(&path)), (status, counts));
    }
    for (bytes, status) in [(16 << 20, 200), ((16 << 20) + 1, 410)] {
        let path = format!("/whole/{bytes}/long");
        assert_eq!(
            [buy(&gate, "POST", &path, "").await, buy(&gate, "POST", &path, "").await],
            [200, status]
        );
    }
    assert_eq!(world.uncertain(1).await[0]["reference"], "POST /events-broken/9/POST");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repetition_fetches_the_same_media_again() {
    let (mut world, outside) = (World::simulated().await, Outside::default());
    let gate = outside.gate(&mut world).await;
    for (method, path, status, asked) in [
        ("GET", "/media/600000/a", 200, 6),
        ("GET", "/media/20000/b", 200, 6),
        ("GET", "/changing/600000/c", 410, 4),
        ("GET", "/changing/9/d", 200, 1),
        ("POST", "/media/600000/e", 200, 1),
    ] {
        assert_eq!(buy(&gate, method, path, "").await, 200);
        for _ in 0..5 {
            assert_eq!(buy(&gate, method, path, "").await, status, "{path}");
        }
        assert_eq!(outside.of(path), [asked, 1], "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_upload_gets_an_early_answer() {
    let (mut world, outside) = (World::simulated().await, Outside::default());
    let (gate, path, bytes) = (outside.gate(&mut world).await, "/whole/9/upload", 30 << 20);
    assert_eq!(buy(&gate, "POST", path, "").await, 200);
    let mut buyer = TcpStream::connect(gate).await.unwrap();
    let head = format!(
        "POST {path} HTTP/1.1\r\npayment-signature: {path}\r\ncontent-length: {bytes}\r\n\r\n"
    );
    buyer.write_all((head + &"a".repeat(bytes)).as_bytes()).await.unwrap();
    let mut status = [0; 12];
    buyer.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 402");
}
