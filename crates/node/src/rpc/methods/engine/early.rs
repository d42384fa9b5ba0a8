//! Blocks that have arrived before their parents. A node without peers could not get them again.

use std::collections::VecDeque;

use alloy_primitives::B256;
use alloy_rlp::Encodable;
use parking_lot::Mutex;

use super::payload::DecodedPayload;

/// The most blocks, and the most bytes of their RLP with that of their access lists. Beyond these, the oldest arrivals leave.
const MAX_BLOCKS: usize = 256;
const MAX_BYTES: usize = 256 << 20;

/// The blocks in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct EarlyBlocks(Mutex<VecDeque<EarlyBlock>>);

#[derive(Debug)]
struct EarlyBlock {
    hash: B256,
    bytes: usize,
    block: DecodedPayload,
}

impl EarlyBlocks {
    pub(super) fn add(&self, hash: B256, block: DecodedPayload) {
        let bytes = block.encoded_len + block.access_list.as_ref().map_or(0, Encodable::length);
        let mut blocks = self.0.lock();
        blocks.retain(|other| other.hash != hash);
        blocks.push_back(EarlyBlock { hash, bytes, block });
        let mut bytes: usize = blocks.iter().map(|early| early.bytes).sum();
        while (blocks.len() > MAX_BLOCKS || bytes > MAX_BYTES)
            && let Some(oldest) = blocks.pop_front()
        {
            bytes -= oldest.bytes;
        }
    }

    /// The block `hash` if it is not here, or else its first ancestor that is not.
    pub(super) fn first_missing(&self, mut hash: B256) -> B256 {
        let blocks = self.0.lock();
        // Each hash covers that of the parent, so there is no circle.
        while let Some(early) = blocks.iter().find(|early| early.hash == hash) {
            hash = early.block.header.parent_hash;
        }
        hash
    }

    /// Removes and returns a child of `parent`.
    pub(super) fn take_child(&self, parent: B256) -> Option<(B256, DecodedPayload)> {
        let mut blocks = self.0.lock();
        let index = blocks.iter().position(|early| early.block.header.parent_hash == parent)?;
        blocks.remove(index).map(|early| (early.hash, early.block))
    }
}

#[cfg(test)]
mod tests {
    use alloy_consensus::{BlockBody, Header};
    use alloy_eip7928::AccountChanges;

    use super::*;

    #[test]
    fn access_lists_count_towards_the_limit() {
        let first = B256::repeat_byte(1);
        for (access_list, missing) in
            [(None, B256::ZERO), (Some(vec![AccountChanges::default()]), first)]
        {
            let early = EarlyBlocks::default();
            for hash in [first, B256::repeat_byte(2)] {
                let (header, body) = (Header::default(), BlockBody::default());
                let (encoded_len, access_list) = (MAX_BYTES / 2, access_list.clone());
                early.add(hash, DecodedPayload { header, body, encoded_len, access_list });
            }
            assert_eq!(early.first_missing(first), missing);
        }
    }
}
