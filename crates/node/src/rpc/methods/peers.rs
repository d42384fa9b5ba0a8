//! The methods with which [peers](crate::follow) fetch blocks and offer transactions.

use alloy_primitives::{B256, Bytes, U64, U256};

use super::{Call, Json, Quantity, Registry, RpcError};
use crate::{
    ChainView,
    follow::{
        ANCESTORS_METHOD, MAX_OFFERED, OFFER_METHOD,
        range::{self, BlockRange},
    },
};

pub(super) fn register(methods: &mut Registry) {
    methods
        .light(range::METHOD, raw_range)
        .light(ANCESTORS_METHOD, raw_ancestors)
        .light(OFFER_METHOD, offer);
}

/// Encodes the first blocks of `numbers`: at most `count`, and within the size limit unless the first block exceeds it.
fn encode_blocks(
    call: &Call,
    view: &ChainView,
    numbers: impl Iterator<Item = u64>,
    count: u64,
) -> Result<Vec<Bytes>, RpcError> {
    let max_bytes = (call.limits().response_bytes() as usize / 3).min(2 << 20);
    let (mut blocks, mut bytes) = (Vec::new(), 0);
    for (number, _) in numbers.zip(0..count.min(range::MAX_BLOCKS)) {
        let Some(block) = view.parts(number)? else { break };
        bytes += block.encoded_len()?;
        if bytes > max_bytes && !blocks.is_empty() {
            break;
        }
        blocks.push(crate::encode_block(&*block.with_first(usize::MAX)?).into());
    }
    Ok(blocks)
}

/// Returns at most `count` blocks from `first` on.
fn raw_range(
    call: &Call,
    (Quantity(first), Quantity(count)): (Quantity, Quantity),
) -> Result<BlockRange, RpcError> {
    let view = call.view();
    let head = view.head();
    Ok(BlockRange {
        blocks: encode_blocks(call, &view, first..=head.header.number, count)?,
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
    let view = call.branch_of(hash.into())?;
    let Some(last) = view.number(hash)? else { return Ok(Vec::new()) };
    encode_blocks(call, &view, (view.complete_from()..=last).rev(), count)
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
