//! The HTTP responses that the paywall has sold, stored so that a buyer can retry. A backup omits
//! them.

use alloy_primitives::B256;
use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::Ledger;
use crate::store::{self, StoreError};

/// Identifies a response body: its Unix time, and a random number.
pub(crate) type BodyKey = (u64, u64);

const NAME: &str = "answers: heads";
/// The status and headers of each response, by the identifier of its payment authorisation.
const HEADS: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new(NAME);

/// The responses in one [`Room`] take about this many bytes.
const MAX_BYTES: u64 = 256 << 20;
/// A response stays for this many seconds, or for [`MIN_RETENTION_S`] if room is short.
const RETENTION_S: u64 = 24 * 3_600;
const MIN_RETENTION_S: u64 = 3_600;

/// The space in which a response is kept. Downloads have their own, so that they cannot displace
/// the response of a request that must not run twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Room {
    /// For unsafe methods. It also has all records that name no room.
    #[default]
    Actions,
    Downloads,
}

impl Room {
    const ALL: [Self; 2] = [Self::Actions, Self::Downloads];

    /// Row 0 of a body holds its key in [`HEADS`]. Later rows hold the chunks of the body.
    const fn rows(self) -> TableDefinition<'static, (BodyKey, u32), &'static [u8]> {
        TableDefinition::new(match self {
            Self::Actions => "answers: rows",
            Self::Downloads => "answers: rows of downloads",
        })
    }

    /// The sum of the [`cost`] of all rows.
    const fn size(self) -> TableDefinition<'static, (), u64> {
        TableDefinition::new(match self {
            Self::Actions => "answers: size",
            Self::Downloads => "answers: size of downloads",
        })
    }
}

/// The bytes of a row, with an allowance for its key and its head.
const fn cost(row: &[u8]) -> u64 {
    row.len() as u64 + 1_000
}

pub(crate) fn create_tables(transaction: &WriteTransaction) -> Result<(), StoreError> {
    transaction.open_table(HEADS)?;
    for room in Room::ALL {
        transaction.open_table(room.rows())?;
        transaction.open_table(room.size())?;
    }
    Ok(())
}

pub(crate) fn put_head(
    transaction: &WriteTransaction,
    id: B256,
    place: (Room, BodyKey),
    head: &impl Serialize,
) -> Result<(), StoreError> {
    store::put(&mut transaction.open_table(HEADS)?, NAME, id.0, head)?;
    put_row(transaction, place, 0, id.as_slice())
}

pub(crate) fn put_row(
    transaction: &WriteTransaction,
    (room, body_key): (Room, BodyKey),
    number: u32,
    row: &[u8],
) -> Result<(), StoreError> {
    let replaced = transaction
        .open_table(room.rows())?
        .insert((body_key, number), row)?
        .map_or(0, |it| cost(it.value()));
    let mut size = transaction.open_table(room.size())?;
    let bytes = size.get(())?.map_or(0, |it| it.value());
    Ok(size.insert((), bytes + cost(row) - replaced).map(drop)?)
}

/// Removes expired responses, and those dated far in the future. A head is removed before its body.
pub(crate) fn prune(transaction: &WriteTransaction, now: u64) -> Result<(), StoreError> {
    Room::ALL.into_iter().try_for_each(|room| prune_room(transaction, room, now))
}

fn prune_room(transaction: &WriteTransaction, room: Room, now: u64) -> Result<(), StoreError> {
    let (mut heads, mut rows) =
        (transaction.open_table(HEADS)?, transaction.open_table(room.rows())?);
    let mut size = transaction.open_table(room.size())?;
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
        (room, body_key): (Room, BodyKey),
        number: u32,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self
            .store
            .read()?
            .open_table(room.rows())?
            .get((body_key, number))?
            .map(|it| it.value().to_vec()))
    }

    pub(crate) fn has_room_for_responses(&self, room: Room) -> Result<bool, StoreError> {
        Ok(self
            .store
            .read()?
            .open_table(room.size())?
            .get(())?
            .is_none_or(|it| it.value() < MAX_BYTES))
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
        for (room, other_room, others, expected) in [
            (Room::Actions, Room::Downloads, 0, [false, true, true, false]),
            (Room::Actions, Room::Downloads, MAX_BYTES, [false, false, true, false]),
            (Room::Downloads, Room::Actions, MAX_BYTES, [false, false, true, false]),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let ledger =
                Ledger::new(Store::open(&folder.path().join("file")).unwrap(), Clock::system(), 0);
            let id = |time: u64| B256::left_padding_from(&time.to_be_bytes());
            let fill = move |it: &WriteTransaction| {
                create_tables(it)?;
                it.open_table(room.size())?.insert((), others)?;
                for time in times {
                    put_head(it, id(time), (room, (time, 0)), &1)?;
                    put_row(it, (room, (time, 0)), 1, b"body")?;
                }
                prune(it, NOW)
            };
            ledger.store.write_blocking(fill).unwrap();
            assert_eq!(
                times.map(|it| ledger.response_head::<u8>(id(it)).unwrap().is_some()),
                expected
            );
            assert_eq!(
                times.map(|it| ledger.response_row((room, (it, 0)), 1).unwrap().is_some()),
                expected
            );
            assert_eq!(ledger.has_room_for_responses(room).unwrap(), others == 0);
            assert!(ledger.has_room_for_responses(other_room).unwrap());
        }
    }
}
