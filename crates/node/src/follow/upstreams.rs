//! Failover between the upstream nodes of a follower. The active one supplies blocks and gets
//! transactions.
//!
//! The follower polls the heads of the standby nodes. One takes over if the active node fails,
//! hangs or is syncing, or does not deliver blocks that the standby has.

use std::{iter, sync::Arc, time::Duration};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{Instant, sleep},
};
use warpline_replay::{JsonRpc, RpcAnswer, RpcRequest, TransportError};

use super::{
    BlockFetcher, CERTIFIED_POLL_INTERVAL, Connection, FollowError, POLL_INTERVAL,
    poll_until_stopped,
};
use crate::upstream::LagMonitor;

/// How long the active node may make no progress. It is also the poll interval of standby nodes.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Upstreams {
    connections: Vec<Connection>,
    active: Mutex<Active>,
}

/// The upstream node that supplies the blocks.
struct Active {
    index: usize,
    /// When it took over, or last served a round while it was not syncing.
    healthy_at: Instant,
}

impl Upstreams {
    pub(crate) fn new(first: Connection, others: Vec<Connection>) -> Arc<Self> {
        let connections = iter::once(first).chain(others).collect();
        Arc::new(Self {
            connections,
            active: Mutex::new(Active { index: 0, healthy_at: Instant::now() }),
        })
    }

    /// Follows the nodes until `stopped` is true. After a failure, it tries again.
    pub(crate) async fn follow(
        &self,
        new_fetcher: impl Fn(Connection) -> BlockFetcher,
        stopped: watch::Receiver<bool>,
    ) {
        let last_final = Arc::default();
        let follow = |(index, connection): (usize, &Connection)| {
            let node = BlockFetcher {
                last_final: Arc::clone(&last_final),
                ..new_fetcher(Arc::clone(connection))
            };
            let (lag, stopped) =
                (LagMonitor::new(node.reader.clone(), Arc::clone(connection)), stopped.clone());
            async move {
                let messages = ("cannot follow the other node", "following the other node again");
                let interval = node
                    .reader
                    .view()
                    .certified()
                    .map_or(POLL_INTERVAL, |_| CERTIFIED_POLL_INTERVAL);
                poll_until_stopped(|| self.round(index, &node, &lag), interval, messages, stopped)
                    .await;
            }
        };
        join_all(self.connections.iter().enumerate().map(follow)).await;
    }

    /// Waits until upstream node `index` is the active one, and imports its next blocks. Returns their number.
    async fn round(
        &self,
        index: usize,
        node: &BlockFetcher,
        lag: &LagMonitor,
    ) -> Result<usize, FollowError> {
        while self.active.lock().index != index {
            self.poll_standby(index, node, lag).await?;
        }
        let imported = node.next_blocks(lag.clone()).await;
        let active = &mut *self.active.lock();
        match &imported {
            _ if active.index != index => {}
            Ok(_) => {
                if !lag.is_syncing() {
                    active.healthy_at = Instant::now();
                }
                lag.imported();
            }
            Err(error) => lag.failed(error, error.is_rejection()),
        }
        imported
    }

    /// Polls a standby node once. If the local head then stalls, the standby takes over when it is ahead, or when it is
    /// level and synced while the active node is unhealthy.
    async fn poll_standby(
        &self,
        index: usize,
        node: &BlockFetcher,
        lag: &LagMonitor,
    ) -> Result<(), FollowError> {
        let (remote, head) = (Arc::clone(&node.remote), || node.reader.view().head().header.number);
        let monitor = lag.clone();
        let poll = move || remote.latest().inspect(|_| monitor.poll_syncing_if_due());
        let (latest, before) = (spawn_blocking(poll).await??, head());
        sleep(FAILOVER_TIMEOUT).await;
        let active = &mut *self.active.lock();
        if head() == before
            && (latest > before
                || latest == before
                    && !lag.is_syncing()
                    && active.healthy_at.elapsed() > FAILOVER_TIMEOUT)
        {
            // The log has the position among the `--follow` flags, because a URL can contain an API
            // key. Connection 0 is the last flag.
            tracing::warn!(
                position = if index == 0 { self.connections.len() } else { index },
                head = latest,
                "turning to another upstream node"
            );
            *active = Active { index, healthy_at: Instant::now() };
        }
        Ok(())
    }
}

impl JsonRpc for Upstreams {
    /// Sends to the active node, and after a transport error to the others. Sending a transaction
    /// is idempotent.
    fn send(&self, requests: &[RpcRequest]) -> Result<Vec<RpcAnswer>, TransportError> {
        let active = self.active.lock().index;
        self.connections[active].send(requests).or_else(|error| {
            let mut others = self.connections.iter().enumerate().filter(|it| it.0 != active);
            others.find_map(|(_, other)| other.send(requests).ok()).ok_or(error)
        })
    }
}
