//! The journal, as an accountant exports it.

mod year;

use std::{collections::BTreeMap, sync::atomic::Ordering};

use redb::{ReadableTable as _, TableDefinition};
use rust_decimal::Decimal;
use serde_json::{Value, json};
use warpline_money::{Decision, Msat};
use warpline_till::{LightningPayment, Role};

use crate::{
    refunds::key,
    world::{START, Via, World},
};

const DAY_S: u32 = 86_400;
type Row = BTreeMap<String, String>;

pub(crate) fn rows(table: &str) -> Vec<Row> {
    csv::Reader::from_reader(table.as_bytes()).deserialize().map(Result::unwrap).collect()
}

pub(crate) fn number(cell: &str) -> Decimal {
    if cell.is_empty() { Decimal::ZERO } else { cell.parse().unwrap() }
}

impl World {
    /// Replaces a text in the stored invoice, and starts the shop again.
    pub(crate) async fn damage_first_invoice(&mut self, old: &'static str, new: &'static str) {
        self.close().await;
        let store = crate::world::free_store(self.directory.path()).await;
        let damage = store.write(move |transaction| {
            let mut table =
                transaction.open_table(TableDefinition::<u128, &[u8]>::new("invoices"))?;
            let (key, text) = table
                .first()?
                .map(|it| (it.0.value(), String::from_utf8_lossy(it.1.value()).replace(old, new)))
                .unwrap();
            table.insert(key, text.as_bytes())?;
            Ok(())
        });
        damage.await.unwrap();
        store.close().await;
        self.restart(|_| {}).await;
    }

    /// A file of the books, without the time of its creation.
    async fn export(&self, file: &str) -> String {
        let (status, file) =
            self.call("GET", &format!("/stores/till/books.{file}"), Value::Null).await;
        assert_eq!(status, 200, "{file}");
        let lines = file.as_str().unwrap().split_inclusive('\n');
        lines.filter(|it| !it.contains("<MsgId>") && !it.contains("<CreDtTm>")).collect()
    }

