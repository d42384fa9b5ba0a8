//! The settings for Lightning.

use std::net::{SocketAddr, ToSocketAddrs as _};

use anyhow::{Context as _, bail};
use bitcoin::secp256k1::PublicKey;
use serde::{Deserialize, Serialize};
use warpline_lightning::Backend;

use super::{Server, Settings};
use crate::folder::SETTINGS;

/// How the shop takes Lightning payments.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LightningSettings {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) listen: Option<SocketAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) provider: Option<String>,
    /// A hub that takes the place of an own Lightning node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hub: Option<String>,
}

/// Reads a provider, `PUBLIC_KEY@HOST:PORT`, and looks up its address.
pub(crate) fn provider(text: &str) -> anyhow::Result<(PublicKey, SocketAddr)> {
    let expected =
        || format!("expected a provider such as `02ab…@example.org:9735`, found `{text}`");
    let (key, host) = text.split_once('@').with_context(expected)?;
    let key = key.parse().with_context(expected)?;
    let addresses = host.to_socket_addrs().with_context(|| format!("cannot find {host}"))?;
    Ok((key, addresses.into_iter().next().with_context(|| format!("{host} has no address"))?))
}

impl Settings {
    /// Where the Lightning node learns about the bitcoin network.
    pub(crate) fn backend(&self) -> anyhow::Result<Backend> {
        match (&self.node, self.servers().into_iter().next()) {
            (Some(node), _) => {
                let (user, password) = node.login()?;
                let (host, port) = (node.host.clone(), node.port);
                Ok(Backend::BitcoinCore { host, port, user, password })
            }
            (None, Some(Server::Esplora(url))) => Ok(Backend::Esplora(url)),
            (None, Some(Server::Electrum(_)) | None) => {
                bail!("{SETTINGS}: add `esplora` or [node]")
            }
        }
    }
}
