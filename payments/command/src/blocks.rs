//! Notices new bitcoin blocks for a command that can wait for days.

use std::time::{Duration, Instant};

use tokio::task::spawn_blocking;
use warpline_lightning::{LightningNode, ldk_node::NodeError};
use warpline_till::Sources;

const MIN_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Public servers allow only some hundred requests in an hour.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Polls the block height, less often the longer it stays the same.
pub(crate) struct TipPoller {
    sources: Sources,
    height: Option<u32>,
    changed_at: Instant,
    next: Instant,
}

impl TipPoller {
    pub(crate) fn new(sources: Sources) -> Self {
        Self { sources, height: None, changed_at: Instant::now(), next: Instant::now() }
    }

    /// The height, if it has changed since the last call. A failure goes to the log.
    pub(crate) async fn poll(&mut self) -> anyhow::Result<Option<u32>> {
        if Instant::now() < self.next {
            return Ok(None);
        }
        let sources = self.sources.clone();
        let height = spawn_blocking(move || sources.height()).await?;
        let height = height.inspect_err(|error| tracing::warn!(%error, "cannot see new blocks"));
        let new = height.ok().filter(|height| self.height != Some(*height));
        if new.is_some() {
            (self.height, self.changed_at) = (new, Instant::now());
        }
        self.next = Instant::now()
            + (self.changed_at.elapsed() / 4).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
        Ok(new)
    }

    /// Makes a later poll return the current height again, so that the caller retries its work.
    pub(crate) fn retry_later(&mut self) {
        (self.height, self.next) = (None, Instant::now() + 10 * MIN_POLL_INTERVAL);
    }
}

/// Syncs the wallets of `node` with the chain at once. With an Esplora or Electrum server, the next
/// background sync can be half a minute or more away.
///
/// LDK's Electrum client can stall if the background sync runs at the same moment. So this tries
/// twice.
pub(crate) fn sync(node: &LightningNode) -> Result<(), NodeError> {
    node.ldk().sync_wallets().or_else(|_| node.ldk().sync_wallets())
}
