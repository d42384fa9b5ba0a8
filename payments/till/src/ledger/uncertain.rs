//! Records [uncertain payments](Uncertain), in or out, for every payment method
//! (`docs/design/money.md#uncertain-payments`).
//!
//! ```text
//! a method lacks a proof ──▶ stored, and a concern ──▶ the method finds a proof: removed
//!                                                  └─▶ the owner records the outcome: kept, since a proof can still differ
//! ```

mod evidence;
mod outcome;

use alloy_primitives::{B256, keccak256};
use bitcoin::hashes::sha256;
use redb::{ReadableTable, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};
use warpline_money::{Msat, TransferState};

pub(crate) use self::{
    evidence::Evidence,
    outcome::{on_invoice_marked, on_late_failure, on_late_success},
};
use super::Ledger;
use crate::{
    InvoiceId, Transfer, TransferId,
    store::{self, StoreError},
};

const NAME: &str = "uncertain payments";
pub(crate) const UNCERTAIN: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new(NAME);
/// A payout that is in flight becomes uncertain after this many seconds.
const STUCK_S: u64 = 3_600;

/// A payment whose success or failure the shop cannot prove.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Uncertain {
    pub(crate) subject: Subject,
    pub(crate) evidence: Evidence,
    /// When the payment has started, or has come into doubt, in Unix seconds.
    pub(crate) since: u64,
    /// Whether the owner or the wallet says that it has happened, and the Unix time of that decision.
    pub(crate) outcome: Option<(bool, u64)>,
}

/// The payment that is in doubt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Subject {
    Invoice {
        id: InvoiceId,
        payment_hash: sha256::Hash,
        amount: Msat,
    },
    /// `request` is the Lightning invoice, the offer, or the hash of a transaction.
    Transfer {
        id: TransferId,
        order: sha256::Hash,
        amount: Msat,
        to: String,
        request: String,
    },
    /// A paywall request with side effects. `request` is its method and path. `transfer` is the
    /// header with a signed transfer that the gate can still submit.
    Sale {
        id: B256,
        request: String,
        transfer: Option<String>,
    },
}

/// The table key of an incoming payment. It differs from that of an outgoing one, because a
/// customer could reuse the payment hash in the Lightning invoice for a refund.
pub(crate) fn incoming(payment_hash: sha256::Hash) -> B256 {
    keccak256(format!("in {payment_hash}"))
}

/// The table key of an outgoing payment. `order` identifies the attempt, for example by its payment
/// hash.
pub(crate) fn outgoing(order: sha256::Hash) -> B256 {
    keccak256(format!("out {order}"))
}

impl Uncertain {
    pub(crate) const fn new(subject: Subject, evidence: Evidence, since: u64) -> Self {
        Self { subject, evidence, since, outcome: None }
    }

    /// `None` unless the transfer is `Sending`.
    pub(crate) fn of(transfer: &Transfer, evidence: Evidence) -> Option<Self> {
        let TransferState::Sending { to, order, request, since } = transfer.state.clone() else {
            return None;
        };
        Some(Self::new(
            Subject::Transfer { id: transfer.id, order, amount: transfer.amount, to, request },
            evidence,
            since,
        ))
    }

    pub(crate) const fn is_contradicted(&self) -> bool {
        matches!(self.evidence, Evidence::Contradicted { .. } | Evidence::Doubled)
    }

    pub(crate) fn key(&self) -> B256 {
        match self.subject {
            Subject::Invoice { payment_hash, .. } => incoming(payment_hash),
            Subject::Transfer { order, .. } => outgoing(order),
            Subject::Sale { id, .. } => id,
        }
    }

    pub(crate) fn put(&self, transaction: &WriteTransaction) -> Result<(), StoreError> {
        store::put(&mut transaction.open_table(UNCERTAIN)?, NAME, self.key().0, self)
    }
}

impl Subject {
    /// The name of its kind in the API, and its identifier.
    pub(crate) fn name(&self) -> (&'static str, String) {
        match self {
            Self::Invoice { id, .. } => ("invoice", id.to_string()),
            Self::Transfer { id, .. } => ("payout", id.to_string()),
            Self::Sale { id, .. } => ("sale", format!("{id:x}")),
        }
    }
}

/// Remembers the attempt of a `Sending` transfer, which its wallet lists as failed at the Unix time `now`.
pub(super) fn watch_failure(
    transaction: &WriteTransaction,
    transfer: &Transfer,
    now: u64,
) -> Result<(), StoreError> {
    let attempt = Uncertain::of(transfer, Evidence::ListedAsFailed);
    attempt.map_or(Ok(()), |it| Uncertain { outcome: Some((false, now)), ..it }.put(transaction))
}

pub(crate) fn get_in(
    transaction: &WriteTransaction,
    key: B256,
) -> Result<Option<Uncertain>, StoreError> {
    store::get(&transaction.open_table(UNCERTAIN)?, NAME, key.0)
}

pub(crate) fn remove(transaction: &WriteTransaction, key: B256) -> Result<(), StoreError> {
    Ok(transaction.open_table(UNCERTAIN)?.remove(key.0).map(drop)?)
}

fn all(table: &impl ReadableTable<[u8; 32], &'static [u8]>) -> Result<Vec<Uncertain>, StoreError> {
    table.iter()?.map(|row| store::decode(row?.1.value(), NAME)).collect()
}

/// Removes the records whose outcome was recorded before a time in Unix seconds.
pub(crate) fn prune(transaction: &WriteTransaction, time: u64) -> Result<(), StoreError> {
    let stored = all(&transaction.open_table(UNCERTAIN)?)?;
    stored
        .iter()
        .filter(|it| it.outcome.is_some_and(|(_, at)| at < time))
        .try_for_each(|it| remove(transaction, it.key()))
}

impl Ledger {
    pub(crate) fn uncertain(&self, key: B256) -> Result<Option<Uncertain>, StoreError> {
        store::get(&self.store.read()?.open_table(UNCERTAIN)?, NAME, key.0)
    }

    /// All stored records, also those with an outcome.
    pub(crate) fn all_uncertain(&self) -> Result<Vec<Uncertain>, StoreError> {
        all(&self.store.read()?.open_table(UNCERTAIN)?)
    }

    /// The uncertain payment of a `Sending` transfer: the stored record, or a derived one if the
    /// transfer is older than [`STUCK_S`].
    pub(crate) fn uncertain_transfer(
        &self,
        transfer: &Transfer,
    ) -> Result<Option<Uncertain>, StoreError> {
        let is_signed = super::Outgoing::of(&self.store, transfer)?.is_some();
        let evidence = if is_signed { Evidence::Unmined } else { Evidence::InFlight };
        let Some(flight) = Uncertain::of(transfer, evidence) else { return Ok(None) };
        Ok(self
            .uncertain(flight.key())?
            .or_else(|| (self.now().time.abs_diff(flight.since) > STUCK_S).then_some(flight)))
    }

    /// The payments that wait for the owner, the oldest first.
    pub(crate) fn undecided_payments(&self) -> Result<Vec<Uncertain>, StoreError> {
        let mut found = self.all_uncertain()?;
        for transfer in self.unfinished_transfers()? {
            found.extend(self.uncertain_transfer(&transfer)?);
        }
        found.retain(|it| it.outcome.is_none() && !matches!(it.evidence, Evidence::Running { .. }));
        found.sort_by_cached_key(|it| (it.since, it.key()));
        found.dedup();
        Ok(found)
    }
}
