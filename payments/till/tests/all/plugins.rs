//! The requests of BTCPay Server's plugins for shop systems, and what their keys cannot do.

use axum::{Router, response::Html, routing::get};
use serde_json::{Value, json};
use warpline_harness::Browser;
use warpline_till::{KeyInfo, Permission, pages};

use crate::world::World;

/// What the plugin for WooCommerce asks for. It refuses a key with any other name.
pub(crate) const WOOCOMMERCE: [&str; 6] = [
    "btcpay.store.canviewinvoices:till",
    "btcpay.store.cancreateinvoice:till",
    "btcpay.store.canviewstoresettings:till",
    "btcpay.store.canmodifyinvoices:till",
    "btcpay.store.cancreatenonapprovedpullpayments:till",
    "btcpay.store.webhooks.canmodifywebhooks:till",
];

impl World {
    pub(crate) async fn key_with(&self, names: &[&str]) -> String {
        let body = json!({ "label": "plugin", "permissions": names });
        let (status, key) = self.call("POST", "/api-keys", body).await;
        assert_eq!(status, 200, "{key}");
        key["apiKey"].as_str().unwrap().to_owned()
    }

    /// The permissions that a plugin sees.
    pub(crate) async fn names_of(&self, key: &str) -> Value {
        let mut answer = self.call_with(key, &[], "GET", "/api-keys/current", Value::Null).await;
        answer.1["permissions"].take()
    }

