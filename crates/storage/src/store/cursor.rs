//! Finds rising keys. A lookup in an LSM tree reads each level, so a few steps to a near key take less time.

use super::{Entry, Value};
use crate::StorageError;

/// A cursor takes this many steps towards a key before it looks the key up.
const MAX_STEPS: usize = 16;

pub(crate) struct Cursor<F, I> {
    /// Returns the entries from a key on.
    look_up: F,
    entries: Option<I>,
    current: Option<(Value, Value)>,
}

impl<F: Fn(&[u8]) -> I, I: Iterator<Item = Entry>> Cursor<F, I> {
    pub(crate) const fn new(look_up: F) -> Self {
        Self { look_up, entries: None, current: None }
    }

    /// Returns the first entry from `key` on. The key must not decrease between calls.
    pub(crate) fn seek(&mut self, key: &[u8]) -> Result<Option<&(Value, Value)>, StorageError> {
        let mut steps = 0;
        while self.entries.is_none() || self.current.as_ref().is_some_and(|it| *it.0 < *key) {
            self.entries.take_if(|_| steps == MAX_STEPS);
            let entries = self.entries.get_or_insert_with(|| (self.look_up)(key));
            (self.current, steps) = (entries.next().transpose()?, steps + 1);
        }
        Ok(self.current.as_ref())
    }
}
