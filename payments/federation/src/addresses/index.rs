//! A redb index of the deposit addresses. It is a cache of the journal, so that a start replays
//! only the journal's tail.
//!
//! An address derives from its [terms](warpline_peg::Terms) and an operator set. Each insert or
//! update gets the next *change number*, by which peers page through the index.

use std::{collections::BTreeMap, error::Error, path::Path};

use bitcoin::{
    OutPoint, Script, XOnlyPublicKey,
    consensus::{deserialize, serialize},
};
use redb::{
    Database, Durability, ReadableTable as _, ReadableTableMetadata as _, Table, TableDefinition,
    WriteTransaction, backends::InMemoryBackend,
};
use serde::{Deserialize, Serialize};
use warpline_peg::{Peg, Terms};

use super::{
    entry::{Entry, Line},
    journal::JournalOffset,
};

const CACHE_BYTES: usize = 32 << 20;
/// A commit fsyncs after this many changes. After a crash, the journal restores the unsynced ones.
const MAX_UNSYNCED: u64 = 1_000;

/// An address's terms: the sidechain recipient and the x-only refund key.
type Key = ([u8; 20], [u8; 32]);
pub(super) type IndexResult<T> = Result<T, Box<dyn Error + Send + Sync>>;

#[derive(Debug)]
pub(super) struct Index {
    database: Database,
    capacity: u64,
    unsynced: u64,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Metadata {
    /// The offset up to which the journal is applied.
    pub(super) mark: JournalOffset,
    /// The bitcoin height at which the pending rescan for deposits continues.
    pub(super) search_from: Option<u32>,
    last_change: u64,
    /// For each operator set: the name of its table of scripts, and the last change in it.
    scripts: BTreeMap<String, u64>,
}

/// The index during a transaction.
pub(super) struct Tables<'t> {
    transaction: &'t WriteTransaction,
    capacity: u64,
    pub(super) summary: Metadata,
    writes: u64,
    /// Change number to the address, the bitcoin heights of its first and last request, and whether
    /// it has a deposit.
    entries: Table<'t, u64, (Key, u32, u32, bool)>,
    /// The number of each address's last change.
    changes: Table<'t, Key, u64>,
    /// The addresses without a deposit, by the height of their last request. The first is evicted
    /// next.
    unused: Table<'t, (u32, Key), ()>,
    /// Reported deposits, each with its *misses*: the consecutive checks that found it spent, or
    /// otherwise unfit for the operators to spend.
    payments: Table<'t, &'static [u8], (Key, u32)>,
}

impl Index {
    /// Without a path, the index is in memory.
    pub(super) fn open(path: Option<&Path>, capacity: u64) -> IndexResult<Self> {
        let mut builder = Database::builder();
        builder.set_cache_size(CACHE_BYTES);
        let database = path.map_or_else(
            || builder.create_with_backend(InMemoryBackend::new()),
            |it| builder.create(it),
        )?;
        Ok(Self { database, capacity, unsynced: 0 })
    }

    pub(super) fn transact<T>(
        &mut self,
        work: impl FnOnce(&mut Tables<'_>) -> IndexResult<T>,
    ) -> IndexResult<T> {
        let mut transaction = self.database.begin_write()?;
        let mut stored = transaction.open_table(TableDefinition::<(), &[u8]>::new("summary"))?;
        let before: Metadata = stored
            .get(())?
            .map(|it| serde_json::from_slice(it.value()))
            .transpose()?
            .unwrap_or_default();
        let mut tables = Tables {
            transaction: &transaction,
            capacity: self.capacity,
            summary: before.clone(),
            writes: 0,
            entries: transaction.open_table(TableDefinition::new("entries"))?,
            changes: transaction.open_table(TableDefinition::new("changes"))?,
            unused: transaction.open_table(TableDefinition::new("unused"))?,
            payments: transaction.open_table(TableDefinition::new("payments"))?,
        };
        let result = work(&mut tables)?;
        if tables.writes > 0 || tables.summary != before {
            stored.insert((), serde_json::to_vec(&tables.summary)?.as_slice())?;
            self.unsynced += tables.writes + 1;
            drop((stored, tables));
            if self.unsynced < MAX_UNSYNCED {
                transaction.set_durability(Durability::None)?;
            } else {
                transaction.set_quick_repair(true);
                self.unsynced = 0;
            }
            transaction.commit()?;
        }
        Ok(result)
    }
}

fn key(terms: &Terms) -> Key {
    (terms.recipient, terms.owner.serialize())
}

fn terms((recipient, owner): Key) -> IndexResult<Terms> {
    Ok(Terms { recipient, owner: XOnlyPublicKey::from_slice(&owner)? })
}

impl Tables<'_> {
    /// The numbers of addresses and of payments.
    pub(super) fn counts(&self) -> IndexResult<(u64, u64)> {
        Ok((self.entries.len()?, self.payments.len()?))
    }

