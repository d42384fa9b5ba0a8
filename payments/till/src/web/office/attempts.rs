//! Limits the attempts to guess a password.

use std::collections::HashMap;

use bitcoin::hashes::{Hash as _, sha256};
use parking_lot::Mutex;

/// The wrong passwords that one guesser may send in [`WINDOW_S`].
pub(super) const MAX_WRONG: u32 = 5;
const WINDOW_S: u64 = 15 * 60;

/// The attempts of each guesser, and the Unix second at which they are forgotten. Each entry has
/// cost a hash, so their number is limited.
#[derive(Debug, Default)]
pub(super) struct Attempts(Mutex<HashMap<sha256::Hash, (u32, u64)>>);

impl Attempts {
    /// Counts an attempt before its result is known, so that parallel requests gain nothing. Returns
    /// its number, or the seconds to wait.
    pub(super) fn count(&self, guesser: &str, now: u64) -> Result<u32, u64> {
        let mut all = self.0.lock();
        all.retain(|_, (_, end)| now < *end);
        let (count, end) = all.entry(key(guesser)).or_insert((0, now + WINDOW_S));
        if *count == MAX_WRONG {
            return Err(*end - now);
        }
        *count += 1;
        Ok(*count)
    }

    /// Takes back the attempt that had the right password. The wrong ones of others still count.
    pub(super) fn excuse(&self, guesser: &str) {
        if let Some((count, _)) = self.0.lock().get_mut(&key(guesser)) {
            *count = count.saturating_sub(1);
        }
    }
}

fn key(guesser: &str) -> sha256::Hash {
    sha256::Hash::hash(guesser.as_bytes())
}
