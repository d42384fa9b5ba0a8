//! AML screening of outgoing transfers, and their manual release or cancellation.
//!
//! The [policy](crate::Policy) decides about each transfer once the destination is known, and a person decides about
//! the held ones. Each decision is durable before it has an effect.

use bitcoin::Address;
use redb::WriteTransaction;
use serde_json::{Value, json};
use warpline_money::{Msat, TransferState, TransferStep, Unit, Verdict};

use super::{Cashier, CashierError};
use crate::{
    KeyInfo, Record, Transfer, TransferId, TransferKind,
    ledger::{
        Cause, Outgoing, TransferOptions, audit,
        remittances::bank,
        transfers::{self, withdrawals},
    },
    shop::quarantine,
    store::StoreError,
};

const IS_SEEN: &str =
    "the receiver has got a matching transaction. Check your wallet, and mark the payout as paid";

impl Cashier {
    /// Asks the policy about a transfer in the state [`Named`](TransferState::Named). Without a
    /// policy, all money can leave. Returns the transfer; `None` if it has changed meanwhile.
    pub(super) async fn screen(&self, transfer: &Transfer) -> Result<Option<Transfer>, StoreError> {
        let TransferState::Named { to } = &transfer.state else { return Ok(None) };
        let (verdict, by) = match &self.shop.config().policy {
            Some(policy) => {
                let policy_request = self.policy_request(transfer, to).await?;
                (policy.judge(&policy_request).await, Some("policy".to_owned()))
            }
            None => (Verdict::Allow, None),
        };
        let policy_verdict = verdict.clone();
        let (verdict, by) = self.shop.hold_if_restored(transfer, verdict, by)?;
        let is_restored = verdict != policy_verdict;
        let (id, now) = (transfer.id, self.shop.now().time);
        let step = TransferStep::Judge { to: to.clone(), verdict };
        let cause = Cause { by, ..Cause::default() };
        let decide = move |it: &WriteTransaction| {
            let decided = transfers::step_by(it, id, now, step, cause)?;
            if is_restored && decided.is_some() {
                // The transfer is held because the database was restored from a backup. The shop
                // may have paid it after that backup, so the owner must be able to mark it as paid.
                TransferOptions { was_by_hand: true, ..TransferOptions::of(it, id)? }
                    .put(it, id)?;
            }
            Ok(decided)
        };
        let decided = self.shop.store().write(decide).await?;
        self.shop.ledger().transfer_changed(id);
        Ok(decided)
    }

    /// The JSON document that the policy receives about a transfer. Its `seal` is the head of the
    /// audit log's hash chain.
    async fn policy_request(&self, transfer: &Transfer, to: &str) -> Result<Value, StoreError> {
        let rate = match self.shop.config().currency {
            Unit::Currency(currency) => {
                self.shop.market_rate(currency).await.ok().map(|it| it.rate)
            }
            _ => None,
        };
        let invoice = transfer.invoice().map(|id| self.shop.get(id)).transpose()?.flatten();
        let account = match transfer.background.receiver.get("account") {
            Some(Value::String(account)) if transfer.is_to_bank() => {
                let number = account.chars().filter(|it| it.is_alphanumeric());
                Some(number.collect::<String>().to_uppercase())
            }
            _ => None,
        };
        Ok(json!({
            "type": transfer.kind.name(),
            "transfer": transfer.id,
            "satoshis": audit::satoshis(transfer.amount),
            "value": rate.map(|rate| rate.value(transfer.amount).to_string()),
            "currency": rate.map(|rate| rate.currency.code()),
            "address": account.unwrap_or_else(|| to.to_owned()),
            "order": invoice.as_ref().and_then(Record::order_id),
            "name": Some(self.shop.pull(transfer.id)?.name).filter(|name| !name.is_empty()),
            "orderedBy": transfer.ordered_by,
            "metadata": transfer.background.metadata,
            "receiver": transfer.background.receiver,
            "releasedBy": transfer.background.released_by,
            "invoice": invoice.as_ref().map(|it| json!({ "id": it.id, "metadata": it.metadata })),
            "seal": self.shop.seal()?.to_string(),
        }))
    }

