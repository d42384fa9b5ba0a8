//! Reads single transactions and receipts of a block, without decoding the others.
//!
//! A read notices only damage in the items that it decodes, and in the RLP headers of the others.

use std::{cell::OnceCell, sync::Arc};

use alloy_consensus::{Header, transaction::Recovered};
use alloy_eips::eip4895::Withdrawals;
use alloy_primitives::Address;
use alloy_rlp::{Decodable as _, Encodable as _};
use redb::AccessGuard;
use warpline_primitives::{Receipt, RecoveredBlock, Transaction};

use crate::{
    StorageError, StoredHeader, View,
    codec::{self, Malformed},
    offsets::{List, Offsets},
    view::{damaged, missing},
};

type Value<'v> = AccessGuard<'v, &'static [u8]>;

/// A block in the database, whose parts are decoded on demand.
///
/// The time to read a transaction or a receipt does not depend on the size of the block. Only the
/// first read of a block loads its pages and finds its items.
pub struct StoredBlock<'v> {
    view: &'v View,
    header: StoredHeader,
    body: OnceCell<(Value<'v>, Arc<Offsets>)>,
    receipts: OnceCell<(Value<'v>, Arc<Offsets>)>,
    senders: Value<'v>,
}

/// A receipt with the totals of the earlier receipts of its block.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlacedReceipt {
    /// The receipt.
    pub receipt: Receipt,
    /// The gas that the earlier transactions used.
    pub gas_before: u64,
    /// Number of logs of the earlier transactions.
    pub logs_before: usize,
}

impl PlacedReceipt {
    /// Combines a receipt with the totals before it.
    pub const fn new(receipt: Receipt, gas_before: u64, logs_before: usize) -> Self {
        Self { receipt, gas_before, logs_before }
    }
}

impl View {
    /// Opens block `number` to read some of its parts. Returns `None` after the head.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn open_block(&self, number: u64) -> Result<Option<StoredBlock<'_>>, StorageError> {
        let Some(header) = self.header(number)? else { return Ok(None) };
        let senders = self.senders.get(number)?.ok_or_else(|| missing("senders", number))?;
        if !senders.value().len().is_multiple_of(Address::len_bytes()) {
            return Err(damaged("senders", number, Malformed::UnexpectedLength));
        }
        let (body, receipts) = (OnceCell::new(), OnceCell::new());
        Ok(Some(StoredBlock { view: self, header, body, receipts, senders }))
    }
}

impl StoredBlock<'_> {
    /// The header.
    pub const fn header(&self) -> &StoredHeader {
        &self.header
    }

    /// The senders of the transactions, in block order.
    pub fn senders(&self) -> impl ExactSizeIterator<Item = Address> {
        self.sender_bytes().iter().map(Address::from)
    }

    /// Number of transactions.
    pub fn transaction_count(&self) -> usize {
        self.sender_bytes().len()
    }

    /// Returns transaction `index` with its sender, or `None` after the last transaction.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn transaction(
        &self,
        index: usize,
    ) -> Result<Option<Recovered<Transaction>>, StorageError> {
        let Some(sender) = self.sender_bytes().get(index) else { return Ok(None) };
        let (body, offsets) = self.list(List::Transactions)?;
        let rlp = offsets.item(body, index).ok_or(Malformed::InputTooShort);
        let transaction = rlp.and_then(alloy_rlp::decode_exact);
        let transaction = transaction.map_err(|error| self.damaged("bodies", error))?;
        Ok(Some(crate::with_sender(transaction, sender.into())))
    }

    /// Returns receipt `index`, or `None` after the last receipt.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn receipt(&self, index: usize) -> Result<Option<PlacedReceipt>, StorageError> {
        let (receipts, offsets) = self.list(List::Receipts)?;
        let Some(rlp) = offsets.item(receipts, index) else { return Ok(None) };
        let damaged = |error| self.damaged("receipts", error);
        let previous = index.checked_sub(1).and_then(|previous| offsets.item(receipts, previous));
        Ok(Some(PlacedReceipt {
            receipt: codec::decode_receipt(rlp).map_err(damaged)?,
            gas_before: previous.map_or(Ok(0), codec::cumulative_gas).map_err(damaged)?,
            logs_before: offsets.logs_before(index),
        }))
    }

    /// Returns the number of receipts.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn receipt_count(&self) -> Result<usize, StorageError> {
        Ok(self.list(List::Receipts)?.1.len())
    }

    /// Returns the block with only its first `count` transactions. The header is that of the whole
    /// block.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn truncated(&self, count: usize) -> Result<RecoveredBlock, StorageError> {
        let (body, _) = self.list(List::Transactions)?;
        let (ommers, withdrawals) =
            after_transactions(body).map_err(|error| self.damaged("bodies", error))?;
        let transactions = (0..count).map_while(|index| self.transaction(index).transpose());
        Ok(RecoveredBlock {
            header: self.header.header.clone(),
            hash: self.header.hash,
            transactions: transactions.collect::<Result<_, _>>()?,
            ommers,
            withdrawals,
        })
    }

    /// Returns the length of the RLP of the whole block in bytes.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn encoded_len(&self) -> Result<usize, StorageError> {
        let (mut body, _) = self.list(List::Transactions)?;
        let body = alloy_rlp::Header::decode(&mut body);
        let body = body.map_err(|error| self.damaged("bodies", error))?;
        let payload_length = self.header.header.length() + body.payload_length;
        Ok(alloy_rlp::Header { list: true, payload_length }.length_with_payload())
    }

    fn sender_bytes(&self) -> &[[u8; 20]] {
        self.senders.value().as_chunks().0
    }

    /// Returns the stored value that contains `list`, and the positions of the items.
    fn list(&self, list: List) -> Result<(&[u8], &Offsets), StorageError> {
        let (view, number) = (self.view, self.header.header.number);
        let (cell, table, name) = match list {
            List::Transactions => (&self.body, &view.bodies, "bodies"),
            List::Receipts => (&self.receipts, &view.receipts, "receipts"),
        };
        if let Some((value, offsets)) = cell.get() {
            return Ok((value.value(), offsets));
        }
        let value = table.get(number)?.ok_or_else(|| missing(name, number))?;
        let find = || Offsets::find(list, value.value());
        let offsets = view.offsets.get((self.header.hash, list), find);
        let offsets = offsets.map_err(|error| self.damaged(name, error))?;
        if list == List::Transactions && offsets.len() != self.transaction_count() {
            return Err(self.damaged("senders", Malformed::UnexpectedLength));
        }
        let (value, offsets) = cell.get_or_init(|| (value, offsets));
        Ok((value.value(), offsets))
    }

    fn damaged(&self, table: &'static str, error: Malformed) -> StorageError {
        damaged(table, self.header.header.number, error)
    }
}

/// Decodes the ommers and the withdrawals of a stored body.
fn after_transactions(mut body: &[u8]) -> Result<(Vec<Header>, Option<Withdrawals>), Malformed> {
    let mut fields = alloy_rlp::Header::decode_bytes(&mut body, true)?;
    codec::raw_item(&mut fields)?;
    let ommers = Vec::decode(&mut fields)?;
    let withdrawals = (!fields.is_empty()).then(|| alloy_rlp::decode_exact(fields));
    Ok((ommers, withdrawals.transpose()?))
}

impl std::fmt::Debug for StoredBlock<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let number = self.header.header.number;
        f.debug_struct("StoredBlock").field("number", &number).finish_non_exhaustive()
    }
}
