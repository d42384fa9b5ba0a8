//! Blocks that have arrived before their parents. A node without peers could not get them again.

use std::collections::VecDeque;

use alloy_primitives::B256;
use parking_lot::Mutex;

use super::payload::DecodedPayload;

/// The most blocks, and the most bytes of their RLP. Beyond these, the oldest arrivals leave.
const MAX_BLOCKS: usize = 256;
const MAX_BYTES: usize = 256 << 20;

/// The blocks with their hashes, in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct EarlyBlocks(Mutex<VecDeque<(B256, DecodedPayload)>>);

impl EarlyBlocks {
    pub(super) fn add(&self, hash: B256, block: DecodedPayload) {
        let mut blocks = self.0.lock();
        blocks.retain(|(other, _)| *other != hash);
        blocks.push_back((hash, block));
        let mut bytes: usize = blocks.iter().map(|(_, block)| block.encoded_len).sum();
        while (blocks.len() > MAX_BLOCKS || bytes > MAX_BYTES)
            && let Some((_, oldest)) = blocks.pop_front()
        {
            bytes -= oldest.encoded_len;
        }
    }

    /// The block `hash` if it is not here, or else its first ancestor that is not.
    pub(super) fn first_missing(&self, mut hash: B256) -> B256 {
        let blocks = self.0.lock();
        // Each hash covers that of the parent, so there is no circle.
        while let Some((_, block)) = blocks.iter().find(|(other, _)| *other == hash) {
            hash = block.header.parent_hash;
        }
        hash
    }

    /// Removes and returns a child of `parent`.
    pub(super) fn take_child(&self, parent: B256) -> Option<(B256, DecodedPayload)> {
        let mut blocks = self.0.lock();
        let index = blocks.iter().position(|(_, block)| block.header.parent_hash == parent)?;
        blocks.remove(index)
    }
}
