//! Starts the Lightning node, with retries. Meanwhile, the shop takes on-chain payments.

use std::{
    future::ready,
    ops::RangeInclusive,
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::{
    sync::watch,
    task::{JoinHandle, spawn_blocking},
    time::{sleep, timeout},
};
use warpline_lightning::{LightningNode, NodeOptions, StopOnDrop};
use warpline_money::Msat;
use warpline_till::{
    Attempt, Balance, Later, Lightning, LightningError, LightningRequest, LightningWish, Order,
    Problem, Requested, Wallet, store::Store,
};

/// The backoff after the first failed start. It doubles with each further failure.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(300);
/// How long a shop waits for the first attempt before it opens without Lightning.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);
/// How often a one-off command tries to start the node.
const ATTEMPTS: usize = 3;

/// Starts a node for a command, which should not wait for long.
pub(crate) async fn start_with_few_retries(
    options: NodeOptions,
    store: Store,
) -> anyhow::Result<LightningNode> {
    let mut failures = 0;
    let should_retry = |_: &str| {
        failures += 1;
        failures < ATTEMPTS
    };
    start(options, store, should_retry).await
}

/// Starts a node. After each temporary failure, `should_retry` gets the cause and decides about another attempt.
pub(crate) async fn start(
    options: NodeOptions,
    store: Store,
    mut should_retry: impl FnMut(&str) -> bool,
) -> anyhow::Result<LightningNode> {
    let mut backoff = INITIAL_BACKOFF;
    loop {
        let (options, store) = (options.clone(), store.clone());
        match spawn_blocking(move || LightningNode::start(&options, &store)).await? {
            Err(error) if error.is_temporary() && should_retry(&error.to_string()) => {
                tracing::warn!("{error}. Trying again in {} s", backoff.as_secs());
            }
            // Keep only the message. It contains its causes already, and the error chain would
            // repeat them.
            result => return result.map_err(|error| anyhow::anyhow!("{error}")),
        }
        sleep(backoff).await;
        backoff = warpline_http::backoff(backoff, 1, MAX_BACKOFF);
    }
}

/// Delegates to the shop's Lightning node once that has started. Until then, it reports Lightning
/// as unavailable.
pub(super) struct NodeSlot {
    node: OnceLock<LightningNode>,
    state: watch::Sender<State>,
}

/// ```text
///  Starting ──▶ Retrying ──▶ Running, or Failed
/// ```
#[derive(Clone)]
enum State {
    Starting,
    /// The last attempt has failed for this cause.
    Retrying(String),
    Running,
    /// No attempt can succeed, for this cause.
    Failed(String),
}

/// Owns the node in a [`NodeSlot`]. Dropping it stops the node, or the attempts to start it.
pub(super) struct NodeGuard {
    pub(super) slot: Arc<NodeSlot>,
    attempts: Option<JoinHandle<()>>,
}

impl NodeGuard {
    /// Owns a node that runs.
    pub(super) fn of(node: LightningNode) -> Self {
        let slot = NodeSlot { node: node.into(), state: watch::Sender::new(State::Running) };
        Self { slot: Arc::new(slot), attempts: None }
    }

    /// Makes a first attempt to start a node. If that fails, the attempts go on in the background.
    pub(super) async fn start_in_background(
        options: NodeOptions,
        store: Store,
    ) -> anyhow::Result<Self> {
        let slot = Arc::new(NodeSlot {
            node: OnceLock::new(),
            state: watch::Sender::new(State::Starting),
        });
        let (task_slot, mut state) = (Arc::clone(&slot), slot.state.subscribe());
        let attempts = tokio::spawn(async move {
            let record_failure = |cause: &str| {
                task_slot.state.send_replace(State::Retrying(cause.to_owned()));
                true
            };
            let end = match start(options, store, record_failure).await {
                Ok(node) => {
                    task_slot.node.get_or_init(|| node);
                    State::Running
                }
                Err(error) => State::Failed(error.to_string()),
            };
            task_slot.state.send_replace(end);
        });
        let node_guard = Self { slot, attempts: Some(attempts) };
        // A chain source that hangs must not keep the shop from opening.
        let _ = timeout(FIRST_ATTEMPT_TIMEOUT, state.changed()).await;
        if let State::Failed(cause) = &*state.borrow() {
            anyhow::bail!("{cause}");
        }
        Ok(node_guard)
    }
}

impl Drop for NodeGuard {
    fn drop(&mut self) {
        self.attempts.iter().for_each(JoinHandle::abort);
        drop(self.slot.node().cloned().map(StopOnDrop));
    }
}

impl NodeSlot {
    /// The node, if it runs.
    pub(super) fn node(&self) -> Option<&LightningNode> {
        self.node.get()
    }

    /// Waits until the node runs. Fails if it never will.
    pub(super) async fn started(&self) -> anyhow::Result<&LightningNode> {
        let mut state = self.state.subscribe();
        loop {
            let seen = state.borrow_and_update().clone();
            match (self.node(), seen) {
                (Some(node), _) => return Ok(node),
                (None, State::Failed(cause)) => anyhow::bail!("{cause}"),
                (None, _) => state.changed().await?,
            }
        }
    }

    fn unavailable_reason(&self) -> String {
        match &*self.state.borrow() {
            State::Retrying(cause) | State::Failed(cause) => {
                format!("The shop takes no Lightning payments, because {cause}.")
            }
            State::Starting | State::Running => "The Lightning node is starting.".to_owned(),
        }
    }
}

impl Lightning for NodeSlot {
    fn request(&self, params: LightningWish) -> Requested {
        match self.node() {
            Some(node) => node.request(params),
            None => Box::pin(ready(Err(LightningError(self.unavailable_reason())))),
        }
    }

    fn offer(&self) -> Option<String> {
        self.node()?.offer()
    }

    fn receivable(&self) -> RangeInclusive<Msat> {
        self.node().map_or(Msat::new(1)..=Msat::ZERO, Lightning::receivable)
    }

    fn problem(&self) -> Option<String> {
        self.node().map_or_else(|| Some(self.unavailable_reason()), Lightning::problem)
    }

    fn warnings(&self) -> Vec<String> {
        self.node().map(Lightning::warnings).unwrap_or_default()
    }

    fn expires_at(&self, request: &LightningRequest) -> Option<u64> {
        self.node()?.expires_at(request)
    }
}

impl Wallet for NodeSlot {
    fn balance(&self) -> Balance {
        self.node().map(Wallet::balance).unwrap_or_default()
    }

    fn resolve<'a>(
        &'a self,
        to: &'a str,
        amount: Option<Msat>,
    ) -> Later<'a, Result<Order, Problem>> {
        match self.node() {
            Some(node) => node.resolve(to, amount),
            None => Box::pin(ready(Err(Problem::NodeUnavailable))),
        }
    }

    fn pay<'a>(&'a self, order: &'a Order, max_fee: Msat, is_new: bool) -> Later<'a, Attempt> {
        match self.node() {
            Some(node) => node.pay(order, max_fee, is_new),
            None if is_new => Box::pin(ready(Attempt::failed(Problem::NodeUnavailable))),
            // An earlier payment may be in flight. Reporting a failure could make the shop pay
            // twice.
            None => Box::pin(ready(Attempt::Pending)),
        }
    }
}

