//! What the node of a chain with a peg stores and reads besides blocks.

use alloy_primitives::U256;
use redb::ReadableTable as _;

use crate::{StorageError, StoredAccount, View, Writer, schema::WITH_PEG};

/// Key of the peg's record in the table `meta`.
const PEG: &str = "peg";

impl View {
    /// Returns what [`Writer::put_peg_record`] has stored last, if anything.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn peg_record(&self) -> Result<Option<Box<[u8]>>, StorageError> {
        Ok(self.meta.get(PEG)?.map(|record| record.value().into()))
    }

    /// Returns the sum of all balances after the head in wei, at most `U256::MAX`. Reads all accounts.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn total_balance(&self) -> Result<U256, StorageError> {
        self.accounts.iter()?.try_fold(U256::ZERO, |total, entry| {
            let (key, value) = entry?;
            let stored = StoredAccount::decode(value.value())
                .map_err(|error| StorageError::damaged("accounts", key.value(), error))?;
            Ok(total.saturating_add(stored.account.balance))
        })
    }
}

impl Writer {
    /// Stores the node's record of the peg. From then on, releases that would ignore the record refuse
    /// the database.
    ///
    /// # Errors
    /// Fails if the database cannot be written.
    pub fn put_peg_record(&mut self, record: &[u8]) -> Result<(), StorageError> {
        self.raise_schema(WITH_PEG)?;
        self.put_meta(PEG, record)
    }
}
