//! Reconciles bank payouts with ISO 20022 statements and status reports.
//!
//! A [partner](crate::Partner) pays the [orders](super) from its bank account. A sighting is a statement entry matched
//! to a payout, and `open` is the amount that the receiver still has to get.

use redb::WriteTransaction;
use rust_decimal::Decimal;
use warpline_bank::{BankFiles, Finding, Note, Ordered};
use warpline_money::{Currency, Msat, TransferState, TransferStep, Unit};

use super::{
    BankError, NAME, PAYOUTS, PayoutRecord, PayoutState, PayoutUpdate, Remittances, is_waiting,
    order_id, payouts,
};
use crate::{
    Problem, TransferId,
    ledger::{Cause, record, settings, transfers},
    store::{self, StoreError},
};

impl Remittances<'_> {
    /// Reads a file of the partner's bank, as [`BankFiles::read`] does. Reading it again changes nothing, and
    /// shows only payouts that need attention or are not booked yet. The order of statements does not matter.
    ///
    /// # Errors
    /// Fails if the file is unreadable or contradicts itself, or if the database fails.
    pub(crate) async fn read_payouts(&self, file: &[u8]) -> Result<Vec<PayoutUpdate>, BankError> {
        let partners = self.partners();
        let mut files = BankFiles::read(file)?;
        let first = files.accounts().next().map(str::to_owned);
        // Keep only the partners' accounts. In a receiver's statement, a payout is a credit, and
        // would be mistaken for a return.
        files.keep_accounts(|account| partners.iter().any(|it| it.account.has_number(account)));
        if let Some(other) = first.filter(|_| files.is_empty()) {
            return Err(BankError::OtherAccount(other));
        }
        if let Some(defect) = files.defects().next() {
            return Err(defect.clone().into());
        }
        let now = self.ledger.now().time;
        let updates =
            self.ledger.store.write(move |transaction| read(transaction, &files, now)).await??;
        updates.iter().for_each(|update| self.ledger.transfer_changed(update.id));
        Ok(updates)
    }
}

/// Records the bookings and the refusals in the files.
fn read(
    transaction: &WriteTransaction,
    files: &BankFiles,
    now: u64,
) -> Result<Result<Vec<PayoutUpdate>, BankError>, StoreError> {
    let (mut all, mut ordered) = (Vec::new(), Vec::new());
    for (id, stored) in payouts(transaction)? {
        let Unit::Currency(currency) = stored.payout.amount.unit() else { continue };
        ordered.push(as_ordered(transaction, id, &stored, currency)?);
        all.push((id, stored));
    }
    let findings = files.check(&ordered);
    // An unclear batch booking is an error only if the file has no new bookings, which the error
    // would hide.
    if !findings.payments.iter().any(|it| it.is_new) {
        for finding in &findings.payments {
            if let Some(Note::Unclear { amount, order: Some(order), .. }) = &finding.note {
                return Ok(Err(BankError::Sum { order: order.clone(), amount: amount.abs() }));
            }
        }
    }
    let is_foreign =
        files.accounts().next().is_none() && findings.payments.iter().all(|it| it.note.is_none());
    if let Some(refusal) = findings.other_refusals.first().filter(|_| is_foreign) {
        return Ok(Err(BankError::OtherRefusal {
            id: refusal.id.clone(),
            reason: refusal.reason.clone(),
        }));
    }
    let mut updates = Vec::new();
    for ((id, mut stored), finding) in all.into_iter().zip(findings.payments) {
        let Finding { change, is_booked, is_new, sightings, reason, note, other_account, .. } =
            finding;
        let is_refused = matches!(note, Some(Note::Refused { .. }));
        if is_refused || !sightings.is_empty() {
            stored.open += change;
            stored.sightings.extend(sightings);
            stored.reason = reason.or(stored.reason);
            stored.is_refused |= is_refused;
            store::put(&mut transaction.open_table(PAYOUTS)?, NAME, id.0, &stored)?;
        }
        if is_booked {
            let booked = apply_bookings(transaction, id, &stored, is_new, now)?;
            let is_paid = |state| matches!(state, PayoutState::Paid | PayoutState::PartlyPaid);
            updates.extend(booked.filter(|it| other_account.is_none() || !is_paid(it.state)));
        }
        // A payout to the wrong account is reported, but stays paid, because the money has left.
        // Otherwise the merchant could refund it too.
        if other_account.is_some() {
            let (payout, state) = (stored.payout.clone(), PayoutState::PaidToOtherAccount);
            updates.push(PayoutUpdate {
                id,
                payout,
                state,
                open: stored.open,
                reason: other_account,
            });
        }
        if let Some(note) = note {
            updates.extend(update_for_note(transaction, id, stored, note)?);
        }
    }
    Ok(Ok(updates))
}

