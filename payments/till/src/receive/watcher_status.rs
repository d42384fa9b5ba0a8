//! The results of the [watchers'](crate::receive) polls, from which the shop's health follows.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};
use warpline_http::{RouteFailure, RouteFailures};

use crate::OtherNetwork;

/// How long a caller waits for the first poll of a network.
pub(super) const FIRST_POLL_TIMEOUT: Duration = Duration::from_secs(15);
/// The reported cause until the first poll has finished.
pub(super) const FIRST_POLL_PENDING: &str = "the first look is under way";
/// During an outage, the shop hands out addresses for this long after its last successful poll. No
/// invoice expires without a poll, so a short outage only delays the detection of a payment.
const OUTAGE_GRACE_S: u64 = 600;
/// A monitor counts as present for this many seconds after its request.
const MONITOR_S: u64 = 10;

/// What keeps a shop from working, and what soon will.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The payment methods that do not work now, with the cause. One sentence each.
    pub problems: Vec<String>,
    /// What the merchant should attend to soon.
    pub warnings: Vec<String>,
    /// The seconds since the last successful poll of the bitcoin network; `None` before the first.
    pub last_look_s: Option<u64>,
}

/// What the watchers have reported since the start of the shop.
#[derive(Debug, Default)]
pub(crate) struct WatcherStatus {
    bitcoin: watch::Sender<BitcoinStatus>,
    /// The failing routes of each bitcoin source.
    routes: Mutex<Vec<RouteFailures>>,
    /// The last error of each other failing watcher, by its description.
    others: Mutex<BTreeMap<String, String>>,
    warnings: Mutex<BTreeSet<String>>,
    /// Maps each warning to its cause.
    clearable_warnings: Mutex<BTreeMap<String, String>>,
    /// When the health was last asked for, in monotonic seconds.
    health_requested_at: AtomicU64,
}

#[derive(Clone, Debug, Default)]
struct BitcoinStatus {
    is_watched: bool,
    /// The time of the last successful poll, in monotonic seconds.
    polled_at: Option<u64>,
    /// Why the last poll has failed.
    failure: Option<String>,
    /// Present if no source follows the shop's network.
    other_network: Option<OtherNetwork>,
}

impl WatcherStatus {
    /// Marks the first poll of the bitcoin network as pending.
    pub(crate) fn start(&self) {
        self.bitcoin.send_replace(BitcoinStatus { is_watched: true, ..BitcoinStatus::default() });
    }

    /// Lets the health name the failing routes of these sources.
    pub(crate) fn set_sources(&self, routes: Vec<RouteFailures>) {
        *self.routes.lock() = routes;
    }

    fn route_failures(&self) -> Vec<RouteFailure> {
        self.routes.lock().iter().flat_map(RouteFailures::list).collect()
    }

    /// Records a successful poll of the bitcoin network.
    pub(crate) fn record_success(&self, now: u64) {
        let seen =
            BitcoinStatus { is_watched: true, polled_at: Some(now), ..BitcoinStatus::default() };
        if self.bitcoin.send_replace(seen).failure.is_some() {
            tracing::info!("bitcoin payments are visible again");
        }
    }

    /// Records a failed poll. The log contains only the first failure in a row.
    pub(crate) fn record_failure(&self, error: String, other_network: Option<OtherNetwork>) {
        let of_route = self.route_failures().into_iter().find(|failure| failure.cause == error);
        let error = of_route.map_or(error, |failure| failure.to_string());
        self.bitcoin.send_modify(|it| {
            if it.failure.is_none() {
                tracing::error!(%error, "cannot see bitcoin payments: trying again");
            }
            (it.failure, it.other_network) = (Some(error), other_network);
        });
    }

    /// Records the result of a poll for other `payments`, such as `payments on the chain`.
    pub(crate) fn record_poll(&self, payments: &str, outcome: &Result<(), impl ToString>) {
        let mut others = self.others.lock();
        match outcome {
            Ok(()) => others.remove(payments),
            Err(error) => others.insert(payments.to_owned(), error.to_string()),
        };
    }

    /// Tells the merchant something in the log, and in the health until the next start.
    pub(crate) fn warn(&self, warning: String) {
        if self.warnings.lock().insert(warning.clone()) {
            tracing::warn!("{warning}");
        }
    }

    /// Starts a warning, or ends it if there is no `cause`.
    pub(crate) fn set_warning(&self, warning: String, cause: Option<String>) {
        let mut clearable_warnings = self.clearable_warnings.lock();
        let was_known = clearable_warnings.remove(&warning).is_some();
        if let Some(cause) = cause {
            if !was_known {
                tracing::warn!("{warning}: {cause}");
            }
            clearable_warnings.insert(warning, cause);
        }
    }

    pub(crate) fn record_health_request(&self, now: u64) {
        self.health_requested_at.store(now, Ordering::Relaxed);
    }

    /// Whether a monitor has requested the health recently.
    pub(crate) fn is_monitored(&self, now: u64) -> bool {
        now.saturating_sub(self.health_requested_at.load(Ordering::Relaxed)) < MONITOR_S
    }

    /// The current outages and warnings. `now` is in monotonic seconds.
    pub(crate) fn health(&self, now: u64) -> Health {
        let BitcoinStatus { is_watched, polled_at, failure, .. } = self.bitcoin.borrow().clone();
        let is_starting = is_watched && polled_at.is_none();
        let failure = failure.or(is_starting.then(|| FIRST_POLL_PENDING.to_owned()));
        let outage =
            |payments: &str, cause: &str| format!("The shop cannot see {payments}: {cause}");
        let mut problems = Vec::from_iter(failure.map(|cause| outage("bitcoin payments", &cause)));
        problems.extend(self.others.lock().iter().map(|(payments, cause)| outage(payments, cause)));
        let mut warnings = Vec::from_iter(self.warnings.lock().iter().cloned());
        warnings.extend(
            self.clearable_warnings
                .lock()
                .iter()
                .map(|(warning, cause)| format!("{warning}: {cause}")),
        );
        let routes = self.route_failures().into_iter().map(|failure| failure.to_string());
        warnings
            .extend(routes.filter(|text| !problems.iter().any(|problem| problem.contains(text))));
        Health { problems, warnings, last_look_s: polled_at.map(|time| now.saturating_sub(time)) }
    }

    /// Waits for the result of the first poll of the bitcoin network, but not for long.
    pub(crate) async fn first_poll(&self) -> Result<(), OtherNetwork> {
        let mut bitcoin = self.bitcoin.subscribe();
        let is_over =
            |it: &BitcoinStatus| !it.is_watched || it.polled_at.is_some() || it.failure.is_some();
        drop(timeout(FIRST_POLL_TIMEOUT, bitcoin.wait_for(is_over)).await);
        bitcoin.borrow().other_network.clone().map_or(Ok(()), Err)
    }

    /// Whether the shop may give out an address at the time `now`; `None` without a watcher.
    pub(crate) fn allows_sales(&self, now: u64) -> Option<bool> {
        let BitcoinStatus { is_watched, polled_at, failure, .. } = &*self.bitcoin.borrow();
        let is_recent = |time| failure.is_none() || now.saturating_sub(time) < OUTAGE_GRACE_S;
        is_watched.then(|| polled_at.is_some_and(is_recent))
    }
}
