//! Invoices without an amount, and free ones.

use bitcoin::Amount;
use serde_json::{Value, json};
use warpline_money::Msat;
use warpline_till::{AmountRefusal, InvoiceId, LightningPayment};

use crate::world::{Received, World};

const INVOICES: &str = "/stores/till/invoices";

async fn make(world: &World, body: Value) -> InvoiceId {
    let (status, invoice) = world.call("POST", INVOICES, body).await;
    assert_eq!(status, 200, "{invoice}");
    invoice["id"].as_str().unwrap().parse().unwrap()
}

async fn get(world: &World, path: &str) -> Value {
    world.call("GET", path, Value::Null).await.1
}

/// The type, the statuses, the amount and the paid amount of an invoice.
async fn shown(world: &World, id: InvoiceId) -> String {
    let invoice = get(world, &format!("/invoices/{id}")).await;
    let names = ["type", "status", "additionalStatus", "amount", "paidAmount"];
    names.map(|name| invoice[name].as_str().unwrap()).join(" ")
}

async fn events(world: &World, received: &Received, number: usize) -> Vec<String> {
    world.until("all notifications", || received.lock().len() >= number).await;
    let kind = |body: &str| body.parse::<Value>().unwrap()["type"].as_str().unwrap().to_owned();
    received.lock().iter().map(|(_, body, _)| kind(body).replace("Invoice", "")).collect()
}

