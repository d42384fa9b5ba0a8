//! Refunds and payments of a shop, in the database.
//!
//! A step is one state transition of a [`Transfer`].
//!
//! Everything here is a record. The money itself is sent by the [`Cashier`](crate::Cashier).

pub(crate) mod cover;
mod kind;
mod lists;
mod options;
mod outgoing;
pub(crate) mod pulls;
pub(crate) mod withdrawals;

use bitcoin::hashes::{Hash as _, sha256};
use redb::{ReadTransaction, ReadableTable, TableDefinition, WriteTransaction};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use warpline_money::{Msat, Proof, Rail, TransferState, TransferStep};

pub use self::{kind::TransferKind, outgoing::PegRequest};
pub(crate) use self::{
    lists::{attach_payment, index},
    options::TransferOptions,
    outgoing::{Outgoing, OutgoingIntents},
};
use super::{
    Cause, Ledger, audit, balance, bookings, invariants, journal::Writer, record, uncertain,
    webhooks,
};
use crate::{
    InvoiceId, Order, Outcome, Problem, RefundKey, Remittance, TransferId,
    store::{self, StoreError},
};

const NAME: &str = "transfers";
pub(crate) const TRANSFERS: TableDefinition<'_, u128, &[u8]> = TableDefinition::new(NAME);
/// The transfers in the order of their creation, by Unix time.
pub(crate) const TIMELINE: TableDefinition<'_, (u64, u128), ()> =
    TableDefinition::new("transfers by time");
/// The transfers that the cashier must process.
const ACTIVE: TableDefinition<'_, u128, ()> = TableDefinition::new("active transfers");
/// The refunds and remittances of each invoice, as (invoice, transfer).
const OF_INVOICES: TableDefinition<'_, (u128, u128), ()> = TableDefinition::new("refunds");
/// The refunds by the key of their page.
const KEYS: TableDefinition<'_, u128, u128> = TableDefinition::new("refund keys");
/// The transfers by the identifier of each order that the wallet got.
const ORDERS: TableDefinition<'_, [u8; 32], u128> = TableDefinition::new("orders");

/// The fee for a payment is at most 1%, or this amount if that is more.
const MIN_FEE_LIMIT: Msat = Msat::from_sat(10);

/// Money that the shop sends, such as a refund, a remittance or a payout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The identifier.
    pub id: TransferId,
    /// What the receiver gets.
    pub amount: Msat,
    /// The highest fee that the shop pays to the network.
    pub max_fee: Msat,
    /// When the shop has decided to pay, in Unix seconds.
    pub created_at: u64,
    /// The current state.
    pub state: TransferState,
    /// Why the shop sends the money.
    pub kind: TransferKind,
    /// The network of the last destination; `None` until a refund's receiver names one. It is set together with the
    /// destination, and decides from which account the books take the money.
    pub rail: Option<Rail>,
    /// The label of the key, or the part of the shop, that has ordered the transfer.
    pub ordered_by: String,
    /// The context for AML screening.
    pub background: Background,
}

/// The context of a transfer for AML screening. The policy receives it unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Background {
    /// What the API client has attached, for example the names that the travel rule asks for.
    pub metadata: Map<String, Value>,
    /// What the customer has written on the page of a refund, except the destination.
    pub receiver: Map<String, Value>,
    /// The person who has released an earlier attempt from a hold. A Lightning invoice can expire
    /// during the hold, so the policy sees this name when it screens the replacement.
    pub released_by: Option<String>,
    /// How many destinations the customer has named.
    pub attempts: u32,
}

impl Transfer {
    pub(crate) const fn is_peg_out(&self) -> bool {
        matches!(self.kind, TransferKind::PegOut)
    }

    pub(crate) const fn is_to_bank(&self) -> bool {
        matches!(self.rail, Some(Rail::Bank))
    }

    /// The invoice whose money this is.
    pub const fn invoice(&self) -> Option<InvoiceId> {
        match self.kind {
            TransferKind::Refund { invoice, .. } | TransferKind::Remittance { invoice, .. } => {
                Some(invoice)
            }
            TransferKind::PullPayment { .. }
            | TransferKind::Payment
            | TransferKind::Sweep
            | TransferKind::PegOut => None,
        }
    }
}

