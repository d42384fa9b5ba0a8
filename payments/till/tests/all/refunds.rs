//! Money that the shop sends.

use std::{ops::RangeInclusive, sync::Arc};

use alloy_primitives::Address;
use bitcoin::hashes::{Hash as _, sha256};
use serde_json::{Value, json};
use warpline_coin::Accounts;
use warpline_harness::eventually;
use warpline_money::Msat;
use warpline_till::{
    Clock, CoinPayout, InvoiceId, KeyInfo, Lightning, LightningPayment, LightningWish, Outcome,
    Permission, Problem, Rates, RefundKey, Requested, Shop, open_store, pages,
};

use crate::{gate::request, node::FakeNode, world::World};

impl World {
    /// An invoice that was paid by Lightning.
    pub(crate) async fn paid_invoice(&self, sat: u64) -> InvoiceId {
        let id = self.invoice(&sat.to_string(), "sat").await;
        let payment_hash = self.record(id).requests[0].payment_hash;
        let amount = Msat::from_sat(sat);
        let payment = LightningPayment { payment_hash, amount, fee: Msat::ZERO };
        self.shop.receive(payment).await.unwrap();
        id
    }

    pub(crate) async fn refund(&self, invoice: InvoiceId, body: Value) -> (u16, Value) {
        self.call("POST", &format!("/stores/till/invoices/{invoice}/refund"), body).await
    }

    /// A refund that the customer has not taken yet.
    pub(crate) async fn open_refund(&self, sat: u64) -> RefundKey {
        let (status, refund) = self.refund(self.paid_invoice(sat).await, json!({})).await;
        assert_eq!(status, 200, "{refund}");
        key(&refund)
    }

    /// Waits until the page of a refund contains a text.
    pub(crate) async fn until_page(&self, refund: RefundKey, expected: &str) {
        eventually!(format!("`{expected}` for {:?}", self.shop.refund(refund)), {
            let (status, page) = self.page(&format!("/refund/{refund}")).await;
            assert_eq!(status, 200);
            page.contains(expected)
        });
    }

    pub(crate) fn payments(&self) -> Vec<(String, Msat)> {
        self.node.as_ref().unwrap().paid.lock().clone()
    }
}

