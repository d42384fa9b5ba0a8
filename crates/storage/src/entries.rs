//! Lists the whole state after any block, in the order of the tries.

use std::collections::HashSet;

use alloy_primitives::B256;
use alloy_trie::{EMPTY_ROOT_HASH, KECCAK_EMPTY};
use redb::ReadOnlyTable;
use warpline_primitives::StateSource as _;

use crate::{
    StateEntry, StateView, StorageError, StoredAccount, codec,
    tables::{slot_key, version_of, versioned},
};

/// Upper bound on the hashes of listed codes in memory. Beyond it, the list repeats codes.
const MAX_LISTED_CODES: usize = 1 << 20;

/// A table with current values, and that with their history. `M` must be `N + 8`.
type Tables<'v, const N: usize, const M: usize> = (
    &'v ReadOnlyTable<&'static [u8; N], &'static [u8]>,
    &'v ReadOnlyTable<&'static [u8; M], &'static [u8]>,
);

/// A key with its value.
type Row<const N: usize> = ([u8; N], Vec<u8>);

impl StateView {
    /// Passes all accounts, codes and slots to `visit`.
    ///
    /// # Errors
    /// The first error of `visit`. Also fails if the database cannot be read.
    pub fn visit<E: From<StorageError>>(
        &self,
        mut visit: impl FnMut(StateEntry) -> Result<(), E>,
    ) -> Result<(), E> {
        let (view, last) = (self.view(), B256::repeat_byte(0xff));
        let mut listed = HashSet::new();
        self.each((&view.accounts, &view.account_history), [0; 32], last.0, |key, value| {
            let stored = StoredAccount::decode(value)
                .map_err(|error| StorageError::damaged("accounts", key, error))?;
            let (key, code_hash) = (B256::new(*key), stored.account.code_hash);
            visit(StateEntry::Account(key, stored))?;
            if listed.len() == MAX_LISTED_CODES {
                listed.clear();
            }
            if code_hash != KECCAK_EMPTY && listed.insert(code_hash) {
                visit(StateEntry::Code(self.code(code_hash)?))?;
            }
            if stored.storage_root == EMPTY_ROOT_HASH {
                return Ok(());
            }
            let (first, last) = (slot_key(key, B256::ZERO), slot_key(key, last));
            self.each((&view.slots, &view.slot_history), first, last, |key, value| {
                let value = codec::decode_slot(value)
                    .map_err(|error| StorageError::damaged("slots", key, error))?;
                visit(StateEntry::Slot(B256::from_slice(&key[32..]), value))
            })
        })
    }

    /// Visits the keys from `first` to `last` that have a value in this state, in order.
    fn each<const N: usize, const M: usize, E: From<StorageError>>(
        &self,
        (current, history): Tables<'_, N, M>,
        first: [u8; N],
        last: [u8; N],
        mut visit: impl FnMut(&[u8; N], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut entries = current.range::<&[u8; N]>(&first..=&last).map_err(StorageError::from)?;
        let mut next_entry = || entries.next().transpose().map_err(StorageError::from);
        let end = versioned(&last, u64::MAX);
        let mut changed = self.next_changed::<N, M>(history, versioned(&first, 0), end)?;
        let mut entry = next_entry()?;
        loop {
            let current_key = entry.as_ref().map(|(key, _)| *key.value());
            if let Some((key, old)) =
                changed.take_if(|it| current_key.is_none_or(|key| it.0 <= key))
            {
                if !old.is_empty() {
                    visit(&key, &old)?;
                }
                if current_key == Some(key) {
                    entry = next_entry()?;
                }
                changed = self.next_changed(history, versioned(&key, u64::MAX), end)?;
            } else if let Some((key, value)) = entry {
                visit(key.value(), value.value())?;
                entry = next_entry()?;
            } else {
                return Ok(());
            }
        }
    }

    /// Finds the first key in `from..=end` that a later block has changed. Returns it with its value in this
    /// state, which is empty if it had none.
    fn next_changed<const N: usize, const M: usize>(
        &self,
        history: &ReadOnlyTable<&'static [u8; M], &'static [u8]>,
        mut from: [u8; M],
        end: [u8; M],
    ) -> Result<Option<Row<N>>, StorageError> {
        if self.is_head() {
            return Ok(None);
        }
        while let Some(entry) = history.range::<&[u8; M]>(&from..=&end)?.next() {
            let (version, old) = entry?;
            let key = std::array::from_fn(|index| version.value()[index]);
            if version_of(version.value()) > self.number() {
                return Ok(Some((key, old.value().to_vec())));
            }
            from = versioned(&key, self.number() + 1);
        }
        Ok(None)
    }
}
