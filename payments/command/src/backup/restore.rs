//! `till restore` makes a shop from a backup, and `till next-address` lets a shop skip addresses.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use bitcoin::hashes::{Hash as _, sha256};
use clap::{Args, value_parser};
use serde::{Deserialize, Serialize};
use warpline_limits::FileLimit;
use warpline_terminal::sync_folder;
use warpline_till::{
    Clock, Payout, Restored, open_store,
    store::{self, forget_channels},
};
use zip::{CompressionMethod, ZipArchive};

use super::{MANIFEST_FILE, Manifest, RECORDS_FILE, VERSION, belongs_in_backup};
use crate::{
    admin::{self, AdminRequest},
    config::{Settings, seed},
    folder::{SETTINGS_FILE, check_json},
};

/// The highest derivation index to skip to. BIP 32's unhardened indexes end at 2^31, so this leaves
/// room for later invoices.
const MAX_INDEX: u32 = 2_000_000_000;
/// The margin in the advised gap limit, for consecutive unpaid invoices.
const GAP_LIMIT_MARGIN: u32 = 500;

/// The arguments of `till restore`.
#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// The file that `till backup` has written.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The new folder of the shop. It must be missing or empty.
    #[arg(long, default_value = "till", value_name = "DIR")]
    directory: PathBuf,
}

/// The arguments of `till next-address`.
#[derive(Args, Debug)]
pub(crate) struct NextAddressArgs {
    /// The index of the next address. The first address has the index 0. It can only go up.
    #[arg(value_name = "INDEX", value_parser = value_parser!(u32).range(..=i64::from(MAX_INDEX)))]
    index: Option<u32>,
    /// The folder of the shop.
    #[arg(long, default_value = "till", value_name = "DIR")]
    directory: PathBuf,
}

/// The derivation indexes at which a restored shop has started. A later restore of any backup of
/// that shop must skip them, or it would reuse addresses.
#[derive(Serialize, Deserialize)]
struct RestoreMarker {
    address: u32,
    /// The index for the sidechain accounts of invoices. `address` is that for their bitcoin
    /// addresses.
    account: u32,
    /// The SHA-256 of the shop's seed. A marker without it counts only for its own backup.
    shop: Option<String>,
}

/// The markers of `shop` in the folder of `own`, which is the marker's path for this backup.
fn markers_beside(own: &Path, shop: Option<&str>) -> Vec<RestoreMarker> {
    let folder = own.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let read = |path: PathBuf| {
        let marker: RestoreMarker =
            serde_json::from_slice(&FileLimit::KEY.read(&path).ok()?).ok()?;
        let counts = match marker.shop.as_deref().zip(shop) {
            Some((marked, restored)) => marked == restored,
            None => path == own,
        };
        counts.then_some(marker)
    };
    let others = paths.filter(|path| path.extension() == own.extension());
    others.chain([own.to_owned()]).filter_map(read).collect()
}

pub(crate) async fn run(args: RestoreArgs) -> anyhow::Result<()> {
    let RestoreArgs { file, directory } = &args;
    let archive = File::open(file).with_context(|| format!("cannot read {}", file.display()))?;
    let damaged = || format!("{} is damaged, or no file of `till backup`", file.display());
    let mut archive = ZipArchive::new(archive).with_context(damaged)?;
    let manifest = FileLimit::KEY.read_from(archive.by_name(MANIFEST_FILE).with_context(damaged)?);
    let manifest = String::from_utf8(manifest.with_context(damaged)?).with_context(damaged)?;
    check_json(file, &manifest, VERSION)?;
    let manifest: Manifest = serde_json::from_str(&manifest).with_context(damaged)?;
    let shown = directory.display();
    fs::create_dir_all(directory).with_context(|| format!("cannot create {shown}"))?;
    ensure!(
        fs::read_dir(directory)?.all(|entry| entry.is_ok_and(|it| it.file_name() == "lost+found")),
        "{shown} is not empty. If its shop still starts, use it: it is newer. Otherwise move it away, or choose \
         another --directory"
    );
    #[cfg(unix)]
    fs::set_permissions(directory, std::os::unix::fs::PermissionsExt::from_mode(0o700))?;
    let staging = tempfile::tempdir_in(directory)?;
    unpack(&mut archive, staging.path()).with_context(damaged)?;
    let settings = Settings::read(staging.path())?;
    forget_channels(&staging.path().join(store::FILE))?;
    let store = open_store(staging.path())?;
    let restored = store.mark_restored(manifest.time, Clock::system().now()).await?;
    // Indexes never go down, so `skip_to(0, 0)` only reads them.
    let old = store.skip_to(0, 0).await?;
    let marker_path = file.with_added_extension("restored");
    let shop = seed(staging.path()).ok().map(|seed| sha256::Hash::hash(&seed).to_string());
    let markers = markers_beside(&marker_path, shop.as_deref());
    let address = markers.iter().map(|it| it.address).fold(old.address, u32::max);
    let account = markers.iter().map(|it| it.account).fold(old.account, u32::max);
    let skip = |index: u32| index.saturating_add(restored.unknown_addresses).min(MAX_INDEX);
    let next = store.skip_to(skip(address), skip(account)).await?;
    store.close().await;
    let start = RestoreMarker { address: next.address, account: next.account, shop };
    if let Err(error) = fs::write(&marker_path, serde_json::to_vec(&start)?) {
        anstream::eprintln!(
            "warning: cannot write {}: {error}. A second restore would give out the same addresses",
            marker_path.display()
        );
    }
    // Move the settings last, so that an interrupted restore cannot be started as a shop.
    let mut names: Vec<_> =
        fs::read_dir(staging.path())?.map(|it| Ok(it?.file_name())).collect::<io::Result<_>>()?;
    names.sort_by_key(|name| name == SETTINGS_FILE);
    for name in names {
        fs::rename(staging.path().join(&name), directory.join(name))?;
        sync_folder(directory)?;
    }
    let time = jiff::Timestamp::from_second(manifest.time.try_into()?)?;
    anstream::println!("The shop of {time} is in {shown}. Invoices in it: {}.", restored.invoices);
    print_next_steps(&settings, &restored, (old.address, next.address), directory);
    Ok(())
}

