//! The terms on which a customer takes a refund. BTCPay Server calls them a pull payment.
//!
//! The customer claims the refund by naming a destination on the page behind its link. From `Named`
//! on, it is screened and sent like any outgoing transfer.
//!
//! ```text
//!  Open ── claimed ─▶ Held ── approved ─▶ Named ─▶ screened and sent
//!   ▲ │                │                   │
//!   │ └─ expired or archived ─▶ Failed     │
//!   └──── rejected ────┴── cannot be paid ─┘
//! ```
//!
//! An approval covers one destination. Any holder of the link can name the next one, including an
//! API client that may create refunds but not send money.

use redb::{ReadTransaction, ReadableTable as _, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};
use warpline_money::{Price, Rate, TransferState, TransferStep};

use super::{Cause, Transfer, TransferOptions, change, get_in, step};
use crate::{Problem, TransferId, store::StoreError};

/// The refunds that expire, by that time in Unix seconds.
pub(super) const EXPIRIES: TableDefinition<'_, (u64, u128), ()> =
    TableDefinition::new("refund ends");

/// Why a claim is held.
const UNAPPROVED: &str = "the customer's claim needs your approval";

/// The terms of a refund. The default pays the first claim without an approval, at any time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PullTerms {
    /// A title for the merchant and the customer, such as `Refund of order 12`.
    pub(crate) name: String,
    pub(crate) description: String,
    /// The amount that the request has named, if the refund has no invoice.
    pub(crate) price: Option<Price>,
    /// The rate at which the price was converted when the refund was made.
    pub(crate) rate: Option<Rate>,
    /// The invoice whose order number appears in `name`, and how much of its received money this
    /// refunds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) order: Option<(crate::InvoiceId, warpline_money::Msat)>,
    /// Whether the merchant must approve each claim.
    pub(crate) needs_approval: bool,
    /// From this time on, in Unix seconds, the shop takes no claim.
    pub(crate) expires_at: Option<u64>,
    /// How many days the Lightning invoice of a claim must be valid at least.
    pub(crate) min_valid_days: u16,
    pub(crate) is_archived: bool,
    /// Whether an earlier attempt has settled during a later one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_arrived: bool,
    /// How many claims were held for an approval.
    pub(crate) claims: u32,
}

impl PullTerms {
    /// The number of the newest claim that needed an approval, from 0.
    pub(crate) const fn revision(&self) -> u32 {
        self.claims.saturating_sub(1)
    }

    /// Why the shop takes no claim at the time `now`, in Unix seconds.
    fn closed_reason(&self, now: u64) -> Option<&'static str> {
        let has_expired = self.expires_at.is_some_and(|end| now >= end);
        let archived = self.is_archived.then_some("The refund was archived.");
        self.has_arrived
            .then_some("The money has arrived after all.")
            .or(archived)
            .or(has_expired.then_some("The refund has expired."))
    }

    /// Lets [`expire`] find a new refund.
    pub(crate) fn schedule_expiry(
        &self,
        transaction: &WriteTransaction,
        id: TransferId,
    ) -> Result<(), StoreError> {
        if let Some(end) = self.expires_at {
            transaction.open_table(EXPIRIES)?.insert((end, id.0), ())?;
        }
        Ok(())
    }
}

/// Records the destination of an open refund, and holds it for an approval.
pub(crate) fn hold_claim(
    transaction: &WriteTransaction,
    mut refund: Transfer,
    to: String,
    now: u64,
) -> Result<(), StoreError> {
    // This bypasses `TransferState::after`. Holding a refund in flight could pay it twice.
    assert!(matches!(refund.state, TransferState::Open { .. }), "only an open refund is claimed");
    let mut options = TransferOptions::of(transaction, refund.id)?;
    options.awaits_approval = true;
    options.pull.claims += 1;
    options.put(transaction, refund.id)?;
    let held = TransferState::Held { to: to.clone(), reason: UNAPPROVED.to_owned() };
    let old = std::mem::replace(&mut refund.state, held);
    change(transaction, &old, refund, now, TransferStep::Name { to }, Cause::default()).map(drop)
}

/// Opens a refund again whose claim waits for an approval. Returns `None` if no claim waits.
pub(crate) fn reject(
    transaction: &WriteTransaction,
    id: TransferId,
    now: u64,
    cause: Cause,
) -> Result<Option<Transfer>, StoreError> {
    let options = TransferOptions::of(transaction, id)?;
    let is_claimed = options.awaits_approval && options.pull.needs_approval;
    let waits = |it: &Transfer| is_claimed && matches!(it.state, TransferState::Held { .. });
    let Some(mut refund) = get_in(transaction, id)?.filter(waits) else { return Ok(None) };
    TransferOptions { awaits_approval: false, ..options }.put(transaction, id)?;
    let problem = Problem::Rejected.to_string();
    let cause = Cause { problem: Some(Problem::Rejected), ..cause };
    let open = TransferState::Open { problem: Some(problem.clone()), failed: None };
    let old = std::mem::replace(&mut refund.state, open);
    change(transaction, &old, refund, now, TransferStep::Refuse { problem }, cause)
}

/// Ends an open refund that has expired or was archived, and returns it.
pub(crate) fn close(
    transaction: &WriteTransaction,
    id: TransferId,
    now: u64,
) -> Result<Option<Transfer>, StoreError> {
    let Some(end) = TransferOptions::of(transaction, id)?.pull.closed_reason(now) else {
        return Ok(None);
    };
    // Unlike `Cancel`, this step still accepts the late success of a payment that seemed to fail.
    step(transaction, id, now, TransferStep::Withdraw { problem: end.to_owned() })
}

/// Whether [`expire`] has work at the time `now`, in Unix seconds.
pub(crate) fn is_due(read: &ReadTransaction, now: u64) -> Result<bool, StoreError> {
    Ok(read.open_table(EXPIRIES)?.first()?.is_some_and(|(key, _)| key.value().0 <= now))
}

/// Ends the open refunds whose time is over, and returns them. A timely claim stays valid.
pub(crate) fn expire(
    transaction: &WriteTransaction,
    now: u64,
) -> Result<Vec<TransferId>, StoreError> {
    let mut ends = transaction.open_table(EXPIRIES)?;
    let due = ends.extract_if(..=(now, u128::MAX), |_, ()| true)?;
    let due = due.map(|entry| Ok(TransferId(entry?.0.value().1)));
    let due = due.collect::<Result<Vec<_>, redb::StorageError>>()?;
    due.iter().try_for_each(|&id| close(transaction, id, now).map(drop))?;
    Ok(due)
}
