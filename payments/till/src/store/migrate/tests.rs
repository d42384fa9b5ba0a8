use std::{env, fs, path::PathBuf, process::Command};

use redb::Builder;
use tempfile::TempDir;

use super::*;
use crate::store::Store;

fn open(path: &Path, steps: &[Step<StoreError>]) -> Result<Database, StoreError> {
    super::open(path, steps, &DamageSignal::default())
}

const ROWS: TableDefinition<'_, u8, &[u8]> = TableDefinition::new("rows");
const COUNT: u8 = 40;
/// Each step adds this many bytes to each row, so that the file must grow.
const GROWTH: usize = 50_000;
const TWO_STEPS: &[Step<StoreError>] = &[|it| extend(it, 2), |it| extend(it, 3)];

/// For a child process: the database to migrate, and the step in which the process gets SIGKILL.
const FILE: &str = "WARPLINE_TEST_FILE";
const KILL_IN: &str = "WARPLINE_TEST_KILL_IN";

/// A step that shows in each row how often it has run.
fn extend(transaction: &WriteTransaction, version: u8) -> Result<(), StoreError> {
    let mut table = transaction.open_table(ROWS)?;
    for key in 0..COUNT {
        let mut row = table.get(key)?.unwrap().value().to_vec();
        row.extend_from_slice(&vec![version; GROWTH]);
        table.insert(key, row.as_slice())?;
        if key == COUNT / 2 && env::var(KILL_IN) == Ok(version.to_string()) {
            Command::new("sh").args(["-c", "kill -9 $PPID"]).status().unwrap();
        }
    }
    Ok(())
}

fn without_version() -> (TempDir, PathBuf) {
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("till.redb");
    let database = Database::create(&path).unwrap();
    let transaction = database.begin_write().unwrap();
    for key in 0..COUNT {
        transaction.open_table(ROWS).unwrap().insert(key, [key].as_slice()).unwrap();
    }
    transaction.commit().unwrap();
    (folder, path)
}

/// The version of a file. All rows must have the contents of that version.
fn whole_version(path: &Path) -> u8 {
    let view = inspect(&Builder::new(), path).unwrap();
    let version = u8::try_from(read(&view).unwrap().unwrap_or(1)).unwrap();
    let added = (2..=version).map(|step| vec![step; GROWTH]).collect::<Vec<_>>().concat();
    let table = view.begin_read().unwrap().open_table(ROWS).unwrap();
    for key in 0..COUNT {
        let row = table.get(key).unwrap().unwrap();
        assert!(row.value().split_first() == Some((&key, &added)), "row {key} of {version}");
    }
    version
}

#[test]
fn each_step_runs_once_and_a_new_database_needs_none() {
    let (folder, path) = without_version();
    for (steps, expected) in [(0, 1), (1, 2), (2, 3), (2, 3)] {
        open(&path, &TWO_STEPS[..steps]).unwrap();
        assert_eq!(whole_version(&path), expected);
    }
    let new = open(&folder.path().join("new.redb"), TWO_STEPS).unwrap();
    assert_eq!(read(&new).unwrap(), Some(3));
}

#[cfg(unix)]
#[test]
fn a_migration_continues_after_a_kill_or_a_full_disk() {
    use std::{collections::BTreeSet, os::unix::process::ExitStatusExt as _, process};

    const DISK_FAILED: i32 = 3;
    if let Some(path) = env::var_os(FILE) {
        process::exit(open(path.as_ref(), TWO_STEPS).map_or(DISK_FAILED, |_| 0));
    }
    warpline_harness::set_deadline();
    let interrupt = |setup: &str| {
        let (_folder, path) = without_version();
        let mut child = Command::new("sh");
        child.args(["-c", &format!("{setup}; exec \"$0\" --exact \"$1\"")]).env(FILE, &path);
        child.arg(env::current_exe().unwrap()).arg(thread::current().name().unwrap());
        let status = child.output().unwrap().status;
        let left = whole_version(&path);
        open(&path, TWO_STEPS).unwrap();
        assert_eq!(whole_version(&path), 3, "{setup}");
        (status, left)
    };
    for step in [2, 3] {
        let (status, left) = interrupt(&format!("export {KILL_IN}={step}"));
        assert_eq!((status.signal(), left), (Some(9), step - 1));
    }
    // Writes beyond the limit on the size of files fail, as on a full disk.
    let limited = [0, 8, 2_000, 6_000, 12_000, 100_000].map(|blocks| {
        let (status, left) = interrupt(&format!("trap '' XFSZ; ulimit -f {blocks}"));
        (status.code().unwrap(), left)
    });
    assert_eq!(BTreeSet::from(limited), [(DISK_FAILED, 1), (DISK_FAILED, 2), (0, 3)].into());
}

#[test]
fn a_newer_file_stays_unchanged_even_if_it_needs_a_repair() {
    let (folder, closed) = without_version();
    let killed = folder.path().join("killed.redb");
    let database = Database::create(&closed).unwrap();
    let transaction = database.begin_write().unwrap();
    write(&transaction, 99).unwrap();
    transaction.commit().unwrap();
    fs::copy(&closed, &killed).unwrap();
    drop(database);
    for path in [closed, killed] {
        let before = fs::read(&path).unwrap();
        let newer = Newer { path: path.clone(), found: 99, supported: newest(STEPS) };
        assert_eq!(Store::open(&path).unwrap_err().to_string(), newer.to_string());
        assert_eq!(check_version(&path), Err(newer));
        assert!(fs::read(&path).unwrap() == before);
        assert!(!path.with_extension("age").exists());
    }
}

#[test]
fn release_420feae_can_open_neither_a_migrated_nor_a_new_database() {
    const OLD_AGE: TableDefinition<'_, (), u64> = TableDefinition::new("age");
    let (folder, old) = without_version();
    let database = Database::create(&old).unwrap();
    let transaction = database.begin_write().unwrap();
    transaction.open_table(OLD_AGE).unwrap().insert((), 7).unwrap();
    transaction.commit().unwrap();
    drop(database);
    age::write_sidecar(&old, 7);
    for (path, age) in [(old, 8), (folder.path().join("new.redb"), 1)] {
        let store = Store::open(&path).unwrap();
        let table = store.read().unwrap().open_table(OLD_AGE);
        assert!(matches!(table, Err(TableError::TableTypeMismatch { .. })));
        assert_eq!(age::read_sidecar(&path), Some(age));
    }
}

#[test]
fn an_old_copy_is_not_migrated() {
    let (_folder, path) = without_version();
    let before = fs::read(&path).unwrap();
    age::write_sidecar(&path, 5);
    assert!(matches!(open(&path, TWO_STEPS), Err(StoreError::OldCopy { .. })));
    assert!(fs::read(&path).unwrap() == before);
}

#[test]
fn a_shop_waits_for_a_command_that_reads_the_version() {
    let (_folder, path) = without_version();
    let reader = inspect(&Builder::new(), &path).unwrap();
    let shop = thread::spawn(move || open(&path, &[]));
    thread::sleep(LOCK_POLL_INTERVAL * 40);
    drop(reader);
    assert_eq!(read(&shop.join().unwrap().unwrap()).unwrap(), Some(1));
}
