//! Writes the old values of accounts, slots and trie nodes.

use super::Writer;
use crate::{StorageError, tables};

/// The entries that a group adds to the history tables. No later group reads them, so another thread
/// can write them.
#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) accounts: Vec<([u8; 40], Vec<u8>)>,
    pub(super) slots: Vec<([u8; 72], Vec<u8>)>,
    pub(super) nodes: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Writer {
    pub(super) fn put_history(&self, history: History) -> Result<(), StorageError> {
        let mut table = self.transaction.open_table(tables::ACCOUNT_HISTORY)?;
        for (key, old) in history.accounts {
            table.insert(&key, &*old)?;
        }
        let mut table = self.transaction.open_table(tables::SLOT_HISTORY)?;
        for (key, old) in history.slots {
            table.insert(&key, &*old)?;
        }
        let mut table = self.transaction.open_table(tables::NODE_HISTORY)?;
        for (key, version) in history.nodes {
            table.insert(&*key, &*version)?;
        }
        Ok(())
    }
}
