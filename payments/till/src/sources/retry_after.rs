//! The `Retry-After` deadlines of Esplora servers. A rate limit covers the whole machine, so the
//! shop and its Lightning node share them.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// The cap on `Retry-After`, because the Lightning node must keep watching the chain.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(600);

static BLOCKED_UNTIL: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());

/// The backoff of the server with this URL. It applies to reads only, because a broadcast cannot
/// wait.
pub struct ServerPause<'a>(pub &'a str);

impl ServerPause<'_> {
    /// The time until the server may be asked again; `None` if there is no backoff.
    pub fn rest(&self) -> Option<Duration> {
        BLOCKED_UNTIL
            .lock()
            .get(self.0.trim_end_matches('/'))?
            .checked_duration_since(Instant::now())
    }

    /// Records the `Retry-After` of a response.
    pub fn note(&self, retry_after: Option<Duration>) {
        if let Some(delay) = retry_after {
            let until = Instant::now() + delay.min(MAX_RETRY_AFTER);
            BLOCKED_UNTIL.lock().insert(self.0.trim_end_matches('/').to_owned(), until);
        }
    }
}
