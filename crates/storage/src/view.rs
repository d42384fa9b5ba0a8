//! Reads a snapshot of the database.

use std::{ops::RangeInclusive, sync::Arc};

use alloy_primitives::{B256, Bytes, U256};
use redb::{ReadOnlyTable, ReadableDatabase, ReadableTable};
use warpline_primitives::{Receipt, RecoveredBlock};

use crate::{
    StateView, StorageError, StoredHeader,
    codec::{self, StoredBody},
    gap::{LAST_MISSING, MissingBlock},
    offsets::OffsetCache,
    tables,
    write::{Changed, loaded},
};

/// A snapshot of the database, which any number of threads can read.
///
/// While a view exists, the file cannot reuse the pages that it sees. So a view should be
/// short-lived.
///
/// Each method that reads blocks by their numbers fails if the database [lacks](Self::lacks) one of them.
pub struct View {
    pub(crate) meta: ReadOnlyTable<&'static str, &'static [u8]>,
    pub(crate) headers: ReadOnlyTable<u64, &'static [u8]>,
    pub(crate) numbers: ReadOnlyTable<&'static [u8; 32], u64>,
    pub(crate) bodies: ReadOnlyTable<u64, &'static [u8]>,
    pub(crate) senders: ReadOnlyTable<u64, &'static [u8]>,
    pub(crate) receipts: ReadOnlyTable<u64, &'static [u8]>,
    pub(crate) access_lists: ReadOnlyTable<u64, &'static [u8]>,
    pub(crate) transactions: ReadOnlyTable<&'static [u8; 32], (u64, u32)>,
    pub(crate) logs: ReadOnlyTable<&'static [u8], ()>,
    pub(crate) accounts: ReadOnlyTable<&'static [u8; 32], &'static [u8]>,
    pub(crate) slots: ReadOnlyTable<&'static [u8; 64], &'static [u8]>,
    pub(crate) codes: ReadOnlyTable<&'static [u8; 32], &'static [u8]>,
    pub(crate) nodes: ReadOnlyTable<&'static [u8], &'static [u8]>,
    pub(crate) account_history: ReadOnlyTable<&'static [u8; 40], &'static [u8]>,
    pub(crate) slot_history: ReadOnlyTable<&'static [u8; 72], &'static [u8]>,
    pub(crate) node_history: ReadOnlyTable<&'static [u8], &'static [u8]>,
    pub(crate) changes: ReadOnlyTable<u64, &'static [u8]>,
    pub(crate) tries: ReadOnlyTable<u64, u64>,
    pub(crate) offsets: Arc<OffsetCache>,
    head: StoredHeader,
    earliest_state: u64,
    /// The first block, if the database has [`loaded`] blocks or does not begin with block 0.
    pub(crate) loaded_from: Option<u64>,
    /// The last block of the [gap](crate::gap), if there is one.
    pub(crate) last_missing: Option<u64>,
    /// The root of the state after the head.
    head_root: B256,
}

/// The position of a transaction in the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionPlace {
    /// Number of the block.
    pub block: u64,
    /// Index of the transaction in the block.
    pub index: usize,
}

impl View {
    pub(crate) fn new(
        redb: &redb::Database,
        offsets: Arc<OffsetCache>,
    ) -> Result<Self, StorageError> {
        let transaction = redb.begin_read()?;
        let headers = transaction.open_table(tables::HEADERS)?;
        let meta = transaction.open_table(tables::META)?;
        let head = last_header(&headers)?;
        let earliest_state = earliest_state(&meta)?;
        let loaded_from = loaded::first_block(&meta)?;
        let head_root = loaded::root(&meta, head.header.number)?.unwrap_or(head.header.state_root);
        Ok(Self {
            last_missing: loaded::entry(&meta, LAST_MISSING)?.map(u64::from_be_bytes),
            meta,
            headers,
            numbers: transaction.open_table(tables::NUMBERS)?,
            bodies: transaction.open_table(tables::BODIES)?,
            senders: transaction.open_table(tables::SENDERS)?,
            receipts: transaction.open_table(tables::RECEIPTS)?,
            access_lists: transaction.open_table(tables::ACCESS_LISTS)?,
            transactions: transaction.open_table(tables::TRANSACTIONS)?,
            logs: transaction.open_table(tables::LOGS)?,
            accounts: transaction.open_table(tables::ACCOUNTS)?,
            slots: transaction.open_table(tables::SLOTS)?,
            codes: transaction.open_table(tables::CODES)?,
            nodes: transaction.open_table(tables::NODES)?,
            account_history: transaction.open_table(tables::ACCOUNT_HISTORY)?,
            slot_history: transaction.open_table(tables::SLOT_HISTORY)?,
            node_history: transaction.open_table(tables::NODE_HISTORY)?,
            changes: transaction.open_table(tables::CHANGES)?,
            tries: transaction.open_table(tables::TRIES)?,
            offsets,
            head,
            earliest_state,
            loaded_from,
            head_root,
        })
    }

