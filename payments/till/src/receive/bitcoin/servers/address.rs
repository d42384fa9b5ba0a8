//! Polls the address of one invoice, and decides what the answer proves.
//!
//! A history proves only the payments that it lists. A server can lag or forget, so:
//!
//! - A confirmed payment loses its block only if the server has another block at that height.
//! - A payment is replaced only if the server shows the other transaction.
//! - An invoice expires or retires only after the answer of a server with the newest known block.
//!   Before an unpaid invoice expires, the watcher asks each other server too.

use std::time::Duration;

use bitcoin::{Address, Txid};
use redb::WriteTransaction;
use warpline_http::Lookup;
use warpline_money::{PaymentSource, PaymentState, Status};

use super::{REORG_DEPTH, Watcher};
use crate::{
    InvoiceId, Record, SourceError,
    ledger::{record, stand_in},
    receive::bitcoin::{
        MAX_LAG, WatchError,
        proofs::{Believed, is_confirmed},
        rules::{self, Deposit, Report},
        schedule::RETIREMENT_S,
    },
    sources::{HistoryTx, Server},
    waiting::blocking,
};

/// The seconds until the watcher repeats a poll that lacks a proof, or that has failed for the first time.
const RETRY_S: u64 = 30;
/// The cap on the backoff of an address whose polls fail.
pub(super) const MAX_RETRY_S: u64 = 300;
/// The seconds until the watcher asks a lagging server again. The tip of a standby server may be as old.
const LAG_RETRY_S: u64 = 10;

/// What one server has shown about an address.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Answer {
    /// All payments up to the newest known block.
    Current { has_proofs: bool },
    /// The server lacks a block, so a payment can be missing.
    Lagging,
    /// The server works, but not for this address.
    Failed(String),
}

