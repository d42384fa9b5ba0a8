//! Resolves an [uncertain payment](crate::ledger::uncertain::Uncertain) by the owner's decision, and handles a proof
//! that arrives later.
//!
//! A `Sale` is a request through the paywall.

use bitcoin::hashes::{Hash as _, sha256};
use redb::WriteTransaction;
use serde_json::json;
use warpline_money::{
    Decision, Msat, Payment, PaymentSource, PaymentState, Proof, Rail, TransferState, TransferStep,
};

use super::{Evidence, Subject, Uncertain, get_in, incoming, outgoing, remove};
use crate::{
    Background, CashierError, InvoiceId, RefundKey, Transfer, TransferId, TransferKind,
    ledger::{Cause, Ledger, Now, TransferOptions, audit, balance, record, transfers},
    store::StoreError,
};

impl Ledger {
    /// Records whether a payment has happened, if it is still as the caller has `seen` it.
    pub(crate) async fn record_outcome(
        &self,
        seen: Uncertain,
        has_happened: bool,
        cause: Cause,
    ) -> Result<(), CashierError> {
        let subject = seen.subject.clone();
        let decide = move |transaction: &WriteTransaction, now: Now| {
            let present = match (get_in(transaction, seen.key())?, &seen.subject, seen.evidence) {
                (None, Subject::Transfer { id, .. }, Evidence::InFlight | Evidence::Unmined) => {
                    transfers::get_in(transaction, *id)?
                        .and_then(|it| Uncertain::of(&it, seen.evidence))
                }
                (stored, ..) => stored,
            };
            let changed = (present.as_ref() != Some(&seen))
                .then_some("the payment has changed meanwhile: look at it again");
            match changed.or(seen.rejection(has_happened, now.time)) {
                Some(rejection) => Ok(Err(CashierError::WrongState(rejection))),
                None => apply(transaction, seen, has_happened, now, cause).map(Ok),
            }
        };
        self.write(decide).await??;
        match subject {
            Subject::Invoice { id, .. } => self.invoices_changed(&[id]),
            Subject::Transfer { id, .. } => self.transfer_changed(id),
            Subject::Sale { .. } => {}
        }
        Ok(())
    }
}

/// Writes the owner's decision to the audit log, and applies it to the invoice, transfer or sale.
fn apply(
    transaction: &WriteTransaction,
    payment: Uncertain,
    has_happened: bool,
    now: Now,
    cause: Cause,
) -> Result<(), StoreError> {
    let ((kind, id), at) = (payment.subject.name(), now.time);
    let event = format!("uncertain {kind} {}", if has_happened { "confirmed" } else { "denied" });
    let column = match payment.subject {
        Subject::Invoice { .. } => "invoice",
        Subject::Transfer { .. } => "transfer",
        Subject::Sale { .. } => "proof",
    };
    audit::append(
        transaction,
        at,
        &event,
        json!({ "by": cause.by, "key": cause.key, "reason": cause.reason, column: id }),
    )?;
    match (payment.subject.clone(), has_happened) {
        (Subject::Invoice { id, payment_hash, amount }, true) => {
            record::update(transaction, id, now, |it| {
                // A Lightning invoice cannot be paid after its expiry, so date the payment no later
                // than that.
                let (source, received_at) =
                    (PaymentSource::Lightning(payment_hash), at.min(it.invoice.terms.expires_at));
                it.invoice.record(Payment {
                    source,
                    amount,
                    fee: Msat::ZERO,
                    received_at,
                    state: PaymentState::Final,
                });
            })?;
        }
        (Subject::Transfer { .. }, _) if payment.is_contradicted() => {}
        (Subject::Transfer { id, order, to, .. }, _) => match transfers::get_in(transaction, id)? {
            Some(transfer) if has_happened => {
                let sent = TransferState::Sent { to: Some(to), at, fee: Msat::ZERO, proof: None };
                book_attempt(
                    transaction,
                    transfer,
                    order,
                    sent,
                    at,
                    TransferStep::PaidByHand { at },
                    cause,
                )?;
            }
            Some(transfer) if !has_other_attempt(transaction, &transfer, order)? => {
                transfers::force_state(
                    transaction,
                    Transfer { state: TransferState::Cancelled, ..transfer },
                    at,
                    TransferStep::Cancel { at },
                    cause,
                )?;
            }
            _ => {}
        },
        // The service has not acted. Removing the record lets an uncharged buyer retry and pay. A
        // charged buyer's record stays, because it grants a free retry.
        (Subject::Sale { id, .. }, false)
            if payment.evidence != (Evidence::Interrupted { is_charged: true }) =>
        {
            return remove(transaction, id);
        }
        (Subject::Invoice { .. }, false) | (Subject::Sale { .. }, _) => {}
    }
    Uncertain { outcome: Some((has_happened, at)), ..payment }.put(transaction)
}

/// Applies the merchant's mark (settled or invalid) to an invoice's uncertain payment, if no other
/// payment could have paid it.
pub(crate) fn on_invoice_marked(
    transaction: &WriteTransaction,
    id: InvoiceId,
    mark: Decision,
    now: Now,
    key: &str,
) -> Result<(), StoreError> {
    let Some(record) = record::get_in(transaction, id)?.filter(|it| !it.has_payments()) else {
        return Ok(());
    };
    let [request] = &record.requests[..] else { return Ok(()) };
    match get_in(transaction, incoming(request.payment_hash))?.filter(|it| it.outcome.is_none()) {
        Some(payment) => {
            apply(transaction, payment, mark == Decision::Settled, now, Cause::key(key))
        }
        None => Ok(()),
    }
}

