//! Finds payments by asking Esplora or Electrum servers about addresses.
//!
//! The watcher stays with one server until an essential route fails. It then backs off from that server
//! exponentially, and fails over to the next. The shop detects no payments while all servers are in
//! backoff. Any other route, and the poll of one address, moves to the next server alone.

mod address;
mod round;
mod tip;
mod turns;

use std::{collections::HashSet, time::Duration};

use tokio::task::JoinSet;

use self::round::Round;
use super::{
    StallDetector, WatchContext, WatchError,
    proofs::Prover,
    rules,
    schedule::{Schedule, TokenBucket, WatchReason},
    trial::{self, Tried},
};
use crate::{
    InvoiceId, SourceError,
    ledger::Ledger,
    sources::{
        Failover, Server, WorkFloor,
        routes::{Features, electrum},
    },
    waiting::blocking,
};

/// The time between two checks for work. They send no requests.
const TICK: Duration = Duration::from_millis(200);
/// An idle shop polls the tip height and one ended invoice once in this interval.
const IDLE_INTERVAL_S: u64 = 65;
/// The idle interval if a Lightning node shares the server's rate limit.
const IDLE_WITH_LIGHTNING_S: u64 = 185;
/// The interval between polls of the tip while a payment needs more confirmations.
const CONFIRMING_INTERVAL_S: u64 = 10;
/// The interval between polls of the tip while invoices are open or just paid, or while a monitor
/// checks the health.
const ACTIVE_INTERVAL_S: u64 = 30;
/// The seconds after its confirmation for which a payment counts as just paid.
const JUST_PAID_S: u64 = 600;
/// The watcher looks for reorganisations until a payment has this many confirmations.
const REORG_DEPTH: u32 = 6;
// A pruned deposit cannot be reverted.
const _: () = assert!(REORG_DEPTH <= rules::MAX_DEPTH);
/// The unused addresses in a row after which the search for used ones ends (BIP 44).
const GAP_LIMIT: u32 = 20;
/// The maximum number of addresses in a gap scan.
const MAX_GAP_SCAN: u32 = 2_000;
/// The cap on the backoff, unless the server's `Retry-After` is longer.
const MAX_BACKOFF_S: u64 = 300;
const MAX_RETRY_AFTER_S: u64 = 3_600;

pub(super) async fn watch(
    watch: WatchContext<'_>,
    servers: &[Server],
    floor: Option<WorkFloor>,
    features: Features,
) {
    watch.watcher_status.set_sources(servers.iter().map(Server::failures).collect());
    // The trials end when this is dropped.
    let _trials: JoinSet<()> =
        servers.iter().map(|server| try_routes(watch, server.clone(), features)).collect();
    let round = loop {
        match Round::open(watch.ledger).await {
            Ok(round) => break round,
            Err(error) => watch.record_poll(Err(&error.into())),
        }
        tokio::time::sleep(TICK).await;
    };
    let idle_s = if features.has_node { IDLE_WITH_LIGHTNING_S } else { IDLE_INTERVAL_S };
    let mut watcher = Watcher {
        states: servers.iter().cloned().map(ServerState::new).collect(),
        current: 0,
        floor,
        schedule: Schedule::default(),
        loaded: None,
        paid_at: 0,
        idle_s,
        ended: TokenBucket::of_ended(idle_s),
        overdue: TokenBucket::of_overdue(),
        round,
        is_rounds_turn: false,
        gap_scan: watch.payout.map(|_| GapScan::default()),
        ledger: watch.ledger,
        watch,
    };
    loop {
        if !watcher.run_once().await {
            tokio::time::sleep(TICK).await;
        }
    }
}

fn try_routes(
    watch: WatchContext<'_>,
    server: Server,
    features: Features,
) -> impl Future<Output = ()> + Send + use<> {
    let needed = server.routes().iter().copied().filter(|&route| features.need(route)).collect();
    let network = watch.network;
    trial::run(watch.ledger.clock().clone(), needed, server.failures(), move || {
        let probe = server.probe(network);
        move |route| match probe.record(route) {
            Some(Err(error)) if error.is_rate_limit() => Tried::Limited,
            Some(Err(_)) => Tried::Failed,
            Some(Ok(())) | None => Tried::Done,
        }
    })
}

/// A server with its rate limit and backoff.
struct ServerState {
    server: Server,
    budget: TokenBucket,
    /// The requests that `budget` has paid for.
    requests: u64,
    stall_detector: StallDetector,
    /// When the watcher last asked for the height, in monotonic seconds.
    height_polled_at: u64,
    /// Whether its network was checked since its last failure.
    is_checked: bool,
    is_of_other_network: bool,
    failures: u32,
    /// In monotonic seconds.
    backoff_until: u64,
}