/// The name of a state in BTCPay Server's API. `AwaitingDestination` is an extension.
pub(crate) const fn state_name(state: &TransferState) -> &'static str {
    match state {
        TransferState::Open { .. } => "AwaitingDestination",
        TransferState::Named { .. }
        | TransferState::Allowed { .. }
        | TransferState::Sending { .. } => "InProgress",
        TransferState::Held { .. } => "AwaitingApproval",
        TransferState::ByHand { .. } => "AwaitingPayment",
        TransferState::Sent { .. } => "Completed",
        TransferState::Refused { .. }
        | TransferState::Failed { .. }
        | TransferState::Returned { .. }
        | TransferState::Cancelled => "Cancelled",
    }
}

/// The highest fee of the network for a payment.
pub(crate) fn fee_limit(amount: Msat) -> Msat {
    Msat::new(amount.get() / 100).max(MIN_FEE_LIMIT)
}

/// Writes a new transfer.
pub(crate) fn insert(
    transaction: &WriteTransaction,
    transfer: &Transfer,
) -> Result<(), StoreError> {
    invariants::check_new_transfer(transfer);
    let id = transfer.id.0;
    transaction.open_table(TIMELINE)?.insert((transfer.created_at, id), ())?;
    if let Some(invoice) = transfer.invoice() {
        transaction.open_table(OF_INVOICES)?.insert((invoice.0, id), ())?;
    }
    if let Some(key) = transfer.kind.claim_key() {
        transaction.open_table(KEYS)?.insert(key.0, id)?;
    }
    put_and_book(transaction, transfer, transfer.created_at)?;
    audit::transfer(transaction, transfer.created_at, transfer, None, Cause::default())?;
    webhooks::enqueue_transfer(transaction, transfer, transfer.created_at)
}

/// Writes a transfer whose money has not left.
pub(crate) fn put(transaction: &WriteTransaction, transfer: &Transfer) -> Result<(), StoreError> {
    assert!(!transfer.state.has_left(), "transfer {} leaves without a booking", transfer.id);
    write(transaction, transfer)
}

/// Writes a transfer, and books it at the Unix time `now`.
pub(crate) fn put_and_book(
    transaction: &WriteTransaction,
    transfer: &Transfer,
    now: u64,
) -> Result<(), StoreError> {
    write(transaction, transfer)?;
    Writer::at(transaction, now, |journal| bookings::transfer(journal, transfer))
}

fn write(transaction: &WriteTransaction, transfer: &Transfer) -> Result<(), StoreError> {
    let id = transfer.id.0;
    if let Some(old) = get_in(transaction, transfer.id)? {
        invariants::check_transfer_update(&old, transfer);
        if let TransferState::Sending { order, .. } = old.state
            && old.state != transfer.state
        {
            uncertain::remove(transaction, uncertain::outgoing(order))?;
        }
    }
    let mut active = transaction.open_table(ACTIVE)?;
    // The command `till withdraw` starts a withdrawal, so the cashier sees it only once it is
    // `Sending`.
    let is_started = matches!(transfer.state, TransferState::Sending { .. });
    if transfer.state.is_under_way() && (!transfer.kind.is_withdrawal() || is_started) {
        active.insert(id, ())?;
    } else {
        active.remove(id)?;
    }
    index(transaction, transfer)?;
    store::put(&mut transaction.open_table(TRANSFERS)?, NAME, id, transfer)
}

pub(crate) fn get(read: &ReadTransaction, id: TransferId) -> Result<Option<Transfer>, StoreError> {
    store::get(&read.open_table(TRANSFERS)?, NAME, id.0)
}

/// Reads a transfer within a write transaction.
pub(crate) fn get_in(
    transaction: &WriteTransaction,
    id: TransferId,
) -> Result<Option<Transfer>, StoreError> {
    store::get(&transaction.open_table(TRANSFERS)?, NAME, id.0)
}

