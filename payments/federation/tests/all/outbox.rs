//! An operator's acceptance is lost, refused and overtaken by the fee, and the operator is killed.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use alloy_primitives::{Bytes, U64, keccak256};
use axum::{Json, Router, routing::post};
use serde_json::{Value, json};
use tokio::task::{JoinHandle, block_in_place, spawn_blocking};
use warpline_federation::{AddressBook, ChainNode, Operator, Peers, Rounds, routes};
use warpline_peg::Limits;
use warpline_testkit::harness::{Request, serve};

use crate::{
    fees::{fund, wallet},
    world::{World, key, public, sat},
};

/// Stands between the operator and its node.
#[derive(Default)]
struct Link {
    /// The first transaction. The node confirms it, and loses it.
    lost: Option<Value>,
    is_refusing: bool,
    /// Whether the answer to the next transaction that the node takes is an error.
    loses_answer: bool,
}

impl Link {
    fn answer(&mut self, node: &str, request: &Value) -> Value {
        if let Value::Array(batch) = request {
            return batch.iter().map(|it| self.answer(node, it)).collect();
        }
        let result = |it: Value| json!({ "id": request["id"], "result": it });
        let error =
            json!({ "id": request["id"], "error": { "code": -32000, "message": "closed" } });
        let forward = || Request::new("POST /", request).send(&node["http://".len()..]).json();
        let raw = &request["params"][0];
        match (request["method"].as_str().unwrap(), &self.lost) {
            ("eth_sendRawTransaction", None) => {
                (self.lost, self.is_refusing) = (Some(raw.clone()), true);
                result(json!(keccak256(serde_json::from_value::<Bytes>(raw.clone()).unwrap())))
            }
            ("eth_sendRawTransaction", Some(lost)) if self.is_refusing || lost == raw => error,
            ("eth_sendRawTransaction", _) if std::mem::take(&mut self.loses_answer) => {
                forward();
                error
            }
            ("eth_gasPrice" | "eth_maxPriorityFeePerGas", Some(_)) => {
                result(json!(U64::from(5_000_000)))
            }
            _ => forward(),
        }
    }
}

/// One run of the operator.
struct Run {
    address: String,
    is_stopped: Arc<AtomicBool>,
    work: JoinHandle<()>,
}

impl Run {
    async fn start(world: &World, name: &str, node: &str) -> Self {
        let addresses = AddressBook::open(&world.path(&format!("{name}.addresses"))).unwrap();
        let (bitcoin, node) = (world.follower(name), ChainNode::new(node));
        let operator = Arc::new(Operator::new(key(1), bitcoin, node, addresses, Limits::default()));
        let address = serve!(routes(Arc::clone(&operator)))["http://".len()..].to_owned();
        let is_stopped = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&is_stopped);
        let rounds = Rounds { turn: Duration::from_secs(1), ..Rounds::default() };
        let work = move || operator.work(&Peers::new(Vec::new()), rounds, || stop.load(Relaxed));
        Self { address, is_stopped, work: spawn_blocking(work) }
    }

    async fn until_health(&self, world: &World, is_expected: fn(&str) -> bool) {
        let address = self.address.clone();
        let check = move || is_expected(&Request::get("/ready").send(&address).body);
        world.until("the operator's health", check).await;
    }

    async fn kill(self) {
        self.is_stopped.store(true, Relaxed);
        self.work.await.unwrap();
    }
}

/// The seeds cover all four cases.
#[tokio::test(flavor = "multi_thread")]
async fn each_transaction_of_an_operator_takes_effect_once_and_is_a_concern_while_it_is_stuck() {
    let world = World::new(1, 1).await;
    fund(&world).await;
    let account = warpline_federation::account(&public(1));
    for seed in 0..4 {
        let link = Arc::new(Mutex::new(Link { loses_answer: seed & 1 == 0, ..Link::default() }));
        let (shared, node) = (Arc::clone(&link), world.nodes[0].url().to_owned());
        let answer = async move |Json(request): Json<Value>| {
            Json(block_in_place(|| shared.lock().unwrap().answer(&node, &request)))
        };
        let url = serve!(Router::new().route("/", post(answer)));
        world.withdraw(61, &wallet(), sat(100_000), sat(10_000)).await;
        let mut run = Run::start(&world, &format!("first-{seed}"), &url).await;
        run.until_health(&world, |it| it.contains("is stuck") && it.contains("closed")).await;
        if seed & 2 == 0 {
            run.kill().await;
            run = Run::start(&world, &format!("second-{seed}"), &url).await;
        }
        link.lock().unwrap().is_refusing = false;
        let operator = Arc::clone(&world.operators[0]);
        let is_accepted = move || operator.why_request_waits(seed).unwrap().is_none();
        world.until("the acceptance", is_accepted).await;
        run.until_health(&world, |it| it == "ready\n").await;
        run.kill().await;
        let node = world.nodes[0].clone();
        let sent = world.run(move || node.transactions_of(account, "pending").unwrap()).await;
        assert_eq!(sent, seed + 1);
    }
    world.stop().await;
}
