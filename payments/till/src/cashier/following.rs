//! Tracks each outgoing Lightning payment until it resolves, and stores the wallet's evidence about
//! an [uncertain](crate::ledger::uncertain) one.
//!
//! An order is one payment attempt of an outgoing transfer. A `Claim` is a result that the wallet
//! reports without a proof, such as a success without a preimage. It leaves the payment uncertain
//! until a proof arrives or the shop's owner records the outcome.

use alloy_primitives::Address;
use redb::WriteTransaction;
use tokio::time::{sleep, timeout};
use warpline_money::{MAX_FLIGHT_S, Msat, TransferState, TransferStep};

use super::{Cashier, POLL_INTERVAL};
use crate::{
    Attempt, CashierError, Claim, Lightning, NoProof, Order, Outcome, Transfer, TransferId,
    TransferKind,
    ledger::{
        Cause, transfers,
        uncertain::{self, Evidence, Subject, Uncertain},
    },
    store::StoreError,
};

const HOUR_S: u64 = 3_600;

impl Cashier {
    /// Gives the order of a transfer to the wallet if it is new, and otherwise asks about it.
    pub(super) async fn send_or_poll(&self, transfer: Transfer) -> Result<(), StoreError> {
        let TransferState::Sending { order, request, since, .. } = transfer.state.clone() else {
            return Ok(());
        };
        let (id, now, ledger) = (transfer.id, self.shop.now().time, self.shop.ledger());
        // A remittance forwards a customer's money. If its Lightning payment is still pending after
        // `MAX_FLIGHT_S`, the shop cancels it and refunds the customer. A payment to a sidechain
        // account has no such timeout.
        let is_lost = matches!(transfer.kind(), TransferKind::Remittance { .. })
            && request.parse::<Address>().is_err()
            && now >= since.saturating_add(MAX_FLIGHT_S);
        let order = Order { id: order, request, amount: transfer.amount };
        let mut changes = ledger.waiting.subscribe(id.0);
        let attempt = match &self.wallet {
            Some(wallet) => {
                let is_new = self.unsent_orders.lock().remove(&order.id);
                wallet.pay_coded(&order, transfer.max_fee, is_new).await
            }
            None => Err(NoProof::Claimed(Claim::Unknown)),
        };
        match (attempt, ledger.uncertain(uncertain::outgoing(order.id))?.map(|it| it.evidence)) {
            (Ok(Attempt::Ended(outcome)), _) => return self.shop.finish(order.id, outcome).await,
            // Only a proven result or the owner overrides a reported success. `Unknown` overrides
            // no earlier report.
            (_, Some(Evidence::Claimed(Claim::Paid)))
            | (Err(NoProof::Claimed(Claim::Unknown)), Some(Evidence::Claimed(_))) => {}
            (Err(NoProof::Failed(problem)), _) => return self.shop.fail(order.id, problem).await,
            (Err(NoProof::Claimed(claim)), _) => {
                self.record_evidence(transfer, Evidence::Claimed(claim)).await?
            }
            (Ok(Attempt::Pending), _) if is_lost => {
                return self.change(id, TransferStep::Cancel { at: now }).await;
            }
            (Ok(Attempt::Pending), Some(_)) => {
                self.record_evidence(transfer, Evidence::InFlight).await?
            }
            (Ok(Attempt::Pending), None) => {}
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

    /// Polls a remote wallet about payments whose outcome the owner has recorded, until the task is
    /// cancelled. Other wallets push their results, and could treat the query as an order to pay.
    pub(super) async fn poll_decided(&self) {
        if !self.shop.lightning().is_some_and(Lightning::is_remote) {
            return;
        }
        for round in 0_u64.. {
            let max_age_s = if round.is_multiple_of(HOUR_S / POLL_INTERVAL.as_secs()) {
                MAX_FLIGHT_S
            } else {
                HOUR_S
            };
            if let Err(error) = self.poll_decided_once(max_age_s).await {
                tracing::error!(%error, "cannot follow decided payments");
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Compares the outcomes that the owner has recorded in the last `max_age_s` with the wallet's
    /// view.
    async fn poll_decided_once(&self, max_age_s: u64) -> Result<(), StoreError> {
        for payment in self.shop.ledger().all_uncertain()? {
            let (
                Some(wallet),
                Subject::Transfer { order, amount, request, .. },
                Some((has_arrived, at)),
            ) = (&self.wallet, payment.subject.clone(), payment.outcome)
            else {
                continue;
            };
            if self.shop.now().time.abs_diff(at) > max_age_s
                || matches!(payment.evidence, Evidence::Contradicted { .. })
            {
                continue;
            }
            let claim = Evidence::Claimed(Claim::Paid);
            match wallet.pay_coded(&Order { id: order, request, amount }, Msat::ZERO, false).await {
                Ok(Attempt::Ended(paid @ Outcome::Paid { .. })) => {
                    self.shop.finish(order, paid).await?
                }
                Err(NoProof::Failed(problem)) if has_arrived => {
                    self.shop.fail(order, problem).await?
                }
                Err(NoProof::Claimed(Claim::Paid))
                    if !has_arrived
                        && matches!(
                            payment.evidence,
                            Evidence::InFlight | Evidence::Claimed(Claim::Failed | Claim::Unknown)
                        ) =>
                {
                    let reopen = move |transaction: &WriteTransaction| {
                        // A preimage may have arrived during the poll. A mere claim must not overwrite that proof.
                        if uncertain::get_in(transaction, payment.key())?.as_ref() != Some(&payment)
                        {
                            return Ok(());
                        }
                        Uncertain::new(payment.subject, claim, payment.since).put(transaction)
                    };
                    self.shop.store().write(reopen).await?;
                }
                _ => {}
            }
        }
        Ok(())
    }
}
