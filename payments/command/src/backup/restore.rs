//! `till restore` makes a shop from a backup, and `till next-address` lets a shop skip addresses.

use std::{
    fs,
    io::{self, IsTerminal as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, anyhow, ensure};
use bip39::Mnemonic;
use clap::{Args, value_parser};
use warpline_terminal::sync_folder;
use warpline_till::{
    Clock, Payout, Restored, open_store,
    store::{self, forget_channels},
};

use super::{
    archive::{Archive, Kind, Manifest, OpenError},
    generations::{Generations, newest_of},
    markers::RestoreMarker,
};
use crate::{
    admin::{self, AdminRequest},
    config::Settings,
    folder::SETTINGS_FILE,
    words::{self, proof},
};

/// The highest derivation index to skip to. BIP 32's unhardened indexes end at 2^31, so this leaves
/// room for later invoices.
const MAX_INDEX: u32 = 2_000_000_000;
/// The margin in the advised gap limit, for consecutive unpaid invoices.
const GAP_LIMIT_MARGIN: u32 = 500;

/// The arguments of `till restore`.
#[derive(Args, Debug)]
pub struct RestoreArgs {
    /// The file that `till backup` has written.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The new folder of the shop. It must be missing or empty.
    #[arg(long, default_value = "till", value_name = "DIR")]
    directory: PathBuf,
    /// Read the seed phrase, which opens the backup, from this file, or with `-` from standard input [default: ask on
    /// the terminal].
    #[arg(long, value_name = "FILE")]
    words: Option<PathBuf>,
}

/// The arguments of `till next-address`.
#[derive(Args, Debug)]
pub struct NextAddressArgs {
    /// The index of the next address. The first address has the index 0. It can only go up.
    #[arg(value_name = "INDEX", value_parser = value_parser!(u32).range(..=i64::from(MAX_INDEX)))]
    index: Option<u32>,
    /// The folder of the shop.
    #[arg(long, default_value = "till", value_name = "DIR")]
    directory: PathBuf,
}

pub(crate) fn run(args: &RestoreArgs) -> anyhow::Result<()> {
    let RestoreArgs { file, directory, .. } = args;
    let kind = Kind::of(file).with_context(|| format!("cannot read {}", file.display()))?;
    ensure_empty(directory)?;
    let source = match args.words.as_deref() {
        None if kind == Kind::Encrypted => {
            ensure!(
                io::stdin().is_terminal(),
                "{} is encrypted with the shop's seed phrase: add --words FILE, or run the command in a terminal",
                file.display()
            );
            Some(Path::new("-"))
        }
        source => source,
    };
    // Ask before the runtime starts, because its signal handler would keep Ctrl-C from ending the prompt.
    let words = source.map(words::read).transpose()?;
    let opened = match &words {
        Some(words) => Archive::open(file, words),
        None => Archive::open_plain(file),
    };
    let archive = opened.map_err(|error| match error {
        OpenError::OtherWords => {
            anyhow!("{} belongs to another seed phrase: give that of its shop", file.display())
        }
        OpenError::Damaged(cause) | OpenError::Unknown(cause) => {
            let earlier = words.as_ref().and_then(|words| newest_intact(file, words));
            let advice =
                earlier.map(|path| format!(". The newest backup that opens is {}", path.display()));
            cause.context(damaged(file) + &advice.unwrap_or_default())
        }
        OpenError::Unreadable(cause) => anyhow!("cannot read {}: {cause}", file.display()),
        OpenError::Newer(cause) => cause.into(),
    })?;
    crate::runtime::block_on_until_complete(restore(archive, args, source))
}

fn damaged(file: &Path) -> String {
    format!("{} is damaged, or no file of `till backup`", file.display())
}

fn newest_intact(file: &Path, words: &Mnemonic) -> Option<PathBuf> {
    let generations = Generations::new(&newest_of(file), words).list().ok()?;
    generations.into_iter().max_by_key(|(_, manifest)| manifest.time).map(|(path, _)| path)
}

fn ensure_empty(directory: &Path) -> anyhow::Result<()> {
    let shown = directory.display();
    let mut entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.with_context(|| format!("cannot read {shown}"))?,
    };
    ensure!(
        entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found")),
        "{shown} is not empty. If its shop still starts, use it: it is newer. Otherwise move it away, or choose \
         another --directory"
    );
    Ok(())
}

