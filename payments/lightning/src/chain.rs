//! Keeps the node at the newest block, and knows when it is not there.
//!
//! LDK polls Bitcoin Core by itself. With servers, this module decides when LDK
//! syncs, because public servers ban clients that ask often.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{SystemTime, UNIX_EPOCH},
};

use bitcoin::{BlockHash, Network};
use ldk_node::{
    Node, PendingSweepBalance,
    payment::{PaymentDetails, PaymentKind, PaymentStatus},
};
use parking_lot::Mutex;

use crate::{servers::Servers, upstream::Core};

/// The requests that an idle node sends to a server in an average hour, without retries.
const BUDGET: u64 = 60;
const HOUR_S: u64 = 3_600;
/// The shortest pause between two regular syncs with a server, in seconds.
const MIN_PAUSE_S: u64 = 300;
/// The first pause after a failed sync, in seconds. It doubles up to [`MAX_RETRY_S`].
const RETRY_S: u64 = 2;
const MAX_RETRY_S: u64 = 600;
/// The time between two looks for a new block while money waits for one, in seconds.
const PEEK_S: u64 = 10;
/// The time between two questions to Bitcoin Core, in seconds.
const CORE_S: u64 = 2;
/// The node counts as behind if a look at Bitcoin Core is this late, in seconds.
const CORE_GRACE_S: u64 = 60;
/// The same for servers.
const SERVER_GRACE_S: u64 = 300;
/// A source of the main network that shows no new block for this time has lost its peers, in seconds.
const MAX_BLOCK_AGE_S: u64 = 3 * HOUR_S;

/// Where a running node gets its blocks.
pub(crate) enum Source {
    Core(Arc<Core>),
    Servers(Arc<Servers>),
}

/// What a node knows about the bitcoin network.
pub(crate) struct Chain {
    source: Source,
    network: Network,
    sight: Mutex<Sight>,
    /// Locked during each look, so that the node does not stop in the middle of a sync.
    schedule: Mutex<Schedule>,
    pub(crate) is_pruned: AtomicBool,
    pub(crate) is_stopped: AtomicBool,
}

/// The result of the looks so far. Times are Unix seconds, because they go on while the machine sleeps.
#[derive(Default)]
struct Sight {
    /// Until then, the node counts as being at the newest block.
    good_until: u64,
    /// Why the last look has failed.
    failure: Option<String>,
    /// The newest block, and when it appeared.
    newest: Option<(BlockHash, u64)>,
}

/// When to look again, in Unix seconds.
#[derive(Default)]
struct Schedule {
    next: u64,
    /// The number of failed syncs in a row.
    failures: u32,
    next_peek: u64,
    /// The last result of [`waiting`], and when it has changed.
    waiting: ([usize; 4], u64),
    /// The number of transactions that were sent before the last sync.
    broadcasts: u64,
    /// The height of Bitcoin Core at the last look.
    height: Option<u32>,
}

impl Chain {
    pub(crate) fn new(source: Source, network: Network) -> Self {
        let (sight, schedule, is_pruned, is_stopped) = Default::default();
        Self { source, network, sight, schedule, is_pruned, is_stopped }
    }

    /// Why the node may lack the newest block.
    pub(crate) fn problem(&self) -> Option<String> {
        self.sight.lock().problem(now(), self.network)
    }

    /// Whether a look has ended with a result, good or bad.
    pub(crate) fn has_looked(&self) -> bool {
        let sight = self.sight.lock();
        sight.good_until > now() || sight.failure.is_some()
    }

