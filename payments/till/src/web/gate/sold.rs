//! The stored record of a sale, and the task that finishes sales for which no request waits.
//!
//! An action is an [uncertain](crate::ledger::uncertain) payment from before the service gets it, until it is paid and its answer is whole.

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

use super::{Gate, service::Served, spool::Extent};
use crate::{
    ledger::{
        answers::{self, Place},
        uncertain::{self, Evidence, Subject, Uncertain},
    },
    sponsor,
    store::StoreError,
};

/// The time between two rounds of [`finish_sales`].
const ROUND: Duration = Duration::from_secs(5);

type Headers = Vec<(String, Bytes)>;

/// An answer without its body.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Sold {
    /// The hash of the request, with its payment.
    pub(super) request: B256,
    pub(super) place: Place,
    status: u16,
    headers: Headers,
    pub(super) extent: Extent,
    /// `None` until the payment is final.
    receipt: Option<Headers>,
    /// How often the service was asked again, because the body broke off.
    pub(super) retries: u8,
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

impl Sold {
    pub(super) fn new(request: B256, place: Place, answer: &Response, extent: Extent) -> Self {
        Self {
            request,
            place,
            status: answer.status().as_u16(),
            headers: encode(answer.headers()),
            extent,
            receipt: None,
            retries: 0,
        }
    }

    pub(super) fn pay(&mut self, receipt: &HeaderMap) {
        self.receipt = Some(encode(receipt));
    }

    pub(super) fn receipt(&self) -> Option<HeaderMap> {
        self.receipt.as_deref().map(decode)
    }

    pub(super) fn answer(&self, body: Body) -> Response {
        let mut answer = Response::new(body);
        *answer.status_mut() = StatusCode::from_u16(self.status).unwrap_or_default();
        *answer.headers_mut() = decode(&self.headers);
        answer.headers_mut().extend(self.receipt().unwrap_or_default());
        answer.extensions_mut().insert(Served::default());
        answer
    }

    /// Stores the record of the authorisation `id`, with all that follows from its payment.
    pub(super) fn put(&self, transaction: &WriteTransaction, id: B256) -> Result<(), StoreError> {
        answers::put_head(transaction, id, self.place, self)?;
        self.receipt
            .as_ref()
            .map_or(Ok(()), |_| note_paid(transaction, id, self.extent != Extent::Partial))
    }
}

fn note_paid(transaction: &WriteTransaction, id: B256, has_answer: bool) -> Result<(), StoreError> {
    // Until this transaction, only the sponsor's entry tells a paid transfer from a used one.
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
        sleep(ROUND).await;
    }
}

impl Gate {
    /// One task at a time works on an authorisation. `None` if another one takes longer than `patience`.
    pub(super) async fn lock(&self, id: B256, patience: Duration) -> Option<OwnedMutexGuard<()>> {
        let short = u128::from_be_bytes(std::array::from_fn(|at| id[at]));
        timeout(patience, self.shop.ledger().waiting.turn(short)).await.ok()
    }

    /// Makes a concern of an action whose task has ended too early. The caller has the [lock](Self::lock).
    pub(super) async fn report_unfinished(&self, id: B256) -> Result<(), StoreError> {
        let ledger = self.shop.ledger();
        let Some(action @ Uncertain { evidence: Evidence::Running { is_charged }, .. }) =
            ledger.uncertain(id)?
        else {
            return Ok(());
        };
        let evidence = match ledger.answer_head::<Sold>(id)? {
            Some(Sold { receipt: None, .. }) => Evidence::Uncollected,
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

    /// Sends the transfer of an action that is known to have happened.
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
        let sold = ledger.answer_head::<Sold>(id)?;
        let note = move |transaction: &WriteTransaction| match (collected, sold) {
            (Ok(receipt), Some(mut sold)) => {
                sold.pay(&receipt);
                sold.put(transaction, id)
            }
            (Ok(_), None) => note_paid(transaction, id, false),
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
