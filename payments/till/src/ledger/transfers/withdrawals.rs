//! Transfers to the merchant's own wallet: sweeps of the Lightning node, and peg-outs.
//!
//! `till withdraw` first stores a *plan*, so that the policy can screen the address. The plan becomes the record of the
//! payment.

use bitcoin::{Txid, hashes::Hash as _};
use redb::{ReadableTable as _, WriteTransaction};
use warpline_money::{Msat, Proof, Rail, TransferState, TransferStep};

use super::{
    Background, ORDERS, Transfer, TransferKind, get_in, insert, lists::UNFINISHED, put_and_book,
};
use crate::{
    TransferId,
    ledger::{Cause, Ledger, audit, webhooks},
    store::StoreError,
};

/// A new withdrawal of a `kind`, at the Unix time `now`.
pub(crate) fn new(kind: TransferKind, amount: Msat, state: TransferState, now: u64) -> Transfer {
    Transfer {
        id: TransferId::random(),
        amount,
        max_fee: amount,
        created_at: now,
        state,
        kind,
        rail: Some(Rail::Bitcoin),
        ordered_by: "till withdraw".to_owned(),
        background: Background::default(),
    }
}

/// The newest unsent withdrawal of a kind.
pub(crate) fn planned(
    transaction: &WriteTransaction,
    kind: TransferKind,
) -> Result<Option<Transfer>, StoreError> {
    let is_planned = |transfer: &Transfer| {
        let is_started = matches!(transfer.state, TransferState::Sending { .. });
        transfer.kind == kind && !is_started
    };
    for entry in transaction.open_table(UNFINISHED)?.iter()?.rev() {
        let transfer = get_in(transaction, TransferId(entry?.0.value().1))?;
        if transfer.as_ref().is_some_and(is_planned) {
            return Ok(transfer);
        }
    }
    Ok(None)
}

/// The state of a sweep whose transaction `sent` pays the address of its `plan`.
pub(crate) fn swept(plan: Option<&Transfer>, sent: Txid, at: u64, fee: Msat) -> TransferState {
    let to = plan.and_then(|plan| plan.state.receiver()).map(str::to_owned);
    TransferState::Sent { to, at, fee, proof: Some(Proof::Bitcoin(sent)) }
}

impl Ledger {
    /// Records a sweep of the Lightning node, unless its transaction is known.
    pub(crate) async fn record_sweep(
        &self,
        sent: Txid,
        amount: Msat,
        fee: Msat,
    ) -> Result<(), StoreError> {
        let at = self.now().time;
        let order = sent.to_byte_array();
        // A sweep without a plan takes its identifier from the transaction, so that a repeated report finds it.
        let id = TransferId(u128::from_be_bytes(std::array::from_fn(|index| order[index])));
        let record = move |transaction: &WriteTransaction| {
            let is_known = transaction.open_table(ORDERS)?.get(order)?.is_some();
            if is_known || get_in(transaction, id)?.is_some() {
                return Ok(());
            }
            let plan = planned(transaction, TransferKind::Sweep)?;
            let state = swept(plan.as_ref(), sent, at, fee);
            let sweep =
                Transfer { id, max_fee: fee, ..new(TransferKind::Sweep, amount, state, at) };
            let Some(Transfer { id, created_at, .. }) = plan else {
                return insert(transaction, &sweep);
            };
            transaction.open_table(ORDERS)?.insert(order, id.0)?;
            let sweep = Transfer { id, created_at, ..sweep };
            put_and_book(transaction, &sweep, at)?;
            let end = TransferStep::PaidByHand { at };
            audit::transfer(transaction, at, &sweep, Some(&end), Cause::default())?;
            webhooks::enqueue_transfer(transaction, &sweep, at)
        };
        self.store.write(record).await
    }
}
