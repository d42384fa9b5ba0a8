//! Opens a redb file without changing a byte of it.
//!
//! redb writes to a file when it opens it. Its read-only mode refuses the file of a killed process,
//! which needs a repair. So redb gets a copy-on-write view of the file, and repairs that.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fs::File,
    io, iter,
    ops::{Bound, Range},
    path::Path,
};

use parking_lot::Mutex;
use redb::{BackendError, Builder, Database, DatabaseError, StorageBackend, backends::FileBackend};

const PAGE_BYTES: usize = 4096;

/// Opens the file at `path` with the options of `builder`. All writes stay in memory, and an empty
/// file is a database without tables. Drop the result before you open the file for writing.
///
/// # Errors
/// [`DatabaseError::DatabaseAlreadyOpen`] if a writer has the file open. Also fails if the file is
/// missing or damaged.
pub fn inspect(builder: &Builder, path: &Path) -> Result<Database, DatabaseError> {
    builder.create_with_backend(CopyOnWrite::open(path)?)
}

#[derive(Debug)]
struct CopyOnWrite {
    /// Opened for reading only.
    file: FileBackend,
    changes: Mutex<Changes>,
}

#[derive(Debug)]
struct Changes {
    length: u64,
    /// The smallest length so far. The file's bytes after it read as zero.
    visible: u64,
    /// The changed pages by their offsets.
    pages: BTreeMap<u64, Vec<u8>>,
}

impl CopyOnWrite {
    fn open(path: &Path) -> Result<Self, DatabaseError> {
        let file = FileBackend::new(File::open(path)?);
        let length = file.len()?;
        let changes = Changes { length, visible: length, pages: BTreeMap::new() };
        Ok(Self { file, changes: Mutex::new(changes) })
    }

    fn original(&self, page: u64, visible: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; PAGE_BYTES];
        self.file.read(page, &mut bytes[..bytes_before(page, visible)])?;
        Ok(bytes)
    }
}

/// The number of bytes of the page at offset `page` that lie before offset `end`.
fn bytes_before(page: u64, end: u64) -> usize {
    usize::try_from(end.saturating_sub(page)).map_or(PAGE_BYTES, |count| count.min(PAGE_BYTES))
}

/// Splits an access into pages: the page's offset, the range in the page, and that in the buffer.
fn pieces(offset: u64, length: usize) -> impl Iterator<Item = (u64, Range<usize>, Range<usize>)> {
    let mut done = 0;
    iter::from_fn(move || {
        let at = offset + done as u64;
        let page = at - at % PAGE_BYTES as u64;
        let start = bytes_before(page, at);
        let count = (PAGE_BYTES - start).min(length - done);
        done += count;
        (count > 0).then_some((page, start..start + count, done - count..done))
    })
}

impl StorageBackend for CopyOnWrite {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.changes.lock().length)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let Changes { length, visible, pages } = &*self.changes.lock();
        if offset.saturating_add(out.len() as u64) > *length {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        for (page, inside, part) in pieces(offset, out.len()) {
            match pages.get(&page) {
                Some(changed) => out[part].copy_from_slice(&changed[inside]),
                None => out[part].copy_from_slice(&self.original(page, *visible)?[inside]),
            }
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let Changes { length, visible, pages } = &mut *self.changes.lock();
        for (page, inside, part) in pieces(offset, data.len()) {
            let changed = match pages.entry(page) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(self.original(page, *visible)?),
            };
            changed[inside].copy_from_slice(&data[part]);
        }
        *length = (offset + data.len() as u64).max(*length);
        Ok(())
    }

    fn set_len(&self, new: u64) -> Result<(), BackendError> {
        let Changes { length, visible, pages } = &mut *self.changes.lock();
        (*length, *visible) = (new, new.min(*visible));
        for (page, bytes) in pages {
            bytes[bytes_before(*page, new)..].fill(0);
        }
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    /// A file that is open for reading can only take a shared lock. That keeps writers out, too.
    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.unlock_range(start, end)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use redb::{ReadableDatabase as _, ReadableTable as _, TableDefinition};

    use super::*;

    const VERSION: TableDefinition<'_, (), u32> = TableDefinition::new("version");

    #[test]
    fn closed_and_killed_files_are_read_without_a_change() {
        let folder = tempfile::tempdir().unwrap();
        let [closed, killed] = ["closed", "killed"].map(|name| folder.path().join(name));
        let database = Database::create(&closed).unwrap();
        let transaction = database.begin_write().unwrap();
        transaction.open_table(VERSION).unwrap().insert((), 7).unwrap();
        transaction.commit().unwrap();
        fs::copy(&closed, &killed).unwrap();
        let builder = Builder::new();
        assert!(matches!(inspect(&builder, &closed), Err(DatabaseError::DatabaseAlreadyOpen)));
        drop(database);
        assert!(matches!(builder.open_read_only(&killed), Err(DatabaseError::RepairAborted)));
        for path in [closed, killed] {
            let before = fs::read(&path).unwrap();
            let database = inspect(&builder, &path).unwrap();
            let table = database.begin_read().unwrap().open_table(VERSION).unwrap();
            assert_eq!(table.get(()).unwrap().unwrap().value(), 7);
            assert!(matches!(builder.open(&path), Err(DatabaseError::DatabaseAlreadyOpen)));
            drop((table, database));
            assert!(fs::read(&path).unwrap() == before);
            builder.open(&path).unwrap();
        }
    }

    #[test]
    fn the_copy_behaves_like_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut expected: Vec<u8> = (1..=251).cycle().take(20_000).collect();
        fs::write(&file, &expected).unwrap();
        let copy = CopyOnWrite::open(file.path()).unwrap();
        for (length, written) in [(20_000, 4000..9000), (5000, 1..2), (30_000, 16_384..20_481)] {
            copy.set_len(length as u64).unwrap();
            copy.write(written.start as u64, &vec![255; written.len()]).unwrap();
            expected.resize(length, 0);
            expected[written].fill(255);
            let mut found = vec![9; length - 1];
            copy.read(1, &mut found).unwrap();
            assert!(found == expected[1..], "length {length}");
            assert!(copy.read(2, &mut found).is_err());
        }
    }
}
