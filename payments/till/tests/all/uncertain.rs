//! Payments whose outcome the shop cannot prove.

use bitcoin::hashes::{Hash as _, sha256};
use serde_json::{Value, json};
use warpline_harness::eventually;
use warpline_money::{Decision, Msat, Proof, TransferState};
use warpline_till::{Attempt, Claim, Outcome, Problem, RefundKey};

use crate::world::World;

const PAID: Outcome = Outcome::Paid { fee: Msat::new(7), preimage: [2; 32] };

impl World {
    /// Waits for this many uncertain payments.
    pub(crate) async fn uncertain(&self, count: usize) -> Vec<Value> {
        eventually!("the uncertain payments", {
            let all: Vec<_> = serde_json::from_value(self.get("uncertain-payments").await).unwrap();
            (all.len() == count).then_some(all)
        })
    }

    /// Records the outcome of the only uncertain payment.
    pub(crate) async fn outcome(&self, has_happened: bool) -> u16 {
        let payment = self.uncertain(1).await.remove(0);
        assert!(
            self.get("concerns").await.to_string().contains(payment["subject"].as_str().unwrap())
        );
        let path = format!("/stores/till/uncertain-payments/{}", payment["id"].as_str().unwrap());
        self.call("POST", &path, json!({ "happened": has_happened })).await.0
    }

    async fn get(&self, path: &str) -> Value {
        self.call("GET", &format!("/stores/till/{path}"), Value::Null).await.1
    }

    /// A refund on its way to `to`, with its path in the API.
    async fn sending(&self, to: &str) -> (RefundKey, String) {
        let key = self.open_refund(5_000).await;
        self.post(&format!("/refund/{key}"), &format!("to={to}")).await;
        self.until("the order", || matches!(self.refund_state(key), TransferState::Sending { .. }))
            .await;
        (key, format!("/stores/till/payouts/{}", self.shop.refund(key).unwrap().unwrap().id))
    }

    fn list_as(&self, answer: Attempt) {
        *self.node.as_ref().unwrap().listed.lock() = Some(answer);
    }

    /// A refund whose first attempt the wallet lists as failed.
    async fn failed_refund(&self, sat: u64) -> RefundKey {
        self.list_as(Attempt::ListedAsFailed);
        let key = self.open_refund(sat).await;
        self.post(&format!("/refund/{key}"), "to=lnlisted").await;
        self.until("the failure", || {
            matches!(self.refund_state(key), TransferState::Open { failed: Some(_), .. })
        })
        .await;
        key
    }

    fn refund_state(&self, key: RefundKey) -> TransferState {
        self.shop.refund(key).unwrap().unwrap().state
    }

