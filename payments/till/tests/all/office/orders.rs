//! All pages and the books tell the same story of an order, while the rate moves.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use rust_decimal::Decimal;
use serde_json::{Value, json};
use warpline_money::{PaymentState, TransferState};
use warpline_till::{InvoiceId, Role};

use super::{Reply, Visitor};
use crate::{
    journal::{number, rows},
    refunds::key,
    world::{Via, World},
};

const POS: &str = "/office/pos";

fn path(id: InvoiceId) -> String {
    format!("/office/invoices/{id}")
}

impl World {
    /// A page for payers, without its markup and with plain spaces.
    async fn payer_reads(&self, path: &str) -> Reply {
        let (status, html) = self.page(path).await;
        Reply { status, headers: Default::default(), html }
    }

    /// A shop with Lightning that sees each block at once.
    async fn with_both_networks() -> Self {
        let mut world = Self::watching(&[Via::Node]).await;
        world.node = Some(Arc::default());
        world.restart(|_| {}).await;
        world
    }

    /// Pays on-chain, and waits until that is final.
    async fn pay_finally(&self, id: InvoiceId, sat: u64) {
        let count = || self.record(id).invoice.final_payments(self.shop.height()).count();
        let before = count();
        self.pay(id, sat);
        self.bitcoin.mine(6);
        self.until("a final payment", || {
            count() > before && self.shop.height() == self.bitcoin.height()
        })
        .await;
    }

    /// Claims a refund by Lightning, and waits until it has left.
    async fn claim(&self, refund: &Value) {
        let key = key(refund);
        self.post(&format!("/refund/{key}"), &format!("to=ln{key}")).await;
        self.until_page(key, "The money was sent.").await;
    }
}

