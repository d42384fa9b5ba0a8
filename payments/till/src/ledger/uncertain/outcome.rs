//! Resolves an uncertain payment by the owner's decision, and handles a proof that arrives later.
//!
//! A payment is uncertain if the shop cannot prove its outcome. A `Sale` is a request through the
//! paywall, a `Transfer` is outgoing money, and an order is one attempt to pay a transfer.

use bitcoin::hashes::{Hash as _, sha256};
use redb::WriteTransaction;
use serde_json::json;
use warpline_money::{
    Decision, Msat, Payment, PaymentSource, PaymentState, TransferState, TransferStep,
};

use super::{Evidence, Subject, Uncertain, get_in, incoming, outgoing, remove};
use crate::{
    Background, CashierError, InvoiceId, Transfer, TransferId, TransferKind,
    ledger::{Cause, Ledger, Now, audit, record, transfers},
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
        (Subject::Transfer { .. }, _)
            if matches!(payment.evidence, Evidence::Contradicted { .. }) => {}
        (Subject::Transfer { id, to, .. }, true) => {
            let sent = TransferState::Sent { to, at, fee: Msat::ZERO, preimage: None };
            transfers::force_state(
                transaction,
                id,
                sent,
                at,
                TransferStep::PaidByHand { at },
                cause,
            )?;
        }
        (Subject::Transfer { id, .. }, false) => {
            transfers::force_state(
                transaction,
                id,
                TransferState::Cancelled,
                at,
                TransferStep::Cancel { at },
                cause,
            )?;
        }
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

/// Handles the result of an order for which `transfer` has stopped waiting. It is idempotent.
pub(crate) fn on_late_result(
    transaction: &WriteTransaction,
    transfer: Transfer,
    order: sha256::Hash,
    end: TransferStep,
) -> Result<(), StoreError> {
    let known = get_in(transaction, outgoing(order))?;
    let TransferStep::Succeed { at, fee, preimage, .. } = end.clone() else {
        // The attempt has failed. If the owner has marked it as paid, only report the
        // contradiction. The owner may have paid in another way, so the transfer must not reopen.
        let is_marked = |it: &Uncertain| {
            matches!(
                (it.outcome, it.evidence),
                (Some((true, _)), Evidence::InFlight | Evidence::Claimed(_))
            )
        };
        return known.filter(is_marked).map_or(Ok(()), |it| {
            Uncertain::new(it.subject, Evidence::Contradicted { has_arrived: false }, it.since)
                .put(transaction)
        });
    };
    let (Transfer { id, amount, .. }, to) = (&transfer, order.to_string());
    let subject = known.map_or_else(
        || Subject::Transfer {
            id: *id,
            order,
            amount: *amount,
            to: to.clone(),
            request: String::new(),
        },
        |it| it.subject,
    );
    let to = if let Subject::Transfer { to, .. } = &subject { to.clone() } else { to };
    let sent = |to, at| TransferState::Sent { to, at, fee, preimage: Some(preimage.clone()) };
    match transfer.state.clone() {
        TransferState::Sent { preimage: Some(proof), .. } if proof == preimage => return Ok(()),
        TransferState::Sent { to, at: marked_at, preimage: None, .. }
            if !transfers::is_on_chain(&to) =>
        {
            transfers::force_state(
                transaction,
                *id,
                sent(to, marked_at),
                at,
                end,
                Cause::default(),
            )?;
            return remove(transaction, outgoing(order));
        }
        // A second payment has left, so the first needs a row of its own in the books.
        TransferState::Sent { .. } | TransferState::Sending { .. } => {
            let id = TransferId(u128::from_be_bytes(std::array::from_fn(|at| {
                order.as_byte_array()[at]
            })));
            if transfers::get_in(transaction, id)?.is_some() {
                return Ok(());
            }
            let (purpose, background) = (TransferKind::Payment.stored(), Background::default());
            transfers::insert(
                transaction,
                &Transfer {
                    id,
                    created_at: at,
                    state: sent(to, at),
                    purpose,
                    background,
                    ..transfer
                },
            )?;
        }
        _ => transfers::force_state(transaction, *id, sent(to, at), at, end, Cause::default())?,
    }
    Uncertain::new(subject, Evidence::Contradicted { has_arrived: true }, at).put(transaction)
}
