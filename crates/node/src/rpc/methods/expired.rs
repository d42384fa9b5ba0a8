//! Unknown hashes on a node that lacks old blocks, after an expiry or a start from a snapshot.
//!
//! Such a node cannot tell an old transaction from one that never existed. `null` would invite a payer to pay
//! again, so the answer is an error, unless the node has recently taken the transaction, or its upstream node knows better.

use std::{mem, sync::Arc};

use alloy_primitives::{B256, U64, map::B256Map};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::json;
use warpline_storage::{StorageError, StorageErrorKind, TransactionPlace};

use super::{Answer, Call, Fault, Node, RpcError, Weight};
use crate::{
    ChainView,
    follow::{BlockMaker, range::ask},
};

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

/// Whether a call has failed because a missing old block may have its hash.
pub(super) fn is_unplaced(answer: &Answer) -> bool {
    let Err(Fault::Rpc(RpcError::Storage(error))) = answer else { return false };
    matches!(error.kind(), StorageErrorKind::Expired(it) if it.number.is_none())
}

/// Whether the upstream node says that none of the missing old blocks has this transaction, or is this block.
///
/// The client gets nothing else of that node's answer, because this node has not verified it.
pub(super) async fn is_after_gap(node: &Arc<Node>, hash: B256, is_transaction: bool) -> bool {
    #[derive(Deserialize)]
    struct Placed {
        #[serde(alias = "blockNumber")]
        number: Option<U64>,
    }
    let Some(BlockMaker(upstream)) = node.context.block_maker.clone() else { return false };
    let check = move |call: &Call| {
        let view = call.view();
        let placed: Result<Option<Placed>, _> = match is_transaction {
            true => ask(&upstream, "eth_getTransactionByHash", json!([hash])),
            false => ask(&upstream, "eth_getBlockByHash", json!([hash, false])),
        };
        let number = placed.map(|it| it?.number);
        Ok(number.is_ok_and(|it| it.is_none_or(|number| number >= U64::from(view.complete_from()))))
    };
    node.on_pool(Weight::Upstream, check).await.unwrap_or(false)
}
