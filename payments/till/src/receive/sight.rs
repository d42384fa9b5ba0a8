//! What the watchers see, and since when they have not.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};

use crate::OtherNetwork;

/// How long a caller waits for the first look at a network.
pub(super) const FIRST_LOOK: Duration = Duration::from_secs(15);
/// Why the shop is blind before that look has ended.
pub(super) const UNDER_WAY: &str = "the first look is under way";
/// A blind shop gives out addresses until this many seconds after its last look. No invoice expires
/// unseen, so a short outage only delays the news of a payment.
const BLIND_SALES_S: u64 = 600;
/// A monitor counts as present for this many seconds after its request.
const MONITOR_S: u64 = 10;

/// What keeps a shop from working, and what soon will.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The ways to pay that do not work now, with the cause. One sentence each.
    pub problems: Vec<String>,
    /// What the merchant should attend to soon.
    pub warnings: Vec<String>,
    /// The seconds since the last successful look at the bitcoin network; `None` before the first.
    pub last_look_s: Option<u64>,
}

/// What the watchers have reported since the start of the shop.
#[derive(Debug, Default)]
pub(crate) struct Sight {
    bitcoin: watch::Sender<Bitcoin>,
    /// Why other networks are not visible, by the name of their payments.
    others: Mutex<BTreeMap<String, String>>,
    warnings: Mutex<BTreeSet<String>>,
    /// The warnings that can end, with their causes.
    notes: Mutex<BTreeMap<String, String>>,
    /// When the health was last asked for, in steady seconds.
    asked_at: AtomicU64,
}

#[derive(Clone, Debug, Default)]
struct Bitcoin {
    is_watched: bool,
    /// The time of the last successful look, in steady seconds.
    seen_at: Option<u64>,
    /// Why the last look has failed.
    failure: Option<String>,
    /// Present if no source follows the shop's network.
    other_network: Option<OtherNetwork>,
}

impl Sight {
    /// Notes that a watcher will look at the bitcoin network.
    pub(crate) fn start(&self) {
        self.bitcoin.send_replace(Bitcoin { is_watched: true, ..Bitcoin::default() });
    }

    /// Notes a successful look at the bitcoin network.
    pub(crate) fn saw(&self, now: u64) {
        let seen = Bitcoin { is_watched: true, seen_at: Some(now), ..Bitcoin::default() };
        if self.bitcoin.send_replace(seen).failure.is_some() {
            tracing::info!("bitcoin payments are visible again");
        }
    }

    /// Notes a failed look. The log contains only the first failure in a row.
    pub(crate) fn failed(&self, error: String, other_network: Option<OtherNetwork>) {
        self.bitcoin.send_modify(|it| {
            if it.failure.is_none() {
                tracing::error!(%error, "cannot see bitcoin payments: trying again");
            }
            (it.failure, it.other_network) = (Some(error), other_network);
        });
    }

    /// Notes the result of a look for other `payments`, such as `payments on the chain`.
    pub(crate) fn looked_for(&self, payments: &str, looked: &Result<(), impl ToString>) {
        let mut others = self.others.lock();
        match looked {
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
    pub(crate) fn note(&self, warning: String, cause: Option<String>) {
        let mut notes = self.notes.lock();
        let was_known = notes.remove(&warning).is_some();
        if let Some(cause) = cause {
            if !was_known {
                tracing::warn!("{warning}: {cause}");
            }
            notes.insert(warning, cause);
        }
    }

    pub(crate) fn note_monitor(&self, now: u64) {
        self.asked_at.store(now, Ordering::Relaxed);
    }

    /// Whether a program wants to know about the shop's health now.
    pub(crate) fn is_monitored(&self, now: u64) -> bool {
        now.saturating_sub(self.asked_at.load(Ordering::Relaxed)) < MONITOR_S
    }

    /// What the watchers cannot see at the time `now`.
    pub(crate) fn health(&self, now: u64) -> Health {
        let Bitcoin { is_watched, seen_at, failure, .. } = self.bitcoin.borrow().clone();
        let is_starting = is_watched && seen_at.is_none();
        let failure = failure.or(is_starting.then(|| UNDER_WAY.to_owned()));
        let blind =
            |payments: &str, cause: &str| format!("The shop cannot see {payments}: {cause}");
        let mut problems = Vec::from_iter(failure.map(|cause| blind("bitcoin payments", &cause)));
        problems.extend(self.others.lock().iter().map(|(payments, cause)| blind(payments, cause)));
        let mut warnings = Vec::from_iter(self.warnings.lock().iter().cloned());
        warnings
            .extend(self.notes.lock().iter().map(|(warning, cause)| format!("{warning}: {cause}")));
        Health { problems, warnings, last_look_s: seen_at.map(|time| now.saturating_sub(time)) }
    }

    /// Waits for the result of the first look at the bitcoin network, but not for long.
    pub(crate) async fn first_look(&self) -> Result<(), OtherNetwork> {
        let mut bitcoin = self.bitcoin.subscribe();
        let is_over = |it: &Bitcoin| !it.is_watched || it.seen_at.is_some() || it.failure.is_some();
        drop(timeout(FIRST_LOOK, bitcoin.wait_for(is_over)).await);
        bitcoin.borrow().other_network.clone().map_or(Ok(()), Err)
    }

    /// Whether the shop may give out an address at the time `now`; `None` without a watcher.
    pub(crate) fn allows_sales(&self, now: u64) -> Option<bool> {
        let Bitcoin { is_watched, seen_at, failure, .. } = &*self.bitcoin.borrow();
        let is_recent = |time| failure.is_none() || now.saturating_sub(time) < BLIND_SALES_S;
        is_watched.then(|| seen_at.is_some_and(is_recent))
    }
}
