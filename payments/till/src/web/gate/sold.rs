//! The stored record of a sale, and the task that finishes sales for which no request waits.
//!
//! The key of a [sale](super::sale) is the identifier of its authorisation. The response is stored, so that a retry
//! gets it without a second payment.

use std::{sync::Weak, time::Duration};

use alloy_primitives::{B256, Bytes};
use axum::{
    body::Body,
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri},
    response::Response,
};
use redb::WriteTransaction;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::OwnedMutexGuard,
    time::{sleep, timeout},
};

use super::{
    Gate, headers, pass,
    service::UpstreamInfo,
    spool::{BodyState, Spool},
};
use crate::{
    ledger::{
        responses::{self, BodyKey, Room},
        uncertain::{self, Evidence, Subject, Uncertain},
    },
    sponsor,
    store::StoreError,
};

/// The time between two rounds of [`finish_sales`].
const POLL_INTERVAL: Duration = Duration::from_secs(5);

type Headers = Vec<(String, Bytes)>;

/// A response without its body.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoredResponse {
    /// The hash of the request, with its payment.
    pub(super) request: B256,
    /// The database key of the body.
    place: BodyKey,
    #[serde(default)]
    room: Room,
    status: u16,
    headers: Headers,
    /// Whether the body is stored, was only passed on, or is incomplete.
    pub(super) extent: BodyState,
    /// `None` until the payment is final.
    receipt: Option<Headers>,
    /// How often the service was asked again, and has sent something new.
    pub(super) retries: u8,
    /// Whether the service can send the same body again, so that the gate needs no copy.
    #[serde(default)]
    pub(super) is_media: bool,
}

fn encode(headers: &HeaderMap) -> Headers {
    headers
        .iter()
        .map(|(name, value)| (name.to_string(), Bytes::copy_from_slice(value.as_bytes())))
        .collect()
}

fn decode(headers: &[(String, Bytes)]) -> HeaderMap {
    headers
        .iter()
        .filter_map(|(name, value)| {
            name.parse::<HeaderName>().ok().zip(HeaderValue::from_bytes(value).ok())
        })
        .collect()
}

impl StoredResponse {
    pub(super) fn new(request: B256, response: &Response, spool: &Spool) -> Self {
        Self {
            request,
            place: spool.place.1,
            room: spool.place.0,
            status: response.status().as_u16(),
            headers: encode(response.headers()),
            extent: spool.extent(),
            receipt: None,
            retries: 0,
            is_media: spool.is_media(),
        }
    }

    pub(super) const fn place(&self) -> (Room, BodyKey) {
        (self.room, self.place)
    }

    /// Whether `response` has the body that was sold.
    pub(super) fn is_same_media(&self, response: &Response) -> bool {
        self.is_media
            && response.status() == self.status
            && headers::is_same_version(&decode(&self.headers), response.headers())
    }

    /// Adds the receipt and the pass of this sale to another response.
    pub(super) fn confirm(&self, mut response: Response) -> Response {
        response.headers_mut().extend(self.receipt().unwrap_or_default());
        pass::copy_token(&decode(&self.headers), response.headers_mut());
        response
    }

    pub(super) fn set_receipt(&mut self, receipt: &HeaderMap) {
        self.receipt = Some(encode(receipt));
    }

    pub(super) fn receipt(&self) -> Option<HeaderMap> {
        self.receipt.as_deref().map(decode)
    }

    pub(super) fn response(&self, body: Body) -> Response {
        let mut response = Response::new(body);
        *response.status_mut() = StatusCode::from_u16(self.status).unwrap_or_default();
        *response.headers_mut() = decode(&self.headers);
        response.headers_mut().extend(self.receipt().unwrap_or_default());
        response.extensions_mut().insert(UpstreamInfo::default());
        response
    }

    /// Stores the response for the authorisation `id`. If it has a receipt, this also records the
    /// sale as paid.
    pub(super) fn put(&self, transaction: &WriteTransaction, id: B256) -> Result<(), StoreError> {
        responses::put_head(transaction, id, self.place(), self)?;
        if self.receipt.is_some() {
            record_paid(transaction, id, self.extent != BodyState::Partial)?;
        }
        Ok(())
    }
}

