//! A block that the database may not have yet.

use std::{
    mem,
    panic::resume_unwind,
    sync::Arc,
    thread::{self, JoinHandle},
};

use alloy_eip7928::BlockAccessList;
use alloy_eips::Encodable2718 as _;
use alloy_primitives::{B256, map::B256Map};
use parking_lot::Mutex;
use warpline_primitives::{Receipt, RecoveredBlock, StateDiff};
use warpline_storage::{ExecutedBlock, LogRecord, PlacedReceipt, StorageError, StoredHeader};
use warpline_trie::TrieUpdates;

use super::{execute::Executed, layers::Layers, view::ChainView};
use crate::event::EventBlock;

/// A block of the chain, with everything that the database stores of it.
#[derive(Debug)]
pub(super) struct RecentBlock {
    pub(super) header: StoredHeader,
    pub(super) contents: Arc<EventBlock>,
    pub(super) access_list: Option<BlockAccessList>,
    pub(super) state: StateDiff,
    trie: TrieUpdates,
    /// The number of the [commit](warpline_trie::StateTrie::commits) that made `trie`.
    pub(super) commit: u32,
    /// The changes of this block and the recent ones before it.
    pub(super) layers: Layers,
    /// The indices of the transactions, by hash.
    indices: B256Map<usize>,
    /// Number of logs before each receipt.
    logs_before: Vec<usize>,
    /// Approximate size in memory.
    pub(super) bytes: usize,
    /// The thread that encodes the record for the write-ahead log.
    record: Mutex<Option<JoinHandle<Result<LogRecord, StorageError>>>>,
}

impl RecentBlock {
    /// Makes a child of the head of `parent`.
    pub(super) fn new(
        block: RecoveredBlock,
        executed: Executed,
        commit: u32,
        parent: &ChainView,
    ) -> Self {
        let bytes = transaction_bytes(&block) + executed.bytes();
        let Executed { tip, receipts, state, access_list, updates } = executed;
        let total_difficulty = tip.total_difficulty;
        let (number, hash) = (block.number(), block.hash);
        let header = StoredHeader { header: block.header.clone(), hash, total_difficulty };
        let hashes = block.transactions.iter().map(|transaction| *transaction.tx_hash());
        let count =
            |logs: &mut usize, it: &Receipt| Some(mem::replace(logs, *logs + it.logs().len()));
        Self {
            indices: hashes.zip(0..).collect(),
            logs_before: receipts.iter().scan(0, count).collect(),
            layers: parent.layers().with(number, (&state, &updates), parent.last_without_layers()),
            header,
            contents: Arc::new(EventBlock {
                block: Arc::new(block),
                receipts: Arc::new(receipts),
                total_difficulty,
            }),
            access_list,
            state,
            trie: updates,
            commit,
            bytes,
            record: Mutex::default(),
        }
    }

    /// Encodes the log record in the background, so that it is ready when the forkchoice update
    /// arrives.
    pub(super) fn prepare_record(self: &Arc<Self>) {
        // The new thread uses rayon, so a rayon worker that waits for it could deadlock.
        if rayon::current_thread_index().is_some() {
            return;
        }
        let block = Arc::clone(self);
        let make = move || LogRecord::of(&block.stored());
        *self.record.lock() = thread::Builder::new().name("record".into()).spawn(make).ok();
    }

    /// The record for the write-ahead log.
    pub(super) fn record(&self) -> Result<LogRecord, StorageError> {
        match self.record.lock().take() {
            Some(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
            None => LogRecord::of(&self.stored()),
        }
    }

    /// Number of trie nodes that the block has changed.
    pub(super) fn changed_nodes(&self) -> usize {
        self.trie.written()
    }

    pub(super) const fn number(&self) -> u64 {
        self.header.header.number
    }

    /// The index of the transaction with this hash.
    pub(super) fn index_of(&self, transaction: &B256) -> Option<usize> {
        self.indices.get(transaction).copied()
    }

    /// Returns receipt `index`, or `None` after the last receipt.
    pub(super) fn receipt(&self, index: usize) -> Option<PlacedReceipt> {
        let receipts = &self.contents.receipts;
        let receipt = receipts.get(index)?.clone();
        let gas_before = receipts[..index].last().map_or(0, Receipt::cumulative_gas_used);
        Some(PlacedReceipt::new(receipt, gas_before, self.logs_before[index]))
    }

    /// The parts that the database stores.
    pub(super) fn stored(&self) -> ExecutedBlock<'_> {
        ExecutedBlock {
            block: &self.contents.block,
            total_difficulty: self.header.total_difficulty,
            receipts: &self.contents.receipts,
            state: &self.state,
            trie: &self.trie,
            access_list: self.access_list.as_ref(),
        }
    }
}

/// Approximate size of the transactions of a block in memory.
pub(super) fn transaction_bytes(block: &RecoveredBlock) -> usize {
    /// Approximate size of a transaction without its data.
    const TRANSACTION_BYTES: usize = 512;
    let transactions = block.transactions.iter();
    transactions.map(|tx| TRANSACTION_BYTES + 2 * tx.inner().encode_2718_len()).sum()
}
