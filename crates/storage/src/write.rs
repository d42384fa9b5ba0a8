//! Writes blocks, with their states and indices.

mod blocks;
mod forked;
mod history;
pub(crate) mod loaded;
mod nodes;
mod prune;
mod resume;
mod revert;
mod state;

pub(crate) use blocks::terms;
pub use resume::{ResumeError, Resumption};
pub(crate) use state::{Changed, ChangedSlots};

use std::{iter, panic::resume_unwind, sync::mpsc::sync_channel, thread};

use alloy_eip7928::BlockAccessList;
use alloy_primitives::U256;
use redb::WriteTransaction;
use warpline_primitives::{Receipt, RecoveredBlock, StateDiff};
use warpline_trie::{StateTrie, TrieUpdates};

use crate::{
    Database, Durability, StorageError, StoredHeader, genesis::GenesisBlock, schema::SCHEMA,
    tables, view::last_header,
};

/// Key of the chain configuration in the table `meta`.
pub(crate) const CHAIN_CONFIG: &str = "chain";
/// Key of the first block with an available state in the table `meta`.
pub(crate) const EARLIEST_STATE: &str = "earliest_state";

/// Maximum number of changes in a group of several blocks. A proof about a state inside the group must
/// put back up to this many values.
const MAX_GROUP_CHANGES: usize = 1 << 15;

/// With fewer changes, a second thread saves less time than its start takes.
const MIN_PARALLEL_CHANGES: usize = 1 << 10;

/// Upper bound on the groups whose history waits in memory for the second thread.
const MAX_WAITING_GROUPS: usize = 4;

/// A block with the results of its execution.
#[derive(Clone, Copy, Debug)]
pub struct ExecutedBlock<'a> {
    /// The block.
    pub block: &'a RecoveredBlock,
    /// The sum of all difficulties up to and including this block.
    pub total_difficulty: U256,
    /// The receipts, as in the receipts trie.
    pub receipts: &'a [Receipt],
    /// The changes of the state.
    pub state: &'a StateDiff,
    /// The resulting changes of the tries.
    pub trie: &'a TrieUpdates,
    /// The access list (EIP-7928), if the fork has access lists.
    pub access_list: Option<&'a BlockAccessList>,
}

/// A write transaction. Views see its changes after the commit. Without a commit, it changes
/// nothing.
pub struct Writer {
    transaction: WriteTransaction,
    database: Database,
}

impl Writer {
    pub(crate) fn begin(database: &Database, redb: &redb::Database) -> Result<Self, StorageError> {
        let mut transaction = redb.begin_write()?;
        // Without this, opening the database after a crash reads the whole file.
        transaction.set_quick_repair(true);
        Ok(Self { transaction, database: database.clone() })
    }

    /// Commits all changes.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The database is then unchanged.
    pub fn commit(mut self, durability: Durability) -> Result<(), StorageError> {
        let durability = match durability {
            Durability::Durable => redb::Durability::Immediate,
            Durability::Deferred => redb::Durability::None,
        };
        self.transaction.set_durability(durability)?;
        Ok(self.transaction.commit()?)
    }

