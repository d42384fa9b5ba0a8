//! The upstream nodes of a follower. One of them supplies the blocks and gets the transactions.
//!
//! The follower asks the others for their heads. One takes over if the current node fails, hangs or is syncing, or if it has
//! blocks that do not arrive from there.

use std::{iter, sync::Arc, time::Duration};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{Instant, sleep},
};
use warpline_replay::{JsonRpc, RpcAnswer, RpcRequest, TransportError};

use super::{Connection, FollowError, Followed, INTERVAL, SHORT_INTERVAL, repeat};
use crate::upstream::Upstream;

/// The time that the current node has for a round, and that between two questions to each other node.
const PATIENCE: Duration = Duration::from_secs(2);

pub(crate) struct Upstreams {
    connections: Vec<Connection>,
    /// The index of the current node, and the end of its last successful round while it was not syncing.
    current: Mutex<(usize, Instant)>,
}

impl Upstreams {
    pub(crate) fn new(first: Connection, others: Vec<Connection>) -> Arc<Self> {
        let connections = iter::once(first).chain(others).collect();
        Arc::new(Self { connections, current: Mutex::new((0, Instant::now())) })
    }

    /// Follows the nodes until `stopped` is true. After a failure, it tries again.
    pub(crate) async fn follow(
        &self,
        followed: impl Fn(Connection) -> Followed,
        stopped: watch::Receiver<bool>,
    ) {
        let last_final = Arc::default();
        let follow = |(index, connection): (usize, &Connection)| {
            let node = Followed {
                last_final: Arc::clone(&last_final),
                ..followed(Arc::clone(connection))
            };
            let (lag, stopped) =
                (Upstream::new(node.reader.clone(), Arc::clone(connection)), stopped.clone());
            async move {
                let messages = ("cannot follow the other node", "following the other node again");
                let interval = node.reader.view().certified().map_or(INTERVAL, |_| SHORT_INTERVAL);
                repeat(|| self.round(index, &node, &lag), interval, messages, stopped).await;
            }
        };
        join_all(self.connections.iter().enumerate().map(follow)).await;
    }

    async fn round(
        &self,
        index: usize,
        node: &Followed,
        lag: &Upstream,
    ) -> Result<usize, FollowError> {
        while self.current.lock().0 != index {
            self.stand_by(index, node, lag).await?;
        }
        let imported = node.next_blocks(lag.clone()).await;
        let current = &mut *self.current.lock();
        match &imported {
            _ if current.0 != index => {}
            Ok(_) => {
                if !lag.is_syncing() {
                    current.1 = Instant::now();
                }
                lag.imported();
            }
            Err(error) => lag.failed(error, error.is_refusal()),
        }
        imported
    }

    async fn stand_by(
        &self,
        index: usize,
        node: &Followed,
        lag: &Upstream,
    ) -> Result<(), FollowError> {
        let (remote, head) = (Arc::clone(&node.remote), || node.reader.view().head().header.number);
        let asked = lag.clone();
        let ask = move || remote.latest().inspect(|_| asked.ask_if_due());
        let (latest, before) = (spawn_blocking(ask).await??, head());
        sleep(PATIENCE).await;
        let current = &mut *self.current.lock();
        if head() == before
            && (latest > before
                || latest == before && !lag.is_syncing() && current.1.elapsed() > PATIENCE)
        {
            // A URL can contain a key. The first connection is the last `--follow`.
            tracing::warn!(
                position = if index == 0 { self.connections.len() } else { index },
                head = latest,
                "turning to another upstream node"
            );
            *current = (index, Instant::now());
        }
        Ok(())
    }
}

impl JsonRpc for Upstreams {
    /// Asks the current node, and after a failed connection the others. A transaction can safely arrive twice.
    fn send(&self, requests: &[RpcRequest]) -> Result<Vec<RpcAnswer>, TransportError> {
        let current = self.current.lock().0;
        self.connections[current].send(requests).or_else(|error| {
            let mut others = self.connections.iter().enumerate().filter(|it| it.0 != current);
            others.find_map(|(_, other)| other.send(requests).ok()).ok_or(error)
        })
    }
}
