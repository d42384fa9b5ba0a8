//! Random events in a shop.

use std::{mem, sync::atomic::Ordering};

use bitcoin::{Amount, Txid, hashes::Hash as _};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Map, Value, json};
use warpline_money::{Decision, Msat, PaymentSource, TransferState};
use warpline_till::{Confirmation, InvoiceId, LightningPayment, TransferId, store::Store};

use crate::{refunds::key, world::World};

/// Some orders differ only in their case or their end, and one is longer than its key.
pub(super) fn orders() -> [Value; 7] {
    let long = |end| json!(format!("{}{end}", "é".repeat(70)));
    [json!(1), json!("1"), json!("17"), json!("Ab"), json!("aB"), long(1), long(2)]
}

pub(super) struct History {
    pub(super) world: World,
    pub(super) random: StdRng,
    invoices: Vec<InvoiceId>,
    /// Transfers without an invoice.
    pub(super) payments: Vec<TransferId>,
    /// Payments that may still wait for a block.
    waiting: Vec<(InvoiceId, Txid)>,
}

impl History {
    pub(super) async fn new(seed: u64) -> Self {
        let (world, random) = (World::simulated().await, StdRng::seed_from_u64(seed));
        let (invoices, payments, waiting) = Default::default();
        let mut history = Self { world, random, invoices, payments, waiting };
        history.sell().await;
        history
    }

