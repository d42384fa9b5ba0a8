//! Holds an invoice's outgoing transfers while its final payments do not cover them.
//!
//! A reorg can remove a final payment, and the payer can then double-spend it. [`hold_uncovered`]
//! runs in each transaction that changes an invoice or one of its transfers. So the task that sends
//! money never sees an uncovered transfer as `Allowed`. `ByHand` transfers, which the merchant pays
//! manually, are held too.

use redb::WriteTransaction;
use warpline_money::{Msat, TransferState, TransferStep, Verdict};

use super::options::TransferOptions;
use crate::{
    Record, Transfer, TransferId, TransferKind,
    ledger::{Cause, audit, record, remittances::bank, settings, transfers, webhooks},
    store::StoreError,
};

/// The author of a hold in the audit log.
const BY: &str = "the shop";
const REASON: &str = "the invoice's final payments no longer cover it";
/// The reason for a transfer that the merchant was told to pay.
const REASON_BY_HAND: &str = "the invoice's final payments no longer cover it. Do not pay it. If you have \
                              paid it already, record that with `till transfers --paid`";
/// Why a person cannot release a transfer.
pub(crate) const RELEASE_ERROR: &str = "the invoice's final payments no longer cover it. Wait until the \
                                    customer's payment is final again, or cancel it";

/// Holds the transfers of an invoice that could leave next, unless its payments cover them.
pub(crate) fn hold_uncovered(
    transaction: &WriteTransaction,
    record: &Record,
    now: record::Now,
) -> Result<(), StoreError> {
    for transfer in transfers::of_invoice(transaction, record.id)? {
        let (to, reason) = match &transfer.state {
            TransferState::Allowed { to } => (to.clone(), REASON.to_owned()),
            TransferState::ByHand { to } => (to.clone(), REASON_BY_HAND.to_owned()),
            _ => continue,
        };
        // Either `now` or the database can have the newer tip.
        let tip = now.tip.max(settings::height_in(transaction)?);
        // A hold cannot stop a payout that is already in a payment file for the bank.
        if covers(transaction, record, &transfer, tip)?
            || bank::rejection(transaction, transfer.id, false)?.is_some()
        {
            continue;
        }
        hold(transaction, transfer, to, reason, now.time)?;
    }
    Ok(())
}

/// Holds a transfer that the merchant was told to pay, because an earlier attempt has arrived.
pub(crate) fn hold_as_paid(
    transaction: &WriteTransaction,
    transfer: &Transfer,
    now: u64,
) -> Result<(), StoreError> {
    const REASON: &str = "an earlier attempt has arrived. Do not pay it, but cancel it. If you have \
                          paid it already, record that with `till transfers --paid`";
    match &transfer.state {
        TransferState::ByHand { to }
            if bank::rejection(transaction, transfer.id, false)?.is_none() =>
        {
            hold(transaction, transfer.clone(), to.clone(), REASON.to_owned(), now)
        }
        _ => Ok(()),
    }
}

fn hold(
    transaction: &WriteTransaction,
    transfer: Transfer,
    to: String,
    reason: String,
    now: u64,
) -> Result<(), StoreError> {
    let was_by_hand = matches!(transfer.state, TransferState::ByHand { .. });
    TransferOptions { was_by_hand, ..TransferOptions::of(transaction, transfer.id)? }
        .put(transaction, transfer.id)?;
    let state = TransferState::Held { to: to.clone(), reason: reason.clone() };
    let held = Transfer { state, ..transfer };
    transfers::put(transaction, &held)?;
    let step = TransferStep::Judge { to, verdict: Verdict::Hold { reason } };
    let cause = Cause { by: Some(BY.to_owned()), ..Cause::default() };
    audit::transfer(transaction, now, &held, Some(&step), cause)?;
    webhooks::enqueue_transfer(transaction, &held, now)
}

/// Whether a transfer is held, and the payments of its invoice do not cover it.
pub(crate) fn is_held_and_uncovered(
    transaction: &WriteTransaction,
    id: TransferId,
) -> Result<bool, StoreError> {
    let transfer = transfers::get_in(transaction, id)?;
    let held = transfer.filter(|it| matches!(it.state, TransferState::Held { .. }));
    let Some(held) = held else { return Ok(false) };
    let record = held.invoice().map(|id| record::get_in(transaction, id)).transpose()?.flatten();
    let Some(record) = record else { return Ok(false) };
    Ok(!covers(transaction, &record, &held, settings::height_in(transaction)?)?)
}

/// Prepares the step `PaidByHand` for a transfer that the merchant has paid before the shop held it.
pub(crate) fn allow_paid_by_hand(
    transaction: &WriteTransaction,
    id: TransferId,
) -> Result<(), StoreError> {
    let Some(transfer) = transfers::get_in(transaction, id)? else { return Ok(()) };
    match transfer.state.clone() {
        TransferState::Held { to, .. } if TransferOptions::of(transaction, id)?.was_by_hand => {
            let state = TransferState::ByHand { to };
            transfers::put(transaction, &Transfer { state, ..transfer })
        }
        _ => Ok(()),
    }
}

/// Whether enough has arrived for `transfer` and all others of the invoice.
fn covers(
    transaction: &WriteTransaction,
    record: &Record,
    transfer: &Transfer,
    tip: u32,
) -> Result<bool, StoreError> {
    let invoice = &record.invoice;
    let terms = invoice.terms;
    let received = if matches!(transfer.kind, TransferKind::Remittance { .. }) {
        // A remittance forwards the money once the invoice is settled. So it uses the invoice's own
        // number of confirmations and its tolerance for underpayment.
        let payments = invoice.payments.iter();
        let certain = payments.filter(|it| terms.missing_confirmations(it, tip) == 0);
        certain.map(|it| it.amount).sum::<Msat>().plus(terms.max_shortfall)
    } else {
        invoice.final_payments(tip).map(|it| it.amount).sum()
    };
    Ok(transfers::committed_amount(transaction, record.id)? <= received)
}
