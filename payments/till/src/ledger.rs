//! The records of a shop, and the rules for changing them. It imports only the store and the helpers.
//!
//! The [cashier](crate::Cashier) sends a [transfer](crate::Transfer) once the [policy](crate::Policy) allows it.
//! [Watchers](crate::receive) report the incoming payments.
//!
//! [`record`], [`transfers`], [`uncertain`], [`remittances`], [`audit`], [`webhooks`] and [`index`]
//! import each other, because one transaction contains a change and all that follows from it. Other
//! layers use a [`Ledger`].
//!
//! # Invariants
//!
//! 1. An invoice has no stored status. The status follows from its terms, its payments and the
//!    time, so pages, API and webhooks cannot disagree.
//! 2. Recording a payment is idempotent. Its outpoint, payment hash or chain position identifies
//!    it. An invoice never loses a payment: a double-spent one becomes `Gone`.
//! 3. An invoice expires only after each of its watchers has polled past its expiry ([`expiries`]).
//! 4. A change commits atomically with its audit entry, its [`journal`] entries, its webhook events and its index rows.
//! 5. Each received satoshi is a sale, a refund, or unassigned ([`balance`]).
//! 6. Money leaves only from the state `Allowed`, and to the screened receiver. The policy or a
//!    person leads to that state. An approval covers one destination.
//! 7. An invoice's transfers are held while its final payments do not cover them
//!    ([`transfers::cover`]).
//! 8. A paid remittance commits with the transfer that forwards or refunds it (`docs/design/money.md#remittances`).
//! 9. A payment whose outcome has no proof is recorded in [`uncertain`] (`docs/design/money.md#uncertain-payments`).
//! 10. The audit log and the journal are append-only (`docs/design/money.md`).
//!
//! [`invariants`] asserts the rules that a single write can break.

pub(crate) mod audit;
pub(crate) mod balance;
pub(crate) mod bookings;
pub(crate) mod errors;
pub(crate) mod expiries;
pub(crate) mod idempotency;
pub(crate) mod index;
mod invariants;
pub mod journal;
pub(crate) mod offers;
pub(crate) mod payments;
pub(crate) mod record;
pub(crate) mod remittances;
pub(crate) mod responses;
pub(crate) mod settings;
pub(crate) mod stand_in;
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
    idempotency::KeyStatus,
    record::Now,
    transfers::{Outgoing, OutgoingIntents, TransferOptions, pulls::PullTerms},
};
use crate::{
    Clock, InvoiceId, Record, TransferId,
    store::{Store, StoreError},
    waiting::Waiting,
};

/// The shop's database and clock, with the notifiers that wake tasks after a commit.
pub(crate) struct Ledger {
    pub(crate) store: Store,
    pub(crate) waiting: Waiting,
    pub(crate) invoice_reads: webhooks::reads::InvoiceReads,
    clock: Clock,
    tip: AtomicU32,
    new_deliveries: Notify,
    /// Tells the cashier about changed transfers.
    transfers: Notify,
}

impl Ledger {
    /// `tip` is the stored bitcoin tip height.
    pub(crate) fn new(store: Store, clock: Clock, tip: u32) -> Self {
        Self {
            store,
            waiting: Waiting::default(),
            invoice_reads: webhooks::reads::InvoiceReads::default(),
            clock,
            tip: tip.into(),
            new_deliveries: Notify::new(),
            transfers: Notify::new(),
        }
    }

    pub(crate) const fn clock(&self) -> &Clock {
        &self.clock
    }

    pub(crate) fn height(&self) -> u32 {
        self.tip.load(Ordering::Relaxed)
    }

    /// The time in Unix seconds, and the bitcoin tip height.
    pub(crate) fn now(&self) -> Now {
        Now { time: self.clock.now(), tip: self.height() }
    }

    /// See [`Clock::lags_behind`].
    pub(crate) fn lags_behind(&self, time: u64) -> bool {
        self.clock.lags_behind(time)
    }

    /// See [`Clock::steady`].
    pub(crate) fn steady(&self) -> u64 {
        self.clock.steady()
    }

    pub(crate) fn get(&self, id: InvoiceId) -> Result<Option<Record>, StoreError> {
        record::get(&self.store.read()?, id)
    }

    /// Runs `change` in a transaction. It reads the tip height there, because an earlier change in
    /// the same group commit may have advanced it.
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
        self.invoices_changed(&[id]);
        Ok(updated)
    }

    /// Runs `change` in a transaction, and wakes the subscribers of the invoices that it returns.
    pub(crate) async fn write_and_notify(
        &self,
        change: impl FnOnce(&WriteTransaction, Now) -> Result<Vec<InvoiceId>, StoreError>
        + Send
        + 'static,
    ) -> Result<(), StoreError> {
        self.invoices_changed(&self.write(change).await?);
        Ok(())
    }

    /// Runs `change` and sets the bitcoin tip height in one transaction. Then wakes the subscribers
    /// of the invoices that `change` returns, or whose confirmations have changed.
    pub(crate) async fn write_at_tip(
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
        // Only after the commit, so that readers count no confirmation that is not stored.
        self.tip.store(tip, Ordering::Relaxed);
        self.invoices_changed(&changed);
        Ok(())
    }

    /// Tells pages and the webhook dispatcher about changed invoices.
    pub(crate) fn invoices_changed(&self, changed: &[InvoiceId]) {
        changed.iter().for_each(|&id| self.waiting.notify(id.0));
        if !changed.is_empty() {
            self.waiting.notify(crate::waiting::ANY_SALE);
            // The change may have paid a remittance, which creates a transfer for the cashier.
            self.transfers.notify_one();
            self.wake_dispatcher();
        }
    }

    /// Tells the cashier and the pages about a changed transfer.
    pub(crate) fn transfer_changed(&self, id: TransferId) {
        self.waiting.notify(id.0);
        // The pages of an invoice show its transfers, and the pull payments that name its order.
        let own = self.transfer(id).ok().flatten().and_then(|it| it.invoice());
        let named = || TransferOptions::read(&self.store.read().ok()?, id).ok()?.pull.order;
        if let Some(invoice) = own.or_else(|| named().map(|(invoice, _)| invoice)) {
            self.waiting.notify(invoice.0);
        }
        self.transfers.notify_one();
        self.wake_dispatcher();
    }

    /// Waits until a transfer changes.
    pub(crate) async fn transfers_changed(&self) {
        self.transfers.notified().await;
    }

    /// Makes the webhook dispatcher scan the outbox.
    pub(crate) fn wake_dispatcher(&self) {
        self.new_deliveries.notify_one();
    }
}
