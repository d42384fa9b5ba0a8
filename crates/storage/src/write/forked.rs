//! The first block of a chain that continues another one.

use alloy_primitives::B256;

use super::Writer;
use crate::{StorageError, StoredHeader, tables};

impl Writer {
    /// Gives the `first` block, which has no children yet, the `hash` that it has on the other chain. Many chains
    /// hash other fields than Ethereum does.
    ///
    /// # Errors
    /// Fails if the database cannot be written.
    pub fn set_forked_hash(
        &mut self,
        first: &StoredHeader,
        hash: B256,
    ) -> Result<(), StorageError> {
        let (number, stored) = (first.header.number, StoredHeader { hash, ..first.clone() });
        self.transaction.open_table(tables::HEADERS)?.insert(number, &*stored.encode())?;
        let mut numbers = self.transaction.open_table(tables::NUMBERS)?;
        numbers.remove(&first.hash.0)?;
        numbers.insert(&hash.0, number)?;
        Ok(())
    }
}
