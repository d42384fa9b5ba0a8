//! `till words`: takes the owner's [proof](crate::words::proof), and tells the running shop.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;

use crate::{
    backup::BackupRequest,
    config::{ApiCredentials, Settings},
    runtime::block_on_until_complete,
    words::proof,
};

/// The arguments of `till words`.
#[derive(Args, Debug)]
pub struct WordsArgs {
    /// Show nothing, and confirm the copy in this file, which must be outside the shop's folder. With `-`, type it.
    #[arg(long, value_name = "FILE")]
    check: Option<PathBuf>,
    /// The folder of the shop.
    #[arg(long, default_value = "till", value_name = "DIR")]
    directory: PathBuf,
}

pub(crate) fn run(WordsArgs { check, directory }: &WordsArgs) -> anyhow::Result<()> {
    let settings = Settings::read(directory)?;
    if !proof::take(directory, settings.network, check.as_deref())? {
        return Ok(());
    }
    anstream::println!(
        "Run `till backup FILE`, which also encrypts the plain backups in its folder."
    );
    // A stopped shop reads the proof at its start.
    if ApiCredentials::read(directory).is_ok_and(|access| access.is_reachable()) {
        let tell = async { BackupRequest::ReadProof.send(directory).await.map(drop) };
        block_on_until_complete(tell).context("cannot tell the running shop")?;
    }
    Ok(())
}