/// `source` is the file from which the owner has given the seed phrase.
async fn restore(
    mut archive: Archive,
    RestoreArgs { file, directory, .. }: &RestoreArgs,
    source: Option<&Path>,
) -> anyhow::Result<()> {
    let shown = directory.display();
    fs::create_dir_all(directory).with_context(|| format!("cannot create {shown}"))?;
    // A shop may have appeared there while the owner typed.
    ensure_empty(directory)?;
    #[cfg(unix)]
    fs::set_permissions(directory, std::os::unix::fs::PermissionsExt::from_mode(0o700))?;
    let staging = tempfile::tempdir_in(directory)?;
    archive.unpack(staging.path()).with_context(|| damaged(file))?;
    let manifest = &archive.manifest;
    let settings = Settings::read(staging.path())?;
    let words = words::of_shop(staging.path())?;
    if let Some(source) = source {
        proof::accept(staging.path(), &words, source)?;
    }
    forget_channels(&staging.path().join(store::FILE))?;
    let store = open_store(staging.path())?;
    let restored = store.mark_restored(manifest.time, Clock::system().now()).await?;
    // The lost shop's backups may have records that this one lacks, so no later backup may remove them.
    store.update_backup_ids(Vec::clear).await?;
    // Indexes never go down, so `skip_to(0, 0)` only reads them.
    let old = store.skip_to(0, 0).await?;
    let generations = Generations::new(&newest_of(file), &words).list().unwrap_or_default();
    let (address, account) = highest_indexes(file, &words, &generations);
    let skip = |index: u32| index.saturating_add(restored.unknown_addresses).min(MAX_INDEX);
    let next =
        store.skip_to(skip(address.max(old.address)), skip(account.max(old.account))).await?;
    store.close().await;
    let shop = Some(words::fingerprint(&words));
    let start = RestoreMarker { address: next.address, account: next.account, shop };
    if let Err(error) = start.write(file) {
        anstream::eprintln!(
            "warning: cannot write a marker beside {}: {error}. A second restore would give out the same addresses",
            file.display()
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
    // The newest backup can be that of an empty database.
    let counts = generations.iter().map(|(path, other)| (other.extent.invoices, other.time, path));
    let restored_count = manifest.extent.invoices.max(restored.invoices as u64);
    if let Some((count, _, path)) = counts.max().filter(|&(count, ..)| count > restored_count) {
        anstream::println!(
            "The backup {} has more invoices: {count}. To use it, remove {shown}, and restore that file.",
            path.display()
        );
    }
    print_next_steps(&settings, &restored, (old.address, next.address), directory);
    if proof::is_missing(directory, settings.network)? {
        anstream::println!("New backups need your seed phrase. {}", proof::step(directory));
    }
    Ok(())
}

/// The highest indexes of an address and of an account that other generations and earlier restores have reached.
fn highest_indexes(
    file: &Path,
    words: &Mnemonic,
    generations: &[(PathBuf, Manifest)],
) -> (u32, u32) {
    let mut address = 0;
    let mut account = 0;
    for marker in RestoreMarker::beside(file, &words::fingerprint(words)) {
        address = address.max(marker.address);
        account = account.max(marker.account);
    }
    for (_, manifest) in generations {
        address = address.max(manifest.extent.next_address);
        account = account.max(manifest.extent.next_account);
    }
    (address, account)
}

/// Tells the merchant what is left to do.
fn print_next_steps(
    settings: &Settings,
    restored: &Restored,
    (old, next): (u32, u32),
    directory: &Path,
) {
    anstream::println!(
        "Later invoices and payments are missing. The shop pays nothing, and accepts no old key or login, until you \
         confirm them: till confirm --directory {}",
        directory.display()
    );
    if settings.payout.is_some() {
        anstream::println!(
            "The next address has the index {next} instead of {old}. Set the gap limit of your wallet to at least {}. \
             If the lost shop may have come further, raise the index with `till next-address`.",
            // The skips of earlier restores may adjoin this one, so the limit covers all that no invoice has.
            next.saturating_sub(restored.addresses).saturating_add(GAP_LIMIT_MARGIN)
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