fn custom_refund(euros: u32) -> Value {
    json!({ "refundVariant": "Custom", "customAmount": euros, "customCurrency": "EUR" })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refund_has_one_amount_everywhere() {
    let mut world = World::with_lightning().await;
    let rate = world.move_rates(80_000).await;
    let id = world.order("100", json!({ "orderId": "1042" })).await;
    world.pay_by_lightning(id, 125_000).await;
    rate.store(64_000, Ordering::Relaxed);
    world.restart(|_| {}).await;
    world.advance(600);
    let refund = world.refund(id, custom_refund(30)).await.1;
    let payout = format!("/office/payouts/{}", refund["id"].as_str().unwrap());
    let mut owner = world.user("olga", Role::Owner).await;
    owner.get(&path(id)).shows("Being refunded 46 875 sat (30.00 EUR)").lacks("37 500");
    world.payer_reads(&format!("/refund/{}", key(&refund))).await.shows("46 875 sat 30.00 EUR");
    world.claim(&refund).await;
    owner.get(&path(id)).shows("Refunded 46 875 sat (30.00 EUR)").lacks("37 500");
    owner.get(&payout).shows("Refunded: 46 875 sat (30.00 EUR)").lacks("37 500");
    owner.get("/office/invoices").shows("partly refunded");
    for page in [format!("/i/{id}"), format!("/i/{id}/receipt")] {
        world.payer_reads(&page).await.shows("Refunded 46 875 sat (30.00 EUR)");
    }
    let books = world.call("GET", "/stores/till/books.csv", Value::Null).await.1.to_string();
    assert!(books.contains("1042,lightning,customers,46875,30.00,EUR"), "{books}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_payment_is_a_refund_of_the_order_that_it_names() {
    let world = World::with_lightning().await;
    let id = world.order("10", json!({ "orderId": "1042" })).await;
    world.pay_by_lightning(id, 20_000).await;
    let terms = json!({ "name": "Refund of order 1042", "amount": "4", "currency": "EUR", "autoApproveClaims": true });
    world.claim(&world.call("POST", "/stores/till/pull-payments", terms).await.1).await;
    let mut owner = world.user("olga", Role::Owner).await;
    owner.get(&path(id)).shows("Refund of order 1042").shows("Refunded 8 000 sat (4.00 EUR)");
    let books = world.call("GET", "/stores/till/books.csv", Value::Null).await.1.to_string();
    assert!(books.contains(",1042,lightning,customers,8000,"), "{books}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_remittance_is_neither_a_refund_nor_a_sale() {
    let world = World::with_lightning().await;
    let (_, record) = world.remittance("lnana").await;
    world.settle(record.id).await;
    let is_sent = |state: &TransferState| matches!(state, TransferState::Sent { .. });
    let has_arrived =
        || world.shop.transfers_of(record.id).unwrap().iter().any(|it| is_sent(&it.state));
    world.until("the remittance", has_arrived).await;
    let mut owner = world.user("olga", Role::Owner).await;
    owner.get(&path(record.id)).shows("Forwarded").lacks("Refunded").lacks("Make the refund");
    let books = world.call("GET", "/stores/till/books.csv?includeTax=true", Value::Null).await.1;
    assert!(rows(books.as_str().unwrap()).iter().all(|row| row["price"].is_empty()), "{books}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payer_reads_what_has_become_of_the_money() {
    let world = World::with_both_networks().await;
    let mut owner = world.user("olga", Role::Owner).await;
    let short = world.order("10", json!({})).await;
    world.pay_by_lightning(short, 5_000).await;
    let page = owner.get(&path(short));
    owner.submit_to(&page, &format!("{}/decision", path(short)), &[("decision", "invalid")]);
    let checkout = format!("/i/{short}");
    world.payer_reads(&checkout).await.shows("5 000 sat (2.50 EUR) arrived");
    let refund = world.refund(short, json!({})).await.1;
    world.payer_reads(&checkout).await.shows("The shop returns your money").lacks("ask for your");
    let refused = world.post(&format!("/refund/{}", key(&refund)), "to=hello").await.1;
    assert!(refused.contains("value=\"hello\""), "{refused}");
    let wallet = world.page(&format!("/refund/{}/wallet?pr=hello", key(&refund))).await.1;
    assert!(wallet.contains("can read"), "{wallet}");
    world.claim(&refund).await;
    world.payer_reads(&checkout).await.shows("The shop has returned your money");

    let twice = world.order("100", json!({ "posData": { "tip": "1.00" } })).await;
    world.payer_reads(&format!("/i/{twice}")).await.shows("Included tip 1.00 EUR");
    world.pay_by_lightning(twice, 200_000).await;
    world.skip(3_600);
    world.pay_finally(twice, 7_000).await;
    world.payer_reads(&format!("/i/{twice}")).await.shows("You paid 7 000 sat too much");
    assert!(owner.get(&path(twice)).html.contains("value=\"excess\" checked"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rest_of_a_payment_is_no_dust() {
    let world = World::new().await;
    let id = world.invoice("22806", "sat").await;
    world.pay(id, 22_556);
    world.until("the payment", || !world.record(id).invoice.payments.is_empty()).await;
    let page = world.payer_reads(&format!("/i/{id}")).await;
    page.shows("the rest: 250 sat").shows("no smaller payment than 546 sat");
    assert!(page.html.contains("?amount=0.00000546\""), "{}", page.html);
    assert_eq!(world.page("/pay").await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_finds_what_the_pages_print() {
    let world = World::with_lightning().await;
    world.order("120", json!({ "orderId": "1123" })).await;
    world.order("1200", json!({ "orderId": "#77" })).await;
    world.order("25", json!({ "orderId": "PEN120" })).await;
    let mut owner = world.user("olga", Role::Owner).await;
    for (typed, order) in [
        ("120 EUR", "1123"),
        ("€120", "1123"),
        ("120,00", "1123"),
        ("240\u{202f}000\u{a0}sat", "1123"),
        ("#1123", "1123"),
        ("Order 1123", "1123"),
        ("1 200.00 EUR", "#77"),
        ("77", "#77"),
        ("50 000 sat", "PEN120"),
        ("pen120", "PEN120"),
    ] {
        let query: String = form_urlencoded::byte_serialize(typed.as_bytes()).collect();
        let page = owner.get(&format!("/office/invoices?q={query}"));
        let found = page.html.split("<bdi>").skip(1).map(|it| it.split('<').next().unwrap());
        assert_eq!(Vec::from_iter(found), [order], "{typed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn staff_cancel_only_unpaid_sales_of_the_counter() {
    let world = World::with_lightning().await;
    let mut staff = world.user("sam", Role::Staff).await;
    let unpaid = super::counter::sold(&world, &staff.submit(POS, &[("amount", "8")])).id;
    let paid = super::counter::sold(&world, &staff.submit(POS, &[("amount", "9")])).id;
    let of_web_shop = world.order("7", json!({})).await;
    let page = staff.get(POS);
    page.shows("8.00 EUR").shows("9.00 EUR").lacks("7.00 EUR");
    world.settle(paid).await;
    let mut cancel = |id| staff.submit_to(&page, &format!("{POS}/{id}/cancel"), &[]);
    cancel(paid).shows("money has arrived");
    cancel(of_web_shop).shows("There is no such page");
    cancel(unpaid).shows("The sale is cancelled");
    assert_eq!(
        [unpaid, paid, of_web_shop].map(|id| world.status(id)),
        ["Invalid", "Settled", "New"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_counter_says_when_it_has_no_rate() {
    let mut world = World::with_lightning().await;
    world.move_rates(0).await;
    let mut staff = world.user("sam", Role::Staff).await;
    staff.submit(POS, &[("amount", "8")]).shows("has no exchange rate").lacks("sat");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_makes_invoices_and_keeps_the_order_of_one_second() {
    let world = World::with_lightning().await;
    let mut owner = world.user("olga", Role::Owner).await;
    let list = "/office/invoices";
    let refused = owner.submit(list, &[("price", "1,500"), ("order", "A")]);
    assert!(refused.html.contains("<details class=\"panel\" open>"), "{}", refused.text());
    for order in 0..20 {
        let fields = [("price", "12,50"), ("order", &order.to_string()), ("description", "Tea")];
        owner.submit(list, &fields).shows("Give its link to the payer").shows("12.50 EUR");
    }
    let page = owner.get(&format!("{list}?q=tea"));
    let shown = page.html.split("<bdi>").skip(1).map(|it| it.split('<').next().unwrap().to_owned());
    assert_eq!(Vec::from_iter(shown), Vec::from_iter((0..20).rev().map(|it| it.to_string())));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_of_the_commands_stays() {
    let world = World::new().await;
    let mut owner = world.user("olga", Role::Owner).await;
    let keys = world.call("GET", "/api-keys", Value::Null).await.1;
    let id = keys[0]["id"].as_str().unwrap();
    let page = owner.get("/office/keys");
    page.shows("replaces it at each start").lacks("Revoke");
    owner.submit_to(&page, &format!("/office/keys/{id}/revoke"), &[]).shows("need this key");
    assert_eq!(world.call("DELETE", &format!("/api-keys/{id}"), Value::Null).await.0, 422);
    assert!(world.accepts(&world.key).await);
}

/// The satoshis and the euros in the row `name` of a page, or zeros if it has none.
fn row(page: &Reply, name: &str) -> [Decimal; 2] {
    let Some((_, rest)) = page.html.split_once(&format!("<dt>{name}</dt>")) else {
        return [Decimal::ZERO; 2];
    };
    let (bitcoin, value) = rest.split("</dd>").next().unwrap().split_once('(').unwrap();
    [bitcoin, value].map(digits)
}

fn digits(text: &str) -> Decimal {
    number(&text.replace(|it: char| !it.is_ascii_digit() && it != '.', ""))
}

/// Pays without a block. The payer then spends the coins elsewhere, or replaces the payment by a smaller one.
async fn pay_and_replace(world: &World, id: InvoiceId, is_taken_back: bool) {
    let count =
        |state| world.record(id).invoice.payments.iter().filter(|it| it.state == state).count();
    let gone = count(PaymentState::Gone);
    let known = world.record(id).invoice.payments.len();
    let first = world.pay(id, 150_000);
    world.until("the payment", || world.record(id).invoice.payments.len() > known).await;
    if is_taken_back {
        assert!(world.bitcoin.forget(first));
    } else {
        let address = world.record(id).address.unwrap().assume_checked();
        world.bitcoin.replace(first, &address, bitcoin::Amount::from_sat(20_000)).unwrap();
    }
    world.bitcoin.mine(6);
    let is_seen = || {
        let invoice = world.record(id).invoice;
        invoice.payments.len() == known + 1 + usize::from(!is_taken_back)
            && count(PaymentState::Gone) > gone
            && world.shop.height() == world.bitcoin.height()
            && invoice.is_final(world.shop.height())
    };
    world.until("the replacement", is_seen).await;
}

/// Compares the pages of each order with the journal.
async fn compare(world: &World, owner: &mut Visitor, orders: &[InvoiceId]) {
    let journal = world.call("GET", "/stores/till/books.csv?journal", Value::Null).await.1;
    let journal = rows(journal.as_str().unwrap());
    for (order, &id) in orders.iter().enumerate() {
        let booked = |side: &str| {
            let is_wanted = |it: &&BTreeMap<String, String>| {
                it["order"] == order.to_string() && it[side] == "customers"
            };
            ["satoshis", "value"].map(|cell| {
                journal.iter().filter(is_wanted).map(|it| number(&it[cell])).sum::<Decimal>()
            })
        };
        let office = owner.get(&path(id));
        let checkout = world.payer_reads(&format!("/i/{id}")).await;
        assert_eq!(row(&office, "Received"), booked("from"), "{}", office.text());
        for page in [&office, &checkout] {
            assert_eq!(row(page, "Refunded"), booked("to"), "{}", page.text());
        }
        assert_eq!(row(&office, "Being refunded"), row(&checkout, "Being refunded"));
        let api = world.call("GET", &format!("/stores/till/invoices/{id}"), Value::Null).await.1;
        let badge = format!(">{}</span>", api["status"].as_str().unwrap());
        assert!(office.html.contains(&badge), "{api}");
        // The API rounds the sum down, and the journal rounds each payment.
        let difference = number(api["paidAmount"].as_str().unwrap()) - booked("from")[1];
        assert!(difference.abs() < Decimal::new(5, 2), "{api}");
        let can_settle = api["availableStatusesForManualMarking"][0] == "Settled";
        assert_eq!(can_settle, office.html.contains("value=\"settled\""), "{api}");
        if api["status"] == "Settled" {
            let receipt = world.payer_reads(&format!("/i/{id}/receipt")).await;
            assert_eq!(row(&receipt, "Refunded"), booked("to"), "{}", receipt.text());
        }
        let mut sent = [Decimal::ZERO; 2];
        for refund in world.shop.transfers_of(id).unwrap() {
            let page =
                world.payer_reads(&format!("/refund/{}", refund.kind.claim_key().unwrap())).await;
            if page.text().contains("The money was sent") {
                let after =
                    |start: &str| page.html.split_once(start).unwrap().1.split('<').next().unwrap();
                sent[0] += digits(after("<p class=\"amount\">"));
                sent[1] += digits(after("<p class=\"soft\">"));
            }
        }
        assert_eq!(sent, booked("to"));
    }
}

/// Takes one of the actions that the invoice's page offers. It must succeed.
fn act(owner: &mut Visitor, id: InvoiceId, random: &mut StdRng) {
    let page = owner.get(&path(id));
    let actions = [
        ("decision", "decision", "settled"),
        ("decision", "decision", "invalid"),
        ("decision", "decision", "keep"),
        ("refund", "wish", "paid"),
        ("refund", "wish", "priced"),
        ("refund", "wish", "excess"),
    ];
    let is_offered = |(_, name, value): &(&str, &str, &str)| {
        page.html.contains(&format!("name=\"{name}\" value=\"{value}\""))
    };
    let offered: Vec<_> = actions.into_iter().filter(is_offered).collect();
    if offered.is_empty() {
        return;
    }
    let (form, name, value) = offered[random.random_range(0..offered.len())];
    let reply = owner.submit_to(&page, &format!("{}/{form}", path(id)), &[(name, value)]);
    assert!(reply.html.contains("notice good"), "{value} on {}: {}", page.text(), reply.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pages_agree_with_the_journal_after_each_step_of_random_histories() {
    let mut random = StdRng::seed_from_u64(1);
    let mut world = World::with_both_networks().await;
    let rate = world.move_rates(50_000).await;
    let mut orders = Vec::new();
    for order in 0..6 {
        orders.push(world.order("100", json!({ "orderId": order })).await);
    }
    let mut owner = world.user("olga", Role::Owner).await;
    for step in 0..120 {
        let id = orders[random.random_range(0..orders.len())];
        let unclaimed = world
            .shop
            .transfers_of(id)
            .unwrap()
            .into_iter()
            .find(|it| it.state == TransferState::OPEN);
        match (random.random_range(0..14), unclaimed) {
            (0..3, _) => {
                world.pay_finally(id, [40_000, 160_000, 200_000][random.random_range(0..3)]).await
            }
            (3..6, Some(refund)) => {
                let link = world.shop.refund_link(refund.kind.claim_key().unwrap());
                world.claim(&json!({ "viewLink": link })).await;
            }
            (6, Some(refund)) => {
                let payout = format!("/office/payouts/{}", refund.id);
                owner.submit(&payout, &[("decision", "cancel")]).shows("The payout is cancelled");
            }
            (7, _) => drop(world.refund(id, custom_refund(3)).await),
            (8, _) => {
                rate.store(random.random_range(40_000..70_000), Ordering::Relaxed);
                world.skip(200);
            }
            (9..11, _) => pay_and_replace(&world, id, random.random()).await,
            _ => act(&mut owner, id, &mut random),
        }
        if step % 40 == 39 {
            world.restart(|_| {}).await;
            owner = world.user(&format!("owner{step}"), Role::Owner).await;
        }
        compare(&world, &mut owner, &orders).await;
    }
}
