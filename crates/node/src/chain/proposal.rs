//! Builds a block for a consensus client, and keeps it in the [tree](super::tree) until the client sends it back.

use std::sync::Arc;

use alloy_consensus::transaction::Recovered;
use alloy_primitives::Bytes;
use warpline_primitives::Transaction;

use super::{
    BuildError, Chain, NewBlock, Publish,
    build::{AttributesWithSlot, BuildLimits, Sealed},
    recent::RecentBlock,
};

impl Chain {
    /// Builds a child of the head like [`build`](Self::build), but without changing the chain. Keeps
    /// the block, so that the node need not execute it when a consensus client sends it back.
    ///
    /// The block replaces the last proposal only if it `is_better`.
    ///
    /// # Errors
    /// Fails if the block cannot be built.
    pub(crate) fn propose_if(
        &mut self,
        attributes: AttributesWithSlot,
        candidates: Vec<Recovered<Transaction>>,
        limits: BuildLimits<'_>,
        is_better: impl FnOnce(&NewBlock) -> bool,
    ) -> Result<(NewBlock, Option<Bytes>), BuildError> {
        self.refresh();
        let Sealed { block, executed, trie, requests, skipped, .. } =
            self.seal_next(attributes, candidates, limits, Publish::Never)?;
        let access_list = executed.access_list.as_ref().map(|list| alloy_rlp::encode(list).into());
        let built = Arc::new(RecentBlock::new(block, executed, &self.view));
        let (block, receipts) =
            (Arc::clone(&built.contents.block), Arc::clone(&built.contents.receipts));
        let new = NewBlock { block, receipts, requests, skipped };
        // The client may have sent the same block, and the next proposal must not displace that.
        if is_better(&new) && self.header_of(built.hash())?.is_none() {
            let tries = self.tries.get_mut();
            self.writer.with_tree(|tree| tree.proposal()).inspect(|old| tries.forget(*old));
            tries.keep(built.hash(), trie);
            self.writer.with_tree(|tree| tree.propose(built));
        }
        Ok((new, access_list))
    }
}
