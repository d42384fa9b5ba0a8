//! The answers that the paywall has sold, so that a buyer can get one again. A backup omits them.

use alloy_primitives::B256;
use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use serde::{Serialize, de::DeserializeOwned};

use super::Ledger;
use crate::store::{self, StoreError};

/// The Unix time of an answer, and a random number.
pub(crate) type Place = (u64, u64);

const NAME: &str = "answers: heads";
/// By the identifier of the authorisation.
const HEADS: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new(NAME);
/// Row 0 of a place has the key of its head, and later rows have the body.
const ROWS: TableDefinition<'_, (Place, u32), &[u8]> = TableDefinition::new("answers: rows");
/// The sum of the [`cost`] of all rows.
const SIZE: TableDefinition<'_, (), u64> = TableDefinition::new("answers: size");

/// All answers together take about this many bytes.
const MAX_BYTES: u64 = 256 << 20;
/// An answer stays for this many seconds, or for [`MIN_KEPT_S`] if room is short.
const KEPT_S: u64 = 24 * 3_600;
const MIN_KEPT_S: u64 = 3_600;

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
    place: Place,
    head: &impl Serialize,
) -> Result<(), StoreError> {
    store::put(&mut transaction.open_table(HEADS)?, NAME, id.0, head)?;
    put_row(transaction, place, 0, id.as_slice())
}

pub(crate) fn put_row(
    transaction: &WriteTransaction,
    place: Place,
    number: u32,
    row: &[u8],
) -> Result<(), StoreError> {
    let replaced = transaction
        .open_table(ROWS)?
        .insert((place, number), row)?
        .map_or(0, |it| cost(it.value()));
    let mut size = transaction.open_table(SIZE)?;
    let bytes = size.get(())?.map_or(0, |it| it.value());
    Ok(size.insert((), bytes + cost(row) - replaced).map(drop)?)
}

/// Removes old answers, and those from a clock that was far ahead. A head goes before its body.
pub(crate) fn prune(transaction: &WriteTransaction, now: u64) -> Result<(), StoreError> {
    let (mut heads, mut rows) = (transaction.open_table(HEADS)?, transaction.open_table(ROWS)?);
    let mut size = transaction.open_table(SIZE)?;
    let Some(mut bytes) = size.get(())?.map(|it| it.value()) else { return Ok(()) };
    for start in [now.saturating_add(KEPT_S), 0] {
        loop {
            let next =
                rows.range(((start, 0), 0)..)?.next().transpose()?.map(|(key, _)| key.value());
            let kept_s = if bytes > MAX_BYTES / 4 * 3 { MIN_KEPT_S } else { KEPT_S };
            let Some(key) = next.filter(|((time, _), _)| now.abs_diff(*time) > kept_s) else {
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
    pub(crate) fn answer_head<T: DeserializeOwned>(
        &self,
        id: B256,
    ) -> Result<Option<T>, StoreError> {
        store::get(&self.store.read()?.open_table(HEADS)?, NAME, id.0)
    }

    pub(crate) fn answer_row(
        &self,
        place: Place,
        number: u32,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.store.read()?.open_table(ROWS)?.get((place, number))?.map(|it| it.value().to_vec()))
    }

    pub(crate) fn has_room_for_answers(&self) -> Result<bool, StoreError> {
        Ok(self.store.read()?.open_table(SIZE)?.get(())?.is_none_or(|it| it.value() < MAX_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Clock, store::Store};

    #[test]
    fn answers_go_after_a_day_or_after_an_hour_without_room() {
        const NOW: u64 = 10 * KEPT_S;
        let times = [NOW - KEPT_S - 1, NOW - MIN_KEPT_S - 1, NOW, 2 * NOW];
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
                times.map(|it| ledger.answer_head::<u8>(id(it)).unwrap().is_some()),
                expected
            );
            assert_eq!(times.map(|it| ledger.answer_row((it, 0), 1).unwrap().is_some()), expected);
            assert_eq!(ledger.has_room_for_answers().unwrap(), others == 0);
        }
    }
}
