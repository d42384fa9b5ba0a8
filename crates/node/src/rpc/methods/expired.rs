//! Unknown hashes on a node whose old blocks have expired.
//!
//! Such a node cannot tell an expired transaction from one that never existed. `null` would invite a payer to pay
//! again, so the answer is an error. Only a transaction that the node has recently taken is known to be newer.

use std::mem;

use alloy_primitives::{B256, map::B256Map};
use parking_lot::Mutex;
use warpline_storage::{StorageError, TransactionPlace};

use super::Call;
use crate::ChainView;

/// The node remembers between this many transactions and twice as many.
const GENERATION: usize = 100_000;

/// The head at the time when the node took each of the last transactions, in two generations.
#[derive(Debug, Default)]
pub(super) struct Taken(Mutex<[B256Map<u64>; 2]>);

impl Taken {
    pub(super) fn note(&self, view: &ChainView, hashes: impl Iterator<Item = B256>) {
        if view.stored().earliest_state() > 0 {
            let [new, old] = &mut *self.0.lock();
            new.extend(hashes.map(|hash| (hash, view.head().header.number)));
            if new.len() >= GENERATION {
                *old = mem::take(new);
            }
        }
    }
}

/// As [`ChainView::number`].
pub(super) fn block_number(view: &ChainView, hash: B256) -> Result<Option<u64>, StorageError> {
    view.number(hash)?
        .map_or_else(|| view.stored().require_hashes().map(|()| None), |it| Ok(Some(it)))
}

/// As [`ChainView::transaction`].
pub(super) fn transaction(
    call: &Call,
    view: &ChainView,
    hash: B256,
) -> Result<Option<TransactionPlace>, StorageError> {
    let place = view.transaction(hash)?;
    let (None, Err(expired)) = (place, view.stored().require_hashes()) else { return Ok(place) };
    let taken = call.node.taken.0.lock().iter().find_map(|it| it.get(&hash).copied());
    // A transaction leaves the pool only after the newest view has it.
    let is_newer = taken.is_some_and(|head| head >= view.complete_from())
        || call
            .context()
            .sequencer
            .as_ref()
            .is_some_and(|it| it.with_pool(|it| it.get(&hash).is_some()))
        || call.view().transaction(hash)?.is_some();
    if is_newer { Ok(None) } else { Err(expired) }
}
