//! Seeded days of business. `WARPLINE_JOURNAL_SEED=N` tries others.

use std::{collections::BTreeSet, fs, process::Command, sync::atomic::Ordering};

use bitcoin::{
    Address, Txid,
    hashes::{Hash as _, sha256},
};
use jiff::{ToSpan as _, civil::date};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use rust_decimal::Decimal;
use serde_json::json;
use warpline_money::{Msat, TransferState};
use warpline_till::{InvoiceId, LightningPayment, NewInvoice, Outcome, Record};

use super::{DAY_S, Row, number, rows};
use crate::{indexes::scan::balances, refunds::key, world::World};

const ORDERS_PER_DAY: usize = 28;

struct Business {
    world: World,
    random: StdRng,
    /// What the Lightning node has got.
    received: Msat,
    addresses: Vec<Address>,
    /// The payments of the last day with bitcoin transactions.
    recent: Vec<Txid>,
    /// Attempts that have failed, and will settle.
    failed: Vec<(String, Msat)>,
}

impl Business {
    async fn order(&mut self, number: usize) -> Record {
        let cents = Decimal::new(self.random.random_range(2_000..20_000), 2);
        let currency = ["EUR", "USD", "GBP"][self.random.random_range(0..3)];
        let mut new = NewInvoice::new(format!("{cents} {currency}").parse().unwrap());
        new.metadata.extend([
            ("orderId".to_owned(), json!(number)),
            ("taxIncluded".to_owned(), json!("1.50")),
        ]);
        let id = self.world.shop.create(new).await.unwrap().id;
        self.world
            .until("a Lightning invoice", || !self.world.record(id).requests.is_empty())
            .await;
        self.world.record(id)
    }

    async fn pay_by_lightning(&mut self, order: &Record) {
        let request = &order.requests[0];
        let fee = Msat::new(if self.random.random_bool(0.1) { 1_234_567 } else { 0 });
        let payment =
            LightningPayment { payment_hash: request.payment_hash, amount: request.amount, fee };
        self.world.shop.receive(payment).await.unwrap();
        self.received = self.received.plus(request.amount.minus(fee));
    }

    /// Payments wait a day for their block. A day later, it is replaced, and one of them is gone.
    async fn move_chain(&mut self, day: usize, orders: &[Record]) {
        let World { bitcoin, shop, .. } = &self.world;
        match day % 4 {
            0 => {
                self.recent = orders
                    .iter()
                    .map(|it| self.world.pay(it.id, it.invoice.terms.amount.sat_ceil()))
                    .collect();
                self.addresses
                    .extend(orders.iter().map(|it| it.address.clone().unwrap().assume_checked()));
                self.world
                    .until("a payment", || {
                        !self.world.record(orders[0].id).invoice.payments.is_empty()
                    })
                    .await;
            }
            2 => {
                bitcoin.remove_blocks(1);
                assert!(bitcoin.forget(self.recent.pop().unwrap()));
                bitcoin.mine_empty(2);
            }
            _ => bitcoin.mine(1),
        }
        self.world.until("the blocks", || shop.height() == bitcoin.height()).await;
    }

    /// The shop can stop in the middle of each attempt.
    async fn refund(&mut self, id: InvoiceId) {
        let part = json!({ "refundVariant": "Custom", "customAmount": 3, "customCurrency": "EUR" });
        let refund = key(&self
            .world
            .refund(id, if self.random.random() { part } else { json!({}) })
            .await
            .1);
        for prefix in [&["ln"][..], &["lnfail"], &["lnfail", "ln"]][self.random.random_range(0..3)]
        {
            let to = format!("{prefix}{id}");
            assert!(self.world.shop.take_refund(refund, &to, Default::default()).await.unwrap());
            if self.random.random_bool(0.15) {
                self.world.restart(|_| {}).await;
            }
            let transfer = || self.world.shop.refund(refund).unwrap().unwrap();
            self.world.until("the attempt", || !transfer().state.is_under_way()).await;
            if matches!(transfer().state, TransferState::Open { .. }) {
                self.failed.push((to, transfer().amount));
            }
        }
    }

    async fn settle_late(&mut self) {
        for (to, amount) in self.failed.drain(..) {
            let paid = Outcome::Paid { fee: Msat::new(7), preimage: [2; 32] };
            self.world.shop.finish(sha256::Hash::hash(to.as_bytes()), paid).await.unwrap();
            self.world.node.as_ref().unwrap().paid.lock().push((to, amount));
        }
    }

