//! What an owner sees and does, and the mistakes that the forms refuse.

use std::time::Duration;

use serde_json::{Value, json};
use warpline_harness::wait_until;
use warpline_money::{Decision, Msat, TransferState};
use warpline_till::{InvoiceId, Role, Transfer};

use super::{HOSTILE, PASSWORD};
use crate::world::{START, World};

const DAY_S: u32 = 24 * 3_600;

fn path(id: InvoiceId) -> String {
    format!("/office/invoices/{id}")
}

impl World {
    /// A refund that a customer has claimed for `to`, once it waits for the merchant.
    pub(super) async fn waiting_refund(&self, refund: Transfer, to: &str) -> String {
        let Some(key) = refund.kind.claim_key() else { panic!("{refund:?}") };
        let about = json!({ "name": HOSTILE }).as_object().unwrap().clone();
        assert!(self.shop.take_refund(key, to, about).await.unwrap());
        let state = || self.shop.transfer(refund.id).unwrap().unwrap().state;
        self.until("a decision", || {
            matches!(state(), TransferState::Held { .. } | TransferState::ByHand { .. })
        })
        .await;
        format!("/office/payouts/{}", refund.id)
    }

    /// A refund that a web shop has offered, and that needs an approval.
    pub(super) async fn offered_refund(&self, name: &str) -> Transfer {
        let body =
            json!({ "name": name, "amount": "5", "currency": "EUR", "autoApproveClaims": false });
        let (status, made) = self.call("POST", "/stores/till/pull-payments", body).await;
        assert_eq!(status, 200, "{made}");
        self.shop.refund(crate::refunds::key(&made)).unwrap().unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refunded_payment_becomes_no_sale() {
    let world = World::with_lightning().await;
    let id = world.order("10", json!({})).await;
    world.advance(3_600);
    world.pay_by_lightning(id, 20_000).await;
    let mut owner = world.user("olga", Role::Owner).await;
    owner.get(&path(id)).shows("Accept the payment");
    let refund = world.refund(id, json!({})).await.1;
    let page = owner.get(&path(id));
    page.shows("this invoice is no sale");
    assert!(!page.html.contains("value=\"settled\""), "{}", page.html);
    let status = format!("/stores/till/invoices/{id}/status");
    let settle = || world.call("POST", &status, json!({ "status": "Settled" }));
    assert_eq!(settle().await.0, 409);
    let payout = format!("/stores/till/payouts/{}", refund["id"].as_str().unwrap());
    assert_eq!(world.call("DELETE", &payout, Value::Null).await.0, 200);
    assert_eq!(settle().await.1["status"], "Settled");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_overview_adds_up_the_days_of_the_shops_time_zone() {
    let world = World::with_lightning().await;
    // The tests start at 07:06 UTC, which is 21:06 of the day before on Hawaii.
    assert_eq!(START % u64::from(DAY_S) / 60, 7 * 60 + 6);
    world.pay_by_lightning(world.order("1000", json!({})).await, 2_000_000).await;
    world.skip(4 * 3_600);
    world.pay_by_lightning(world.order("12.50", json!({})).await, 25_000).await;
    let short = world.order("10", json!({})).await;
    world.pay_by_lightning(short, 15_000).await;
    world.order("99", json!({})).await;
    world.paid_invoice(700).await;
    world.advance(3_600);
    let mut owner = world.user("olga", Role::Owner).await;
    owner
        .get("/office/")
        .shows("Today 1 012.50 EUR and 700 sat 3 sales")
        .shows("1 invoice was paid late, short or too much");

    let page = owner.get(&path(short));
    page.shows("15 000 sat (7.50 EUR) arrived: 75 % of the price");
    owner
        .submit_to(&page, &format!("{}/decision", path(short)), &[("decision", "settled")])
        .shows("is settled");
    let receipt = world.page(&format!("/i/{short}/receipt")).await.1;
    assert!(receipt.split_once("accepted by the shop").unwrap().1.contains("7.50"), "{receipt}");
    owner.prefer(&[("zone", "pacific/honolulu")]).shows("saved");
    owner
        .get("/office/")
        .shows("Today 20.00 EUR and 700 sat 3 sales")
        .shows("Last 7 days 1 020.00 EUR")
        .lacks("paid late, short or too much");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sale_whose_invoice_was_unreadable_counts_once() {
    let mut world = World::simulated().await;
    let id = world.invoice("100", "EUR").await;
    world.pay_by_lightning(id, 200_000).await;
    let address = world.record(id).address.unwrap().assume_checked();
    world.damage_first_invoice(r#""created_tip":"#, r#""created_tip":"?","was":"#).await;
    assert!(world.shop.get(id).is_err());
    // A further payment makes the shop store the stand-in.
    world.bitcoin.pay(&address, bitcoin::Amount::from_sat(1_000));
    world.bitcoin.mine(1);
    world.until("the stand-in", || world.shop.get(id).is_ok()).await;
    world.shop.decide(id, Decision::Settled, "test".to_owned()).await.unwrap();
    world.restart(|_| {}).await;
    world.user("olga", Role::Owner).await.get("/office/").shows("100.00 EUR 1 sale");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_overview_names_what_needs_attention() {
    let mut world = World::new().await;
    let mut owner = world.user("olga", Role::Owner).await;
    owner.get("/office/").shows("The shop has no backup.");
    for _ in 0..20 {
        owner.get("/office/").lacks("gap limit");
        world.invoice("50000", "sat").await;
    }
    // The gap stays after a payment behind it.
    world.skip(1);
    let paid = world.invoice("50000", "sat").await;
    world.pay(paid, 50_000);
    world.until_status(paid, "Processing").await;
    owner.get("/office/").shows("20 addresses in a row got no payment");
    owner.prefer(&[("gap", "100")]);
    owner.get("/office/").lacks("gap limit");

    world.bitcoin.mine(1);
    world.until_status(paid, "Settled").await;
    let (page, small) = (owner.get(&path(paid)), [("wish", "other"), ("amount", "999")]);
    owner
        .submit_to(&page, &format!("{}/refund", path(paid)), &small)
        .shows("too little for a bitcoin address");

    let (url, received) = world.receiver(&[500]).await;
    owner.submit("/office/webhooks", &[("url", &url)]).shows("whsec_");
    world.invoice("50000", "sat").await;
    world.until("a failure", || !received.lock().is_empty()).await;
    wait_until("the warning", || {
        owner.get("/office/").text().contains(&format!("Webhooks to {url} fail"))
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn the_overview_says_when_the_source_is_blind() {
    let world = World::watching(&[crate::world::Via::Node]).await;
    let mut owner = world.user("olga", Role::Owner).await;
    owner.get("/office/").lacks("cannot see");
    world.go_blind().await;
    owner.get("/office/").shows("Needs attention The shop cannot see bitcoin payments");
    world.user("sam", Role::Staff).await.get("/office/pos").shows("a payment may not show");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_finds_invoices_by_text_status_and_day() {
    let world = World::with_lightning().await;
    let late =
        world.order("3", json!({ "orderId": "late-1", "buyerEmail": "Buyer@example.org" })).await;
    world.advance(u64::from(DAY_S));
    world.pay_by_lightning(late, 6_000).await;
    // The search also finds random identifiers and hashes, and none of them starts with `web`.
    for number in 0..51 {
        world.order("1", json!({ "orderId": format!("web-{number:02}") })).await;
    }
    let mut owner = world.user("olga", Role::Owner).await;
    let mut count = |query: &str| {
        owner
            .get(&format!("/office/invoices?{query}"))
            .html
            .matches("href=\"/office/invoices/")
            .count()
    };
    for (query, expected) in [
        ("", 50),
        ("skip=50", 2),
        ("q=web-4", 10),
        (&format!("q={late}"), 1),
        ("q=3%2C00+%E2%82%AC", 1),
        ("q=+buyer%40EXAMPLE", 1),
        ("status=undecided", 1),
        ("status=new&skip=50", 1),
        ("from=2096-10-02&until=2096-10-02", 1),
        ("from=2096-10-04", 0),
    ] {
        assert_eq!(count(query), expected, "{query}");
    }
    owner.get("/office/invoices?status=new").shows("Older").lacks("Newer");
    owner.get("/office/invoices?from=2.10.2096").shows("Write a day as");
    owner.get("/office/invoices?status=paid").shows("Choose a status");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decision_counts_only_for_what_the_owner_has_seen() {
    let world = World::with_policy("echo hold check it", Duration::from_secs(60)).await;
    let mut owner = world.user("olga", Role::Owner).await;
    let id = world.order("10", json!({})).await;
    let page = owner.get(&path(id));
    world.pay_by_lightning(id, 20_000).await;
    owner
        .submit_to(&page, &format!("{}/decision", path(id)), &[("decision", "invalid")])
        .shows("has changed meanwhile");
    assert_eq!(world.status(id), "Settled");

    let offered = world.offered_refund("Order 7").await;
    let payout = world.waiting_refund(offered.clone(), "lnfirst").await;
    let page = owner.get(&payout);
    owner.submit(&payout, &[("decision", "reject")]).shows("another receiver");
    world.waiting_refund(offered.clone(), "lnsecond").await;
    owner.submit_to(&page, &payout, &[("decision", "approve")]).shows("has changed meanwhile");
    owner.submit(&payout, &[("decision", "approve")]).shows("is approved");
    world.until("the policy", || owner.clone().get(&payout).text().contains("Check it")).await;
    owner.submit(&payout, &[("decision", "release")]).shows("Your reason needs");
    assert_eq!(world.payments(), []);
    owner
        .submit(&payout, &[("decision", "release"), ("reason", "a known customer")])
        .shows("is released");
    world
        .until("the payment", || {
            world.payments() == [("lnsecond".to_owned(), Msat::from_sat(10_000))]
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refund_is_made_once_and_for_the_typed_amount() {
    let world = World::with_lightning().await;
    let mut owner = world.user("olga", Role::Owner).await;
    let id = world.order("10", json!({})).await;
    world.pay_by_lightning(id, 20_000).await;
    let (page, action) = (owner.get(&path(id)), format!("{}/refund", path(id)));
    let mut refund =
        |params, amount| owner.submit_to(&page, &action, &[("wish", params), ("amount", amount)]);
    assert_eq!(refund("paid", "2").shows("leave the amount empty").field("amount"), "2");
    for amount in ["", "10,01", "1.000", "-1"] {
        assert!(refund("other", amount).html.contains("role=\"alert\""), "{amount}");
    }
    for _ in ["a click", "a second one"] {
        refund("other", "2,50 €")
            .shows("5 000 sat (2.50 EUR) Not claimed")
            .shows("https://shop.example/refund/");
    }
    assert_eq!(world.shop.transfers_of(id).unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_decide_about_new_invoices_and_survive_a_restart() {
    let mut world = World::new().await;
    let mut owner = world.user("olga", Role::Owner).await;
    for (field, typed, problem) in [
        ("minutes", "0", "from 1 to 43200"),
        ("minutes", "1,5", "whole number"),
        ("tolerance", "100", "from 0 to 20"),
        ("tax", "-7", "from 0 to 100"),
        ("tips", "7,5", "rising whole percentages"),
        ("zone", "Berlin", "Europe/Berlin"),
        ("gap", "many", "whole number"),
    ] {
        let page = owner.prefer(&[(field, typed)]);
        assert!(page.shows(problem).html.contains(&format!("value=\"{typed}\"")), "{field}");
    }
    owner
        .prefer(&[("minutes", " 60"), ("tolerance", "0,5 %"), ("confirmations", "6")])
        .shows("saved");
    world.restart(|_| {}).await;
    let terms = world.record(world.invoice("100000", "sat").await).invoice.terms;
    assert_eq!((terms.expires_at - terms.created_at, terms.confirmations), (3_600, 6));
    assert_eq!(terms.max_shortfall, Msat::from_sat(500));
    let own = json!({ "amount": "50", "checkout": { "speedPolicy": "MediumSpeed" } });
    assert_eq!(
        world.call("POST", "/stores/till/invoices", own).await.1["checkout"]["speedPolicy"],
        "MediumSpeed"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_remittance_keeps_the_confirmations_for_its_amount() {
    let world = World::with_lightning().await;
    world.user("olga", Role::Owner).await.prefer(&[("confirmations", "6")]).shows("saved");
    let params = json!({ "destination": "lnfriend", "amount": "100", "currency": "EUR" });
    let (status, quote) = world.call("POST", "/stores/till/quotes", params).await;
    assert_eq!(status, 200, "{quote}");
    let record =
        world.shop.take_quote(quote["id"].as_str().unwrap().parse().unwrap()).await.unwrap();
    assert_eq!(record.invoice.terms.confirmations, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_books_of_a_day_are_files_with_harmless_cells() {
    let world = World::with_lightning().await;
    let mut owner = world.user("olga", Role::Owner).await;
    world
        .pay_by_lightning(
            world.order("11.90", json!({ "orderId": "=1+1", "taxIncluded": 1.9 })).await,
            23_800,
        )
        .await;
    let mut download = |file, day, more: &[(&str, &str)]| {
        owner.submit(
            "/office/books",
            &[&[("file", file), ("from", day), ("until", day)], more].concat(),
        )
    };
    let table = download("books.csv", "2096-10-02", &[]);
    assert_eq!(
        table.header("content-disposition"),
        "attachment; filename=\"2096-10-02_2096-10-02_books.csv\""
    );
    assert!(
        table.html.contains(",'=1+1,customers,lightning,23800,11.90,EUR,11.90,1.9"),
        "{}",
        table.html
    );
    assert_eq!(download("books.csv", "2096-10-03", &[]).html.lines().count(), 1);
    assert!(
        download("camt053.xml", "2096-10-02", &[("currency", "eur")]).html.contains(">11.90</Amt>")
    );
    assert!(download("audit.csv", "2096-10-02", &[]).html.contains("books downloaded"));
    download("camt053.xml", "2096-10-02", &[("currency", "EUR"), ("rate", "5 USD")])
        .shows("in the currency of the books");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_has_the_ticked_rights_and_shows_once() {
    let world = World::with_lightning().await;
    let mut owner = world.user("olga", Role::Owner).await;
    let fields = [("label", "web"), ("sell", "on"), ("cancreatenonapprovedpullpayments", "on")];
    let mut make =
        |more: &[(&str, &str)]| owner.submit("/office/keys", &[&fields[..], more].concat());
    make(&[]).shows("Your password is wrong");
    make(&[("password", PASSWORD), ("limit", "5000")]).shows("only for a key that sends money");
    let key = make(&[("password", PASSWORD)])
        .between("only once.<span class=\"copyable\"><code>", "<")
        .to_owned();
    let call =
        async |method, path, body: Value| world.call_with(&key, &[], method, path, body).await.0;
    let pull = |is_approved| json!({ "name": "x", "amount": "5", "currency": "EUR", "autoApproveClaims": is_approved });
    assert_eq!(call("POST", "/stores/till/pull-payments", pull(false)).await, 200);
    assert_eq!(call("POST", "/stores/till/pull-payments", pull(true)).await, 403);
    assert_eq!(call("GET", "/stores/till/invoices", Value::Null).await, 403);
    let page = owner.get("/office/keys");
    let id = page.lacks(&key).between("web</bdi></strong> <code class=\"soft\">", "<");
    owner.submit_to(&page, &format!("/office/keys/{id}/revoke"), &[]).shows("is revoked");
    assert_eq!(call("POST", "/stores/till/invoices", json!({ "amount": "1" })).await, 401);
}
