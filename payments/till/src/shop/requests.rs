//! Lightning invoices for what payers owe.
//!
//! A request can order a channel from a provider, who allows few unpaid orders. So an invoice has one
//! request under way at a time, and a late answer is kept.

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
    ledger::{Seen, once, record, settings::next_address},
    options::Method,
    store::StoreError,
};

/// How long the payer's page waits for the Lightning node. After that, the next page asks again.
const LONG_PATIENCE: Duration = Duration::from_secs(10);
/// How long the API waits for the Lightning node, if it could already answer with an address.
const API_PATIENCE: Duration = Duration::from_secs(5);
/// How much longer the shop waits for an answer that no page waits for.
const LAST_PATIENCE: Duration = Duration::from_secs(60);

/// A request whose answer is not in the record of its invoice yet.
#[must_use = "the answer is lost unless the shop keeps it"]
pub(super) struct Asked {
    id: InvoiceId,
    answer: Requested,
    /// Keeps pages from asking again.
    turn: OwnedMutexGuard<()>,
}

impl Shop {
    /// Whether a payment of `amount` can arrive by Lightning now.
    pub(super) fn receives_by_lightning(&self, amount: Msat) -> bool {
        self.lightning().is_some_and(|it| it.receivable().contains(&amount))
    }

    /// Asks for the Lightning invoice of a new record, and adds it if it comes within `patience`.
    /// Otherwise the caller passes the result to [`keep_later`](Self::keep_later) when the record is stored.
    pub(super) async fn request_first(
        &self,
        record: &mut Record,
        once: Option<Once>,
        patience: Duration,
    ) -> Result<Option<Asked>, StoreError> {
        if record.awaits_amount() {
            return Ok(None);
        }
        if let Some(once) = once {
            // A repeated request returns the first invoice, which has its order already.
            let known = self.store().read()?.open_table(once::ONCE)?;
            if !matches!(once::find(&known, once, self.now().time)?, Seen::New) {
                return Ok(None);
            }
        }
        let Some(mut answer) = self.request(record, record.invoice.terms.amount) else {
            return Ok(None);
        };
        match timeout(patience, &mut answer).await {
            Ok(Ok(request)) => {
                self.show_expiry(record, &request);
                record.requests.push(request);
                return Ok(None);
            }
            Ok(Err(error)) => answer = Box::pin(ready(Err(error))),
            Err(_) => {}
        }
        Ok(Some(Asked {
            id: record.id,
            answer,
            turn: self.ledger().waiting.turn(record.id.0).await,
        }))
    }

    /// Records the answer to a request when it comes.
    pub(super) fn keep_later(&self, asked: Option<Asked>) {
        if let Some(asked) = asked {
            tokio::spawn(self.clone().keep(asked));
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
        let wish = LightningWish { amount, description, valid_for_s, is_public: record.is_public };
        // A separate task, so that a caller who gives up does not interrupt the node.
        let task = tokio::spawn(lightning.request(wish));
        Some(Box::pin(async { task.await.map_err(|panic| LightningError(panic.to_string()))? }))
    }

    /// Waits for an answer, and records it. Returns after [`LONG_PATIENCE`] at the latest.
    async fn keep(self, Asked { id, mut answer, turn }: Asked) {
        if let Ok(answer) = timeout(LONG_PATIENCE, &mut answer).await {
            self.record_answer(id, answer).await;
        } else {
            tracing::warn!(invoice = %id, "the Lightning node is slow to make an invoice");
            tokio::spawn(async move {
                if let Ok(answer) = timeout(LAST_PATIENCE, answer).await {
                    self.record_answer(id, answer).await;
                }
            });
        }
        drop(turn);
    }

    async fn record_answer(&self, id: InvoiceId, answer: Result<LightningRequest, LightningError>) {
        let recorded = match answer {
            Ok(request) => {
                let added = request.clone();
                let record = self.ledger().update(id, |record| record.requests.push(added)).await;
                record.map(|record| record.iter().for_each(|it| self.show_expiry(it, &request)))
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
        self.ledger().announce(&[id]);
        Ok(())
    }

    /// The end of a Lightning invoice in Unix seconds, if it comes before the end of the shop's invoice.
    fn early_end(&self, record: &Record, request: &LightningRequest) -> Option<u64> {
        self.lightning()?.expires_at(request).filter(|end| *end < record.invoice.terms.expires_at)
    }

    /// Lets open pages load again when a Lightning invoice ends early, so that they ask for a new one.
    fn show_expiry(&self, record: &Record, request: &LightningRequest) {
        if let Some(end) = self.early_end(record, request) {
            let (shop, id) = (self.clone(), record.id);
            tokio::spawn(async move {
                sleep(Duration::from_secs(end.saturating_sub(shop.now().time) + 1)).await;
                shop.ledger().waiting.notify(id.0);
            });
        }
    }

    /// The missing amount of an open invoice, if it has no valid Lightning invoice for it.
    fn unrequested(&self, record: &Record) -> Option<Msat> {
        let (summary, now) = (self.summary(record), record.time_at(self.now().time));
        let is_valid = |request| self.early_end(record, request).is_none_or(|end| now < end);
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
        if self.unrequested(&record).is_none() {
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
            Some(record) if record.address.is_some() && self.unrequested(&record).is_some() => {
                timeout(API_PATIENCE, self.add_request(id)).await.unwrap_or_else(|_| self.get(id))
            }
            _ => self.get_with_lightning(id).await,
        }
    }

    /// Asks the Lightning node for an invoice over the missing amount, if there is none.
    pub(crate) async fn add_request(&self, id: InvoiceId) -> Result<Option<Record>, StoreError> {
        // One request is enough if many pages show the invoice.
        let turn = self.ledger().waiting.turn(id.0).await;
        let Some(record) = self.get(id)? else { return Ok(None) };
        let Some(due) = self.unrequested(&record) else { return Ok(Some(record)) };
        self.ask(&record, due, turn).await
    }

    /// Asks for a Lightning invoice over `amount`, and returns the record after the answer.
    pub(super) async fn ask(
        &self,
        record: &Record,
        amount: Msat,
        turn: OwnedMutexGuard<()>,
    ) -> Result<Option<Record>, StoreError> {
        let id = record.id;
        let Some(answer) = self.request(record, amount) else { return Ok(Some(record.clone())) };
        // The task keeps the answer even if the payer closes the page. The log shows a panic.
        let _ = tokio::spawn(self.clone().keep(Asked { id, answer, turn })).await;
        self.get(id)
    }
}