fn unpack(archive: &mut ZipArchive<File>, to: &Path) -> anyhow::Result<()> {
    ensure!(archive.index_for_name(RECORDS_FILE).is_some(), "it has no {RECORDS_FILE}");
    for index in 0..archive.len() {
        let mut entry = archive.by_index(index)?;
        let name = match entry.name() {
            MANIFEST_FILE => continue,
            RECORDS_FILE => store::FILE,
            name => name,
        };
        // Refusing compressed entries rules out ZIP bombs.
        let is_stored = entry.compression() == CompressionMethod::Stored;
        ensure!(is_stored, "another program has packed {name:?}");
        ensure!(entry.name() == RECORDS_FILE || belongs_in_backup(name), "it contains {name:?}");
        let mut options = File::options();
        options.write(true).create_new(true);
        #[cfg(unix)]
        {
            let mode = 0o600 | (entry.unix_mode().unwrap_or(0) & 0o100);
            std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
        }
        let mut file = options.open(to.join(name))?;
        io::copy(&mut entry, &mut file)?;
        file.sync_all()?;
    }
    Ok(())
}

/// Tells the merchant what is left to do.
fn print_next_steps(
    settings: &Settings,
    restored: &Restored,
    (old, next): (u32, u32),
    directory: &Path,
) {
    anstream::println!(
        "Later invoices and payments are missing, and keys that you have revoked since work again."
    );
    if settings.payout.is_some() {
        anstream::println!(
            "The next address has the index {next} instead of {old}. Set the gap limit of your wallet to at least {}. \
             If the lost shop may have come further, raise the index with `till next-address`.",
            (next - old).saturating_add(GAP_LIMIT_MARGIN)
        );
    }
    if restored.open_transfers > 0 {
        anstream::println!(
            "Refunds and payments that were open: {}. The lost shop may have paid them, so each waits for your \
             decision in `till transfers`.",
            restored.open_transfers
        );
    }
    if settings.lightning.as_ref().is_some_and(|it| it.hub.is_none()) {
        anstream::println!(
            "A backup has no Lightning channels. Get their money back before you start the shop: till recover {}",
            directory.display()
        );
    } else if settings.chain.as_ref().is_some_and(|it| it.coins) {
        anstream::println!(
            "Get the coins of later invoices with: till recover {}",
            directory.display()
        );
    }
    anstream::println!("Make a new backup after the start.");
}

pub(crate) async fn next_address(args: NextAddressArgs) -> anyhow::Result<()> {
    let settings = Settings::read(&args.directory)?;
    let payout =
        settings.payout.as_deref().context("this shop has no `payout`, and so no addresses")?;
    let payout = Payout::parse(payout, settings.network)?;
    let request = AdminRequest::NextAddress(args.index.unwrap_or(0));
    let next: u32 = serde_json::from_value(admin::with_records(&args.directory, request).await?)?;
    if let Some(index) = args.index {
        ensure!(
            next == index,
            "the shop may have given out all addresses below {next}, so the index cannot go down"
        );
    }
    anstream::println!("The next address has the index {next}: {}", payout.address(next));
    if args.index.is_some() {
        anstream::println!(
            "Your wallet shows its payments only if the gap limit reaches it from the last used address."
        );
    }
    Ok(())
}
