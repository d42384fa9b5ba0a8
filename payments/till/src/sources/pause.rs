//! The pauses that Esplora servers ask for. A server limits a whole machine, so the shop and its Lightning node share them.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// The Lightning node must see blocks, so it obeys no longer pause.
const LONGEST: Duration = Duration::from_secs(600);

static ENDS: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());

/// The pause of the server with this URL. It holds for reads: a transaction cannot wait.
#[doc(hidden)]
pub struct ServerPause<'a>(pub &'a str);

impl ServerPause<'_> {
    pub fn rest(&self) -> Option<Duration> {
        ENDS.lock().get(self.0.trim_end_matches('/'))?.checked_duration_since(Instant::now())
    }

    /// Takes the `Retry-After` of a refusal.
    pub fn note(&self, asked: Option<Duration>) {
        ENDS.lock().extend(
            asked.map(|it| {
                (self.0.trim_end_matches('/').to_owned(), Instant::now() + it.min(LONGEST))
            }),
        );
    }
}
