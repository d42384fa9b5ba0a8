//! A file for redb that verifies each page when it is read (`docs/design/shop.md#the-database`).
//!
//! redb stores checksums of all pages, but verifies them only when it opens a file. This backend
//! records a CRC-32 of each page that is written or first read, and checks later reads against it.
//! So it covers keys and indexes as well as records.

use std::{
    fs::File,
    io,
    ops::Bound,
    path::{Path, PathBuf},
};

use parking_lot::Mutex;
use redb::{BackendError, DatabaseError, StorageBackend, backends::FileBackend};
use tokio::sync::watch;

/// redb's page size in bytes.
const PAGE: usize = 4096;

/// A page differs from what the shop has written or verified.
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "{} is damaged, so the shop has stopped. Check the disk, and read docs/shop/backup.md",
    .path.display()
)]
pub(super) struct Damage {
    pub(super) path: PathBuf,
}

/// Set when corruption is detected, and never cleared.
pub(super) type DamageSignal = watch::Sender<Option<Damage>>;

#[derive(Debug)]
pub(super) struct VerifiedFile {
    file: FileBackend,
    path: PathBuf,
    /// Indexed by page number. They take 2 MB for each GB of the file.
    checksums: Mutex<Vec<Option<u32>>>,
    damage_signal: DamageSignal,
}

impl VerifiedFile {
    /// The caller must let redb check the file's integrity, because the first read of a page is
    /// trusted.
    pub(super) fn open(path: &Path, damage_signal: DamageSignal) -> Result<Self, DatabaseError> {
        let file = FileBackend::new(File::options().read(true).write(true).open(path)?);
        Ok(Self { file, path: path.to_owned(), checksums: Mutex::default(), damage_signal })
    }

    /// Calls `visit` for each page in `data` with its remembered checksum and its present one.
    fn each_page(
        &self,
        offset: u64,
        data: &[u8],
        visit: impl Fn(&mut Option<u32>, u32),
    ) -> io::Result<()> {
        let offset = usize::try_from(offset).map_err(io::Error::other)?;
        // The first page is redb's header, which has checksums of its own and stays in memory.
        if offset >= PAGE {
            assert!(
                offset.is_multiple_of(PAGE) && data.len().is_multiple_of(PAGE),
                "redb uses whole pages"
            );
            let found = Vec::from_iter(data.chunks(PAGE).map(crc32fast::hash));
            let mut checksums = self.checksums.lock();
            let pages = checksums.len().max(offset / PAGE + found.len());
            checksums.resize(pages, None);
            for (page, checksum) in (offset / PAGE..).zip(found) {
                visit(&mut checksums[page], checksum);
            }
        }
        check(&self.damage_signal)
    }
}

/// Fails after any damage.
pub(super) fn check(damage_signal: &DamageSignal) -> io::Result<()> {
    damage_signal
        .borrow()
        .clone()
        .map_or(Ok(()), |it| Err(io::Error::new(io::ErrorKind::InvalidData, it)))
}

macro_rules! forward_locks {
    ($result:ty: $($name:ident),*) => {
        $(fn $name(&self, start: Bound<u64>, end: Bound<u64>) -> Result<$result, BackendError> {
            self.file.$name(start, end)
        })*
    };
}

impl StorageBackend for VerifiedFile {
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.file.read(offset, out)?;
        self.each_page(offset, out, |known, found| {
            if *known.get_or_insert(found) != found {
                self.damage_signal.send_replace(Some(Damage { path: self.path.clone() }));
            }
        })?;
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.each_page(offset, data, |known, written| *known = Some(written))?;
        self.file.write(offset, data)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.checksums.lock().truncate(usize::try_from(length).map_err(io::Error::other)? / PAGE);
        self.file.set_len(length)
    }

    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.file.sync_data()
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    forward_locks!(bool: try_lock_range, try_lock_shared_range, query_lock_range);
    forward_locks!((): lock_range, lock_shared_range, unlock_range);
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use redb::{ReadableTable as _, TableDefinition};

    use crate::store::{CACHE_BYTES, Store, StoreError};

    const ROWS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("lightning");
    const FILLER: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("filler");

    fn write(store: &Store) -> Result<(), StoreError> {
        store.write_blocking(|it| {
            Ok(it.open_table(ROWS)?.insert("the key", &b"the value"[..]).map(drop)?)
        })
    }

    fn flip(path: &Path, text: &str) {
        let mut bytes = fs::read(path).unwrap();
        let at = bytes.windows(text.len()).position(|it| it == text.as_bytes()).unwrap();
        bytes[at] ^= 1;
        fs::write(path, bytes).unwrap();
    }

    #[tokio::test]
    async fn a_flipped_bit_in_a_key_or_a_value_stops_a_running_store() {
        for text in ["the key", "the value"] {
            let folder = tempfile::tempdir().unwrap();
            let store = Store::open(&folder.path().join("till.redb")).unwrap();
            write(&store).unwrap();
            flip(&store.path, text);
            let fill = store.write(|it| {
                let mut table = it.open_table(FILLER)?;
                (0..CACHE_BYTES as u64 / 2_000)
                    .try_for_each(|row| Ok(table.insert(row, &[7; 4_000][..]).map(drop)?))
            });
            fill.await.unwrap();
            for _ in 0..3 {
                store.read().unwrap().open_table(FILLER).unwrap().iter().unwrap().for_each(drop);
            }
            let read =
                || Ok::<_, StoreError>(store.read()?.open_table(ROWS)?.get("the key")?.is_some());
            assert!(read().unwrap_err().is_damage());
            store.failed().await;
            assert!(store.read().unwrap_err().is_damage() && write(&store).is_err());
        }
    }

    #[test]
    fn damage_that_a_backup_finds_stops_the_store() {
        let (folder, copy) =
            (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
        let store = Store::open(&folder.path().join("till.redb")).unwrap();
        write(&store).unwrap();
        flip(&store.path, "the value");
        let error = store.copy_records(copy.path()).unwrap_err().to_string();
        assert!(error.contains("is damaged"), "{error}");
        assert!(store.read().unwrap_err().is_damage());
    }

    /// After a kill, redb could take the damage for a torn write, and return to the commit before it.
    #[tokio::test]
    async fn damage_in_the_last_commit_stops_the_next_start() {
        let folder = tempfile::tempdir().unwrap();
        let [closed, killed] = ["closed", "killed"].map(|it| folder.path().join(it));
        let store = Store::open(&closed).unwrap();
        write(&store).unwrap();
        fs::copy(&closed, &killed).unwrap();
        store.close().await;
        for path in [closed, killed] {
            flip(&path, "the value");
            assert!(Store::open(&path).unwrap_err().is_damage());
        }
    }
}
