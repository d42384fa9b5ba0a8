//! Checks and executes a block on the state of its parent.

use std::sync::Arc;

use alloy_consensus::Header;
use alloy_eip7928::BlockAccessList;
use alloy_primitives::B256;
use alloy_rlp::Encodable;
use warpline_chain::{ChainSpec, EthereumHardforks, Tip};
use warpline_engine::{AccessListMode, ExecuteOptions, ExecutionError};
use warpline_primitives::{
    BlockOutput, CommitObserver, Receipt, RecoveredBlock, StateDiff, StateSource,
};
use warpline_replay::{
    Rejection, TransactionRoots, VerifyError, pre_byzantium_receipts, verify_output,
};
use warpline_storage::{ExecutedBlock, StorageError, StoredHeader};
use warpline_trie::{StateTrie, TrieUpdates};

use super::{
    Chain, ImportError, IncomingBlock,
    metrics::{self, Phase, timed},
    prefetch::{self, Prefetcher},
};
use crate::rollup;

/// An ommer's parent is at most this many generations before the block.
const OMMER_GENERATIONS: usize = 7;

/// The result of a valid block.
#[derive(Clone, Debug)]
pub(super) struct Executed {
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
    /// Checks and executes a block on `state`, whose trie is `trie`. Returns the trie after the
    /// block, too.
    pub(super) fn execute<S: StateSource<Error = StorageError>>(
        &self,
        incoming: &IncomingBlock,
        parent: &StoredHeader,
        state: &S,
        trie: StateTrie,
    ) -> Result<(Executed, StateTrie), ImportError> {
        self.execute_listed((incoming, None), parent, state, trie)
    }

    /// As [`execute`](Self::execute). If the block has brought its access list, the engine uses and verifies it.
    pub(super) fn execute_listed<S: StateSource<Error = StorageError>>(
        &self,
        (incoming, list): (&IncomingBlock, Option<BlockAccessList>),
        parent: &StoredHeader,
        state: &S,
        trie: StateTrie,
    ) -> Result<(Executed, StateTrie), ImportError> {
        let block = &incoming.block;
        let rules = self.rules_after(parent);
        self.check(incoming, parent, &rules)?;
        self.check_deadlines(block, &parent.header, state)?;

        let pre_byzantium = !rules.is_byzantium_active_at_block(block.number());
        let mut roots = pre_byzantium.then(|| TransactionRoots::new(trie.clone()));
        let (output, trie) = self.run(&rules, (block, list.as_ref()), state, trie, roots.as_mut());
        let mut output = output?;
        output.access_list = output.access_list.or(list);
        rules.validate_body(block, incoming.encoded_len).map_err(Rejection::Body)?;
        let roots = match &roots {
            Some(roots) => roots.roots().map_err(|error| StorageError::Trie(error.clone()))?,
            None => &[],
        };
        verify_output(block, &rules, &output, roots).map_err(Rejection::Verification)?;
        self.change_contract(block, state, &mut output.state)?;
        metrics::executed(block.transactions.len(), output.gas_used, &output.work);
        let committed = timed(Phase::Root, || {
            let mut trie = trie.applied(&output.state)?;
            Ok((trie.commit(), trie))
        });
        let (updates, trie) = committed.map_err(StorageError::Trie)?;
        let (expected, found) = (block.header.state_root, updates.root);
        if expected != found {
            return Err(Rejection::Verification(VerifyError::StateRoot { expected, found }).into());
        }
        let receipts = if pre_byzantium {
            pre_byzantium_receipts(&output.receipts, roots)
        } else {
            output.receipts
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
        Ok((executed, trie))
    }

    /// Executes a block, and meanwhile loads the nodes that the state root needs into `trie`.
    fn run<S: StateSource<Error = StorageError>>(
        &self,
        rules: &Arc<ChainSpec>,
        (block, list): (&RecoveredBlock, Option<&BlockAccessList>),
        state: &S,
        trie: StateTrie,
        roots: Option<&mut TransactionRoots>,
    ) -> (Result<BlockOutput, ImportError>, StateTrie) {
        let engine = self.engine.with_vm(crate::vm::ethereum(Arc::clone(rules)));
        let execute = |observer: Option<&mut dyn CommitObserver>| {
            let mut options = ExecuteOptions::from(self.strategy);
            if let Some(list) = list {
                options = options.access_list(AccessListMode::Verify(list));
            }
            if let Some(observer) = observer {
                options = options.observed_by(observer);
            }
            let output = timed(Phase::Execute, || rollup::execute(&engine, block, state, options));
            output.map_err(|error| match error {
                ExecutionError::InvalidBlock(error) => {
                    ImportError::Rejected(Rejection::Execution(Box::new(error)))
                }
                ExecutionError::StateRead(error) => ImportError::Storage(error),
                error => ImportError::Failed(Box::new(error)),
            })
        };
        match roots {
            Some(roots) => (execute(Some(roots)), trie),
            None if prefetch::is_worthwhile(block.transactions.len()) => {
                prefetch::prefetch_during(trie, |prefetcher: Option<&mut Prefetcher>| {
                    execute(prefetcher.map(|prefetcher| prefetcher as &mut dyn CommitObserver))
                })
            }
            None => (execute(None), trie),
        }
    }

    /// Returns the rules for children of `parent`.
    pub(super) fn rules_after(&self, parent: &StoredHeader) -> Arc<ChainSpec> {
        self.config.rules_after(parent.header.number, parent.total_difficulty)
    }

    /// Checks all rules that need no execution, except for the roots of the body. Those are checked
    /// after the execution, so that a block that breaks both kinds of rules is refused for the
    /// execution.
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