/// Changes the state of a transfer at the time `now`, in Unix seconds. Returns the transfer, or
/// `None` if the step is impossible.
pub(crate) fn step(
    transaction: &WriteTransaction,
    id: TransferId,
    now: u64,
    step: TransferStep,
) -> Result<Option<Transfer>, StoreError> {
    step_by(transaction, id, now, step, Cause::default())
}

/// The [`step`] for a receiver that cannot be paid.
pub(crate) fn refuse(
    transaction: &WriteTransaction,
    id: TransferId,
    now: u64,
    problem: Problem,
) -> Result<Option<Transfer>, StoreError> {
    let step = TransferStep::Refuse { problem: problem.to_string() };
    step_by(transaction, id, now, step, Cause::problem(problem))
}

/// The same as [`step`], with the person or the program that has decided.
pub(crate) fn step_by(
    transaction: &WriteTransaction,
    id: TransferId,
    now: u64,
    step: TransferStep,
    cause: Cause,
) -> Result<Option<Transfer>, StoreError> {
    let Some(mut transfer) = get_in(transaction, id)? else { return Ok(None) };
    let is_refund = transfer.kind.claim_key().is_some();
    let Some(state) = transfer.state.after(step.clone(), is_refund) else { return Ok(None) };
    let old = std::mem::replace(&mut transfer.state, state);
    if step == TransferStep::Release {
        transfer.background.released_by.clone_from(&cause.by);
    }
    change(transaction, &old, transfer, now, step, cause)
}

/// Records that a partner has paid the fraction `part` of a payout. The customer is refunded the
/// rest. Returns `None` if that is already recorded.
pub(crate) fn pay_part(
    transaction: &WriteTransaction,
    id: TransferId,
    now: u64,
    part: Decimal,
    to: String,
    cause: Cause,
) -> Result<Option<Transfer>, StoreError> {
    let Some(mut transfer) = get_in(transaction, id)? else { return Ok(None) };
    let TransferKind::Remittance { invoice, .. } = transfer.kind else {
        return Ok(None);
    };
    let remittance = record::get_in(transaction, invoice)?.and_then(|record| record.remittance);
    let Some(Remittance { split, .. }) = remittance else { return Ok(None) };
    let (split, step) = (split.part(part), TransferStep::PaidByBank { to, at: now });
    let (old, next) = (transfer.state.clone(), transfer.state.after(step.clone(), false));
    if transfer.amount != split.sent {
        transfer.amount = split.sent;
        transfer.kind = TransferKind::Remittance { invoice, share: split.paid() };
    } else if next.is_none() {
        return Ok(None);
    }
    transfer.state = next.unwrap_or_else(|| old.clone());
    change(transaction, &old, transfer, now, step, cause)
}

/// Writes a transfer after a step.
fn change(
    transaction: &WriteTransaction,
    old: &TransferState,
    transfer: Transfer,
    now: u64,
    step: TransferStep,
    cause: Cause,
) -> Result<Option<Transfer>, StoreError> {
    put_and_book(transaction, &transfer, now)?;
    let options = TransferOptions::of(transaction, transfer.id)?;
    if options.problem != cause.problem || options.was_by_hand {
        TransferOptions { problem: cause.problem.clone(), was_by_hand: false, ..options }
            .put(transaction, transfer.id)?;
    }
    audit::transfer(transaction, now, &transfer, Some(&step), cause)?;
    if state_name(old) != state_name(&transfer.state) {
        webhooks::enqueue_transfer(transaction, &transfer, now)?;
    }
    // A failed remittance creates its refund here, in the same transaction.
    balance::on_transfer_changed(transaction, &transfer, now)?;
    // The refund may have expired or been archived while its claim was in flight.
    if matches!(transfer.state, TransferState::Open { .. }) {
        return Ok(pulls::close(transaction, transfer.id, now)?.or(Some(transfer)));
    }
    Ok(Some(transfer))
}

