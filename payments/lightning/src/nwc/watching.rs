//! Asks the wallet about each of its invoices, until that is paid or cannot be paid. A notification only hurries a question.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bitcoin::hashes::{Hash as _, sha256};
use ldk_node::lightning_invoice::Bolt11Invoice;
use redb::{ReadableTable as _, TableDefinition};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::sleep;
use warpline_money::Msat;
use warpline_till::{
    LightningPayment, Shop,
    store::{self, Store, StoreError},
};

use super::{ConnectedWallet, detached};
use crate::{chain::now, invoices};

const NAME: &str = "invoices of the connected wallet";
const AWAITED: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new(NAME);
/// The shortest time between two questions about invoices. Public relays limit their clients.
const TICK: Duration = Duration::from_millis(250);
const REFRESH: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(3);
/// A silent connection for notifications may be dead.
const RECONNECT: Duration = Duration::from_secs(300);
/// A payment can take this many seconds. The shop's invoices have the same grace.
const GRACE_S: u64 = 60;
/// With more open invoices, strangers get none.
pub(super) const MAX_FOR_STRANGERS: usize = 200;

/// An unpaid invoice of the wallet. Times are Unix seconds.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Awaited {
    amount: Msat,
    /// These two are by the shop's clock.
    made_at: u64,
    wanted_until: u64,
    /// What the wallet has chosen.
    valid_for_s: u64,
    expires_at: u64,
    /// When the wallet last said that the invoice is unpaid.
    #[serde(skip)]
    unpaid_at: u64,
    #[serde(skip)]
    next_look: Option<Instant>,
}

impl Awaited {
    /// The invoice's end by the shop's clock.
    pub(super) const fn own_expiry(&self) -> u64 {
        self.made_at.saturating_add(self.valid_for_s)
    }
}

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

/// Older wallets have no `state`. Some show the preimage of an unpaid invoice.
pub(super) fn is_settled(found: &Value) -> bool {
    found["state"]
        .as_str()
        .map_or(found["settled_at"].as_u64() > Some(0), |it| it.eq_ignore_ascii_case("settled"))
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
            unpaid_at: 0,
            next_look: Some(Instant::now() + RETRY),
        };
        self.0
            .store
            .write(move |it| {
                store::put(&mut it.open_table(AWAITED)?, NAME, hash.to_byte_array(), &awaited)
            })
            .await?;
        self.0.awaited.lock().insert(hash, awaited);
        Ok(())
    }

    /// Reports payments to `shop`, until the task is cancelled.
    pub async fn report_to(&self, shop: Shop) {
        let look = async {
            loop {
                if let Err(error) = self.look(&shop).await {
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
        let ((), (), ()) = tokio::join!(look, refresh, self.listen());
    }

    async fn listen(&self) {
        loop {
            let (wallet, since) = (self.clone(), Instant::now());
            let mut session = detached(move || wallet.0.relays.listen()).await.flatten();
            while let Some(mut open) = session.filter(|_| since.elapsed() < RECONNECT) {
                let wallet = self.clone();
                session = detached(move || {
                    let news = wallet.0.relays.notification(&mut open).ok()?.unwrap_or_default();
                    if let Ok(hash) =
                        sha256::Hash::deserialize(&news["notification"]["payment_hash"])
                    {
                        wallet.0.awaited.lock().entry(hash).and_modify(|it| it.next_look = None);
                    }
                    Some(open)
                })
                .await
                .flatten();
            }
            sleep(REFRESH.saturating_sub(since.elapsed())).await;
        }
    }

    /// Asks about the invoice that has waited longest, and lets the shop's invoices expire.
    async fn look(&self, shop: &Shop) -> Result<(), StoreError> {
        let (time, is_absent) = (now(), self.0.status.lock().absence.is_some());
        let due = self
            .0
            .awaited
            .lock()
            .iter_mut()
            .min_by_key(|(_, it)| it.next_look)
            .filter(|(_, it)| !is_absent && it.next_look <= Some(Instant::now()))
            .map(|(hash, it)| {
                let longest = if it.unpaid_at > it.wanted_until + GRACE_S { 600 } else { 20 };
                it.next_look = Some(
                    Instant::now()
                        + Duration::from_secs((time.abs_diff(it.made_at) / 20).clamp(2, longest)),
                );
                (*hash, *it)
            });
        if let Some((hash, awaited)) = due
            && self.ask_about(shop, hash, awaited).await?
        {
            self.0
                .store
                .write(move |it| {
                    Ok(it.open_table(AWAITED)?.remove(hash.to_byte_array()).map(drop)?)
                })
                .await?;
            self.0.awaited.lock().remove(&hash);
        }
        let unseen =
            |it: &Awaited| (it.unpaid_at <= it.wanted_until + GRACE_S).then_some(it.wanted_until);
        let first_unseen = self.0.awaited.lock().values().filter_map(unseen).min();
        shop.saw_lightning(first_unseen.unwrap_or(u64::MAX).min(time)).await
    }

    /// Returns whether the invoice needs no further question.
    async fn ask_about(
        &self,
        shop: &Shop,
        payment_hash: sha256::Hash,
        awaited: Awaited,
    ) -> Result<bool, StoreError> {
        let asked_at = now();
        let answer = self.call("lookup_invoice", json!({"payment_hash": payment_hash})).await;
        let failure = answer
            .as_ref()
            .err()
            .filter(|it| !it.is(&["NOT_FOUND"]) || asked_at < awaited.own_expiry());
        self.0.status.lock().blindness = failure.map(ToString::to_string);
        let wallet_time = match answer {
            Ok((found, _)) if is_settled(&found) => {
                let amount = awaited.amount.max(Msat::new(found["amount"].as_u64().unwrap_or(0)));
                let fee = amount.min(Msat::new(found["fees_paid"].as_u64().unwrap_or(0)));
                // The age by the wallet's clock, because the two clocks may differ.
                let age_s = found["settled_at"].as_u64().map_or(u64::MAX, |it| {
                    it.saturating_sub(awaited.expires_at.saturating_sub(awaited.valid_for_s))
                });
                shop.receive_at(
                    LightningPayment { payment_hash, amount, fee },
                    awaited.made_at.saturating_add(age_s.min(awaited.valid_for_s)),
                )
                .await?;
                return Ok(true);
            }
            Ok((_, time)) => time,
            // Wallets delete expired invoices.
            Err(error) if error.is(&["NOT_FOUND"]) => asked_at,
            Err(_) => {
                self.refresh().await;
                sleep(RETRY).await;
                return Ok(false);
            }
        };
        self.0.awaited.lock().entry(payment_hash).and_modify(|it| it.unpaid_at = asked_at);
        // Only the wallet's clock decides whether it still takes a payment.
        Ok(wallet_time > awaited.expires_at.saturating_add(GRACE_S))
    }
}
