//! Outgoing payments that wait for the merchant's approval: BTCPay Server's payouts with `"approved": false`, and
//! [claims of refunds](crate::ledger::transfers::pulls).
//!
//! Such a payment is [`Held`](TransferState::Held). Its approval leads to [`Named`](TransferState::Named), so the
//! [policy](crate::Policy) still checks it. Each new claim on the same refund increments its `revision`.

use redb::WriteTransaction;
use serde_json::json;
use warpline_money::TransferState;

use super::{Cashier, CashierError, limit};
use crate::{
    KeyInfo, Transfer, TransferId,
    ledger::{Cause, TransferOptions, audit, transfers, webhooks},
    shop::quarantine,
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

    /// Approves a payment within the limit of the key `by`. With the `revision` that the person has seen, a later
    /// claim to another destination is not approved by mistake.
    pub(crate) async fn approve(
        &self,
        id: TransferId,
        revision: u32,
        by: &KeyInfo,
        cause: Cause,
    ) -> Result<Transfer, CashierError> {
        let now = self.shop.now().time;
        let by = by.clone();
        let approve = move |transaction: &WriteTransaction| {
            if quarantine::pays_nothing(transaction)? {
                return Ok(Err(CashierError::WrongState(quarantine::PAYS_NOTHING)));
            }
            let options = TransferOptions::of(transaction, id)?;
            let Some(mut transfer) = transfers::get_in(transaction, id)? else {
                return Ok(Ok(None));
            };
            let kind = transfer.kind;
            let (TransferState::Held { to, .. }, true) =
                (transfer.state.clone(), options.awaits_approval)
            else {
                return Ok(Ok(None));
            };
            if revision != options.pull.revision() {
                return Ok(Err(CashierError::WrongState(OTHER_CLAIM)));
            }
            if let Err(error) = limit::charge_approval(transaction, &by, &transfer, now)? {
                return Ok(Err(error));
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
