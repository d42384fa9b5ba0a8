//! `warpline db backup` and `warpline db restore`.
//!
//! A backup is a data directory with a manifest. Both commands build their result under a temporary
//! name, check it as `db check` does, and then rename it.

mod manifest;
mod tables;

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use alloy_eips::BlockNumHash;
use anyhow::{Context as _, ensure};
use clap::Args;
use warpline_node::{Quarantine, QuarantineCause};
use warpline_storage::{Database, DatabaseOptions, StorageError, block_log};
use warpline_terminal::{Printer, SUCCESS};

use self::{manifest::Manifest, tables::Copied};
use crate::shared::datadir::{
    CLUSTER_LOG, DatadirArgs, Staging, TREASURY_HISTORY, block_range, explain_quarantine,
    open_recovered, replay_would_migrate,
};

/// The name of a copied database until all files are there.
const UNFINISHED: &str = "unfinished";
/// The directory for a second copy, which a check may migrate.
const ASIDE: &str = "check";
/// The directory with the blocks that a chain with a peg has left. A late sweep can still anchor one.
const LEFT: &str = "left/";
/// The directory of the block log.
const CONSENSUS: &str = "consensus/";

/// The arguments of `db backup`.
#[derive(Args, Debug)]
pub(crate) struct BackupArgs {
    /// The directory for the backup. It must be new or empty.
    #[arg(value_name = "BACKUP")]
    backup: PathBuf,
    /// An earlier backup on the same file system. Unchanged files become hard links to its files, so only new
    /// data is copied. Each backup stays complete when the other is deleted.
    #[arg(long, value_name = "BACKUP")]
    base: Option<PathBuf>,
    #[command(flatten)]
    datadir: DatadirArgs,
}

/// The arguments of `db restore`.
#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// The directory that `db backup` has written.
    #[arg(value_name = "BACKUP")]
    backup: PathBuf,
    #[command(flatten)]
    datadir: DatadirArgs,
}

/// Runs `db backup` and returns the exit status.
pub(crate) fn backup(args: &BackupArgs) -> anyhow::Result<u8> {
    let (source, name) = (args.datadir.directory()?, args.backup.display());
    let (blocks, notes) =
        write_backup(&source, &args.backup, args.base.as_deref(), args.datadir.options())
            .with_context(|| format!("no backup was written to {name}"))?;
    let printer = Printer::new(true);
    printer.line(format_args!("backed up to {name}: {blocks}"))?;
    notes.iter().try_for_each(|note| printer.line(note))?;
    Ok(SUCCESS)
}

