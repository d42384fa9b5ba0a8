//! Requests BOLT 11 invoices from the Lightning node.
//!
//! A request can order a channel from an LSP, which allows few unpaid orders. So each invoice has
//! one request in flight at a time, and a late response is still stored.

use std::{future::ready, time::Duration};

use redb::WriteTransaction;
use tokio::{
    sync::OwnedMutexGuard,
    time::{sleep, timeout},
};
use warpline_money::Msat;

use super::{Inner, MIN_OUTPUT, Shop, top_ups::MAX_REQUESTS};
use crate::{
    Description, InvoiceId, LightningError, LightningRequest, LightningWish, Once, Record,
    Requested,
    ledger::{KeyStatus, idempotency, record, settings::next_address},
    options::Method,
    store::StoreError,
};

/// How long the payer's page waits for the Lightning node. After that, the next page asks again.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the API waits for the Lightning node, if it could already answer with an address.
const API_TIMEOUT: Duration = Duration::from_secs(5);
/// How much longer the shop waits for a response that no page waits for.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(60);

/// A request whose response is not in the record of its invoice yet.
#[must_use = "the answer is lost unless the shop keeps it"]
pub(super) struct PendingRequest {
    id: InvoiceId,
    response: Requested,
    /// The invoice's lock, which prevents concurrent requests.
    guard: OwnedMutexGuard<()>,
}

impl Shop {
    /// Whether a payment of `amount` can arrive by Lightning now.
    pub(super) fn receives_by_lightning(&self, amount: Msat) -> bool {
        self.lightning().is_some_and(|it| it.receivable().contains(&amount))
    }

    /// Asks for the Lightning invoice of a new record, and adds it if it comes within `max_wait`.
    /// Otherwise the caller passes the result to [`store_in_background`](Self::store_in_background) when the record is stored.
    pub(super) async fn request_first(
        &self,
        record: &mut Record,
        once: Option<Once>,
        max_wait: Duration,
    ) -> Result<Option<PendingRequest>, StoreError> {
        if record.awaits_amount() {
            return Ok(None);
        }
        if let Some(once) = once {
            // A retry returns the first invoice, and must not order another channel.
            let known = self.store().read()?.open_table(idempotency::IDEMPOTENCY_KEYS)?;
            if !matches!(idempotency::find(&known, once, self.now().time)?, KeyStatus::New) {
                return Ok(None);
            }
        }
        let Some(mut response) = self.request(record, record.invoice.terms.amount) else {
            return Ok(None);
        };
        match timeout(max_wait, &mut response).await {
            Ok(Ok(request)) => {
                self.notify_at_expiry(record, &request);
                record.requests.push(request);
                return Ok(None);
            }
            Ok(Err(error)) => response = Box::pin(ready(Err(error))),
            Err(_) => {}
        }
        Ok(Some(PendingRequest {
            id: record.id,
            response,
            guard: self.ledger().waiting.lock_id(record.id.0).await,
        }))
    }

    /// Records the response to a request when it comes.
    pub(super) fn store_in_background(&self, pending: Option<PendingRequest>) {
        if let Some(pending) = pending {
            tokio::spawn(self.clone().await_and_store(pending));
        }
    }

    /// Asks the Lightning node for an invoice over `amount`. `None` if there is no node, or if the invoice
    /// cannot be paid by Lightning.
    fn request(&self, record: &Record, amount: Msat) -> Option<Requested> {
        let Inner { config, lightning, .. } = &*self.inner;
        let lightning = lightning.as_ref().filter(|_| record.takes_lightning())?;
        let description = match (record.description_hash, record.order_id()) {
            (Some(hash), _) => Description::Hash(hash),
            (None, Some(order)) => Description::Text(format!("{}: {order}", config.name)),
            (None, None) => Description::Text(config.name.clone()),
        };
        let terms = &record.invoice.terms;
        let valid_for_s = terms.expires_at.saturating_sub(self.now().time).max(1);
        let valid_for_s = u32::try_from(valid_for_s).unwrap_or(u32::MAX);
        let params =
            LightningWish { amount, description, valid_for_s, is_public: record.is_public };
        // A separate task, so that a caller who gives up does not interrupt the node.
        let task = tokio::spawn(lightning.request(params));
        Some(Box::pin(async { task.await.map_err(|panic| LightningError(panic.to_string()))? }))
    }

    /// Waits for a response, and records it. Returns after [`PAGE_TIMEOUT`] at the latest.
    async fn await_and_store(self, PendingRequest { id, mut response, guard }: PendingRequest) {
        if let Ok(response) = timeout(PAGE_TIMEOUT, &mut response).await {
            self.record_response(id, response).await;
        } else {
            tracing::warn!(invoice = %id, "the Lightning node is slow to make an invoice");
            tokio::spawn(async move {
                if let Ok(response) = timeout(BACKGROUND_TIMEOUT, response).await {
                    self.record_response(id, response).await;
                }
            });
        }
        drop(guard);
    }

    async fn record_response(
        &self,
        id: InvoiceId,
        response: Result<LightningRequest, LightningError>,
    ) {
        let recorded = match response {
            Ok(request) => {
                let added = request.clone();
                let record = self.ledger().update(id, |record| record.requests.push(added)).await;
                record
                    .map(|record| record.iter().for_each(|it| self.notify_at_expiry(it, &request)))
            }
            Err(error) => {
                tracing::warn!(%error, invoice = %id, "the invoice cannot be paid by Lightning");
                self.add_address(id).await
            }
        };
        if let Err(error) = recorded {
            tracing::error!(%error, invoice = %id, "cannot record the answer of the Lightning node");
        }
    }

