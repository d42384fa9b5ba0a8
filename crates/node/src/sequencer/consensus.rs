//! Applies the payloads and forkchoice updates of a consensus client.

use std::sync::Arc;

use alloy_consensus::{crypto::RecoveryError, transaction::Recovered};
use alloy_eip7928::BlockAccessList;
use alloy_primitives::{Address, B256, Bytes};
use warpline_engine::Budget;
use warpline_primitives::Transaction;
use warpline_replay::pipeline;
use warpline_storage::StorageError;

use super::{Builder, Outcome, Sequencer, Stopped};
use crate::{
    Arrival, BlockAttributes, BuildError, ChainView, Finality, ImportError, Imported,
    IncomingBlock, NewBlock, chain::BuildLimits, pool::PooledTransaction,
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
    /// Notes the block that the node needs to follow its consensus client.
    pub(crate) fn set_missing_block(&self, hash: B256) {
        let before = self.shared.missing_block.lock().replace(hash);
        self.shared.reader.health().lacks_block(hash);
        if before != Some(hash) {
            tracing::warn!(
                missing = %hash,
                "the consensus client needs this block; only a node with `--follow URL` can fetch it"
            );
        }
    }

    /// The block that the consensus client needs and the node lacks, if any.
    pub(crate) fn missing_block(&self) -> Option<B256> {
        *self.shared.missing_block.lock()
    }

    /// Recovers the senders of a block's transactions, in parallel. Those in the mempool need no
    /// work.
    ///
    /// # Errors
    /// The index of the first transaction with an invalid signature.
    pub fn recover(
        &self,
        transactions: Vec<Transaction>,
    ) -> Result<Vec<Recovered<Transaction>>, (usize, RecoveryError)> {
        let known = self.pooled_senders(&transactions);
        self.shared.decoder.recover_all(transactions, &known)
    }

    fn pooled_senders<'t>(
        &self,
        transactions: impl IntoIterator<Item = &'t Transaction>,
    ) -> Vec<Option<Address>> {
        self.with_pool(|pool| {
            transactions.into_iter().map(|it| Some(pool.get(it.tx_hash())?.sender())).collect()
        })
    }

    /// Fills in the senders that the mempool has already recovered.
    pub(crate) fn with_pooled_senders(&self, mut arrival: Arrival) -> Arrival {
        let block = &mut arrival.incoming.block;
        let known = self.pooled_senders(block.transactions.iter().map(Recovered::inner));
        pipeline::name_senders(
            block,
            &known.into_iter().map(Option::unwrap_or_default).collect::<Vec<_>>(),
        );
        arrival
    }

    /// Follows the choice of a consensus client. Transactions of removed blocks return to the
    /// mempool. One with blobs returns only if it has come from there.
    ///
    /// # Errors
    /// Fails if the choice contradicts itself, or if the chain cannot be changed.
    pub async fn choose(&self, choice: ForkChoice) -> Result<Chosen, ChooseError> {
        let (chosen, removed) = self.run(move |builder| builder.choose(choice)).await??;
        if !removed.is_empty() {
            let sequencer = self.clone();
            let add = move || {
                let rules = sequencer.rules();
                let pooled = removed.into_iter().filter_map(|tx| {
                    if !tx.is_eip4844() {
                        return Some(PooledTransaction::recovered(tx, &rules));
                    }
                    let blobs = sequencer.shared.limbo.lock().take(tx.tx_hash())?;
                    Some(PooledTransaction::recovered(tx, &rules).map(|it| it.with_sidecar(blobs)))
                });
                // Transactions that are invalid on the new branch are dropped.
                sequencer.add(pooled.collect(), false);
            };
            // This fails only after a panic, which the runtime reports.
            let _ = tokio::task::spawn_blocking(add).await;
        }
        if let Some(finalized) = self.shared.reader.view().finality().finalized(u64::MAX) {
            self.shared.limbo.lock().finalize(finalized);
        }
        self.convert_blobs();
        Ok(chosen)
    }
}

impl Builder {
    /// Checks and executes a block. The chain does not change.
    ///
    /// # Errors
    /// As for [`Chain::verify`](crate::Chain::verify).
    pub fn verify(&mut self, incoming: IncomingBlock) -> Result<Imported, ImportError> {
        self.chain.verify(incoming)
    }

