//! The undelivered events: one queue for each webhook and *subject*, which is an invoice or a transfer.
//!
//! An event leaves its queue only if its server accepts it, if a later event [supersedes](Entry::supersedes)
//! it, or if the owner dismisses it. No clock removes an event.
//!
//! Two indexes follow from the queues, so the dispatcher and the pages read only the rows that they need.
//! [`change`] is the only writer of all three tables.

use redb::{ReadTransaction, ReadableTable, TableDefinition, WriteTransaction};

use super::{CREATED, SETTLED, STATUSES};
use crate::store::{Store, StoreError};

/// A webhook, a subject and a delivery.
type QueueKey = (&'static str, u128, u128);
/// The members `kind`, `is_copy` and `turn` of an [`Entry`].
type QueueRow = (&'static str, bool, u64);

const QUEUES: TableDefinition<'_, QueueKey, QueueRow> = TableDefinition::new("webhook queues");
/// The subject of each queue, by its webhook, and by the turn and the delivery of its next event.
const SCHEDULE: TableDefinition<'_, (&str, u64, u128), u128> =
    TableDefinition::new("webhook schedule");
/// The subject of each event, by its webhook, by whether it is a settlement, and by its delivery.
const UNDELIVERED: TableDefinition<'_, (&str, bool, u128), u128> =
    TableDefinition::new("undelivered events");

/// The queues that [`change_all`] changes in one transaction. Payments wait for it meanwhile.
const BATCH: usize = 500;

/// When the dispatcher sends an event, once the earlier ones of its queue are gone. A smaller turn comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Turn(u64);

impl Turn {
    /// The owner or an API client has asked to send the event again.
    pub(super) const REQUESTED: Self = Self(0);
    /// The event is new, or its webhook has changed.
    pub(super) const NEXT: Self = Self(1);
    /// The event waits for the owner, and does not hold up its queue.
    pub(crate) const STOPPED: Self = Self(u64::MAX);

    /// A retry at a time in Unix seconds.
    pub(super) fn at(time: u64) -> Self {
        Self(time.clamp(Self::NEXT.0 + 1, Self::STOPPED.0 - 1))
    }

    /// The time of a retry in Unix seconds.
    pub(crate) fn retry_at(self) -> Option<u64> {
        (self > Self::NEXT && self < Self::STOPPED).then_some(self.0)
    }
}

/// An undelivered event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The key of its delivery.
    pub(super) key: u128,
    /// Its type, such as `InvoiceSettled`.
    pub(super) kind: String,
    /// Whether it repeats an earlier event, and so can tell an outdated status.
    pub(super) is_copy: bool,
    pub(super) turn: Turn,
}

impl Entry {
    pub(super) fn is_settlement(&self) -> bool {
        self.kind == SETTLED
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.turn == Turn::STOPPED
    }

    /// Whether a server that gets this event no longer needs an `earlier` one of the same queue.
    pub(super) fn supersedes(&self, earlier: &Self) -> bool {
        let tells_status = STATUSES.contains(&self.kind.as_str());
        self.key > earlier.key && !self.is_copy && (tells_status || earlier.kind == CREATED)
    }
}

/// The next event of a queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    pub(super) subject: u128,
    pub(super) key: u128,
    pub(super) turn: Turn,
}

/// Changes one queue, whose oldest event comes first.
pub(super) fn change<T>(
    transaction: &WriteTransaction,
    webhook: &str,
    subject: u128,
    change: impl FnOnce(&mut Vec<Entry>) -> T,
) -> Result<T, StoreError> {
    let mut queues = transaction.open_table(QUEUES)?;
    let mut undelivered = transaction.open_table(UNDELIVERED)?;
    let old = entries(&queues, webhook, subject)?;
    let mut new = old.clone();
    let result = change(&mut new);
    debug_assert!(new.is_sorted_by_key(|entry| entry.key), "events stay in their order");

    let position = |queue: &[Entry], key| queue.binary_search_by_key(&key, |entry| entry.key).ok();
    for gone in old.iter().filter(|entry| position(&new, entry.key).is_none()) {
        queues.remove((webhook, subject, gone.key))?;
        undelivered.remove((webhook, gone.is_settlement(), gone.key))?;
    }
    for entry in &new {
        let before = position(&old, entry.key).map(|index| &old[index]);
        if before.is_none() {
            undelivered.insert((webhook, entry.is_settlement(), entry.key), subject)?;
        }
        if before != Some(entry) {
            let row = (entry.kind.as_str(), entry.is_copy, entry.turn.0);
            queues.insert((webhook, subject, entry.key), row)?;
        }
    }

    let head = |queue: &[Entry]| {
        let first = queue.iter().find(|entry| !entry.is_stopped());
        first.map(|entry| (webhook, entry.turn.0, entry.key))
    };
    if head(&old) != head(&new) {
        let mut schedule = transaction.open_table(SCHEDULE)?;
        if let Some(row) = head(&old) {
            schedule.remove(row)?;
        }
        if let Some(row) = head(&new) {
            schedule.insert(row, subject)?;
        }
    }
    Ok(result)
}

