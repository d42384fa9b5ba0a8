//! What the status says about an operator's proposals.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::{Json, Router, http::StatusCode};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use warpline_federation::{Peers, Rounds};
use warpline_peg::{Anchor, Refusal};
use warpline_testkit::{harness::serve, wait_for};

use crate::world::{CONFIRMATIONS, World, account, public, sat};

/// Lets an operator take one turn. Its only peer awaits `meanwhile`, and then gives `answer`.
async fn turn(world: &World, at: usize, answer: &(StatusCode, Value), meanwhile: impl Future) {
    let ((asked, mut questions), answer) = (mpsc::unbounded_channel(), answer.clone());
    let routes = Router::new().fallback(move |_: String| async move {
        let (release, released) = oneshot::channel::<()>();
        drop(asked.send(release));
        _ = released.await;
        (answer.0, Json(answer.1))
    });
    let peers = Peers::new(vec![serve!(routes)]);
    let stop = Arc::new(AtomicBool::new(false));
    let (operator, is_stopped) = (Arc::clone(&world.operators[at]), Arc::clone(&stop));
    // The first turn since 1970 still lasts.
    let rounds = Rounds { turn: Duration::from_secs(1 << 33), blocks: 1 };
    let work = move || operator.work(&peers, rounds, || is_stopped.load(Ordering::SeqCst));
    let work = tokio::task::spawn_blocking(work);
    let release = questions.recv().await;
    stop.store(true, Ordering::SeqCst);
    meanwhile.await;
    drop((questions, release));
    work.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_turns_count_unless_another_operator_was_faster() {
    let world = World::new(2, 2).await;
    let first = usize::from(world.peg.operators().keys()[0] != public(1));
    let (other, owner) = (1 - first, account(61).address);
    let reason_after = |count: u64| {
        let peers = world.peers[other].clone();
        let status = move || peers.status().remove(0).ok().filter(|it| it["failed_turns"] == count);
        world.run(move || wait_for("the count", status)["turn_failure"].to_string())
    };

    world.peg_in(owner, sat(500_000)).await;
    world.bitcoin.mine(1);
    let unknown = Refusal::Anchor { expected: None, found: Anchor { block: 9, hash: [0; 32] } };
    let refusal =
        (StatusCode::CONFLICT, json!({ "error": unknown.to_string(), "code": "other_branch" }));
    for count in 1..=2 {
        turn(&world, first, &refusal, async {}).await;
        assert!(reason_after(count).await.contains("different branches"));
    }
    turn(&world, first, &refusal, world.sweep(other)).await;
    assert_eq!(reason_after(0).await, "null");

    world.bitcoin.mine(CONFIRMATIONS);
    world.has(owner, world.credits().await.1).await;
    let wallet = world.peg.address(&world.terms(account(62).address));
    world.withdraw(61, &wallet, sat(150_000), sat(20_000)).await;
    let wrong = (StatusCode::OK, json!({ "operator": public(2), "signature": "0x00" }));
    turn(&world, first, &wrong, async {}).await;
    assert!(reason_after(1).await.contains("different branches"));
    let pay = async { assert!(world.accept(other).await && world.sweep(other).await) };
    turn(&world, first, &wrong, pay).await;
    assert_eq!(reason_after(0).await, "null");
    world.stop().await;
}
