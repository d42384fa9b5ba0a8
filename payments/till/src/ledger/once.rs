//! Requests that a client can repeat.

use bitcoin::hashes::{Hash as _, sha256};
use redb::{ReadableTable, TableDefinition, WriteTransaction};

use crate::store::StoreError;

/// What requests with an `Idempotency-Key` have made: the hash of the request, the identifier of
/// the new invoice or transfer, and the time. The keys are hashes, too.
pub(crate) const ONCE: TableDefinition<'_, [u8; 32], ([u8; 32], u128, u64)> =
    TableDefinition::new("once");
/// How long an `Idempotency-Key` is remembered, in seconds.
const ONCE_S: u64 = 7 * 24 * 3_600;

/// The time of a request that is never forgotten, because it has sent money.
pub(crate) const FOREVER: u64 = u64::MAX;

/// Identifies a request that can be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Once {
    /// The hash of the key that the client has chosen.
    pub key: sha256::Hash,
    /// The hash of the request.
    pub request: sha256::Hash,
}

/// Whether a request was made before.
pub(crate) enum Seen {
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
) -> Result<Seen, StoreError> {
    let first = known.get(once.key.to_byte_array())?.map(|entry| entry.value());
    Ok(match first {
        Some((_, _, at)) if now.saturating_sub(at) > ONCE_S => Seen::New,
        Some((request, id, _)) if request == once.request.to_byte_array() => Seen::Repeated(id),
        Some(_) => Seen::Reused,
        None => Seen::New,
    })
}

/// Remembers that a request makes something with the identifier `id`, unless its key is known.
pub(crate) fn remember(
    transaction: &WriteTransaction,
    once: Once,
    id: u128,
    now: u64,
) -> Result<Seen, StoreError> {
    let mut known = transaction.open_table(ONCE)?;
    let seen = find(&known, once, now)?;
    if matches!(seen, Seen::New) {
        known.insert(once.key.to_byte_array(), (once.request.to_byte_array(), id, now))?;
    }
    Ok(seen)
}

/// Removes the keys of requests from before a time in Unix seconds.
pub(crate) fn prune(transaction: &WriteTransaction, time: u64) -> Result<(), StoreError> {
    Ok(transaction.open_table(ONCE)?.retain(|_, (.., at)| at >= time)?)
}
