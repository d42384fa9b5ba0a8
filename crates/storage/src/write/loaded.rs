//! Writes blocks that the node has not executed, such as those of a state file.
//!
//! The header of such a block has the state root of another program. The table `meta` has the root of the stored
//! state. Only databases in memory get these entries.

use alloy_primitives::B256;
use redb::ReadableTable;

use super::{EARLIEST_STATE, ExecutedBlock, Writer};
use crate::{StorageError, tables};

/// Key of the number of the first block in the table `meta`. Only a database with such blocks has it.
const FIRST_BLOCK: &str = "first_block";

/// Key of the root of the state after block `number`. The keys sort like the numbers.
fn root_key(number: u64) -> String {
    format!("state_root/{number:020}")
}

impl Writer {
    /// Removes the blocks from `from` on, and all states but that of the head. Then writes the consecutive
    /// `blocks`. Only the last one gets a state: its changes apply to the state of the old head.
    ///
    /// # Errors
    /// Fails if the database cannot be read or written.
    pub fn replace_blocks(
        &mut self,
        from: u64,
        blocks: &[ExecutedBlock<'_>],
    ) -> Result<(), StorageError> {
        let Some(last) = blocks.last() else { return Ok(()) };
        let (old_first, old_head) = (self.first_block()?, self.head()?.header.number);
        // A forked chain has no history before its first block.
        let earliest = crate::view::earliest_state(&self.transaction.open_table(tables::META)?)?;
        self.put_meta(EARLIEST_STATE, &earliest.max(old_first).to_be_bytes())?;
        self.prune(old_head, u64::MAX)?;
        for number in (from.max(old_first)..=old_head).rev() {
            self.remove_block(number)?;
        }
        self.remove_roots_from(0)?;
        self.put_blocks(blocks)?;
        self.put_states(&[*last])?;
        let number = last.block.number();
        self.transaction.open_table(tables::CHANGES)?.remove(number)?;
        self.transaction.open_table(tables::TRIES)?.remove(number)?;
        self.put_meta(EARLIEST_STATE, &number.to_be_bytes())?;
        self.put_root(last)
    }

    /// As [`append`](Self::append), for blocks whose headers have other state roots.
    ///
    /// # Errors
    /// The errors of `append`.
    pub fn append_loaded(&mut self, blocks: &[ExecutedBlock<'_>]) -> Result<(), StorageError> {
        self.append(blocks)?;
        blocks.iter().try_for_each(|block| self.put_root(block))
    }

    fn put_root(&mut self, block: &ExecutedBlock<'_>) -> Result<(), StorageError> {
        self.put_meta(FIRST_BLOCK, &self.first_block()?.to_be_bytes())?;
        self.put_meta(&root_key(block.block.number()), block.trie.root.as_slice())
    }

    /// Records that the chain and its states begin with block `number`.
    pub(crate) fn start_at(&mut self, number: u64) -> Result<(), StorageError> {
        self.put_meta(FIRST_BLOCK, &number.to_be_bytes())?;
        self.put_meta(EARLIEST_STATE, &number.to_be_bytes())
    }

    /// Forgets the roots of the blocks from `first` on.
    pub(super) fn remove_roots_from(&mut self, first: u64) -> Result<(), StorageError> {
        let (first, last) = (root_key(first), root_key(u64::MAX));
        let mut meta = self.transaction.open_table(tables::META)?;
        Ok(meta.retain_in(first.as_str()..=last.as_str(), |_, _| false)?)
    }

    fn first_block(&self) -> Result<u64, StorageError> {
        let headers = self.transaction.open_table(tables::HEADERS)?;
        Ok(headers.first()?.map_or(0, |(number, _)| number.value()))
    }
}

/// The number of the first block, if the database has loaded blocks or does not begin with block 0.
pub(crate) fn first_block(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
) -> Result<Option<u64>, StorageError> {
    Ok(entry(meta, FIRST_BLOCK)?.map(u64::from_be_bytes))
}

/// The root of the stored state after block `number`, if that is a loaded block.
pub(crate) fn root(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
    number: u64,
) -> Result<Option<B256>, StorageError> {
    Ok(entry(meta, &root_key(number))?.map(B256::new))
}

pub(crate) fn entry<const N: usize>(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
    name: &str,
) -> Result<Option<[u8; N]>, StorageError> {
    let Some(stored) = meta.get(name)? else { return Ok(None) };
    let source = alloy_rlp::Error::UnexpectedLength;
    let value = stored.value().try_into();
    value.map(Some).map_err(|_| StorageError::damaged("meta", name.as_bytes(), source))
}
