//! Pages that stay open in Chromium while their subject changes, or the shop goes away.

use std::sync::atomic::Ordering;

use serde_json::{Value, json};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
};
use warpline_harness::Browser;
use warpline_till::Role;

use super::{PASSWORD, counter::sold};
use crate::{
    refunds::key,
    world::{Via, World},
};

const CUSTOMER: &str = "bcrt1qw508d6qejxtdg4y5r3zarvary0c5xw7kygt080";

/// Returns another URL for `server`, and a switch. While that is off, all connections break.
async fn breakable(server: &str) -> (String, watch::Sender<bool>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let address = server.trim_start_matches("http://").to_owned();
    let (switch, is_on) = watch::channel(true);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut shop = TcpStream::connect(&address).await.unwrap();
            let mut is_on = is_on.clone();
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = is_on.wait_for(|is_on| !is_on) => {}
                    _ = copy_bidirectional(&mut client, &mut shop) => {}
                }
            });
        }
    });
    (url, switch)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs chromedriver"]
async fn a_checkout_follows_a_late_payment_its_refund_and_an_outage() {
    let mut world = World::watching(&[Via::Node]).await;
    let rate = world.move_rates(50_000).await;
    let browser = Browser::start(1280);
    let (pages, switch) = breakable(&world.pages).await;
    let id = world.invoice("10", "EUR").await;
    browser.open(&format!("{pages}/i/{id}"));
    browser.wait_for("Open wallet");
    switch.send_replace(false);
    assert!(!browser.wait_for("The connection to the shop is lost").contains("Open wallet"));
    browser.look("live-offline");
    switch.send_replace(true);
    assert!(!browser.wait_for("Open wallet").contains("is lost"));

    let payment = world.pay(id, 20_000);
    browser.wait_for("Payment received");
    assert!(world.bitcoin.forget(payment));
    world.bitcoin.mine(1);
    browser.wait_for("A payment has disappeared");
    browser.look("live-lost");

    let id = world.invoice("10", "EUR").await;
    browser.open(&format!("{pages}/i/{id}"));
    browser.wait_for("Open wallet");
    rate.store(40_000, Ordering::Relaxed);
    world.skip(100_000);
    browser.wait_for("Nothing was paid");
    world.pay(id, 20_000);
    world.bitcoin.mine(1);
    browser.wait_for("arrived, but too late");
    world.until("the block", || world.record(id).invoice.is_final(world.shop.height())).await;
    browser.look("live-late");

    for (method, end, outcome) in
        [("DELETE", "", "No longer valid"), ("POST", "/mark-paid", "The money was sent")]
    {
        let refund = world.refund(id, json!({})).await.1;
        browser.wait_for("The shop returns your money");
        world.post(&format!("/refund/{}", key(&refund)), &format!("to={CUSTOMER}")).await;
        browser.open(&format!("{pages}/refund/{}", key(&refund)));
        browser.wait_for("The shop will send the money");
        let payout = format!("/stores/till/payouts/{}{end}", refund["id"].as_str().unwrap());
        assert_eq!(world.call(method, &payout, Value::Null).await.0, 200);
        browser.wait_for(outcome);
        browser.open(&format!("{pages}/i/{id}"));
    }
    assert!(browser.wait_for("The shop has returned your money").contains("(10.00\u{a0}EUR)"));
    browser.look("live-refunded");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs chromedriver"]
async fn a_cashier_at_the_keypad_and_an_owner_see_a_payment_arrive() {
    let mut world = World::with_lightning().await;
    let rate = world.move_rates(80_000).await;
    let browser = Browser::start(1280);
    let mut owner = world.user("olga", Role::Owner).await;
    let (office, switch) = breakable(&world.api).await;
    browser.open(&format!("{office}/office/pos"));
    browser.run(&format!(
        "const form = document.querySelector('form');
        form.elements.name.value = 'olga'; form.elements.password.value = {}; form.submit()",
        json!(PASSWORD)
    ));
    browser.wait_for("Charge");
    browser.wait_until("return document.activeElement.name === 'amount'");
    // The second half of a double tap on "Next sale".
    browser.run("document.querySelector('[data-key=\"7\"]').dispatchEvent(new MouseEvent('click', { bubbles: true, detail: 2 }))");
    browser.press("12,");
    let mut charge = |euros| sold(&world, &owner.submit("/office/pos", &[("amount", euros)])).id;
    let first = charge("8");
    let second = charge("1234.50");
    browser.wait_for("Recent sales");
    world.settle(first).await;
    browser.wait_for("Settled");
    browser.click("5");
    assert_eq!(browser.run("return document.querySelector('input.amount').value"), "12.5");
    browser.look("live-counter");

    browser.open(&format!("{office}/office/invoices/{second}"));
    browser.wait_for("New");
    world.settle(second).await;
    browser.wait_for("Received");
    browser.click("Show what you can do now");
    assert!(!browser.wait_for("Make the refund").contains("The invoice has changed"));
    let terms = json!({ "refundVariant": "Custom", "customAmount": 30, "customCurrency": "EUR" });
    rate.store(64_000, Ordering::Relaxed);
    world.skip(600);
    let refund = world.refund(second, terms).await.1;
    assert!(browser.wait_for("Being refunded").contains("(30.00\u{a0}EUR)"), "{refund}");
    switch.send_replace(false);
    browser.wait_for("The connection to the shop is lost");
    browser.look("live-invoice");
    switch.send_replace(true);
    browser.open(&format!("{office}/office/invoices"));
    browser.click("New invoice");
    browser.look("live-list");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs chromedriver"]
async fn a_sender_sees_that_a_bank_payout_is_cancelled() {
    let world = World::with_lightning().await;
    let browser = Browser::start(1280);
    let (key, payout) = world.paid_payout().await;
    browser.open(&format!("{}/remit/{key}", world.pages));
    browser.wait_for("Padala Bank pays the money");
    assert_eq!(world.cancel_payout(&payout, Value::Null).await.0, 200);
    browser.wait_until("return !document.body.innerText.includes('Padala Bank pays') && document.querySelector('a[href*=refund]')");
    browser.look("live-cancelled");
}