#[cfg(test)]
mod tests {
    use bitcoin::{
        Network,
        hashes::{Hash as _, sha256},
    };
    use warpline_lightning::{ChainSource, Login};
    use warpline_regtest::Regtest;
    use warpline_till::open_store;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_node_starts_when_its_source_comes_back() {
        warpline_harness::set_deadline();
        let (bitcoin, folder) = (Regtest::simulate().await.unwrap(), tempfile::tempdir().unwrap());
        let (port, cookie) = (bitcoin.address().port(), folder.path().join(".cookie"));
        let (host, login) = ("127.0.0.1".to_owned(), Login::Cookie(cookie.clone()));
        let sources = vec![ChainSource::BitcoinCore { host, port, login }];
        let options = NodeOptions::new(Network::Regtest, folder.path().into(), [9; 64], sources);
        let node_guard =
            NodeGuard::start_in_background(options, open_store(folder.path()).unwrap())
                .await
                .unwrap();
        let slot = &node_guard.slot;
        assert!(slot.problem().is_some() && slot.receivable().is_empty());
        let order =
            Order { id: sha256::Hash::all_zeros(), request: String::new(), amount: Msat::ZERO };
        assert_eq!(slot.pay(&order, Msat::ZERO, false).await, Attempt::Pending);
        assert!(
            matches!(slot.pay(&order, Msat::ZERO, true).await, Attempt::Ended(it) if it.is_failure())
        );

        std::fs::write(cookie, "__cookie__:new").unwrap();
        slot.started().await.unwrap();
        while slot.problem().is_some() {
            sleep(Duration::from_millis(20)).await;
        }
    }
}