/// Returns a description of the blocks in the backup, and notes about what it lacks.
fn write_backup(
    source: &Path,
    target: &Path,
    base: Option<&Path>,
    options: DatabaseOptions,
) -> anyhow::Result<(String, Vec<String>)> {
    base.map(Manifest::read).transpose().context("--base")?;
    let lock = match Database::lock(source, options) {
        Err(StorageError::InUse { .. }) => None,
        lock => Some(lock?),
    };
    let is_stopped = lock.is_some();
    ensure!(
        is_stopped || tables::exist(source),
        "a warpline older than 0.2.0 is using {}: stop that node, and run the command again",
        source.display()
    );
    let staging = Staging::create(target)?;
    let copied = staging.path().join(UNFINISHED);
    let mut notes = Vec::new();
    if tables::exist(source) {
        let (files, _node) = match is_stopped {
            true => (tables::list(source)?, None),
            false => warpline_node::backup::request_files(source).map(|it| (it.0, Some(it.1)))?,
        };
        let Copied { new, shared } = tables::copy(&files, [source, staging.path()], base)?;
        notes.extend(
            base.map(|it| format!("copied {new} bytes, and shares {shared} with {}", it.display())),
        );
        Database::write_version(&copied)?;
    } else {
        copy(&source.join(Database::FILE_NAME), &copied)?;
    }
    // Only the log of a consensus client has more than the newest blocks of the chain.
    let has_own_log = block_log::last_choice(source)?.is_some_and(|last| last.finals.is_none());
    let needs_log = is_stopped && (!has_own_log || Database::has_log(source));
    // After the database, so that the treasury's history has all bitcoin blocks that the chain names.
    for name in file_names(source)? {
        let is_log_file = name.starts_with("blocks-") || name.starts_with(CONSENSUS);
        let is_block_log = is_log_file && name.ends_with(".log");
        let is_left_block =
            name.starts_with(LEFT) && (name.ends_with(".rlp") || name.ends_with(".log"));
        if name == TREASURY_HISTORY || is_left_block || (is_block_log && needs_log) {
            copy(&source.join(&name), &staging.path().join(&name))?;
        } else if name == CLUSTER_LOG {
            // With an old Raft log, a member could vote twice in a term, or forget a block that it has
            // confirmed. An empty log gives it a new identity, and still keeps it from mining alone.
            File::create(staging.path().join(&name))?;
            notes.push(format!("not included: the Raft log in {name}"));
            if is_stopped {
                notes.push("if this member was killed, the backup lacks its newest blocks".into());
            }
        } else if !is_block_log
            && !name.starts_with(CONSENSUS)
            && name != Database::FILE_NAME
            && name != Quarantine::FILE_NAME
        {
            notes.push(format!("not included: {name}"));
        }
    }
    if !has_own_log && source.join(CONSENSUS).is_dir() && !staging.path().join(CONSENSUS).exists() {
        notes.push(format!(
            "not included: {CONSENSUS}, which has the final block's hash and valid blocks outside the chain"
        ));
    }
    drop(lock);
    if !tables::exist(source) && Database::has_log(staging.path()) {
        notes.push(
            "migrated: the node is older than 0.2.0 and was killed, so its release cannot open this backup. To be \
             able to go back, also copy the data directory, which is unchanged"
                .into(),
        );
    }
    let (head, blocks) = match base {
        _ if !tables::exist(source) && !Database::has_log(staging.path()) => {
            check_aside(staging.path(), options)?
        }
        None => check(staging.path(), options, true)?,
        Some(_) => check(staging.path(), options, false)
            .context("the database or --base has a damaged file")?,
    };
    let mut files = file_names(staging.path())?;
    files.retain(|name| name != Database::FILE_NAME);
    let damaged = files.iter().filter(|name| name.ends_with(".damaged"));
    notes.extend(damaged.map(|name| format!("not included: the unreadable blocks of {name}")));
    Manifest::write(staging.path(), head, files)?;
    staging.finish(Manifest::FILE_NAME)?;
    Ok((blocks, notes))
}

/// Runs `db restore` and returns the exit status.
pub(crate) fn restore(args: &RestoreArgs) -> anyhow::Result<u8> {
    let target = args.datadir.directory()?;
    let blocks = write_datadir(&args.backup, &target, args.datadir.options())
        .with_context(|| format!("{} was not restored", args.backup.display()))?;
    let printer = Printer::new(true);
    printer.line(format_args!("restored to {}: {blocks}", target.display()))?;
    if target.join(CLUSTER_LOG).exists() {
        printer.line(
            "This is a new machine for its cluster: start it, run `warpline cluster remove` for the old one, and \
             then `warpline cluster add`.",
        )?;
    } else {
        explain_quarantine(&target, &printer)?;
    }
    Ok(SUCCESS)
}

fn write_datadir(backup: &Path, target: &Path, options: DatabaseOptions) -> anyhow::Result<String> {
    let manifest = Manifest::read(backup)?;
    let _lock = Database::lock(backup, options)?;
    let staging = Staging::create(target)?;
    for name in manifest.files() {
        copy(&backup.join(name), &staging.path().join(name))?;
    }
    manifest.check_files(staging.path())?;
    copy(&backup.join(Database::FILE_NAME), &staging.path().join(UNFINISHED))?;
    if tables::exist(backup) {
        tables::copy(&tables::list(backup)?, [backup, staging.path()], None)?;
    }
    let (head, blocks) = check(staging.path(), options, true)
        .context("its copy fails the check, so try another backup")?;
    ensure!(
        head == manifest.head(),
        "the database has changed since the backup: expected blocks up to {}, head {}, found {blocks}",
        manifest.head().number,
        manifest.head().hash
    );
    Quarantine::begin(staging.path(), QuarantineCause::Copied)?;
    staging.finish(Database::FILE_NAME)?;
    Ok(blocks)
}

