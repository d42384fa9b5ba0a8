//! Verifies a sidechain's headers in batches. Each such *walk* extends the
//! [checkpoints](crate::verifier::checkpoint::Checkpoint).

use std::collections::BTreeMap;

use alloy_primitives::{B256, Bloom, BloomInput};
use alloy_sol_types::SolEvent as _;
use warpline_chain::PEG_ADDRESS;
use warpline_peg::Anchor;

use crate::{
    chain::{
        contract::Accepted,
        source::{ChainBlock, ChainSource},
    },
    error::OperatorError,
    fault::ChainFault,
    follower::Follower,
    history::History,
    verifier::checkpoint::Checkpoint,
};

/// The number of blocks that are read at once, and between two lasting checkpoints.
pub(crate) const BATCH_BLOCKS: u64 = 1_000;
/// The most blocks in one call of `walk`, during which the verifier's lock blocks other requests.
pub(crate) const MAX_WALK_BLOCKS: u64 = 12 * BATCH_BLOCKS;
/// The number of newest blocks that all have a checkpoint. Proposals usually name one of them.
const RECENT_BLOCKS: u64 = 256;
/// The number of anchored blocks that keep their checkpoints, because a Bitcoin reorg can remove
/// the newest anchors.
const KEPT_ANCHORS: usize = 8;

/// An operator's two nodes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Nodes<'a> {
    pub(crate) bitcoin: &'a Follower,
    pub(crate) chain: &'a dyn ChainSource,
}

/// Checkpoints by block number. Each block descends from all earlier ones, so any two are on one
/// branch, whatever the node says.
#[derive(Clone, Debug, Default)]
pub(crate) struct Checkpoints(BTreeMap<u64, Checkpoint>);

impl Checkpoints {
    pub(crate) fn new(checkpoints: &[Checkpoint]) -> Self {
        Self(checkpoints.iter().map(|it| (it.block.block, *it)).collect())
    }

    pub(crate) fn get(&self, number: u64) -> Option<&Checkpoint> {
        self.0.get(&number)
    }

    pub(crate) fn contains(&self, block: &Anchor) -> bool {
        self.get(block.block).is_some_and(|it| it.block == *block)
    }

    pub(crate) fn last(&self) -> Option<&Checkpoint> {
        self.0.values().next_back()
    }

    /// Lets the next walk verify the blocks with wrong credits again.
    pub(crate) fn drop_invalid(&mut self) {
        self.0.retain(|_, it| it.wrong_block.is_none());
    }

    /// Follows the node's chain, and returns the checkpoint of `head`. It also keeps checkpoints
    /// for the numbers in `wanted`, which must be between the last anchor and `head`.
    ///
    /// From the block `proven_from` on, an anchor proves that the operators have verified the blocks before it.
    /// The node lacks the blocks from 1 to `last_missing_block`, so only an anchor leads past them.
    pub(crate) fn walk(
        &mut self,
        nodes: Nodes<'_>,
        head: &Anchor,
        wanted: &[u64],
        proven_from: Option<u64>,
        last_missing_block: u64,
    ) -> Result<Checkpoint, OperatorError> {
        let missing = wanted.iter().filter(|it| self.get(**it).is_none()).min();
        let end = missing.map_or(head.block, |it| head.block.min(*it));
        self.0.retain(|number, _| *number <= end);
        let mut last = self.rewind(nodes.chain, head, last_missing_block)?;
        for _ in 0..MAX_WALK_BLOCKS / BATCH_BLOCKS {
            if last.block.block >= head.block {
                break;
            }
            if let Some(from) = proven_from {
                last = self.skip_to_anchor(nodes, &last, from, last_missing_block)?.unwrap_or(last);
            }
            last = self.extend(nodes, last, head.block)?;
            *self = Self::new(&self.retained(&nodes.bitcoin.history(), wanted, RECENT_BLOCKS));
        }
        match last.block.block {
            _ if last.block == *head => Ok(last),
            verified if verified < head.block => {
                Err(ChainFault::Verifying { verified, head: head.block }.into())
            }
            _ => Err(ChainFault::Broken(head.block).into()),
        }
    }

    /// Takes `head` and the `wanted` blocks from a node that has verified their credits and signatures, so that
    /// [`walk`](Self::walk) reads nothing in between. A block that names a stale bitcoin block is left to the walk.
    pub(crate) fn adopt(
        &mut self,
        nodes: Nodes<'_>,
        head: &Anchor,
        wanted: &[u64],
        last_missing_block: u64,
    ) -> Result<(), OperatorError> {
        let last = self.rewind(nodes.chain, head, last_missing_block)?;
        for &number in wanted.iter().chain([&head.block]).filter(|_| last.wrong_block.is_none()) {
            if self.get(number).is_none()
                && let Some(block) = nodes.chain.block(number)?
            {
                let history = nodes.bitcoin.history();
                if let Some(height) =
                    history.height_on_bitcoin(block.up_to()).filter(|_| !block.up_to().is_zero())
                {
                    self.0.insert(number, last.skip_to(&block, height, &history)?);
                }
            }
        }
        *self = Self::new(&self.retained(&nodes.bitcoin.history(), wanted, RECENT_BLOCKS));
        Ok(())
    }

