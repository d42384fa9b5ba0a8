//! Finds payments by asking Esplora or Electrum servers about addresses.
//!
//! The watcher stays with one server until it fails. It then pauses that server, for twice as long
//! after each failure, and goes on with the next one. The shop is blind while all servers pause.

use std::{collections::HashSet, time::Duration};

use bitcoin::{Address, Network, OutPoint};
use redb::WriteTransaction;
use warpline_money::{Account, PaymentSource, PaymentState, Status};

use super::{
    Growth, MAX_LAG, Watch, WatchError,
    by_hand::Awaited,
    rules::{self, Arrival, Deposit, Report},
    schedule::{Budget, Interest, Schedule, Watched},
};
use crate::{
    InvoiceId, Record, SourceError,
    ledger::{Ledger, Now, record},
    sources::{Electrum, Listed, Server},
    store::StoreError,
    waiting::blocking,
};

/// The time between two checks for work. They send no requests.
const TICK: Duration = Duration::from_millis(200);
/// An idle shop asks for the height once in this many seconds, and about one ended invoice.
const IDLE_S: u64 = 65;
/// The same beside a Lightning node, which asks the server too.
const IDLE_WITH_LIGHTNING_S: u64 = 185;
/// The seconds between two questions for the height while a payment needs more blocks.
const CONFIRMING_S: u64 = 10;
/// The same while invoices are open, or just paid, and while a monitor asks about the shop's health.
const ACTIVE_S: u64 = 30;
/// The seconds after its confirmation for which a payment counts as just paid.
const JUST_PAID_S: u64 = 600;
/// The watcher looks for late payments until this many seconds after the end of an invoice.
const LATE_S: u64 = 7 * 24 * 3_600;
/// The longest time to pay that the API allows, in seconds.
const MAX_VALID_S: u64 = 30 * 24 * 3_600;
/// The watcher looks for reorganisations until a payment has this many confirmations.
const DEPTH: u32 = 6;
/// The unused addresses in a row after which the search for used ones ends (BIP 44).
const GAP: u32 = 20;
/// The most addresses of that search.
const MAX_SEARCH: u32 = 2_000;
/// The longest pause of a server after failures, in seconds, unless the server asks for more.
const MAX_PAUSE_S: u64 = 300;
const MAX_RETRY_AFTER_S: u64 = 3_600;
/// After each block, the watcher asks about this many refunds, and about their last week.
const MAX_REFUNDS: usize = 10;
const REFUND_BLOCKS: u32 = 1_008;

pub(super) async fn watch(watch: Watch<'_>, servers: Vec<Server>, lightning: Option<Account>) {
    let has_node = lightning == Some(Account::Lightning);
    let idle_s = if has_node { IDLE_WITH_LIGHTNING_S } else { IDLE_S };
    let mut watcher = Watcher {
        slots: servers.into_iter().map(Slot::new).collect(),
        current: 0,
        schedule: Schedule::default(),
        loaded: None,
        height_asked_at: 0,
        paid_at: 0,
        idle_s,
        ended: Budget::of_ended(idle_s),
        search: watch.payout.map(|_| Search::default()),
        ledger: watch.ledger,
        watch,
    };
    loop {
        if !watcher.turn().await {
            tokio::time::sleep(TICK).await;
        }
    }
}

/// A server, and how it has behaved.
struct Slot {
    server: Server,
    budget: Budget,
    growth: Growth,
    /// Whether its network was checked since its last failure.
    is_checked: bool,
    is_of_other_network: bool,
    failures: u32,
    /// The end of its pause, in steady seconds.
    paused_until: u64,
}

impl Slot {
    fn new(server: Server) -> Self {
        Self {
            budget: Budget::of_server(matches!(server, Server::Electrum(_))),
            server,
            growth: Growth::default(),
            is_checked: false,
            is_of_other_network: false,
            failures: 0,
            paused_until: 0,
        }
    }
}

/// The search for addresses that earlier payers have. An old copy of the database does not know them.
#[derive(Clone, Copy, Debug, Default)]
struct Search {
    asked: u32,
    unused: u32,
}

