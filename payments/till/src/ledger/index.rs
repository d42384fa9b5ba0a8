//! Indexes, which keep searches quick in a shop with many invoices.
//!
//! They are derived from the invoices and the outgoing transfers,
//! and are updated in the same transaction as these. Indexing is idempotent, except for the sums in
//! `sales`. The names of the tables start with `index: `.

pub(crate) mod sales;
pub(crate) mod search;

use std::ops::Bound;

use redb::{Key, ReadableTable as _, TableDefinition, TableHandle as _, WriteTransaction};
use serde::de::DeserializeOwned;

use super::{balance, record, transfers};
use crate::{
    Record,
    store::{self, Store, StoreError},
};

/// Has an entry if the indexes contain all records.
const COMPLETE: TableDefinition<'_, (), ()> = TableDefinition::new("index: complete");
/// [`complete`] holds records of about this size in memory, and indexes them in one transaction.
const BATCH_BYTES: usize = 2 << 20;

/// Indexes an invoice. `before` is its previous version, or `None` for a new one.
pub(super) fn invoice(
    transaction: &WriteTransaction,
    before: Option<&Record>,
    record: &Record,
) -> Result<(), StoreError> {
    search::replace(transaction, before, std::slice::from_ref(record))?;
    sales::replace(transaction, before, record)
}

/// Lets the next start build the indexes again.
pub(super) fn mark_incomplete(transaction: &WriteTransaction) -> Result<(), StoreError> {
    transaction.open_table(COMPLETE)?.remove(())?;
    Ok(())
}

/// Builds the indexes if the database lacks them. After an interruption, the next call starts
/// again.
pub(crate) async fn complete(store: &Store) -> Result<(), StoreError> {
    let is_complete = store.write(|transaction| {
        search::create_table(transaction)?;
        let is_complete = transaction.open_table(COMPLETE)?.get(())?.is_some();
        if !is_complete {
            sales::clear(transaction)?;
        }
        Ok(is_complete)
    });
    if is_complete.await? {
        return Ok(());
    }
    in_batches(store, record::INVOICES, |transaction, batch: Vec<(_, Record)>| {
        let mut records: Vec<_> = batch.into_iter().map(|(_, record)| record).collect();
        for record in &mut records {
            sales::replace(transaction, None, record)?;
            // Keep the stored sum if a transfer cannot be decoded. The pass over the transfers
            // skips it too.
            let refunded =
                balance::refunded(transaction, record.id).unwrap_or(record.assigned.refunded);
            if record.assigned.refunded != refunded {
                record.assigned.refunded = refunded;
                store::put(
                    &mut transaction.open_table(record::INVOICES)?,
                    "invoices",
                    record.id.0,
                    record,
                )?;
            }
        }
        search::replace(transaction, None, &records)
    })
    .await?;
    in_batches(store, transfers::TRANSFERS, |transaction, batch| {
        batch.iter().try_for_each(|(_, transfer)| transfers::index(transaction, transfer))
    })
    .await?;
    store.write(|it| Ok(it.open_table(COMPLETE)?.insert((), ()).map(drop)?)).await
}

/// Indexes some records with their keys.
type Indexer<K, T> = fn(&WriteTransaction, Vec<(K, T)>) -> Result<(), StoreError>;

/// Gives all records of a table to `index`. A damaged record must not keep the shop closed.
async fn in_batches<K, T: DeserializeOwned + 'static>(
    store: &Store,
    table: TableDefinition<'static, K, &'static [u8]>,
    index: Indexer<K, T>,
) -> Result<(), StoreError>
where
    K: for<'k> Key<SelfType<'k> = K> + Copy + Send + 'static,
{
    let mut next = Some(Bound::Unbounded);
    while let Some(start) = next {
        let batch = move |transaction: &WriteTransaction| {
            let (mut batch, mut bytes, mut rest) = (Vec::new(), 0, None);
            for entry in transaction.open_table(table)?.range((start, Bound::Unbounded))? {
                let (key, record) = entry?;
                if bytes >= BATCH_BYTES {
                    rest = Some(Bound::Included(key.value()));
                    break;
                }
                bytes += record.value().len();
                match store::decode(record.value(), "records") {
                    Ok(record) => batch.push((key.value(), record)),
                    Err(error) => {
                        tracing::error!(%error, table = table.name(), "a record is left out")
                    }
                }
            }
            index(transaction, batch).map(|()| rest)
        };
        next = store.write(batch).await?;
    }
    Ok(())
}
