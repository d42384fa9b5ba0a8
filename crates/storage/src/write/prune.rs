//! Removes old states.

use super::{
    EARLIEST_STATE, Writer,
    state::{Changed, ChangedSlots},
};
use crate::{
    StorageError,
    tables::{self, slot_key, versioned, versioned_node},
    view::earliest_state,
};

impl Writer {
    /// Removes the states before block `earliest`, but at most `max` of them. The blocks themselves
    /// are kept. Returns the first block whose state is still available.
    ///
    /// # Errors
    /// Fails if the database cannot be read or written.
    pub fn prune(&mut self, earliest: u64, max: u64) -> Result<u64, StorageError> {
        let first = earliest_state(&self.transaction.open_table(tables::META)?)?;
        let head = self.head()?.header.number;
        let until = earliest.min(head).min(first.saturating_add(max));
        if until <= first {
            return Ok(first);
        }
        for block in first + 1..=until {
            self.remove_history(block)?;
        }
        self.put_meta(EARLIEST_STATE, &until.to_be_bytes())?;
        Ok(until)
    }

    /// Removes the history entries of `block`.
    fn remove_history(&mut self, block: u64) -> Result<(), StorageError> {
        let Changed { accounts, slots, nodes } = self.take_changes(block)?;
        let tables = &self.transaction;
        let mut history = tables.open_table(tables::ACCOUNT_HISTORY)?;
        for key in accounts {
            history.remove(&versioned::<32, 40>(&key.0, block))?;
        }
        let mut history = tables.open_table(tables::SLOT_HISTORY)?;
        for ChangedSlots { account, slots } in slots {
            for slot in slots {
                let key = slot_key(account, slot);
                history.remove(&versioned::<64, 72>(&key, block))?;
            }
        }
        let mut history = tables.open_table(tables::NODE_HISTORY)?;
        for key in nodes {
            history.remove(&*versioned_node(&key, block))?;
        }
        tables.open_table(tables::TRIES)?.remove(block)?;
        Ok(())
    }
}