/// Sets a final state outside the state machine, after the owner's decision or a late preimage. The
/// audit log shows `step`.
pub(super) fn force_state(
    transaction: &WriteTransaction,
    new: Transfer,
    now: u64,
    step: TransferStep,
    cause: Cause,
) -> Result<(), StoreError> {
    match get_in(transaction, new.id)? {
        Some(old) if old.state != new.state => {
            change(transaction, &old.state, new, now, step, cause).map(drop)
        }
        _ => Ok(()),
    }
}

/// Allows the wallet to pay `order`. Returns the transfer, or `None` if the transfer has changed
/// meanwhile.
pub(crate) fn start_sending(
    transaction: &WriteTransaction,
    id: TransferId,
    now: u64,
    order: &Order,
) -> Result<Option<Transfer>, StoreError> {
    let mut orders = transaction.open_table(ORDERS)?;
    // A payment hash is used once. Otherwise one payment would settle two transfers, or a late
    // result of the first attempt would be applied to the second.
    if orders.get(order.id.to_byte_array())?.is_some() {
        return refuse(transaction, id, now, Problem::Used);
    }
    orders.insert(order.id.to_byte_array(), id.0)?;
    step(
        transaction,
        id,
        now,
        TransferStep::Send { order: order.id, request: order.request.clone(), at: now },
    )
}

/// The transfers of an invoice's money: its refunds, and the one to the receiver of a remittance.
pub(crate) fn of_invoice(
    transaction: &WriteTransaction,
    invoice: InvoiceId,
) -> Result<Vec<Transfer>, StoreError> {
    select(&transaction.open_table(OF_INVOICES)?, &transaction.open_table(TRANSFERS)?, invoice)
}

fn select(
    of_invoices: &impl ReadableTable<(u128, u128), ()>,
    transfers: &impl ReadableTable<u128, &'static [u8]>,
    invoice: InvoiceId,
) -> Result<Vec<Transfer>, StoreError> {
    let mut found = Vec::new();
    for entry in of_invoices.range((invoice.0, 0)..=(invoice.0, u128::MAX))? {
        let (_, id) = entry?.0.value();
        found.extend(store::get::<_, Transfer>(transfers, NAME, id)?);
    }
    Ok(found)
}

/// The part of an invoice's money that has left the shop, or can still leave.
pub(crate) fn committed_amount(
    transaction: &WriteTransaction,
    invoice: InvoiceId,
) -> Result<Msat, StoreError> {
    let transfers =
        of_invoice(transaction, invoice)?.into_iter().filter(|it| it.state.is_promised());
    Ok(transfers
        .map(|transfer| match transfer.kind {
            TransferKind::Refund { share, .. } | TransferKind::Remittance { share, .. } => share,
            TransferKind::PullPayment { .. }
            | TransferKind::Payment
            | TransferKind::Sweep
            | TransferKind::PegOut => Msat::ZERO,
        })
        .sum())
}

/// The total that the API key labelled `key` has ordered since a Unix time, including the maximum
/// fees.
pub(crate) fn ordered_since(
    transaction: &WriteTransaction,
    key: &str,
    time: u64,
) -> Result<Msat, StoreError> {
    let (timeline, transfers) =
        (transaction.open_table(TIMELINE)?, transaction.open_table(TRANSFERS)?);
    let mut sum = Msat::ZERO;
    for entry in timeline.range((time, 0)..)? {
        let (_, id) = entry?.0.value();
        let transfer: Option<Transfer> = store::get(&transfers, NAME, id)?;
        let counts = |it: &Transfer| it.ordered_by == key && it.state.is_promised();
        if let Some(transfer) = transfer.filter(counts) {
            sum = sum.plus(transfer.amount).plus(transfer.max_fee);
        }
    }
    Ok(sum)
}

/// The transfers that the cashier must process.
pub(crate) fn active(read: &ReadTransaction) -> Result<Vec<Transfer>, StoreError> {
    let (active, transfers) = (read.open_table(ACTIVE)?, read.open_table(TRANSFERS)?);
    let mut found = Vec::new();
    for entry in active.iter()? {
        found.extend(store::get::<_, Transfer>(&transfers, NAME, entry?.0.value())?);
    }
    Ok(found)
}

