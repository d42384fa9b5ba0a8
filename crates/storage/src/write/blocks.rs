//! Writes and removes blocks with their indices.

use alloy_primitives::B256;
use warpline_primitives::Receipt;

use super::{ExecutedBlock, Writer};
use crate::{
    StorageError, StoredHeader,
    codec::{self, StoredBody},
    tables::{self, LogTerm, log_key},
    view::{damaged, missing},
};

impl Writer {
    /// Writes blocks with their receipts and index entries.
    pub(super) fn put_blocks(&self, blocks: &[ExecutedBlock<'_>]) -> Result<(), StorageError> {
        let tables = &self.transaction;
        let mut positions = Vec::new();
        let mut logs = Vec::new();
        for &ExecutedBlock { block, total_difficulty, receipts, access_list, .. } in blocks {
            let number = block.header.number;
            let stored =
                StoredHeader { header: block.header.clone(), hash: block.hash, total_difficulty };
            tables.open_table(tables::HEADERS)?.insert(number, &*stored.encode())?;
            tables.open_table(tables::NUMBERS)?.insert(&block.hash.0, number)?;

            let body = StoredBody {
                transactions: block.transactions.iter().map(|tx| tx.inner().clone()).collect(),
                ommers: block.ommers.clone(),
                withdrawals: block.withdrawals.clone(),
            };
            tables.open_table(tables::BODIES)?.insert(number, &*alloy_rlp::encode(&body))?;
            let senders = codec::encode_senders(block.transactions.iter().map(|tx| tx.signer()));
            tables.open_table(tables::SENDERS)?.insert(number, &*senders)?;
            let hashes = body.transactions.iter().map(|transaction| *transaction.tx_hash());
            positions.extend(hashes.zip(0_u32..).map(|(hash, index)| (hash, (number, index))));

            let encoded = codec::encode_receipts(receipts);
            tables.open_table(tables::RECEIPTS)?.insert(number, &*encoded)?;
            logs.extend(terms(receipts).into_iter().map(|term| log_key(term, number)));
            if let Some(list) = access_list {
                let list = alloy_rlp::encode(list);
                tables.open_table(tables::ACCESS_LISTS)?.insert(number, &*list)?;
            }
        }
        // Entries are written fastest in the order of their keys.
        positions.sort_unstable();
        let mut table = tables.open_table(tables::TRANSACTIONS)?;
        for (hash, position) in positions {
            table.insert(&hash.0, position)?;
        }
        logs.sort_unstable();
        let mut table = tables.open_table(tables::LOGS)?;
        for key in logs {
            table.insert(&*key, ())?;
        }
        Ok(())
    }

    /// Removes the block `number` with its index entries.
    pub(super) fn remove_block(&mut self, number: u64) -> Result<(), StorageError> {
        let tables = &self.transaction;
        let header = tables.open_table(tables::HEADERS)?.remove(number)?.map(|header| {
            codec::split_header(header.value())
                .map(|(hash, ..)| hash)
                .map_err(|error| damaged("headers", number, error))
        });
        let hash: B256 = header.ok_or_else(|| missing("headers", number))??;
        tables.open_table(tables::NUMBERS)?.remove(&hash.0)?;

        let mut bodies = tables.open_table(tables::BODIES)?;
        let body = bodies.remove(number)?.ok_or_else(|| missing("bodies", number))?;
        let body: StoredBody = alloy_rlp::decode_exact(body.value())
            .map_err(|error| damaged("bodies", number, error))?;
        let mut senders = tables.open_table(tables::SENDERS)?;
        let senders = senders.remove(number)?.ok_or_else(|| missing("senders", number))?;
        let mut positions = tables.open_table(tables::TRANSACTIONS)?;
        let senders = senders.value().as_chunks::<20>().0;
        for (transaction, sender) in body.transactions.into_iter().zip(senders) {
            positions.remove(&crate::with_sender(transaction, sender.into()).tx_hash().0)?;
        }

        let mut receipts = tables.open_table(tables::RECEIPTS)?;
        let stored = receipts.remove(number)?.ok_or_else(|| missing("receipts", number))?;
        let decoded = codec::decode_receipts(stored.value())
            .map_err(|error| damaged("receipts", number, error))?;
        let mut logs = tables.open_table(tables::LOGS)?;
        for term in terms(&decoded) {
            logs.remove(&*log_key(term, number))?;
        }
        tables.open_table(tables::ACCESS_LISTS)?.remove(number)?;
        Ok(())
    }
}

/// Returns the search terms for the logs of `receipts`, without duplicates.
pub(crate) fn terms(receipts: &[Receipt]) -> Vec<LogTerm> {
    let mut terms = Vec::new();
    for log in receipts.iter().flat_map(|receipt| receipt.logs()) {
        let topics =
            (0_u8..).zip(log.topics()).map(|(position, topic)| LogTerm::Topic(position, *topic));
        terms.extend(topics.chain([LogTerm::Address(log.address)]));
    }
    terms.sort_unstable();
    terms.dedup();
    terms
}