impl ServerState {
    fn new(server: Server) -> Self {
        Self {
            budget: TokenBucket::of_server(matches!(server, Server::Electrum(_))),
            requests: server.requests(),
            server,
            stall_detector: StallDetector::default(),
            height_polled_at: 0,
            is_checked: false,
            is_of_other_network: false,
            failures: 0,
            backoff_until: 0,
        }
    }

    /// The height of the server's newest block.
    const fn height(&self) -> u32 {
        self.stall_detector.height
    }
}

/// The progress of the scan for used addresses at startup. A restored database would hand them out
/// again.
#[derive(Clone, Copy, Debug, Default)]
struct GapScan {
    asked: u32,
    unused: u32,
}

struct Watcher<'a> {
    ledger: &'a Ledger,
    watch: WatchContext<'a>,
    states: Vec<ServerState>,
    current: usize,
    floor: Option<WorkFloor>,
    schedule: Schedule,
    /// The invoices that [`load`](Self::load) has last found.
    loaded: Option<HashSet<InvoiceId>>,
    /// When a payment last got into a block, in monotonic seconds.
    paid_at: u64,
    idle_s: u64,
    /// The rate limit for polls of ended invoices, which can only get late payments.
    ended: TokenBucket,
    overdue: TokenBucket,
    round: Round,
    /// Whether the round gets the next of the polls that it shares with recently ended invoices.
    is_rounds_turn: bool,
    /// `None` when the search is over.
    gap_scan: Option<GapScan>,
}

