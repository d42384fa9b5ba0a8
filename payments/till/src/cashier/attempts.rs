//! Watches the attempts that have ended without a proof, because a remote wallet can still settle them.
//!
//! Other wallets push their results, and could take the query for an order to pay.

use std::collections::HashMap;

use redb::WriteTransaction;
use tokio::time::{sleep, timeout};
use warpline_money::{Msat, TransferState};

use super::{Cashier, POLL_INTERVAL};
use crate::{
    Attempt, Claim, InvoiceId, Lightning, Order, Outcome, Problem, Transfer,
    ledger::uncertain::{self, Evidence, Subject, Uncertain},
    store::StoreError,
};

const HOUR_S: u64 = 3_600;
/// Wallets limit the rate of requests, and invoices need most of them.
const QUERIES_PER_ROUND: usize = 5;

impl Cashier {
    /// The watched attempts, each with its transfer.
    fn ended_attempts(&self) -> Result<Vec<(Uncertain, Transfer)>, StoreError> {
        let mut found = Vec::new();
        if !self.shop.lightning().is_some_and(Lightning::is_remote) {
            return Ok(found);
        }
        for attempt in self.shop.ledger().all_uncertain()? {
            if let Subject::Transfer { id, order, .. } = attempt.subject
                && let Some(transfer) = self.shop.transfer(id)?
                && !matches!(transfer.state, TransferState::Sending { order: it, .. } if it == order)
            {
                found.push((attempt, transfer));
            }
        }
        Ok(found)
    }

    /// Asks about each attempt in every round of its first hour, and then hourly, until the task is cancelled.
    pub(super) async fn watch_attempts(&self) {
        let mut asked_at = HashMap::new();
        loop {
            let attempts = self
                .ended_attempts()
                .inspect_err(|error| tracing::error!(%error, "cannot read the ended payments"));
            let mut attempts: Vec<_> = attempts
                .into_iter()
                .flatten()
                .map(|it| it.0)
                .filter(|it| !it.is_contradicted())
                .collect();
            asked_at = attempts.iter().filter_map(|it| asked_at.remove_entry(&it.key())).collect();
            let now = self.shop.now().time;
            attempts.retain(|it| {
                it.outcome.is_none_or(|(_, at)| now.abs_diff(at) <= HOUR_S)
                    || asked_at.get(&it.key()).is_none_or(|at| now.abs_diff(*at) >= HOUR_S)
            });
            attempts.sort_by_cached_key(|it| asked_at.get(&it.key()).copied());
            for attempt in attempts.into_iter().take(QUERIES_PER_ROUND) {
                asked_at.insert(attempt.key(), now);
                if let Err(error) = self.ask_about(attempt, false).await {
                    tracing::error!(%error, "cannot follow an ended payment");
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether an allowed transfer must not leave now. That is so while an earlier attempt for it, its invoice or its
    /// receiver needs the owner.
    pub(super) async fn waits_for_earlier_attempt(
        &self,
        transfer: &Transfer,
    ) -> Result<bool, StoreError> {
        let TransferState::Allowed { to } = &transfer.state else { return Ok(false) };
        let mut changes = self.shop.ledger().waiting.subscribe(transfer.id.0);
        for (attempt, earlier) in self.ended_attempts()? {
            let is_related = earlier.id == transfer.id
                || matches!(&attempt.subject, Subject::Transfer { to: it, .. } if it == to)
                || self
                    .invoice_of(&earlier)?
                    .zip(self.invoice_of(transfer)?)
                    .is_some_and(|(one, other)| one == other);
            if !is_related {
                continue;
            }
            let key = attempt.key();
            if !attempt.is_contradicted() {
                self.ask_about(attempt, true).await?;
            }
            let is_in_doubt = |it: Uncertain| {
                it.outcome.is_none() && it.evidence != Evidence::Contradicted { has_arrived: false }
            };
            if self.shop.ledger().uncertain(key)?.is_some_and(is_in_doubt) {
                _ = timeout(POLL_INTERVAL, changes.changed()).await;
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn invoice_of(&self, transfer: &Transfer) -> Result<Option<InvoiceId>, StoreError> {
        Ok(transfer.invoice().or(self.shop.pull(transfer.id)?.order.map(|it| it.0)))
    }

    /// Compares an attempt with the wallet's view. Before another payment, the wallet `must_confirm` its failure.
    async fn ask_about(&self, attempt: Uncertain, must_confirm: bool) -> Result<(), StoreError> {
        let (Some(wallet), Subject::Transfer { order, amount, request, .. }) =
            (&self.wallet, attempt.subject.clone())
        else {
            return Ok(());
        };
        let answer = wallet.pay(&Order { id: order, request, amount }, Msat::ZERO, false).await;
        let (evidence, outcome) = match (answer, attempt.outcome.map(|it| it.0), attempt.evidence) {
            (Attempt::Ended(paid), ..) if !paid.is_failure() => {
                return self.shop.finish(order, paid).await;
            }
            // Any other failure refuses this query, and says nothing about the attempt.
            (
                Attempt::Ended(Outcome::Failed { problem: Problem::NoRoute })
                | Attempt::ListedAsFailed,
                Some(true),
                _,
            ) => {
                return self
                    .shop
                    .finish(order, Outcome::Failed { problem: Problem::NoRoute })
                    .await;
            }
            (_, Some(true), _) | (_, _, Evidence::Claimed(Claim::Paid)) => return Ok(()),
            (Attempt::ListedAsFailed, None, _) => {
                (Evidence::ListedAsFailed, Some((false, self.shop.now().time)))
            }
            (Attempt::Claimed(Claim::Paid), ..) => (Evidence::Claimed(Claim::Paid), None),
            (Attempt::Pending, _, Evidence::ListedAsFailed) | (Attempt::Pending, None, _) => {
                (Evidence::InFlight, None)
            }
            (Attempt::Claimed(claim), _, Evidence::ListedAsFailed) if must_confirm => {
                (Evidence::Claimed(claim), None)
            }
            _ => return Ok(()),
        };
        let record = move |transaction: &WriteTransaction| {
            // A proof or the owner's decision may have come during the query.
            if uncertain::get_in(transaction, attempt.key())?.as_ref() != Some(&attempt) {
                return Ok(());
            }
            Uncertain { evidence, outcome, ..attempt }.put(transaction)
        };
        self.shop.store().write(record).await
    }
}
