//! Applies the fork choices of a consensus client.

use std::sync::Arc;

use alloy_consensus::transaction::Recovered;
use alloy_eips::BlockNumHash;
use alloy_primitives::{Address, B256, Bytes};
use warpline_primitives::Transaction;
use warpline_replay::pipeline;
use warpline_storage::StorageError;

use super::{Builder, Outcome, Sequencer, Stopped};
use crate::{
    Arrival, BlockAttributes, BuildError, Finality, ImportError, Imported, NewBlock,
    chain::BuildLimits, pool::PooledTransaction,
};

/// The blocks that a consensus client has chosen, by their hashes.
#[derive(Clone, Copy, Debug)]
pub struct ForkChoice {
    /// The last block of the chain.
    pub head: B256,
    /// The last block that will probably remain; zero if there is none yet.
    pub safe: B256,
    /// The last final block; zero if there is none yet.
    pub finalized: B256,
}

/// The effect of a [`ForkChoice`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chosen {
    /// The chain is as the consensus client wants it.
    Done,
    /// Nothing changed, because the new head is older than the last final block.
    Final,
    /// Nothing changed, because the new head is unknown.
    Unknown,
}

/// Why the node cannot follow a [`ForkChoice`].
#[derive(Debug, thiserror::Error)]
pub enum ChooseError {
    /// The safe or the final block is not an ancestor of the head. Nothing changed.
    #[error("block {0} is not an ancestor of the head")]
    NoAncestor(B256),
    /// The chain cannot be changed.
    #[error(transparent)]
    Import(#[from] ImportError),
    /// The node stops.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

impl From<StorageError> for ChooseError {
    fn from(error: StorageError) -> Self {
        Self::Import(error.into())
    }
}

impl Sequencer {
    /// Fills in the senders that the mempool has already recovered.
    pub(crate) fn with_pooled_senders(&self, mut arrival: Arrival) -> Arrival {
        let block = &mut arrival.incoming.block;
        let known: Vec<_> = self.with_pool(|pool| {
            let pooled = block.transactions.iter().map(|tx| pool.get(tx.inner().tx_hash()));
            pooled.map(|pooled| pooled.map_or(Address::ZERO, |tx| tx.sender())).collect()
        });
        pipeline::name_senders(block, &known);
        arrival
    }

    /// Runs a task that may move the head. Removed transactions return to the mempool even if the caller has left.
    pub(crate) async fn run_choice<T: Send + 'static>(
        &self,
        task: impl FnOnce(&mut Builder) -> T + Send + 'static,
    ) -> Result<T, Stopped> {
        let sequencer = self.clone();
        self.run(move |builder| {
            let result = task(builder);
            sequencer.take_back(std::mem::take(&mut builder.removed));
            if let Some(finalized) = sequencer.shared.reader.finality().finalized(u64::MAX) {
                sequencer.shared.limbo.lock().finalize(finalized);
            }
            sequencer.convert_blobs();
            result
        })
        .await
    }

    /// Returns transactions to the mempool, which drops those that are invalid on the new branch.
    fn take_back(&self, removed: Vec<Recovered<Transaction>>) {
        if removed.is_empty() {
            return;
        }
        let rules = self.rules();
        let pooled = removed.into_iter().filter_map(|tx| {
            if !tx.is_eip4844() {
                return Some(PooledTransaction::recovered(tx, &rules));
            }
            let blobs = self.shared.limbo.lock().take(tx.tx_hash())?;
            Some(PooledTransaction::recovered(tx, &rules).map(|it| it.with_sidecar(blobs)))
        });
        self.insert(pooled.collect(), false);
    }
}

impl Builder {
    /// Whether the block was made with proof of work. `None` if it is unknown.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn has_proof_of_work(&self, hash: B256) -> Result<Option<bool>, StorageError> {
        Ok(self.chain.header_of(hash)?.map(|header| !header.difficulty.is_zero()))
    }

