//! Idempotency keys, which make it safe for a client to retry a request.

use bitcoin::hashes::{Hash as _, sha256};
use redb::{ReadableTable, TableDefinition, WriteTransaction};

use crate::store::StoreError;

/// Maps the hash of an `Idempotency-Key` to the request's hash, the created invoice or transfer,
/// and the Unix time.
pub(crate) const IDEMPOTENCY_KEYS: TableDefinition<'_, [u8; 32], ([u8; 32], u128, u64)> =
    TableDefinition::new("once");
/// How long an `Idempotency-Key` is remembered, in seconds.
pub(crate) const KEY_TTL_S: u64 = 7 * 24 * 3_600;

/// The timestamp of a key that never expires. Transfers use it, because a late retry would pay
/// twice.
pub(crate) const FOREVER: u64 = u64::MAX;

/// An idempotency key, with the request that it belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Once {
    /// The hash of the key that the client has chosen.
    pub key: sha256::Hash,
    /// The hash of the request.
    pub request: sha256::Hash,
}

/// Whether a request was made before.
pub(crate) enum KeyStatus {
    /// This is the first request with its key.
    New,
    /// The same request has made the invoice or transfer with this identifier.
    Repeated(u128),
    /// Another request had the same key.
    Reused,
}

/// Looks up a request at the time `now`, in Unix seconds.
pub(crate) fn find(
    known: &impl ReadableTable<[u8; 32], ([u8; 32], u128, u64)>,
    once: Once,
    now: u64,
) -> Result<KeyStatus, StoreError> {
    let first = known.get(once.key.to_byte_array())?.map(|entry| entry.value());
    Ok(match first {
        Some((_, _, at)) if now.saturating_sub(at) > KEY_TTL_S => KeyStatus::New,
        Some((request, id, _)) if request == once.request.to_byte_array() => {
            KeyStatus::Repeated(id)
        }
        Some(_) => KeyStatus::Reused,
        None => KeyStatus::New,
    })
}

/// Remembers that a request makes something with the identifier `id`, unless its key is known.
pub(crate) fn remember(
    transaction: &WriteTransaction,
    once: Once,
    id: u128,
    now: u64,
) -> Result<KeyStatus, StoreError> {
    let mut known = transaction.open_table(IDEMPOTENCY_KEYS)?;
    let seen = find(&known, once, now)?;
    if matches!(seen, KeyStatus::New) {
        known.insert(once.key.to_byte_array(), (once.request.to_byte_array(), id, now))?;
    }
    Ok(seen)
}

/// Removes the keys of requests from before a time in Unix seconds.
pub(crate) fn prune(transaction: &WriteTransaction, time: u64) -> Result<(), StoreError> {
    Ok(transaction.open_table(IDEMPOTENCY_KEYS)?.retain(|_, (.., at)| at >= time)?)
}
