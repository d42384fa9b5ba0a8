//! Refunds without an invoice, whose claims wait for the merchant.

use std::time::Duration;

use bitcoin::hashes::{Hash as _, sha256};
use serde_json::{Map, Value, json};
use warpline_money::{Msat, TransferState};
use warpline_till::{KeyInfo, Outcome, Permission, Problem, RefundKey};

use crate::{
    refunds::key,
    world::{START, World},
};

const PULLS: &str = "/stores/till/pull-payments";
const ADDRESS: &str = "bcrt1qw508d6qejxtdg4y5r3zarvary0c5xw7kygt080";
const DAY_S: u64 = 24 * 3_600;
/// The value of 5 EUR.
const AMOUNT: Msat = Msat::from_sat(10_000);

/// The request of the WooCommerce plugin, with other members.
fn request(others: Value) -> Value {
    let methods = ["BTC_CHAIN", "BTC_LN", "EUR_WARPLINE"];
    let mut request = json!({
        "name": "Refund of order 12; broken", "description": null, "amount": "5", "currency": "EUR",
        "period": null, "BOLT11Expiration": null, "autoApproveClaims": false, "startsAt": null,
        "expiresAt": null, "paymentMethods": methods, "payoutMethods": methods,
    });
    request.as_object_mut().unwrap().extend(others.as_object().unwrap().clone());
    request
}

/// A key with the permissions of a web shop.
async fn web_key(world: &World, label: &str) -> String {
    let permissions =
        ["btcpay.store.cancreatenonapprovedpullpayments", "btcpay.store.canviewinvoices"];
    let new = json!({ "label": label, "permissions": permissions });
    world.call("POST", "/api-keys", new).await.1["apiKey"].as_str().unwrap().to_owned()
}

struct Pull<'w> {
    world: &'w World,
    answer: Value,
    link: RefundKey,
    path: String,
    payout: String,
}

impl<'w> Pull<'w> {
    async fn new(world: &'w World, others: Value) -> Self {
        Self::of(world, world.call("POST", PULLS, request(others)).await)
    }

    fn of(world: &'w World, (status, answer): (u16, Value)) -> Self {
        assert_eq!(status, 200, "{answer}");
        let id = answer["id"].as_str().unwrap();
        let (path, payout) = (format!("/pull-payments/{id}"), format!("/payouts/{id}"));
        Self { world, link: key(&answer), path, payout, answer }
    }

    fn state(&self) -> TransferState {
        self.world.shop.refund(self.link).unwrap().unwrap().state
    }

    async fn until(&self, is_reached: fn(&TransferState) -> bool) {
        self.world.until("the next state", || is_reached(&self.state())).await;
    }

    async fn claim(&self, to: &str) -> bool {
        self.world.shop.take_refund(self.link, to, Map::new()).await.unwrap()
    }

    async fn approve(&self, revision: u32) -> u16 {
        self.world.call("POST", &self.payout, json!({ "revision": revision })).await.0
    }

    async fn archive(&self) -> u16 {
        self.world.call("DELETE", &format!("/stores/till{}", self.path), Value::Null).await.0
    }
}

async fn get(world: &World, path: &str) -> Value {
    let (status, answer) = world.call("GET", path, Value::Null).await;
    assert_eq!(status, 200, "{path}: {answer}");
    answer
}

const fn is_sent(state: &TransferState) -> bool {
    matches!(state, TransferState::Sent { .. })
}

