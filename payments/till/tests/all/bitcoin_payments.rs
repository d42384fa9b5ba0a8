//! Payments on the bitcoin network.

use serde_json::{Value, json};

use crate::world::World;

/// 100 EUR are 200,000 satoshis at the rate of the tests.
const SAT: u64 = 200_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_settles_an_invoice_after_its_confirmation() {
    let world = World::new().await;
    let id = world.invoice("100.00", "EUR").await;
    let (_, page) = world.page(&format!("/i/{id}")).await;
    let address = world.record(id).address.unwrap().assume_checked().to_string();
    for expected in ["Tea &amp; Biscuits", "100.00 EUR", "Order 17", "200\u{202f}000 sat", &address]
    {
        assert!(page.contains(expected), "{expected} is missing in {page}");
    }
    world.pay(id, SAT);
    world.until_status(id, "Processing").await;
    assert!(world.page(&format!("/i/{id}")).await.1.contains("next bitcoin block"));
    world.bitcoin.mine(1);
    world.until_status(id, "Settled").await;
    assert!(world.page(&format!("/i/{id}")).await.1.contains("Paid"));

    let path = format!("/stores/till/invoices/{id}/payment-methods");
    let (_, methods) = world.call("GET", &path, Value::Null).await;
    assert_eq!(methods[0]["paymentMethodId"], "BTC-CHAIN");
    assert_eq!(methods[0]["paymentMethodPaid"], "0.002");
    assert_eq!(methods[0]["due"], "0");
    assert_eq!(methods[0]["payments"][0]["status"], "Settled");
}

#[tokio::test(flavor = "multi_thread")]
async fn late_and_partial_payments_are_kept_for_the_merchant() {
    let world = World::new().await;
    let id = world.invoice("100", "EUR").await;
    world.pay(id, 50_000);
    world.until("a part", || world.shop.summary(&world.record(id)).due.sat_ceil() == 150_000).await;
    assert!(world.page(&format!("/i/{id}")).await.1.contains("150\u{202f}000 sat"));
    world.advance(1_000);
    assert_eq!(world.status(id), "Expired");
    world.pay(id, 150_000);
    world.until("late", || world.shop.summary(&world.record(id)).paid_late.sat_ceil() > 0).await;
    let path = format!("/stores/till/invoices/{id}");
    assert_eq!(world.call("GET", &path, Value::Null).await.1["additionalStatus"], "PaidPartial");
    world.bitcoin.mine(1);
    world.until("a block", || world.shop.height() == world.bitcoin.height()).await;
    assert_eq!(world.call("GET", &path, Value::Null).await.1["additionalStatus"], "PaidLate");
    let (status, invoice) =
        world.call("POST", &format!("{path}/status"), json!({ "status": "Settled" })).await;
    assert_eq!((status, &invoice["status"]), (200, &json!("Settled")));
    assert_eq!(invoice["additionalStatus"], "Marked");
}
