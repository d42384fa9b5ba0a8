//! Buffers orphans: payloads that have arrived before their parents. A node without peers could not
//! fetch them again.

use std::collections::VecDeque;

use alloy_primitives::B256;
use alloy_rlp::Encodable;
use parking_lot::Mutex;

use super::payload::DecodedPayload;

/// The limits of the buffer, above which the oldest entries are evicted. The bytes count the RLP of
/// blocks and access lists.
const MAX_BLOCKS: usize = 256;
const MAX_BYTES: usize = 256 << 20;

/// The blocks in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct OrphanBlocks(Mutex<VecDeque<OrphanBlock>>);

#[derive(Debug)]
struct OrphanBlock {
    hash: B256,
    bytes: usize,
    block: DecodedPayload,
}

impl OrphanBlocks {
    pub(super) fn add(&self, hash: B256, block: DecodedPayload) {
        let bytes = block.encoded_len + block.access_list.as_ref().map_or(0, Encodable::length);
        let mut blocks = self.0.lock();
        blocks.retain(|other| other.hash != hash);
        blocks.push_back(OrphanBlock { hash, bytes, block });
        let mut bytes: usize = blocks.iter().map(|orphan| orphan.bytes).sum();
        while (blocks.len() > MAX_BLOCKS || bytes > MAX_BYTES)
            && let Some(oldest) = blocks.pop_front()
        {
            bytes -= oldest.bytes;
        }
    }

    /// Walks back from `hash` through the buffer, and returns the first hash that it lacks.
    pub(super) fn first_missing(&self, mut hash: B256) -> B256 {
        let blocks = self.0.lock();
        // Each hash covers that of the parent, so there is no cycle.
        while let Some(orphan) = blocks.iter().find(|orphan| orphan.hash == hash) {
            hash = orphan.block.header.parent_hash;
        }
        hash
    }

    /// Removes and returns a child of `parent`.
    pub(super) fn take_child(&self, parent: B256) -> Option<(B256, DecodedPayload)> {
        let mut blocks = self.0.lock();
        let index = blocks.iter().position(|orphan| orphan.block.header.parent_hash == parent)?;
        blocks.remove(index).map(|orphan| (orphan.hash, orphan.block))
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
            let orphans = OrphanBlocks::default();
            for hash in [first, B256::repeat_byte(2)] {
                let (header, body) = (Header::default(), BlockBody::default());
                let (encoded_len, access_list) = (MAX_BYTES / 2, access_list.clone());
                orphans.add(hash, DecodedPayload { header, body, encoded_len, access_list });
            }
            assert_eq!(orphans.first_missing(first), missing);
        }
    }
}
