//! Keeps the node synced to the chain tip, and detects when it falls behind.
//!
//! LDK polls Bitcoin Core by itself. With Esplora or Electrum servers, this module decides when LDK syncs, because
//! public servers ban clients that ask often.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bitcoin::{BlockHash, Network};
use ldk_node::{
    Node, PendingSweepBalance,
    payment::{PaymentDetails, PaymentKind, PaymentStatus},
};
use parking_lot::Mutex;
use warpline_http::RouteFailure;
use warpline_till::routes::lightning::DERIVED;

use crate::{clock::now, fees::Fees, servers::Servers, upstream::BitcoinCore};

/// The requests that the syncs of an idle node send to a server in an average hour, without retries. Fee estimates
/// take four more.
const REQUESTS_PER_HOUR: u64 = 56;
const HOUR_S: u64 = 3_600;
/// The shortest interval between two regular syncs with a server.
const MIN_SYNC_INTERVAL_S: u64 = 300;
/// The backoff after the first failed sync. It doubles with each further failure.
const INITIAL_BACKOFF: Duration = Duration::from_secs(2);
const MAX_BACKOFF_S: u64 = 600;
/// How often to poll the tip while a transaction awaits confirmation.
const TIP_POLL_INTERVAL_S: u64 = 10;
const CORE_POLL_INTERVAL_S: u64 = 2;
/// The node counts as synced for this long after a successful poll of Bitcoin Core.
const CORE_GRACE_S: u64 = 60;
/// With Esplora or Electrum, the node counts as synced until a sync is this much overdue.
const SERVER_GRACE_S: u64 = 300;
/// A mainnet source without a new block for this long has probably lost its peers.
const MAX_BLOCK_AGE_S: u64 = 3 * HOUR_S;

/// Where a running node gets its blocks.
pub(crate) enum Source {
    BitcoinCore(Arc<BitcoinCore>),
    Servers(Arc<Servers>),
}

impl Source {
    /// Tries all routes, or only those that have failed. It blocks.
    pub(crate) fn try_routes(&self, only_failed: bool) {
        match self {
            Self::BitcoinCore(core) => core.try_methods(only_failed),
            Self::Servers(servers) if only_failed => servers.retry_routes(),
            Self::Servers(servers) => servers.try_routes(),
        }
    }

    pub(crate) fn failures(&self) -> Vec<RouteFailure> {
        match self {
            Self::BitcoinCore(core) => core.failures(),
            Self::Servers(servers) => servers.failures(),
        }
    }

    /// One sentence for each failed route. The routes of a server that have substitutes share one.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let (derived, others): (Vec<_>, Vec<_>) =
            self.failures().into_iter().partition(|failure| failure.route.without == DERIVED);
        let by_server = derived.chunk_by(|first, second| first.server == second.server);
        let summaries = by_server.map(|failures| {
            let RouteFailure { server, cause, .. } = &failures[0];
            let routes: Vec<_> = failures.iter().map(|failure| failure.route.name).collect();
            format!("{server} fails at `{}`: {cause}. So {DERIVED}", routes.join("`, `"))
        });
        let all = others.iter().map(ToString::to_string).chain(summaries);
        all.map(|failure| format!("The Lightning node's source {failure}.")).collect()
    }
}

/// Schedules LDK's chain syncs, and tracks their results.
pub(crate) struct ChainSync {
    pub(crate) source: Source,
    pub(crate) fees: Arc<Fees>,
    network: Network,
    sync_status: Mutex<SyncStatus>,
    /// Locked during each poll, so that the node does not stop in the middle of a sync.
    schedule: Mutex<Schedule>,
    pub(crate) is_pruned: AtomicBool,
    pub(crate) is_stopped: AtomicBool,
}

/// The result of the polls so far. Times are Unix seconds, because a monotonic clock can stop while
/// the machine is suspended.
#[derive(Default)]
struct SyncStatus {
    /// Until this time, the node counts as synced.
    synced_until: u64,
    /// The error of the last poll.
    failure: Option<String>,
    /// The newest block, and when it appeared.
    tip: Option<(BlockHash, u64)>,
}

/// When to poll again, in Unix seconds.
#[derive(Default)]
struct Schedule {
    next: u64,
    /// The number of failed syncs in a row.
    failures: u32,
    next_tip_poll: u64,
    /// The last result of [`pending_counts`], and when it has changed.
    pending_counts: ([usize; 4], u64),
    /// The number of transactions that were sent before the last sync.
    broadcasts: u64,
    /// The height of Bitcoin Core at the last poll.
    height: Option<u32>,
}

