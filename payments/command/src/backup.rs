//! `till backup`: writes the records and files of a shop into one ZIP file.
//!
//! The file has no state of Lightning channels, and no file with the name of the database. So a shop
//! cannot start with old channels, even if the merchant unpacks the file by hand.

pub(crate) mod restore;

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use clap::Args;
use serde::{Deserialize, Serialize};
use tempfile::Builder;
use warpline_terminal::sync_folder;
use warpline_till::{Clock, store};
use zip::{CompressionMethod, ZipArchive, ZipWriter, write::SimpleFileOptions};

use crate::{
    admin::{self, AdminRequest, BACKUP_TEMP_PREFIX},
    config::Settings,
    folder::{API_FILE, SEED_PHRASE_FILE, UNUSED_SEED_FILE},
};

const MANIFEST_FILE: &str = "backup.json";
const RECORDS_FILE: &str = "records.redb";
const VERSION: u32 = 1;

/// The arguments of `till backup`.
#[derive(Args, Debug)]
pub(crate) struct BackupArgs {
    /// The file to write. It replaces an earlier backup, and contains the seed phrase.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The folder of the shop.
    #[arg(long, default_value = "till", value_name = "DIR")]
    directory: PathBuf,
}

/// The content of [`MANIFEST_FILE`].
#[derive(Serialize, Deserialize)]
struct Manifest {
    version: u32,
    /// The time of the backup in Unix seconds.
    time: u64,
}

pub(crate) async fn run(args: BackupArgs) -> anyhow::Result<()> {
    let BackupArgs { file, directory } = &args;
    Settings::read(directory)?;
    let shown = file.display();
    let folder = file.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let folder = folder.canonicalize().with_context(|| format!("cannot write {shown}"))?;
    ensure!(
        !folder.starts_with(directory.canonicalize()?),
        "{shown} would be lost with the shop's folder: choose another place, best on another disk"
    );
    ensure!(!file.is_dir(), "{shown} is a folder: name a file in it, such as shop.zip");
    ensure!(
        !file.exists() || is_backup(file),
        "{shown} exists, and is no backup: choose another name"
    );
    let manifest = Manifest { version: VERSION, time: Clock::system().now() };
    // Only the owner can read a temporary file, which matters because it contains secrets.
    let records = Builder::new().prefix(BACKUP_TEMP_PREFIX).tempfile_in(directory)?;
    let name = records.path().file_name().unwrap_or_default().to_string_lossy().into_owned();
    admin::with_records(directory, AdminRequest::Copy(name)).await?;
    let write = || {
        let mut new = Builder::new().prefix(BACKUP_TEMP_PREFIX).tempfile_in(&folder)?;
        pack(new.as_file_mut(), &manifest, records.path(), directory)?;
        // Fsync before the rename. Otherwise, a power failure could replace a good backup by an
        // empty file.
        new.as_file().sync_all()?;
        new.persist(file)?;
        sync_folder(&folder)?;
        anyhow::Ok(())
    };
    write().with_context(|| format!("cannot write {shown}"))?;
    if let Err(error) = admin::with_records(directory, AdminRequest::BackedUp).await {
        anstream::eprintln!("warning: the back office will not know of this backup: {error:#}");
    }
    anstream::println!("The backup is in {shown}. Keep it private: it contains the seed phrase.");
    Ok(())
}

fn is_backup(path: &Path) -> bool {
    let archive = File::open(path).ok().and_then(|file| ZipArchive::new(file).ok());
    archive.is_some_and(|it| it.index_for_name(MANIFEST_FILE).is_some())
}

/// Whether a file of the shop's folder belongs into a backup.
fn belongs_in_backup(name: &str) -> bool {
    let is_database = name.starts_with(store::FILE) || name.starts_with("till.age");
    let is_plain = !name.is_empty() && !name.starts_with('.') && !name.contains(['/', '\\', ':']);
    let is_log = Path::new(name).extension().is_some_and(|it| it == "log");
    is_plain
        && !is_database
        && !is_log
        && ![API_FILE, UNUSED_SEED_FILE, MANIFEST_FILE, RECORDS_FILE].contains(&name)
}

fn pack(
    to: &mut File,
    manifest: &Manifest,
    records: &Path,
    directory: &Path,
) -> anyhow::Result<()> {
    let options = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
    let options = options.large_file(true).unix_permissions(0o600);
    let mut zip = ZipWriter::new(io::BufWriter::new(to));
    zip.start_file(MANIFEST_FILE, options)?;
    serde_json::to_writer(&mut zip, manifest)?;
    zip.start_file(RECORDS_FILE, options)?;
    io::copy(&mut File::open(records)?, &mut zip)?;
    ensure!(
        directory.join(SEED_PHRASE_FILE).is_file(),
        "the shop's folder has no file `{SEED_PHRASE_FILE}`"
    );
    // Include unknown files, such as the merchant's AML policy and its lists.
    for entry in fs::read_dir(directory)? {
        let (path, name) = entry.map(|it| (it.path(), it.file_name()))?;
        let Some(name) = name.to_str().filter(|name| belongs_in_backup(name)) else { continue };
        if path.is_dir() {
            anstream::eprintln!("warning: the backup lacks the folder {}", path.display());
        }
        if !path.is_file() {
            continue;
        }
        let mut file = match File::open(&path) {
            // The running shop has just removed the file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file.with_context(|| format!("cannot read {}", path.display()))?,
        };
        #[cfg(unix)]
        let options = {
            let mode = std::os::unix::fs::MetadataExt::mode(&file.metadata()?);
            options.unix_permissions(0o600 | (mode & 0o100))
        };
        zip.start_file(name, options)?;
        io::copy(&mut file, &mut zip)?;
    }
    Ok(zip.finish()?.flush()?)
}
