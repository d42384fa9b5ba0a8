//! The background tasks beside LDK's own, and the node's health warnings.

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
    chain::{ChainSync, Source},
    clock::now,
    closes,
    invoices::{Invoices, MIN_JIT_PAYMENT},
    recover,
    relay::Relay,
    reserve::{Reserve, UNRESERVED_LIMIT},
    store::LdkStore,
};

const TICK: Duration = Duration::from_secs(1);
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The node counts as isolated after this long without a peer. A peer's restart can take that long.
const ISOLATION_GRACE: Duration = Duration::from_secs(20);
const INVOICE_CLEANUP_INTERVAL: Duration = Duration::from_secs(3_600);
/// The first and the longest time between two trials of the routes that fail.
const ROUTE_TRIAL_INTERVAL: Duration = Duration::from_secs(30);
const MAX_ROUTE_TRIAL_INTERVAL: Duration = Duration::from_secs(3_600);
const MAX_RECONNECT_BACKOFF: Duration = Duration::from_secs(60);
/// The time that the first snapshot of rapid gossip sync may take.
const FIRST_RGS_TIMEOUT: Duration = Duration::from_secs(120);
/// A snapshot counts as old after this time in seconds. Servers make one at least daily.
const MAX_RGS_AGE_S: u64 = 3 * 24 * 3_600;

/// The components that run beside LDK.
pub(crate) struct NodeServices {
    pub(crate) chain: ChainSync,
    pub(crate) invoices: Invoices,
    pub(crate) has_rapid_gossip: bool,
    /// Whether a request for rapid gossip sync (RGS) has succeeded or failed.
    pub(crate) has_attempted_rgs: Arc<AtomicBool>,
    /// Whether the node forwards payments only while it has its reserve.
    pub(crate) governs_forwarding: bool,
    pub(crate) started_at: Instant,
    /// Since when the node reaches none of its peers.
    pub(crate) isolated_since: parking_lot::Mutex<Option<Instant>>,
    pub(crate) ldk_store: Arc<LdkStore>,
    /// Keeps the loopback proxy between LDK and its chain source running.
    pub(crate) _relay: Relay,
}

/// Tries all routes of the chain source once, and then those that fail, less often the longer they do.
#[derive(Default)]
struct RouteTrials {
    /// The time of the last trial, and the number of failures after it.
    last: Option<(Instant, usize)>,
    backoff: Duration,
}

impl RouteTrials {
    fn run_if_due(&mut self, source: &Source) {
        if let Some((at, failures)) = self.last {
            // After an outage, the first success must soon clear the other failures too.
            if source.failures().len() != failures {
                self.backoff = Duration::ZERO;
            }
            if at.elapsed() < self.backoff {
                return;
            }
        }
        source.try_routes(self.last.is_some());
        self.backoff = warpline_http::backoff(self.backoff, 1, MAX_ROUTE_TRIAL_INTERVAL)
            .max(ROUTE_TRIAL_INTERVAL);
        self.last = Some((Instant::now(), source.failures().len()));
    }
}

impl NodeServices {
    /// The tasks end when the node is stopped or dropped.
    pub(crate) fn spawn_background_tasks(self: &Arc<Self>, node: &Arc<Node>) -> io::Result<()> {
        self.spawn_periodic(node, "lightning blocks", |services, node| {
            services.chain.poll(node);
            TICK
        })?;
        self.spawn_periodic(node, "lightning fees", |services, _| {
            services.chain.fees.refresh_if_due();
            TICK
        })?;
        let mut trials = RouteTrials::default();
        self.spawn_periodic(node, "lightning routes", move |services, _| {
            trials.run_if_due(&services.chain.source);
            ROUTE_TRIAL_INTERVAL
        })?;
        let mut logged = HashSet::new();
        self.spawn_periodic(node, "lightning warnings", move |services, node| {
            services.check_peers(node);
            services.log_new_warnings(node, &mut logged);
            HEALTH_CHECK_INTERVAL
        })?;
        self.spawn_periodic(node, "lightning invoices", |services, node| {
            services.remove_expired_invoices(node, now());
            INVOICE_CLEANUP_INTERVAL
        })?;
        if self.governs_forwarding {
            self.spawn_periodic(node, "lightning reserve", |services, node| {
                services.invoices.reserve(node).govern_forwarding(node);
                TICK
            })?;
        }
        let mut delay = TICK;
        self.spawn_periodic(node, "lightning provider", move |services, node| {
            let is_connected = services.invoices.lsp.as_ref().is_none_or(|it| it.connect(node));
            delay = if is_connected {
                TICK
            } else {
                warpline_http::backoff(delay, 1, MAX_RECONNECT_BACKOFF)
            };
            delay
        })
    }