impl ChainSync {
    pub(crate) fn new(source: Source, fees: Arc<Fees>, network: Network) -> Self {
        Self {
            source,
            fees,
            network,
            sync_status: Mutex::default(),
            schedule: Mutex::default(),
            is_pruned: AtomicBool::new(false),
            is_stopped: AtomicBool::new(false),
        }
    }

    /// Why the node may lack the newest block.
    pub(crate) fn problem(&self) -> Option<String> {
        self.sync_status.lock().problem(now(), self.network)
    }

    /// Whether a poll has succeeded or failed.
    pub(crate) fn has_polled(&self) -> bool {
        let sync_status = self.sync_status.lock();
        sync_status.synced_until > now() || sync_status.failure.is_some()
    }

    /// Stops polling, and waits up to ten seconds for a running sync.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
        drop(self.schedule.try_lock_for(Duration::from_secs(10)));
    }

    /// Polls the chain source if that is due.
    pub(crate) fn poll(&self, node: &Node) {
        let mut schedule = self.schedule.lock();
        if self.is_stopped.load(Relaxed) {
            return;
        }
        match &self.source {
            Source::BitcoinCore(core) if now() >= schedule.next => {
                self.poll_core(core, node, &mut schedule)
            }
            Source::BitcoinCore(_) => {}
            Source::Servers(servers) => {
                // LDK reads fee rates only in a sync.
                if schedule.is_due(servers, node) || schedule.failures == 0 && self.fees.has_news()
                {
                    self.sync(servers, node, &mut schedule);
                }
            }
        }
        let hash = node.status().current_best_block.block_hash;
        let mut sync_status = self.sync_status.lock();
        if sync_status.tip.is_none_or(|(known, _)| known != hash) {
            sync_status.tip = Some((hash, now()));
        }
    }

    /// Syncs before a payment. Peers reject an HTLC whose CLTV expiry was computed from a stale
    /// height.
    pub(crate) fn catch_up(&self, node: &Node) {
        if let Source::Servers(servers) = &self.source
            && has_new_block(servers, node)
        {
            self.sync(servers, node, &mut self.schedule.lock());
        }
    }

    fn poll_core(&self, core: &BitcoinCore, node: &Node, schedule: &mut Schedule) {
        let blocks = core.blockchain_info();
        let mut sync_status = self.sync_status.lock();
        sync_status.failure = blocks.as_ref().err().map(ToString::to_string);
        if let Ok(blocks) = blocks {
            self.is_pruned.store(blocks.is_pruned, Relaxed);
            // Compare with the previous poll, because LDK's own poll can lag by a moment.
            let last = schedule.height.replace(blocks.height).unwrap_or(blocks.height);
            if node.status().current_best_block.height >= last.min(blocks.height) {
                sync_status.synced_until = now() + CORE_GRACE_S;
            }
        }
        schedule.next = now() + CORE_POLL_INTERVAL_S;
    }

    fn sync(&self, servers: &Servers, node: &Node, schedule: &mut Schedule) {
        let start = now();
        let before = servers.requests();
        servers.failure.lock().take();
        schedule.broadcasts = servers.broadcasts.load(Relaxed);
        let synced = node.sync_wallets();
        let status = node.status();
        servers.height.store(status.current_best_block.height, Relaxed);
        let requests = servers.requests() - before;
        schedule.failures = if synced.is_ok() { 0 } else { schedule.failures.saturating_add(1) };
        schedule.next = now() + poll_interval_s(requests, schedule.failures);
        let mut sync_status = self.sync_status.lock();
        let cause = || servers.failure.lock().clone();
        sync_status.failure =
            synced.err().map(|error| cause().unwrap_or_else(|| error.to_string()));
        // The channels are safe even if the sync of the wallet, which comes last, has failed.
        if status.latest_lightning_wallet_sync_timestamp.is_some_and(|it| it >= start) {
            sync_status.synced_until = schedule.next + SERVER_GRACE_S;
        }
    }
}

