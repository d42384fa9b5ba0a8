//! The settings for Lightning, and for the shop's [provider](warpline_lightning::Provider) of
//! channels.

use std::{net::SocketAddr, path::Path};

use anyhow::{Context as _, ensure};
use rust_decimal::{Decimal, prelude::ToPrimitive as _};
use serde::{Deserialize, Serialize};
use warpline_lightning::{
    ChainSource, Login, NodeOptions, Provider, ldk_node::lightning::ln::msgs::SocketAddress,
};

use super::{Server, Settings, seed};
use crate::folder::SETTINGS_FILE;

/// How the shop takes Lightning payments.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LightningSettings {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) listen: Option<SocketAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) provider: Option<String>,
    /// The access token or coupon that the provider has given out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) provider_token: Option<String>,
    /// The highest fee for a channel, in percent of the payment that opens it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) max_provider_fee_percent: Option<f64>,
    /// The URL of a Rapid Gossip Sync server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rapid_gossip_sync: Option<String>,
    /// The on-chain anchor reserve for each channel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) channel_reserve_sat: Option<u64>,
    /// The URL of a hub: a server that swaps Lightning payments for sidechain coins. The shop then
    /// runs no Lightning node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hub: Option<String>,
}

/// Reads a provider, `PUBLIC_KEY@HOST:PORT`. The node looks the host up when it connects.
pub(crate) fn provider(text: &str) -> anyhow::Result<Provider> {
    let expected =
        || format!("expected a provider such as `02ab…@example.org:9735`, found `{text}`");
    let (key, address) = text.trim().split_once('@').with_context(expected)?;
    let address: SocketAddress = address.parse().ok().with_context(expected)?;
    ensure!(
        !matches!(address, SocketAddress::OnionV2(_) | SocketAddress::OnionV3 { .. }),
        "the Lightning node cannot connect through Tor: name another address of the provider"
    );
    Ok(Provider::new(key.parse().with_context(expected)?, address))
}

impl LightningSettings {
    /// Refuses settings that would have no effect.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let has_terms = self.provider_token.is_some() || self.max_provider_fee_percent.is_some();
        ensure!(
            !has_terms || self.provider.is_some(),
            "{SETTINGS_FILE}: `provider_token` and `max_provider_fee_percent` need `provider`"
        );
        let is_for_node =
            has_terms || self.rapid_gossip_sync.is_some() || self.channel_reserve_sat.is_some();
        ensure!(
            !is_for_node || self.hub.is_none(),
            "{SETTINGS_FILE}: a shop with `hub` has no Lightning node: remove the other lines of [lightning]"
        );
        let is_url = |it: &String| it.starts_with("https://") || it.starts_with("http://");
        ensure!(
            self.rapid_gossip_sync.as_ref().is_none_or(is_url),
            "{SETTINGS_FILE}: `rapid_gossip_sync` must start with https:// or http://"
        );
        Ok(())
    }

    fn provider(&self) -> anyhow::Result<Option<Provider>> {
        let Some(mut provider) = self.provider.as_deref().map(provider).transpose()? else {
            return Ok(None);
        };
        provider.token.clone_from(&self.provider_token);
        if let Some(percent) = self.max_provider_fee_percent {
            let exact = Decimal::try_from(percent).ok().filter(|_| (0.0..100.0).contains(&percent));
            let ppm = exact.and_then(|it| (it * Decimal::from(10_000)).to_u32());
            provider.max_fee_ppm = Some(ppm.with_context(|| {
                format!("{SETTINGS_FILE}: `max_provider_fee_percent` must be at least 0 and below 100, but is {percent}")
            })?);
        }
        Ok(Some(provider))
    }
}

impl Settings {
    /// How to start the Lightning node of the shop in `directory`.
    pub(crate) fn node_options(&self, directory: &Path) -> anyhow::Result<NodeOptions> {
        let lightning = self.lightning.clone().unwrap_or_default();
        lightning.check()?;
        let sources = self.chain_sources()?;
        let mut options =
            NodeOptions::new(self.network, directory.to_owned(), seed(directory)?, sources);
        options.provider = lightning.provider()?;
        (options.listen, options.alias) = (lightning.listen, self.name.clone());
        options.rapid_gossip_sync = lightning.rapid_gossip_sync;
        options.per_channel_reserve_sats = lightning.channel_reserve_sat.unwrap_or(0);
        Ok(options)
    }

    /// The chain sources of the Lightning node, in the order in which it tries them.
    fn chain_sources(&self) -> anyhow::Result<Vec<ChainSource>> {
        if let Some(node) = &self.node {
            let login = match &node.cookie {
                Some(path) => Login::Cookie(path.clone()),
                None => node.login().map(|(user, password)| Login::Password(user, password))?,
            };
            return Ok(vec![ChainSource::BitcoinCore {
                host: node.host.clone(),
                port: node.port,
                login,
            }]);
        }
        // Called only for its checks: there must be a server, and each URL's scheme must fit
        // Esplora or Electrum.
        self.sources()?;
        let mut sources = Vec::new();
        for server in self.servers() {
            match (server, sources.last_mut()) {
                (Server::Esplora(url), Some(ChainSource::Esplora(urls))) => urls.push(url),
                (Server::Esplora(url), _) => sources.push(ChainSource::Esplora(vec![url])),
                (Server::Electrum(url), _) => sources.push(ChainSource::Electrum(url)),
            }
        }
        Ok(sources)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "0279be667ef9dcbbac55a06295ce870b07029bfcdb2dce28d959f2815b16f81798";

    fn read(lines: &str) -> anyhow::Result<Option<Provider>> {
        let settings: LightningSettings = toml::from_str(&lines.replace("KEY", KEY))?;
        settings.check()?;
        settings.provider()
    }

    #[test]
    fn a_provider_keeps_its_name_and_terms() {
        let lines =
            "provider = 'KEY@lsp.invalid:9735'\nprovider_token = 'a'\nmax_provider_fee_percent = ";
        for (percent, ppm) in [("3", 30_000), ("0.29", 2_900), ("0", 0)] {
            let provider = read(&format!("{lines}{percent}")).unwrap().unwrap();
            assert_eq!(provider.address.to_string(), "lsp.invalid:9735");
            assert_eq!((provider.token.as_deref(), provider.max_fee_ppm), (Some("a"), Some(ppm)));
        }
    }

    #[test]
    fn settings_without_an_effect_are_refused() {
        for (lines, cause) in [
            ("provider = 'KEY@lsp.invalid'", "expected a provider"),
            ("provider = 'KEY@[::1]:9735'\nmax_provider_fee_percent = 100", "below 100"),
            ("provider = 'KEY@[::1]:9735'\nmax_provider_fee_percent = nan", "below 100"),
            ("provider_token = 'a'", "need `provider`"),
            ("hub = 'http://hub.invalid'\nchannel_reserve_sat = 1", "no Lightning node"),
            ("rapid_gossip_sync = 'gossip.invalid'", "https://"),
        ] {
            let error = read(lines).err().unwrap().to_string();
            assert!(error.contains(cause), "{lines}: {error}");
        }
    }
}