    pub(super) fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.random.random_range(..all.len())].clone()
    }

    pub(super) fn now(&self) -> u64 {
        self.world.clock().load(Ordering::Relaxed)
    }

    pub(super) async fn step(&mut self) {
        let recent = self.invoices[self.invoices.len().saturating_sub(4)..].to_vec();
        let id = self.pick(&recent);
        match self.random.random_range(0..20) {
            0..4 => self.sell().await,
            4..7 => self.pay_by_lightning(id).await,
            7..9 => self.pay_on_chain(id).await,
            9 => self.replace().await,
            10 | 11 => self.mine(0).await,
            12 => self.mine(1).await,
            13 => {
                let metadata = self.metadata();
                self.world.shop.set_metadata(id, metadata).await.unwrap();
            }
            14 => {
                let decision = self.pick(&[Decision::Settled, Decision::Invalid]);
                if let Err(error) = self.world.shop.decide(id, decision, "test".to_owned()).await {
                    assert!(error.to_string().contains("refunds take all the money"), "{error}");
                }
            }
            15 | 16 => self.refund(id).await,
            17 => self.pay_out().await,
            _ => {
                let seconds = self.pick(&[1, 300, 2_000, 70_000, 90_000, 20_000_000]);
                self.world.clock().fetch_add(seconds, Ordering::Relaxed);
            }
        }
    }

    fn metadata(&mut self) -> Map<String, Value> {
        let email = json!(self.pick(&["Ab@example.org", "17@example.org"]));
        Map::from_iter([
            ("orderId".to_owned(), self.pick(&orders())),
            ("buyerEmail".to_owned(), email),
        ])
    }

    async fn sell(&mut self) {
        // The largest price needs three confirmations.
        let (amount, currency) =
            self.pick(&[("117.01", "EUR"), ("900", "EUR"), ("171", "USD"), ("170001", "sat")]);
        let id = self.world.invoice(amount, currency).await;
        let metadata = self.metadata();
        self.world.shop.set_metadata(id, metadata).await.unwrap();
        self.invoices.push(id);
    }

    fn amount(&mut self, id: InvoiceId) -> u64 {
        let price = self.world.record(id).invoice.terms.amount.sat_ceil();
        self.pick(&[price, price, price / 3, price + 1_000_000])
    }

    async fn pay_by_lightning(&mut self, id: InvoiceId) {
        let payment_hash = self.world.record(id).requests[0].payment_hash;
        let (amount, fee) =
            (Msat::from_sat(self.amount(id)), Msat::new(self.pick(&[0, 1_234_567])));
        self.world.shop.receive(LightningPayment { payment_hash, amount, fee }).await.unwrap();
    }

    async fn pay_on_chain(&mut self, id: InvoiceId) {
        if self.world.record(id).address.is_some() {
            let sat = self.amount(id);
            self.see(id, self.world.pay(id, sat)).await;
        }
    }

    async fn see(&mut self, id: InvoiceId, txid: Txid) {
        let is_it = |source| matches!(source, PaymentSource::Bitcoin(it) if it.txid == txid);
        let is_seen = || self.world.record(id).invoice.payments.iter().any(|it| is_it(it.source));
        self.world.until("a payment", is_seen).await;
        self.waiting.push((id, txid));
    }

    async fn replace(&mut self) {
        let Some((id, old)) = self.waiting.pop() else { return };
        let address = self.world.record(id).address.unwrap().assume_checked();
        if self.random.random_bool(0.3) {
            self.world.bitcoin.forget(old);
        } else if let Some(new) =
            self.world.bitcoin.replace(old, &address, Amount::from_sat(50_000))
        {
            self.see(id, new).await;
        }
    }

    /// Mines a block, or replaces the last ones with empty blocks.
    async fn mine(&self, removed: u32) {
        let World { bitcoin, shop, .. } = &self.world;
        if removed == 0 {
            bitcoin.mine(1);
        } else {
            bitcoin.remove_blocks(removed);
            bitcoin.mine_empty(removed + 1);
        }
        self.world.until("a block", || shop.height() == bitcoin.height()).await;
    }

    /// An invoice without enough money refuses the refund. A customer leaves some refunds open.
    async fn refund(&mut self, id: InvoiceId) {
        let params =
            json!({ "refundVariant": "Custom", "customAmount": 3_333, "customCurrency": "sat" });
        let (status, refund) = self.world.refund(id, params).await;
        if status == 200 && self.random.random_bool(0.8) {
            let (key, to) = (key(&refund), self.random.random::<u64>());
            self.world.post(&format!("/refund/{key}"), &format!("to=ln{to}")).await;
            self.finish(self.world.shop.refund(key).unwrap().unwrap().id).await;
        }
    }

    async fn pay_out(&mut self) {
        let number = self.random.random::<u64>().to_string();
        if self.random.random_bool(0.3) {
            let sent = Txid::hash(number.as_bytes());
            self.world
                .shop
                .book_withdrawal(sent, Msat::from_sat(9_000), Msat::ZERO, Msat::ZERO, &[])
                .await
                .unwrap();
            let id = u128::from_be_bytes(*sent.as_byte_array().first_chunk().unwrap());
            assert!(self.world.shop.has_withdrawal(sent).unwrap());
            return self.payments.push(format!("{id:032x}").parse().unwrap());
        }
        let payment = json!({ "destination": format!("ln{number}"), "amount": "0.00002111", "approved": true });
        let (world, headers) = (&self.world, [("idempotency-key", &*number)]);
        let payment =
            world.call_with(&world.key, &headers, "POST", "/stores/till/payouts", payment);
        let id = payment.await.1["id"].as_str().unwrap().parse().unwrap();
        self.finish(id).await;
        self.payments.push(id);
    }

    async fn finish(&self, id: TransferId) {
        let state = || self.world.shop.transfer(id).unwrap().unwrap().state;
        let has_ended =
            || matches!(state(), TransferState::Sent { .. } | TransferState::Held { .. });
        self.world.until("a transfer", has_ended).await;
    }

    /// Runs the shop in another folder while `change` has its database.
    async fn while_closed(&mut self, change: impl AsyncFnOnce(&Store)) {
        let directory = mem::replace(&mut self.world.directory, tempfile::tempdir().unwrap());
        self.world.restart(|_| {}).await;
        let store = crate::world::free_store(directory.path()).await;
        change(&store).await;
        store.close().await;
        let _other = mem::replace(&mut self.world.directory, directory);
        self.world.restart(|_| {}).await;
    }

    pub(super) async fn restore(&mut self) {
        let (now, count) = (self.now(), self.invoices.len());
        self.while_closed(async |store| {
            assert_eq!(store.mark_restored(now, now).await.unwrap().invoices, count);
            let payments = Confirmation { has_payments: true, ..Confirmation::default() };
            store.confirm(payments, "test").await.unwrap();
        })
        .await;
        self.world.key = crate::world::own_key(&self.world.shop).await;
    }

    pub(super) async fn go_back_to_version_3(&mut self) {
        self.while_closed(async |store| store.write(super::to_version_3).await.unwrap()).await;
    }
}
