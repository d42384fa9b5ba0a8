//! Checks and executes a block on the state of its parent.

use std::sync::Arc;

use alloy_consensus::Header;
use alloy_eip7928::BlockAccessList;
use alloy_primitives::{Address, B256};
use alloy_rlp::Encodable;
use warpline_chain::{ChainSpec, Tip};
use warpline_primitives::{Receipt, RecoveredBlock, StateDiff};
use warpline_replay::{PendingSenders, Rejection, pipeline, pre_byzantium_receipts};
use warpline_storage::{ExecutedBlock, StorageError, StoredHeader};
use warpline_trie::{StateTrie, TrieUpdates};

use super::{
    Arrival, Chain, ImportError, IncomingBlock, metrics,
    steps::{Execution, NodeSteps, State},
};

/// An ommer's parent is at most this many generations before the block.
const OMMER_GENERATIONS: usize = 7;

/// The result of a valid block.
#[derive(Clone, Debug)]
pub(super) struct Executed {
    /// The values of the block that the fork choice compares.
    pub(super) tip: Tip,
    pub(super) receipts: Vec<Receipt>,
    pub(super) state: StateDiff,
    pub(super) access_list: Option<BlockAccessList>,
    pub(super) updates: TrieUpdates,
}

impl Executed {
    /// Approximate size in memory.
    pub(super) fn bytes(&self) -> usize {
        /// Approximate size of a trie node, both in the trie and encoded.
        const NODE_BYTES: usize = 1024;
        /// Approximate size of an account, a slot, or a log without its data.
        const ENTRY_BYTES: usize = 256;
        let logs = self.receipts.iter().flat_map(|receipt| receipt.logs());
        let logs = logs.map(|log| ENTRY_BYTES + log.data.data.len()).sum::<usize>();
        let entries = self.state.accounts().map(|(_, change)| 1 + change.storage.len());
        let entries = entries.sum::<usize>();
        let codes = self.state.codes().values().map(|code| code.len()).sum::<usize>();
        let list = self.access_list.as_ref().map_or(0, Encodable::length);
        logs + codes + 2 * list + ENTRY_BYTES * entries + NODE_BYTES * self.updates.written()
    }

    /// Returns the parts that the database stores.
    pub(super) fn stored<'a>(&'a self, block: &'a RecoveredBlock) -> ExecutedBlock<'a> {
        ExecutedBlock {
            block,
            total_difficulty: self.tip.total_difficulty,
            receipts: &self.receipts,
            state: &self.state,
            trie: &self.updates,
            access_list: self.access_list.as_ref(),
        }
    }
}

impl Chain {
    /// Recovers the senders of a received block, unless they are known.
    pub(crate) fn recovered(&self, arrival: Arrival) -> Result<IncomingBlock, Rejection> {
        Ok(arrival.recovered(self.config.rules_at_genesis())?)
    }

    /// As [`execute_with_access_list`](Self::execute_with_access_list). Also returns the block with all its senders.
    pub(super) fn execute_arrival(
        &self,
        (arrival, list): (Arrival, Option<BlockAccessList>),
        parent: &StoredHeader,
        state: &State<'_>,
        trie: StateTrie,
    ) -> Result<(RecoveredBlock, Executed, StateTrie), ImportError> {
        let rules = self.config.rules_at_genesis();
        // An OP Stack rollup first converts the block to its own transaction types, which needs the senders. So their
        // recovery cannot overlap with the execution.
        if !arrival.needs_recovery || rules.op_stack().is_some() {
            let incoming = self.recovered(arrival)?;
            let (executed, trie) =
                self.execute_with_access_list((&incoming, list), parent, state, trie)?;
            return Ok((incoming.block, executed, trie));
        }
        let mut incoming = arrival.incoming;
        let senders = PendingSenders::unknown(&incoming.block, rules);
        let (senders, executed, trie) =
            self.validate((&incoming, list), senders, parent, state, trie)?;
        pipeline::name_senders(&mut incoming.block, &senders);
        Ok((incoming.block, executed, trie))
    }

