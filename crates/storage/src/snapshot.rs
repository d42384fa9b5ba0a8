//! All tables of a [`View`] as a stream of bytes, and a new database from that stream.
//!
//! ```text
//! stream   schema version (4 bytes) ++ table ...          in the order of `View::table_names`
//! table    number of entries (8 bytes) ++ (key ++ value) ...
//! key      length (8 bytes) ++ bytes                      a value has the same form
//! ```
//!
//! The stream passes between two running programs and is never stored, so it has no migrations. It uses the
//! [legacy layout](crate::legacy), because the public API promises the receiver a single redb file. Opening that file
//! migrates it to the current layout.

use std::{
    fs::File,
    io::{self, Read, Write},
    path::Path,
};

use crate::{
    Database, DatabaseOptions, StorageError, View,
    directory::{self, builder, open_error},
    legacy::{LegacyTable, Row},
    schema::SCHEMA,
    tables::{FILE_NAME, PUBLIC_TABLE_NAMES, Table},
};

/// The version at the start of the stream. It stays 3, because later schemas have the same logical tables. The schema
/// of the received database is a separate entry in its table `meta`.
const STREAM_SCHEMA: u32 = 3;

/// Approximate size of one write transaction.
const TRANSACTION_BYTES: usize = 32 << 20;

/// Why a snapshot cannot be sent or received.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// A database cannot be read or written.
    #[error(transparent)]
    Storage(StorageError),
    /// The stream fails, ends early or is malformed.
    #[error("the transfer of the snapshot broke off: {0}")]
    Stream(io::Error),
    /// The sender has another schema.
    #[error(
        "the snapshot has schema version {found}, and this program has {STREAM_SCHEMA}: use the \
         same warpline as the node"
    )]
    Schema {
        /// The schema version of the sender.
        found: u32,
    },
}

impl<E: Into<StorageError>> From<E> for SnapshotError {
    fn from(error: E) -> Self {
        Self::Storage(error.into())
    }
}

/// Keeps writers away from a database, so that its directory can be copied. Dropping it ends the lock.
#[derive(Debug)]
pub struct ReadLock {
    _open: redb::Database,
}

impl View {
    /// Writes all tables to `out`, for [`Database::receive_snapshot`]. Writers go on meanwhile.
    ///
    /// # Errors
    /// Fails if the database cannot be read, or if `out` fails.
    pub fn send_snapshot(&self, out: &mut dyn Write) -> Result<(), SnapshotError> {
        out.write_all(&STREAM_SCHEMA.to_be_bytes()).map_err(SnapshotError::Stream)?;
        PUBLIC_TABLE_NAMES.into_iter().try_for_each(|name| send_table(self, name, out))?;
        out.flush().map_err(SnapshotError::Stream)
    }
}

impl Database {
    /// The name of the file that marks a directory as a database, and has its version.
    pub const FILE_NAME: &str = FILE_NAME;

    /// Creates the file `path` from the output of [`View::send_snapshot`].
    ///
    /// # Errors
    /// Fails if the file exists or cannot be written, or if the stream is incomplete. The caller must then
    /// discard a new file.
    pub fn receive_snapshot(
        input: &mut dyn Read,
        path: &Path,
        options: DatabaseOptions,
    ) -> Result<(), SnapshotError> {
        let found = u32::from_be_bytes(read_array(input).map_err(SnapshotError::Stream)?);
        if found != STREAM_SCHEMA {
            return Err(SnapshotError::Schema { found });
        }
        File::create_new(path)
            .map_err(|source| StorageError::Io { path: path.to_owned(), source })?;
        let redb = builder()
            .set_cache_size(options.cache_bytes)
            .create(path)
            .map_err(|error| open_error(path, error))?;
        PUBLIC_TABLE_NAMES.into_iter().try_for_each(|name| receive_table(input, &redb, name))
    }

    /// Locks the database in `directory` without writing to it.
    ///
    /// # Errors
    /// The errors of [`open`](Self::open).
    pub fn lock(directory: &Path, options: DatabaseOptions) -> Result<ReadLock, StorageError> {
        let (open, _) = directory::inspect(&directory.join(FILE_NAME), options.check_integrity)?;
        Ok(ReadLock { _open: open })
    }
}

fn send_table(view: &View, name: &'static str, out: &mut dyn Write) -> Result<(), SnapshotError> {
    let mut write = |bytes: &[u8]| out.write_all(bytes).map_err(SnapshotError::Stream);
    // Write the oldest schema that can hold the data: 4 if old blocks are missing, 3 with the state of a sidechain's
    // two-way peg, otherwise 2.
    let schema: u32 = if view.lacks(1) {
        4
    } else if view.peg_record()?.is_some() {
        3
    } else {
        2
    };
    let access = LegacyTable::of(name);
    write(&view.tables.len(Table::named(name))?.to_be_bytes())?;
    for entry in view.entries(name) {
        let [key, mut value] = entry?;
        if name == "meta" && key == SCHEMA.as_bytes() {
            value = schema.to_be_bytes().into();
        }
        for bytes in access.swap_endianness(&key, &value) {
            write(&(bytes.len() as u64).to_be_bytes())?;
            write(&bytes)?;
        }
    }
    Ok(())
}

fn receive_table(
    input: &mut dyn Read,
    redb: &redb::Database,
    name: &str,
) -> Result<(), SnapshotError> {
    let mut remaining = u64::from_be_bytes(read_array(input).map_err(SnapshotError::Stream)?);
    let access = LegacyTable::of(name);
    loop {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while remaining > 0 && bytes < TRANSACTION_BYTES {
            let mut row = Row::default();
            for (value, width) in row.iter_mut().zip(access.widths) {
                read_field(input, width, value).map_err(SnapshotError::Stream)?;
                bytes += value.len();
            }
            rows.push(row);
            remaining -= 1;
        }
        let transaction = redb.begin_write()?;
        (access.write)(&transaction, name, &rows)?;
        transaction.commit()?;
        if remaining == 0 {
            return Ok(());
        }
    }
}

fn read_array<const N: usize>(input: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map(|()| bytes)
}

/// Reads a key or a value into `bytes`. `width` is its length, if the type has a fixed one.
fn read_field(input: &mut dyn Read, width: Option<usize>, bytes: &mut Vec<u8>) -> io::Result<()> {
    let length = u64::from_be_bytes(read_array(input)?);
    if width.is_some_and(|width| width as u64 != length) {
        return Err(io::ErrorKind::InvalidData.into());
    }
    bytes.clear();
    let read = input.take(length).read_to_end(bytes)?;
    if read as u64 == length { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}
