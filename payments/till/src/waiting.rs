//! What waits: pages for a change, threads for an answer, and watchers for their next look.

use std::{collections::HashMap, fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{Mutex as Turn, OwnedMutexGuard, watch},
    task::JoinError,
};

/// Runs a function on a thread that can wait.
pub(crate) async fn blocking<T: Send + 'static>(run: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(run).await.map_err(JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops the caller too.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// The time between a failure and the next attempt.
const RETRY: Duration = Duration::from_secs(5);

/// Repeated looks at a network. The log contains only the first failure in a row, and its end.
#[derive(Debug)]
pub(crate) struct Looks {
    what: &'static str,
    interval: Duration,
    is_failing: bool,
}

impl Looks {
    /// Looks for `what` after each `interval`.
    pub(crate) const fn new(what: &'static str, interval: Duration) -> Self {
        Self { what, interval, is_failing: false }
    }

    /// The time until the next look, after the result of the last one.
    pub(crate) fn pause(&mut self, looked: &Result<(), impl fmt::Display>) -> Duration {
        let what = self.what;
        match looked {
            Err(error) if !self.is_failing => {
                tracing::error!(%error, "cannot see {what}: trying again");
            }
            Ok(()) if self.is_failing => tracing::info!("{what} are visible again"),
            _ => {}
        }
        self.is_failing = looked.is_err();
        if self.is_failing { RETRY } else { self.interval }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Waiting {
    pages: Mutex<HashMap<u128, watch::Sender<()>>>,
    turns: Mutex<HashMap<u128, Arc<Turn<()>>>>,
}

impl Waiting {
    /// Returns a receiver that notices every later change of the invoice or transfer `id`.
    pub(crate) fn subscribe(&self, id: u128) -> watch::Receiver<()> {
        self.pages.lock().entry(id).or_insert_with(|| watch::Sender::new(())).subscribe()
    }

    /// Tells the pages of an invoice or transfer that it has changed.
    pub(crate) fn notify(&self, id: u128) {
        if let Some(sender) = self.pages.lock().get(&id) {
            sender.send_replace(());
        }
    }

    /// The invoices and transfers that a page shows.
    pub(crate) fn shown(&self) -> Vec<u128> {
        self.pages.lock().keys().copied().collect()
    }

    /// Forgets what no page shows any more.
    pub(crate) fn forget_closed(&self) {
        self.pages.lock().retain(|_, sender| sender.receiver_count() > 0);
        self.turns.lock().retain(|_, turn| Arc::strong_count(turn) > 1);
    }

    /// Waits until no other task has the turn of the invoice.
    pub(crate) async fn turn(&self, id: u128) -> OwnedMutexGuard<()> {
        let turn = Arc::clone(self.turns.lock().entry(id).or_default());
        turn.lock_owned().await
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
