//! The balance of an invoice: what has arrived, less its refunds, less what the merchant keeps as
//! the price.
//!
//! Each satoshi is a sale, a refund, or unassigned. Unassigned money, such as an overpayment, waits
//! until the merchant refunds or accepts (keeps) it. The share of an outgoing transfer is the part
//! of the received satoshis that it uses up.

use redb::{ReadTransaction, ReadableTable as _, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};
use warpline_money::{Decision, Msat, Payment, PaymentState, Status};

use super::{Now, TransferOptions, audit, record, settings, transfers};
use crate::{InvoiceId, Record, Transfer, TransferId, store::StoreError};

/// Pull payments (refunds created without an invoice) whose title contains an invoice's order
/// number. Maps (invoice, transfer) to the refunded share in millisatoshis.
pub(super) const PULL_PAYMENTS_BY_INVOICE: TableDefinition<'_, (u128, u128), u64> =
    TableDefinition::new("refunds by name");

/// The parts of an invoice's payments that are refunded or explicitly accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Assigned {
    /// The shares of all transfers that have left or can still leave.
    pub(crate) refunded: Msat,
    /// What a person has decided to keep.
    pub(crate) accepted: Msat,
    /// Whether the owner has accepted that money as the whole price, in the back office.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_whole_price: bool,
    /// The invoice of a payment link that asks only for the rest of the price.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rest: Option<InvoiceId>,
}

impl Assigned {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Record {
    /// The sum of all payments that are not `Gone`, including late and unconfirmed ones.
    pub(crate) fn total_received(&self) -> Msat {
        self.invoice
            .payments
            .iter()
            .filter(|it| it.state != PaymentState::Gone)
            .map(|it| it.amount)
            .sum()
    }

    /// Whether refunds take all the money that has arrived.
    pub(crate) fn is_refunded(&self) -> bool {
        self.assigned.refunded > Msat::ZERO && self.assigned.refunded >= self.total_received()
    }

    /// Whether the payer can still pay, and has sent nothing.
    pub(crate) fn is_open_and_unpaid(&self, now: Now) -> bool {
        self.summary(now).status == Status::New && self.total_received() == Msat::ZERO
    }

    /// Takes all money that is not refunded as the price.
    pub(crate) fn accept(&mut self) {
        self.assigned.accepted = self.total_received().minus(self.assigned.refunded);
    }

    /// The money that the owner has accepted, and that the shop still has.
    pub(crate) fn kept_amount(&self) -> Msat {
        self.assigned.accepted.min(self.total_received().minus(self.assigned.refunded))
    }

    /// Whether the owner has settled the invoice by accepting money that the shop still has.
    pub(crate) fn is_paid_by_acceptance(&self) -> bool {
        let is_settled = self.invoice.decision == Some(Decision::Settled);
        is_settled && self.assigned.is_whole_price && self.kept_amount() > Msat::ZERO
    }

    /// The money that waits for the merchant's decision. An overpayment within the invoice's
    /// tolerance does not count. A remittance (money to forward) has none, because its excess is
    /// refunded automatically.
    pub(crate) fn unassigned_amount(&self, now: Now) -> Option<Msat> {
        let (price, tolerance) = match self.summary(now).status {
            Status::New | Status::Processing => return None,
            Status::Settled => (self.invoice.terms.amount, self.invoice.terms.max_shortfall),
            Status::Expired | Status::Invalid => (Msat::ZERO, Msat::ZERO),
        };
        let open = self
            .total_received()
            .minus(self.assigned.refunded)
            .minus(price.max(self.assigned.accepted));
        (open > tolerance && open >= Msat::from_sat(1) && self.remittance.is_none()).then_some(open)
    }
}

/// The pull payments whose title names the order of an invoice.
pub(crate) fn pull_payments(
    read: &ReadTransaction,
    invoice: InvoiceId,
) -> Result<Vec<TransferId>, StoreError> {
    let table = read.open_table(PULL_PAYMENTS_BY_INVOICE)?;
    let rows = table.range((invoice.0, 0)..=(invoice.0, u128::MAX))?;
    rows.map(|row| Ok(TransferId(row?.0.value().1))).collect()
}

pub(super) fn refunded(
    transaction: &WriteTransaction,
    invoice: InvoiceId,
) -> Result<Msat, StoreError> {
    let mut sum = transfers::committed_amount(transaction, invoice)?;
    for entry in transaction
        .open_table(PULL_PAYMENTS_BY_INVOICE)?
        .range((invoice.0, 0)..=(invoice.0, u128::MAX))?
    {
        let (key, share) = entry?;
        if transfers::get_in(transaction, TransferId(key.value().1))?
            .is_some_and(|it| it.state.is_promised())
        {
            sum = sum.plus(Msat::new(share.value()));
        }
    }
    Ok(sum)
}

/// Recomputes the refunded amount after a change of an invoice.
pub(super) fn on_invoice_changed(
    transaction: &WriteTransaction,
    before: &Record,
    record: &mut Record,
    now: Now,
) -> Result<(), StoreError> {
    if record.has_payments() {
        record.assigned.refunded = refunded(transaction, record.id)?;
    }
    // After a clock correction or a reorg, a new payment can look timely. Mark it as late if it
    // would settle the invoice only together with money that was refunded.
    if record.assigned.refunded > Msat::ZERO
        && matches!(before.summary(now).status, Status::Expired | Status::Invalid)
    {
        let terms = record.invoice.terms;
        let counts = |it: &Payment| it.state != PaymentState::Gone && !terms.is_late(it);
        let is_new = |new: &Payment| {
            !before.invoice.payments.iter().any(|it| it.source == new.source && counts(it))
        };
        let whole = record.invoice.summary(now.time, now.tip).paid;
        if whole.minus(record.assigned.refunded).plus(terms.max_shortfall) < terms.amount
            && record.remittance.is_none()
        {
            let new = record.invoice.payments.iter_mut().filter(|it| counts(it) && is_new(it));
            new.for_each(|it| it.received_at = terms.last_second().saturating_add(1));
        }
    }
    Ok(())
}

/// Marks the unsettled invoice for the rest of a price as invalid, because the shop has lost the first part.
pub(crate) fn withdraw_rest(
    transaction: &WriteTransaction,
    rest: InvoiceId,
    now: Now,
) -> Result<(), StoreError> {
    if record::readable(transaction, Some(rest))?
        .is_some_and(|it| !matches!(it.summary(now).status, Status::Settled | Status::Invalid))
        && let Some(record) = record::update(transaction, rest, now, |it| {
            it.invoice.decision = Some(Decision::Invalid)
        })?
    {
        audit::decided(transaction, now.time, &record, Decision::Invalid, "the shop")?;
    }
    Ok(())
}

/// Updates the invoice of a new or changed transfer, at a time in Unix seconds.
pub(crate) fn on_transfer_changed(
    transaction: &WriteTransaction,
    transfer: &Transfer,
    time: u64,
) -> Result<(), StoreError> {
    let named = TransferOptions::of(transaction, transfer.id)?.pull.order;
    if let Some((invoice, share)) = named {
        transaction
            .open_table(PULL_PAYMENTS_BY_INVOICE)?
            .insert((invoice.0, transfer.id.0), share.get())?;
    }
    if let Some(invoice) = transfer.invoice().or(named.map(|it| it.0)) {
        record::update(
            transaction,
            invoice,
            Now { time, tip: settings::height_in(transaction)? },
            |_| {},
        )?;
    }
    Ok(())
}