/// The key of a refund's page.
pub(crate) fn key(refund: &Value) -> RefundKey {
    refund["viewLink"].as_str().unwrap().rsplit('/').next().unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_customer_takes_a_refund_once() {
    let world = World::with_lightning().await;
    let id = world.open_refund(5_000).await;
    let path = format!("/refund/{id}");
    let page = world.post(&path, "to=nonsense").await.1;
    assert!(page.contains("5\u{202f}000 sat"), "{page}");
    world.until_page(id, "This is not an address that the shop can read.").await;
    world.post(&path, "to=lnfail").await;
    world.until_page(id, "There is no way to this node.").await;
    // The customer opens the page twice, and sends both forms.
    for form in ["to=lnfirst", "to=lnsecond"] {
        world.post(&path, form).await;
    }
    world.until_page(id, "The money was sent.").await;
    world.post(&path, "to=lnthird").await;
    // The wallet reports the failure of an earlier payment again.
    let failed = Outcome::Failed { problem: Problem::Uncoded("late".to_owned()) };
    world.shop.finish(sha256::Hash::hash(b"lnfail"), failed).await.unwrap();
    world.until_page(id, "The money was sent.").await;
    assert_eq!(world.payments(), [("lnfirst".to_owned(), Msat::from_sat(5_000))]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_software_of_the_shop_learns_about_refunds() {
    let mut world = World::with_lightning().await;
    let (url, received) = world.receiver(&[]).await;
    world.shop.notify(&url, &["PayoutUpdated"]).await.unwrap();
    let id = world.open_refund(5_000).await;
    world.post(&format!("/refund/{id}"), "to=lnfail").await;
    world.until_page(id, "There is no way to this node.").await;
    world.post(&format!("/refund/{id}"), "to=lncustomer").await;
    let states = || {
        let bodies = received.lock().iter().map(|(_, body, _)| body.clone()).collect::<Vec<_>>();
        let events = bodies.iter().map(|body| serde_json::from_str::<Value>(body).unwrap());
        events.map(|event| event["payoutState"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    world.until("all notifications", || states().len() == 5).await;
    let (open, busy) = ("AwaitingDestination", "InProgress");
    assert_eq!(states(), [open, busy, open, busy, "Completed"]);
}

/// LDK can do this after a crash.
#[tokio::test(flavor = "multi_thread")]
async fn a_payment_can_arrive_after_its_failure_was_reported() {
    let world = World::with_lightning().await;
    let id = world.open_refund(5_000).await;
    world.post(&format!("/refund/{id}"), "to=lnfail").await;
    world.until_page(id, "There is no way to this node.").await;
    let paid = Outcome::Paid { fee: Msat::ZERO, preimage: [2; 32] };
    world.shop.finish(sha256::Hash::hash(b"lnfail"), paid).await.unwrap();
    world.until_page(id, "The money was sent.").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_lightning_invoice_pays_only_one_refund() {
    let world = World::with_lightning().await;
    let (first, second) = (world.open_refund(5_000).await, world.open_refund(5_000).await);
    world.post(&format!("/refund/{first}"), "to=lnsame").await;
    world.until_page(first, "The money was sent.").await;
    world.post(&format!("/refund/{second}"), "to=lnsame").await;
    world.until_page(second, "This invoice was used before.").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_sees_a_refund_cannot_take_it() {
    let world = World::with_lightning().await;
    let key = world.open_refund(5_000).await;
    let viewer = KeyInfo::new("accountant", &[Permission::View]);
    let viewer = world.shop.create_key(viewer).await.unwrap();
    let seen = world.call_with(&viewer, &[], "GET", "/stores/till/payouts", Value::Null).await.1;
    assert_eq!(seen[0]["state"], "AwaitingDestination");
    assert!(!seen.to_string().contains(&key.to_string()), "{seen}");
    let id = seen[0]["id"].as_str().unwrap();
    assert_eq!(world.page(&format!("/refund/{id}")).await.0, 404);
}

/// One key for the requests of a day is a mistake that clients make.
#[tokio::test(flavor = "multi_thread")]
async fn a_key_belongs_to_one_refund() {
    let world = World::with_lightning().await;
    let refund = async |invoice: InvoiceId, body: &Value| {
        let path = format!("/stores/till/invoices/{invoice}/refund");
        world.call_with(&world.key, &[("idempotency-key", "1")], "POST", &path, body.clone()).await
    };
    let (first, second) = (world.paid_invoice(5_000).await, world.paid_invoice(5_000).await);
    let too_much = json!({ "refundVariant": "Custom", "customAmount": 1 });
    for _ in 0..2 {
        assert_eq!(refund(first, &too_much).await.0, 422, "a refused request uses up no key");
    }
    let (status, refunded) = refund(first, &json!({})).await;
    assert_eq!(status, 200);
    assert_eq!(refund(first, &json!({})).await.1, refunded);
    assert_eq!(refund(second, &json!({})).await.0, 409);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invoice_returns_no_more_than_it_got() {
    let world = World::with_lightning().await;
    let invoice = world.paid_invoice(5_000).await;
    let part =
        |sat| json!({ "refundVariant": "Custom", "customAmount": sat, "customCurrency": "sat" });
    let (status, first) = world.refund(invoice, part(4_000)).await;
    assert_eq!((status, &first["amount"]), (200, &json!("0.00004")));
    let (status, error) = world.refund(invoice, part(1_001)).await;
    assert_eq!(status, 422);
    assert_eq!(error["message"], "at most 1000 sat of this invoice can be returned");
    // A refund that the merchant withdraws can be made again.
    let path = format!("/stores/till/payouts/{}", first["id"].as_str().unwrap());
    assert_eq!(world.call("DELETE", &path, Value::Null).await.0, 200);
    assert_eq!(world.call("DELETE", &path, Value::Null).await.0, 409);
    assert_eq!(world.refund(invoice, part(5_000)).await.0, 200);
    let page = world.post(&format!("/refund/{}", key(&first)), "to=lnlate").await;
    assert!(page.1.contains("no longer valid"), "{}", page.1);
    assert_eq!(world.payments(), []);
}

/// Otherwise a payer could take the refund, and spend the coins elsewhere.
#[tokio::test(flavor = "multi_thread")]
async fn coins_without_a_confirmation_are_not_returned() {
    let world = World::with_lightning().await;
    let id = world.invoice("100", "EUR").await;
    world.pay(id, 200_000);
    world.until_status(id, "Processing").await;
    assert_eq!(world.refund(id, json!({})).await.0, 409);
    let path = format!("/stores/till/invoices/{id}/status");
    assert_eq!(world.call("POST", &path, json!({ "status": "Invalid" })).await.0, 200);
    assert_eq!(world.refund(id, json!({})).await.0, 422);
    world.bitcoin.mine(1);
    let is_final = || world.record(id).invoice.final_payments(world.shop.height()).next().is_some();
    world.until("a confirmation", is_final).await;
    let params = json!({ "refundVariant": "CurrentRate" });
    assert_eq!(world.refund(id, params).await.1["amount"], "0.002");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merchant_without_lightning_pays_refunds_by_hand() {
    let world = World::new().await;
    let invoice = world.invoice("100", "EUR").await;
    world.pay(invoice, 200_000);
    world.bitcoin.mine(1);
    world.until_status(invoice, "Settled").await;
    let refund = world.refund(invoice, json!({})).await.1;
    let id = key(&refund);
    world.post(&format!("/refund/{id}"), "to=ana@example.org").await;
    world.until_page(id, "This shop pays only to bitcoin addresses.").await;
    let form = "to=BITCOIN:BCRT1QW508D6QEJXTDG4Y5R3ZARVARY0C5XW7KYGT080?amount=1";
    world.post(&format!("/refund/{id}"), form).await;
    world.until_page(id, "The shop will send the money").await;
    let path = format!("/stores/till/payouts/{}", refund["id"].as_str().unwrap());
    assert_eq!(world.call("GET", &path, Value::Null).await.1["state"], "AwaitingPayment");
    let path = format!("{path}/mark-paid");
    assert_eq!(world.call("POST", &path, Value::Null).await.1["state"], "Completed");
    world.until_page(id, "The money was sent.").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_under_way_is_not_repeated_after_a_restart() {
    let mut world = World::with_lightning().await;
    let id = world.open_refund(5_000).await;
    world.post(&format!("/refund/{id}"), "to=lnhang").await;
    world.until("a payment", || !world.payments().is_empty()).await;
    world.restart(|_| {}).await;
    world.post(&format!("/refund/{id}"), "to=lnother").await;
    world.until_page(id, "on its way").await;
    let paid = Outcome::Paid { fee: Msat::ZERO, preimage: [2; 32] };
    world.shop.finish(sha256::Hash::hash(b"lnhang"), paid).await.unwrap();
    world.until_page(id, "The money was sent.").await;
    assert_eq!(world.payments().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_request_pays_once() {
    let world = World::with_lightning().await;
    let body = json!({ "destination": "lnfriend", "amount": "0.00002", "approved": true });
    let path = "/stores/till/payouts";
    assert_eq!(world.call("POST", path, body.clone()).await.0, 400, "without a key");
    let pay = async |key, body: &Value| {
        let headers = [("idempotency-key", key)];
        world.call_with(&world.key, &headers, "POST", path, body.clone()).await
    };
    let (status, first) = pay("1", &body).await;
    assert_eq!((status, &first["state"]), (200, &json!("InProgress")));
    assert_eq!(pay("1", &body).await.1["id"], first["id"]);
    assert_eq!(pay("1", &json!({ "destination": "lnother" })).await.0, 409);
    let (status, error) = pay("2", &json!({ "destination": "lnmuch", "amount": "0.01" })).await;
    assert_eq!(
        (status, &error["message"]),
        (422, &json!("the Lightning node can send 900000 sat now"))
    );
    world.until("paid", || !world.payments().is_empty()).await;
    assert_eq!(world.payments(), [("lnfriend".to_owned(), Msat::from_sat(2_000))]);
}

/// The software of a shop is attacked more often than the shop itself.
#[tokio::test(flavor = "multi_thread")]
async fn a_stolen_key_spends_little() {
    let world = World::with_lightning().await;
    let invoice = world.paid_invoice(50_000).await;
    let path = format!("/stores/till/invoices/{invoice}/refund");
    let seller = KeyInfo::new("seller", &[Permission::Sell, Permission::View, Permission::Manage]);
    let seller = world.shop.create_key(seller).await.unwrap();
    assert_eq!(world.call_with(&seller, &[], "POST", &path, json!({})).await.0, 403);
    let new = json!({ "label": "mine", "permissions": ["pay"], "maxPerDay": 10_000 });
    assert_eq!(world.call_with(&seller, &[], "POST", "/api-keys", new.clone()).await.0, 403);

    let limited = KeyInfo {
        max_per_day: Some(Msat::from_sat(10_000)),
        ..KeyInfo::new("refunds", &[Permission::Manage, Permission::Pay])
    };
    let limited = world.shop.create_key(limited).await.unwrap();
    let refund = async |key: &str, sat: u32| {
        let body =
            json!({ "refundVariant": "Custom", "customAmount": sat, "customCurrency": "sat" });
        world.call_with(key, &[], "POST", &path, body).await.0
    };
    assert_eq!(refund(&limited, 10_000).await, 403, "the fee counts, too");
    assert_eq!(refund(&limited, 5_000).await, 200);
    assert_eq!(refund(&limited, 5_000).await, 403);
    // Another key would raise the limit.
    assert_eq!(world.call_with(&limited, &[], "POST", "/api-keys", new).await.0, 403);
    world.advance(24 * 3_600 + 1);
    assert_eq!(refund(&limited, 5_000).await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn wallets_pay_and_withdraw_on_their_own() {
    let world = World::with_lightning().await;
    let load =
        async |path: String| -> Value { serde_json::from_str(&world.page(&path).await.1).unwrap() };
    let path = "/.well-known/lnurlp/ana";
    let terms = load(path.to_owned()).await;
    assert_eq!(terms["tag"], "payRequest");
    assert_eq!(terms["callback"], format!("https://shop.example{path}"));
    assert!(terms["metadata"].as_str().unwrap().contains("ana@shop.example"));
    let invoice = load(format!("{path}?amount=5000000")).await;
    assert!(invoice["pr"].as_str().unwrap().starts_with("lnbcrt"), "{invoice}");
    assert_eq!(load(format!("{path}?amount=1")).await["status"], "ERROR");
    assert_eq!(load("/.well-known/lnurlp/Ana%3Cb%3E".to_owned()).await["status"], "ERROR");

    let id = world.open_refund(5_000).await;
    assert!(world.page(&format!("/refund/{id}")).await.1.contains("lightning:LNURL1"));
    let path = format!("/refund/{id}/wallet");
    let terms = load(path.clone()).await;
    assert_eq!(
        (&terms["tag"], &terms["maxWithdrawable"]),
        (&json!("withdrawRequest"), &json!(5_000_000))
    );
    assert_eq!(load(format!("{path}?k1={id}&pr=lnwallet")).await, json!({ "status": "OK" }));
    assert_eq!(load(format!("{path}?k1={id}&pr=lnother")).await["status"], "ERROR");
    world.until_page(id, "The money was sent.").await;
    assert_eq!(world.payments(), [("lnwallet".to_owned(), Msat::from_sat(5_000))]);
}

/// A node that receives only some amounts.
struct Narrow(RangeInclusive<Msat>);

impl Lightning for Narrow {
    fn request(&self, params: LightningWish) -> Requested {
        FakeNode::default().request(params)
    }

    fn offer(&self) -> Option<String> {
        None
    }

    fn receivable(&self) -> RangeInclusive<Msat> {
        self.0.clone()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wallet_learns_the_amounts_that_the_node_can_receive() {
    let mut world = World::new().await;
    for (least, most, expected) in [
        (10_000, 50_000, json!([10_000_000, 50_000_000, null])),
        (1, 0, json!([null, null, "ERROR"])),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let (config, store) = (world.shop.config().clone(), open_store(directory.path()).unwrap());
        let node = Arc::new(Narrow(Msat::from_sat(least)..=Msat::from_sat(most)));
        let shop = Shop::open(config, store, Clock::system(), Rates::fixed(1.into()), Some(node));
        let pages = world.serve(pages::routes(shop.await.unwrap())).await;
        let load = async |query: &str| -> Value {
            let url = format!("{pages}/.well-known/lnurlp/ana{query}");
            request(url, vec![]).await.body().parse().unwrap()
        };
        let terms = load("").await;
        assert_eq!(json!([terms["minSendable"], terms["maxSendable"], terms["status"]]), expected);
        assert_eq!(load("?amount=1000000").await["status"], "ERROR");
    }
}

/// Otherwise the customer could pay only the rest, and get everything for it.
#[tokio::test(flavor = "multi_thread")]
async fn an_invoice_that_can_still_be_paid_is_not_refunded() {
    let world = World::with_lightning().await;
    let id = world.invoice("10000", "sat").await;
    world.pay_part(&world.record(id), 4_000_000).await;
    let (status, refusal) = world.refund(id, json!({})).await;
    assert!(status == 409 && refusal.to_string().contains("is not complete"), "{refusal}");
    world.advance(1_000);
    world.until_status(id, "Expired").await;
    assert_eq!(world.refund(id, json!({})).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_amount_in_a_currency_needs_payments_that_cover_it() {
    let world = World::with_lightning().await;
    let unpaid = world.invoice("100", "EUR").await;
    let worthless = world.invoice("100", "EUR").await;
    world.pay_by_lightning(worthless, 1).await;
    let unconfirmed = world.invoice("100", "EUR").await;
    world.pay(unconfirmed, 100_000);
    world.until("the payment", || !world.record(unconfirmed).invoice.payments.is_empty()).await;
    world.advance(3_600);
    for invoice in [unpaid, worthless, unconfirmed] {
        let terms =
            json!({ "refundVariant": "Custom", "customAmount": 30, "customCurrency": "EUR" });
        let refusal = world.refund(invoice, terms).await.1.to_string();
        assert!(refusal.contains("of this invoice can be returned"), "{refusal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refund_goes_to_no_address_of_the_shop() {
    let mut world = World::new().await;
    let addresses = Accounts::new(&[7; 64]).addresses();
    let first_account = addresses.get(0);
    let coins = CoinPayout { addresses, chain_id: 1 };
    world.reopen(|_| {}, |config| config.coins = Some(coins)).await;
    let invoice = world.invoice("100", "EUR").await;
    world.pay(invoice, 200_000);
    world.bitcoin.mine(1);
    world.until_status(invoice, "Settled").await;
    let record = world.record(invoice);
    let address = record.address.unwrap().assume_checked();
    let refund = key(&world.refund(invoice, json!({})).await.1);
    let path = format!("/refund/{refund}");
    for to in [
        address.to_string(),
        format!("BITCOIN:{address:#}"),
        record.account.unwrap().address.to_string(),
        first_account.to_string(),
    ] {
        let page = world.post(&path, &format!("to={to}")).await.1;
        assert!(page.contains("This address belongs to the shop itself"), "{to}: {page}");
    }
    world.post(&path, &format!("to={ADDRESS}")).await;
    world.until_page(refund, "The shop will send the money to this address.").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merchant_returns_coins_by_hand() {
    let mut world = World::new().await;
    let coins = CoinPayout { addresses: Accounts::new(&[7; 64]).addresses(), chain_id: 1 };
    world.reopen(|_| {}, |config| config.coins = Some(coins)).await;
    let invoice = world.invoice("100", "EUR").await;
    world.pay(invoice, 200_000);
    world.bitcoin.mine(1);
    world.until_status(invoice, "Settled").await;
    let refund = world.refund(invoice, json!({})).await.1;
    let account = format!("to={}", Address::repeat_byte(2));
    world.post(&format!("/refund/{}", key(&refund)), &account).await;
    world.until_page(key(&refund), "The shop will send the money to this address.").await;
    let path = format!("/stores/till/payouts/{}/mark-paid", refund["id"].as_str().unwrap());
    assert_eq!(world.call("POST", &path, Value::Null).await.0, 200);
    let books = world.call("GET", "/stores/till/books.csv", Value::Null).await.1;
    assert!(books.as_str().unwrap().contains(",chain,customers,200000,"), "{books}");
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_and_forms_with_too_many_values_are_refused() {
    let world = World::new().await;
    let body = json!({ "amount": "1", "currency": "EUR", "more": vec![0; 40_000] });
    for path in ["/stores/till/invoices", "/stores/till/payouts", "/stores/till/webhooks"] {
        let (_, answer) = world.call("POST", path, body.clone()).await;
        assert!(answer.to_string().contains("too many JSON values"), "{path}: {answer}");
    }
    assert_eq!(world.post("/refund/a", &("a&".repeat(32 << 10) + "a")).await.0, 413);
}

const ADDRESS: &str = "bcrt1qw508d6qejxtdg4y5r3zarvary0c5xw7kygt080";

#[tokio::test(flavor = "multi_thread")]
async fn a_refund_does_not_outlive_its_payment() {
    let mut world = World::with_lightning().await;
    let invoice = world.invoice("100", "EUR").await;
    let payment = world.pay(invoice, 200_000);
    world.bitcoin.mine(1);
    world.until_status(invoice, "Settled").await;
    let part =
        json!({ "refundVariant": "Custom", "customAmount": 50_000, "customCurrency": "sat" });
    let (by_hand, open) =
        (world.refund(invoice, part.clone()).await.1, world.refund(invoice, part).await.1);
    world.post(&format!("/refund/{}", key(&by_hand)), &format!("to={ADDRESS}")).await;
    world.until_page(key(&by_hand), "The shop will send the money").await;

    world.bitcoin.remove_blocks(1);
    assert!(world.bitcoin.forget(payment));
    world.bitcoin.mine_empty(2);
    let is_lost = |world: &World| {
        world.record(invoice).invoice.final_payments(world.shop.height()).count() == 0
    };
    world.until_later("a lost payment", || is_lost(&world)).await;
    world.post(&format!("/refund/{}", key(&open)), "to=lncustomer").await;
    let path =
        |refund: &Value, action| format!("/payouts/{}{action}", refund["id"].as_str().unwrap());
    let decision = json!({ "name": "Ana", "reason": "checked" });
    for refund in [&by_hand, &open] {
        world.until_page(key(refund), "has to confirm the payment").await;
        let held = world.call("GET", &path(refund, ""), Value::Null).await.1;
        assert!(held["problem"].as_str().unwrap().contains("no longer cover"), "{held}");
        let (status, error) = world.call("POST", &path(refund, "/release"), decision.clone()).await;
        assert!(status == 409 && error.to_string().contains("no longer cover"), "{error}");
    }
    assert_eq!(world.payments(), []);
    // A restore changes the reasons of both holds.
    let backup = world.backup().await;
    world.restore(&backup).await;
    // The merchant can have paid only the first one before the hold.
    assert_eq!(world.call("POST", &path(&open, "/mark-paid"), Value::Null).await.0, 409);
    assert_eq!(world.call("POST", &path(&by_hand, "/mark-paid"), Value::Null).await.0, 200);

    world.pay(invoice, 200_000);
    world.bitcoin.mine(1);
    world.until_later("a new payment", || !is_lost(&world)).await;
    assert_eq!(world.call("POST", &path(&open, "/release"), decision).await.0, 200);
    world.until_page(key(&open), "The money was sent.").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_customer_learns_at_once_what_is_wrong_with_an_address() {
    let mut world = World::with_lightning().await;
    let coins = CoinPayout { addresses: Accounts::new(&[7; 64]).addresses(), chain_id: 1 };
    world.reopen(|_| {}, |config| config.coins = Some(coins)).await;
    let path = format!("/refund/{}", world.open_refund(5_000).await);
    for (to, cause) in [
        ("hello", "not an address that the shop can read"),
        (&ADDRESS.replace("080", "08q"), "bitcoin address has a typing error"),
        ("bc1qw508d6qejxtdg4y5r3zarvary0c5xw7kv8f3t4", "another network"),
        ("1BoatSLRHtKNngkdXEeobR76b53LETtpyt", "bitcoin address has a typing error"),
        ("0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAee", "account has a typing error"),
    ] {
        let page = world.post(&path, &format!("to={to}")).await.1;
        assert!(page.contains(cause), "{to}: {page}");
    }
    let log = world.call("GET", "/stores/till/audit.csv", Value::Null).await.1.to_string();
    assert!(log.contains("refund failed") && !log.contains("refund allowed"), "{log}");
}
