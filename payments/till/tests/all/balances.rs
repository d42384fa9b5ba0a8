//! Random histories of orders, beside a model that only adds up their money.

use std::sync::{Arc, atomic::Ordering};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Value, json};
use warpline_money::{Decision, Msat, PaymentState};
use warpline_till::{InvoiceId, LightningPayment};

use crate::world::{Via, World};

const PRICE: u64 = 100_000;
/// The orders of one seed share a shop, and so its restarts and outages.
const ORDERS: usize = 25;
const ROUNDS: usize = 10;

/// Amounts are in satoshis.
#[derive(Clone, Debug, Default)]
struct Order {
    arrived: u64,
    /// Their identifiers and amounts.
    refunds: Vec<(String, u64)>,
    accepted: Option<u64>,
    has_used_lightning: bool,
    counts_as_paid: bool,
}

impl Order {
    fn kept(&self) -> u64 {
        self.arrived.saturating_sub(self.refunds.iter().map(|it| it.1).sum())
    }

    async fn act(&mut self, world: &World, id: InvoiceId, random: &mut StdRng) {
        let sat = [3_000, 50_000, 97_000, PRICE][random.random_range(0..4)];
        match random.random_range(0..16) {
            0..4 => {
                world.pay(id, sat);
                self.arrived += sat;
            }
            4 | 5 if !self.has_used_lightning => {
                let payment_hash = world.record(id).requests[0].payment_hash;
                world
                    .shop
                    .receive(LightningPayment {
                        payment_hash,
                        amount: Msat::from_sat(sat),
                        fee: Msat::ZERO,
                    })
                    .await
                    .unwrap();
                (self.arrived, self.has_used_lightning) = (self.arrived + sat, true);
            }
            6..10 => {
                let params = json!({ "refundVariant": "Custom", "customAmount": sat, "customCurrency": "sat" });
                if let (200, refund) = world.refund(id, params).await {
                    assert!(sat <= self.kept(), "{sat} of {self:?}");
                    self.refunds.push((refund["id"].as_str().unwrap().to_owned(), sat));
                }
            }
            10 => {
                if let Some((refund, _)) = self.refunds.pop() {
                    assert_eq!(
                        world
                            .call("DELETE", &format!("/stores/till/payouts/{refund}"), Value::Null)
                            .await
                            .0,
                        200
                    );
                }
            }
            11 => {
                let decision = [Decision::Settled, Decision::Invalid][random.random_range(0..2)];
                match world.shop.decide(id, decision, "test".to_owned()).await {
                    Ok(_) => self.accepted = (decision == Decision::Settled).then(|| self.kept()),
                    Err(error) => assert!(self.kept() == 0 && !self.refunds.is_empty(), "{error}"),
                }
            }
            _ => {}
        }
    }

    fn check(&mut self, invoice: &Value, concerns: &str) {
        let is_paid = invoice["status"] == "Settled" || invoice["additionalStatus"] == "PaidLate";
        if is_paid && !self.counts_as_paid && self.accepted.is_none() {
            assert!(self.kept() >= PRICE, "paid with too little: {self:?} {invoice}");
        }
        self.counts_as_paid = is_paid;
        let sold = match invoice["status"].as_str().unwrap() {
            "New" | "Processing" => return,
            "Settled" => PRICE.max(self.accepted.unwrap_or(0)),
            _ => 0,
        };
        assert_eq!(
            concerns.contains(invoice["id"].as_str().unwrap()),
            self.kept() > sold,
            "{self:?} {invoice}"
        );
    }
}

async fn catch_up(world: &World, orders: &[(InvoiceId, Order)]) {
    let is_seen = |(id, order): &(InvoiceId, Order)| {
        let present = world
            .record(*id)
            .invoice
            .payments
            .into_iter()
            .filter(|it| it.state != PaymentState::Gone);
        present.map(|it| it.amount.sat_ceil()).sum::<u64>() == order.arrived
    };
    world
        .until("all payments", || {
            world.shop.height() == world.bitcoin.height() && orders.iter().all(is_seen)
        })
        .await;
}

