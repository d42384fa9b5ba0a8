//! Limits the attempts to guess a password.

use std::collections::HashMap;

use bitcoin::hashes::{Hash as _, sha256};
use parking_lot::Mutex;

/// The wrong passwords that one client may send in [`WINDOW_S`].
pub(super) const MAX_WRONG: u32 = 5;
const WINDOW_S: u64 = 15 * 60;

/// The number of attempts of each client, and the monotonic second at which that count expires. The
/// server computes a slow Argon2 hash for each attempt, which limits how many entries can arise
/// within one window.
#[derive(Debug, Default)]
pub(super) struct Attempts(Mutex<HashMap<sha256::Hash, (u32, u64)>>);

impl Attempts {
    /// Counts an attempt before its result is known, so that parallel requests gain nothing. Returns
    /// its number, or the seconds to wait.
    pub(super) fn count(&self, client: &str, now: u64) -> Result<u32, u64> {
        let mut all = self.0.lock();
        all.retain(|_, (_, end)| now < *end);
        let (count, end) = all.entry(key(client)).or_insert((0, now + WINDOW_S));
        if *count == MAX_WRONG {
            return Err(*end - now);
        }
        *count += 1;
        Ok(*count)
    }

    /// Takes a successful attempt off the count. The client's earlier failures still count.
    pub(super) fn undo_attempt(&self, client: &str) {
        if let Some((count, _)) = self.0.lock().get_mut(&key(client)) {
            *count = count.saturating_sub(1);
        }
    }
}

fn key(client: &str) -> sha256::Hash {
    sha256::Hash::hash(client.as_bytes())
}