/// As [`check`], but leaves the file of an older release in its format, so that this release can still restore it.
fn check_aside(
    directory: &Path,
    options: DatabaseOptions,
) -> anyhow::Result<(BlockNumHash, String)> {
    let (file, aside) = (directory.join(UNFINISHED), directory.join(ASIDE));
    fs::create_dir(&aside)?;
    // A migration replaces the file, and never writes to it.
    fs::hard_link(&file, aside.join(UNFINISHED))
        .or_else(|_| copy(&file, &aside.join(UNFINISHED)))?;
    let checked = check(&aside, options, true)?;
    fs::remove_dir_all(aside)?;
    fs::rename(file, directory.join(Database::FILE_NAME))?;
    Ok(checked)
}

/// Gives the copied database its name, and verifies all checksums. `is_thorough` also computes all roots and
/// indices again. Returns the head with a description of the blocks.
fn check(
    directory: &Path,
    options: DatabaseOptions,
    is_thorough: bool,
) -> anyhow::Result<(BlockNumHash, String)> {
    fs::rename(directory.join(UNFINISHED), directory.join(Database::FILE_NAME))?;
    if !replay_would_migrate(directory, options)? {
        return verify(directory, options, is_thorough);
    }
    // A backup from before an upgrade is the way back. So it keeps its log, which the older release can replay too.
    // Hard links will not do, because the replay writes to files.
    anstream::eprintln!(
        "the check migrates a temporary copy. The result keeps the format of its release"
    );
    let aside = directory.join(ASIDE);
    for name in file_names(directory)? {
        copy(&directory.join(&name), &aside.join(&name))?;
    }
    tables::copy(&tables::list(directory)?, [directory, &aside], None)?;
    let checked = verify(&aside, options, is_thorough)?;
    fs::remove_dir_all(aside)?;
    Ok(checked)
}

fn verify(
    directory: &Path,
    options: DatabaseOptions,
    is_thorough: bool,
) -> anyhow::Result<(BlockNumHash, String)> {
    let database = open_copy(directory, DatabaseOptions { check_integrity: true, ..options })?;
    if is_thorough {
        database.check(|_| {}).context("the copy fails `warpline db check`")?;
    }
    let view = database.view()?;
    let head = BlockNumHash::new(view.head().header.number, view.head().hash);
    Ok((head, format!("{}, head {}", block_range(&view), head.hash)))
}

/// Opens a copy with all its blocks. Unless a log must be replayed, the copy keeps its schema.
fn open_copy(directory: &Path, options: DatabaseOptions) -> anyhow::Result<Database> {
    if !Database::has_log(directory) {
        let database = Database::open_to_verify(directory, options)?;
        if database.view()?.lost_until().is_none() {
            return Ok(database);
        }
    }
    open_recovered(directory, options)
}

/// Unlike [`fs::copy`], this makes a writable copy of a read-only file.
fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    to.parent().map_or(Ok(()), fs::create_dir_all)?;
    let copied = File::open(from).and_then(|mut it| io::copy(&mut it, &mut File::create_new(to)?));
    copied.map(drop).with_context(|| format!("cannot copy {}", from.display()))
}

/// The sorted names of the regular files in `directory`, and in [`LEFT`] and [`CONSENSUS`].
fn file_names(directory: &Path) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let entry = entry?;
        if entry.path().is_file() {
            names.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    for inner in [LEFT, CONSENSUS].into_iter().filter(|it| directory.join(it).is_dir()) {
        names.extend(file_names(&directory.join(inner))?.iter().map(|it| format!("{inner}{it}")));
    }
    names.sort_unstable();
    Ok(names)
}
