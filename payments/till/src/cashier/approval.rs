//! Outgoing payments that wait for the merchant's approval: BTCPay Server's payouts with `"approved": false`, and
//! [claims of refunds](crate::ledger::transfers::pulls).
//!
//! Such a payment is [`Held`](TransferState::Held). Its approval leads to [`Named`](TransferState::Named), so the
//! [policy](crate::Policy) still checks it. Each new claim on the same refund increments its `revision`.

use redb::WriteTransaction;
use serde_json::json;
use warpline_money::TransferState;

use super::{Cashier, CashierError};
use crate::{
    KeyInfo, Transfer, TransferId,
    ledger::{Cause, TransferOptions, audit, transfers, webhooks},
    store::StoreError,
};

/// The error for an approval with a stale `revision`.
const OTHER_CLAIM: &str = "the customer has named another destination. Look at it, and approve it in the back office or with its `revision`";

/// The first state of a payment to `to` that needs an approval.
pub(super) fn unapproved(to: String) -> TransferState {
    TransferState::Held { to, reason: "it was ordered without an approval".to_owned() }
}

impl Cashier {
    /// Whether a transfer is held for an approval, and not by the policy.
    pub(crate) fn awaits_approval(&self, id: TransferId) -> Result<bool, StoreError> {
        Ok(TransferOptions::read(&self.shop.store().read()?, id)?.awaits_approval)
    }

    /// Approves a payment on request of the key `by`, if it still has this `revision`.
    pub(crate) async fn approve(
        &self,
        id: TransferId,
        revision: u32,
        by: &KeyInfo,
    ) -> Result<Transfer, CashierError> {
        self.check_approver(id, by)?;
        self.approve_for(id, revision, Cause::key(&by.label)).await
    }

    /// An API key with a daily limit may approve only its own payments, because only those count
    /// towards its limit. Ownership is matched by label, which an unlimited key can share. So a
    /// claimed refund must also have been checked against a limit when it was created.
    pub(super) fn check_approver(&self, id: TransferId, by: &KeyInfo) -> Result<(), CashierError> {
        let transfer = self.shop.transfer(id)?.ok_or(CashierError::NotFound("payout"))?;
        let pull = self.shop.pull(id)?;
        let is_own =
            transfer.ordered_by == by.label && (pull.is_within_limit || !pull.needs_approval);
        match is_own || by.max_per_day.is_none() {
            true => Ok(()),
            false => {
                Err(CashierError::WrongState("a key with a limit approves only its own payouts"))
            }
        }
    }

    /// Approves a payment. With the `revision` that the person has seen, a later claim to another destination
    /// is not approved by mistake.
    pub(crate) async fn approve_for(
        &self,
        id: TransferId,
        revision: u32,
        cause: Cause,
    ) -> Result<Transfer, CashierError> {
        let now = self.shop.now().time;
        let approve = move |transaction: &WriteTransaction| {
            let options = TransferOptions::of(transaction, id)?;
            let Some(mut transfer) = transfers::get_in(transaction, id)? else {
                return Ok(Ok(None));
            };
            let kind = transfer.kind();
            let (TransferState::Held { to, .. }, true) = (transfer.state, options.awaits_approval)
            else {
                return Ok(Ok(None));
            };
            if revision != options.pull.revision() {
                return Ok(Err(CashierError::WrongState(OTHER_CLAIM)));
            }
            let details = json!({
                "by": cause.by,
                "key": cause.key,
                "reason": cause.reason,
                "satoshis": audit::satoshis(transfer.amount),
                "to": to,
                "transfer": id,
            });
            let event = format!("{} approved", kind.name());
            audit::append(transaction, now, &event, details)?;
            transfer.state = TransferState::Named { to };
            TransferOptions { awaits_approval: false, ..options }.put(transaction, id)?;
            transfers::put(transaction, &transfer)?;
            webhooks::enqueue_transfer(transaction, &transfer, now)?;
            Ok(Ok(Some(transfer)))
        };
        self.step_result(id, self.shop.store().write(approve).await??)
    }
}