    /// Executes a block with its access list (EIP-7928), if it has one, and leaves the head as it is.
    pub(crate) fn verify_listed(
        &mut self,
        arrival: Arrival,
        list: Option<BlockAccessList>,
    ) -> Result<Imported, ImportError> {
        self.chain.verify_arrival(arrival, list)
    }

    /// Whether the block was made with proof of work. `None` if it is unknown.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn has_proof_of_work(&self, hash: B256) -> Result<Option<bool>, StorageError> {
        Ok(self.chain.header_of(hash)?.map(|header| !header.difficulty.is_zero()))
    }

    /// Changes the chain, and returns the transactions that it no longer contains.
    fn choose(
        &mut self,
        mut choice: ForkChoice,
    ) -> Result<(Chosen, Vec<Recovered<Transaction>>), ChooseError> {
        let before = self.chain.reader().view();
        if let Finality::Blocks { finalized: Some(last), .. } = before.finality()
            && before.number(choice.head)?.is_some_and(|number| number < last)
        {
            return Ok((Chosen::Final, Vec::new()));
        }
        if self.chain.header_of(choice.head)?.is_none() {
            return Ok((Chosen::Unknown, Vec::new()));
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
        for hash in [choice.safe, choice.finalized] {
            if !hash.is_zero() && self.chain.number_on_branch(choice.head, hash)?.is_none() {
                return Err(ChooseError::NoAncestor(hash));
            }
        }
        let Some(change) = self.chain.set_head(choice.head)? else {
            return Ok((Chosen::Unknown, Vec::new()));
        };
        // The error is returned later, because the mempool must follow the new head in any case.
        let finalized = self.chain.finalize(choice.safe, choice.finalized);
        self.preview = None;
        let mut with_blobs = self.shared.pool.lock().with_blobs();
        let mut removed = Vec::new();
        match change {
            Imported::Known | Imported::SideBranch => {}
            Imported::Extended => self.update_pool_since(before.head().header.number)?,
            Imported::Reorganised { ancestor, .. } => {
                removed = self.removed_since(&before, ancestor)?;
                self.update_pool(None, Vec::new())?;
            }
        }
        with_blobs.retain(|it| self.shared.pool.lock().get(it.hash()).is_none());
        self.shared.limbo.lock().add(self.head().header.number, with_blobs);
        finalized?;
        self.clear_missing_block(before.number(choice.head)?.is_none())?;
        Ok((Chosen::Done, removed))
    }

    /// Forgets the missing block if the node has it by now, or if the client has moved on to a new head without it. A
    /// client that waits for the block repeats its old head.
    fn clear_missing_block(&self, is_new_head: bool) -> Result<(), StorageError> {
        let Some(hash) = *self.shared.missing_block.lock() else { return Ok(()) };
        if is_new_head || self.chain.header_of(hash)?.is_some() {
            self.shared.missing_block.lock().take_if(|missing| *missing == hash);
        }
        Ok(())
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

    /// The transactions that an older chain has after block `ancestor`, and the current one lacks.
    fn removed_since(
        &self,
        older: &Arc<ChainView>,
        ancestor: u64,
    ) -> Result<Vec<Recovered<Transaction>>, StorageError> {
        let view = self.chain.reader().view();
        let mut removed = Vec::new();
        for number in ancestor + 1..=older.head().header.number {
            let block = older.block(number)?;
            for transaction in block.iter().flat_map(|block| &block.transactions) {
                if view.transaction(*transaction.tx_hash())?.is_none() {
                    removed.push(transaction.clone());
                }
            }
        }
        Ok(removed)
    }

    /// Builds a child of the head from `candidates`, without changing the chain. Returns the block
    /// and the RLP of its access list (EIP-7928). Transactions that are invalid leave the mempool.
    ///
    /// # Errors
    /// Fails if the block cannot be built.
    pub fn propose(
        &mut self,
        attributes: BlockAttributes,
        candidates: &[Arc<PooledTransaction>],
        budget: Budget,
    ) -> Result<(NewBlock, Option<Bytes>), BuildError> {
        self.propose_if((attributes, None), candidates, budget.into(), |_| true)
    }

    /// As [`propose`](Self::propose), with the slot number that the consensus client has chosen. The chain keeps the
    /// block's result only if it `is_better`.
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
