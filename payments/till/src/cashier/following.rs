//! Tracks each outgoing Lightning payment until it resolves, and stores the wallet's evidence about
//! an [uncertain](crate::ledger::uncertain) one.
//!
//! A wallet's `Claim` about an [order](crate::Order), such as a success without a preimage, leaves the payment
//! uncertain until a proof arrives or the shop's owner records the outcome.

use redb::WriteTransaction;
use tokio::time::timeout;
use warpline_money::{MAX_FLIGHT_S, TransferState};

use super::{Cashier, POLL_INTERVAL};
use crate::{
    Attempt, CashierError, Claim, Order, Outcome, Problem, Transfer, TransferId,
    ledger::{
        Cause, transfers,
        uncertain::{self, Evidence, Uncertain},
    },
    store::StoreError,
};

impl Cashier {
    /// Gives the order of a transfer to the wallet if it is new, and otherwise asks about it.
    pub(super) async fn send_or_poll(&self, transfer: Transfer) -> Result<(), StoreError> {
        let TransferState::Sending { order, request, .. } = transfer.state.clone() else {
            return Ok(());
        };
        let id = transfer.id;
        let ledger = self.shop.ledger();
        let order = Order { id: order, request, amount: transfer.amount };
        let mut changes = ledger.waiting.subscribe(id.0);
        let attempt = match &self.wallet {
            Some(wallet) => {
                let is_new = self.unsent_orders.lock().remove(&order.id);
                wallet.pay(&order, transfer.max_fee, is_new).await
            }
            None => Attempt::Claimed(Claim::Unknown),
        };
        match (attempt, ledger.uncertain(uncertain::outgoing(order.id))?.map(|it| it.evidence)) {
            (Attempt::Ended(paid), _) if !paid.is_failure() => {
                return self.shop.finish(order.id, paid).await;
            }
            // Only a proven result or the owner overrides a reported success. `Unknown` overrides
            // no earlier report.
            (_, Some(Evidence::Claimed(Claim::Paid)))
            | (Attempt::Claimed(Claim::Unknown), Some(Evidence::Claimed(_))) => {}
            (
                failure @ (Attempt::ListedAsFailed
                | Attempt::Ended(Outcome::Failed { problem: Problem::NoRoute })),
                _,
            ) => {
                // Another wallet would not help the receiver if the shop lacks the money.
                let problem = if order.amount > self.balance().sendable {
                    Problem::NoFunds
                } else {
                    Problem::NoRoute
                };
                let can_settle = failure == Attempt::ListedAsFailed;
                return ledger.finish(order.id, Outcome::Failed { problem }, can_settle).await;
            }
            (Attempt::Ended(failed), _) => return self.shop.finish(order.id, failed).await,
            (Attempt::Claimed(claim), _) => {
                self.record_evidence(transfer, Evidence::Claimed(claim)).await?
            }
            // No clock cancels a pending payment. It may have arrived while the node was stopped or read no blocks.
            (Attempt::Pending, Some(_)) => {
                self.record_evidence(transfer, Evidence::InFlight).await?
            }
            (Attempt::Pending, None) => {}
        }
        // The wallet pushes the result. The timeout polls it again in case that event is lost.
        _ = timeout(POLL_INTERVAL, changes.changed()).await;
        Ok(())
    }

    /// Stores evidence, unless the transfer has ended meanwhile.
    async fn record_evidence(
        &self,
        transfer: Transfer,
        evidence: Evidence,
    ) -> Result<(), StoreError> {
        let note = move |transaction: &WriteTransaction| {
            let same = transfers::get_in(transaction, transfer.id)?
                .filter(|it| it.state == transfer.state);
            same.and_then(|it| Uncertain::of(&it, evidence))
                .map_or(Ok(()), |it| it.put(transaction))
        };
        self.shop.store().write(note).await
    }

    /// Takes "mark as paid" or "cancel" as the outcome of an uncertain payment. `None` if the transfer is not uncertain.
    pub(super) async fn end_uncertain(
        &self,
        id: TransferId,
        has_arrived: bool,
        cause: &Cause,
    ) -> Result<Option<Transfer>, CashierError> {
        let ledger = self.shop.ledger();
        let Some(transfer) = ledger.transfer(id)? else { return Ok(None) };
        let Some(payment) = ledger.uncertain_transfer(&transfer)? else { return Ok(None) };
        // An API client may pay again after a cancellation. So if the money may have arrived, only
        // a person who has checked the wallet's history can cancel.
        let needs_person = match payment.evidence {
            Evidence::Claimed(Claim::Paid) => true,
            Evidence::Claimed(Claim::Unknown) => {
                ledger.now().time < payment.since.saturating_add(MAX_FLIGHT_S)
            }
            _ => false,
        };
        if needs_person && !has_arrived {
            return Err(CashierError::WrongState(
                "the money may have arrived. Look in your wallet, and record the outcome under \"Uncertain payments\" in the back office",
            ));
        }
        ledger.record_outcome(payment, has_arrived, cause.clone()).await?;
        Ok(ledger.transfer(id)?)
    }
}
