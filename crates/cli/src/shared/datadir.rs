//! The data directory of the commands that keep a chain: its options, its files, and its database.

mod staging;

use std::{
    env,
    panic::{self, AssertUnwindSafe},
    path::{Path, PathBuf},
    sync::LazyLock,
    time::Duration,
};

use anyhow::Context as _;
use clap::Args;
use indicatif::ProgressBar;
use warpline_engine::EngineConfig;
use warpline_node::{Chain, ChainOptions, History, OpenError, Quarantine};
use warpline_storage::{Database, DatabaseOptions, SCHEMA_VERSION, StorageError, View};
use warpline_terminal::{Printer, spinner};

pub(crate) use self::staging::Staging;

/// Location and options of the database.
#[derive(Args, Debug)]
pub(crate) struct DatadirArgs {
    /// Directory of the database [default: $XDG_DATA_HOME/warpline or ~/.local/share/warpline].
    #[arg(long, value_name = "DIR", env = "WARPLINE_DATADIR")]
    datadir: Option<PathBuf>,
    /// Upper bound on the caches and write buffers of the database, the JSON-RPC server and the Raft log, in MiB.
    /// The system's file cache is not included.
    #[arg(long = "db.cache", value_name = "MIB", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(16..))]
    cache_mib: u32,
    /// Verify the checksums of all files first. This reads the whole database.
    #[arg(long = "db.verify")]
    verify: bool,
}

impl DatadirArgs {
    /// The directory of the database.
    ///
    /// # Errors
    /// If `--datadir` is missing and the environment names no home directory.
    pub(crate) fn directory(&self) -> anyhow::Result<PathBuf> {
        if let Some(directory) = &self.datadir {
            return Ok(directory.clone());
        }
        let set = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let data = set("XDG_DATA_HOME").or_else(|| match cfg!(windows) {
            true => set("LOCALAPPDATA"),
            false => Some(set("HOME")?.join(".local/share")),
        });
        let data = data.context("no home directory found: set --datadir")?;
        Ok(data.join("warpline"))
    }

    pub(crate) const fn options(&self) -> DatabaseOptions {
        let cache_bytes = (self.cache_mib as usize) << 20;
        DatabaseOptions { cache_bytes, check_integrity: self.verify, on_migration: show_migration }
    }

    /// Opens the database.
    ///
    /// # Errors
    /// If the database does not exist or cannot be opened.
    pub(crate) fn open(&self) -> anyhow::Result<Database> {
        self.open_with(self.options())
    }

    /// Opens the database and verifies the checksums of all files.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub(crate) fn open_checked(&self) -> anyhow::Result<Database> {
        self.open_with(DatabaseOptions { check_integrity: true, ..self.options() })
    }

    fn open_with(&self, options: DatabaseOptions) -> anyhow::Result<Database> {
        let directory = self.directory()?;
        // The replay would change the logs, whose checksums are in the manifest. No release could restore the backup.
        if directory.join(BACKUP_MANIFEST).exists() && replay_would_migrate(&directory, options)? {
            ensure_no_backup(&directory)?;
        }
        open_recovered(&directory, options).map_err(|error| match error.downcast_ref() {
            Some(StorageError::InUse { .. }) => anyhow::anyhow!(
                "{error}: stop the node, or copy its database with `warpline db backup COPY --datadir {}` \
                 and use `--datadir COPY`",
                directory.display()
            ),
            _ => error,
        })
    }
}

/// Draws the progress of a migration, if standard error is a terminal. The database also logs each step.
fn show_migration(done: u64, total: u64) {
    static BAR: LazyLock<ProgressBar> = LazyLock::new(|| {
        let template = "migrating the database {wide_bar} {percent} %, {eta} left";
        spinner(template).expect("the template is valid")
    });
    BAR.set_length(total);
    BAR.set_position(done);
    if done == total {
        BAR.finish_and_clear();
    }
}

/// Opens a database with all blocks of its block log.
pub(crate) fn open_recovered(
    directory: &Path,
    options: DatabaseOptions,
) -> anyhow::Result<Database> {
    let database = Database::open(directory, options)?;
    if Database::has_log(directory) || database.view()?.lost_until().is_some() {
        // Opening the chain restores the blocks that a killed node had not written.
        Chain::in_database(database.clone(), EngineConfig::default(), ChainOptions::default())?
            .check_complete()?;
    }
    Ok(database)
}

/// Whether `directory` has the folder of an older release, and a log that only a migrated database can replay.
pub(crate) fn replay_would_migrate(
    directory: &Path,
    options: DatabaseOptions,
) -> anyhow::Result<bool> {
    if !directory.join(Database::FOLDER_NAME).is_dir() || !Database::has_log(directory) {
        return Ok(false);
    }
    let unverified = DatabaseOptions { check_integrity: false, ..options };
    Ok(Database::open_to_verify(directory, unverified)?.schema()? < SCHEMA_VERSION)
}

/// The blocks of a database, for messages.
pub(crate) fn block_range(view: &View) -> String {
    let first = if view.lacks(1) { format!("0 and {}", view.complete_from()) } else { "0".into() };
    format!("blocks {first} to {}", view.head().header.number)
}

