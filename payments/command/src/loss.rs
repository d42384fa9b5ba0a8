//! Notices that a Lightning node starts without its data, and searches for its money.
//!
//! A new shop has no data either, and a search costs thousands of requests. So `till init` leaves
//! a file that says that its words are new, until the node first starts.

use std::{
    fs,
    io::ErrorKind,
    path::Path,
    time::{Duration, Instant},
};

use bip39::Mnemonic;
use bitcoin::{
    Amount,
    hashes::{Hash as _, sha256},
};
use tokio::{task::spawn_blocking, time::sleep};
use warpline_lightning::{LightningNode, Recovery};
use warpline_limits::FileLimit;
use warpline_till::{Sources, store::Store};

use crate::{
    config::{Settings, seed, write_secret},
    folder::NEW_WORDS,
};

pub(crate) const SEARCHING: &str =
    "Searching the bitcoin network for the funds of the seed phrase. This can take an hour.";
const LOOK: Duration = Duration::from_secs(1);
/// Searches take at most a tenth of the time, so that the sources also answer about invoices.
const PAUSE_FACTOR: u32 = 9;
const AFTER_FAILURE: Duration = Duration::from_secs(60);

/// Notes that nobody has used `words`. The note does not hold for other words in the same folder.
pub(crate) fn note_new_words(directory: &Path, words: &Mnemonic) -> anyhow::Result<()> {
    write_secret(&directory.join(NEW_WORDS), &sha256::Hash::hash(&words.to_seed("")).to_string())
}

pub(crate) async fn recovery(
    settings: &Settings,
    directory: &Path,
    store: &Store,
) -> anyhow::Result<Recovery> {
    let (store, seed, network) = (store.clone(), seed(directory)?, settings.network);
    Ok(spawn_blocking(move || Recovery::new(store, &seed, network)).await??)
}

/// Begins a recovery if the words are old, but the database has no node. Call it before the node starts.
pub(crate) async fn notice(
    settings: &Settings,
    directory: &Path,
    store: &Store,
) -> anyhow::Result<()> {
    let (recovery, note) = (recovery(settings, directory, store).await?, directory.join(NEW_WORDS));
    let expected = sha256::Hash::hash(&seed(directory)?).to_string();
    let is_new = FileLimit::KEY.read_text(&note).is_ok_and(|found| found == expected);
    spawn_blocking(move || {
        if recovery.is_fresh()? && !is_new {
            tracing::warn!(
                "the Lightning node starts without its data. If it had channels, stop the shop and run `till recover`"
            );
            recovery.begin()?;
recovery.set_unrecovered(true)?;
        }
        recovery.note_start()?;
        match fs::remove_file(note) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    })
    .await?
}

/// Searches in the background whenever that is due, so that the balance contains the channels that peers close later.
pub(crate) async fn follow(
    settings: &Settings,
    directory: &Path,
    store: &Store,
    node: &LightningNode,
) -> anyhow::Result<()> {
    let recovery = recovery(settings, directory, store).await?;
    tokio::spawn(search(recovery, settings.sources()?, node.clone()));
    Ok(())
}

async fn search(recovery: Recovery, sources: Sources, node: LightningNode) {
    while recovery.is_due(u32::MAX).unwrap_or(false) {
        if !recovery.is_due(node.ldk().status().current_best_block.height).unwrap_or(false) {
            sleep(LOOK).await;
            continue;
        }
        let (start, (recovery, sources, node)) =
            (Instant::now(), (recovery.clone(), sources.clone(), node.clone()));
        let search = move || recovery.search(&sources, Recovery::ADDRESSES, Some(node.ldk()));
        let Ok(found) = spawn_blocking(search).await else { return };
        match found.map(|found| found.iter().map(|it| it.amount).sum::<Amount>().to_sat()) {
            Ok(0) => {}
            Ok(sat) => {
                tracing::warn!(
                    sat,
                    "the seed phrase has funds. `till withdraw` sends them to your wallet"
                )
            }
            Err(error) => {
                tracing::warn!(%error, "cannot search for the funds of the seed phrase");
                sleep(AFTER_FAILURE).await;
            }
        }
        sleep((PAUSE_FACTOR * start.elapsed()).max(LOOK)).await;
    }
}
