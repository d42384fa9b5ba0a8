//! Keeps the schedule in step with the invoices, and divides the requests between the schedule and the
//! round of old addresses.

use std::collections::HashSet;

use redb::ReadableTable as _;
use warpline_money::{PaymentState, Status};

use super::{REORG_DEPTH, Watcher, address::MAX_RETRY_S};
use crate::{
    InvoiceId, Record,
    ledger::{Now, record, stand_in},
    receive::bitcoin::{
        WatchError,
        rules::{self, UNKNOWN_TIME_GRACE_S},
        schedule::{Priority, RETIREMENT_S, WatchReason, Watched},
    },
    sources::Electrum,
    store::StoreError,
};

/// The most ended invoices that a start puts into the schedule. The round polls all others.
const MAX_RECENT: usize = 5_000;
/// The most invoices in the schedule whose expiry is long overdue. The others follow them.
const MAX_OVERDUE: usize = 500;
/// The longest time to pay that the API allows, in seconds.
const MAX_VALID_S: u64 = 30 * 24 * 3_600;

impl Watcher<'_> {
    /// Polls the address whose turn it is. Without `has_spare`, the server's budget is left to urgent polls.
    pub(super) async fn poll_next(
        &mut self,
        steady: u64,
        has_spare: bool,
    ) -> Result<bool, WatchError> {
        let Now { time, tip } = self.ledger.now();
        // An Electrum server needs one poll for each invoice of the schedule, and then reports its changes.
        let has_notifications = self.has_notifications();
        let has_ended_budget = self.ended.left(steady) > 0;
        let has_overdue_budget = self.overdue.left(steady) > 0;
        let has_budget = |priority| match priority {
            Priority::Urgent => true,
            Priority::Overdue => has_spare && (has_notifications || has_overdue_budget),
            Priority::Ended => has_spare && (has_notifications || has_ended_budget),
        };
        let due = self.schedule.next((time, tip), has_notifications, has_budget);
        let may_go_round = has_spare && self.states[self.current].height() >= tip;
        let is_round_overdue = self.round.is_first && has_overdue_budget && due.is_none();
        let is_rounds_turn = may_go_round
            && match due {
                // The round leaves the burst to the invoices that have just ended.
                None => is_round_overdue || self.ended.is_full(steady),
                Some((_, Priority::Ended)) => self.is_rounds_turn && has_ended_budget,
                Some(_) => false,
            };
        let server = self.server().clone();
        let before = server.requests();
        let (priority, polled) = match due {
            _ if is_rounds_turn => {
                self.is_rounds_turn = false;
                let priority = if is_round_overdue { Priority::Overdue } else { Priority::Ended };
                (priority, self.continue_round().await)
            }
            Some((id, priority)) => {
                self.is_rounds_turn |= priority == Priority::Ended && !has_notifications;
                (priority, self.poll_due(id, priority).await)
            }
            None => return Ok(false),
        };
        // A step of the round costs a token also without a request, so that it cannot spin.
        let requests = (server.requests() - before).max(is_rounds_turn.into());
        match priority {
            _ if has_notifications && !is_rounds_turn => {}
            Priority::Urgent => {}
            Priority::Overdue => self.overdue.spend(requests, steady),
            Priority::Ended => self.ended.spend(requests, steady),
        }
        polled.map(|()| true)
    }

    async fn poll_due(&mut self, id: InvoiceId, priority: Priority) -> Result<(), WatchError> {
        let Some(record) = self.refresh(id)? else { return Ok(()) };
        // Since the last poll, the invoice was paid by another method or closed by the merchant.
        if priority == Priority::Urgent && self.reason(&record) == WatchReason::Ended {
            return Ok(());
        }
        self.poll_invoice(&record).await
    }

    async fn continue_round(&mut self) -> Result<(), WatchError> {
        let (mut id, mut next) = self.round.next(self.ledger, &self.schedule)?;
        if id.is_none() && !self.round.is_first {
            (id, next) = next.next(self.ledger, &self.schedule)?;
        }
        if let Some(id) = id
            && let Some(record) = self.refresh(id)?
        {
            // The invoice stays in the schedule until a poll is complete.
            self.schedule.invoices.entry(id.0).and_modify(|watched| watched.covered_until = 0);
            self.poll_invoice(&record).await?;
        }
        Ok(self.round.advance(next, self.ledger, &self.schedule).await?)
    }

    /// Adds the invoices that are new since the last call, and notes those whose page is open.
    pub(super) fn load(&mut self, now: u64) -> Result<(), StoreError> {
        let read = self.ledger.store.read()?;
        // `unpolled` lists each invoice from when it gets an address until the first poll after its
        // expiry.
        let overdue = now.saturating_sub(UNKNOWN_TIME_GRACE_S);
        let mut ids: HashSet<_> =
            record::unpolled(&read, overdue, MAX_OVERDUE)?.into_iter().collect();
        if self.loaded.is_none() {
            let since =
                self.round.retired_until.min(now).saturating_sub(MAX_VALID_S + RETIREMENT_S);
            ids.extend(record::ids_since(&read, since)?.into_iter().rev().take(MAX_RECENT));
            ids.extend(stand_in::lost_ids(&read)?);
            ids.extend(rules::deposits(&read)?.iter().map(|it| it.invoice));
        }
        let is_new = |id: &&InvoiceId| self.loaded.as_ref().is_none_or(|known| !known.contains(id));
        for id in Vec::from_iter(ids.iter().filter(is_new).copied()) {
            self.refresh(id)?;
        }
        self.loaded = Some(ids);
        self.schedule.invoices.retain(|_, watched| {
            let is_clock_set_back =
                watched.last_poll.0 > now || watched.retry_at > now + MAX_RETRY_S;
            if is_clock_set_back {
                watched.last_poll.0 = 0;
                watched.retry_at = 0;
            }
            !watched.is_retired()
        });
        for id in self.ledger.waiting.subscribed_ids() {
            self.schedule.invoices.entry(id).and_modify(|it| it.viewed_at = now);
        }
        Ok(())
    }

    fn reason(&self, record: &Record) -> WatchReason {
        let Now { time, tip } = self.ledger.now();
        let states = || record.invoice.payments.iter().map(|it| it.state);
        let is_recent =
            |state| matches!(state, PaymentState::InBlock(it) if tip + 1 < it + REORG_DEPTH);
        let is_open = record.summary(Now { time, tip }).status == Status::New;
        if is_open || states().any(|it| it == PaymentState::Unconfirmed) {
            WatchReason::Open
        } else if states().any(is_recent) || !record.invoice.is_final(tip) {
            WatchReason::Confirmed
        } else {
            WatchReason::Ended
        }
    }

    /// Reads an invoice, and updates its place in the schedule. `None` if it has no address.
    pub(super) fn refresh(&mut self, id: InvoiceId) -> Result<Option<Record>, StoreError> {
        let old = self.schedule.invoices.remove(&id.0);
        let read = self.ledger.store.read()?;
        let record = stand_in::read(&read, id, self.ledger.now())?;
        let Some((record, address)) = record.and_then(|it| Some((it.clone(), it.address?))) else {
            return Ok(None);
        };
        let (terms, tip) = (record.invoice.terms, self.ledger.height());
        let payments = || record.invoice.payments.iter();
        let mut confirmed = payments().filter(|it| matches!(it.state, PaymentState::InBlock(_)));
        let reason = self.reason(&record);
        let stored_cover = if record.is_end_unseen { 0 } else { self.round.retired_until };
        let watched = Watched {
            reason,
            key: Electrum::key(&address.assume_checked().script_pubkey()),
            is_lost: read.open_table(stand_in::LOST)?.get(id.0)?.is_some(),
            created_at: terms.created_at,
            viewed_at: old.as_ref().map_or(self.ledger.now().time, |it| it.viewed_at),
            end: terms.last_second(),
            is_end_unseen: record.is_end_unseen && reason == WatchReason::Open,
            has_unconfirmed: payments().any(|it| it.state == PaymentState::Unconfirmed),
            needs_blocks: confirmed.any(|it| terms.missing_confirmations(it, tip) > 0),
            last_poll: old.as_ref().map_or((0, 0), |it| it.last_poll),
            covered_until: old.as_ref().map_or(stored_cover, |old| old.covered_until),
            retry_at: old.as_ref().map_or(0, |old| old.retry_at),
            failures: old.as_ref().map_or(0, |old| old.failures),
            is_subscribed: old.is_some_and(|it| it.is_subscribed),
        };
        self.schedule.invoices.insert(id.0, watched);
        Ok(Some(record))
    }
}