    async fn files_of(&self, day: usize) -> Vec<String> {
        let day = date(2096, 10, 2) + i32::try_from(day).unwrap().days();
        let mut files = Vec::new();
        for file in [
            "xml?account=1",
            "xml?currency=USD&rate=1",
            "csv?journal=true",
            "csv?currency=EUR&includeTax=true",
        ] {
            files.push(self.world.export(&format!("{file}&startDay={day}&endDay={day}")).await);
        }
        files
    }
}

fn balance(rows: &[Row], account: &str, column: &str) -> Decimal {
    let sum = |side: &str| {
        rows.iter().filter(|it| it[side] == account).map(|it| number(&it[column])).sum::<Decimal>()
    };
    sum("to") - sum("from")
}

/// Returns the journal. `days` is a multiple of four.
async fn run(days: usize) -> String {
    let seed = std::env::var("WARPLINE_JOURNAL_SEED").map_or(1, |it| it.parse().unwrap());
    let mut world = World::simulated().await;
    let price = world.move_rates(60_000).await;
    let random = StdRng::seed_from_u64(seed);
    let mut shop = Business {
        world,
        random,
        received: Msat::ZERO,
        addresses: vec![],
        recent: vec![],
        failed: vec![],
    };
    let mut exported = Vec::new();
    let mut yesterday: Vec<Record> = Vec::new();
    for day in 0..days {
        shop.settle_late().await;
        for order in yesterday.iter().rev().take(2) {
            shop.refund(order.id).await;
        }
        let mut orders = Vec::new();
        for number in 0..ORDERS_PER_DAY {
            orders.push(shop.order(day * ORDERS_PER_DAY + number).await);
        }
        if day % 7 == 3 {
            price.store(0, Ordering::Relaxed);
            shop.world.skip(100);
        }
        shop.move_chain(day, &orders[..3]).await;
        for order in orders[4..].iter().chain(yesterday.get(3)) {
            shop.pay_by_lightning(order).await;
        }
        yesterday = orders;
        price.store(shop.random.random_range(50_000..70_000), Ordering::Relaxed);
        shop.world.skip(DAY_S);
        exported.push(shop.files_of(day).await);
    }
    for (day, files) in exported.iter().enumerate() {
        assert!(shop.files_of(day).await == *files, "day {day} has changed");
    }
    exported.push(shop.files_of(days).await);
    for (pair, file) in exported.windows(2).flat_map(|it| [(it, 0), (it, 1)]) {
        assert_eq!(balances(&json!(pair[0][file]))[1], balances(&json!(pair[1][file]))[0]);
    }
    let references: Vec<_> = exported
        .iter()
        .flat_map(|it| it[0].lines())
        .filter(|it| it.contains("<AcctSvcrRef>"))
        .collect();
    assert_eq!(
        BTreeSet::from_iter(&references).len(),
        references.len(),
        "an importer would skip a line"
    );

    let journal = shop.world.export("csv?journal=true").await;
    let all = rows(&journal);
    let spent: Msat = shop.world.payments().iter().map(|it| it.1.plus(Msat::new(7))).sum();
    let on_chain: u64 =
        shop.addresses.iter().map(|it| shop.world.bitcoin.coins_at(it).to_sat()).sum();
    assert_eq!(
        balance(&all, "lightning", "satoshis") * Decimal::ONE_THOUSAND,
        shop.received.minus(spent).get().into()
    );
    assert_eq!(balance(&all, "wallet", "satoshis"), on_chain.into());
    let closing = number(balances(&json!(exported[days][0]))[1].as_str().unwrap());
    for table in [&all, &exported.iter().flat_map(|it| rows(&it[3])).collect()] {
        assert_eq!(
            balance(table, "lightning", "value") + balance(table, "wallet", "value"),
            closing
        );
    }
    assert!(journal.contains(",reversal,") && journal.contains(",valuation,"));
    journal
}

#[tokio::test(flavor = "multi_thread")]
async fn exported_days_stay_and_join() {
    run(8).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes, and needs hledger"]
async fn hledger_gets_the_totals_of_a_year() {
    let journal = run(364).await;
    let manual = fs::read_to_string("../../docs/shop/accounting.md").unwrap();
    let rules = manual.split("```hledger\n").nth(1).unwrap().split("```").next().unwrap();
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("journal.csv"), &journal).unwrap();
    fs::write(folder.path().join("journal.csv.rules"), rules).unwrap();
    let mut hledger = Command::new("hledger");
    let output = hledger
        .args(["-f", "journal.csv", "balance", "-N", "-O", "csv"])
        .current_dir(&folder)
        .output()
        .unwrap();
    let totals = rows(&String::from_utf8_lossy(&output.stdout));
    assert_eq!(totals.len(), 4, "{output:?}");
    for total in totals {
        assert_eq!(
            total["balance"],
            format!("{} EUR", balance(&rows(&journal), &total["account"], "value"))
        );
    }
}
