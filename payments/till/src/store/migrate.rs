//! The format version of the database, and the steps that migrate older versions.
//!
//! One version covers all tables: those of the shop, of Lightning, of a hub (submarine swaps) and
//! of vouchers (payment channels). It also covers the rollback counter in `till.age`.
//!
//! A step has its own names for tables and members, so that no later change of a type can alter it. Only [`journal`]
//! uses the ledger: it runs after all steps, on rows of the newest version.

mod bank_sightings;
mod cancellations;
mod channels;
mod forgotten_accounts;
mod holds;
mod hub_payments;
pub(crate) mod journal;
mod key_origins;
mod members;
mod one_api;
mod problems;
mod rows;
mod transfers;
mod webhook_queues;

use std::{
    fs::OpenOptions,
    io,
    path::Path,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use redb::{
    Database, DatabaseError, ReadableDatabase as _, ReadableTable as _, TableDefinition,
    TableError, WriteTransaction,
};
use warpline_format::Newer;
use warpline_migration::{Step, inspect, migrate};

use super::{
    StoreError, age, builder,
    verified::{DamageSignal, VerifiedFile},
};

/// The migrations. The first step leads from version 1 to 2. Never change a released step.
///
/// Append a step whenever an older program would misread or drop stored data. A new LDK that older
/// ones cannot read needs a step too, which may be empty.
///
/// Version 2 has the journal of sidechain bookings, and signed transactions for sidechain payments.
/// An older program would not find such a transaction, and would pay again through its hub client.
///
/// Version 3 has payouts that wait for an approval, holds after a restore, and the options of invoices.
/// An older program would ignore them, and pay.
///
/// Version 4 has pull payments and invoices without an amount. An older program would pay a pull
/// payment without the merchant's approval, and could not read a price of zero.
///
/// It also has indexes for searches and for the books. An older program would change invoices without
/// them. The step only keeps that program out: the shop fills the indexes when it opens, in many
/// transactions, because they follow from records that only the ledger can read.
///
/// Version 5 pins each API key to a generation (an API version). An older program would ignore
/// that, and bill in another currency. The step also marks the held payouts that the merchant may
/// have paid manually.
///
/// Version 6 stores each invoice's refunded and accepted amounts, the payment methods that must be
/// polled before it expires, and keys of generation 3. An older program would drop them. The step
/// deletes the indexes, because rebuilding them computes the refunded amounts. The version also has
/// payment channels in stablecoins, which an older program would book as bitcoin.
///
/// Version 7 has payments with an unproven outcome, the paywall's responses, and fee-bumped
/// transactions. An older program would run a paywall request twice for one payment authorisation,
/// and take a fee-bumped payment for a failed one.
///
/// Version 8 has the journal, watched attempts, and keys of generation 4. An older program would move money without an
/// entry. The shop fills the journal when it opens. Newly written payment channels are in postcard.
///
/// Version 9 has keys, users and payments that wait for the owner's confirmation, and the maker of each key. An older
/// program would accept these keys and users, and pay. The version also has queues of webhook events, which an older
/// program would not send, and keeps the account of each invoice on a chain for ever.
///
/// In version 10, each transfer has a typed kind, rail and proof, and each row has only one form. An older program could
/// not read them.
pub(super) const STEPS: &[Step<StoreError>] = &[
    change_age_type,
    |_| Ok(()),
    |_| Ok(()),
    |it| key_origins::mark(it).and_then(|()| holds::mark(it)),
    forget_indexes,
    |_| Ok(()),
    forget_computed_books,
    |transaction| {
        one_api::migrate(transaction)?;
        forgotten_accounts::restore(transaction)?;
        webhook_queues::migrate(transaction)
    },
    |transaction| TO_VERSION_10.iter().try_for_each(|part| part(transaction)),
];

/// The parts of one step. They commit together.
const TO_VERSION_10: &[Step<StoreError>] = &[
    hub_payments::migrate,
    transfers::add_types,
    problems::add_codes,
    cancellations::move_to_outbox,
    bank_sightings::convert,
    channels::compact,
    members::fill,
];

const VERSION: TableDefinition<'_, (), u32> = TableDefinition::new("version");

/// How long a shop waits for other commands that are reading the version.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Changes the key type of the table `age` from `()` to `u8`.
///
/// This locks out the old release 420feae. It checks no format version, but it opens this table
/// first, and fails on the type mismatch.
fn change_age_type(transaction: &WriteTransaction) -> Result<(), StoreError> {
    const OLD: TableDefinition<'_, (), u64> = TableDefinition::new("age");
    const NEW: TableDefinition<'_, u8, u64> = TableDefinition::new("age");
    match transaction.open_table(NEW) {
        Err(TableError::TableTypeMismatch { .. }) => {}
        table => return Ok(table.map(drop)?),
    }
    let age = transaction.open_table(OLD)?.get(())?.map_or(0, |age| age.value());
    transaction.delete_table(OLD)?;
    transaction.open_table(NEW)?.insert(0, age)?;
    Ok(())
}

fn forget_computed_books(transaction: &WriteTransaction) -> Result<(), StoreError> {
    for name in ["bookings", "booking times", "rates", "changes", "sums", "balances"] {
        transaction.delete_table(TableDefinition::<(), ()>::new(&format!("index: {name}")))?;
    }
    Ok(())
}

fn forget_indexes(transaction: &WriteTransaction) -> Result<(), StoreError> {
    use redb::TableHandle as _;
    for table in
        transaction.list_tables()?.filter(|it| it.name().starts_with("index: ")).collect::<Vec<_>>()
    {
        transaction.delete_table(table)?;
    }
    Ok(())
}

/// Checks the version of the database at `path`, without changing the file.
///
/// # Errors
/// Fails only if a newer program has written the file. [`Store::open`](super::Store::open) reports
/// a file that is damaged or in use.
pub fn check_version(path: &Path) -> Result<(), Newer> {
    match inspect(&builder(), path).map(|view| read(&view)) {
        Ok(Ok(Some(found))) => Newer::check(path, found, newest(STEPS)),
        _ => Ok(()),
    }
}

/// Opens or creates the database, and runs the `steps` that it lacks. A newer file and an old copy
/// stay unchanged.
pub(super) fn open(
    path: &Path,
    steps: &[Step<StoreError>],
    damage_signal: &DamageSignal,
) -> Result<Database, StoreError> {
    if !path.exists() && age::read_sidecar(path).is_some() {
        return Err(StoreError::OldCopy { path: path.to_owned() });
    }
    // The file contains keys of webhooks and of Lightning channels.
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path).map_err(|error| failure(path, error))?;
    let view = inspect(&builder(), path).map_err(|error| failure(path, error))?;
    supported(&view, path, steps)?;
    // A dry run: the view keeps its writes in memory.
    let dry_run = view.begin_write()?;
    change_age_type(&dry_run)?;
    if age::increment(&dry_run, path)?.is_none() {
        return Err(StoreError::OldCopy { path: path.to_owned() });
    }
    drop(dry_run);
    drop(view);

    let database = open_after_readers(path, damage_signal).map_err(|error| failure(path, error))?;
    // Another program may have migrated the file while it had no lock.
    let found = match supported(&database, path, steps)? {
        Some(found) => found,
        None => mark(&database, steps)?,
    };
    assert!(found <= newest(steps), "a newer format is never migrated or used");
    if found < newest(steps) {
        tracing::info!(from = found, to = newest(steps), "migrating the database");
    }
    migrate(&database, found, steps, write)?;
    Ok(database)
}