/// Records that the payment `id` is final. An action stays uncertain unless it `has_answer`, a
/// complete response.
fn record_paid(
    transaction: &WriteTransaction,
    id: B256,
    has_answer: bool,
) -> Result<(), StoreError> {
    // The gas sponsor, which submits buyers' signed transfers, keeps an entry for each. Remove it
    // only in this database transaction. Until then, that entry is the only proof that the transfer
    // with the used nonce has paid the shop.
    sponsor::forget(transaction, id)?;
    match uncertain::get_in(transaction, id)? {
        None => Ok(()),
        Some(_) if has_answer => uncertain::remove(transaction, id),
        Some(action) => {
            let evidence = match action.evidence {
                Evidence::Running { .. } => Evidence::Running { is_charged: true },
                _ => Evidence::Interrupted { is_charged: true },
            };
            without_transfer(Uncertain { evidence, ..action }).put(transaction)
        }
    }
}

/// Drops the buyer's signed transfer from the record, so that it is not submitted again.
fn without_transfer(mut action: Uncertain) -> Uncertain {
    if let Subject::Sale { transfer, .. } = &mut action.subject {
        *transfer = None;
    }
    action
}

/// Runs as long as the gate exists.
pub(super) async fn finish_sales(gate: Weak<Gate>) {
    while let Some(gate) = gate.upgrade() {
        if let Err(error) = gate.finish_all().await {
            tracing::error!(%error, "cannot finish the paywall's sales");
        }
        drop(gate);
        sleep(POLL_INTERVAL).await;
    }
}

impl Gate {
    /// Acquires the lock of an authorisation. `None` after `max_wait`.
    pub(super) async fn lock(&self, id: B256, max_wait: Duration) -> Option<OwnedMutexGuard<()>> {
        let short = u128::from_be_bytes(std::array::from_fn(|at| id[at]));
        timeout(max_wait, self.shop.ledger().waiting.lock_id(short)).await.ok()
    }

    /// Alerts the owner to an action that is still `Running` after its task has ended. The caller
    /// holds the [lock](Self::lock).
    pub(super) async fn report_unfinished(&self, id: B256) -> Result<(), StoreError> {
        let ledger = self.shop.ledger();
        let Some(action @ Uncertain { evidence: Evidence::Running { is_charged }, .. }) =
            ledger.uncertain(id)?
        else {
            return Ok(());
        };
        let evidence = match ledger.response_head::<StoredResponse>(id)? {
            Some(StoredResponse { receipt: None, .. }) => Evidence::Uncollected,
            _ => Evidence::Interrupted { is_charged },
        };
        ledger.store.write(move |it| Uncertain { evidence, ..action }.put(it)).await
    }

    async fn finish_all(&self) -> Result<(), StoreError> {
        for payment in self.shop.ledger().all_uncertain()? {
            if let Subject::Sale { id, .. } = payment.subject
                && let Some(_lock) = self.lock(id, Duration::ZERO).await
            {
                self.report_unfinished(id).await?;
                self.collect(id).await?;
            }
        }
        Ok(())
    }

    /// Submits the buyer's signed token transfer for an action that is known to have happened.
    async fn collect(&self, id: B256) -> Result<(), StoreError> {
        let ledger = self.shop.ledger();
        let due = ledger.uncertain(id)?.filter(|it| {
            it.evidence == Evidence::Uncollected || matches!(it.outcome, Some((true, _)))
        });
        let (Some(Subject::Sale { transfer: Some(header), .. }), Some(attached)) =
            (due.map(|it| it.subject), &self.attached)
        else {
            return Ok(());
        };
        let collected = attached.collect(&header, &self.bill(&Uri::default()).await?).await;
        let sold = ledger.response_head::<StoredResponse>(id)?;
        let note = move |transaction: &WriteTransaction| match (collected, sold) {
            (Ok(receipt), Some(mut sold)) => {
                sold.set_receipt(&receipt);
                sold.put(transaction, id)
            }
            (Ok(_), None) => record_paid(transaction, id, false),
            (Err(unpaid), _) if unpaid.can_repeat => Ok(()),
            (Err(unpaid), _) => {
                tracing::warn!(sale = %id, cause = unpaid.text, "the gate cannot collect a payment");
                uncertain::get_in(transaction, id)?
                    .map_or(Ok(()), |it| without_transfer(it).put(transaction))
            }
        };
        ledger.store.write(note).await
    }
}
