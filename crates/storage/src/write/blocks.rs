//! Writes and removes blocks with their indices.

use alloy_primitives::Log;

use super::{ExecutedBlock, Writer};
use crate::{
    BlockReader, StorageError, StoredHeader,
    codec::{self, BlockValues},
    packed,
    store::BlockId,
    tables::{HEAD, LogTerm, Table, log_key},
    view::{damaged, missing},
};

impl ExecutedBlock<'_> {
    pub(crate) fn id(&self) -> BlockId {
        BlockId::new(self.block.number(), self.block.hash)
    }

    pub(crate) fn pack(&self, compresses: bool) -> Result<Vec<u8>, StorageError> {
        let &Self { block, total_difficulty, receipts, access_list, .. } = self;
        let header =
            StoredHeader { header: block.header.clone(), hash: block.hash, total_difficulty };
        let values = BlockValues {
            header: header.encode(),
            body: codec::encode_body(block),
            senders: block.transactions.iter().flat_map(|tx| tx.signer().into_array()).collect(),
            receipts: codec::encode_receipts(receipts),
            access_list: access_list.map(alloy_rlp::encode),
        };
        packed::pack(&values, compresses).map_err(|error| damaged("bodies", block.number(), error))
    }
}

impl Writer {
    /// Writes blocks with their receipts and index entries. The last one becomes the head.
    pub(super) fn put_blocks(&mut self, blocks: &[ExecutedBlock<'_>]) -> Result<(), StorageError> {
        for executed @ ExecutedBlock { block, receipts, access_list, .. } in blocks {
            let (batch, key) = (&mut self.batch, &block.number().to_be_bytes());
            let has_transactions = !block.transactions.is_empty();
            if !batch.add_logged(executed.id(), has_transactions) {
                let record = executed.pack(batch.is_on_disk())?;
                batch.add_record(Table::Blocks, key, &record, has_transactions);
            }
            batch.add(Table::Numbers, &block.hash.0, key);
            for (transaction, index) in block.transactions.iter().zip(0_u32..) {
                let place = [&key[..], &index.to_be_bytes()].concat();
                batch.add(Table::Transactions, &transaction.tx_hash().0, &place);
            }
            for term in terms(receipts.iter().flat_map(|receipt| receipt.logs())) {
                batch.add(Table::Logs, &log_key(term, block.number()), &[]);
            }
            access_list.inspect(|_| batch.add(Table::AccessLists, key, &[]));
            self.set_head(block.number());
        }
        Ok(())
    }

    pub(super) fn set_head(&mut self, number: u64) {
        self.batch.set(Table::Own, HEAD, Some(&number.to_be_bytes()), true);
    }

    pub(super) fn block(&self, number: u64) -> Result<BlockReader, StorageError> {
        BlockReader::find(&self.batch, number)?.ok_or_else(|| missing("headers", number))
    }

    /// Removes the block `number` with its index entries.
    pub(super) fn remove_block(&mut self, number: u64) -> Result<(), StorageError> {
        let (block, batch) = (self.block(number)?, &mut self.batch);
        batch.discard(Table::Blocks, &number.to_be_bytes());
        batch.replace(Table::AccessLists, &number.to_be_bytes(), None)?;
        batch.discard(Table::Numbers, &block.header().hash.0);
        for transaction in block.truncated(usize::MAX)?.transactions {
            batch.discard(Table::Transactions, &transaction.tx_hash().0);
        }
        for term in terms(block.logs()?.iter().flatten()) {
            batch.discard(Table::Logs, &log_key(term, number));
        }
        Ok(())
    }
}

/// Returns the search terms for `logs`, without duplicates.
pub(crate) fn terms<'l>(logs: impl Iterator<Item = &'l Log>) -> Vec<LogTerm> {
    let mut terms = Vec::new();
    for log in logs {
        let topics =
            (0_u8..).zip(log.topics()).map(|(position, topic)| LogTerm::Topic(position, *topic));
        terms.extend(topics.chain([LogTerm::Address(log.address)]));
    }
    terms.sort_unstable();
    terms.dedup();
    terms
}
