//! `till backup`: writes the records and files of a shop into one encrypted file, and keeps the earlier ones.
//!
//! The file has no state of Lightning channels, and no file with the name of the database. So a shop
//! cannot start with old channels, even if the merchant unpacks the file by hand.

mod archive;
mod generations;
mod markers;
mod records;
pub(crate) mod restore;

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use clap::Args;
use tempfile::{Builder, NamedTempFile};
use warpline_terminal::lock_folder;
use warpline_till::{Clock, InvoiceId};

pub(crate) use self::records::BackupRequest;
use self::{
    archive::{Manifest, VERSION},
    generations::Generations,
    records::Registration,
};
use crate::{
    admin::{self, AdminRequest, BACKUP_TEMP_PREFIX},
    config::Settings,
    words::{self, proof},
};

/// How long a backup waits for another one in the same folder.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1_800);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// No running backup has left its copy of the database unchanged for this long.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// The arguments of `till backup`.
#[derive(Args, Debug)]
pub struct BackupArgs {
    /// The file to write. The seed phrase is its passphrase. Earlier backups stay beside it, as FILE.TIME.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The folder of the shop.
    #[arg(long, default_value = "till", value_name = "DIR")]
    directory: PathBuf,
}

pub(crate) async fn run(args: BackupArgs) -> anyhow::Result<()> {
    let BackupArgs { file, directory } = &args;
    let settings = Settings::read(directory)?;
    let words = words::of_shop(directory)?;
    let shown = file.display();
    let path = resolve(file, directory)?;
    let generations = Generations::new(&path, &words);
    // Without the lock, another shop could write the file between the check and the replacement.
    let _lock = lock(folder_of(&path)).await?;
    let previous = generations.check_replaceable()?;

    let time = Clock::system().now();
    let records = copy_records(directory).await?;
    let id = InvoiceId::random().to_string();
    let registered = BackupRequest::Register(id.clone()).send(directory).await?;
    let Registration { own_ids, extent } = serde_json::from_value(registered)?;
    let manifest = Manifest { version: VERSION, time, id: Some(id), extent };
    let write = |to: &mut File| archive::write(to, &words, &manifest, records.path(), directory);
    let kept = generations.add(previous, write).with_context(|| format!("cannot write {shown}"))?;
    drop(records);
    admin::with_records(directory, AdminRequest::BackedUp)
        .await
        .with_context(|| format!("the backup is in {shown}, but the shop cannot record that"))?;
    anstream::println!("The backup is in {shown}. Only the shop's seed phrase opens it.");
    if let Some(kept) = kept {
        anstream::println!("The previous backup has moved to {}.", kept.display());
    }
    // This never removes a plain backup. It does not wait for the proof, because the backups could fill the shop's disk.
    let removed = generations.prune(&own_ids)?;
    if !removed.is_empty() {
        BackupRequest::Forget(removed).send(directory).await?;
    }

    // A plain backup has the seed phrase, and may be the owner's only copy outside the shop.
    ensure!(
        !proof::is_missing(directory, settings.network)?,
        "you have not confirmed that you have the seed phrase, and nobody can open {shown} without it. {}",
        proof::step(directory)
    );
    for plain in generations.plain_backups()? {
        generations
            .encrypt_in_place(&plain)
            .with_context(|| format!("cannot encrypt the plain backup {}", plain.display()))?;
        anstream::println!("The plain backup {} is encrypted too.", plain.display());
    }
    Ok(())
}

/// The absolute path of the backup, behind all symbolic links.
fn resolve(file: &Path, directory: &Path) -> anyhow::Result<PathBuf> {
    let shown = file.display();
    ensure!(!file.is_dir(), "{shown} is a folder: name a file in it, such as shop.zip");
    let context = || format!("cannot write {shown}");
    let path = match file.canonicalize() {
        Ok(path) => path,
        Err(_) => {
            let folder = folder_of(file).canonicalize().with_context(context)?;
            folder.join(file.file_name().with_context(context)?)
        }
    };
    ensure!(
        !path.starts_with(directory.canonicalize()?),
        "{shown} would be lost with the shop's folder: choose another place, best on another disk"
    );
    Ok(path)
}

fn folder_of(file: &Path) -> &Path {
    file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

async fn lock(folder: &Path) -> anyhow::Result<File> {
    let shown = folder.display();
    let start = Instant::now();
    loop {
        let lock = lock_folder(folder, &folder.join(".backup.lock"));
        if let Some(lock) = lock.with_context(|| format!("cannot lock {shown}"))? {
            return Ok(lock);
        }
        ensure!(
            start.elapsed() < LOCK_TIMEOUT,
            "another program has locked {shown}: end it, or choose another folder"
        );
        tokio::time::sleep(LOCK_POLL_INTERVAL).await;
    }
}

/// The copy is plain, so it stays in the shop's folder, where only the owner can read it.
async fn copy_records(directory: &Path) -> anyhow::Result<NamedTempFile> {
    // The copies of killed backups would fill the shop's disk.
    for entry in fs::read_dir(directory)?.flatten() {
        let changed_at = entry.metadata().and_then(|metadata| metadata.modified());
        let age = changed_at.ok().and_then(|time| time.elapsed().ok()).unwrap_or_default();
        let is_copy = entry.file_name().to_string_lossy().starts_with(BACKUP_TEMP_PREFIX);
        if is_copy && age > ABANDONED_AFTER {
            // A file that remains only takes space, and must not prevent the backup.
            let _ = fs::remove_file(entry.path());
        }
    }
    let records = Builder::new().prefix(BACKUP_TEMP_PREFIX).tempfile_in(directory)?;
    let name = records.path().file_name().unwrap_or_default().to_string_lossy().into_owned();
    admin::with_records(directory, AdminRequest::Copy(name)).await?;
    Ok(records)
}
