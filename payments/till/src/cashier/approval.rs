//! Payments that wait for an approval, such as BTCPay Server's payouts with `"approved": false`.
//!
//! Such a payment starts as [`Held`](TransferState::Held). Its approval leads to
//! [`Named`](TransferState::Named), so the policy still decides about it.

use redb::WriteTransaction;
use serde_json::json;
use warpline_money::TransferState;

use super::{Cashier, CashierError};
use crate::{
    KeyInfo, Transfer, TransferId,
    ledger::{Cause, TransferOptions, audit, transfers, webhooks},
    store::StoreError,
};

/// The first state of a payment to `to` that needs an approval.
pub(super) fn unapproved(to: String) -> TransferState {
    TransferState::Held { to, reason: "it was ordered without an approval".to_owned() }
}

impl Cashier {
    /// Whether a transfer is held for an approval, and not by the policy.
    pub(crate) fn awaits_approval(&self, id: TransferId) -> Result<bool, StoreError> {
        Ok(TransferOptions::read(&self.shop.store().read()?, id)?.awaits_approval)
    }

    /// Approves a payment on request of the key `by`.
    pub(crate) async fn approve(
        &self,
        id: TransferId,
        by: &KeyInfo,
    ) -> Result<Transfer, CashierError> {
        let transfer = self.shop.transfer(id)?.ok_or(CashierError::NotFound("payout"))?;
        // The payment counts only for the limit of the key that has ordered it.
        if by.max_per_day.is_some() && transfer.ordered_by != by.label {
            return Err(CashierError::WrongState(
                "a key with a limit approves only its own payouts",
            ));
        }
        self.approve_for(id, Cause::key(&by.label)).await
    }

    pub(super) async fn approve_for(
        &self,
        id: TransferId,
        cause: Cause,
    ) -> Result<Transfer, CashierError> {
        let now = self.shop.now().time;
        let approve = move |transaction: &WriteTransaction| {
            let options = TransferOptions::of(transaction, id)?;
            let Some(mut transfer) = transfers::get_in(transaction, id)? else { return Ok(None) };
            let (TransferState::Held { to, .. }, true) = (transfer.state, options.awaits_approval)
            else {
                return Ok(None);
            };
            let details = json!({
                "by": cause.by,
                "key": cause.key,
                "reason": cause.reason,
                "satoshis": audit::satoshis(transfer.amount),
                "to": to,
                "transfer": id,
            });
            audit::append(transaction, now, "payment approved", details)?;
            transfer.state = TransferState::Named { to };
            TransferOptions { awaits_approval: false, ..options }.put(transaction, id)?;
            transfers::put(transaction, &transfer)?;
            webhooks::enqueue_transfer(transaction, &transfer, now)?;
            Ok(Some(transfer))
        };
        self.changed(id, self.shop.store().write(approve).await?)
    }
}
