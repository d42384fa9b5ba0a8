//! Sends the questions of [`reconciling`](super::reconciling) to the wallet, and books the proven payments.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bitcoin::hashes::{Hash as _, sha256};
use ldk_node::lightning_invoice::Bolt11Invoice;
use redb::{ReadableTable as _, TableDefinition};
use serde::Deserialize as _;
use serde_json::Value;
use tokio::{task::JoinSet, time::sleep};
use warpline_money::Msat;
use warpline_till::{
    LightningPayment, Shop,
    store::{self, Store, StoreError},
};

use super::{
    CallError, ConnectedWallet,
    awaited::{Awaited, Watch},
    detached,
    reconciling::{Change, Question, Time},
};
use crate::{chain::now, invoices};

const NAME: &str = "invoices of the connected wallet";
const AWAITED: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new(NAME);
/// The time between two checks for a due question.
const TICK: Duration = Duration::from_millis(250);
const REFRESH: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(3);
/// A silent connection for notifications may be dead.
const RECONNECT: Duration = Duration::from_secs(300);
/// With more open invoices, strangers get none.
pub(super) const MAX_FOR_STRANGERS: usize = 200;

pub(super) async fn load(store: &Store) -> Result<BTreeMap<sha256::Hash, Awaited>, StoreError> {
    store
        .write(|transaction| {
            let table = transaction.open_table(AWAITED)?;
            table
                .iter()?
                .map(|entry| {
                    let (hash, awaited) = entry?;
                    Ok((
                        sha256::Hash::from_byte_array(hash.value()),
                        store::decode(awaited.value(), NAME)?,
                    ))
                })
                .collect()
        })
        .await
}

impl ConnectedWallet {
    /// Stores an invoice, before a payer sees it.
    pub(super) async fn watch(
        &self,
        invoice: &Bolt11Invoice,
        wanted_until: u64,
    ) -> Result<(), StoreError> {
        let (hash, amount) =
            (*invoice.payment_hash(), Msat::new(invoice.amount_milli_satoshis().unwrap_or(0)));
        let (valid_for_s, expires_at) = (invoice.expiry_time().as_secs(), invoices::end(invoice));
        let awaited = Awaited {
            amount,
            made_at: now(),
            wanted_until,
            valid_for_s,
            expires_at,
            is_closed: false,
            watch: Watch { due: self.time().steady + RETRY.as_secs(), ..Watch::default() },
        };
        self.save(hash, awaited).await
    }

    /// Reports payments to `shop`, until the task is cancelled.
    pub async fn report_to(&self, shop: Shop) {
        let look = async {
            loop {
                if let Err(error) = self.reconcile(&shop).await {
                    tracing::error!(%error, "cannot record a Lightning payment: trying again");
                }
                sleep(TICK).await;
            }
        };
        let refresh = async {
            let mut pause = RETRY;
            loop {
                self.refresh().await;
                let is_absent = self.0.status.lock().absence.is_some();
                sleep(if is_absent { pause } else { REFRESH }).await;
                pause = if is_absent { (pause * 2).min(REFRESH) } else { RETRY };
            }
        };
        // The set ends its tasks when it is dropped.
        let _listeners =
            JoinSet::from_iter((0..self.0.relays.count()).map(|it| self.clone().listen(it)));
        let ((), ()) = tokio::join!(look, refresh);
    }

    async fn listen(self, relay: usize) {
        loop {
            let (wallet, since) = (self.clone(), Instant::now());
            let mut session = detached(move || wallet.0.relays.listen(relay)).await.flatten();
            while let Some(mut open) = session.filter(|_| since.elapsed() < RECONNECT) {
                let wallet = self.clone();
                session = detached(move || {
                    let news = wallet.0.relays.notification(&mut open).ok()?.unwrap_or_default();
                    if let Ok(hash) =
                        sha256::Hash::deserialize(&news["notification"]["payment_hash"])
                    {
                        wallet.0.reconciler.lock().hurry(hash);
                    }
                    Some(open)
                })
                .await
                .flatten();
            }
            sleep(REFRESH.saturating_sub(since.elapsed())).await;
        }
    }

    fn time(&self) -> Time {
        Time { unix: now(), steady: self.0.started.elapsed().as_secs() }
    }

    /// Asks the question that is due, and lets the shop's invoices expire.
    async fn reconcile(&self, shop: &Shop) -> Result<(), StoreError> {
        let (time, is_absent) = (self.time(), self.0.status.lock().absence.is_some());
        let due = if is_absent { None } else { self.0.reconciler.lock().next(time) };
        if let Some((question, method, params)) = due {
            let answer = self.call(method, params).await;
            let silence = answer.as_ref().err().filter(|it| {
                !matches!(it, CallError::Refused { .. }) || it.is(&["UNAUTHORIZED", "RATE_LIMITED"])
            });
            if matches!(question, Question::LookUp(_)) {
                self.0.status.lock().blindness = silence.map(ToString::to_string);
            }
            self.take_answer(shop, question, &answer, time).await?;
            if silence.is_some_and(|it| !it.is(&["RATE_LIMITED"])) {
                self.refresh().await;
            }
        }
        let seen_until = self.0.reconciler.lock().seen_until();
        if seen_until == u64::MAX {
            self.0.status.lock().blindness = None;
        }
        shop.saw_lightning(seen_until.min(time.unix)).await
    }

    pub(super) async fn take_answer(
        &self,
        shop: &Shop,
        question: Question,
        answer: &Result<(Value, u64), CallError>,
        time: Time,
    ) -> Result<(), StoreError> {
        let changes = self.0.reconciler.lock().answer(question, answer, time);
        for (hash, change) in changes {
            self.record(shop, hash, &change).await?;
            self.0.reconciler.lock().apply(hash, &change);
        }
        Ok(())
    }

    /// Books a payment before it forgets the invoice. After a crash between both, the shop ignores the second booking.
    async fn record(
        &self,
        shop: &Shop,
        payment_hash: sha256::Hash,
        change: &Change,
    ) -> Result<(), StoreError> {
        let Some(awaited) = self.0.reconciler.lock().invoices.get(&payment_hash).copied() else {
            return Ok(());
        };
        match change {
            Change::Doubted => return shop.doubt_payment(payment_hash, awaited.amount).await,
            Change::Cleared => return shop.dismiss_doubt(payment_hash).await,
            Change::Closed => {
                return self.save(payment_hash, Awaited { is_closed: true, ..awaited }).await;
            }
            Change::Paid(found) => {
                let amount = awaited.amount.max(Msat::new(found["amount"].as_u64().unwrap_or(0)));
                let fee = amount.min(Msat::new(found["fees_paid"].as_u64().unwrap_or(0)));
                shop.receive_at(
                    LightningPayment { payment_hash, amount, fee },
                    awaited.paid_at(found),
                )
                .await?;
            }
            Change::Forgotten => {}
        }
        self.0
            .store
            .write(move |it| {
                Ok(it.open_table(AWAITED)?.remove(payment_hash.to_byte_array()).map(drop)?)
            })
            .await
    }

    pub(super) async fn save(
        &self,
        hash: sha256::Hash,
        awaited: Awaited,
    ) -> Result<(), StoreError> {
        self.0
            .store
            .write(move |it| {
                store::put(&mut it.open_table(AWAITED)?, NAME, hash.to_byte_array(), &awaited)
            })
            .await?;
        self.0.reconciler.lock().invoices.insert(hash, awaited);
        Ok(())
    }
}
