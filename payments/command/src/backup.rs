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
    config::Settings,
    errands::{self, COPY, Errand},
    folder::{API, NEW_WORDS, WORDS},
};

const ABOUT: &str = "backup.json";
const RECORDS: &str = "records.redb";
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

/// The content of [`ABOUT`].
#[derive(Serialize, Deserialize)]
struct About {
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
    let about = About { version: VERSION, time: Clock::system().now() };
    // Temporary files are private.
    let records = Builder::new().prefix(COPY).tempfile_in(directory)?;
    let name = records.path().file_name().unwrap_or_default().to_string_lossy().into_owned();
    errands::with_records(directory, Errand::Copy(name)).await?;
    let write = || {
        let mut new = Builder::new().prefix(COPY).tempfile_in(&folder)?;
        pack(new.as_file_mut(), &about, records.path(), directory)?;
        new.as_file().sync_all()?;
        new.persist(file)?;
        sync_folder(&folder)?;
        anyhow::Ok(())
    };
    write().with_context(|| format!("cannot write {shown}"))?;
    // The note belongs to the replaced backup. If it stays, a restore skips more addresses.
    let _ = fs::remove_file(restore::note_of(file));
    if let Err(error) = errands::with_records(directory, Errand::BackedUp).await {
        anstream::eprintln!("warning: the back office will not know of this backup: {error:#}");
    }
    anstream::println!("The backup is in {shown}. Keep it private: it contains the seed phrase.");
    Ok(())
}

fn is_backup(path: &Path) -> bool {
    let archive = File::open(path).ok().and_then(|file| ZipArchive::new(file).ok());
    archive.is_some_and(|it| it.index_for_name(ABOUT).is_some())
}

/// Whether a file of the shop's folder belongs into a backup.
fn is_kept(name: &str) -> bool {
    let is_database = name.starts_with(store::FILE) || name.starts_with("till.age");
    let is_plain = !name.is_empty() && !name.starts_with('.') && !name.contains(['/', '\\', ':']);
    let is_log = Path::new(name).extension().is_some_and(|it| it == "log");
    is_plain && !is_database && !is_log && ![API, NEW_WORDS, ABOUT, RECORDS].contains(&name)
}

fn pack(to: &mut File, about: &About, records: &Path, directory: &Path) -> anyhow::Result<()> {
    let options = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
    let options = options.large_file(true).unix_permissions(0o600);
    let mut zip = ZipWriter::new(io::BufWriter::new(to));
    zip.start_file(ABOUT, options)?;
    serde_json::to_writer(&mut zip, about)?;
    zip.start_file(RECORDS, options)?;
    io::copy(&mut File::open(records)?, &mut zip)?;
    ensure!(directory.join(WORDS).is_file(), "the shop's folder has no file `{WORDS}`");
    // The merchant's policy and its lists are in the folder, too.
    for entry in fs::read_dir(directory)? {
        let (path, name) = entry.map(|it| (it.path(), it.file_name()))?;
        let Some(name) = name.to_str().filter(|name| is_kept(name)) else { continue };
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