struct Watcher<'a> {
    ledger: &'a Ledger,
    watch: Watch<'a>,
    slots: Vec<Slot>,
    current: usize,
    schedule: Schedule,
    /// The invoices that [`load`](Self::load) has last found.
    loaded: Option<HashSet<InvoiceId>>,
    /// When the watcher last asked for the height, in steady seconds.
    height_asked_at: u64,
    /// When a payment last got into a block, in steady seconds.
    paid_at: u64,
    idle_s: u64,
    ended: Budget,
    /// `None` when the search is over.
    search: Option<Search>,
}

impl Watcher<'_> {
    /// Does one piece of work with a server that does not pause. Returns whether there was any.
    async fn turn(&mut self) -> bool {
        let (now, count) = (self.ledger.steady(), self.slots.len());
        let mut order = (0..count).map(|step| (self.current + step) % count);
        let Some(current) = order.find(|&it| self.slots[it].paused_until <= now) else {
            return false;
        };
        self.current = current;
        let before = self.server().requests();
        let worked = self.work(now).await;
        let (now, slot) = (self.ledger.steady(), &mut self.slots[current]);
        let requests = slot.server.requests() - before;
        slot.budget.spend(requests, now);
        let error = match worked {
            Ok(has_worked) => {
                // A server may answer the first questions after each pause, and then refuse again.
                if !has_worked && slot.is_checked {
                    slot.failures = 0;
                }
                if self.search.is_none() && requests > 0 {
                    self.watch.note(Ok(()));
                }
                return has_worked;
            }
            Err(error) => error,
        };
        let asked_s = match &error {
            WatchError::Source(error) => error.retry_after().unwrap_or_default().as_secs(),
            _ => 0,
        };
        slot.is_of_other_network =
            matches!(error, WatchError::Source(SourceError::OtherNetwork(_)));
        (slot.failures, slot.is_checked) = (slot.failures + 1, false);
        let pause_s = (1 << slot.failures.min(16)).min(MAX_PAUSE_S);
        slot.paused_until = now + pause_s.max(asked_s.min(MAX_RETRY_AFTER_S));
        self.current = (current + 1) % count;
        if self.slots.iter().any(|it| it.failures == 0) {
            tracing::warn!(%error, "changing to the next server");
        } else if self.slots.iter().all(|it| it.is_of_other_network) {
            self.watch.note(Err(&error));
        } else {
            self.watch.sight.failed(error.to_string(), None);
        }
        true
    }

    fn server(&self) -> &Server {
        &self.slots[self.current].server
    }

    /// Asks the server on a thread that may block.
    async fn ask<T: Send + 'static>(
        &self,
        question: impl FnOnce(&Server) -> Result<T, SourceError> + Send + 'static,
    ) -> Result<T, SourceError> {
        let server = self.server().clone();
        blocking(move || question(&server)).await
    }

    async fn work(&mut self, steady: u64) -> Result<bool, WatchError> {
        let now = self.ledger.now().time;
        self.load(now)?;
        let is_pushed = self.listen().await?;
        let Slot { budget, is_checked, .. } = self.slots[self.current];
        if budget.left(steady) == 0 {
            return Ok(false);
        }
        if !is_checked {
            let network = self.watch.network;
            self.ask(move |it| it.check_network(network)).await?;
            self.follow_height().await?;
            self.slots[self.current].is_checked = true;
            return Ok(true);
        }
        if steady.saturating_sub(self.height_asked_at) >= self.height_interval_s(steady, is_pushed)
        {
            self.follow_height().await?;
            return Ok(true);
        }
        if let Some(search) = self.search {
            self.search = self.continue_search(search).await?;
            return Ok(true);
        }
        // An Electrum server needs one request for each ended invoice, and then reports its changes.
        let with_ended = budget.has_spare(steady) && (is_pushed || self.ended.left(steady) > 0);
        let next = self.schedule.next((now, self.ledger.height()), is_pushed, with_ended);
        let Some((id, interest)) = next else { return Ok(false) };
        let (before, Some(record)) = (self.server().requests(), self.refresh(id)?) else {
            return Ok(true);
        };
        // A payment by Lightning or a decision has ended the invoice since the last look.
        if interest != Interest::Ended && self.interest(&record) == Interest::Ended {
            return Ok(true);
        }
        let looked = self.look_at(&record, now).await;
        if interest == Interest::Ended {
            self.ended.spend(self.server().requests() - before, steady);
        }
        let refusal = match looked {
            // The other invoices have payers too.
            Err(WatchError::Source(error @ SourceError::Refused { .. })) => {
                self.check_refusal().await?;
                Some(error.to_string())
            }
            looked => looked.map(|()| None)?,
        };
        let is_seen = refusal.is_none();
        self.watch.sight.note(format!("The shop cannot see the payments of invoice {id}"), refusal);
        self.refresh(id)?;
        if let Some(watched) = self.schedule.invoices.get_mut(&id.0) {
            let looked_at = if is_seen { now } else { now + ACTIVE_S };
            (watched.looked, watched.is_subscribed) = ((looked_at, self.ledger.height()), is_seen);
        }
        Ok(true)
    }

    /// Fails if the server also refuses an address without any history. Then the fault is its own.
    async fn check_refusal(&self) -> Result<(), SourceError> {
        let unused = Address::p2wsh(
            bitcoin::Script::from_bytes(&rand::random::<[u8; 32]>()),
            self.watch.network,
        );
        self.ask(move |it| it.is_used(&unused)).await.map(drop)
    }

    /// Looks for the refunds that the merchant pays by hand.
    async fn look_for_refunds(&self, height: u32) -> Result<(), StoreError> {
        for refund in Awaited::all(self.ledger)?.into_iter().take(MAX_REFUNDS) {
            let address = refund.address.clone();
            // The address of an exchange can have too long a history.
            let history = self
                .ask(move |it| it.history(&address, height.saturating_sub(REFUND_BLOCKS)))
                .await
                .unwrap_or_default();
            if let Some(paid) = history
                .iter()
                .find(|it| refund.is_paid_by(&it.outputs, it.block.map(|(_, time)| time)))
            {
                refund.note(self.ledger, paid.txid).await?;
            }
        }
        Ok(())
    }

    /// Takes the notifications of an Electrum server. Returns whether the server is one.
    async fn listen(&mut self) -> Result<bool, WatchError> {
        let Server::Electrum(server) = self.server().clone() else { return Ok(false) };
        let news = blocking(move || server.news()).await?;
        let is_new = news.is_new_connection || !self.slots[self.current].is_checked;
        for watched in self.schedule.invoices.values_mut() {
            watched.is_subscribed &= !is_new && !news.changed.contains(&watched.key);
        }
        self.slots[self.current].is_checked &= !is_new;
        if let Some(height) = news.height.filter(|_| !is_new) {
            self.set_height(height).await?;
        }
        Ok(true)
    }

    fn height_interval_s(&self, now: u64, is_pushed: bool) -> u64 {
        let mut invoices = self.schedule.invoices.values();
        if is_pushed {
            // The question only keeps the connection open.
            self.idle_s
        } else if invoices.clone().any(|it| it.needs_blocks) {
            CONFIRMING_S
        } else if now.saturating_sub(self.paid_at) < JUST_PAID_S
            || invoices.any(|it| it.interest == Interest::Open)
            || self.idle_s == IDLE_S && self.watch.sight.is_monitored(now)
        {
            ACTIVE_S
        } else {
            self.idle_s
        }
    }

    async fn follow_height(&mut self) -> Result<(), WatchError> {
        let now = self.ledger.now().time;
        let height = self.ask(Server::height).await?;
        self.set_height(height).await?;
        self.height_asked_at = self.ledger.steady();
        self.schedule
            .invoices
            .retain(|_, it| it.interest != Interest::Ended || now.saturating_sub(it.end) < LATE_S);
        Ok(())
    }

    async fn set_height(&mut self, height: u32) -> Result<(), WatchError> {
        let (newest, source_name) = (self.ledger.height(), self.server().name());
        self.slots[self.current].growth.check(self.watch, &source_name, height)?;
        // Developers replace their chain.
        let is_replaced = height.saturating_add(MAX_LAG) < newest;
        if is_replaced && self.watch.network != Network::Regtest {
            return Err(SourceError::Behind { source_name, height, newest }.into());
        }
        if height > newest || is_replaced {
            let prune = |it: &WriteTransaction, now| rules::prune(it, now).map(|()| Vec::new());
            self.ledger.follow_bitcoin(height, prune).await?;
            self.look_for_refunds(height).await?;
            let waiting = self.schedule.invoices.iter().filter(|(_, it)| {
                it.needs_blocks
                    || matches!(self.server(), Server::Electrum(_))
                        && it.interest == Interest::Confirmed
            });
            for id in waiting.map(|(&id, _)| InvoiceId(id)).collect::<Vec<_>>() {
                self.refresh(id)?;
            }
        }
        Ok(())
    }

    /// Asks about one more address that the shop has not given out. Returns `None` at the end.
    async fn continue_search(&self, search: Search) -> Result<Option<Search>, WatchError> {
        let Some(payout) = self.watch.payout else { return Ok(None) };
        let index = self.watch.next_address_index()?.saturating_add(search.unused);
        let address = payout.address(index);
        let is_used = match self.ask(move |it| it.is_used(&address)).await {
            Err(SourceError::Refused { .. }) => self.check_refusal().await.map(|()| true)?,
            is_used => is_used?,
        };
        if is_used {
            self.watch.skip_used_address(index).await?;
        }
        let unused = if is_used { 0 } else { search.unused + 1 };
        let search = Search { asked: search.asked + 1, unused };
        Ok((unused < GAP && search.asked < MAX_SEARCH).then_some(search))
    }

    /// Adds the invoices that are new since the last call, and notes those whose page is open.
    fn load(&mut self, now: u64) -> Result<(), StoreError> {
        let read = self.ledger.store.read()?;
        // An invoice joins this list when it gets its address.
        let mut ids: HashSet<_> = record::unseen(&read)?.into_iter().collect();
        if self.loaded.is_none() {
            ids.extend(record::ids_since(&read, now.saturating_sub(MAX_VALID_S + LATE_S))?);
            ids.extend(rules::deposits(&read)?.iter().map(|it| it.invoice));
        }
        let known = self.loaded.iter().flatten().copied().collect();
        for id in ids.difference(&known).copied().collect::<Vec<_>>() {
            self.refresh(id)?;
        }
        self.loaded = Some(ids);
        // The clock was set back since these looks.
        self.schedule
            .invoices
            .values_mut()
            .filter(|it| it.looked.0 > now + ACTIVE_S)
            .for_each(|it| it.looked.0 = 0);
        for id in self.ledger.waiting.shown() {
            self.schedule.invoices.entry(id).and_modify(|it| it.awaited_at = now);
        }
        Ok(())
    }

    fn interest(&self, record: &Record) -> Interest {
        let Now { time, tip } = self.ledger.now();
        let states = || record.invoice.payments.iter().map(|it| it.state);
        let is_recent = |state| matches!(state, PaymentState::InBlock(it) if tip + 1 < it + DEPTH);
        let is_open = record.summary(Now { time, tip }).status == Status::New;
        if is_open || states().any(|it| it == PaymentState::Unconfirmed) {
            Interest::Open
        } else if states().any(is_recent) || !record.invoice.is_final(tip) {
            Interest::Confirmed
        } else {
            Interest::Ended
        }
    }

    /// Reads an invoice, and updates its place in the schedule. `None` if it has no address.
    fn refresh(&mut self, id: InvoiceId) -> Result<Option<Record>, StoreError> {
        let old = self.schedule.invoices.remove(&id.0);
        let record = record::readable(self.ledger.get(id))?;
        let Some((record, address)) = record.and_then(|it| Some((it.clone(), it.address?))) else {
            return Ok(None);
        };
        let (terms, tip) = (record.invoice.terms, self.ledger.height());
        let payments = || record.invoice.payments.iter();
        let mut confirmed = payments().filter(|it| matches!(it.state, PaymentState::InBlock(_)));
        let interest = self.interest(&record);
        let watched = Watched {
            interest,
            key: Electrum::key(&address.assume_checked().script_pubkey()),
            created_at: terms.created_at,
            awaited_at: old.as_ref().map_or(self.ledger.now().time, |it| it.awaited_at),
            end: terms.last_second(),
            is_end_unseen: record.is_end_unseen && interest == Interest::Open,
            has_unconfirmed: payments().any(|it| it.state == PaymentState::Unconfirmed),
            needs_blocks: confirmed.any(|it| terms.missing_confirmations(it, tip) > 0),
            looked: old.as_ref().map_or((0, 0), |it| it.looked),
            is_subscribed: old.is_some_and(|it| it.is_subscribed),
        };
        self.schedule.invoices.insert(id.0, watched);
        Ok(Some(record))
    }

    /// Asks about the address of an invoice. The look begins at `started_at`.
    async fn look_at(&mut self, record: &Record, started_at: u64) -> Result<(), WatchError> {
        let Some(address) = record.address.clone() else { return Ok(()) };
        let (address, after, id) = (address.assume_checked(), record.created_tip, record.id);
        let asked = address.clone();
        let history = self.ask(move |server| match server {
            Server::Electrum(it) if !it.subscribe(&asked.script_pubkey())? => Ok(Vec::new()),
            _ => server.history(&asked, after),
        });
        let history = history.await?;
        if history
            .iter()
            .any(|it| it.block.is_some_and(|(height, _)| height > self.ledger.height()))
        {
            self.follow_height().await?;
        }
        let mut reports = deposits_in(&history, &address, id);
        let mut known = rules::deposits(&self.ledger.store.read()?)?;
        known.retain(|it| it.invoice == id);
        // A server that lacks the block of a payment knows less than the shop.
        let height = self.slots[self.current].growth.height;
        let is_ahead = |it: &Deposit| matches!(it.state, PaymentState::InBlock(it) if it > height);
        let is_listed = |old: &Deposit| reports.iter().any(|(new, _)| new.output == old.output);
        let is_missing =
            |it: &&Deposit| it.state != PaymentState::Gone && !is_listed(it) && !is_ahead(it);
        let missing: Vec<_> = known.iter().filter(is_missing).cloned().collect();
        reports.retain(|(new, _)| {
            let source = PaymentSource::Bitcoin(new.output);
            let is_same =
                |it: &&warpline_money::Payment| it.source == source && it.state == new.state;
            match known.iter().find(|old| old.output == new.output) {
                Some(old) => !is_ahead(old) && (old.state, &old.inputs) != (new.state, &new.inputs),
                None => !record.invoice.payments.iter().any(|it| is_same(&it)),
            }
        });
        for deposit in missing {
            let (txid, inputs) = (deposit.output.txid, deposit.inputs.clone());
            let is_displaced = self.ask(move |it| it.is_displaced(txid, &inputs)).await?;
            reports.extend(deposit.missing(is_displaced, started_at));
        }
        if reports.iter().any(|(it, _)| matches!(it.state, PaymentState::InBlock(_))) {
            self.paid_at = self.ledger.steady();
        }
        let has_ended = record.is_end_unseen && record.invoice.terms.last_second() < started_at;
        if reports.is_empty() && !has_ended {
            return Ok(());
        }
        let change = move |transaction: &WriteTransaction, now| {
            rules::apply(transaction, reports, now)?;
            if has_ended {
                record::see_end(transaction, id, now)?;
            }
            Ok(vec![id])
        };
        Ok(self.ledger.follow_bitcoin(self.ledger.height(), change).await?)
    }
}

/// The outputs in the history of an address that pay it.
fn deposits_in(history: &[Listed], address: &Address, invoice: InvoiceId) -> Vec<Report> {
    let (script, mut reports) = (address.script_pubkey(), Vec::new());
    for Listed { txid, inputs, outputs, block } in history {
        let (state, arrival) = match *block {
            Some((height, time)) => (PaymentState::InBlock(height), Arrival::by(time)),
            None => (PaymentState::Unconfirmed, Arrival::UNKNOWN),
        };
        for (vout, output) in (0..).zip(outputs).filter(|(_, it)| it.script_pubkey == script) {
            let output = (OutPoint::new(*txid, vout), output.value);
            reports.push((Deposit::new(invoice, output, inputs, state), arrival));
        }
    }
    reports
}
