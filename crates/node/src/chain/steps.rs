//! A node's steps in the [pipeline](warpline_replay::pipeline) that validates a block.

use std::sync::Arc;

use alloy_eip7928::BlockAccessList;
use alloy_primitives::B256;
use parking_lot::Mutex;
use warpline_chain::{ChainSpec, EthereumHardforks as _};
use warpline_engine::{AccessListMode, ExecuteOptions, ExecutionError};
use warpline_primitives::{BlockOutput, CommitObserver, SenderSource, StateSource};
use warpline_replay::{
    BlockDecodeError, Rejection, TransactionRoots, VerifyError, pipeline::Steps, verify_output,
};
use warpline_storage::StorageError;
use warpline_trie::{StateTrie, TrieUpdates};

use super::{
    Chain, ImportError, IncomingBlock,
    metrics::{Phase, timed},
    prefetch::prefetch_during,
};
use crate::rollup;

pub(super) type State<'a> = dyn StateSource<Error = StorageError> + 'a;

pub(super) struct NodeSteps<'a> {
    pub(super) chain: &'a Chain,
    pub(super) rules: &'a Arc<ChainSpec>,
    pub(super) incoming: &'a IncomingBlock,
    /// The execution moves it into the output.
    pub(super) list: Mutex<Option<BlockAccessList>>,
    pub(super) state: &'a State<'a>,
}

impl Steps for NodeSteps<'_> {
    type Trie = StateTrie;
    /// Before Byzantium, also the state root after each transaction.
    type Output = (BlockOutput, Option<Vec<B256>>);
    type After = (TrieUpdates, StateTrie);
    type Error = ImportError;

    fn unsigned(error: BlockDecodeError) -> ImportError {
        Rejection::from(error).into()
    }

    fn check_body(&self) -> Result<(), ImportError> {
        let IncomingBlock { block, encoded_len } = self.incoming;
        Ok(self.rules.validate_body(block, *encoded_len).map_err(Rejection::Body)?)
    }

    fn execute(
        &self,
        senders: &dyn SenderSource,
        trie: &mut StateTrie,
    ) -> Result<Self::Output, ImportError> {
        let (block, state, list) = (&self.incoming.block, &self.state, self.list.lock().take());
        let engine = self.chain.engine.with_vm(crate::vm::ethereum(Arc::clone(self.rules)));
        let has_roots = !self.rules.is_byzantium_active_at_block(block.number());
        let mut roots = has_roots.then(|| TransactionRoots::new(trie.clone()));
        let output = prefetch_during(trie, block.transactions.len(), |on_writes| {
            let mut options = ExecuteOptions::from(self.chain.strategy);
            options.on_writes = on_writes;
            options.observer = roots.as_mut().map(|it| it as &mut dyn CommitObserver);
            options.access_list =
                list.as_deref().map_or(AccessListMode::ByFork, AccessListMode::Verify);
            timed(Phase::Execute, || match self.rules.op_stack() {
                Some(_) => rollup::execute(&engine, block, state, options),
                None => engine.execute_recovering(block, senders, state, options),
            })
        });
        let mut output = output.map_err(|error| match error {
            ExecutionError::InvalidBlock(error) => Rejection::Execution(Box::new(error)).into(),
            ExecutionError::StateRead(error) => ImportError::Storage(error),
            error => ImportError::Failed(Box::new(error)),
        })?;
        output.access_list = output.access_list.or(list);
        self.chain.change_contract(block, state, &mut output.state)?;
        let roots = roots.as_ref().map(TransactionRoots::roots).transpose();
        Ok((output, roots.map_err(|error| StorageError::Trie(error.clone()))?.map(Vec::from)))
    }

    fn check_receipts(&self, (output, roots): &Self::Output) -> Result<(), ImportError> {
        let roots = roots.as_deref().unwrap_or_default();
        Ok(verify_output(&self.incoming.block, self.rules, output, roots)
            .map_err(Rejection::Verification)?)
    }

    fn check_state(
        &self,
        (output, _): &Self::Output,
        trie: StateTrie,
    ) -> Result<Self::After, ImportError> {
        let commit = || trie.applied(&output.state).map(|mut trie| (trie.commit(), trie));
        let (updates, trie) = timed(Phase::Root, commit).map_err(StorageError::Trie)?;
        let (expected, found) = (self.incoming.block.header.state_root, updates.root);
        if expected != found {
            return Err(Rejection::Verification(VerifyError::StateRoot { expected, found }).into());
        }
        Ok((updates, trie))
    }
}