    /// The last block of the chain.
    pub const fn head(&self) -> &StoredHeader {
        &self.head
    }

    /// The number of the first block. It is 0 unless a development node has chosen another one.
    pub fn first_block(&self) -> u64 {
        self.loaded_from.unwrap_or(0)
    }

    /// The number of the first block from which the database has all later ones. Before it, a database that
    /// has started from a snapshot has only block 0.
    pub fn complete_from(&self) -> u64 {
        self.last_missing.map_or_else(|| self.first_block(), |last| last + 1)
    }

    /// Whether block `number` is before the snapshot from which the database has started.
    pub fn lacks(&self, number: u64) -> bool {
        self.last_missing.is_some_and(|last| (1..=last).contains(&number))
    }

    /// Checks that the database [lacks](Self::lacks) no block of `range`.
    ///
    /// # Errors
    /// An error of the kind [`BeforeSnapshot`](crate::StorageErrorKind::BeforeSnapshot).
    pub fn require_blocks(&self, range: RangeInclusive<u64>) -> Result<(), StorageError> {
        let number = 1.max(*range.start());
        match self.last_missing.filter(|last| number <= *last && range.contains(&number)) {
            Some(last) => Err(StorageError::before_snapshot(MissingBlock { number, last })),
            None => Ok(()),
        }
    }

    /// The first block whose state is available.
    pub const fn earliest_state(&self) -> u64 {
        self.earliest_state
    }