/// A script may start a shop and poll it with other commands. Their [`check_version`] locks the
/// file for a moment.
fn open_after_readers(
    path: &Path,
    damage_signal: &DamageSignal,
) -> Result<Database, DatabaseError> {
    let start = Instant::now();
    loop {
        match builder().create_with_backend(VerifiedFile::open(path, damage_signal.clone())?) {
            Err(DatabaseError::DatabaseAlreadyOpen) if start.elapsed() < LOCK_TIMEOUT => {
                thread::sleep(LOCK_POLL_INTERVAL);
            }
            result => return result,
        }
    }
}

/// Writes the version of a database that has none: 1, or the newest if the database is empty.
fn mark(database: &Database, steps: &[Step<StoreError>]) -> Result<u32, StoreError> {
    let transaction = database.begin_write()?;
    let is_empty = transaction.list_tables()?.next().is_none();
    let version = if is_empty { newest(steps) } else { 1 };
    write(&transaction, version)?;
    transaction.commit()?;
    Ok(version)
}

/// The stored version, unless it is too new for `steps`.
fn supported(
    database: &Database,
    path: &Path,
    steps: &[Step<StoreError>],
) -> Result<Option<u32>, StoreError> {
    let found = read(database).map_err(|error| failure(path, error))?;
    Newer::check(path, found.unwrap_or(1), newest(steps))
        .map_err(|newer| failure(path, io::Error::other(newer)))?;
    Ok(found)
}

fn newest(steps: &[Step<StoreError>]) -> u32 {
    u32::try_from(steps.len() + 1).unwrap_or(u32::MAX)
}

fn read(database: &Database) -> Result<Option<u32>, redb::Error> {
    match database.begin_read()?.open_table(VERSION) {
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        table => Ok(table?.get(())?.map(|version| version.value())),
    }
}

fn write(transaction: &WriteTransaction, version: u32) -> Result<(), StoreError> {
    transaction.open_table(VERSION)?.insert((), version)?;
    Ok(())
}

fn failure(path: &Path, error: impl Into<redb::Error>) -> StoreError {
    StoreError::Open { path: path.to_owned(), source: Arc::new(error.into()) }
}

/// Makes a database of an earlier `version`, with the rows that `fill` writes.
#[cfg(test)]
fn old_database(
    version: u32,
    fill: impl FnOnce(&WriteTransaction),
) -> (tempfile::TempDir, std::path::PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("till.redb");
    let database = Database::create(&path).unwrap();
    let transaction = database.begin_write().unwrap();
    write(&transaction, version).unwrap();
    fill(&transaction);
    transaction.commit().unwrap();
    (folder, path)
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_of_rows;
