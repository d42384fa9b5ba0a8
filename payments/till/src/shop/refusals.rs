//! Counts the requests that the API has refused. A web shop shows them only to its customers.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::Shop;
use crate::store::StoreError;

/// The number of refusals that raises a concern.
const REPEATED: u64 = 3;
/// The seconds without a refusal after which the count restarts.
const QUIET_S: u64 = 24 * 3_600;
/// An error can quote the request.
const MAX_REASON_CHARS: usize = 300;

/// By the identifier of the API key.
pub(super) type Refusals = Mutex<BTreeMap<String, Refused>>;

#[derive(Clone)]
pub(super) struct Refused {
    pub(super) count: u64,
    pub(super) reason: String,
    /// By the steady clock.
    at: u64,
}

impl Shop {
    pub(crate) fn note_refusal(&self, key: String, reason: &str) {
        let at = self.ledger().steady();
        let mut all = self.inner.refusals.lock();
        all.retain(|_, it| at.abs_diff(it.at) < QUIET_S);
        let count = all.get(&key).map_or(0, |it| it.count) + 1;
        let reason = reason.chars().filter(|it| !it.is_control()).take(MAX_REASON_CHARS).collect();
        all.insert(key, Refused { count, reason, at });
    }

    /// The refusals of the keys that still exist, by their labels.
    pub(super) fn repeated_refusals(&self) -> Result<BTreeMap<String, Refused>, StoreError> {
        let now = self.ledger().steady();
        let mut all = self.inner.refusals.lock().clone();
        all.retain(|_, it| it.count >= REPEATED && now.abs_diff(it.at) < QUIET_S);
        let keys = if all.is_empty() { Vec::new() } else { self.keys_with_ids()? };
        Ok(keys
            .into_iter()
            .filter_map(|(id, key)| Some((key.info.label, all.remove(&id)?)))
            .collect())
    }
}
