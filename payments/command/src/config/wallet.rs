//! The file with the connection to the merchant's Lightning wallet. It keeps the secret out of `till.toml`.

use std::{
    io::{self, IsTerminal as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, anyhow, ensure};
use warpline_input::UserPath;
use warpline_lightning::{ConnectedWallet, WalletAddress};
use warpline_limits::FileLimit;
use warpline_till::store::Store;

use super::Settings;
use crate::folder::SETTINGS_FILE;

pub(crate) const FILE: &str = "wallet-connect";

/// Checks the value of `--lightning-wallet`, tests the wallet, and returns the connection. No error shows the value.
pub(crate) fn read_connection(value: &str, network: bitcoin::Network) -> anyhow::Result<String> {
    let text = match value {
        "-" if io::stdin().is_terminal() => {
            anstream::eprintln!("Paste the connection from your wallet:");
            io::stdin().lines().next().transpose()?.unwrap_or_default()
        }
        "-" => FileLimit::KEY.read_text_from(io::stdin())?,
        _ if value.contains("walletconnect:") => {
            ensure!(
                network != bitcoin::Network::Bitcoin,
                "other users and your shell's history can read an argument: name a file, or `-` to paste the connection"
            );
            value.to_owned()
        }
        _ => FileLimit::KEY.read_text(value).map_err(|it| {
            anyhow!(
                "cannot read the file ({}). Name a file, or `-` to paste the connection",
                it.kind()
            )
        })?,
    };
    let address = text.parse::<WalletAddress>().map_err(anyhow::Error::msg)?;
    if let Some(warning) = address.test(network).map_err(anyhow::Error::msg)? {
        anstream::eprintln!("warning: {warning}");
    }
    Ok(text)
}

/// Refuses settings that contain an NWC connection URI. A TOML error could otherwise print its
/// secret.
pub(super) fn reject_inline_connection(settings: &str) -> anyhow::Result<()> {
    ensure!(
        !settings
            .lines()
            .any(|line| line.split('#').next().is_some_and(|it| it.contains("walletconnect:"))),
        "{SETTINGS_FILE} has a wallet's connection. Move it to the file `{FILE}` beside it, and write `lightning_wallet = \"{FILE}\"` above the first section"
    );
    Ok(())
}

impl Settings {
    pub(crate) async fn connected_wallet(
        &self,
        directory: &Path,
        store: &Store,
    ) -> anyhow::Result<Option<ConnectedWallet>> {
        let Some(name) = &self.lightning_wallet else { return Ok(None) };
        ensure!(
            self.lightning.is_none(),
            "{SETTINGS_FILE} has both `lightning_wallet` and [lightning]: keep one. Run `till withdraw` before you remove a node"
        );
        let read = || {
            let path = UserPath::from(PathBuf::from(name)).resolve(directory)?;
            let text = FileLimit::KEY.read_text(path).map_err(|it| {
                anyhow!("it must name a file in the shop's folder ({})", it.kind())
            })?;
            text.parse().map_err(|it| anyhow!("in the file {name}: {it}"))
        };
        let address = read().with_context(|| format!("{SETTINGS_FILE}: `lightning_wallet`"))?;
        Ok(Some(ConnectedWallet::open(address, self.network, store.clone()).await?))
    }
}
