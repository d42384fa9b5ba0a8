//! All tables of a [`View`] as a stream of bytes, and a new database from that stream.
//!
//! ```text
//! stream   schema version (4 bytes) ++ table ...          in the order of `View::table_names`
//! table    number of entries (8 bytes) ++ (key ++ value) ...
//! key      length (8 bytes) ++ bytes                      a value has the same form
//! ```
//!
//! The stream passes between two running programs and is never stored, so it has no migrations.

use std::{
    fs::File,
    io::{self, Read, Write},
    path::Path,
};

use redb::{
    Key, ReadOnlyTable, ReadableTable as _, ReadableTableMetadata as _, TableDefinition, Value,
};

use crate::{
    Database, DatabaseOptions, StorageError, View,
    database::{builder, open_error},
    schema,
    tables::{self, FILE_NAME},
};

/// The schema in the stream. Later schemas have the same tables, and `meta` has the schema of the database.
const STREAM_SCHEMA: u32 = 3;

/// Approximate size of one write transaction. redb keeps a list of its pages in memory.
const TRANSACTION_BYTES: usize = 256 << 20;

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
        TABLES.iter().try_for_each(|table| (table.send)(self, out))?;
        out.flush().map_err(SnapshotError::Stream)
    }
}

impl Database {
    /// The name of the database's file in its directory.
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
        let found = u32::from_be_bytes(array(input).map_err(SnapshotError::Stream)?);
        if found != STREAM_SCHEMA {
            return Err(SnapshotError::Schema { found });
        }
        File::create_new(path)
            .map_err(|source| StorageError::Io { path: path.to_owned(), source })?;
        let redb = builder(options).create(path).map_err(|error| open_error(path, error))?;
        TABLES.iter().try_for_each(|table| (table.receive)(input, &redb))
    }

    /// Locks the database in `directory` without writing to it.
    ///
    /// # Errors
    /// The errors of [`open`](Self::open).
    pub fn lock(directory: &Path, options: DatabaseOptions) -> Result<ReadLock, StorageError> {
        let path = directory.join(FILE_NAME);
        if matches!(path.try_exists(), Ok(false)) {
            return Err(StorageError::Absent { path });
        }
        let open = warpline_format::inspect(&builder(options), &path);
        let open = open.map_err(|error| open_error(&path, error))?;
        schema::check(&open)?;
        Ok(ReadLock { _open: open })
    }
}

/// Copies all tables of `view` into an empty database.
pub(crate) fn copy(view: &View, redb: &redb::Database) -> Result<(), SnapshotError> {
    TABLES.iter().try_for_each(|table| {
        let mut stream = Vec::new();
        (table.send)(view, &mut stream)?;
        (table.receive)(&mut &stream[..], redb)
    })
}

/// Both directions for one table.
struct Transfer {
    send: fn(&View, &mut dyn Write) -> Result<(), SnapshotError>,
    receive: fn(&mut dyn Read, &redb::Database) -> Result<(), SnapshotError>,
}

macro_rules! transfers {
    ($($field:ident: $table:ident),+) => {[$(Transfer {
        send: |view, out| send(&view.$field, out),
        receive: |input, redb| receive(input, redb, tables::$table),
    }),+]};
}

const TABLES: [Transfer; 18] = transfers!(
    meta: META, headers: HEADERS, numbers: NUMBERS, bodies: BODIES, senders: SENDERS,
    receipts: RECEIPTS, access_lists: ACCESS_LISTS, transactions: TRANSACTIONS, logs: LOGS,
    accounts: ACCOUNTS, slots: SLOTS, codes: CODES, nodes: NODES, account_history: ACCOUNT_HISTORY,
    slot_history: SLOT_HISTORY, node_history: NODE_HISTORY, changes: CHANGES, tries: TRIES
);

// A new table does not compile until snapshots contain it.
const _: fn(&View) -> [&'static str; TABLES.len()] = View::table_names;

fn send<K: Key + 'static, V: Value + 'static>(
    table: &ReadOnlyTable<K, V>,
    out: &mut dyn Write,
) -> Result<(), SnapshotError> {
    let mut write = |bytes: &[u8]| out.write_all(bytes).map_err(SnapshotError::Stream);
    write(&table.len()?.to_be_bytes())?;
    for entry in table.iter()? {
        let (key, value) = entry?;
        for bytes in [K::as_bytes(&key.value()).as_ref(), V::as_bytes(&value.value()).as_ref()] {
            write(&(bytes.len() as u64).to_be_bytes())?;
            write(bytes)?;
        }
    }
    Ok(())
}

fn receive<K: Key + 'static, V: Value + 'static>(
    input: &mut dyn Read,
    redb: &redb::Database,
    definition: TableDefinition<'_, K, V>,
) -> Result<(), SnapshotError> {
    let mut remaining = u64::from_be_bytes(array(input).map_err(SnapshotError::Stream)?);
    let (mut key, mut value) = (Vec::new(), Vec::new());
    loop {
        let transaction = redb.begin_write()?;
        let mut table = transaction.open_table(definition)?;
        let mut bytes = 0;
        while remaining > 0 && bytes < TRANSACTION_BYTES {
            field(input, K::fixed_width(), &mut key).map_err(SnapshotError::Stream)?;
            field(input, V::fixed_width(), &mut value).map_err(SnapshotError::Stream)?;
            table.insert(K::from_bytes(&key), V::from_bytes(&value))?;
            bytes += key.len() + value.len();
            remaining -= 1;
        }
        drop(table);
        transaction.commit()?;
        if remaining == 0 {
            return Ok(());
        }
    }
}

fn array<const N: usize>(input: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map(|()| bytes)
}

/// Reads a key or a value into `bytes`. `width` is its length, if the type has a fixed one.
fn field(input: &mut dyn Read, width: Option<usize>, bytes: &mut Vec<u8>) -> io::Result<()> {
    let length = u64::from_be_bytes(array(input)?);
    if width.is_some_and(|width| width as u64 != length) {
        return Err(io::ErrorKind::InvalidData.into());
    }
    bytes.clear();
    let read = input.take(length).read_to_end(bytes)?;
    if read as u64 == length { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}