    pub(crate) async fn journal(&self, columns: &str) -> Vec<String> {
        let rows = rows(&self.export("csv?journal=true&includeTax=true").await);
        rows.iter()
            .map(|row| columns.split(',').map(|it| &*row[it]).collect::<Vec<_>>().join(","))
            .collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refund_has_the_value_of_its_credit_note() {
    let mut world = World::simulated().await;
    let price = world.move_rates(100_000).await;
    let id = world.invoice("100", "EUR").await;
    world.pay_by_lightning(id, 100_000).await;
    price.store(80_000, Ordering::Relaxed);
    world.skip(100);
    let part = json!({ "refundVariant": "Custom", "customAmount": 40, "customCurrency": "EUR" });
    let refund = key(&world.refund(id, part).await.1);
    price.store(70_000, Ordering::Relaxed);
    world.skip(100);
    world.post(&format!("/refund/{refund}"), "to=lncustomer").await;
    world.until_page(refund, "The money was sent.").await;
    assert_eq!(
        world.journal("order,satoshis,value,rate").await[..2],
        ["17,100000,100.00,100000", "17,50000,40.00,80000"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_without_a_rate_is_valued_on_a_later_day() {
    let mut world = World::simulated().await;
    let price = world.move_rates(0).await;
    world.paid_invoice(5_000).await;
    world.skip(DAY_S);
    let first = world.export("csv?journal=true&endDay=2096-10-02").await;
    assert_eq!(world.call("GET", "/stores/till/books.xml", Value::Null).await.0, 422);
    assert!(
        world
            .call("GET", "/stores/till/concerns", Value::Null)
            .await
            .1
            .to_string()
            .contains("wait for their value")
    );
    price.store(60_000, Ordering::Relaxed);
    world.skip(100);
    assert_eq!(
        world.journal("day,type,refers_to,satoshis,value").await,
        ["2096-10-02,movement,,5000,", "2096-10-03,valuation,1,0,3.00"]
    );
    assert_eq!(world.export("csv?journal=true&endDay=2096-10-02").await, first);
    assert!(world.export("csv?currency=EUR").await.ends_with(",5000,3.00,EUR\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn decisions_and_new_metadata_only_add_entries() {
    let world = World::simulated().await;
    let id = world.invoice("100", "EUR").await;
    world.pay_by_lightning(id, 100_000).await;
    world.skip(DAY_S);
    let first = world.export("csv?includeTax=true&endDay=2096-10-02").await;
    world.shop.decide(id, Decision::Settled, String::new()).await.unwrap();
    world
        .shop
        .set_metadata(id, [("orderId".to_owned(), json!(18))].into_iter().collect())
        .await
        .unwrap();
    assert_eq!(
        world.journal("type,order,value,price").await,
        [
            "movement,17,50.00,",
            "sale,17,,100.00",
            "reversal,17,-50.00,-100.00",
            "movement,18,50.00,100.00"
        ]
    );
    assert_eq!(world.export("csv?includeTax=true&endDay=2096-10-02").await, first);
    let second = world.export("csv?includeTax=true&startDay=2096-10-03").await;
    assert_eq!(
        rows(&world.export("csv?includeTax=true").await),
        [rows(&first), rows(&second)].concat()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_time_zone_nor_a_clock_changes_an_exported_day() {
    let mut world = World::simulated().await;
    let sell =
        async |world: &World| world.pay_by_lightning(world.invoice("1", "EUR").await, 2_000).await;
    sell(&world).await;
    world.skip(DAY_S + 8 * 3_600);
    let first = world.export("xml?endDay=2096-10-02").await;
    world.user("owner", Role::Owner).await.prefer(&[("zone", "Pacific/Auckland")]);
    sell(&world).await;
    assert!(!world.export("xml?startDay=2096-10-04").await.contains("<Dt>2096-10-03"));
    world.clock().store(START, Ordering::Relaxed);
    world.restart(|_| {}).await;
    sell(&world).await;
    assert_eq!(world.journal("entry,day").await, ["1,2096-10-02", "3,2096-10-03", "2,2096-10-04"]);
    assert_eq!(world.export("xml?endDay=2096-10-02").await, first);
}

#[tokio::test(flavor = "multi_thread")]
async fn money_for_an_unreadable_invoice_is_booked() {
    for (old, new) in [("\"price\":\"", "\"price\":\"?"), ("{", "")] {
        let mut world = World::simulated().await;
        let id = world.invoice("100", "EUR").await;
        let record = world.record(id);
        world.damage_first_invoice(old, new).await;
        assert!(world.shop.get(id).is_err());
        let payment_hash = record.requests[0].payment_hash;
        world
            .shop
            .receive(LightningPayment { payment_hash, amount: Msat::from_sat(7), fee: Msat::ZERO })
            .await
            .unwrap();
        world
            .bitcoin
            .pay(&record.address.unwrap().assume_checked(), bitcoin::Amount::from_sat(9_000));
        world.bitcoin.mine(1);
        world.until("the block", || world.shop.height() == world.bitcoin.height()).await;
        let booked: Decimal = world.journal("satoshis").await.iter().map(|it| number(it)).sum();
        assert_eq!(booked, 9_007.into());
        assert!(
            world
                .call("GET", "/stores/till/concerns", Value::Null)
                .await
                .1
                .to_string()
                .contains(&id.to_string())
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_payment_finds_its_order_in_any_language() {
    let world = World::simulated().await;
    let id = world.paid_invoice(9_000).await;
    for (name, order) in [
        ("Erstattung der Bestellung 17; kaputt", None),
        ("注文17の返金", None),
        ("Remboursement (n°17)", None),
        ("Sorry", Some(17)),
        ("Refund of order 99; 17 pieces", None),
    ] {
        let pull = json!({ "name": name, "amount": 1_000, "currency": "SATS", "metadata": { "orderId": order } });
        assert_eq!(world.call("POST", "/stores/till/pull-payments", pull).await.0, 200);
    }
    let rest = key(&world.refund(id, json!({})).await.1);
    assert_eq!(world.shop.refund(rest).unwrap().unwrap().amount, Msat::from_sat(5_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn money_for_an_invoice_that_a_backup_lacks_is_booked() {
    for via in [Via::Node, Via::Esplora, Via::Electrum] {
        let mut world = World::watching(&[via]).await;
        let backup = world.backup().await;
        world.pay(world.invoice("100", "EUR").await, 200_000);
        world.bitcoin.mine(1);
        world.restore_and_skip(&backup, 20).await;
        warpline_harness::eventually!(
            "the booking",
            world.export("csv").await.contains(",customers,wallet,200000,")
        );
        let invoices = world.shop.list(0, 99, |_| true).unwrap();
        assert_eq!(invoices.iter().map(|it| world.status(it.id)).collect::<Vec<_>>(), ["Invalid"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_reopens_what_a_clock_in_the_future_has_closed() {
    let mut world = World::simulated().await;
    let sell =
        async |world: &World| world.pay_by_lightning(world.invoice("1", "EUR").await, 2_000).await;
    let is_ahead = async |world: &World| {
        world
            .call("GET", "/stores/till/concerns", Value::Null)
            .await
            .1
            .to_string()
            .contains("reopen")
    };
    world.clock().fetch_add(u64::from(9 * DAY_S), Ordering::Relaxed);
    sell(&world).await;
    world.export("csv?endDay=2096-10-9").await;
    world.clock().store(START, Ordering::Relaxed);
    world.restart(|_| {}).await;
    assert!(is_ahead(&world).await);
    let mut owner = world.user("owner", Role::Owner).await;
    let page = owner.get("/office/books");
    owner.submit_to(&page, "/office/books/reopen", &[]);
    sell(&world).await;
    assert_eq!(
        world.journal("day,value").await,
        ["2096-10-02,1.00", "2096-10-02,1.00", "2096-10-11,1.00", "2096-10-11,-1.00"]
    );
    assert!(!is_ahead(&world).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_in_one_currency_needs_a_rate_for_entries_that_get_no_valuation() {
    let mut world = World::simulated().await;
    world.reopen(|_| {}, |config| config.currency = "sat".parse().unwrap()).await;
    world.paid_invoice(5_000).await;
    world.reopen(|_| {}, |config| config.currency = "EUR".parse().unwrap()).await;
    for query in [
        "journal",
        "currency=EUR",
        "journal&currency=USD&rate=1",
        "endDay=",
        "endDay=2096-10-02T10:00",
    ] {
        let path = format!("/stores/till/books.csv?{query}");
        assert_eq!(world.call("GET", &path, Value::Null).await.0, 422, "{query}");
    }
    assert_eq!(rows(&world.export("csv?journal&rate=60000").await)[0]["value"], "3.00");
    assert_eq!(rows(&world.export("csv?currency=EUR&rate=60000").await)[0]["value"], "3.00");
}
