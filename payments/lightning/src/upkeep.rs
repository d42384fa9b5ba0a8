//! The regular work beside LDK's own, and the warnings that come from it.

use std::{
    collections::HashSet,
    io,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use ldk_node::Node;
use tokio::runtime::Handle;
use warpline_money::Msat;

use crate::{
    chain::{Chain, now},
    closes,
    invoices::{Invoices, MIN_FIRST},
    options::RESERVE_SAT,
    recover,
    relay::Relay,
    store::LdkStore,
};

const TICK: Duration = Duration::from_secs(1);
/// The time between two looks for new warnings.
const REPORT: Duration = Duration::from_secs(10);
/// A peer may need this long for a restart.
const MAX_ALONE: Duration = Duration::from_secs(20);
/// The time between two looks for unpaid invoices.
const CLEAN: Duration = Duration::from_secs(3_600);
/// The longest pause between two attempts to reach the provider.
const MAX_RECONNECT: Duration = Duration::from_secs(60);
/// The time that the first snapshot of rapid gossip sync may take.
const FIRST_SNAPSHOT: Duration = Duration::from_secs(120);
/// A snapshot counts as old after this time in seconds. Servers make one at least daily.
const OLD_SNAPSHOT_S: u64 = 3 * 24 * 3_600;

/// What a running node has beside LDK.
pub(crate) struct Parts {
    pub(crate) chain: Chain,
    pub(crate) invoices: Invoices,
    pub(crate) has_rapid_gossip: bool,
    pub(crate) has_asked_for_gossip: Arc<AtomicBool>,
    pub(crate) per_channel_reserve_sats: u64,
    pub(crate) started_at: Instant,
    /// Since when the node reaches none of its peers.
    pub(crate) alone_since: parking_lot::Mutex<Option<Instant>>,
    pub(crate) data: Arc<LdkStore>,
    pub(crate) _relay: Option<Relay>,
}

impl Parts {
    /// Starts the regular work. It ends when the node is stopped for good, or dropped.
    pub(crate) fn keep_up(self: &Arc<Self>, node: &Arc<Node>) -> io::Result<()> {
        self.repeat(node, "lightning blocks", |parts, node| {
            parts.chain.look(node);
            TICK
        })?;
        let mut logged = HashSet::new();
        self.repeat(node, "lightning warnings", move |parts, node| {
            parts.look_at_peers(node);
            parts.report(node, &mut logged);
            REPORT
        })?;
        self.repeat(node, "lightning invoices", |parts, node| {
            parts.forget_unpaid(node, now());
            CLEAN
        })?;
        let mut pause = TICK;
        self.repeat(node, "lightning provider", move |parts, node| {
            let is_connected = parts.invoices.supplier.as_ref().is_none_or(|it| it.connect(node));
            pause = if is_connected { TICK } else { (pause * 2).min(MAX_RECONNECT) };
            pause
        })
    }

    /// Repeats `work`, which returns the pause before its next turn. Each kind of work has a thread,
    /// because each can wait for long.
    fn repeat(
        self: &Arc<Self>,
        node: &Arc<Node>,
        name: &str,
        mut work: impl FnMut(&Self, &Node) -> Duration + Send + 'static,
    ) -> io::Result<()> {
        let (parts, node): (_, Weak<Node>) = (Arc::clone(self), Arc::downgrade(node));
        // LDK Node needs a runtime around some of its calls.
        let runtime = Handle::try_current().ok();
        let run = move || {
            let _context = runtime.as_ref().map(Handle::enter);
            let mut next = Instant::now();
            while node.strong_count() > 0 && !parts.chain.is_stopped.load(Relaxed) {
                if Instant::now() >= next
                    && let Some(node) = node.upgrade().filter(|it| it.status().is_running)
                {
                    let pause = work(&parts, &node);
                    next = Instant::now() + pause;
                }
                thread::sleep(TICK);
            }
        };
        thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
    }

    /// Removes the invoices that nobody can pay at the Unix time `now` from LDK's list, which is in memory.
    pub(crate) fn forget_unpaid(&self, node: &Node, now: u64) {
        let expired = self.invoices.take_expired(node, now).into_iter();
        for id in expired.take_while(|_| !self.chain.is_stopped.load(Relaxed)) {
            if let Err(error) = node.remove_payment(&id) {
                tracing::debug!(%error, "an expired invoice remains");
            }
        }
    }

    fn look_at_peers(&self, node: &Node) {
        let channels = node.list_channels();
        let lacks_peers = self
            .invoices
            .supplier
            .as_ref()
            .map_or_else(|| channels.iter().any(|it| it.is_channel_ready), |it| it.is_absent());
        let mut since = self.alone_since.lock();
        *since = (lacks_peers && !channels.iter().any(|it| it.is_usable))
            .then(|| since.unwrap_or_else(Instant::now));
    }

    pub(crate) fn isolation(&self) -> Option<String> {
        let text =
            "The Lightning node reaches none of its peers, so it can neither receive nor send.";
        self.alone_since.lock().filter(|it| it.elapsed() > MAX_ALONE).map(|_| text.to_owned())
    }

    /// Logs each problem and warning when it appears. A changed amount does not make it a new one.
    fn report(&self, node: &Node, logged: &mut HashSet<String>) {
        let problem = self.chain.problem().filter(|_| self.started_at.elapsed() >= REPORT);
        let before = std::mem::take(logged);
        for text in problem.into_iter().chain(self.warnings(node)) {
            let kind = text.replace(|it: char| it.is_ascii_digit() || it == '.', "");
            if !before.contains(&kind) {
                tracing::warn!("{text}");
            }
            logged.insert(kind);
        }
    }

    /// What the merchant should attend to soon. One sentence each.
    pub(crate) fn warnings(&self, node: &Node) -> Vec<String> {
        let own = [
            self.capacity(node),
            self.reserve(node),
            self.gossip(node),
            closes::warning(node),
            recover::warning(&self.data),
        ];
        let of_provider = self.invoices.supplier.iter().flat_map(|it| it.warnings());
        own.into_iter().flatten().chain(of_provider).collect()
    }

    fn capacity(&self, node: &Node) -> Option<String> {
        let (channels, has_provider) = (node.list_channels(), self.invoices.supplier.is_some());
        if channels.is_empty() {
            let text = "The Lightning node has no channel, and can receive nothing until another node \
                        opens one.";
            return (!has_provider).then(|| text.to_owned());
        }
        let free: Msat = channels.iter().map(|it| Msat::new(it.inbound_capacity_msat)).sum();
        let size: u64 = channels.iter().map(|it| it.channel_value_sats).sum();
        let advice = match has_provider {
            true => {
                "pay yourself a larger amount with `till receive`, so that the provider opens a channel"
            }
            false => "let another node open a channel",
        };
        (free < Msat::from_sat(size / 5).max(MIN_FIRST)).then(|| {
            format!(
                "The Lightning channels can receive only {free} more. Send money out with `till send`, \
                 or {advice}."
            )
        })
    }

    fn reserve(&self, node: &Node) -> Option<String> {
        let channels = node.list_channels().len() as u64;
        let needed = match self.per_channel_reserve_sats {
            0 => RESERVE_SAT * channels.min(1),
            each => each.saturating_mul(channels.max(1)),
        };
        let coins = node.list_balances().total_onchain_balance_sats;
        let refusal =
            if self.per_channel_reserve_sats > 0 { ", and refuses new channels" } else { "" };
        (coins < needed).then(|| {
            format!(
                "The Lightning node has {coins} of {needed} sat in reserve, so it may be unable to raise \
                 the fee of a forced close{refusal}. Add coins with `till reserve`."
            )
        })
    }

    fn gossip(&self, node: &Node) -> Option<String> {
        let text = if self.has_rapid_gossip {
            let snapshot = node.status().latest_rgs_snapshot_timestamp;
            let is_old = snapshot.is_none_or(|it| it + OLD_SNAPSHOT_S < now());
            let is_due = self.has_asked_for_gossip.load(Relaxed)
                || self.started_at.elapsed() > FIRST_SNAPSHOT;
            (is_old && is_due).then_some(
                "The server at `rapid_gossip_sync` has sent no recent routes, so payments may fail.",
            )
        } else {
            self.chain.is_pruned.load(Relaxed).then_some(
                "The bitcoin node is pruned, so the Lightning node does not learn older channels, and \
                 payments may find no route. Set `rapid_gossip_sync` under [lightning].",
            )
        };
        text.map(str::to_owned)
    }
}