impl SyncStatus {
    fn problem(&self, now: u64, network: Network) -> Option<String> {
        let is_stale = |(_, since): (_, u64)| now > since + MAX_BLOCK_AGE_S;
        let cause = if now >= self.synced_until {
            self.failure.as_deref().unwrap_or("it has not caught up with its source of blocks")
        } else if network == Network::Bitcoin && self.tip.is_some_and(is_stale) {
            "its source has shown no new block for three hours"
        } else {
            return None;
        };
        Some(format!("The Lightning node takes no payments while it may lack blocks: {cause}."))
    }
}

impl Schedule {
    fn is_due(&mut self, servers: &Servers, node: &Node) -> bool {
        let now = now();
        if now >= self.next {
            return true;
        }
        if self.failures > 0 || now < self.next_tip_poll {
            return false;
        }
        self.next_tip_poll = now + TIP_POLL_INTERVAL_S;
        let pending_counts = pending_counts(node);
        if pending_counts != self.pending_counts.0 {
            self.pending_counts = (pending_counts, now);
        }
        // Follow each block only for an hour after a change. A force close is pending for days, and the regular syncs
        // are enough for that.
        let is_urgent = pending_counts != [0; 4] && now < self.pending_counts.1 + HOUR_S;
        // The wallet learns of its own transaction only from the server.
        servers.broadcasts.load(Relaxed) != self.broadcasts
            || (is_urgent && has_new_block(servers, node))
    }
}

fn has_new_block(servers: &Servers, node: &Node) -> bool {
    servers.tip().is_ok_and(|tip| tip.hash != node.status().current_best_block.block_hash)
}

/// Counts what awaits confirmations: channels that open or close, claims of closed channels,
/// sweeps, and transactions of the wallet.
fn pending_counts(node: &Node) -> [usize; 4] {
    let (channels, balances) = (node.list_channels(), node.list_balances());
    let is_open = |it: &&PendingSweepBalance| {
        !matches!(it, PendingSweepBalance::AwaitingThresholdConfirmations { .. })
    };
    let is_unconfirmed = |it: &&PaymentDetails| {
        it.status == PaymentStatus::Pending && matches!(it.kind, PaymentKind::Onchain { .. })
    };
    [
        channels.iter().filter(|it| !it.is_channel_ready).count(),
        balances.lightning_balances.len().saturating_sub(channels.len()),
        balances.pending_balances_from_channel_closures.iter().filter(is_open).count(),
        node.list_payments_with_filter(is_unconfirmed).len(),
    ]
}

/// The time until the next sync, after one with this many requests. It is at most an hour, even if that exceeds
/// `REQUESTS_PER_HOUR`: the node has only 144 blocks to punish a revoked commitment transaction.
fn poll_interval_s(requests: u64, failures: u32) -> u64 {
    let regular =
        (requests * HOUR_S).div_ceil(REQUESTS_PER_HOUR).clamp(MIN_SYNC_INTERVAL_S, HOUR_S);
    match failures {
        0 => regular,
        _ => {
            let longest = Duration::from_secs(regular.max(MAX_BACKOFF_S));
            warpline_http::backoff(INITIAL_BACKOFF, failures - 1, longest).as_secs()
        }
    }
}

#[cfg(test)]
mod tests {
    use bitcoin::hashes::Hash as _;

    use super::*;

    #[test]
    fn syncs_stay_within_the_budget_and_an_hour_apart_at_most() {
        for requests in 1..=REQUESTS_PER_HOUR {
            assert!(
                requests * HOUR_S / poll_interval_s(requests, 0) <= REQUESTS_PER_HOUR,
                "{requests}"
            );
        }
        assert_eq!([poll_interval_s(12, 0), poll_interval_s(500, 0)], [772, HOUR_S]);
        assert_eq!([1, 2, 3, 99].map(|failures| poll_interval_s(1, failures)), [2, 4, 8, 600]);
    }

    #[test]
    fn a_late_poll_or_an_old_block_is_a_problem() {
        let failure = Some("no answer".to_owned());
        let sync_status =
            SyncStatus { synced_until: 20_000, failure, tip: Some((BlockHash::all_zeros(), 0)) };
        assert_eq!(sync_status.problem(10_000, Network::Bitcoin), None);
        assert!(sync_status.problem(11_000, Network::Bitcoin).unwrap().contains("no new block"));
        assert_eq!(sync_status.problem(11_000, Network::Regtest), None);
        assert!(sync_status.problem(20_000, Network::Regtest).unwrap().contains("no answer"));
    }
}