    async fn answer(&self, path: &str) -> Value {
        let (status, answer) = self.call("GET", path, Value::Null).await;
        assert_eq!(status, 200, "{path}: {answer}");
        answer
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_has_exactly_the_names_that_were_asked_for() {
    let mut world = World::new().await;
    let key = world.key_with(&WOOCOMMERCE).await;
    world.restart(|_| {}).await;
    assert_eq!(world.names_of(&key).await, json!(WOOCOMMERCE));
    let info = world.shop.check_key(&key).unwrap().unwrap();
    assert_eq!(info.permissions, [Permission::Sell, Permission::View]);

    let unscoped = ["btcpay.store.canmodifystoresettings"];
    assert_eq!(world.names_of(&world.key_with(&unscoped).await).await, json!(unscoped));

    let five = [
        "btcpay.store.cancreateinvoice:till",
        "btcpay.store.canviewinvoices:till",
        "btcpay.store.canviewstoresettings:till",
        "btcpay.store.canmodifyinvoices:till",
        "btcpay.store.webhooks.canmodifywebhooks:till",
    ];
    let ours = KeyInfo::new("web", &[Permission::Sell, Permission::View, Permission::Manage]);
    assert_eq!(world.names_of(&world.shop.create_key(ours).await.unwrap()).await, json!(five));
    let mixed = ["sell", "view", "manage", "cancreatenonapprovedpullpayments"];
    let six = [&five[..], &WOOCOMMERCE[4..5]].concat();
    assert_eq!(world.names_of(&world.key_with(&mixed).await).await, json!(six));

    for (name, cause) in [
        ("btcpay.store.cancreateinvoice:other", "another store"),
        ("btcpay.server.canmodifyserversettings", "unknown permission"),
        ("unrestricted", "unknown permission"),
    ] {
        let body = json!({ "label": "odd", "permissions": [name] });
        let (status, error) = world.call("POST", "/api-keys", body).await;
        assert!(status == 422 && error.to_string().contains(cause), "{name}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_of_a_web_shop_sends_no_money_and_makes_no_keys() {
    let world = World::with_lightning().await;
    let invoice = world.paid_invoice(50_000).await;
    let once = [("idempotency-key", "1")];
    let held = json!({ "destination": "lnthief", "amount": "0.0001", "approved": false });
    let held = world.call_with(&world.key, &once, "POST", "/stores/till/payouts", held).await.1;
    let held = format!("/payouts/{}", held["id"].as_str().unwrap());
    let names = [&WOOCOMMERCE[..], &["btcpay.store.canmodifystoresettings:till"]].concat();
    let key = world.key_with(&names).await;
    for (path, body, expected) in [
        ("/stores/till/invoices", json!({ "amount": "5" }), 200),
        (&format!("/invoices/{invoice}/status"), json!({ "status": "Settled" }), 200),
        ("/stores/till/webhooks", json!({ "url": "http://127.0.0.1/", "enabled": false }), 200),
        ("/stores/till/payouts", json!({ "destination": "lnthief", "amount": "0.0001" }), 403),
        (&held, json!({}), 403),
        (&format!("{held}/release"), json!({ "name": "a", "reason": "b" }), 403),
        (&format!("{held}/mark-paid"), json!({}), 403),
        ("/stores/till/payouts/bank-order", json!({}), 403),
        ("/api-keys", json!({ "label": "mine", "permissions": ["view"] }), 403),
    ] {
        let once = [("idempotency-key", path)];
        let (status, answer) = world.call_with(&key, &once, "POST", path, body).await;
        assert_eq!(status, expected, "{path}: {answer}");
    }

    let manager = world.key_with(&["sell", "view", "manage"]).await;
    let params = json!({ "label": "mine", "permissions": [WOOCOMMERCE[4]] });
    let (status, error) = world.call_with(&manager, &[], "POST", "/api-keys", params).await;
    let missing = "btcpay.store.cancreatenonapprovedpullpayments";
    assert_eq!((status, &error["missingPermission"]), (403, &json!(missing)));

    let reader = world.key_with(&WOOCOMMERCE[..1]).await;
    for (path, expected) in [("invoices", 200), ("payouts", 403), ("audit.csv", 403)] {
        let path = format!("/stores/till/{path}");
        assert_eq!(world.call_with(&reader, &[], "GET", &path, Value::Null).await.0, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_store_has_its_settings_ways_to_pay_and_rates() {
    let world = World::new().await;
    assert_eq!(world.answer("/server/info").await["version"], "2.4.1");
    let store = world.answer("/stores/till").await;
    let names = ["speedPolicy", "paymentTolerance", "invoiceExpiration", "defaultPaymentMethod"];
    assert_eq!(json!(names.map(|name| &store[name])), json!(["MediumSpeed", 0, 900, "BTC-CHAIN"]));

    let methods = "/stores/till/payment-methods";
    assert_eq!(world.answer(&format!("{methods}/OnChain")).await[0]["cryptoCode"], "BTC");
    assert_eq!(world.answer(&format!("{methods}/LightningNetwork")).await, json!([]));
    assert_eq!(world.answer(&format!("{methods}/BTC-CHAIN")).await["enabled"], true);
    assert_eq!(world.call("GET", &format!("{methods}/BTC-LN"), Value::Null).await.0, 404);

    for (query, pair, rate) in [
        ("", "BTC_EUR", "50000"),
        ("currencyPair=btc_usd", "BTC_USD", "50000"),
        ("currencyPair=EUR_SATS", "EUR_SATS", "2000"),
    ] {
        let expected = json!([{ "currencyPair": pair, "rate": rate, "errors": [] }]);
        assert_eq!(world.answer(&format!("/stores/till/rates?{query}")).await, expected);
    }
    for query in ["currencyPair=BTCEUR", "currencyPair=BTC_NONE", "pair=BTC_EUR"] {
        let path = format!("/stores/till/rates?{query}");
        assert_eq!(world.call("GET", &path, Value::Null).await.0, 422, "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invoice_keeps_the_options_of_its_receipt() {
    let world = World::new().await;
    let body = json!({ "amount": "20", "receipt": { "enabled": true, "showQR": false } });
    let invoice = world.call("POST", "/stores/till/invoices", body).await.1;
    let invoice = world.answer(&format!("/invoices/{}", invoice["id"].as_str().unwrap())).await;
    let expected = json!({ "enabled": true, "showQR": false, "showPayments": null });
    assert_eq!(invoice["receipt"], expected);
    let body = json!({ "amount": "20", "receipt": { "enable": false } });
    assert_eq!(world.call("POST", "/stores/till/invoices", body).await.0, 422);
}

/// The plugins for WooCommerce and OpenCart take `PaidLate` for a paid order.
#[tokio::test(flavor = "multi_thread")]
async fn a_small_or_unconfirmed_late_payment_does_not_pay_an_order() {
    let world = World::new().await;
    let id = world.invoice("100", "EUR").await;
    world.advance(1_000);
    for (count, sat, expected) in [(1, 1_000, "PaidPartial"), (2, 199_000, "PaidLate")] {
        world.pay(id, sat);
        world.until("the payment", || world.record(id).invoice.payments.len() == count).await;
        let path = format!("/invoices/{id}");
        assert_eq!(world.answer(&path).await["additionalStatus"], "PaidPartial");
        world.bitcoin.mine(1);
        world.until("a block", || world.shop.height() == world.bitcoin.height()).await;
        assert_eq!(world.answer(&path).await["additionalStatus"], expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_links_of_plugins_lead_from_the_api_to_the_pages() {
    let world = World::new().await;
    let id = world.invoice("20", "EUR").await;
    let load = async |path: &str| {
        let url = format!("{}{path}", world.api);
        let config = ureq::Agent::config_builder().max_redirects(0).build();
        let answer = move || ureq::Agent::from(config).get(url).call().unwrap().into_parts().0;
        tokio::task::spawn_blocking(answer).await.unwrap().headers
    };
    let modal = format!("/i/{id}/BTC-CHAIN?view=modal");
    assert_eq!(load(&modal).await["location"], format!("https://shop.example{modal}"));
    let merchant = format!("/invoices/{id}");
    assert_eq!(load(&merchant).await["location"], format!("/office{merchant}"));
    assert_eq!(load("/modal/btcpay.js?ver=2.8.0").await["content-type"], "text/javascript");
    assert!(world.page("/modal/btcpay.js").await.1.contains("showInvoice"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs chromedriver"]
async fn the_modal_tells_a_web_shop_about_its_invoice() {
    let mut world = World::new().await;
    let id = world.invoice("20", "EUR").await;
    let pages = world.serve(pages::routes(world.shop.clone())).await;
    let page = format!(
        "<script src='{pages}/modal/btcpay.js?ver=1'></script>
        <script>
          const seen = [];
          btcpay.onModalWillEnter(() => seen.push('enter'));
          btcpay.onModalWillLeave(() => seen.push('leave'));
          btcpay.onModalReceiveMessage(({{ data }}) => seen.push(data));
        </script>
        <button onclick=\"btcpay.showInvoice('{id}', 'BTC-CHAIN')\">Order</button>"
    );
    let web_shop = world.serve(Router::new().route("/", get(Html(page)))).await;
    let browser = Browser::start(1_200);
    browser.open(&web_shop);
    browser.click("Order");
    browser.wait_until("return seen.includes('loaded')");
    // Only the frame can speak for the invoice.
    browser.run("postMessage({ status: 'Settled' }, '*')");
    world.pay(id, 40_000);
    browser.wait_until("return seen.some((it) => it.status == 'Processing')");
    browser.press(Browser::ESCAPE);
    browser.wait_until("return seen.includes('close')");
    let paid = json!({ "invoiceId": id, "status": "Processing" });
    assert_eq!(browser.run("return seen"), json!(["enter", "loaded", paid, "leave", "close"]));
    let rest = browser.run("return [frames.length, document.activeElement.textContent]");
    assert_eq!(rest, json!([0, "Order"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn opencart_sells_with_tax_across_an_outage() {
    for (total, currency, rounded) in [
        ("33.98800000", "USD", "33.99"),
        ("26.66500000", "EUR", "26.67"),
        ("2500.50000000", "SATS", "2501"),
    ] {
        let mut world = World::simulated().await;
        let key = world.key_with(&["sell", "view", "manage"]).await;
        let (url, received) = world.receiver(&[503; 4]).await;
        let events = [
            "InvoiceReceivedPayment",
            "InvoicePaymentSettled",
            "InvoiceProcessing",
            "InvoiceSettled",
        ];
        let post = async |path: &str, body| {
            world.call_with(&key, &[], "POST", &format!("/stores/till/{path}"), body).await.1
        };
        let url = format!("{url}/?route=extension/btcpay/payment/btcpay|callback");
        let wanted = json!({ "everything": false, "specificEvents": events });
        post("webhooks", json!({ "enabled": true, "automaticRedelivery": true, "url": url, "authorizedEvents": wanted })).await;
        let checkout = json!({
            "speedPolicy": null, "paymentMethods": null, "expirationMinutes": null, "monitoringMinutes": null,
            "paymentTolerance": null, "redirectURL": url, "redirectAutomatically": null, "defaultLanguage": null,
        });
        let invoice = post("invoices", json!({ "amount": total, "currency": currency, "metadata": { "orderId": "1" }, "checkout": checkout })).await;
        assert_eq!(invoice["amount"], rounded, "{invoice}");
        let id = invoice["id"].as_str().unwrap().parse().unwrap();
        world.until("a Lightning invoice", || !world.record(id).requests.is_empty()).await;
        world.pay_by_lightning(id, world.record(id).invoice.terms.amount.sat_ceil()).await;
        world.deliver_all(id).await;
        assert_eq!(crate::notifications::accepted(&received), events);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_sees_repeated_refusals() {
    let world = World::simulated().await;
    let key = world.key_with(&["sell"]).await;
    let is_shown =
        async || world.answer("/stores/till/concerns").await.to_string().contains("currencyCode");
    let repeat = async || {
        for is_repeated in [false, false, true] {
            let order = json!({ "amount": "25.98", "currencyCode": "EUR" });
            let answer = world.call_with(&key, &[], "POST", "/stores/till/invoices", order).await;
            assert_eq!((answer.0, is_shown().await), (422, is_repeated));
        }
    };
    repeat().await;
    world.skip(86_400);
    assert!(!is_shown().await);
    repeat().await;
    world.call_with(&key, &[], "DELETE", "/api-keys/current", Value::Null).await;
    assert!(!is_shown().await);
}