    /// Runs `work` periodically. It returns the delay until its next run. Each task has a thread,
    /// because each can block for long.
    fn spawn_periodic(
        self: &Arc<Self>,
        node: &Arc<Node>,
        name: &str,
        mut work: impl FnMut(&Self, &Node) -> Duration + Send + 'static,
    ) -> io::Result<()> {
        let (services, node): (_, Weak<Node>) = (Arc::clone(self), Arc::downgrade(node));
        // LDK Node needs a runtime around some of its calls.
        let runtime = Handle::try_current().ok();
        let run = move || {
            let _context = runtime.as_ref().map(Handle::enter);
            let mut next = Instant::now();
            while node.strong_count() > 0 && !services.chain.is_stopped.load(Relaxed) {
                if Instant::now() >= next
                    && let Some(node) = node.upgrade().filter(|it| it.status().is_running)
                {
                    let delay = work(&services, &node);
                    next = Instant::now() + delay;
                }
                thread::sleep(TICK);
            }
        };
        thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
    }

    /// Removes the invoices that nobody can pay at the Unix time `now` from LDK's list, which is in memory.
    pub(crate) fn remove_expired_invoices(&self, node: &Node, now: u64) {
        let expired = self.invoices.take_expired(node, now).into_iter();
        for id in expired.take_while(|_| !self.chain.is_stopped.load(Relaxed)) {
            if let Err(error) = node.remove_payment(&id) {
                tracing::debug!(%error, "an expired invoice remains");
            }
        }
    }

    fn check_peers(&self, node: &Node) {
        let channels = node.list_channels();
        let lacks_peers = self.invoices.lsp.as_ref().map_or_else(
            || channels.iter().any(|it| it.is_channel_ready),
            |it| it.is_unreachable(),
        );
        let mut since = self.isolated_since.lock();
        *since = (lacks_peers && !channels.iter().any(|it| it.is_usable))
            .then(|| since.unwrap_or_else(Instant::now));
    }

    pub(crate) fn isolation_problem(&self) -> Option<String> {
        let text =
            "The Lightning node reaches none of its peers, so it can neither receive nor send.";
        self.isolated_since
            .lock()
            .filter(|it| it.elapsed() > ISOLATION_GRACE)
            .map(|_| text.to_owned())
    }

    /// Logs each problem and warning when it appears. A changed amount does not make it a new one.
    fn log_new_warnings(&self, node: &Node, logged: &mut HashSet<String>) {
        let problem =
            self.chain.problem().filter(|_| self.started_at.elapsed() >= HEALTH_CHECK_INTERVAL);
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
            self.liquidity_warning(node),
            self.anchor_reserve_warning(node),
            self.gossip_warning(node),
            closes::warning(node),
            recover::warning(&self.ldk_store),
        ];
        let of_provider = self.invoices.lsp.iter().flat_map(|it| it.warnings());
        let of_sources = [self.chain.source.warnings(), self.chain.fees.warnings()].concat();
        own.into_iter().flatten().chain(of_provider).chain(of_sources).collect()
    }

    fn liquidity_warning(&self, node: &Node) -> Option<String> {
        let (channels, has_provider) = (node.list_channels(), self.invoices.lsp.is_some());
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
        (free < Msat::from_sat(size / 5).max(MIN_JIT_PAYMENT)).then(|| {
            format!(
                "The Lightning channels can receive only {free} more. Send money out with `till send`, \
                 or {advice}."
            )
        })
    }

    fn anchor_reserve_warning(&self, node: &Node) -> Option<String> {
        let reserve = self.invoices.reserve(node);
        let Reserve { sat, required_sat } = reserve;
        let refuses_channels = self.invoices.per_channel_reserve_sats > 0;
        let is_needed = refuses_channels || !node.list_channels().is_empty();
        let refusal = if refuses_channels { " It refuses new channels." } else { "" };
        (is_needed && !reserve.is_funded()).then(|| {
            format!(
                "The Lightning node has {sat} of {required_sat} sat in reserve, so it may be unable to raise \
                 the fee of a forced close. It forwards nothing, and limits its open invoices to \
                 {UNRESERVED_LIMIT}.{refusal} Add coins with `till reserve`."
            )
        })
    }

    fn gossip_warning(&self, node: &Node) -> Option<String> {
        let text = if self.has_rapid_gossip {
            let snapshot = node.status().latest_rgs_snapshot_timestamp;
            let is_old = snapshot.is_none_or(|it| it + MAX_RGS_AGE_S < now());
            let is_due = self.has_attempted_rgs.load(Relaxed)
                || self.started_at.elapsed() > FIRST_RGS_TIMEOUT;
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