async fn check_all(world: &World, orders: &mut [(InvoiceId, Order)]) {
    let invoices = world.call("GET", "/stores/till/invoices", Value::Null).await.1;
    let mut concerns = world.call("GET", "/stores/till/concerns", Value::Null).await.1;
    concerns
        .as_array_mut()
        .unwrap()
        .retain(|it| it["text"].as_str().unwrap().contains("Accept the money"));
    for (id, order) in orders {
        order.check(
            invoices.as_array().unwrap().iter().find(|it| it["id"] == id.to_string()).unwrap(),
            &concerns.to_string(),
        );
    }
}

/// Restores a backup that lacks one action of each order. Only the bitcoin network remembers its part.
async fn lose_a_round(world: &mut World, orders: &mut [(InvoiceId, Order)], random: &mut StdRng) {
    let (backup, mut forgotten) = (world.backup().await, Vec::new());
    for (id, order) in &mut *orders {
        let (mut later, is_open) = (order.clone(), world.status(*id) == "New");
        later.act(world, *id, random).await;
        if later.has_used_lightning == order.has_used_lightning {
            order.arrived = later.arrived;
        } else if is_open {
            forgotten.push(id.to_string());
        }
    }
    world.restore(&backup).await;
    catch_up(world, orders).await;
    for seconds in [0, 10_000] {
        world.skip(seconds);
        let concerns = world.call("GET", "/stores/till/concerns", Value::Null).await.1.to_string();
        assert!(forgotten.iter().all(|it| concerns.contains(it)), "{forgotten:?} {concerns}");
    }
    check_all(world, orders).await;
}

async fn history(seed: u64) {
    let (mut world, mut random) =
        (World::watching(&[Via::Node]).await, StdRng::seed_from_u64(seed));
    world.node = Some(Arc::default());
    world.restart(|_| {}).await;
    let mut orders = Vec::new();
    for _ in 0..ORDERS {
        orders.push((world.invoice(&PRICE.to_string(), "sat").await, Order::default()));
    }
    for _ in 0..ROUNDS {
        let event = random.random_range(0..8);
        if event == 0 {
            world.go_blind().await;
        }
        if event == 3 {
            lose_a_round(&mut world, &mut orders, &mut random).await;
        }
        for (id, order) in &mut orders {
            order.act(&world, *id, &mut random).await;
        }
        match event {
            0..3 => world.skip([400, 1_000, 100_000][random.random_range(0..3)]),
            3 => {}
            4 => {
                let (clock, back_s) = (world.clock(), [0, 7_200][random.random_range(0..2)]);
                world.restart(|_| _ = clock.fetch_sub(back_s, Ordering::Relaxed)).await;
            }
            _ => world.bitcoin.mine(1),
        }
        world.servers[0].0.heal();
        catch_up(&world, &orders).await;
        check_all(&world, &mut orders).await;
    }
    world.skip(200_000);
    world.bitcoin.mine(6);
    catch_up(&world, &orders).await;
    let books = world.call("GET", "/stores/till/books.csv", Value::Null).await.1;
    let mut rows = books.as_str().unwrap().lines().map(|it| it.split(','));
    let column = rows.next().unwrap().position(|it| it == "satoshis").unwrap();
    let booked: u64 = rows.map(|mut it| it.nth(column).unwrap().parse::<u64>().unwrap()).sum();
    assert_eq!(booked, orders.iter().map(|it| it.1.arrived).sum::<u64>());
}

/// `WARPLINE_SHOP_SEEDS=FIRST..END` chooses other seeds.
#[tokio::test(flavor = "multi_thread")]
async fn each_satoshi_is_a_sale_a_refund_or_a_concern() {
    let seeds = std::env::var("WARPLINE_SHOP_SEEDS").unwrap_or_else(|_| "0..3".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    // A history mostly waits for the shop's next poll.
    for seeds in Vec::from_iter(first.parse().unwrap()..end.parse().unwrap()).chunks(20) {
        for (seed, history) in
            Vec::from_iter(seeds.iter().map(|&seed| (seed, tokio::spawn(history(seed)))))
        {
            assert!(history.await.is_ok(), "seed {seed}");
        }
    }
}
