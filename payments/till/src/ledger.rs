//! The records of a shop, and the rules for changing them. It imports only the store and the helpers.
//!
//! [`record`], [`transfers`], [`uncertain`], [`remittances`], [`audit`], [`webhooks`] and [`index`] import each other,
//! because one transaction contains a change and all that follows from it. Other layers use a [`Ledger`].

pub(crate) mod answers;
pub(crate) mod audit;
pub(crate) mod balance;
pub(crate) mod bookings;
pub(crate) mod ends;
pub(crate) mod index;
mod invariants;
pub mod journal;
pub(crate) mod offers;
pub(crate) mod once;
pub(crate) mod payments;
pub(crate) mod record;
pub(crate) mod refusals;
pub(crate) mod remittances;
pub(crate) mod settings;
pub(crate) mod statement;
pub(crate) mod top_up;
pub(crate) mod transfers;
pub(crate) mod uncertain;
pub(crate) mod webhooks;

use std::sync::atomic::{AtomicU32, Ordering};

use redb::WriteTransaction;
use tokio::sync::Notify;

pub(crate) use self::{
    audit::Cause,
    once::Seen,
    record::Now,
    transfers::{Outgoing, TransferOptions, pulls::Pull},
};
use crate::{
    Clock, InvoiceId, Record, TransferId,
    store::{Store, StoreError},
    waiting::Waiting,
};

/// The database of a shop with its time, and the wake-ups that follow a change.
pub(crate) struct Ledger {
    pub(crate) store: Store,
    pub(crate) waiting: Waiting,
    clock: Clock,
    tip: AtomicU32,
    new_deliveries: Notify,
    /// Tells the cashier about changed transfers.
    transfers: Notify,
}

impl Ledger {
    /// `tip` is the stored height of the newest bitcoin block.
    pub(crate) fn new(store: Store, clock: Clock, tip: u32) -> Self {
        let (waiting, new_deliveries, transfers) = Default::default();
        Self { store, waiting, clock, tip: tip.into(), new_deliveries, transfers }
    }

    pub(crate) fn height(&self) -> u32 {
        self.tip.load(Ordering::Relaxed)
    }

    /// The time in Unix seconds, and the height of the newest bitcoin block.
    pub(crate) fn now(&self) -> Now {
        Now { time: self.clock.now(), tip: self.height() }
    }

    /// See [`Clock::steady`].
    pub(crate) fn steady(&self) -> u64 {
        self.clock.steady()
    }

    pub(crate) fn get(&self, id: InvoiceId) -> Result<Option<Record>, StoreError> {
        record::get(&self.store.read()?, id)
    }

    /// Runs `change` in a transaction. The height comes from the transaction, because another change in it
    /// may have brought a block.
    pub(crate) async fn write<T: Send + 'static>(
        &self,
        change: impl FnOnce(&WriteTransaction, Now) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let clock = self.clock.clone();
        self.store
            .write(move |it| change(it, Now { time: clock.now(), tip: settings::height_in(it)? }))
            .await
    }

    pub(crate) async fn update(
        &self,
        id: InvoiceId,
        change: impl FnOnce(&mut Record) + Send + 'static,
    ) -> Result<Option<Record>, StoreError> {
        let updated = self.write(move |it, now| record::update(it, id, now, change)).await?;
        self.announce(&[id]);
        Ok(updated)
    }

    /// Runs `change` in a transaction. `change` returns the invoices that it has changed.
    pub(crate) async fn follow_coins(
        &self,
        change: impl FnOnce(&WriteTransaction, Now) -> Result<Vec<InvoiceId>, StoreError>
        + Send
        + 'static,
    ) -> Result<(), StoreError> {
        self.announce(&self.write(change).await?);
        Ok(())
    }

    /// Runs `change` in a transaction with the bitcoin block at the height `tip`, which becomes the
    /// newest one. `change` returns the invoices that it has changed.
    pub(crate) async fn follow_bitcoin(
        &self,
        tip: u32,
        change: impl FnOnce(&WriteTransaction, Now) -> Result<Vec<InvoiceId>, StoreError>
        + Send
        + 'static,
    ) -> Result<(), StoreError> {
        let old = self.now().tip;
        let now = Now { tip, ..self.now() };
        let changed = self.store.write(move |transaction| {
            let mut changed = change(transaction, now)?;
            if tip != old {
                settings::set(transaction, settings::HEIGHT, &tip)?;
                changed.extend(record::confirm(transaction, now)?);
            }
            Ok(changed)
        });
        let changed = changed.await?;
        self.tip.store(tip, Ordering::Relaxed);
        self.announce(&changed);
        Ok(())
    }

    /// Tells pages and the courier about changed invoices.
    pub(crate) fn announce(&self, changed: &[InvoiceId]) {
        changed.iter().for_each(|&id| self.waiting.notify(id.0));
        if !changed.is_empty() {
            // A paid remittance is sent on.
            self.transfers.notify_one();
            self.deliver_soon();
        }
    }

    /// Tells the cashier and the pages about a changed transfer.
    pub(crate) fn transfer_changed(&self, id: TransferId) {
        self.waiting.notify(id.0);
        // The page of a remittance shows its transfers.
        if let Some(invoice) = self.transfer(id).ok().flatten().and_then(|it| it.invoice()) {
            self.waiting.notify(invoice.0);
        }
        self.transfers.notify_one();
        self.deliver_soon();
    }

    /// Waits until a transfer changes.
    pub(crate) async fn transfers_changed(&self) {
        self.transfers.notified().await;
    }

    /// Lets the courier look for new notifications.
    pub(crate) fn deliver_soon(&self) {
        self.new_deliveries.notify_one();
    }
}