/// Options for importing blocks.
#[derive(Args, Debug)]
pub(crate) struct TakingInArgs {
    /// The blocks, receipts and states to keep: all, a number of blocks, a time such as `12h` or `30d`, or
    /// the minimum. Older ones are deleted for good.
    #[arg(long, value_name = "archive|minimal|BLOCKS|TIME", default_value = "archive", value_parser = history)]
    pub(crate) history: History,
    /// Keep only the states of the newest N blocks, at least 64 [default: all]. A longer
    /// reorganisation is then impossible.
    #[arg(long = "prune.blocks", value_name = "N", value_parser = clap::value_parser!(u64).range(64..))]
    prune_blocks: Option<u64>,
    /// Verify the proof of work (Ethash) of blocks before the merge and of their ommers. This takes
    /// milliseconds for each header, and at least a second for each 30,000 blocks.
    #[arg(long)]
    verify_pow: bool,
}

impl TakingInArgs {
    pub(crate) fn options(&self, datadir: &DatadirArgs) -> ChainOptions {
        /// With one trie node for this much of the cache, the nodes take a small share of it.
        const CACHE_BYTES_PER_NODE: usize = 2048;
        ChainOptions {
            keep_states: self.prune_blocks,
            verify_pow: self.verify_pow,
            cached_nodes: datadir.options().cache_bytes / CACHE_BYTES_PER_NODE,
        }
    }
}

/// Parses the value of `--history`.
pub(crate) fn history(text: &str) -> Result<History, &'static str> {
    let text = text.trim().to_ascii_lowercase();
    let blocks = text.strip_suffix("blocks").unwrap_or(&text).trim_end().parse::<u64>();
    // `m` could mean minutes, months or millions.
    let time = warpline_input::duration(&text).ok().filter(|_| !text.ends_with('m'));
    match (text.as_str(), blocks, time) {
        ("archive", ..) => Ok(History::Archive),
        ("minimal", ..) => Ok(History::Minimal),
        (_, Ok(count @ 64..), _) => Ok(History::Blocks(count)),
        (.., Some(time)) if time >= Duration::from_hours(1) => Ok(History::Time(time)),
        _ => Err(
            "expected archive, minimal, at least 64 blocks, or hours or days such as 12h or 30d",
        ),
    }
}

/// The log of a cluster's machine, in the directory of its database.
pub(crate) const CLUSTER_LOG: &str = "cluster.redb";

/// The history of a peg's treasury, in the directory of the database.
pub(crate) const TREASURY_HISTORY: &str = "treasury.jsonl";

/// The file that marks a directory as a complete backup.
pub(crate) const BACKUP_MANIFEST: &str = "backup.json";

/// Checks that a command may change the chain in `directory`. A changed backup cannot be restored.
pub(crate) fn ensure_no_backup(directory: &Path) -> anyhow::Result<()> {
    anyhow::ensure!(
        !directory.join(BACKUP_MANIFEST).exists(),
        "{0} is a backup: copy it with `warpline db restore {0} --datadir NEW`, and use that directory",
        directory.display()
    );
    Ok(())
}

/// Tells the user how a sequencer in `directory` leaves its quarantine.
pub(crate) fn explain_quarantine(directory: &Path, printer: &Printer) -> anyhow::Result<()> {
    let Some(quarantine) = Quarantine::read(directory)? else { return Ok(()) };
    Ok(printer.line(format_args!(
        "A sequencer makes no block here until it has the later ones: start it with --peer URL for each other node.\n\
         If no node has a later block, run: {}",
        quarantine.command()
    ))?)
}

/// Checks that this machine may add blocks to its chain without asking others.
///
/// # Errors
/// If it belongs to a cluster. Its chain would differ from that of the others.
pub(crate) fn ensure_independent(directory: &Path) -> anyhow::Result<()> {
    let log = directory.join(CLUSTER_LOG);
    anyhow::ensure!(
        !log.exists(),
        "this machine belongs to a cluster: start it with `warpline node --cluster.listen`. If it has left the \
         cluster for good, or you rewind the whole cluster (docs/node/running.md), delete {}",
        log.display()
    );
    Ok(())
}

/// As [`guarded`], for a command without a log of its own. It shows the progress of a migration, and
/// advises on a database that is in use.
pub(crate) fn logged(command: impl FnOnce() -> anyhow::Result<u8>) -> anyhow::Result<u8> {
    warpline_terminal::logs::init_with("RUST_LOG", "warpline_storage=info", false)?;
    guarded(command).map_err(|error| match (error.downcast_ref(), error.downcast_ref()) {
        (Some(OpenError::Storage(StorageError::InUse { .. })), _)
        | (_, Some(StorageError::InUse { .. })) => anyhow::anyhow!("{error:#}: stop the node"),
        _ => error,
    })
}

/// Runs a command on a database and reports a panic as an error: redb panics on a damaged page.
pub(crate) fn guarded(command: impl FnOnce() -> anyhow::Result<u8>) -> anyhow::Result<u8> {
    let result = panic::catch_unwind(AssertUnwindSafe(command));
    result.unwrap_or_else(|_| {
        Err(anyhow::anyhow!(
            "internal error: run `warpline db check` to see whether the database is damaged"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ambiguous_history_is_refused() {
        let days = History::Time(Duration::from_secs(30 * 86_400));
        let found = ["Archive", "minimal", "64", "30d", "720 hours"].map(history);
        assert_eq!(
            found,
            [History::Archive, History::Minimal, History::Blocks(64), days, days].map(Ok)
        );
        for text in [
            "",
            "30",
            "3m",
            "120m",
            "0d",
            "1.5d",
            "100,000",
            "-1",
            "7minimal",
            "99999999999999999999",
        ] {
            assert!(history(text).is_err(), "{text}");
        }
    }
}