    async fn count_bookings(&self, from: &str, to: &str) -> usize {
        self.get("books.csv").await.as_str().unwrap().matches(&format!(",{from},{to},")).count()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reported_failure_outlives_a_restart_and_a_late_proof_overrules_the_owner() {
    let mut world = World::with_lightning().await;
    let (key, path) = world.sending("lnsaysfailed").await;
    world.uncertain(1).await;
    world.restart(|_| {}).await;
    assert_eq!(world.call("DELETE", &path, Value::Null).await.1["state"], "Cancelled");
    world.uncertain(0).await;
    for _ in 0..2 {
        world.shop.finish(sha256::Hash::hash(b"lnsaysfailed"), PAID).await.unwrap();
    }
    assert!(matches!(world.refund_state(key), TransferState::Sent { .. }));
    assert_eq!([world.outcome(false).await, world.outcome(true).await], [409, 200]);
    assert_eq!(world.count_bookings("lightning", "customers").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_payment_on_the_chain_overrules_the_owner_and_is_booked_once() {
    let world = World::with_lightning().await;
    let (key, path) = world.sending("lnsaysfailed").await;
    world.uncertain(1).await;
    assert_eq!(world.call("DELETE", &path, Value::Null).await.1["state"], "Cancelled");
    for _ in 0..2 {
        let paid = Outcome::PaidOnChain { fee: Msat::new(7), transaction: [3; 32] };
        world.shop.finish(sha256::Hash::hash(b"lnsaysfailed"), paid).await.unwrap();
    }
    assert_eq!(world.refund_state(key).proof(), Some(Proof::Sidechain([3; 32])));
    assert_eq!([world.outcome(false).await, world.outcome(true).await], [409, 200]);
    assert_eq!(world.count_bookings("chain", "customers").await, 1);
    assert_eq!(world.count_bookings("lightning", "customers").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_program_cancels_a_reported_success_and_no_failure_opens_a_marked_refund() {
    let world = World::with_lightning().await;
    let (key, path) = world.sending("lnsayspaid").await;
    world.uncertain(1).await;
    world.advance(9 * 86_400);
    assert_eq!(world.call("DELETE", &path, Value::Null).await.0, 409);
    let marked = world.call("POST", &format!("{path}/mark-paid"), json!({})).await.1;
    assert_eq!([&marked["state"], &marked["payoutMethodId"]], ["Completed", "BTC-LN"]);
    assert_eq!(world.count_bookings("lightning", "customers").await, 1);
    world
        .shop
        .finish(sha256::Hash::hash(b"lnsayspaid"), Outcome::Failed { problem: Problem::NoRoute })
        .await
        .unwrap();
    assert_eq!(world.outcome(false).await, 200);
    assert!(matches!(world.refund_state(key), TransferState::Sent { .. }));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_cannot_give_up_a_payment_that_can_still_arrive() {
    for (to, first_s, then_s) in [("lnsaysnothing", 0, 601), ("lnhang", 3_601, 8 * 86_400)] {
        let world = World::with_lightning().await;
        let (key, _) = world.sending(to).await;
        world.advance(first_s);
        assert_eq!(world.outcome(false).await, 409);
        world.advance(then_s);
        assert_eq!(
            (world.outcome(false).await, world.refund_state(key)),
            (200, TransferState::Cancelled)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_books_have_both_payments_if_a_failed_one_arrives_after_its_successor() {
    let world = World::with_lightning().await;
    let key = world.open_refund(5_000).await;
    for (form, shown) in
        [("to=lnfail", "no way to this node"), ("to=lnsecond", "The money was sent.")]
    {
        world.post(&format!("/refund/{key}"), form).await;
        world.until_page(key, shown).await;
    }
    for _ in 0..2 {
        world.shop.finish(sha256::Hash::hash(b"lnfail"), PAID).await.unwrap();
    }
    assert_eq!(
        [
            world.count_bookings("lightning", "customers").await,
            world.count_bookings("lightning", "others").await
        ],
        [2, 0]
    );
    assert_eq!(world.outcome(true).await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_confirmed_invoice_is_booked() {
    let world = World::with_lightning().await;
    for (has_arrived, is_marked, status, booked) in [
        (false, false, "Expired", 0),
        (false, true, "Invalid", 0),
        (true, false, "Settled", 1),
        (true, true, "Settled", 2),
    ] {
        let id = world.invoice("5000", "sat").await;
        let doubt = || {
            world
                .shop
                .doubt_payment(world.record(id).requests[0].payment_hash, Msat::from_sat(5_000))
        };
        world.advance(2_000);
        doubt().await.unwrap();
        if is_marked {
            world
                .shop
                .decide(
                    id,
                    if has_arrived { Decision::Settled } else { Decision::Invalid },
                    String::new(),
                )
                .await
                .unwrap();
        } else {
            assert_eq!(world.outcome(has_arrived).await, 200);
        }
        doubt().await.unwrap();
        assert_eq!(world.get("uncertain-payments").await, json!([]));
        assert_eq!(
            (&*world.status(id), world.count_bookings("customers", "lightning").await),
            (status, booked)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_attempt_waits_until_the_wallet_confirms_the_failure() {
    for (first, has_settled) in [
        (Attempt::Ended(PAID), true),
        (Attempt::Pending, true),
        (Attempt::Claimed(Claim::Unknown), false),
    ] {
        let mut world = World::simulated().await;
        let key = world.failed_refund(5_000).await;
        world.list_as(first);
        world.post(&format!("/refund/{key}"), "to=lnsecond").await;
        world.uncertain(1).await;
        assert_eq!(world.payments(), []);
        world.list_as(if has_settled { Attempt::Ended(PAID) } else { Attempt::ListedAsFailed });
        world.restart(|_| {}).await;
        world.until_page(key, "The money was sent.").await;
        assert_eq!(world.payments().is_empty(), has_settled);
        assert_eq!(world.count_bookings("lightning", "customers").await, 1);
        world.uncertain(has_settled.into()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_attempt_stays_watched_after_its_successor() {
    for late in [Attempt::Ended(PAID), Attempt::Claimed(Claim::Paid)] {
        let mut world = World::simulated().await;
        let key = world.failed_refund(5_000).await;
        world.post(&format!("/refund/{key}"), "to=lnsecond").await;
        world.until_page(key, "The money was sent.").await;
        world.skip(13 * 86_400);
        world.list_as(late);
        world.restart(|_| {}).await;
        assert_eq!(world.outcome(true).await, 200);
        world.shop.finish(sha256::Hash::hash(b"lnlisted"), PAID).await.unwrap();
        assert_eq!(world.count_bookings("lightning", "customers").await, 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refund_that_has_arrived_does_not_reopen_when_its_second_attempt_fails() {
    let world = World::simulated().await;
    let key = world.failed_refund(5_000).await;
    world.post(&format!("/refund/{key}"), "to=lnhang").await;
    world.until("the second attempt", || world.payments().len() == 1).await;
    world.shop.finish(sha256::Hash::hash(b"lnlisted"), PAID).await.unwrap();
    world
        .shop
        .finish(sha256::Hash::hash(b"lnhang"), Outcome::Failed { problem: Problem::NoRoute })
        .await
        .unwrap();
    assert!(matches!(world.refund_state(key), TransferState::Failed { .. }));
    assert_eq!(world.count_bookings("lightning", "customers").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refund_above_the_balance_is_the_owners_concern() {
    let world = World::simulated().await;
    world.until_page(world.failed_refund(950_000).await, "cannot send this much").await;
    assert!(world.get("concerns").await.to_string().contains("Add funds"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_attempt_leaves_room_for_what_the_owner_has_paid_by_hand() {
    for has_paid in [true, false] {
        let world = World::simulated().await;
        let key = world.failed_refund(50_000).await;
        world
            .post(&format!("/refund/{key}"), "to=bcrt1qw508d6qejxtdg4y5r3zarvary0c5xw7kygt080")
            .await;
        world
            .until("the owner's turn", || {
                matches!(world.refund_state(key), TransferState::ByHand { .. })
            })
            .await;
        world.shop.finish(sha256::Hash::hash(b"lnlisted"), PAID).await.unwrap();
        assert!(matches!(world.refund_state(key), TransferState::Held { .. }));
        assert!(world.get("concerns").await.to_string().contains("paid twice"));
        let id = world.shop.refund(key).unwrap().unwrap().id;
        let (method, action, body) = match has_paid {
            true => ("POST", "/mark-paid", Value::Null),
            false => ("DELETE", "", json!({ "name": "owner", "reason": "paid" })),
        };
        let answer = world.call(method, &format!("/stores/till/payouts/{id}{action}"), body).await;
        assert_eq!(answer.0, 200, "{answer:?}");
        assert_eq!(world.count_bookings("lightning", "customers").await, 1);
        assert_eq!(world.count_bookings("wallet", "customers").await, usize::from(has_paid));
    }
}
