//! The routes of an operator, and the members of its requests and answers.

use std::{
    sync::{Arc, mpsc},
    time::Duration,
};

use axum::{
    body::to_bytes,
    extract::Request,
    middleware::{Next, from_fn},
    response::Response,
};
use bitcoin::OutPoint;
use warpline_federation::{Notice, Peers, Vote, routes};
use warpline_peg::{Group, Version};
use warpline_regtest::Regtest;
use warpline_testkit::{
    Interface,
    harness::{serve, wait_until},
    wait_for,
};

use crate::world::{CONFIRMATIONS, World, account, key, public, sat};

/// Brings bitcoin in and out. The first operator asks its peer at each step.
async fn use_the_peg(world: &World) {
    let owner = account(61).address;
    let (terms, peers) = (world.terms(owner), world.peers[0].clone());
    world.peg_in(owner, sat(500_000)).await;
    world.bitcoin.mine(1);
    assert!(world.sweep(0).await);
    world.bitcoin.mine(CONFIRMATIONS);
    for node in world.nodes.clone() {
        world.until("a credit", move || node.balance(owner).unwrap() > sat(0)).await;
    }
    let wallet = world.peg.address(&world.terms(account(62).address));
    world.withdraw(61, &wallet, sat(150_000), sat(20_000)).await;
    let asked = peers.clone();
    let is_listed =
        move || asked.status()[0].as_ref().is_ok_and(|it| it["open_requests"][0]["id"] == 0);
    world.until("the request", is_listed).await;
    assert!(world.accept(0).await);
    assert!(world.sweep(0).await);
    let paid = Some(OutPoint::new(world.bitcoin.pay(&world.peg.address(&terms), sat(50_000)), 0));
    world.bitcoin.mine(1);
    let ask = move || {
        let report = || peers.deposit_address(&Notice { terms, paid }).remove(0).unwrap().waits;
        wait_for("an explanation", report);
        assert_eq!(peers.request(0)[0].as_ref().unwrap().reason, "closed");
        wait_for("the payment", || peers.request(0).remove(0).unwrap().received_sat);
        assert!(peers.status()[0].is_ok());
        assert!(peers.deposit_address(&Notice { terms, paid: None })[0].is_ok());
        assert!(peers.deposit_address(&Notice { terms, paid: Some(OutPoint::null()) })[0].is_err());
    };
    world.run(ask).await;
}

/// The first operator proposes a handover to the same keys.
async fn lower_the_threshold(world: &World) {
    let (operator, peers) = (Arc::clone(&world.operators[0]), world.peers[0].clone());
    let (description, group) =
        (world.description.clone(), Group::new(1, vec![public(1), public(2)]).unwrap());
    let mut vote = Vote::default();
    (vote.custody, vote.operators, vote.time_ms) =
        (description.custody_id(), Some(group.clone()), 1);
    let asked = peers.clone();
    let propose = move || {
        assert!(asked.vote(&key(1), &vote)[0].is_err(), "only an operator's own key votes there");
        wait_for("the own vote", || operator.vote(vote.clone()).ok());
        assert_eq!(operator.propose_handover(&asked), None);
        wait_for("the peer's vote", || asked.vote(&key(2), &vote).remove(0).ok());
        assert!(asked.vote(&key(2), &vote)[0].as_ref().unwrap_err().contains("out of date"));
        assert!(asked.status()[0].as_ref().unwrap()["vote"].is_object());
        wait_for("the handover", || operator.propose_handover(&asked));
    };
    world.run(propose).await;
    world.bitcoin.mine(CONFIRMATIONS);
    let has_new_addresses = move || {
        peers.status()[0].is_ok()
            && *peers.present_peg(&description)[0].as_ref().unwrap().operators() == group
    };
    world.until("the new addresses", has_new_addresses).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_keeps_its_interface() {
    let mut world = World::described(Regtest::start().await.unwrap(), 2, 2, Version::V2).await;
    let routes = routes(Arc::clone(&world.operators[1]));
    let mut interface = Interface::default();
    let mut unused = interface.add_routes("route", &routes);

    let (sender, exchanges) = mpsc::channel();
    let record = from_fn(move |request: Request, next: Next| {
        let sender = sender.clone();
        async move {
            let route = format!("{} {}", request.method(), request.uri()).replace("/0", "/{}");
            let (head, body) = request.into_parts();
            let asked = to_bytes(body, usize::MAX).await.unwrap();
            let response = next.run(Request::from_parts(head, asked.clone().into())).await;
            let (head, body) = response.into_parts();
            let answer = to_bytes(body, usize::MAX).await.unwrap();
            sender.send((route, asked, head.status.is_success(), answer.clone())).unwrap();
            Response::<axum::body::Body>::from_parts(head, answer.into())
        }
    });
    let url = serve!(routes.layer(record));
    world.peers[0] = Peers::new(vec![url.clone()]);
    use_the_peg(&world).await;
    lower_the_threshold(&world).await;
    world.operators[0].share_addresses(&world.peers[0], Duration::from_secs(1)).unwrap();
    let exchanges = world.run(move || {
        for page in ["health", "ready", "metrics"] {
            wait_for(page, || ureq::get(format!("{url}/{page}")).call().ok());
        }
        let ballots = ureq::post(format!("{url}/ballots")).send("{}");
        assert!(
            matches!(ballots, Err(ureq::Error::StatusCode(400..500))),
            "version 2 has no ballots"
        );
        let mut all = Vec::new();
        wait_until("a page of addresses", || {
            all.extend(exchanges.try_iter());
            all.iter().any(|it| it.0 == "POST /address-book")
        });
        (all, exchanges)
    });
    // The operator goes on asking, so the receiver must stay.
    let (exchanges, _receiver) = exchanges.await;
    world.stop().await;

    for (route, asked, is_success, answer) in exchanges {
        let asked = serde_json::from_slice(&asked).unwrap_or_default();
        interface.add_json(&format!("{route} request"), &asked);
        let subject = if is_success { &route } else { "refusal" };
        interface.add_json(subject, &serde_json::from_slice(&answer).unwrap_or_default());
        if route == "GET /metrics" {
            let lines = str::from_utf8(&answer).unwrap().lines().filter(|it| !it.starts_with('#'));
            interface.add(&route, lines.filter_map(|it| it.split(' ').next()));
        }
        unused.remove(&route);
    }
    assert!(unused.is_empty(), "this test must also ask for {unused:?}");
    interface.check("operator");
}