    /// Gives a bitcoin address to an invoice that got none because Lightning is cheaper for its amount.
    async fn add_address(&self, id: InvoiceId) -> Result<(), StoreError> {
        let lacks_address = |record: &Record| {
            record.address.is_none()
                && record.invoice.terms.amount >= MIN_OUTPUT
                && record.options.allows(Method::Bitcoin)
                && !record.is_public
        };
        let is_needed =
            self.get(id)?.as_ref().is_some_and(lacks_address) && self.sees_bitcoin().await;
        let Some(payout) = self.config().payout.clone().filter(|_| is_needed) else {
            return Ok(());
        };
        let add = move |transaction: &WriteTransaction, now| {
            if record::get_in(transaction, id)?.as_ref().is_some_and(lacks_address) {
                let address = payout.address(next_address(transaction)?).into_unchecked();
                let add = |record: &mut Record| record.address = Some(address);
                record::update(transaction, id, now, add)?;
            }
            Ok(())
        };
        self.ledger().write(add).await?;
        self.ledger().invoices_changed(&[id]);
        Ok(())
    }

    /// The expiry of a Lightning invoice in Unix seconds, if it precedes that of the shop's
    /// invoice.
    fn early_expiry(&self, record: &Record, request: &LightningRequest) -> Option<u64> {
        self.lightning()?.expires_at(request).filter(|end| *end < record.invoice.terms.expires_at)
    }

    /// Lets open pages load again when a Lightning invoice ends early, so that they ask for a new one.
    fn notify_at_expiry(&self, record: &Record, request: &LightningRequest) {
        if let Some(end) = self.early_expiry(record, request) {
            let (shop, id) = (self.clone(), record.id);
            tokio::spawn(async move {
                sleep(Duration::from_secs(end.saturating_sub(shop.now().time) + 1)).await;
                shop.ledger().waiting.notify(id.0);
            });
        }
    }

    /// The missing amount of an open invoice, if it has no valid Lightning invoice for it.
    fn amount_without_bolt11(&self, record: &Record) -> Option<Msat> {
        let (summary, now) = (self.summary(record), record.time_at(self.now().time));
        let is_valid = |request| self.early_expiry(record, request).is_none_or(|end| now < end);
        let is_open = summary.due > Msat::ZERO && now < record.invoice.terms.expires_at;
        let is_missing = is_open && !record.request_for(&summary).is_some_and(is_valid);
        let typed = record.requests.last().filter(|_| record.requests.len() < MAX_REQUESTS);
        let due = if record.awaits_amount() { typed?.amount } else { summary.due };
        is_missing.then_some(due)
    }

    /// Returns an invoice that the payer can pay by Lightning, if the shop can do that. It asks the
    /// Lightning node for an invoice over the missing amount, if there is none.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn get_with_lightning(&self, id: InvoiceId) -> Result<Option<Record>, StoreError> {
        let Some(record) = self.get(id)? else { return Ok(None) };
        if self.amount_without_bolt11(&record).is_none() {
            return Ok(Some(record));
        }
        if record.address.is_some() && self.has_lightning() {
            // The payer has an address already. The page learns later about the Lightning invoice.
            let shop = self.clone();
            tokio::spawn(async move { shop.add_request(id).await });
            return Ok(Some(record));
        }
        self.add_request(id).await
    }

    /// As [`get_with_lightning`](Self::get_with_lightning), but also waits if the invoice has an address. A client of the
    /// API reads the payment methods only once.
    pub(crate) async fn with_all_methods(
        &self,
        id: InvoiceId,
    ) -> Result<Option<Record>, StoreError> {
        match self.get(id)? {
            Some(record)
                if record.address.is_some() && self.amount_without_bolt11(&record).is_some() =>
            {
                timeout(API_TIMEOUT, self.add_request(id)).await.unwrap_or_else(|_| self.get(id))
            }
            _ => self.get_with_lightning(id).await,
        }
    }

    /// Asks the Lightning node for an invoice over the missing amount, if there is none.
    pub(crate) async fn add_request(&self, id: InvoiceId) -> Result<Option<Record>, StoreError> {
        // One request is enough if many pages show the invoice.
        let guard = self.ledger().waiting.lock_id(id.0).await;
        let Some(record) = self.get(id)? else { return Ok(None) };
        let Some(due) = self.amount_without_bolt11(&record) else { return Ok(Some(record)) };
        self.request_and_store(&record, due, guard).await
    }

    /// Asks for a Lightning invoice over `amount`, and returns the record after the response.
    pub(super) async fn request_and_store(
        &self,
        record: &Record,
        amount: Msat,
        guard: OwnedMutexGuard<()>,
    ) -> Result<Option<Record>, StoreError> {
        let id = record.id;
        let Some(response) = self.request(record, amount) else { return Ok(Some(record.clone())) };
        // The task keeps the response even if the payer closes the page. The log shows a panic.
        let _ = tokio::spawn(self.clone().await_and_store(PendingRequest { id, response, guard }))
            .await;
        self.get(id)
    }
}