const fn is_held(state: &TransferState) -> bool {
    matches!(state, TransferState::Held { .. })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_is_paid_once_after_its_approval() {
    let mut world = World::with_lightning().await;
    let (url, received) = world.receiver(&[]).await;
    world.shop.notify(&url, &["PayoutUpdated"]).await.unwrap();
    let web = web_key(&world, "web").await;
    let pull =
        Pull::of(&world, world.call_with(&web, &[], "POST", PULLS, request(json!({}))).await);
    assert_eq!([&pull.answer["amount"], &pull.answer["currency"]], ["5.00", "EUR"]);
    assert_eq!(get(&world, PULLS).await, json!([pull.answer]));
    let payouts = format!("{}/payouts", pull.path);
    assert_eq!(get(&world, &payouts).await, json!([]));
    assert_eq!(pull.approve(0).await, 409, "there is no claim");

    let page = format!("/refund/{}", pull.link);
    assert!(world.page(&format!("{page}/wallet?pr=lnscan")).await.1.contains("ERROR"));
    world.post(&page, "to=lncustomer").await;
    assert!(!pull.claim("lnthief").await);
    let payout = &get(&world, &payouts).await[0];
    let names = ["state", "destination", "originalAmount", "payoutAmount", "orderedBy"];
    let expected = ["AwaitingApproval", "lncustomer", "5.00", "0.0001", "web"];
    assert_eq!(names.map(|name| &payout[name]), expected);
    assert_eq!(payout["pullPaymentId"], pull.answer["id"]);
    assert_eq!(world.payments(), []);

    assert_eq!([pull.approve(0).await, pull.approve(0).await], [200, 409]);
    pull.until(is_sent).await;
    assert_eq!(world.payments(), [("lncustomer".to_owned(), AMOUNT)]);
    world.until("all notifications", || received.lock().len() == 4).await;
    let events: Vec<Value> = received.lock().iter().map(|it| it.1.parse().unwrap()).collect();
    let states: Vec<_> = events.iter().map(|it| &it["payoutState"]).collect();
    assert_eq!(states, ["AwaitingDestination", "AwaitingApproval", "InProgress", "Completed"]);
    assert!(events.iter().all(|it| it["pullPaymentId"] == pull.answer["id"]));

    let log = get(&world, "/stores/till/audit.jsonl").await;
    for part in
        ["refund ordered", "order 12; broken", "5.00 EUR", "refund claimed", "refund approved"]
    {
        assert!(log.as_str().unwrap().contains(part), "{part}: {log}");
    }
    let books = get(&world, "/stores/till/books.csv").await;
    let line = books.as_str().unwrap().lines().nth(1).unwrap();
    let parts = [",lightning,customers,10000,", "Refund of order 12; broken", ",5.00"];
    assert!(parts.iter().all(|it| line.contains(it)), "{books}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_of_a_web_shop_cannot_make_money_leave() {
    let world = World::with_lightning().await;
    let web = web_key(&world, "web").await;
    let call =
        async |method, path: &str, body| world.call_with(&web, &[], method, path, body).await;
    let automatic = json!({ "autoApproveClaims": true });
    assert_eq!(call("POST", PULLS, request(automatic.clone())).await.0, 403);

    let refund = format!("/invoices/{}/refund", world.paid_invoice(5_000).await);
    for (path, body) in [(PULLS, request(json!({}))), (&refund, json!({}))] {
        let own = Pull::of(&world, call("POST", path, body).await);
        assert_eq!(own.answer["autoApproveClaims"], false);
        let claim = json!({ "destination": "lnthief" });
        let (_, payout) = call("POST", &format!("{}/payouts", own.path), claim).await;
        assert_eq!(payout["state"], "AwaitingApproval");
        for route in ["", "/release", "/mark-paid", "/reject"] {
            assert_eq!(call("POST", &format!("{}{route}", own.payout), json!({})).await.0, 403);
        }
        assert!(is_held(&own.state()));
    }

    // A key with the same label can have made a link that pays at once.
    let namesake = world.key_by(&world.key, "web", "pay", Some(1_000_000)).await;
    let paying = world.call_with(&namesake, &[], "POST", PULLS, request(automatic)).await;
    for other in [Pull::of(&world, paying), Pull::new(&world, json!({})).await] {
        let claim = json!({ "destination": "lnthief" });
        assert_eq!(call("POST", &format!("{}/payouts", other.path), claim).await.0, 403);
        assert_eq!(call("DELETE", &other.path, Value::Null).await.0, 403);
        for path in [PULLS, &other.path, "/stores/till/payouts", "/stores/till/audit.jsonl"] {
            let seen = call("GET", path, Value::Null).await.1.to_string();
            assert!(!seen.contains(&other.link.to_string()), "{path}: {seen}");
        }
        assert_eq!(world.call_with("", &[], "GET", &other.path, Value::Null).await.0, 401);
    }
    assert_eq!(world.payments(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_destination_needs_its_own_approval() {
    let mut world = World::with_lightning().await;
    let pull = Pull::new(&world, json!({})).await;
    assert!(!pull.claim("nonsense").await && pull.claim("lnfail").await);
    assert_eq!(pull.approve(0).await, 200);
    pull.until(|it| matches!(it, TransferState::Open { .. })).await;
    assert!(pull.claim("lnthief").await);
    assert_eq!([pull.approve(0).await, pull.approve(2).await], [409, 422]);
    let reject = format!("{}/reject", pull.payout);
    assert_eq!(world.call("POST", &reject, json!({})).await.1["state"], "AwaitingDestination");
    assert_eq!(world.call("POST", &reject, json!({})).await.0, 409);
    assert!(pull.claim("lncustomer").await);

    let answer = pull.answer;
    world.restart(|_| {}).await;
    let pull = Pull::of(&world, (200, answer));
    assert_eq!(get(&world, &pull.payout).await["revision"], 2);
    assert_eq!([pull.approve(1).await, pull.approve(2).await], [409, 200]);
    pull.until(is_sent).await;
    assert_eq!(world.payments(), [("lncustomer".to_owned(), AMOUNT)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_policy_decides_after_the_approval() {
    let policy = "grep -c 'order 12' >/dev/null && echo hold look || echo allow";
    let world = World::with_policy(policy, Duration::from_secs(600)).await;
    let pull = Pull::new(&world, json!({})).await;
    assert!(pull.claim("lncustomer").await);
    assert_eq!(pull.approve(0).await, 200);
    pull.until(is_held).await;
    assert_eq!([pull.approve(0).await, pull.archive().await], [409, 409]);
    assert_eq!(world.payments(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_shop_does_not_pay_a_claim_again() {
    let mut world = World::with_lightning().await;
    let answer = Pull::new(&world, json!({})).await.answer;
    let backup = world.backup().await;
    world.restore(&backup).await;
    let pull = Pull::of(&world, (200, answer));
    assert!(pull.claim("lncustomer").await);
    assert_eq!(pull.approve(0).await, 200);
    pull.until(|it| matches!(it, TransferState::Held { reason, .. } if reason.contains("backup")))
        .await;
    assert_eq!(world.payments(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_node_the_merchant_pays() {
    let world = World::new().await;
    let (status, error) = world.call("POST", PULLS, request(json!({ "amount": "0.10" }))).await;
    assert!(status == 422 && error.to_string().contains("200 sat is too little"), "{error}");
    let pull = Pull::new(&world, json!({ "name": "=1+1" })).await;
    assert!(!pull.claim("lncustomer").await && pull.claim(ADDRESS).await);
    assert_eq!(get(&world, &pull.payout).await["payoutMethodId"], "BTC-CHAIN");
    let paid = format!("{}/mark-paid", pull.payout);
    assert_eq!(world.call("POST", &paid, Value::Null).await.0, 409);
    assert_eq!(pull.approve(0).await, 200);
    pull.until(|it| matches!(it, TransferState::ByHand { .. })).await;
    assert_eq!(pull.archive().await, 409, "the merchant may have paid");
    assert_eq!(world.call("POST", &paid, Value::Null).await.1["state"], "Completed");
    let books = get(&world, "/stores/till/books.csv").await;
    let line = books.as_str().unwrap().lines().nth(1).unwrap();
    assert!(line.contains(",wallet,customers,10000,") && line.contains("'=1+1"), "{books}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archived_link_takes_no_claim() {
    let world = World::with_lightning().await;
    let (open, claimed) = (Pull::new(&world, json!({})).await, Pull::new(&world, json!({})).await);
    let started = Pull::new(&world, json!({ "autoApproveClaims": true })).await;
    assert!(claimed.claim("lncustomer").await && started.claim("lnhang").await);
    started.until(|it| matches!(it, TransferState::Sending { .. })).await;
    for pull in [&open, &claimed, &started, &started] {
        assert_eq!(pull.archive().await, 200);
    }
    assert_eq!([open.state(), claimed.state()], [const { TransferState::Cancelled }; 2]);
    assert_eq!(claimed.approve(0).await, 409);
    assert_eq!(get(&world, PULLS).await, json!([]));
    let all = world.call("GET", PULLS, json!({ "includeArchived": true })).await.1;
    assert_eq!(all.as_array().unwrap().len(), 3);
    for (pull, query, expected) in [(&open, true, 0), (&claimed, true, 1), (&claimed, false, 0)] {
        let payouts = get(&world, &format!("{}/payouts?includeCancelled={query}", pull.path)).await;
        assert_eq!(payouts.as_array().unwrap().len(), expected);
    }

    // The payment that has started fails, and then arrives after all.
    let order = sha256::Hash::hash(b"lnhang");
    world.shop.finish(order, Outcome::Failed { problem: Problem::NoRoute }).await.unwrap();
    assert!(!started.claim("lnagain").await && !open.claim("lnagain").await);
    world.shop.finish(order, Outcome::Paid { fee: Msat::ZERO, preimage: [1; 32] }).await.unwrap();
    assert!(is_sent(&started.state()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_expires_but_a_timely_claim_stays() {
    let world = World::with_lightning().await;
    let terms = json!({ "startsAt": START, "expiresAt": START + 60 });
    let (left, timely) = (Pull::new(&world, terms.clone()).await, Pull::new(&world, terms).await);
    assert!(timely.claim("lncustomer").await);
    world.advance(60);
    left.until(|it| matches!(it, TransferState::Failed { .. })).await;
    assert!(!left.claim("lnlate").await);
    assert_eq!(world.shop.promised().unwrap(), AMOUNT);
    assert_eq!(timely.approve(0).await, 200);
    timely.until(is_sent).await;
}

/// A Lightning invoice from the start of the test. Only its times can be read.
fn bolt11(valid_s: Option<u64>) -> String {
    let digits = |number: u64, length: u64| -> String {
        let digit = |place| usize::try_from((number >> (5 * place)) & 31).unwrap();
        (0..length)
            .rev()
            .map(|it| char::from(b"qpzry9x8gf2tvdw0s3jn54khce6mua7l"[digit(it)]))
            .collect()
    };
    let expiry = valid_s.map(|it| format!("xq9{}", digits(it, 5))).unwrap_or_default();
    format!("lnbcrt100u1{}pp5{}{expiry}{}", digits(START, 7), "x".repeat(52), "q".repeat(110))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_through_the_api_takes_the_whole_amount() {
    let world = World::with_lightning().await;
    let pull = Pull::new(&world, json!({ "BOLT11Expiration": "2" })).await;
    let claim = async |body| world.call("POST", &format!("{}/payouts", pull.path), body).await;
    for (body, path) in [
        (json!({ "destination": "lncustomer", "amount": "4.99" }), "amount"),
        (json!({ "destination": "lncustomer", "payoutMethodId": "BTC-CHAIN" }), "payoutMethodId"),
        (json!({ "destination": "nonsense" }), "destination"),
        (json!({ "destination": bolt11(None) }), "destination"),
        (json!({ "destination": bolt11(Some(2 * DAY_S - 1)) }), "destination"),
    ] {
        let (status, error) = claim(body).await;
        assert_eq!((status, &error[0]["path"]), (422, &json!(path)), "{error}");
    }
    let to = bolt11(Some(2 * DAY_S));
    let link = format!("bitcoin:{ADDRESS}?lightning={to}");
    let whole = json!({ "destination": link, "amount": "5.0", "paymentMethod": "BTC-LN" });
    let (_, payout) = claim(whole.clone()).await;
    assert_eq!(payout["destination"], to);
    assert_eq!(get(&world, &format!("{}{}", pull.path, pull.payout)).await, payout);
    assert_eq!(claim(whole).await.0, 409);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_obeyed_once_or_refused() {
    let world = World::with_lightning().await;
    for (name, value) in [
        ("amount", json!("0")),
        ("amount", json!("0.001")),
        ("amount", Value::Null),
        ("currency", Value::Null),
        ("name", json!("x".repeat(201))),
        ("period", json!(604_800)),
        ("startsAt", json!(START + 1)),
        ("expiresAt", json!(START)),
        ("expiresAt", json!(START * 1_000)),
        ("BOLT11Expiration", json!(-1)),
        ("payoutMethods", json!(["EUR-WARPLINE"])),
        ("minimumClaim", json!(1)),
    ] {
        let (status, error) = world.call("POST", PULLS, request(json!({ name: value }))).await;
        assert_eq!((status, &error[0]["path"]), (422, &json!(name)), "{error}");
    }
    let part = request(json!({ "amount": "1.5", "currency": "SATS" }));
    assert_eq!(world.call("POST", PULLS, part).await.0, 422);
    assert_eq!(get(&world, PULLS).await, json!([]));

    let limited = KeyInfo::new("small", &[Permission::Pay]);
    let limited = KeyInfo { max_per_day: Some(Msat::from_sat(15_000)), ..limited };
    let limited = world.shop.create_key(limited).await.unwrap();
    let send = async |once, amount| {
        let body = request(json!({ "amount": amount }));
        world.call_with(&limited, &[("idempotency-key", once)], "POST", PULLS, body).await
    };
    let first = send("a", 5).await;
    assert_eq!((first.0, &send("a", 5).await), (200, &first));
    assert_eq!([send("a", 1).await.0, send("b", 5).await.0], [409, 403]);
    assert_eq!(world.shop.promised().unwrap(), AMOUNT);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_with_a_limit_approves_nothing_that_its_limit_has_not_counted() {
    let world = World::with_lightning().await;
    let limited = KeyInfo {
        max_per_day: Some(Msat::from_sat(15_000)),
        ..KeyInfo::new("web", &Permission::ALL)
    };
    let limited = world.shop.create_key(limited).await.unwrap();
    let post =
        async |key: &str, path: &str, body| world.call_with(key, &[], "POST", path, body).await;
    let proposer = json!({ "label": "web", "permissions": ["cancreatenonapprovedpullpayments"] });
    assert_eq!(post(&limited, "/api-keys", proposer).await.0, 403);
    let own = Pull::of(&world, post(&limited, PULLS, request(json!({}))).await);
    let other =
        Pull::of(&world, post(&web_key(&world, "plugin").await, PULLS, request(json!({}))).await);
    assert!(own.claim("lnown").await && other.claim("lnother").await);
    let decision = json!({ "name": "Ana", "reason": "ours" });
    assert_eq!(post(&limited, &other.payout, json!({})).await.0, 403);
    assert_eq!(post(&limited, &format!("{}/release", other.payout), decision).await.0, 403);
    assert_eq!(post(&limited, &own.payout, json!({})).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_approves_no_later_claim_and_an_archive_keeps_a_late_success() {
    let world = World::with_lightning().await;
    let pull = Pull::new(&world, json!({})).await;
    assert!(pull.claim("lnseen").await);
    assert_eq!(world.call("POST", &format!("{}/reject", pull.payout), json!({})).await.0, 200);
    assert!(pull.claim("lnhang").await);
    let decision = json!({ "name": "Ana", "reason": "the first claim" });
    assert_eq!(world.call("POST", &format!("{}/release", pull.payout), decision).await.0, 409);

    assert_eq!(pull.approve(1).await, 200);
    pull.until(|it| matches!(it, TransferState::Sending { .. })).await;
    let order = sha256::Hash::hash(b"lnhang");
    world.shop.finish(order, Outcome::Failed { problem: Problem::NoRoute }).await.unwrap();
    assert_eq!(pull.archive().await, 200);
    world.shop.finish(order, Outcome::Paid { fee: Msat::ZERO, preimage: [1; 32] }).await.unwrap();
    assert!(is_sent(&pull.state()));
}