    pub(super) fn get(&self, terms: &Terms) -> IndexResult<Option<Entry>> {
        let Some(change) = self.changes.get(key(terms))? else { return Ok(None) };
        let (_, since, asked, is_used) =
            self.entries.get(change.value())?.ok_or("an address is missing")?.value();
        Ok(Some(Entry { terms: *terms, since, asked, is_used }))
    }

    /// The addresses whose last change has a higher number, with that number.
    pub(super) fn after(
        &self,
        change: u64,
    ) -> IndexResult<impl Iterator<Item = IndexResult<(u64, Entry)>>> {
        Ok(self.entries.range(change.saturating_add(1)..)?.map(|row| {
            let (change, (key, since, asked, is_used)) =
                row.map(|it| (it.0.value(), it.1.value()))?;
            Ok((change, Entry { terms: terms(key)?, since, asked, is_used }))
        }))
    }

    /// The payments with at most this many misses.
    pub(super) fn payments(&self, max_misses: u32) -> IndexResult<Vec<(OutPoint, Terms)>> {
        let mut found = Vec::new();
        for row in self.payments.iter()? {
            let (outpoint, (key, misses)) = row.map(|it| (it.0, it.1.value()))?;
            if misses <= max_misses {
                found.push((deserialize(outpoint.value())?, terms(key)?));
            }
        }
        Ok(found)
    }

    /// Counts a miss, and removes the payment after `max_misses`.
    pub(super) fn count_miss(&mut self, outpoint: &OutPoint, max_misses: u32) -> IndexResult<()> {
        let outpoint = serialize(outpoint);
        let payment = self.payments.remove(&*outpoint)?.map(|it| it.value());
        if let Some((key, misses)) = payment.filter(|(_, misses)| *misses < max_misses) {
            self.payments.insert(&*outpoint, (key, misses + 1))?;
        }
        self.writes += 1;
        Ok(())
    }

