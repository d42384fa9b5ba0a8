//! The books for accountants.

use bitcoin::{Txid, hashes::Hash as _};
use rust_decimal::Decimal;
use serde_json::{Value, json};
use warpline_bank::BankFiles;
use warpline_money::{Msat, TransferState};
use warpline_till::{InvoiceId, LightningPayment};

use crate::{refunds::key, world::World};

#[tokio::test(flavor = "multi_thread")]
async fn the_books_show_where_the_money_is() {
    let world = World::with_lightning().await;
    let id = world.open_refund(5_000).await;
    world.post(&format!("/refund/{id}"), "to=lncustomer").await;
    world.until_page(id, "The money was sent.").await;
    let bitcoin = json!({ "amount": 100, "currency": "EUR", "metadata": { "orderId": "=1+1" } });
    let bitcoin = world.call("POST", "/stores/till/invoices", bitcoin).await.1;
    let bitcoin: InvoiceId = bitcoin["id"].as_str().unwrap().parse().unwrap();
    // Rows of one second have a random order. A payment has the shop's time only if the shop sees it in the mempool.
    world.skip(1);
    world.pay(bitcoin, 200_000);
    world.until_status(bitcoin, "Processing").await;
    world.bitcoin.mine(1);
    world.until_status(bitcoin, "Settled").await;

    let table = world.call("GET", "/stores/till/books.csv", Value::Null).await.1;
    let table = table.as_str().unwrap();
    let rows: Vec<_> =
        table.lines().map(|row| row.split(',').skip(2).collect::<Vec<_>>().join(",")).collect();
    assert_eq!(
        rows,
        [
            "order,from,to,satoshis,value,currency",
            "17,customers,lightning,5000,,",
            "17,lightning,customers,5000,,",
            "17,lightning,fees,0.007,,",
            "'=1+1,customers,wallet,200000,100.00,EUR",
        ]
    );
    assert!(table.contains("\n2096-10-02T07:06:40Z,"), "{table}");
    let balance = world.call("GET", "/stores/till/lightning/BTC/balance", Value::Null).await.1;
    assert_eq!(balance["books"], "-7", "nothing is left, and there was a fee");
}

/// A customer pays 100 EUR, of which a provider keeps a part, and gets 20 EUR back. The shop pays for
/// something, and withdraws the rest.
async fn business() -> World {
    let world = World::with_lightning().await;
    let invoice = world.invoice("100", "EUR").await;
    let amount = world.record(invoice).invoice.terms.amount;
    let payment_hash = world.record(invoice).requests[0].payment_hash;
    let payment = LightningPayment { payment_hash, amount, fee: Msat::new(1_234_567) };
    world.shop.receive(payment).await.unwrap();
    world.advance(2 * 24 * 3_600);
    let params = json!({ "refundVariant": "Custom", "customAmount": 20, "customCurrency": "EUR" });
    let refund = key(&world.refund(invoice, params).await.1);
    world.post(&format!("/refund/{refund}"), "to=lncustomer").await;
    world.until_page(refund, "The money was sent.").await;
    let payment = json!({ "destination": "lnfriend", "amount": "0.00002", "approved": true });
    let headers = [("idempotency-key", "1")];
    let path = "/stores/till/payouts";
    let payment = world.call_with(&world.key, &headers, "POST", path, payment).await.1;
    let id = payment["id"].as_str().unwrap().parse().unwrap();
    let state = || world.shop.transfer(id).unwrap().unwrap().state;
    world.until("the payment", || matches!(state(), TransferState::Sent { .. })).await;
    world
        .shop
        .book_withdrawal(Txid::all_zeros(), Msat::from_sat(100_000), Msat::ZERO, Msat::ZERO, &[])
        .await
        .unwrap();
    world
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bank_statement_has_the_sums_of_the_table() {
    let world = business().await;
    let get = async |file: &str| {
        let path = format!("/stores/till/books.{file}");
        let answer = world.call("GET", &path, Value::Null).await.1;
        answer.as_str().map_or_else(|| answer.to_string(), str::to_owned)
    };
    assert!(get("xml").await.contains("payment: 2000 sat at 50000 EUR"));
    let refusal = get("xml?currency=USD").await;
    assert!(refusal.contains("7 bookings have no price in USD"), "{refusal}");
    assert!(get("xml?currency=sat").await.contains("choose a currency"));
    let rate = "9".repeat(28);
    assert!(get(&format!("xml?currency=EUR&rate={rate}")).await.contains("too large"));

    let values = "currency=EUR&rate=60000";
    let table = get(&format!("csv?{values}")).await;
    let rows: Vec<Vec<_>> = table.lines().skip(1).map(|row| row.split(',').collect()).collect();
    let sum = |is_wanted: &dyn Fn(&str, &str) -> bool| {
        let rows = rows.iter().filter(|row| is_wanted(row[3], row[4]));
        rows.map(|row| row[6].parse::<Decimal>().unwrap()).sum::<Decimal>()
    };
    let statement = get(&format!("xml?{values}")).await;
    let [all] = &BankFiles::read(statement.as_bytes()).unwrap().statements().unwrap()[..] else {
        panic!("{statement}")
    };
    let change = |text: &str| {
        let movements = all.movements.iter().filter(|it| it.text.contains(text));
        movements.map(|movement| movement.amount).sum::<Decimal>()
    };
    assert_eq!(change("income: "), Decimal::from(100), "{statement}");
    assert_eq!(change("income: "), sum(&|from, _| from == "customers"));
    assert_eq!(change("refund: "), -sum(&|_, to| to == "customers"));
    assert_eq!(change("payment: "), -sum(&|_, to| to == "others"));
    assert_eq!(change("fee: "), -sum(&|_, to| to == "fees"));
    assert!(rows.iter().any(|row| row[3..5] == ["lightning", "wallet"]), "{table}");

    // The balance of the first day is where the second one starts.
    let time = statement.split("<FrDtTm>").nth(1).unwrap().split('<').next().unwrap();
    let start = time.parse::<jiff::Timestamp>().unwrap().as_second();
    let first = get(&format!("xml?{values}&endDate={start}")).await;
    let second = get(&format!("xml?{values}&startDate={}", start + 1)).await;
    let balance = |file: &str, code: &str| {
        let rest = file.split(&format!("<Cd>{code}</Cd>")).nth(1).unwrap();
        rest.split("<Amt Ccy=\"EUR\">").nth(1).unwrap().split('<').next().unwrap().to_owned()
    };
    assert_eq!(balance(&first, "CLBD"), balance(&second, "OPBD"));
    assert_eq!(balance(&second, "CLBD"), balance(&statement, "CLBD"));
    let notification = get(&format!("xml?{values}&format=camt.054&account=1810")).await;
    assert!(notification.contains("<BkToCstmrDbtCdtNtfctn>"), "{notification}");
    assert!(notification.contains("<Id>1810</Id>"), "{notification}");
}