impl Watcher<'_> {
    /// Polls an invoice, and updates its place in the schedule. An error is an outage of the server
    /// in use.
    pub(super) async fn poll_invoice(&mut self, record: &Record) -> Result<(), WatchError> {
        let id = record.id;
        let started_at = self.ledger.now().time;
        let end = record.invoice.terms.last_second();
        // Servers limit their subscriptions, and the round polls each old address.
        let is_recent = started_at <= end.saturating_add(RETIREMENT_S);
        let is_subscribed = is_recent && self.subscribe(record).await;
        let has_ended = record.is_end_unseen && end < started_at;
        let mut answer = self.ask(self.current, id).await?;
        for standby in self.standbys(self.current) {
            let is_current = matches!(answer, Answer::Current { .. });
            if is_current && !(has_ended && self.is_unpaid(id)?) {
                break;
            }
            match self.ask_standby(standby, id).await {
                Ok(second @ Answer::Current { .. }) => answer = second,
                Ok(_) => {}
                Err(error @ WatchError::Store(_)) => return Err(error),
                Err(error) => self.back_off(standby, &error),
            }
        }
        if has_ended && matches!(answer, Answer::Current { .. }) {
            let expire = move |transaction: &WriteTransaction, now| {
                record::mark_expiry_polled(transaction, id, now).map(|()| vec![id])
            };
            self.ledger.write_and_notify(expire).await?;
        }
        self.refresh(id)?;
        self.reschedule(id, answer, started_at, is_subscribed);
        Ok(())
    }

    fn reschedule(&mut self, id: InvoiceId, answer: Answer, polled_at: u64, is_subscribed: bool) {
        let Some(watched) = self.schedule.invoices.get_mut(&id.0) else { return };
        let failures = std::mem::take(&mut watched.failures);
        watched.is_subscribed = false;
        let mut cause = None;
        match answer {
            Answer::Current { has_proofs: true } => {
                watched.last_poll = (polled_at, self.ledger.height());
                watched.covered_until = polled_at;
                watched.is_subscribed = is_subscribed;
            }
            Answer::Current { has_proofs: false } => watched.retry_at = polled_at + RETRY_S,
            Answer::Lagging => watched.retry_at = polled_at + LAG_RETRY_S,
            Answer::Failed(error) => {
                watched.failures = failures + 1;
                let [first, longest] = [RETRY_S, MAX_RETRY_S].map(Duration::from_secs);
                let backoff_s = warpline_http::backoff(first, failures, longest).as_secs();
                watched.retry_at = self.ledger.now().time + backoff_s;
                cause = Some(error);
            }
        }
        if watched.is_retired() {
            self.schedule.invoices.remove(&id.0);
        }
        let warning = format!("The shop cannot see the payments of invoice {id}");
        self.watch.watcher_status.set_warning(warning, cause);
    }

    /// Whether the server in use will report the next change of the invoice's address.
    async fn subscribe(&self, record: &Record) -> bool {
        let (Server::Electrum(server), Some(address)) = (self.server().clone(), &record.address)
        else {
            return false;
        };
        let script = address.assume_checked_ref().script_pubkey();
        self.has_notifications() && blocking(move || server.subscribe(&script)).await.is_ok()
    }

    fn read(&self, id: InvoiceId) -> Result<Option<Record>, WatchError> {
        Ok(stand_in::read(&self.ledger.store.read()?, id, self.ledger.now())?)
    }

    fn is_unpaid(&self, id: InvoiceId) -> Result<bool, WatchError> {
        let now = self.ledger.now();
        Ok(self.read(id)?.is_some_and(|record| record.summary(now).status == Status::New))
    }

    async fn ask_standby(&mut self, index: usize, id: InvoiceId) -> Result<Answer, WatchError> {
        let state = &self.states[index];
        if !state.is_checked {
            self.check(index).await?;
        } else if state.height_polled_at + LAG_RETRY_S <= self.ledger.steady() {
            self.poll_height(index).await?;
        }
        let answer = self.ask(index, id).await?;
        self.states[index].failures = 0;
        if self.states[index].height() > self.ledger.height().saturating_add(MAX_LAG) {
            tracing::warn!(server = self.server().name(), "the server lags: changing to the next");
            self.states[index].is_checked = false;
            self.current = index;
        }
        Ok(answer)
    }

    /// Asks one server about the address of an invoice, and records the payments.
    async fn ask(&mut self, index: usize, id: InvoiceId) -> Result<Answer, WatchError> {
        let Some(record) = self.read(id)? else { return Ok(Answer::Current { has_proofs: true }) };
        let Some(address) = record.address.clone().map(Address::assume_checked) else {
            return Ok(Answer::Current { has_proofs: true });
        };
        let history = match self.history(index, &record, &address).await {
            Ok(history) => history,
            Err(error) => return self.blame(index, error).await,
        };
        let tip = self.ledger.height();
        let has_new_block =
            history.iter().any(|listed| listed.block.is_some_and(|block| block.height > tip));
        if has_new_block {
            self.poll_height(index).await?;
        }
        let mut known = rules::deposits(&self.ledger.store.read()?)?;
        known.retain(|deposit| deposit.invoice == id);
        let height = self.states[index].height();
        let is_current = height >= self.ledger.height();
        // A lagging server must not revert a payment in a block that it lacks.
        let is_ahead =
            |old: &Deposit| matches!(old.state, PaymentState::InBlock(block) if block > height);
        let is_news = |new: &Deposit| match known.iter().find(|old| old.output == new.output) {
            Some(old) => !is_ahead(old) && !old.agrees_with(new),
            // A payment that is deep in the chain has no deposit any more, and no server can change it.
            None => !is_confirmed(&record, new.output),
        };
        let Believed { mut reports, unproven } =
            self.prover(index).believe(&record, &address, history, is_news).await?;
        let listed: Vec<Deposit> = reports.iter().map(|(deposit, _)| deposit.clone()).collect();
        reports.retain(|(new, _)| is_news(new));
        let mut doubt = None;
        for old in known.iter().filter(|old| !is_ahead(old) && !unproven.contains(&old.output.txid))
        {
            match self.check_deposit(index, old, &listed, is_current).await? {
                Ok(report) => reports.extend(report),
                Err(cause) => {
                    reports.retain(|(new, _)| new.output != old.output);
                    doubt = Some(cause);
                }
            }
        }
        if reports.iter().any(|(deposit, _)| matches!(deposit.state, PaymentState::InBlock(_))) {
            self.paid_at = self.ledger.steady();
        }
        if !reports.is_empty() {
            let apply =
                move |transaction: &WriteTransaction, now| rules::apply(transaction, reports, now);
            self.ledger.write_and_notify(apply).await?;
        }
        Ok(match doubt {
            Some(cause) => Answer::Failed(cause),
            None if is_current => Answer::Current { has_proofs: unproven.is_empty() },
            None => Answer::Lagging,
        })
    }

    /// The transactions of the address that can be payments for the invoice.
    async fn history(
        &self,
        index: usize,
        record: &Record,
        address: &Address,
    ) -> Result<Vec<HistoryTx>, SourceError> {
        // Earlier blocks have payments for something else. But the shop's tip can have been too high.
        let created_tip = Some(record.created_tip).filter(|&height| height <= self.ledger.height());
        let created_tip = created_tip.unwrap_or(0);
        let address = address.clone();
        let after = created_tip.saturating_sub(REORG_DEPTH);
        let mut history = self.query(index, move |server| server.history(&address, after)).await?;
        // A reorganisation can move a payment into a block of that height.
        let is_known = |txid: Txid| {
            let is_own =
                |source| matches!(source, PaymentSource::Bitcoin(output) if output.txid == txid);
            record.invoice.payments.iter().any(|payment| is_own(payment.source))
        };
        history.retain(|listed| {
            listed.block.is_none_or(|block| block.height > created_tip) || is_known(listed.txid)
        });
        Ok(history)
    }

    /// Decides whether a failed history is an outage of the server, or concerns only its address. One
    /// address must not put the server into backoff for all other invoices.
    async fn blame(&self, index: usize, error: SourceError) -> Result<Answer, WatchError> {
        if error.is_rate_limit() {
            return Err(error.into());
        }
        self.check_answers(index).await?;
        Ok(Answer::Failed(error.to_string()))
    }

    /// Compares a stored deposit with the `listed` ones. Returns the report about a missing deposit. The
    /// inner error says why the history cannot be believed about this deposit.
    async fn check_deposit(
        &self,
        index: usize,
        old: &Deposit,
        listed: &[Deposit],
        is_current: bool,
    ) -> Result<Result<Option<Report>, String>, WatchError> {
        let txid = old.output.txid;
        let new = listed.iter().find(|new| new.output == old.output);
        let is_in_block = new.is_some_and(|new| matches!(new.state, PaymentState::InBlock(_)));
        if old.state == PaymentState::Gone || is_in_block {
            return Ok(Ok(None));
        }
        let name = self.states[index].server.name();
        let forgets = || format!("{name} leaves the confirmed payment {txid} out of its history");
        if let (PaymentState::InBlock(height), Some(block)) = (old.state, old.block) {
            match self.query(index, move |server| server.block_hash(height)).await {
                Ok(hash) if hash == block => return Ok(Err(forgets())),
                Ok(_) => {}
                Err(error) if error.is_rate_limit() => return Err(error.into()),
                Err(error) => return Ok(Err(error.to_string())),
            }
        }
        if new.is_some() {
            return Ok(Ok(None));
        }
        // If the inputs are unknown, another payment in its place is the only sign of a replacement.
        let replaces = |new: &&Deposit| {
            new.conflicts_with(old)
                || old.inputs.is_empty() && old.state == PaymentState::Unconfirmed
        };
        let replacement = match listed.iter().find(replaces) {
            Some(new) => Lookup::Found(new.output.txid),
            None if is_current => self.replacement(index, old).await,
            None => Lookup::Unknown,
        };
        // Without the hash of its block, only a replacement shows a reorganisation.
        let may_have_block = old.state != PaymentState::Unconfirmed && old.block.is_none();
        if may_have_block && !matches!(replacement, Lookup::Found(_)) {
            return Ok(Err(forgets()));
        }
        Ok(Ok(old.missing(replacement, self.ledger.now().time)))
    }

    /// Asks the servers for a transaction that has taken the coins of `deposit`. The health names a
    /// route that fails.
    async fn replacement(&self, index: usize, deposit: &Deposit) -> Lookup<Txid> {
        let servers = self.failover(index);
        let txid = deposit.output.txid;
        let inputs = deposit.inputs.clone();
        let found = blocking(move || servers.ask(|server| server.replacement(txid, &inputs)));
        found.await.unwrap_or(Lookup::Unknown)
    }
}