    /// Checks and executes a block on `state`, whose trie is `trie`. Also returns the trie after
    /// the block. The engine uses and verifies the block access list (EIP-7928), if there is one.
    pub(super) fn execute_with_access_list(
        &self,
        (incoming, list): (&IncomingBlock, Option<BlockAccessList>),
        parent: &StoredHeader,
        state: &State<'_>,
        trie: StateTrie,
    ) -> Result<(Executed, StateTrie), ImportError> {
        let senders = PendingSenders::with(&incoming.block, |part| {
            part.iter().map(|it| Ok(it.signer())).collect()
        });
        let (_, executed, trie) = self.validate((incoming, list), senders, parent, state, trie)?;
        Ok((executed, trie))
    }

    fn validate(
        &self,
        (incoming, list): (&IncomingBlock, Option<BlockAccessList>),
        senders: PendingSenders<'_>,
        parent: &StoredHeader,
        state: &State<'_>,
        trie: StateTrie,
    ) -> Result<(Vec<Address>, Executed, StateTrie), ImportError> {
        let (block, rules) = (&incoming.block, self.rules_after(parent));
        self.check(incoming, parent, &rules)?;
        self.check_deadlines(block, &parent.header, &state)?;
        let steps = NodeSteps { chain: self, rules: &rules, incoming, list: list.into(), state };
        let (senders, Execution { output, roots, .. }, (updates, trie)) =
            pipeline::validate(&steps, senders, trie)?;
        metrics::executed(block.transactions.len(), output.gas_used, &output.work);
        let receipts = match roots {
            Some(roots) => pre_byzantium_receipts(&output.receipts, &roots),
            None => output.receipts,
        };
        let executed = Executed {
            tip: Tip {
                total_difficulty: parent.total_difficulty.saturating_add(block.header.difficulty),
                is_merged: rules.is_merged(block.number()),
            },
            receipts,
            state: output.state,
            access_list: output.access_list,
            updates,
        };
        Ok((senders, executed, trie))
    }

    /// Returns the rules for children of `parent`.
    pub(super) fn rules_after(&self, parent: &StoredHeader) -> Arc<ChainSpec> {
        self.config.rules_after(parent.header.number, parent.total_difficulty)
    }

    /// Checks all rules that need no execution, except for the roots of the body.
    fn check(
        &self,
        incoming: &IncomingBlock,
        parent: &StoredHeader,
        rules: &ChainSpec,
    ) -> Result<(), ImportError> {
        let block = &incoming.block;
        rules.validate_header(&block.header, &parent.header).map_err(Rejection::Header)?;
        let (ancestors, included) = self.ancestors_and_ommers(incoming)?;
        rules
            .validate_ommers(&block.header, &block.ommers, &ancestors, &included)
            .map_err(Rejection::Ommers)?;
        if let Some(ethash) = self.ethash.as_ref().filter(|_| !rules.is_merged(block.number())) {
            for header in [&block.header].into_iter().chain(&block.ommers) {
                ethash.verify(header).map_err(Rejection::Seal)?;
            }
        }
        rules.validate_transactions(block).map_err(Rejection::Body)?;
        Ok(self.check_peg(block, &parent.header)?)
    }

    /// Returns the ancestors that the check of ommers needs, parent first, and the hashes of the
    /// ommers that these ancestors include. Both are empty for a block without ommers.
    fn ancestors_and_ommers(
        &self,
        incoming: &IncomingBlock,
    ) -> Result<(Vec<Header>, Vec<B256>), StorageError> {
        let (mut ancestors, mut included) = (Vec::new(), Vec::new());
        if incoming.block.ommers.is_empty() {
            return Ok((ancestors, included));
        }
        let mut next = incoming.block.header.parent_hash;
        while ancestors.len() < OMMER_GENERATIONS {
            let block = match self.side_blocks.get(next) {
                Some(block) => Some(block.clone()),
                None => match self.view.number(next)? {
                    Some(number) => {
                        self.view.block(number)?.map(|block| RecoveredBlock::clone(&block))
                    }
                    None => None,
                },
            };
            let Some(block) = block else { break };
            included.extend(block.ommers.iter().map(Header::hash_slow));
            next = block.header.parent_hash;
            ancestors.push(block.header);
        }
        Ok((ancestors, included))
    }
}