    /// Returns the last block, including the changes of this transaction.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn head(&self) -> Result<StoredHeader, StorageError> {
        last_header(&self.transaction.open_table(tables::HEADERS)?)
    }

    /// Appends consecutive blocks to the head.
    ///
    /// Appending many at once is faster, because later changes of a value or trie node replace earlier
    /// ones. In return, it takes longer to prove something about the state between them.
    ///
    /// # Errors
    /// [`StorageError::Disconnected`] if a block is not a child of the one before it.
    pub fn append(&mut self, blocks: &[ExecutedBlock<'_>]) -> Result<(), StorageError> {
        let head = self.head()?;
        let (mut number, mut hash) = (head.header.number, head.hash);
        for ExecutedBlock { block, .. } in blocks {
            let header = &block.header;
            if header.parent_hash != hash || header.number != number + 1 {
                return Err(StorageError::Disconnected {
                    number: header.number,
                    parent: header.parent_hash,
                    head: number,
                    head_hash: hash,
                });
            }
            (number, hash) = (header.number, block.hash);
        }
        if blocks.iter().map(ExecutedBlock::changes).sum::<usize>() >= MIN_PARALLEL_CHANGES
            && let Some(written) = self.put_on_two_threads(blocks)
        {
            return written;
        }
        self.put_blocks(blocks)?;
        groups(blocks).try_for_each(|group| self.put_history(self.put_states(group)?))
    }

    /// Writes the states, while a second thread writes the blocks and the history. The threads share
    /// no table. Returns `None`, and writes nothing, if the thread cannot be started.
    fn put_on_two_threads(&self, blocks: &[ExecutedBlock<'_>]) -> Option<Result<(), StorageError>> {
        thread::scope(|scope| {
            let (sender, receiver) = sync_channel(MAX_WAITING_GROUPS);
            let put = move || {
                self.put_blocks(blocks)?;
                receiver.into_iter().try_for_each(|history| self.put_history(history))
            };
            let second = thread::Builder::new().name("history".into()).spawn_scoped(scope, put);
            let second = second.ok()?;
            let states = groups(blocks).try_for_each(|group| {
                // This fails only if the second thread has failed, which then reports the error.
                let _ = sender.send(self.put_states(group)?);
                Ok(())
            });
            drop(sender);
            let history = second.join().unwrap_or_else(|panic| resume_unwind(panic));
            // After a failure of the disk in one thread, the other one only learns of "a previous error".
            Some(match states {
                Err(StorageError::Redb(error)) if matches!(*error, redb::Error::PreviousIo) => {
                    history.and(Err(StorageError::Redb(error)))
                }
                states => states.and(history),
            })
        })
    }

    /// Replaces the configuration of the chain.
    ///
    /// # Errors
    /// Fails if the database cannot be written.
    pub fn put_chain_config(&mut self, config: &[u8]) -> Result<(), StorageError> {
        self.put_meta(CHAIN_CONFIG, config)
    }

    /// Gives the database the schema `version`, unless it has a higher one.
    pub(crate) fn raise_schema(&mut self, version: u32) -> Result<(), StorageError> {
        let stored = loaded::entry(&self.transaction.open_table(tables::META)?, SCHEMA)?;
        self.put_meta(SCHEMA, &stored.map_or(0, u32::from_be_bytes).max(version).to_be_bytes())
    }

    pub(crate) fn put_meta(&mut self, name: &str, value: &[u8]) -> Result<(), StorageError> {
        self.transaction.open_table(tables::META)?.insert(name, value)?;
        Ok(())
    }

    pub(crate) fn put_genesis(&mut self, genesis: &GenesisBlock) -> Result<(), StorageError> {
        self.create_tables()?;
        self.put_chain_config(&genesis.config)?;
        let mut trie = StateTrie::default();
        trie.apply(&genesis.state)?;
        let updates = trie.commit();
        let mut header = genesis.header.clone();
        if !genesis.is_forked {
            header.state_root = updates.root;
        }
        let block = RecoveredBlock {
            hash: header.hash_slow(),
            transactions: Vec::new(),
            ommers: Vec::new(),
            withdrawals: header.withdrawals_root.is_some().then(Default::default),
            header,
        };
        let executed = ExecutedBlock {
            total_difficulty: block.header.difficulty,
            block: &block,
            receipts: &[],
            state: &genesis.state,
            trie: &updates,
            access_list: None,
        };
        self.put_blocks(&[executed])?;
        // No state precedes this block, so the block has no history.
        self.put_states(&[executed])?;
        self.transaction.open_table(tables::CHANGES)?.remove(block.header.number)?;
        self.transaction.open_table(tables::TRIES)?.remove(block.header.number)?;
        Ok(())
    }

    /// Creates all tables, because a view cannot open a table that does not exist.
    fn create_tables(&mut self) -> Result<(), StorageError> {
        let transaction = &self.transaction;
        transaction.open_table(tables::META)?;
        transaction.open_table(tables::HEADERS)?;
        transaction.open_table(tables::NUMBERS)?;
        transaction.open_table(tables::BODIES)?;
        transaction.open_table(tables::SENDERS)?;
        transaction.open_table(tables::RECEIPTS)?;
        transaction.open_table(tables::ACCESS_LISTS)?;
        transaction.open_table(tables::TRANSACTIONS)?;
        transaction.open_table(tables::LOGS)?;
        transaction.open_table(tables::ACCOUNTS)?;
        transaction.open_table(tables::SLOTS)?;
        transaction.open_table(tables::CODES)?;
        transaction.open_table(tables::NODES)?;
        transaction.open_table(tables::ACCOUNT_HISTORY)?;
        transaction.open_table(tables::SLOT_HISTORY)?;
        transaction.open_table(tables::NODE_HISTORY)?;
        transaction.open_table(tables::CHANGES)?;
        transaction.open_table(tables::TRIES)?;
        Ok(())
    }
}

/// Splits blocks into groups that share a stored trie.
fn groups<'b, 'e>(
    mut blocks: &'b [ExecutedBlock<'e>],
) -> impl Iterator<Item = &'b [ExecutedBlock<'e>]> {
    iter::from_fn(move || {
        let (first, rest) = blocks.split_first()?;
        let mut changes = first.changes();
        let rest = rest.iter().take_while(|block| {
            changes += block.changes();
            changes <= MAX_GROUP_CHANGES && !block.wipes_storage()
        });
        let (group, rest) = blocks.split_at(1 + rest.count());
        blocks = rest;
        Some(group)
    })
}

impl ExecutedBlock<'_> {
    /// Number of changed accounts and slots.
    fn changes(&self) -> usize {
        self.state.len() + self.state.slots()
    }

    /// Whether the block removes all slots of an account. Then it is the first of its group, so that
    /// the removed slots are those in the database.
    fn wipes_storage(&self) -> bool {
        self.trie.storages.values().any(|storage| storage.wiped)
    }
}

impl std::fmt::Debug for Writer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Writer").finish_non_exhaustive()
    }
}