    /// Drops the checkpoints that a reorg has removed, and returns the last remaining one.
    fn rewind(
        &mut self,
        chain: &dyn ChainSource,
        head: &Anchor,
        last_missing_block: u64,
    ) -> Result<Checkpoint, OperatorError> {
        while let Some(last) = self.last() {
            let is_missing = (1..=last_missing_block).contains(&last.block.block);
            if last.block == *head || is_missing || chain.contains(&last.block)? {
                return Ok(*last);
            }
            self.0.pop_last();
        }
        let genesis = Checkpoint::genesis(&chain.block(0)?.ok_or(ChainFault::Broken(0))?);
        self.0.insert(0, genesis);
        Ok(genesis)
    }

    /// Skips to the last anchor if it is far ahead, or if the node lacks the next blocks. The skip
    /// starts at genesis or at an earlier anchor, because only those are known to be ancestors of
    /// the last anchor.
    fn skip_to_anchor(
        &mut self,
        nodes: Nodes<'_>,
        last: &Checkpoint,
        proven_from: u64,
        last_missing_block: u64,
    ) -> Result<Option<Checkpoint>, OperatorError> {
        let (start, anchor) = {
            let history = nodes.bitcoin.history();
            let min_distance = if last.block.block < last_missing_block { 0 } else { BATCH_BLOCKS };
            let distant_anchor =
                history.last_anchor().filter(|it| it.block > last.block.block + min_distance);
            let Some(anchor) = distant_anchor else { return Ok(None) };
            let mut proven = self.0.range(proven_from..);
            let start = proven.rfind(|(number, it)| **number == 0 || is_anchored(&history, it));
            // Wrong credits that this operator has seen must not be forgotten.
            let start = start.filter(|(_, it)| it.wrong_block == last.wrong_block);
            let Some((_, start)) = start else { return Ok(None) };
            (*start, anchor)
        };
        let block = nodes.chain.block(anchor.block)?.filter(|it| it.anchor() == anchor);
        let block = block.ok_or(ChainFault::MissingAnchor(anchor))?;
        // The skip derives the credits from the height of the bitcoin block that `block`
        // references. So do not skip if the reference is zero or reorged: its height could give a
        // wrong total.
        let history = nodes.bitcoin.history();
        let height = history.height_on_bitcoin(block.up_to()).filter(|_| !block.up_to().is_zero());
        let Some(height) = height else { return Ok(None) };
        let reached = start.skip_to(&block, height, &history)?;
        self.0.retain(|number, _| *number <= start.block.block);
        self.0.insert(anchor.block, reached);
        Ok(Some(reached))
    }

    /// Verifies a batch of blocks after `last`, and returns the new last checkpoint.
    fn extend(
        &mut self,
        nodes: Nodes<'_>,
        mut last: Checkpoint,
        head: u64,
    ) -> Result<Checkpoint, OperatorError> {
        let (first, end) = (last.block.block + 1, head.min(last.block.block + BATCH_BLOCKS));
        if first > end {
            return Ok(last);
        }
        let blocks = nodes.chain.blocks(first..=end)?;
        if blocks.is_empty() {
            return Err(ChainFault::Broken(first).into());
        }
        let acceptances = acceptances(nodes.chain, &blocks)?;
        let history = nodes.bitcoin.history();
        for block in &blocks {
            last = last.child(block, nodes.bitcoin.description(), &history)?;
            if acceptances.contains(&B256::new(last.block.hash)) {
                last.acceptance = Some(last.block);
            }
            self.0.insert(last.block.block, last);
        }
        Ok(last)
    }

    /// The checkpoints that later walks probably start from, with the `recent` newest ones. Newest first.
    pub(crate) fn retained(
        &self,
        history: &History,
        wanted: &[u64],
        recent: u64,
    ) -> Vec<Checkpoint> {
        let Some(last) = self.last() else { return Vec::new() };
        let mut anchors = 0;
        let is_kept = |it: &&Checkpoint| {
            let (number, age) = (it.block.block, last.block.block - it.block.block);
            let is_needed = age < recent
                || number == 0
                || (number.is_multiple_of(BATCH_BLOCKS) && age <= MAX_WALK_BLOCKS)
                || wanted.contains(&number)
                || last.acceptance == Some(it.block);
            if !is_needed && anchors < KEPT_ANCHORS && is_anchored(history, it) {
                anchors += 1;
                return true;
            }
            is_needed
        };
        self.0.values().rev().filter(is_kept).copied().collect()
    }
}

fn is_anchored(history: &History, checkpoint: &Checkpoint) -> bool {
    history.anchor_at(checkpoint.block.block).is_some_and(|hash| hash == checkpoint.block.hash)
}

/// The hashes of the blocks with an acceptance. The bloom filter is only a hint, because any contract can set
/// its bits.
fn acceptances(chain: &dyn ChainSource, blocks: &[ChainBlock]) -> Result<Vec<B256>, OperatorError> {
    let mut bits = Bloom::from(BloomInput::Raw(PEG_ADDRESS.as_slice()));
    bits.accrue(BloomInput::Raw(Accepted::SIGNATURE_HASH.as_slice()));
    let hinted = blocks.iter().filter(|it| it.header.logs_bloom.contains(&bits));
    let hinted: Vec<_> = hinted.map(|it| it.header.hash_slow()).collect();
    let found = chain.have_acceptances(&hinted)?;
    Ok(hinted
        .into_iter()
        .zip(found)
        .filter_map(|(hash, is_found)| is_found.then_some(hash))
        .collect())
}
