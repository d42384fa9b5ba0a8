//! Lightning invoices for what payers owe.

use std::time::Duration;

use tokio::time::timeout;
use warpline_money::Msat;

use super::{Inner, Shop};
use crate::{
    Description, InvoiceId, LightningError, LightningRequest, LightningWish, Record,
    store::StoreError,
};

/// How long the payer's page waits for the Lightning node.
const LONG_PATIENCE: Duration = Duration::from_secs(10);

impl Shop {
    /// Asks the Lightning node for an invoice over `amount`. `None` if there is no node, or no price in
    /// bitcoin.
    pub(super) async fn request(
        &self,
        record: &Record,
        amount: Msat,
        patience: Duration,
    ) -> Result<Option<LightningRequest>, LightningError> {
        let Inner { config, lightning: Some(lightning), .. } = &*self.inner else {
            return Ok(None);
        };
        if !record.takes_lightning() {
            return Ok(None);
        }
        let description = match (record.description_hash, record.order_id()) {
            (Some(hash), _) => Description::Hash(hash),
            (None, Some(order)) => Description::Text(format!("{}: {order}", config.name)),
            (None, None) => Description::Text(config.name.clone()),
        };
        let terms = &record.invoice.terms;
        let valid_for_s = terms.expires_at.saturating_sub(self.now().time).max(1);
        let valid_for_s = u32::try_from(valid_for_s).unwrap_or(u32::MAX);
        // A separate task, so that a late answer does not interrupt the node.
        let is_public = record.is_public;
        let wish = LightningWish { amount, description, valid_for_s, is_public };
        let request = tokio::spawn(lightning.request(wish));
        match timeout(patience, request).await {
            Ok(Ok(request)) => request.map(Some),
            Ok(Err(panic)) => Err(LightningError(panic.to_string())),
            Err(_) => Err(LightningError(format!("no answer in {} ms", patience.as_millis()))),
        }
    }

    /// Returns an invoice that the payer can pay by Lightning, if the shop can do that. It asks the
    /// Lightning node for an invoice over the missing amount, if there is none.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn get_with_lightning(&self, id: InvoiceId) -> Result<Option<Record>, StoreError> {
        let Some(record) = self.get(id)? else { return Ok(None) };
        let summary = self.summary(&record);
        let is_open = summary.due > Msat::ZERO && self.now().time < record.invoice.terms.expires_at;
        if !is_open || record.request_for(&summary).is_some() {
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

    /// Asks the Lightning node for an invoice over the missing amount, if there is none.
    pub(crate) async fn add_request(&self, id: InvoiceId) -> Result<Option<Record>, StoreError> {
        // One request is enough if many pages show the invoice.
        let _turn = self.inner.waiting.turn(id.0).await;
        let Some(record) = self.get(id)? else { return Ok(None) };
        let summary = self.summary(&record);
        if summary.due == Msat::ZERO || record.request_for(&summary).is_some() {
            return Ok(Some(record));
        }
        match self.request(&record, summary.due, LONG_PATIENCE).await {
            Ok(Some(request)) => self.update(id, |record| record.requests.push(request)).await,
            Ok(None) => Ok(Some(record)),
            Err(error) => {
                tracing::warn!(%error, invoice = %id, "the invoice cannot be paid by Lightning");
                Ok(Some(record))
            }
        }
    }
}