impl Watcher<'_> {
    /// Does one unit of work with a server that is not in backoff. Returns whether there was any.
    async fn run_once(&mut self) -> bool {
        let (now, count) = (self.ledger.steady(), self.states.len());
        let mut order = (0..count).map(|step| (self.current + step) % count);
        let Some(current) = order.find(|&it| self.states[it].backoff_until <= now) else {
            return false;
        };
        self.current = current;
        let worked = self.work(now).await;
        let now = self.ledger.steady();
        let has_asked = self.states[current].server.requests() > self.states[current].requests;
        for state in &mut self.states {
            let requests = state.server.requests();
            state.budget.spend(requests - state.requests, now);
            state.requests = requests;
        }
        let error = match worked {
            Ok(has_worked) => {
                let state = &mut self.states[current];
                // Reset the backoff only when all work is done: a rate-limited server may accept a
                // few requests and then reject again.
                if !has_worked && state.is_checked {
                    state.failures = 0;
                }
                if self.gap_scan.is_none() && has_worked && has_asked {
                    self.watch.record_poll(Ok(()));
                }
                return has_worked;
            }
            Err(error) => error,
        };
        self.back_off(current, &error);
        self.current = (current + 1) % count;
        if self.states.iter().any(|it| it.failures == 0) {
            tracing::warn!(%error, "changing to the next server");
        } else if self.states.iter().all(|it| it.is_of_other_network) {
            self.watch.record_poll(Err(&error));
        } else {
            self.watch.watcher_status.record_failure(error.to_string(), None);
        }
        true
    }

    fn back_off(&mut self, index: usize, error: &WatchError) {
        let retry_after_s = match error {
            WatchError::Source(error) => error.retry_after().unwrap_or_default().as_secs(),
            _ => 0,
        };
        let state = &mut self.states[index];
        state.is_of_other_network =
            matches!(error, WatchError::Source(SourceError::OtherNetwork(_)));
        state.failures += 1;
        state.is_checked = false;
        let [first, longest] = [1, MAX_BACKOFF_S].map(Duration::from_secs);
        let backoff_s = warpline_http::backoff(first, state.failures, longest).as_secs();
        state.backoff_until =
            self.ledger.steady() + backoff_s.max(retry_after_s.min(MAX_RETRY_AFTER_S));
    }

    /// The server in use.
    fn server(&self) -> &Server {
        &self.states[self.current].server
    }

    /// The servers after `index` that may get a request now.
    fn standbys(&self, index: usize) -> Vec<usize> {
        let now = self.ledger.steady();
        let count = self.states.len();
        let is_ready =
            |state: &ServerState| state.backoff_until <= now && state.budget.left(now) > 0;
        let others = (1..count).map(|step| (index + step) % count);
        others.filter(|&other| is_ready(&self.states[other])).collect()
    }

    /// The server `index`, followed by its standbys.
    fn failover(&self, index: usize) -> Failover {
        let server = |index: usize| self.states[index].server.clone();
        Failover::new(server(index), self.standbys(index).into_iter().map(server))
    }

    fn prover(&self, index: usize) -> Prover<'_> {
        Prover { watch: self.watch, servers: self.failover(index), floor: self.floor }
    }

    /// Whether the server in use reports changes of addresses.
    fn has_notifications(&self) -> bool {
        matches!(self.server(), Server::Electrum(_)) && !self.server().fails_at(electrum::SUBSCRIBE)
    }

    /// Asks a server on a blocking thread.
    async fn query<T: Send + 'static>(
        &self,
        index: usize,
        query: impl FnOnce(&Server) -> Result<T, SourceError> + Send + 'static,
    ) -> Result<T, SourceError> {
        let server = self.states[index].server.clone();
        blocking(move || query(&server)).await
    }

    /// Checks a server before its first use, and after each failure.
    async fn check(&mut self, index: usize) -> Result<(), WatchError> {
        let network = self.watch.network;
        self.query(index, move |server| server.check_network(network)).await?;
        self.poll_height(index).await?;
        // A tip alone must not count as a successful poll, or the shop would sell while it is blind.
        if self.states[index].server.fails_at_essential_route() {
            self.check_answers(index).await?;
        }
        self.states[index].is_checked = true;
        Ok(())
    }

    async fn check_answers(&self, index: usize) -> Result<(), SourceError> {
        let network = self.watch.network;
        self.query(index, move |server| server.check_answers(network)).await
    }

    async fn work(&mut self, steady: u64) -> Result<bool, WatchError> {
        self.load(self.ledger.now().time)?;
        let is_electrum = self.listen().await?;
        let ServerState { budget, is_checked, height_polled_at, .. } = self.states[self.current];
        if budget.left(steady) == 0 {
            return Ok(false);
        }
        if !is_checked {
            return self.check(self.current).await.map(|()| true);
        }
        if steady.saturating_sub(height_polled_at) >= self.height_interval_s(steady, is_electrum) {
            return self.poll_height(self.current).await.map(|()| true);
        }
        if let Some(gap_scan) = self.gap_scan {
            self.gap_scan = self.continue_gap_scan(gap_scan).await?;
            return Ok(true);
        }
        self.poll_next(steady, budget.has_spare(steady)).await
    }

    /// Takes the notifications of an Electrum server. Returns whether the server is one.
    async fn listen(&mut self) -> Result<bool, WatchError> {
        let Server::Electrum(server) = self.server().clone() else { return Ok(false) };
        let notifications = blocking(move || server.notifications()).await?;
        let is_new = notifications.is_new_connection || !self.states[self.current].is_checked;
        for watched in self.schedule.invoices.values_mut() {
            let has_changed = notifications.changed.contains(&watched.key);
            watched.is_subscribed &= !is_new && !has_changed;
            if has_changed {
                watched.retry_at = 0;
            }
        }
        self.states[self.current].is_checked &= !is_new;
        if let Some(height) = notifications.height.filter(|_| !is_new) {
            self.set_height(self.current, height).await?;
        }
        Ok(true)
    }

    fn height_interval_s(&self, now: u64, is_electrum: bool) -> u64 {
        let mut invoices = self.schedule.invoices.values();
        if self.states[self.current].height() < self.ledger.height() {
            // No poll is complete until the server has the newest block.
            CONFIRMING_INTERVAL_S
        } else if is_electrum {
            // Electrum pushes new blocks, so the request is only a keep-alive.
            self.idle_s
        } else if invoices.clone().any(|it| it.needs_blocks) {
            CONFIRMING_INTERVAL_S
        } else if now.saturating_sub(self.paid_at) < JUST_PAID_S
            || invoices.any(|it| it.reason == WatchReason::Open)
            || self.idle_s == IDLE_INTERVAL_S && self.watch.watcher_status.is_monitored(now)
        {
            ACTIVE_INTERVAL_S
        } else {
            self.idle_s
        }
    }

    /// Asks about one more address that the shop has not given out. Returns `None` at the end.
    async fn continue_gap_scan(&self, gap_scan: GapScan) -> Result<Option<GapScan>, WatchError> {
        let Some(payout) = self.watch.payout else { return Ok(None) };
        let index = self.watch.next_address_index()?.saturating_add(gap_scan.unused);
        let address = payout.address(index);
        let is_used = match self.query(self.current, move |it| it.is_used(&address)).await {
            Err(SourceError::Refused { .. }) => {
                self.check_answers(self.current).await.map(|()| true)?
            }
            is_used => is_used?,
        };
        if is_used {
            self.watch.skip_used_address(index).await?;
        }
        let unused = if is_used { 0 } else { gap_scan.unused + 1 };
        let gap_scan = GapScan { asked: gap_scan.asked + 1, unused };
        Ok((unused < GAP_LIMIT && gap_scan.asked < MAX_GAP_SCAN).then_some(gap_scan))
    }
}
