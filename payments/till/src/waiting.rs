//! Async helpers: blocking calls, poll intervals, and subscriptions and locks by identifier.

use std::{collections::HashMap, fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{Mutex as AsyncMutex, OwnedMutexGuard, watch},
    task::JoinError,
};

/// Runs a function on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(run: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(run).await.map_err(JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops the caller too.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// The time between a failure and the next attempt.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Paces a polling loop. It logs only the first of consecutive failures, and the recovery.
#[derive(Debug)]
pub(crate) struct Poller {
    what: &'static str,
    interval: Duration,
    is_failing: bool,
}

impl Poller {
    /// `what` names the polled subject in the log.
    pub(crate) const fn new(what: &'static str, interval: Duration) -> Self {
        Self { what, interval, is_failing: false }
    }

    /// The time until the next poll, after the result of the last one.
    pub(crate) fn next_delay(&mut self, outcome: &Result<(), impl fmt::Display>) -> Duration {
        let what = self.what;
        match outcome {
            Err(error) if !self.is_failing => {
                tracing::error!(%error, "cannot see {what}: trying again");
            }
            Ok(()) if self.is_failing => tracing::info!("{what} are visible again"),
            _ => {}
        }
        self.is_failing = outcome.is_err();
        if self.is_failing { RETRY_DELAY } else { self.interval }
    }
}

/// Change subscriptions and async locks, keyed by the identifier of an invoice or another record.
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    subscribers: Mutex<HashMap<u128, watch::Sender<()>>>,
    locks: Mutex<HashMap<u128, Arc<AsyncMutex<()>>>>,
}

/// The subject that changes with each invoice.
pub(crate) const ANY_SALE: u128 = 0;

impl Waiting {
    /// Returns a receiver that notices every later change of the invoice or transfer `id`.
    pub(crate) fn subscribe(&self, id: u128) -> watch::Receiver<()> {
        self.subscribers.lock().entry(id).or_insert_with(|| watch::Sender::new(())).subscribe()
    }

    /// Tells the pages of an invoice or transfer that it has changed.
    pub(crate) fn notify(&self, id: u128) {
        if let Some(sender) = self.subscribers.lock().get(&id) {
            sender.send_replace(());
        }
    }

    /// The invoices and transfers that have subscribers.
    pub(crate) fn subscribed_ids(&self) -> Vec<u128> {
        self.subscribers.lock().keys().copied().collect()
    }

    /// Removes the channels without subscribers, and the unused locks.
    pub(crate) fn prune_unused(&self) {
        self.subscribers.lock().retain(|_, sender| sender.receiver_count() > 0);
        self.locks.lock().retain(|_, mutex| Arc::strong_count(mutex) > 1);
    }

    /// Acquires the lock of the invoice, transfer or other object `id`.
    pub(crate) async fn lock_id(&self, id: u128) -> OwnedMutexGuard<()> {
        let mutex = Arc::clone(self.locks.lock().entry(id).or_default());
        mutex.lock_owned().await
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::pin,
        task::{Context, Waker},
    };

    use super::*;

    #[test]
    fn work_that_a_shutdown_cancels_is_no_panic() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let handle = runtime.handle().clone();
        drop(runtime);
        let _context = handle.enter();
        assert!(pin!(blocking(|| ())).poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }
}