/// Converts a stored payout to the form that `BankFiles::check` matches against.
fn as_ordered(
    transaction: &WriteTransaction,
    id: TransferId,
    stored: &PayoutRecord,
    currency: Currency,
) -> Result<Ordered, StoreError> {
    let (account, amount) = (stored.payout.account.clone(), stored.payout.amount.amount());
    let mut ordered = Ordered::new(id.to_string(), account, amount, currency);
    ordered.order = stored.order.map(order_id);
    // The merchant cancels an ordered payout only if the bank will not pay it.
    let unpaid = (stored.open == amount).then(|| transfers::get_in(transaction, id)).transpose()?;
    ordered.is_refused = stored.is_refused
        || unpaid.flatten().is_some_and(|it| it.state == TransferState::Cancelled);
    ordered.sightings.clone_from(&stored.sightings);
    Ok(ordered)
}

/// The update for a bank's note, which moves no money. Returns `None` if the note is obsolete.
fn update_for_note(
    transaction: &WriteTransaction,
    id: TransferId,
    stored: PayoutRecord,
    note: Note,
) -> Result<Option<PayoutUpdate>, StoreError> {
    let is_waiting = is_waiting(transaction, id)?;
    let (state, reason) = match note {
        Note::Unclear { amount, currency, day, order }
            if is_waiting || order.is_some() || amount > Decimal::ZERO =>
        {
            let day = day.map(|day| format!(" on {day}")).unwrap_or_default();
            (PayoutState::Unclear, Some(format!("{amount} {}{day}", currency.code())))
        }
        _ if !is_waiting => return Ok(None),
        Note::Refused { reason } => (PayoutState::Refused, Some(reason)),
        Note::Duplicate { reason } => (PayoutState::RefusedAsDuplicate, Some(reason)),
        Note::PayeeUnverified { reason } => (PayoutState::Pending, Some(reason)),
        _ => (PayoutState::Pending, None),
    };
    Ok(Some(PayoutUpdate { id, payout: stored.payout, state, open: stored.open, reason }))
}

/// Applies the bank's bookings to the payout's transfer. Returns `None` if nothing is new and
/// nothing needs attention.
fn apply_bookings(
    transaction: &WriteTransaction,
    id: TransferId,
    stored: &PayoutRecord,
    is_new: bool,
    now: u64,
) -> Result<Option<PayoutUpdate>, StoreError> {
    let Some(transfer) = transfers::get_in(transaction, id)? else { return Ok(None) };
    let (open, whole) = (stored.open, stored.payout.amount.amount());
    let is_waiting = matches!(transfer.state, TransferState::ByHand { .. });
    let mut state = match open {
        _ if open.is_zero() => PayoutState::Paid,
        _ if open < Decimal::ZERO => PayoutState::PaidTooMuch,
        _ if open < whole && is_waiting => PayoutState::PartlyPaid,
        _ if open < whole => PayoutState::PartlyReturned,
        _ if open == whole => PayoutState::Returned,
        _ => PayoutState::PaymentMissing,
    };
    match state {
        _ if !is_new => {}
        PayoutState::Returned => {
            let problem = Problem::Returned(stored.reason.clone());
            let step = TransferStep::Return { at: now, problem: problem.to_string() };
            transfers::step_by(transaction, id, now, step, Cause::problem(problem))?;
        }
        PayoutState::Paid | PayoutState::PaidTooMuch | PayoutState::PartlyReturned => {
            stored.pay(transaction, id, now, Cause::default())?;
        }
        _ => {}
    }
    if open < whole && is_paid_twice(transaction, id)? {
        tracing::error!(transfer = %id, "the bank has paid, and the customer has the money back");
        state = PayoutState::PaidTwice;
    }
    let is_problem = matches!(state, PayoutState::PaidTooMuch | PayoutState::PaidTwice);
    let (payout, reason) = (stored.payout.clone(), stored.reason.clone());
    Ok((is_new || is_problem).then_some(PayoutUpdate { id, payout, state, open, reason }))
}

/// Whether the payout and the refunds together exceed the customer's payment, or the payout counts
/// as unpaid.
fn is_paid_twice(transaction: &WriteTransaction, id: TransferId) -> Result<bool, StoreError> {
    let Some(payout) = transfers::get_in(transaction, id)? else { return Ok(false) };
    let invoice = payout.invoice().map(|id| record::get_in(transaction, id)).transpose()?;
    let Some(record) = invoice.flatten() else { return Ok(false) };
    let tip = settings::height_in(transaction)?;
    let received: Msat = record.invoice.final_payments(tip).map(|it| it.amount).sum();
    let returned = transfers::committed_amount(transaction, record.id)?;
    Ok(returned > received || !payout.state.is_promised())
}
