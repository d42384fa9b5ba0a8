//! `peers.json`: the peers of the node's channels, which `till recover` asks after a loss.
//!
//! The list is a file, so it is in each backup, and it outlasts a damaged database.
//!
//! ```text
//!  open ── the node starts without its data ─▶ lost ── a recovery is complete ─▶ forgotten
//!    └──── the channel closes ─────────────────────────────────────────────────▶ forgotten
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{ErrorKind, Write as _},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use bitcoin::secp256k1::PublicKey;
use serde::{Deserialize, Serialize};
use tokio::{task::spawn_blocking, time::sleep};
use warpline_format::disk::{Access, Replacement};
use warpline_lightning::{LightningNode, ldk_node::lightning::routing::gossip::NodeId};
use warpline_limits::FileLimit;

use crate::folder::check_json;

pub(crate) const PEERS_FILE: &str = "peers.json";
const VERSION: u32 = 1;
const RECORD_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_secs(600);
/// A peer can announce any number of addresses, and each attempt takes time.
const MAX_ANNOUNCED_ADDRESSES: usize = 8;

/// Each peer with its addresses, as `HOST:PORT`. A peer that only makes outgoing connections has none.
pub(crate) type Addresses = BTreeMap<PublicKey, BTreeSet<String>>;

/// The content of [`PEERS_FILE`].
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Peers {
    version: u32,
    /// The peers of the channels that the node has.
    open: Addresses,
    /// The peers of the channels that a lost database had.
    pub(crate) lost: Addresses,
    /// The lost peers that were asked to close their channels.
    pub(crate) asked: BTreeSet<PublicKey>,
}

impl Peers {
    pub(crate) fn read(directory: &Path) -> anyhow::Result<Self> {
        let path = directory.join(PEERS_FILE);
        let text = match FileLimit::CONFIG.read_text(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            text => text.with_context(|| format!("cannot read {}", path.display()))?,
        };
        check_json(&path, &text, VERSION)?;
        serde_json::from_str(&text).with_context(|| {
            format!("{} is damaged: repair it, or note its peers and remove it", path.display())
        })
    }

    /// Writes the file only if `change` changes it.
    fn update(directory: &Path, change: impl FnOnce(&mut Self)) -> anyhow::Result<()> {
        let old = Self::read(directory)?;
        let mut new = old.clone();
        change(&mut new);
        if new == old {
            return Ok(());
        }
        new.version = VERSION;
        let mut file = Replacement::open(&directory.join(PEERS_FILE), Access::Private)?;
        file.file().write_all(&serde_json::to_vec_pretty(&new)?)?;
        Ok(file.commit()?)
    }
}

/// Records the peers of the node's channels.
pub(crate) fn record(directory: &Path, node: &LightningNode) -> anyhow::Result<()> {
    let ldk = node.ldk();
    let connections = ldk.list_peers();
    let mut open = Addresses::new();
    for channel in ldk.list_channels() {
        let key = channel.counterparty_node_id;
        let addresses = open.entry(key).or_default();
        // The address of any other connection has a port at which the peer does not listen.
        let stored = connections.iter().filter(|peer| peer.node_id == key && peer.is_persisted);
        addresses.extend(stored.map(|peer| peer.address.to_string()));
        let in_graph = ldk.network_graph().node(&NodeId::from_pubkey(&key));
        if let Some(announcement) = in_graph.and_then(|peer| peer.announcement_info) {
            let announced = announcement.addresses().iter().take(MAX_ANNOUNCED_ADDRESSES);
            addresses.extend(announced.map(ToString::to_string));
        }
    }
    Peers::update(directory, |peers| {
        // The graph forgets a peer that is offline for long.
        for (key, addresses) in open.iter_mut().filter(|(_, addresses)| addresses.is_empty()) {
            *addresses = peers.open.remove(key).unwrap_or_default();
        }
        peers.open = open;
    })
}

/// Keeps the file current while the node runs.
pub(crate) async fn follow(directory: PathBuf, node: LightningNode) {
    loop {
        let directory = directory.clone();
        let node = node.clone();
        let Ok(recorded) = spawn_blocking(move || record(&directory, &node)).await else { return };
        if let Err(error) = recorded {
            tracing::error!("cannot record the peers of the channels: {error:#}");
            sleep(RETRY_DELAY).await;
        }
        sleep(RECORD_INTERVAL).await;
    }
}

/// Call this before a node starts without its data. It has no channels, so [`record`] would forget their peers.
pub(crate) fn mark_lost(directory: &Path) -> anyhow::Result<()> {
    Peers::update(directory, |peers| {
        for (key, addresses) in std::mem::take(&mut peers.open) {
            peers.lost.entry(key).or_default().extend(addresses);
            peers.asked.remove(&key);
        }
    })
}

pub(crate) fn mark_asked(
    directory: &Path,
    keys: impl IntoIterator<Item = PublicKey>,
) -> anyhow::Result<()> {
    Peers::update(directory, |peers| peers.asked.extend(keys))
}

pub(crate) fn forget_lost(directory: &Path) -> anyhow::Result<()> {
    Peers::update(directory, |peers| {
        peers.lost.clear();
        peers.asked.clear();
    })
}