/// Changes each queue of a webhook, in several transactions.
pub(super) async fn change_all(
    store: &Store,
    webhook: &str,
    change_queue: impl Fn(&mut Vec<Entry>) + Clone + Send + 'static,
) -> Result<(), StoreError> {
    let mut next = Some(0);
    while let Some(mut start) = next {
        let webhook = webhook.to_owned();
        let change_queue = change_queue.clone();
        let batch = move |transaction: &WriteTransaction| {
            for _ in 0..BATCH {
                let found = first_subject(&transaction.open_table(QUEUES)?, &webhook, start)?;
                let Some(subject) = found else { return Ok(None) };
                change(transaction, &webhook, subject, &change_queue)?;
                let Some(following) = subject.checked_add(1) else { return Ok(None) };
                start = following;
            }
            Ok(Some(start))
        };
        next = store.write(batch).await?;
    }
    Ok(())
}

fn first_subject(
    queues: &impl ReadableTable<QueueKey, QueueRow>,
    webhook: &str,
    start: u128,
) -> Result<Option<u128>, StoreError> {
    let mut rows = queues.range((webhook, start, 0)..=(webhook, u128::MAX, u128::MAX))?;
    Ok(rows.next().transpose()?.map(|(key, _)| key.value().1))
}

fn entries(
    queues: &impl ReadableTable<QueueKey, QueueRow>,
    webhook: &str,
    subject: u128,
) -> Result<Vec<Entry>, StoreError> {
    let mut found = Vec::new();
    for row in queues.range((webhook, subject, 0)..=(webhook, subject, u128::MAX))? {
        let (key, value) = row?;
        let (kind, is_copy, turn) = value.value();
        found.push(Entry { key: key.value().2, kind: kind.to_owned(), is_copy, turn: Turn(turn) });
    }
    Ok(found)
}

/// The undelivered events of one subject, the oldest first.
pub(super) fn queue(
    read: &ReadTransaction,
    webhook: &str,
    subject: u128,
) -> Result<Vec<Entry>, StoreError> {
    entries(&read.open_table(QUEUES)?, webhook, subject)
}

/// The next event of each queue whose turn is `first` or later, by turn.
pub(super) fn heads(
    read: &ReadTransaction,
    webhook: &str,
    first: Turn,
) -> Result<impl Iterator<Item = Result<Head, StoreError>> + use<>, StoreError> {
    let schedule = read.open_table(SCHEDULE)?;
    let rows = schedule.range_owned((webhook, first.0, 0)..=(webhook, u64::MAX, u128::MAX))?;
    Ok(rows.map(|row| {
        let (key, subject) = row?;
        let (_, turn, key) = key.value();
        Ok(Head { subject: subject.value(), key, turn: Turn(turn) })
    }))
}

/// The delivery and the subject of each undelivered settlement, or of each other event, the oldest first.
pub(super) fn undelivered(
    read: &ReadTransaction,
    webhook: &str,
    are_settlements: bool,
) -> Result<impl DoubleEndedIterator<Item = Result<(u128, u128), StoreError>> + use<>, StoreError> {
    let table = read.open_table(UNDELIVERED)?;
    let rows =
        table.range_owned((webhook, are_settlements, 0)..=(webhook, are_settlements, u128::MAX))?;
    Ok(rows.map(|row| {
        let (key, subject) = row?;
        Ok((key.value().2, subject.value()))
    }))
}

/// Whether a webhook has no undelivered event.
pub(super) fn is_empty(transaction: &WriteTransaction, webhook: &str) -> Result<bool, StoreError> {
    Ok(first_subject(&transaction.open_table(QUEUES)?, webhook, 0)?.is_none())
}

/// The keys of all undelivered events before the key `end`, in order.
pub(super) fn keys_before<'a>(
    transaction: &WriteTransaction,
    webhooks: impl Iterator<Item = &'a str>,
    end: u128,
) -> Result<Vec<u128>, StoreError> {
    let table = transaction.open_table(UNDELIVERED)?;
    let mut keys = Vec::new();
    for (webhook, is_settlement) in webhooks.flat_map(|id| [(id, false), (id, true)]) {
        for row in table.range((webhook, is_settlement, 0)..(webhook, is_settlement, end))? {
            keys.push(row?.0.value().2);
        }
    }
    keys.sort_unstable();
    Ok(keys)
}

pub(super) fn create_tables(transaction: &WriteTransaction) -> Result<(), StoreError> {
    transaction.open_table(QUEUES)?;
    transaction.open_table(SCHEDULE)?;
    transaction.open_table(UNDELIVERED)?;
    Ok(())
}