    /// Changes the chain and the mempool. Call it within [`Sequencer::run_choice`].
    pub(super) fn choose(&mut self, mut choice: ForkChoice) -> Result<Chosen, ChooseError> {
        let before = self.chain.reader().view();
        if let Finality::Blocks { finalized: Some(last), .. } = before.finality()
            && before.number(choice.head)?.is_some_and(|number| number < last)
        {
            return Ok(Chosen::Final);
        }
        if self.chain.header_of(choice.head)?.is_none() {
            return Ok(Chosen::Unknown);
        }
        // A final block stays final if the client names none, or an older one.
        if let Finality::Blocks { finalized: Some(last), .. } = before.finality()
            && let Some(final_hash) = before.hash(last)?
        {
            if self.chain.number_on_branch(choice.head, final_hash)?.is_none() {
                return Err(ChooseError::NoAncestor(final_hash));
            }
            if choice.finalized.is_zero() {
                choice.finalized = final_hash;
            }
            for hash in [&mut choice.safe, &mut choice.finalized] {
                if before.number(*hash)?.is_some_and(|number| number < last) {
                    *hash = final_hash;
                }
            }
        }
        let mut finals = [choice.safe, choice.finalized].map(|hash| BlockNumHash::new(0, hash));
        for BlockNumHash { number, hash } in finals.iter_mut().filter(|it| !it.hash.is_zero()) {
            *number = self
                .chain
                .number_on_branch(choice.head, *hash)?
                .ok_or(ChooseError::NoAncestor(*hash))?;
        }
        let removed = self.chain.transactions_left_for(choice.head)?;
        self.shared.record_return(&removed);
        let Some(change) = self.chain.choose(choice.head, Some(finals))? else {
            return Ok(Chosen::Unknown);
        };
        self.preview = None;
        let mut with_blobs = self.shared.pool.lock().with_blobs();
        match change {
            Imported::Known | Imported::SideBranch => {}
            Imported::Extended => self.update_pool_since(before.head().header.number)?,
            Imported::Reorganised { .. } => {
                self.removed.extend(removed);
                self.update_pool(None, Vec::new())?;
            }
        }
        with_blobs.retain(|it| self.shared.pool.lock().get(it.hash()).is_none());
        self.shared.limbo.lock().add(self.head().header.number, with_blobs);
        Ok(Chosen::Done)
    }

    /// Tells the mempool about new blocks.
    fn update_pool_since(&self, number: u64) -> Result<(), StorageError> {
        let view = self.chain.reader().view();
        let head = view.head().header.number;
        if head == number + 1 {
            return self.update_pool(view.block(head)?.as_deref(), Vec::new());
        }
        for number in number + 1..=head {
            let block = view.block(number)?;
            let included = block.iter().flat_map(|block| &block.transactions);
            self.shared.send_outcomes(included.map(|tx| (*tx.tx_hash(), Outcome::Included)));
        }
        self.update_pool(None, Vec::new())
    }

    /// Builds a child of the head from `candidates`, without changing the chain. Returns the block
    /// and the RLP of its access list (EIP-7928). Transactions that are invalid leave the mempool.
    ///
    /// `slot` is the number that the consensus client has chosen. The chain keeps the block's result only if it
    /// `is_better`.
    ///
    /// # Errors
    /// Fails if the block cannot be built.
    pub(crate) fn propose_if(
        &mut self,
        (attributes, slot): (BlockAttributes, Option<u64>),
        candidates: &[Arc<PooledTransaction>],
        limits: BuildLimits<'_>,
        is_better: impl FnOnce(&NewBlock) -> bool,
    ) -> Result<(NewBlock, Option<Bytes>), BuildError> {
        let attributes = BlockAttributes { extra_data: self.extra_data.clone(), ..attributes };
        let transactions = candidates.iter().map(|pooled| pooled.transaction().clone()).collect();
        let proposed =
            self.chain.propose_if((attributes, slot), transactions, limits, is_better)?;
        self.drop_invalid(&proposed.0, candidates);
        Ok(proposed)
    }

    /// Builds a child of the head, and changes neither the chain nor the mempool.
    pub(crate) fn dry_run(
        &mut self,
        attributes: BlockAttributes,
        slot: Option<u64>,
        candidates: &[Arc<PooledTransaction>],
    ) -> Result<(NewBlock, Option<Bytes>), BuildError> {
        let transactions = candidates.iter().map(|pooled| pooled.transaction().clone()).collect();
        self.chain.dry_run((attributes, slot), transactions)
    }
}
