//! The methods with which [peers](crate::follow) fetch blocks and offer transactions.

use alloy_primitives::{B256, Bytes, U64, U256};

use super::{Call, Json, Quantity, Registry, RpcError};
use crate::follow::{
    ANCESTORS_METHOD, MAX_OFFERED, OFFER_METHOD,
    range::{self, BlockRange},
};

pub(super) fn register(methods: &mut Registry) {
    methods
        .light(range::METHOD, raw_range)
        .light(ANCESTORS_METHOD, raw_ancestors)
        .light(OFFER_METHOD, offer);
}

/// An answer ends before it exceeds this size, unless it has a single block.
fn max_bytes(call: &Call) -> usize {
    (call.limits().response_bytes() as usize / 3).min(2 << 20)
}

/// Returns at most `count` blocks from `first` on.
fn raw_range(
    call: &Call,
    (Quantity(first), Quantity(count)): (Quantity, Quantity),
) -> Result<BlockRange, RpcError> {
    let (view, mut blocks, mut bytes) = (call.view(), Vec::new(), 0);
    let (head, max_bytes) = (view.head(), max_bytes(call));
    for number in
        (first..=head.header.number).take_while(|it| it - first < count.min(range::MAX_BLOCKS))
    {
        let Some(block) = view.parts(number)? else { break };
        bytes += block.encoded_len()?;
        if bytes > max_bytes && number > first {
            break;
        }
        blocks.push(crate::encode_block(&*block.with_first(usize::MAX)?).into());
    }
    Ok(BlockRange {
        blocks,
        head: U64::from(head.header.number),
        head_hash: head.hash,
        finalized: view.finalized().map(U64::from),
        time: U64::from(crate::Clock::default().now()),
    })
}

/// Returns at most `count` blocks: the one with this hash on any branch, and then its ancestors.
fn raw_ancestors(
    call: &Call,
    (hash, Quantity(count)): (B256, Quantity),
) -> Result<Vec<Bytes>, RpcError> {
    let (view, mut blocks, mut bytes) = (call.branch_of(hash.into())?, Vec::new(), 0);
    let Some(last) = view.number(hash)? else { return Ok(blocks) };
    for number in (view.complete_from()..=last)
        .rev()
        .take_while(|it| last - it < count.min(range::MAX_BLOCKS))
    {
        let Some(block) = view.parts(number)? else { break };
        bytes += block.encoded_len()?;
        if bytes > max_bytes(call) && number < last {
            break;
        }
        blocks.push(crate::encode_block(&*block.with_first(usize::MAX)?).into());
    }
    Ok(blocks)
}

/// Returns the hashes that are neither in the mempool nor in the chain.
fn offer(call: &Call, (Json(mut hashes),): (Json<Vec<B256>>,)) -> Result<Vec<B256>, RpcError> {
    if hashes.len() > MAX_OFFERED {
        return Err(RpcError::TooLarge {
            found: U256::from(hashes.len()),
            max: MAX_OFFERED as u64,
        });
    }
    if let Some(sequencer) = &call.context().sequencer {
        call.node.offers.add(&call.view(), hashes.iter().copied());
        sequencer.with_pool(|pool| {
            hashes.retain(|hash| pool.get(hash).is_none() && *hash != sequencer.shared.id)
        });
    }
    let (view, mut lacking) = (call.view(), Vec::new());
    for hash in hashes {
        lacking.extend(view.transaction(hash)?.is_none().then_some(hash));
    }
    Ok(lacking)
}
