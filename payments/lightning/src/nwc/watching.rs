//! Sends the queries of [`reconciling`](super::reconciling) to the NWC wallet, and books the proven
//! payments.
//!
//! The [shop](warpline_till::Shop) lets an invoice expire only after the wallet was checked past its deadline. A
//! *doubt* is a possible payment that the merchant must review.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bitcoin::hashes::{Hash as _, sha256};
use ldk_node::lightning_invoice::Bolt11Invoice;
use redb::{ReadableTable as _, TableDefinition};
use serde::Deserialize as _;
use tokio::{task::JoinSet, time::sleep};
use warpline_money::Msat;
use warpline_till::{
    LightningPayment, Shop,
    store::{self, Store, StoreError},
};

use super::{
    CallError, ConnectedWallet,
    awaited::{PendingInvoice, PollState},
    methods::Answer,
    reconciling::{Change, Query, Time},
    run_on_detached_thread,
};
use crate::{clock::now, invoices};

const TABLE_NAME: &str = "invoices of the connected wallet";
const PENDING_INVOICES: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new(TABLE_NAME);
/// How often to check whether a query is due.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
const INITIAL_BACKOFF: Duration = Duration::from_secs(3);
/// The subscription to notifications is renewed this often, because a dead connection gives no
/// error.
const RESUBSCRIBE_INTERVAL: Duration = Duration::from_secs(300);
/// With this many open invoices, anonymous clients get no further one.
pub(super) const MAX_ANONYMOUS_INVOICES: usize = 200;

pub(super) async fn load(
    store: &Store,
) -> Result<BTreeMap<sha256::Hash, PendingInvoice>, StoreError> {
    store
        .write(|transaction| {
            let table = transaction.open_table(PENDING_INVOICES)?;
            table
                .iter()?
                .map(|entry| {
                    let (hash, pending) = entry?;
                    Ok((
                        sha256::Hash::from_byte_array(hash.value()),
                        store::decode(pending.value(), TABLE_NAME)?,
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
        let (valid_for_s, expires_at) =
            (invoice.expiry_time().as_secs(), invoices::expires_at(invoice));
        let pending = PendingInvoice {
            amount,
            made_at: now(),
            wanted_until,
            valid_for_s,
            expires_at,
            is_closed: false,
            watch: PollState {
                due: self.time().monotonic + INITIAL_BACKOFF.as_secs(),
                ..PollState::default()
            },
        };
        self.save(hash, pending).await
    }

    /// Reports payments to `shop`, until the task is cancelled.
    pub async fn report_to(&self, shop: Shop) {
        let poll = async {
            loop {
                if let Err(error) = self.reconcile(&shop).await {
                    tracing::error!(%error, "cannot record a Lightning payment: trying again");
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        let refresh = async {
            let mut backoff = INITIAL_BACKOFF;
            loop {
                self.refresh().await;
                let is_unreachable = self.0.status.lock().connection_error.is_some();
                sleep(if is_unreachable { backoff } else { REFRESH_INTERVAL }).await;
                backoff = if is_unreachable {
                    warpline_http::backoff(backoff, 1, REFRESH_INTERVAL)
                } else {
                    INITIAL_BACKOFF
                };
            }
        };
        // The set ends its tasks when it is dropped.
        let _listeners =
            JoinSet::from_iter((0..self.0.relays.count()).map(|it| self.clone().listen(it)));
        let ((), ()) = tokio::join!(poll, refresh);
    }

    async fn listen(self, relay: usize) {
        loop {
            let (wallet, since) = (self.clone(), Instant::now());
            let mut session =
                run_on_detached_thread(move || wallet.0.relays.listen(relay)).await.flatten();
            while let Some(mut open) = session.filter(|_| since.elapsed() < RESUBSCRIBE_INTERVAL) {
                let wallet = self.clone();
                session = run_on_detached_thread(move || {
                    let notification =
                        wallet.0.relays.notification(&mut open).ok()?.unwrap_or_default();
                    if let Ok(hash) =
                        sha256::Hash::deserialize(&notification["notification"]["payment_hash"])
                    {
                        wallet.0.reconciler.lock().prioritize(hash);
                    }
                    Some(open)
                })
                .await
                .flatten();
            }
            sleep(REFRESH_INTERVAL.saturating_sub(since.elapsed())).await;
        }
    }

    fn time(&self) -> Time {
        Time { unix: now(), monotonic: self.0.started.elapsed().as_secs() }
    }

    /// Sends the query that is due, and tells the shop up to which time its invoices may expire.
    async fn reconcile(&self, shop: &Shop) -> Result<(), StoreError> {
        let (time, is_unreachable) = (self.time(), self.0.status.lock().connection_error.is_some());
        let due = if is_unreachable { None } else { self.0.reconciler.lock().next(time) };
        if let Some((query, method, params)) = due {
            let answer = self.call(method, params).await;
            let outage = answer.as_ref().err().filter(|it| {
                !matches!(it, CallError::Refused { .. }) || it.is(&["UNAUTHORIZED", "RATE_LIMITED"])
            });
            self.handle_response(shop, query, &answer, time).await?;
            if outage.is_some_and(|it| !it.is(&["RATE_LIMITED"])) {
                self.refresh().await;
            }
        }
        let reconciled_until = self.0.reconciler.lock().reconciled_until();
        shop.saw_lightning(reconciled_until.min(time.unix)).await
    }

    pub(super) async fn handle_response(
        &self,
        shop: &Shop,
        query: Query,
        answer: &Answer,
        time: Time,
    ) -> Result<(), StoreError> {
        let changes = self.0.reconciler.lock().answer(query, answer, time);
        for (hash, change) in changes {
            self.record(shop, hash, &change).await?;
            self.0.reconciler.lock().apply(hash, &change);
        }
        Ok(())
    }

    /// Stores a change. A payment is booked before its invoice is deleted, so a crash in between
    /// loses nothing: booking is idempotent.
    async fn record(
        &self,
        shop: &Shop,
        payment_hash: sha256::Hash,
        change: &Change,
    ) -> Result<(), StoreError> {
        let Some(pending) = self.0.reconciler.lock().invoices.get(&payment_hash).copied() else {
            return Ok(());
        };
        match change {
            Change::NeedsReview => return shop.doubt_payment(payment_hash, pending.amount).await,
            Change::Unpaid => return shop.dismiss_doubt(payment_hash).await,
            Change::Closed => {
                return self
                    .save(payment_hash, PendingInvoice { is_closed: true, ..pending })
                    .await;
            }
            Change::Paid(found) => {
                let amount = pending.amount.max(Msat::new(found["amount"].as_u64().unwrap_or(0)));
                let fee = amount.min(Msat::new(found["fees_paid"].as_u64().unwrap_or(0)));
                shop.receive_at(
                    LightningPayment { payment_hash, amount, fee },
                    pending.paid_at(found),
                )
                .await?;
            }
            Change::Pruned => {}
        }
        self.0
            .store
            .write(move |it| {
                Ok(it
                    .open_table(PENDING_INVOICES)?
                    .remove(payment_hash.to_byte_array())
                    .map(drop)?)
            })
            .await
    }

    pub(super) async fn save(
        &self,
        hash: sha256::Hash,
        pending: PendingInvoice,
    ) -> Result<(), StoreError> {
        self.0
            .store
            .write(move |it| {
                store::put(
                    &mut it.open_table(PENDING_INVOICES)?,
                    TABLE_NAME,
                    hash.to_byte_array(),
                    &pending,
                )
            })
            .await?;
        self.0.reconciler.lock().invoices.insert(hash, pending);
        Ok(())
    }
}
