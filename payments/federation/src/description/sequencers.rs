//! Rotations of the sequencer keys (`[[makers]]` in `peg.toml`) that a chain has missed, or that
//! are postponed.
//!
//! An entry names the keys that must sign from a block number on. It is *missed* if the previous
//! keys have kept signing after that number.

use bitcoin::XOnlyPublicKey;
use warpline_chain::{BlockSignature, split_signature};

use super::{Description, DescriptionError};
use crate::chain::{
    ChainNode,
    source::{ChainBlock, ChainSource},
};

impl Description {
    /// The first block of each entry `[[makers]]`, in ascending order.
    pub fn maker_changes(&self) -> Vec<u64> {
        self.sequencers.iter().map(|it| it.from).collect()
    }

    /// Removes each entry `[[makers]]` that the chain has passed with the former sequencers. It reads the first
    /// and the last block of each entry, up to the number `head`. On a node from a snapshot, it starts at the oldest block.
    ///
    /// # Errors
    /// Fails if the node lacks such a block, or if the former sequencers have not signed it either.
    pub fn without_missed_makers(
        mut self,
        node: &ChainNode,
        head: u64,
    ) -> Result<Self, DescriptionError> {
        let read = |number| match (node as &dyn ChainSource).block(number) {
            Ok(Some(block)) => Ok(block),
            Ok(None) => {
                Err(DescriptionError::Unreadable(format!("the node lacks block {number}").into()))
            }
            Err(error) => Err(DescriptionError::Unreadable(error.into())),
        };
        let missing = (node as &dyn ChainSource)
            .last_missing_block()
            .map_err(|error| DescriptionError::Unreadable(error.into()))?;
        let changes = self.maker_changes();
        for (index, &from) in changes.iter().enumerate().filter(|(_, from)| **from <= head) {
            let last = changes.get(index + 1).map_or(head, |next| head.min(next - 1));
            if last <= missing {
                continue;
            }
            let blocks = [read(from.max(missing + 1))?, read(last)?];
            let Some(wrong) = blocks.iter().find(|it| !self.has_expected_signature(it)) else {
                continue;
            };
            self.sequencers.retain(|it| it.from != from);
            if !blocks.iter().all(|it| self.has_expected_signature(it)) {
                return Err(DescriptionError::Signature(wrong.header.number));
            }
        }
        Ok(self)
    }

    /// Like [`with_makers`](Self::with_makers). If the preceding entry has the same keys and starts after the
    /// block `head`, the new one postpones it. The first sequencers stay, because the [`id`](Self::id) contains them.
    ///
    /// # Errors
    /// The errors of [`with_makers`](Self::with_makers).
    pub fn with_planned_makers(
        self,
        from: u64,
        keys: Vec<XOnlyPublicKey>,
        head: u64,
    ) -> Result<Self, DescriptionError> {
        let mut new = self.with_makers(from, keys)?;
        if let [earlier @ .., planned, last] = new.sequencers.as_slice()
            && planned.keys == last.keys
            && planned.from > head.max(new.first_signed_block())
        {
            let index = earlier.len();
            new.sequencers.remove(index);
        }
        Ok(new)
    }

    /// Whether the block has the signature that the description demands, or needs and has none.
    fn has_expected_signature(&self, ChainBlock { header, withdrawals }: &ChainBlock) -> bool {
        match split_signature(withdrawals) {
            (credits, Some(signature)) => {
                let digest = BlockSignature::digest(header, credits);
                self.verify_block(header.number, digest, &signature.0).is_ok()
            }
            (_, None) => self.makers_at(header.number).is_empty(),
        }
    }
}