    /// Returns the configuration of the chain.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn chain_config(&self) -> Result<Box<[u8]>, StorageError> {
        let name = crate::write::CHAIN_CONFIG;
        let config = self.meta.get(name)?;
        let config = config.ok_or_else(|| StorageError::missing("meta", name.as_bytes()))?;
        Ok(config.value().into())
    }

    /// Returns the header of block `number`, or `None` after the head.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn header(&self, number: u64) -> Result<Option<StoredHeader>, StorageError> {
        self.require_blocks(number..=number)?;
        let Some(stored) = self.headers.get(number)? else { return Ok(None) };
        let decoded = StoredHeader::decode(stored.value());
        decoded.map(Some).map_err(|error| damaged("headers", number, error))
    }

    /// Returns the hash of block `number`, or `None` after the head.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn hash(&self, number: u64) -> Result<Option<B256>, StorageError> {
        self.require_blocks(number..=number)?;
        let Some(stored) = self.headers.get(number)? else { return Ok(None) };
        let (hash, ..) = codec::split_header(stored.value())
            .map_err(|error| damaged("headers", number, error))?;
        Ok(Some(hash))
    }

    /// Returns the total difficulty up to and including block `number`, or `None` after the head.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn total_difficulty(&self, number: u64) -> Result<Option<U256>, StorageError> {
        self.require_blocks(number..=number)?;
        let Some(stored) = self.headers.get(number)? else { return Ok(None) };
        let (_, difficulty, _) = codec::split_header(stored.value())
            .map_err(|error| damaged("headers", number, error))?;
        Ok(Some(difficulty))
    }

    /// Returns the number of the block with this hash, or `None` if it is not part of the chain.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn number(&self, hash: B256) -> Result<Option<u64>, StorageError> {
        Ok(self.numbers.get(&hash.0)?.map(|number| number.value()))
    }

    /// Returns block `number` with the senders of its transactions, or `None` after the head.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn block(&self, number: u64) -> Result<Option<RecoveredBlock>, StorageError> {
        let Some(StoredHeader { header, hash, .. }) = self.header(number)? else { return Ok(None) };
        let body = self.bodies.get(number)?;
        let body = body.ok_or_else(|| missing("bodies", number))?;
        let body: StoredBody = alloy_rlp::decode_exact(body.value())
            .map_err(|error| damaged("bodies", number, error))?;
        let senders = self.senders.get(number)?;
        let senders = senders.ok_or_else(|| missing("senders", number))?;
        let senders = codec::decode_senders(senders.value())
            .map_err(|error| damaged("senders", number, error))?;
        if senders.len() != body.transactions.len() {
            return Err(damaged("senders", number, alloy_rlp::Error::UnexpectedLength));
        }
        let transactions = body.transactions.into_iter().zip(senders);
        let transactions = transactions.map(|(tx, from)| crate::with_sender(tx, from));
        Ok(Some(RecoveredBlock {
            header,
            hash,
            transactions: transactions.collect(),
            ommers: body.ommers,
            withdrawals: body.withdrawals,
        }))
    }

    /// Lists the blocks of `range` that have transactions, without decoding any block.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn blocks_with_transactions(
        &self,
        range: RangeInclusive<u64>,
    ) -> Result<impl DoubleEndedIterator<Item = Result<u64, StorageError>> + '_, StorageError> {
        self.require_blocks(range.clone())?;
        let entries = (!range.is_empty()).then(|| self.senders.range(range)).transpose()?;
        Ok(entries.into_iter().flatten().filter_map(|entry| match entry {
            Ok((number, senders)) => (!senders.value().is_empty()).then(|| Ok(number.value())),
            Err(error) => Some(Err(error.into())),
        }))
    }

    /// Returns the receipts of block `number` in block order, or `None` after the head.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn receipts(&self, number: u64) -> Result<Option<Vec<Receipt>>, StorageError> {
        self.require_blocks(number..=number)?;
        let Some(stored) = self.receipts.get(number)? else { return Ok(None) };
        let receipts = codec::decode_receipts(stored.value());
        receipts.map(Some).map_err(|error| damaged("receipts", number, error))
    }

    /// Returns the RLP of the access list (EIP-7928) of block `number`, if it has one.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn access_list(&self, number: u64) -> Result<Option<Bytes>, StorageError> {
        self.require_blocks(number..=number)?;
        let list = self.access_lists.get(number)?;
        Ok(list.map(|list| Bytes::copy_from_slice(list.value())))
    }

    /// Returns the position of the transaction with this hash, or `None` if it is not part of the
    /// chain.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn transaction(&self, hash: B256) -> Result<Option<TransactionPlace>, StorageError> {
        let place = self.transactions.get(&hash.0)?;
        Ok(place.map(|place| {
            let (block, index) = place.value();
            TransactionPlace { block, index: index as usize }
        }))
    }

    /// Returns the state after block `number`.
    ///
    /// # Errors
    /// [`StorageError::Ahead`] after the head, and [`StorageError::Pruned`] if the state was
    /// pruned.
    pub fn state_at(self: &Arc<Self>, number: u64) -> Result<StateView, StorageError> {
        let head = self.head.header.number;
        if number > head {
            return Err(StorageError::Ahead { number, head });
        }
        if number < self.earliest_state {
            return Err(StorageError::Pruned { number, earliest: self.earliest_state });
        }
        let header = self.header(number)?.ok_or_else(|| missing("headers", number))?.header;
        let root = self.loaded_from.map_or(Ok(None), |_| loaded::root(&self.meta, number))?;
        Ok(StateView::new(Arc::clone(self), number, root.unwrap_or(header.state_root)))
    }

    /// Returns the keys that block `number` changed.
    pub(crate) fn changed(&self, number: u64) -> Result<Changed, StorageError> {
        let changed = self.changes.get(number)?.ok_or_else(|| missing("changes", number))?;
        let decoded = alloy_rlp::decode_exact(changed.value());
        decoded.map_err(|error| damaged("changes", number, error))
    }

    /// Returns the state after the head.
    pub fn state(self: &Arc<Self>) -> StateView {
        StateView::new(Arc::clone(self), self.head.header.number, self.head_root)
    }
}

pub(crate) fn last_header(
    headers: &impl ReadableTable<u64, &'static [u8]>,
) -> Result<StoredHeader, StorageError> {
    let (number, stored) = headers.last()?.ok_or_else(|| missing("headers", 0))?;
    StoredHeader::decode(stored.value()).map_err(|error| damaged("headers", number.value(), error))
}

pub(crate) fn earliest_state(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
) -> Result<u64, StorageError> {
    let name = crate::write::EARLIEST_STATE;
    let Some(stored) = meta.get(name)? else { return Ok(0) };
    let number = stored.value().try_into().map(u64::from_be_bytes);
    let source = alloy_rlp::Error::UnexpectedLength;
    number.map_err(|_| StorageError::damaged("meta", name.as_bytes(), source))
}

pub(crate) fn damaged(table: &'static str, number: u64, error: alloy_rlp::Error) -> StorageError {
    StorageError::damaged(table, &number.to_be_bytes(), error)
}

pub(crate) fn missing(table: &'static str, number: u64) -> StorageError {
    StorageError::missing(table, &number.to_be_bytes())
}

impl std::fmt::Debug for View {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("View").field("head", &self.head.header.number).finish_non_exhaustive()
    }
}
