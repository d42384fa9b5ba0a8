//! Copies a database while it is in use, without its Lightning channels.
//!
//! A hub, which swaps Lightning payments for sidechain coins, uses the same kind of database. Its
//! copy is refused, because stale swap records could pay twice.
//!
//! A node that starts with an old state of a channel can lose the whole channel. So no copy
//! contains any state of the Lightning node.

use std::{fs::File, io, path::Path, sync::Arc};

use redb::TableHandle as _;

use super::{Store, StoreError, builder, verified::Damage};

/// The table in which the Lightning node keeps all its data.
const LIGHTNING: &str = "lightning";
/// The tables with the paywall's responses, which are large and last only a day, start with this.
const RESPONSES_PREFIX: &str = "answers: ";
/// A table that only a hub has.
const HUB_TABLE: &str = "sends";

/// Why a database cannot be copied.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The database is that of a hub.
    #[error(
        "this is a hub, and an old copy of its payments could pay twice. Its seed phrase and `till recover` bring its \
         money back"
    )]
    Hub,
    /// The copy cannot be written.
    #[error("cannot copy the database: {0}")]
    Io(#[from] io::Error),
    /// The copy is unusable.
    #[error("cannot read the copy of the database: {0}")]
    Copy(#[from] redb::Error),
    /// The database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Store {
    /// Writes all records into the existing file `to`, as they are at one moment. The copy lacks the
    /// data of the Lightning node. Changes wait meanwhile, so `to` should be on a fast disk. This blocks.
    ///
    /// # Errors
    /// Fails if a disk fails, or if the database is that of a hub.
    pub fn copy_records(&self, to: &Path) -> Result<(), CopyError> {
        let mut copy = File::options().write(true).truncate(true).open(to)?;
        let path = Arc::clone(&self.path);
        // Nothing is committed while the writer runs this change, and redb never overwrites committed pages.
        self.write_blocking(move |_| {
            Ok(File::open(path).and_then(|mut file| io::copy(&mut file, &mut copy)))
        })??;
        let copied = forget_channels(to);
        // A corrupt copy points to a corrupt original, so stop the shop. Otherwise the page cache
        // would hide the corruption until the next start, and all newer records would have no
        // backup.
        if let Err(CopyError::Copy(redb::Error::Corrupted(_))) = copied {
            self.damage_signal.send_replace(Some(Damage { path: self.path.to_path_buf() }));
            self.read()?;
        }
        copied
    }
}

/// Removes all data of the Lightning node from the copy of a database at `path`.
///
/// # Errors
/// Fails if the file is damaged or in use, or if it is the database of a hub.
pub fn forget_channels(path: &Path) -> Result<(), CopyError> {
    let forget = || -> Result<bool, redb::Error> {
        let mut database = builder().open(path)?;
        let transaction = database.begin_write()?;
        let tables: Vec<_> = transaction.list_tables()?.collect();
        let is_hub = tables.iter().any(|table| table.name() == HUB_TABLE);
        for table in tables
            .into_iter()
            .filter(|table| table.name() == LIGHTNING || table.name().starts_with(RESPONSES_PREFIX))
        {
            transaction.delete_table(table)?;
        }
        transaction.commit()?;
        database.compact(redb::CompactionMode::Balanced)?;
        Ok(is_hub)
    };
    if forget()? { Err(CopyError::Hub) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicBool, Ordering},
        thread,
    };

    use redb::{ReadableTableMetadata as _, TableDefinition};

    use super::*;

    fn table(name: &str) -> TableDefinition<'_, u64, u64> {
        TableDefinition::new(name)
    }

    /// Adds a row to each of the tables, in one transaction.
    fn add(store: &Store, names: &'static [&str], row: u64) {
        let add = move |transaction: &redb::WriteTransaction| {
            for name in names {
                transaction.open_table(table(name))?.insert(row, row)?;
            }
            Ok(())
        };
        store.write_blocking(add).unwrap();
    }

    #[test]
    fn a_copy_under_load_has_whole_transactions_and_no_channels() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(&folder.path().join("till.redb")).unwrap();
        let (names, is_done) = (&["invoices", "payments", LIGHTNING], AtomicBool::new(false));
        add(&store, names, 0);
        let copies: Vec<_> = thread::scope(|scope| {
            let rows = (1..).take_while(|_| !is_done.load(Ordering::Relaxed));
            scope.spawn(|| rows.for_each(|row| add(&store, names, row)));
            let copy = |number| {
                let path = folder.path().join(format!("{number}.redb"));
                File::create(&path)?;
                store.copy_records(&path).map(|()| path)
            };
            let copies = (0..5).map(copy).collect();
            is_done.store(true, Ordering::Relaxed);
            copies
        });
        for path in copies {
            let read = Store::open(&path.unwrap()).unwrap();
            let rows = |name| read.read().unwrap().open_table(table(name)).map(|it| it.len());
            assert_eq!(rows("invoices").unwrap().unwrap(), rows("payments").unwrap().unwrap());
            assert!(rows(LIGHTNING).is_err());
        }
        assert!(store.read().unwrap().open_table(table(LIGHTNING)).is_ok());
    }

    #[test]
    fn a_hub_has_no_copy() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(&folder.path().join("till.redb")).unwrap();
        add(&store, &[HUB_TABLE], 0);
        let copy = tempfile::NamedTempFile::new().unwrap();
        assert!(matches!(store.copy_records(copy.path()), Err(CopyError::Hub)));
    }
}