/// Creates the tables, so that readers find them.
pub(crate) fn create_tables(transaction: &WriteTransaction) -> Result<(), StoreError> {
    transaction.open_table(TRANSFERS)?;
    transaction.open_table(TIMELINE)?;
    transaction.open_table(ACTIVE)?;
    transaction.open_table(KEYS)?;
    transaction.open_table(OF_INVOICES)?;
    transaction.open_table(options::OPTIONS)?;
    transaction.open_table(pulls::EXPIRIES)?;
    transaction.open_table(lists::UNFINISHED)?;
    transaction.open_table(lists::WITHDRAWALS)?;
    Ok(())
}

impl Ledger {
    pub(crate) fn transfer(&self, id: TransferId) -> Result<Option<Transfer>, StoreError> {
        get(&self.store.read()?, id)
    }

    /// Why the last attempt to pay a transfer has failed.
    pub(crate) fn problem(&self, transfer: &Transfer) -> Result<Option<Problem>, StoreError> {
        let (TransferState::Open { problem: Some(sentence), .. }
        | TransferState::Failed { problem: sentence, .. }
        | TransferState::Returned { problem: sentence, .. }) = &transfer.state
        else {
            return Ok(None);
        };
        let code = TransferOptions::read(&self.store.read()?, transfer.id)?.problem;
        Ok(code.or_else(|| Some(Problem::Uncoded(sentence.clone()))))
    }

    pub(crate) fn refund(&self, key: RefundKey) -> Result<Option<Transfer>, StoreError> {
        let id = self.store.read()?.open_table(KEYS)?.get(key.0)?.map(|id| id.value());
        id.map_or(Ok(None), |id| self.transfer(TransferId(id)))
    }

    pub(crate) fn transfers_of(&self, invoice: InvoiceId) -> Result<Vec<Transfer>, StoreError> {
        let read = self.store.read()?;
        select(&read.open_table(OF_INVOICES)?, &read.open_table(TRANSFERS)?, invoice)
    }

    /// Records the wallet's result for `order`, even if its transfer has stopped waiting for it. A failed attempt that
    /// `can_settle` all the same stays watched.
    pub(crate) async fn finish(
        &self,
        order: sha256::Hash,
        outcome: Outcome,
        can_settle: bool,
    ) -> Result<(), StoreError> {
        let at = self.now().time;
        let finish = move |transaction: &WriteTransaction| {
            let id =
                transaction.open_table(ORDERS)?.get(order.to_byte_array())?.map(|id| id.value());
            let Some(id) = id.map(TransferId) else { return Ok(None) };
            let Some(transfer) = get_in(transaction, id)? else { return Ok(None) };
            let is_awaited =
                matches!(transfer.state, TransferState::Sending { order: it, .. } if it == order);
            let succeed = |fee, proof| {
                if is_awaited {
                    step(transaction, id, at, TransferStep::Succeed { order, at, fee, proof })
                        .map(drop)
                } else {
                    uncertain::on_late_success(transaction, transfer.clone(), order, at, fee, proof)
                }
            };
            match outcome {
                Outcome::Paid { fee, preimage } => succeed(fee, Proof::Preimage(preimage))?,
                Outcome::PaidOnChain { fee, transaction: hash } => {
                    succeed(fee, Proof::Sidechain(hash))?
                }
                Outcome::Failed { problem } if is_awaited => {
                    let end = TransferStep::Fail { order, problem: problem.to_string() };
                    let problem = Some(problem);
                    step_by(transaction, id, at, end, Cause { problem, ..Cause::default() })?;
                    if can_settle {
                        uncertain::watch_failure(transaction, &transfer, at)?;
                    }
                }
                Outcome::Failed { .. } => uncertain::on_late_failure(transaction, order)?,
            }
            Ok(Some(id))
        };
        if let Some(id) = self.store.write(finish).await? {
            self.transfer_changed(id);
        }
        Ok(())
    }
}
