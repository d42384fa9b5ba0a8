//! The settings for chain sources: Bitcoin Core, Esplora and Electrum.

use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use serde::{Deserialize, Serialize};
use warpline_limits::FileLimit;
use warpline_till::{BitcoinNode, Sources};

use super::Settings;
use crate::folder::SETTINGS_FILE;

/// A string or a list of strings, such as the URLs of servers in the order of preference.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected an address in quotes, or a list of addresses")]
pub(crate) enum OneOrMany {
    One(String),
    Several(Vec<String>),
}

/// A server that provides blocks and transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Server {
    /// `https://…` or `http://…`.
    Esplora(String),
    /// `ssl://HOST:PORT` or `tcp://HOST:PORT`.
    Electrum(String),
}

impl Server {
    /// The address, if it fits the kind of the server.
    fn url(&self) -> anyhow::Result<&str> {
        let (url, name, schemes, example) = match self {
            Self::Esplora(url) => (url, "esplora", ["https://", "http://"], "https://HOST/api"),
            Self::Electrum(url) => (url, "electrum", ["ssl://", "tcp://"], "ssl://HOST:50002"),
        };
        ensure!(
            schemes.iter().any(|scheme| url.to_ascii_lowercase().starts_with(scheme)),
            "`{name}` needs an address that starts with {} or {}, such as `{example}`",
            schemes[0],
            schemes[1]
        );
        Ok(url)
    }
}

/// Electrum's wallet writes `HOST:PORT:s` for a server with TLS, and `HOST:PORT:t` for one without.
fn with_scheme(server: String) -> String {
    match server.trim().rsplit_once(':').filter(|_| !server.contains("://")) {
        Some((address, "s")) => format!("ssl://{address}"),
        Some((address, "t")) => format!("tcp://{address}"),
        _ => server,
    }
}

/// The RPC connection to Bitcoin Core.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NodeSettings {
    pub(crate) host: String,
    pub(crate) port: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cookie: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) password: Option<String>,
}

impl NodeSettings {
    /// The user name and the password.
    pub(crate) fn login(&self) -> anyhow::Result<(String, String)> {
        if let Some(path) = &self.cookie {
            let text = FileLimit::KEY.read_text(path).with_context(|| {
                format!("cannot read {}: is the bitcoin node running?", path.display())
            })?;
            let (user, password) = text.trim().split_once(':').context("the cookie is damaged")?;
            return Ok((user.to_owned(), password.to_owned()));
        }
        match (&self.user, &self.password) {
            (Some(user), Some(password)) => Ok((user.clone(), password.clone())),
            _ => bail!("{SETTINGS_FILE}: [node] needs `cookie`, or `user` and `password`"),
        }
    }
}

impl Settings {
    /// The servers in the order in which the shop tries them. Electrum servers come first, because
    /// they need no polling.
    pub(crate) fn servers(&self) -> Vec<Server> {
        let list = |urls: &Option<OneOrMany>| match urls.clone() {
            None => Vec::new(),
            Some(OneOrMany::One(url)) => vec![url],
            Some(OneOrMany::Several(urls)) => urls,
        };
        let electrum = list(&self.electrum).into_iter().map(with_scheme).map(Server::Electrum);
        electrum.chain(list(&self.esplora).into_iter().map(Server::Esplora)).collect()
    }

    /// The configured chain sources.
    pub(crate) fn sources(&self) -> anyhow::Result<Sources> {
        let servers = self.servers();
        let Some(node) = &self.node else {
            ensure!(!servers.is_empty(), "{SETTINGS_FILE}: add `esplora`, `electrum` or [node]");
            let urls = servers.iter().map(Server::url).collect::<anyhow::Result<Vec<_>>>()?;
            return Sources::servers(&urls).context(SETTINGS_FILE);
        };
        if !servers.is_empty() {
            tracing::warn!(
                "{SETTINGS_FILE}: with [node], the shop asks no `esplora` or `electrum` server"
            );
        }
        let url = format!("http://{}:{}", node.host, node.port);
        let node = match &node.cookie {
            Some(cookie) => BitcoinNode::with_cookie(&url, cookie.clone()),
            None => {
                let (user, password) = node.login()?;
                BitcoinNode::new(&url, &user, &password)
            }
        };
        Ok(Sources::node(node))
    }
}