    /// Ends the looks, and waits for a sync that is under way.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
        drop(self.schedule.try_lock_for(std::time::Duration::from_secs(10)));
    }

    /// Does what is due.
    pub(crate) fn look(&self, node: &Node) {
        let mut schedule = self.schedule.lock();
        if self.is_stopped.load(Relaxed) {
            return;
        }
        match &self.source {
            Source::Core(core) if now() >= schedule.next => self.ask(core, node, &mut schedule),
            Source::Core(_) => {}
            Source::Servers(servers) => {
                if schedule.is_due(servers, node) {
                    self.sync(servers, node, &mut schedule);
                }
            }
        }
        let hash = node.status().current_best_block.block_hash;
        let mut sight = self.sight.lock();
        if sight.newest.is_none_or(|(known, _)| known != hash) {
            sight.newest = Some((hash, now()));
        }
    }

    /// Fetches new blocks before a payment. Other nodes refuse a payment whose deadline was counted
    /// from an old block.
    pub(crate) fn catch_up(&self, node: &Node) {
        if let Source::Servers(servers) = &self.source
            && has_new_block(servers, node)
        {
            self.sync(servers, node, &mut self.schedule.lock());
        }
    }

    fn ask(&self, core: &Core, node: &Node, schedule: &mut Schedule) {
        let blocks = core.blocks();
        let mut sight = self.sight.lock();
        sight.failure = blocks.as_ref().err().map(ToString::to_string);
        if let Ok(blocks) = blocks {
            self.is_pruned.store(blocks.is_pruned, Relaxed);
            // LDK learns of a block a moment after this look.
            let last = schedule.height.replace(blocks.height).unwrap_or(blocks.height);
            if node.status().current_best_block.height >= last.min(blocks.height) {
                sight.good_until = now() + CORE_GRACE_S;
            }
        }
        schedule.next = now() + CORE_S;
    }

    fn sync(&self, servers: &Servers, node: &Node, schedule: &mut Schedule) {
        let (start, before) = (now(), servers.requests.load(Relaxed));
        schedule.broadcasts = servers.broadcasts.load(Relaxed);
        let synced = node.sync_wallets();
        let status = node.status();
        servers.height.store(status.current_best_block.height, Relaxed);
        let requests = match servers.requests.load(Relaxed) - before {
            // Behind a proxy, LDK asks the server directly.
            0 => 8 + 4 * node.list_channels().len() as u64,
            counted => counted,
        };
        schedule.failures = if synced.is_ok() { 0 } else { schedule.failures.saturating_add(1) };
        schedule.next = now() + pause_s(requests, schedule.failures);
        let mut sight = self.sight.lock();
        let cause = || servers.failure.lock().clone();
        sight.failure = synced.err().map(|error| cause().unwrap_or_else(|| error.to_string()));
        // The channels are safe even if the sync of the wallet, which comes last, has failed.
        if status.latest_lightning_wallet_sync_timestamp.is_some_and(|it| it >= start) {
            sight.good_until = schedule.next + SERVER_GRACE_S;
        }
    }
}

impl Sight {
    fn problem(&self, now: u64, network: Network) -> Option<String> {
        let is_stale = |(_, since): (_, u64)| now > since + MAX_BLOCK_AGE_S;
        let cause = if now >= self.good_until {
            self.failure.as_deref().unwrap_or("it has not caught up with its source of blocks")
        } else if network == Network::Bitcoin && self.newest.is_some_and(is_stale) {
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
        if self.failures > 0 || now < self.next_peek {
            return false;
        }
        self.next_peek = now + PEEK_S;
        let waiting = waiting(node);
        if waiting != self.waiting.0 {
            self.waiting = (waiting, now);
        }
        // A forced close waits for days. The regular syncs are enough for that.
        let is_urgent = waiting != [0; 4] && now < self.waiting.1 + HOUR_S;
        // The wallet learns of its own transaction only from the server.
        servers.broadcasts.load(Relaxed) != self.broadcasts
            || (is_urgent && has_new_block(servers, node))
    }
}

fn has_new_block(servers: &Servers, node: &Node) -> bool {
    servers.tip().is_ok_and(|tip| tip != node.status().current_best_block.block_hash)
}

/// What waits for blocks: channels that open or close, claims of closed channels, sweeps, and
/// transactions of the wallet.
fn waiting(node: &Node) -> [usize; 4] {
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

/// The pause after a sync with this many requests, in seconds. It is never longer than an hour,
/// whatever that costs: the node has 144 blocks to answer an old state of a channel.
fn pause_s(requests: u64, failures: u32) -> u64 {
    let regular = (requests * HOUR_S / BUDGET).clamp(MIN_PAUSE_S, HOUR_S);
    match failures {
        0 => regular,
        _ => (RETRY_S << (failures - 1).min(16)).min(regular.max(MAX_RETRY_S)),
    }
}

/// The time in Unix seconds.
pub(crate) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use bitcoin::hashes::Hash as _;

    use super::*;

    #[test]
    fn syncs_stay_within_the_budget_and_an_hour_apart_at_most() {
        for requests in 1..=BUDGET {
            assert!(requests * HOUR_S / pause_s(requests, 0) <= BUDGET, "{requests}");
        }
        assert_eq!([pause_s(12, 0), pause_s(500, 0)], [720, HOUR_S]);
        assert_eq!([1, 2, 3, 99].map(|failures| pause_s(1, failures)), [2, 4, 8, 600]);
    }

    #[test]
    fn a_late_look_or_an_old_block_is_a_problem() {
        let failure = Some("no answer".to_owned());
        let sight =
            Sight { good_until: 20_000, failure, newest: Some((BlockHash::all_zeros(), 0)) };
        assert_eq!(sight.problem(10_000, Network::Bitcoin), None);
        assert!(sight.problem(11_000, Network::Bitcoin).unwrap().contains("no new block"));
        assert_eq!(sight.problem(11_000, Network::Regtest), None);
        assert!(sight.problem(20_000, Network::Regtest).unwrap().contains("no answer"));
    }
}