    /// The terms of those `scripts` that are deposit addresses of one of the `pegs`.
    pub(super) fn find<'s>(
        &mut self,
        pegs: &[Peg],
        scripts: &[&'s Script],
    ) -> IndexResult<BTreeMap<&'s Script, Terms>> {
        let (mut stale, mut found) = (std::mem::take(&mut self.summary.scripts), BTreeMap::new());
        let pegs: BTreeMap<_, _> =
            pegs.iter().map(|it| (it.treasury_address().to_string(), it)).collect();
        for (name, peg) in pegs {
            let mut table =
                self.transaction.open_table(TableDefinition::<&[u8], Key>::new(&name))?;
            let mut last = stale.remove(&name).unwrap_or(0);
            // The scripts of evicted addresses stay until they are the majority.
            if table.len()? > 2 * self.entries.len()? {
                table.retain(|_, _| false)?;
                last = 0;
            }
            for row in self.after(last)? {
                let terms = row?.1.terms;
                table.insert(peg.address(&terms).script_pubkey().as_bytes(), key(&terms))?;
            }
            for script in scripts {
                if let Some(key) = table.get(script.as_bytes())?
                    && self.changes.get(key.value())?.is_some()
                {
                    found.insert(*script, terms(key.value())?);
                }
            }
            self.writes += self.summary.last_change - last;
            self.summary.scripts.insert(name, self.summary.last_change);
        }
        for name in stale.keys() {
            self.transaction.delete_table(TableDefinition::<&[u8], Key>::new(name))?;
        }
        Ok(found)
    }

    /// The entry that results from `new`; `None` if the book stays the same.
    fn merged(&self, new: &Entry) -> IndexResult<Option<Entry>> {
        let is_used = new.is_used && self.entries.len()? - self.unused.len()? < self.capacity;
        let Some(old) = self.get(&new.terms)? else {
            let has_room = is_used
                || self.unused.len()? < self.capacity
                || self
                    .unused
                    .first()?
                    .is_some_and(|(lowest, _)| lowest.value() < (new.asked, key(&new.terms)));
            return Ok(has_room.then_some(Entry { is_used, ..*new }));
        };
        let merged = Entry { asked: old.asked.max(new.asked), is_used, ..old };
        Ok((!old.is_used && merged != old).then_some(merged))
    }

    /// Whether a report changes the table: the payment is new and has room, or it has misses to
    /// reset.
    fn accepts_payment(&self, outpoint: &OutPoint) -> IndexResult<bool> {
        Ok(self
            .payments
            .get(&*serialize(outpoint))?
            .map_or(self.payments.len()? < self.capacity, |it| it.value().1 > 0))
    }

    /// Whether the journal line would change the index.
    pub(super) fn is_new(&self, line: &Line) -> IndexResult<bool> {
        match line {
            Line::Search { search_from } => Ok(*search_from != self.summary.search_from),
            Line::Address { entry, paid } => Ok(self.merged(entry)?.is_some()
                || paid.map_or(Ok(false), |it| self.accepts_payment(&it))?),
        }
    }

    pub(super) fn apply(&mut self, line: Line) -> IndexResult<()> {
        self.writes += 1;
        match line {
            Line::Search { search_from } => self.summary.search_from = search_from,
            Line::Address { entry, paid } => {
                if let Some(outpoint) = paid
                    && self.accepts_payment(&outpoint)?
                {
                    self.payments.insert(&*serialize(&outpoint), (key(&entry.terms), 0))?;
                }
                if let Some(entry) =
                    self.merged(&Entry { is_used: entry.is_used || paid.is_some(), ..entry })?
                {
                    self.insert(entry)?;
                }
            }
        }
        Ok(())
    }

    fn insert(&mut self, Entry { terms, since, asked, is_used }: Entry) -> IndexResult<()> {
        let key = key(&terms);
        self.remove(key)?;
        self.summary.last_change += 1;
        self.entries.insert(self.summary.last_change, (key, since, asked, is_used))?;
        self.changes.insert(key, self.summary.last_change)?;
        if !is_used {
            self.unused.insert((asked, key), ())?;
        }
        if self.unused.len()? > self.capacity {
            let lowest = self.unused.first()?.map(|(rank, _)| rank.value().1);
            lowest.map_or(Ok(()), |key| self.remove(key))?;
        }
        Ok(())
    }

    fn remove(&mut self, key: Key) -> IndexResult<()> {
        if let Some(change) = self.changes.remove(key)?
            && let Some(entry) = self.entries.remove(change.value())?
        {
            self.unused.remove((entry.value().2, key))?;
        }
        Ok(())
    }

    /// The content of a compacted journal.
    pub(super) fn lines(&self) -> IndexResult<Vec<Line>> {
        let addresses = self.after(0)?.map(|row| Ok(Line::Address { entry: row?.1, paid: None }));
        let payment = |(outpoint, terms)| Line::Address {
            entry: Entry { terms, since: 0, asked: 0, is_used: true },
            paid: Some(outpoint),
        };
        let others = self
            .payments(u32::MAX)?
            .into_iter()
            .map(payment)
            .chain([Line::Search { search_from: self.summary.search_from }]);
        addresses.chain(others.map(Ok)).collect()
    }
}