    /// Lets a held transfer leave. `name` is the person who has decided, and `by` the key of the
    /// request. If the transfer only waits for an approval, the policy decides about it next.
    ///
    /// # Errors
    /// Fails unless the transfer is held, and the final payments of its invoice cover it.
    pub async fn release(
        &self,
        id: TransferId,
        name: &str,
        reason: &str,
        by: &KeyInfo,
    ) -> Result<Transfer, CashierError> {
        let (now, cause) = (self.shop.now().time, cause(name, reason, by));
        if self.awaits_approval(id)? {
            // Revision 0 approves only the customer's first destination. The caller may not have
            // seen a later one.
            return self.approve(id, 0, by, cause).await;
        }
        let release = move |transaction: &WriteTransaction| {
            // Check again in the transaction. A customer may just have named a destination, which
            // is held for approval and not yet screened. Releasing it would bypass the policy.
            if TransferOptions::of(transaction, id)?.awaits_approval {
                return Ok(Ok(None));
            }
            // A withdrawal goes to the merchant's own wallet, and `till recover` needs it after a restore.
            let is_withdrawal = transfers::get_in(transaction, id)?
                .is_some_and(|transfer| transfer.kind.is_withdrawal());
            if !is_withdrawal && quarantine::pays_nothing(transaction)? {
                return Ok(Err(CashierError::WrongState(quarantine::PAYS_NOTHING)));
            }
            if transfers::cover::is_held_and_uncovered(transaction, id)? {
                return Ok(Err(CashierError::WrongState(transfers::cover::RELEASE_ERROR)));
            }
            transfers::step_by(transaction, id, now, TransferStep::Release, cause).map(Ok)
        };
        self.step_result(id, self.shop.store().write(release).await??)
    }

    /// Cancels a transfer. `name` and `reason` can be empty. If the transfer is already in a
    /// payment file for a bank, the merchant must confirm with `is_refused` that the bank will not
    /// pay.
    ///
    /// # Errors
    /// Fails if the money has left, or can still leave.
    pub async fn cancel(
        &self,
        id: TransferId,
        name: &str,
        reason: &str,
        by: &KeyInfo,
        is_refused: bool,
    ) -> Result<Transfer, CashierError> {
        let (now, cause) = (self.shop.now().time, cause(name, reason, by));
        if let Some(transfer) = self.shop.transfer(id)? {
            // A block may have taken the cancellation of a killed command. The shop then has its coins again.
            let is_taken_back =
                transfer.is_peg_out() && matches!(transfer.state, TransferState::Failed { .. });
            if is_taken_back || Outgoing::of(self.shop.store(), &transfer)?.is_some() {
                return self.cancel_coins(&transfer, cause).await;
            }
        }
        if let Some(cancelled) = self.end_uncertain(id, false, &cause).await? {
            return Ok(cancelled);
        }
        let cancel = move |transaction: &WriteTransaction| {
            // A cancelled refund frees the invoice's money, which the shop would then refund a second time.
            if TransferOptions::of(transaction, id)?.seen_in.is_some() {
                return Ok(Err(CashierError::WrongState(IS_SEEN)));
            }
            if let Some(rejection) = bank::rejection(transaction, id, is_refused)? {
                return Ok(Err(CashierError::WrongState(rejection)));
            }
            if is_refused && let Some(ended) = bank::end_with_part(transaction, id, now, &cause)? {
                return Ok(Ok(Some(ended)));
            }
            let step = TransferStep::Cancel { at: now };
            transfers::step_by(transaction, id, now, step, cause).map(Ok)
        };
        self.step_result(id, self.shop.store().write(cancel).await??)
    }

    /// Plans to send `amount`, which is all money of the Lightning node, to the merchant's own wallet.
    /// Continue only if the returned withdrawal is [`Allowed`](TransferState::Allowed), and pay to the
    /// address in it. An earlier plan is continued, unless there is more money now.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn plan_withdrawal(
        &self,
        amount: Msat,
        to: &Address,
    ) -> Result<Transfer, StoreError> {
        self.plan(amount, to, TransferKind::Sweep).await
    }

    /// The same as [`plan_withdrawal`](Self::plan_withdrawal) for coins, which
    /// [`CoinWallet::withdraw`](crate::CoinWallet::withdraw) sends through the peg.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn plan_peg_out(&self, amount: Msat, to: &Address) -> Result<Transfer, StoreError> {
        self.plan(amount, to, TransferKind::PegOut).await
    }

    /// Creates or reuses a withdrawal, and screens it.
    async fn plan(
        &self,
        amount: Msat,
        to: &Address,
        kind: TransferKind,
    ) -> Result<Transfer, StoreError> {
        let now = self.shop.now().time;
        let new = withdrawals::new(kind, amount, TransferState::Named { to: to.to_string() }, now);
        let plan = move |transaction: &WriteTransaction| {
            if let Some(old) = withdrawals::planned(transaction, kind)? {
                if amount <= old.amount {
                    return Ok(old);
                }
                transfers::step(transaction, old.id, now, TransferStep::Cancel { at: now })?;
            }
            transfers::insert(transaction, &new)?;
            Ok(new)
        };
        let planned = self.shop.store().write(plan).await?;
        Ok(self.screen(&planned).await?.unwrap_or(planned))
    }
}

fn cause(name: &str, reason: &str, by: &KeyInfo) -> Cause {
    let text = |text: &str| Some(text.trim().to_owned()).filter(|text| !text.is_empty());
    Cause { by: text(name), reason: text(reason), ..Cause::key(&by.label) }
}