async fn mine(world: &World, blocks: u32) {
    world.bitcoin.mine(blocks);
    world.until("the blocks", || world.shop.height() == world.bitcoin.height()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_payment_sets_the_price_and_the_confirmations() {
    let mut world = World::new().await;
    let (url, received) = world.receiver(&[]).await;
    world.shop.notify(&url, &[]).await.unwrap();
    let id = make(&world, json!({ "amount": null, "metadata": { "orderId": "17" } })).await;
    assert_eq!(shown(&world, id).await, "TopUp New None 0.00 0.00");
    let method = &get(&world, &format!("/invoices/{id}/payment-methods")).await[0];
    assert_eq!([&method["amount"], &method["due"], &method["rate"]], ["0", "0", "50000"]);
    let link = format!("bitcoin:{}", method["destination"].as_str().unwrap().to_uppercase());
    assert_eq!(method["paymentLink"], link);

    world.pay(id, 2_000_019);
    world.until_status(id, "Processing").await;
    mine(&world, 2).await;
    assert_eq!(shown(&world, id).await, "TopUp Processing None 1000.00 1000.00");
    mine(&world, 1).await;
    assert_eq!(shown(&world, id).await, "TopUp Settled None 1000.00 1000.00");
    let expected = ["Created", "ReceivedPayment", "Processing", "PaymentSettled", "Settled"];
    assert_eq!(events(&world, &received, 5).await, expected);
    assert_eq!(get(&world, &format!("{INVOICES}?textSearch=1000.00")).await[0]["id"], json!(id));
    for (path, part) in [("audit.jsonl", "\"1000.00 EUR\""), ("books.csv", "2000019")] {
        let file = get(&world, &format!("/stores/till/{path}")).await;
        assert!(file.as_str().unwrap().contains(part), "{file}");
    }

    world.restart(|_| {}).await;
    world.pay(id, 4_000);
    world.until("another payment", || world.record(id).invoice.payments.len() == 2).await;
    mine(&world, 3).await;
    assert_eq!(shown(&world, id).await, "TopUp Settled PaidOver 1000.00 1002.00");
    for (variant, amount) in [("OverpaidAmount", "0.00004"), ("RateThen", "0.02000019")] {
        assert_eq!(world.refund(id, json!({ "refundVariant": variant })).await.1["amount"], amount);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_smaller_replacement_does_not_pay_the_price_that_the_shop_has_read() {
    let world = World::new().await;
    let id = make(&world, json!({ "type": "TopUp", "currency": "SATS" })).await;
    let payment = world.pay(id, 900_000);
    world.until_status(id, "Processing").await;
    let address = world.record(id).address.unwrap().assume_checked();
    world.bitcoin.replace(payment, &address, Amount::from_sat(1_000)).unwrap();
    mine(&world, 1).await;
    world
        .until("the rest", || world.shop.summary(&world.record(id)).due.sat_ceil() == 899_000)
        .await;
    assert_eq!(shown(&world, id).await, "TopUp New PaidPartial 900000 1000");
    assert!(world.shop.links(&world.record(id)).bitcoin.unwrap().ends_with("?amount=0.00899"));
}

#[tokio::test(flavor = "multi_thread")]
async fn late_money_sets_no_price() {
    let world = World::new().await;
    let id = make(&world, json!({ "type": "Standard", "currency": "BTC" })).await;
    world.advance(3_600);
    assert_eq!(shown(&world, id).await, "TopUp Expired None 0 0");
    world.pay(id, 20_000_000);
    world.until("the payment", || !world.record(id).invoice.payments.is_empty()).await;
    mine(&world, 5).await;
    assert_eq!(shown(&world, id).await, "TopUp Expired PaidPartial 0 0.2");
    let method = &get(&world, &format!("/invoices/{id}/payment-methods")).await[0];
    assert_eq!(method["payments"][0]["status"], "Processing");
    assert_eq!(world.refund(id, json!({})).await.0, 422);
    mine(&world, 1).await;
    assert_eq!(shown(&world, id).await, "TopUp Expired PaidLate 0 0.2");
    assert_eq!(world.refund(id, json!({})).await.1["amount"], "0.2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payer_types_the_amount_for_lightning() {
    let world = World::with_lightning().await;
    let id = make(&world, json!({})).await;
    let links =
        async || world.shop.links(&world.shop.get_with_lightning(id).await.unwrap().unwrap());
    let choose = async |text: &str| world.shop.request_amount(id, text.parse().unwrap()).await;
    assert_eq!(links().await.lightning, None);
    assert!(matches!(choose("5 USD").await, Err(AmountRefusal::OtherCurrency)));
    assert!(matches!(choose("0.5 sat").await, Err(AmountRefusal::OutOfRange { .. })));
    for text in ["5 EUR", "10000 sat", "7 EUR"] {
        choose(text).await.unwrap();
    }
    let requests = world.record(id).requests;
    assert_eq!(
        requests.iter().map(|it| it.amount.sat_ceil()).collect::<Vec<_>>(),
        [10_000, 14_000]
    );
    let unified = links().await.unified().unwrap();
    assert!(unified.ends_with(&format!("?lightning={}", requests[1].bolt11.to_uppercase())));
    for sat in 1..=8 {
        choose(&format!("{sat} sat")).await.unwrap();
    }
    assert!(matches!(choose("9 sat").await, Err(AmountRefusal::TooOften)));
    assert_eq!(shown(&world, id).await, "TopUp New None 0.00 0.00");

    let (payment_hash, amount) = (requests[0].payment_hash, requests[0].amount);
    world.shop.receive(LightningPayment { payment_hash, amount, fee: Msat::ZERO }).await.unwrap();
    assert_eq!(shown(&world, id).await, "TopUp Settled None 5.00 5.00");
    assert!(matches!(choose("5 EUR").await, Err(AmountRefusal::Closed)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_free_invoice_is_settled_at_once() {
    let mut world = World::with_lightning().await;
    let (url, received) = world.receiver(&[]).await;
    world.shop.notify(&url, &[]).await.unwrap();
    let id = make(&world, json!({ "amount": "0.00" })).await;
    assert_eq!(events(&world, &received, 3).await, ["Created", "Processing", "Settled"]);
    world.restart(|_| {}).await;
    world.advance(3_600);
    assert_eq!(shown(&world, id).await, "Standard Settled None 0.00 0.00");
    assert_eq!(get(&world, &format!("/invoices/{id}/payment-methods")).await, json!([]));
    assert_eq!(world.page(&format!("/i/{id}")).await.0, 200);
    assert_eq!(world.refund(id, json!({})).await.0, 422);
    for (body, path) in [
        (json!({ "amount": -1 }), "amount"),
        (json!({ "amount": " " }), "amount"),
        (json!({ "price": 5 }), "price"),
        (json!({ "amout": 5 }), "amout"),
        (json!({ "type": "Gift" }), "type"),
    ] {
        let (status, error) = world.call("POST", INVOICES, body).await;
        assert_eq!((status, &error[0]["path"]), (422, &json!(path)), "{error}");
    }
}
