//! The demo's folder. A folder with other contents is refused, because an interrupted first start is deleted.

use std::{
    fs::{self, File, TryLockError},
    io::{self, ErrorKind, Write as _},
    path::Path,
};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use warpline_limits::FileLimit;
use warpline_terminal::Output;

/// The addresses and keys of the parts. The file exists while the demo is ready.
pub(super) const SUMMARY: &str = "demo.json";
/// Marks the folder of a demo. The command locks it.
const LOCK: &str = "demo.lock";
/// The worker locks it, which can take longer after the command was killed.
const WORKER_LOCK: &str = "worker.lock";
/// Exists after a complete first start.
const STATE: &str = "state.json";
const VERSION: u64 = 1;
/// All that a first start makes.
const FILES: [&str; 2] = ["genesis.json", "peg.toml"];
const FOLDERS: [&str; 8] =
    ["bitcoin", "hub", "keys", "lightning", "logs", "node", "operators", "shop"];

/// Creates or opens the folder. No other demo can use it while the returned file is open.
pub(super) fn claim(folder: &Path) -> anyhow::Result<File> {
    let name = folder.display();
    let entries = fs::create_dir_all(folder).and_then(|()| fs::read_dir(folder));
    let is_empty =
        entries.with_context(|| format!("cannot use {name} as a folder"))?.next().is_none();
    ensure!(
        is_empty || folder.join(LOCK).exists(),
        "{name} has files that are not a demo's: choose a new or empty --datadir"
    );
    lock(&folder.join(LOCK))?
        .with_context(|| format!("another demo uses {name}: stop it, or choose another --datadir"))
}

/// Checks that [`claim`] has accepted the folder. The worker deletes files there.
pub(super) fn check_claimed(folder: &Path) -> anyhow::Result<()> {
    ensure!(folder.join(LOCK).exists(), "only `warpline peg demo` can start this command");
    Ok(())
}

/// The worker's lock; `None` while an earlier worker still stops its parts.
pub(super) fn claim_for_worker(folder: &Path) -> anyhow::Result<Option<File>> {
    lock(&folder.join(WORKER_LOCK))
}

fn lock(path: &Path) -> anyhow::Result<Option<File>> {
    let file = File::create(path).with_context(|| format!("cannot create {}", path.display()))?;
    // Some network file systems have no locks. The demo may still use them.
    Ok((!matches!(file.try_lock(), Err(TryLockError::WouldBlock))).then_some(file))
}

/// Prepares the folder for a start, and returns whether this is the first one.
pub(super) fn prepare(folder: &Path, has_core: bool) -> anyhow::Result<bool> {
    remove_summary(folder)?;
    let (name, path) = (folder.display(), folder.join(STATE));
    if !path.exists() {
        for file in FILES {
            unless_missing(fs::remove_file(folder.join(file)))?;
        }
        for inner in FOLDERS {
            unless_missing(fs::remove_dir_all(folder.join(inner)))?;
            fs::create_dir(folder.join(inner))?;
        }
        return Ok(true);
    }
    let state = read(&path)?;
    ensure!(
        state["version"] == VERSION,
        "another release has made the demo in {name}: use that release, or choose another --datadir"
    );
    let (kind, advice) =
        if has_core { ("a simulated bitcoin node", "remove") } else { ("Bitcoin Core", "add") };
    ensure!(
        state["bitcoin_core"] == has_core,
        "the demo in {name} uses {kind}: {advice} --bitcoind, or choose another --datadir"
    );
    fs::create_dir_all(folder.join("logs"))?;
    Ok(false)
}

/// Records that all parts are ready. Later starts continue from the folder.
pub(super) fn complete(folder: &Path, has_core: bool, summary: &Value) -> anyhow::Result<()> {
    write(&folder.join(STATE), &json!({ "version": VERSION, "bitcoin_core": has_core }))?;
    write(&folder.join(SUMMARY), summary)
}

pub(super) fn remove_summary(folder: &Path) -> io::Result<()> {
    unless_missing(fs::remove_file(folder.join(SUMMARY)))
}

/// Reads a small JSON file.
pub(super) fn read(path: &Path) -> anyhow::Result<Value> {
    let read = || anyhow::Ok(serde_json::from_str(&FileLimit::CONFIG.read_text(path)?)?);
    read().with_context(|| format!("cannot read {}", path.display()))
}

fn write(path: &Path, value: &Value) -> anyhow::Result<()> {
    let mut file = Output::open(Some(path), &[])?;
    writeln!(file, "{value:#}")?;
    Ok(file.finish()?)
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
