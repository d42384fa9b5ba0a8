//! The HTTP responses that the paywall has sold, stored so that a buyer can retry. A backup omits
//! them.

use alloy_primitives::B256;
use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use serde::{Serialize, de::DeserializeOwned};

use super::Ledger;
use crate::store::{self, StoreError};

/// Identifies a response body: its Unix time, and a random number.
pub(crate) type BodyKey = (u64, u64);

const NAME: &str = "answers: heads";
/// The status and headers of each response, by the identifier of its payment authorisation.
const HEADS: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new(NAME);
/// Row 0 of a body holds its key in [`HEADS`]. Later rows hold the chunks of the body.
const ROWS: TableDefinition<'_, (BodyKey, u32), &[u8]> = TableDefinition::new("answers: rows");
/// The sum of the [`cost`] of all rows.
const SIZE: TableDefinition<'_, (), u64> = TableDefinition::new("answers: size");

/// All responses together take about this many bytes.
const MAX_BYTES: u64 = 256 << 20;
/// A response stays for this many seconds, or for [`MIN_RETENTION_S`] if room is short.
const RETENTION_S: u64 = 24 * 3_600;
const MIN_RETENTION_S: u64 = 3_600;

/// The bytes of a row, with an allowance for its key and its head.
const fn cost(row: &[u8]) -> u64 {
    row.len() as u64 + 1_000
}

pub(crate) fn create_tables(transaction: &WriteTransaction) -> Result<(), StoreError> {
    transaction.open_table(HEADS)?;
    transaction.open_table(ROWS)?;
    Ok(transaction.open_table(SIZE).map(drop)?)
}

pub(crate) fn put_head(
    transaction: &WriteTransaction,
    id: B256,
    body_key: BodyKey,
    head: &impl Serialize,
) -> Result<(), StoreError> {
    store::put(&mut transaction.open_table(HEADS)?, NAME, id.0, head)?;
    put_row(transaction, body_key, 0, id.as_slice())
}

pub(crate) fn put_row(
    transaction: &WriteTransaction,
    body_key: BodyKey,
    number: u32,
    row: &[u8],
) -> Result<(), StoreError> {
    let replaced = transaction
        .open_table(ROWS)?
        .insert((body_key, number), row)?
        .map_or(0, |it| cost(it.value()));
    let mut size = transaction.open_table(SIZE)?;
    let bytes = size.get(())?.map_or(0, |it| it.value());
    Ok(size.insert((), bytes + cost(row) - replaced).map(drop)?)
}

/// Removes expired responses, and those dated far in the future. A head is removed before its body.
pub(crate) fn prune(transaction: &WriteTransaction, now: u64) -> Result<(), StoreError> {
    let (mut heads, mut rows) = (transaction.open_table(HEADS)?, transaction.open_table(ROWS)?);
    let mut size = transaction.open_table(SIZE)?;
    let Some(mut bytes) = size.get(())?.map(|it| it.value()) else { return Ok(()) };
    for start in [now.saturating_add(RETENTION_S), 0] {
        loop {
            let next =
                rows.range(((start, 0), 0)..)?.next().transpose()?.map(|(key, _)| key.value());
            let retention_s = if bytes > MAX_BYTES / 4 * 3 { MIN_RETENTION_S } else { RETENTION_S };
            let Some(key) = next.filter(|((time, _), _)| now.abs_diff(*time) > retention_s) else {
                break;
            };
            let Some(row) = rows.remove(key)? else { break };
            bytes -= cost(row.value());
            if let (0, Some(id)) = (key.1, row.value().first_chunk()) {
                heads.remove(id)?;
            }
        }
    }
    Ok(size.insert((), bytes).map(drop)?)
}

impl Ledger {
    pub(crate) fn response_head<T: DeserializeOwned>(
        &self,
        id: B256,
    ) -> Result<Option<T>, StoreError> {
        store::get(&self.store.read()?.open_table(HEADS)?, NAME, id.0)
    }

    pub(crate) fn response_row(
        &self,
        body_key: BodyKey,
        number: u32,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self
            .store
            .read()?
            .open_table(ROWS)?
            .get((body_key, number))?
            .map(|it| it.value().to_vec()))
    }

    pub(crate) fn has_room_for_responses(&self) -> Result<bool, StoreError> {
        Ok(self.store.read()?.open_table(SIZE)?.get(())?.is_none_or(|it| it.value() < MAX_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Clock, store::Store};

    #[test]
    fn answers_go_after_a_day_or_after_an_hour_without_room() {
        const NOW: u64 = 10 * RETENTION_S;
        let times = [NOW - RETENTION_S - 1, NOW - MIN_RETENTION_S - 1, NOW, 2 * NOW];
        for (others, expected) in
            [(0, [false, true, true, false]), (MAX_BYTES, [false, false, true, false])]
        {
            let folder = tempfile::tempdir().unwrap();
            let ledger =
                Ledger::new(Store::open(&folder.path().join("file")).unwrap(), Clock::system(), 0);
            let id = |time: u64| B256::left_padding_from(&time.to_be_bytes());
            let fill = move |it: &WriteTransaction| {
                it.open_table(SIZE)?.insert((), others)?;
                for time in times {
                    put_head(it, id(time), (time, 0), &1)?;
                    put_row(it, (time, 0), 1, b"body")?;
                }
                prune(it, NOW)
            };
            ledger.store.write_blocking(fill).unwrap();
            assert_eq!(
                times.map(|it| ledger.response_head::<u8>(id(it)).unwrap().is_some()),
                expected
            );
            assert_eq!(
                times.map(|it| ledger.response_row((it, 0), 1).unwrap().is_some()),
                expected
            );
            assert_eq!(ledger.has_room_for_responses().unwrap(), others == 0);
        }
    }
}