/// Whether another attempt than `order` may have left. The merchant pays by hand before the shop learns of it.
fn has_other_attempt(
    transaction: &WriteTransaction,
    transfer: &Transfer,
    order: sha256::Hash,
) -> Result<bool, StoreError> {
    Ok(match transfer.state {
        TransferState::Sending { order: current, .. } => current != order,
        TransferState::ByHand { .. } => true,
        TransferState::Held { .. } => TransferOptions::of(transaction, transfer.id)?.was_by_hand,
        _ => transfer.state.has_left(),
    })
}

/// The transfer that books an attempt beside another one.
fn duplicate_id(order: sha256::Hash) -> TransferId {
    TransferId(u128::from_be_bytes(std::array::from_fn(|at| order.as_byte_array()[at])))
}

/// Books an attempt that has arrived: as its transfer, or as a copy of it if another attempt has left.
fn book_attempt(
    transaction: &WriteTransaction,
    transfer: Transfer,
    order: sha256::Hash,
    sent: TransferState,
    now: u64,
    step: TransferStep,
    cause: Cause,
) -> Result<(), StoreError> {
    // The receiver may have named a destination on another network since this attempt.
    let rail = match (sent.proof(), &transfer.state) {
        (Some(proof), _) => Some(proof.rail()),
        (None, TransferState::Sending { order: current, .. }) if *current == order => transfer.rail,
        // Only the attempts of a remote Lightning wallet stay in doubt after they have ended.
        (None, _) => Some(Rail::Lightning),
    };
    if !has_other_attempt(transaction, &transfer, order)? {
        let paid = Transfer { state: sent, rail, ..transfer };
        return transfers::force_state(transaction, paid, now, step, cause);
    }
    // The receiver chooses the payment hash, and only a preimage shows that it is a hash.
    let id = if transfers::get_in(transaction, duplicate_id(order))?.is_some() {
        TransferId::random()
    } else {
        duplicate_id(order)
    };
    let mut options = TransferOptions::of(transaction, transfer.id)?;
    options.pull.has_arrived = true;
    options.put(transaction, transfer.id)?;
    TransferOptions { seen_in: None, ..options }.put(transaction, id)?;
    transfers::cover::hold_as_paid(transaction, &transfer, now)?;
    let key = RefundKey::random();
    let kind = match transfer.kind {
        TransferKind::Refund { invoice, share, .. } => TransferKind::Refund { invoice, share, key },
        TransferKind::PullPayment { .. } => TransferKind::PullPayment { key },
        _ => TransferKind::Payment,
    };
    let copy = Transfer {
        id,
        created_at: now,
        state: sent,
        kind,
        rail,
        background: Background::default(),
        ..transfer
    };
    transfers::insert(transaction, &copy)?;
    balance::on_transfer_changed(transaction, &copy, now)
}

/// Reports the failure of an attempt that the owner has marked as paid. The transfer does not reopen, because the owner
/// may have paid in another way.
pub(crate) fn on_late_failure(
    transaction: &WriteTransaction,
    order: sha256::Hash,
) -> Result<(), StoreError> {
    let marked = get_in(transaction, outgoing(order))?
        .filter(|it| matches!(it.outcome, Some((true, _))) && !it.is_contradicted());
    marked.map_or(Ok(()), |it| {
        Uncertain::new(it.subject, Evidence::Contradicted { has_arrived: false }, it.since)
            .put(transaction)
    })
}

/// Books an attempt for which its transfer has stopped waiting, and tells the owner. It is idempotent.
pub(crate) fn on_late_success(
    transaction: &WriteTransaction,
    transfer: Transfer,
    order: sha256::Hash,
    now: u64,
    fee: Msat,
    proof: Proof,
) -> Result<(), StoreError> {
    let known = get_in(transaction, outgoing(order))?;
    let copy = transfers::get_in(transaction, duplicate_id(order))?;
    // The attempt that the owner has marked as paid is not one that has failed before it.
    let can_be_marked = copy.is_some()
        || known
            .as_ref()
            .is_none_or(|it| it.is_contradicted() || matches!(it.outcome, Some((true, _))));
    let transfer = copy.unwrap_or(transfer);
    let Transfer { id, amount, .. } = transfer;
    let step = TransferStep::Succeed { order, at: now, fee, proof };
    match (transfer.state.clone(), transfer.state.proof()) {
        (_, Some(booked)) if booked == proof => return Ok(()),
        (TransferState::Sent { to, at, .. }, None)
            if can_be_marked && transfer.rail == Some(proof.rail()) =>
        {
            transfers::force_state(
                transaction,
                Transfer {
                    state: TransferState::Sent { to, at, fee, proof: Some(proof) },
                    ..transfer
                },
                now,
                step,
                Cause::default(),
            )?;
            return remove(transaction, outgoing(order));
        }
        _ if id == duplicate_id(order) => return Ok(()),
        _ => {}
    }
    let (to, request) = match known.map(|it| it.subject) {
        Some(Subject::Transfer { to, request, .. }) => (Some(to), request),
        _ => (None, String::new()),
    };
    let evidence = match has_other_attempt(transaction, &transfer, order)? {
        true => Evidence::Doubled,
        false => Evidence::Contradicted { has_arrived: true },
    };
    book_attempt(
        transaction,
        transfer,
        order,
        TransferState::Sent { to: to.clone(), at: now, fee, proof: Some(proof) },
        now,
        step,
        Cause::default(),
    )?;
    // The owner finds a payment without a known receiver by its payment hash.
    let to = to.unwrap_or_else(|| order.to_string());
    let subject = Subject::Transfer { id, order, amount, to, request };
    Uncertain::new(subject, evidence, now).put(transaction)
}
