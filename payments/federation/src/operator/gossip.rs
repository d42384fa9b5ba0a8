//! Push-pull gossip of the finality votes: a request has the sender's whole state, and the response
//! has the receiver's.

use std::{
    collections::BTreeMap,
    io,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use bitcoin::{XOnlyPublicKey, key::Keypair};
use parking_lot::{Condvar, Mutex};
use serde::Serialize;

use crate::{
    peer_error::{PeerError, RefusalCode},
    peers::Peers,
    voter::Gossip,
};

pub(crate) const PATH: &str = "/ballots";
/// The longest time between two messages to a peer.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// A peer answers from its memory, so a longer wait means a broken connection.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The interval between exchanges of all certificates. Heights alone do not reveal conflicting
/// decisions.
pub(super) const FULL_SYNC_INTERVAL: Duration = Duration::from_secs(3);

/// Why a peer adds no vote.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct PeerFault {
    pub(crate) kind: FaultKind,
    message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FaultKind {
    /// The peer runs with this operator's key.
    OwnKey,
    /// The peer's `peg.toml` is below version 3, which introduces finality votes.
    OtherRules,
    NoAnswer,
}

impl PeerFault {
    fn of(response: &Result<Gossip, PeerError>, own: XOnlyPublicKey) -> Option<Self> {
        let (kind, message) = match response {
            Ok(it) if it.from == own => (
                FaultKind::OwnKey,
                "a peer has this operator's key: stop the second process, or remove this operator from its own --peer",
            ),
            Ok(_) => return None,
            Err(PeerError { code: RefusalCode::OtherRules, message }) => {
                (FaultKind::OtherRules, message.as_str())
            }
            Err(PeerError { message, .. }) => (FaultKind::NoAnswer, message.as_str()),
        };
        Some(Self { kind, message: message.to_owned() })
    }
}

/// Passes states between the voter's thread and the network threads.
#[derive(Debug)]
pub(crate) struct Mailbox {
    /// By the index of the peer.
    pub(super) faults: Mutex<BTreeMap<usize, PeerFault>>,
    /// The unread state from each connection. A later state replaces an earlier one.
    unread: Mutex<BTreeMap<String, Gossip>>,
    arrived: Condvar,
    /// This operator's state, and a revision that increases when peers need the state at once.
    own: Mutex<(Gossip, u64)>,
    changed: Condvar,
}

impl Mailbox {
    pub(super) fn new(own: Gossip) -> Arc<Self> {
        let (faults, unread, arrived, changed) = Default::default();
        Arc::new(Self { faults, unread, arrived, own: Mutex::new((own, 0)), changed })
    }

    pub(crate) fn put(&self, connection: String, gossip: Gossip) {
        self.unread.lock().insert(connection, gossip);
        self.arrived.notify_one();
    }

    pub(super) fn take(&self) -> impl Iterator<Item = Gossip> + use<> {
        std::mem::take(&mut *self.unread.lock()).into_values()
    }

    pub(super) fn wait_for_message(&self, timeout: Duration) {
        self.arrived.wait_while_for(&mut self.unread.lock(), |it| it.is_empty(), timeout);
    }

    pub(super) fn publish(&self, gossip: Gossip, has_signed: bool) {
        let (own, revision) = &mut *self.own.lock();
        if has_signed || gossip.height != own.height {
            *revision += 1;
            self.changed.notify_all();
        }
        *own = gossip;
    }

    /// This operator's state, for a peer that has decided up to `height`. It omits the commit
    /// certificates up to that height, unless `wants_all` is set.
    pub(crate) fn state_after(&self, height: u64, wants_all: bool) -> Gossip {
        let mut own = self.own.lock().0.clone();
        own.certificates.retain(|it| wants_all || it.height > height);
        own.wants_all = wants_all;
        own
    }

    fn record_fault(&self, peer: usize, fault: Option<PeerFault>) {
        let mut faults = self.faults.lock();
        let before = faults.remove(&peer).map(|it| it.kind);
        if let Some(fault) = fault {
            if before != Some(fault.kind) {
                tracing::warn!(error = fault.message, "cannot exchange ballots with a peer");
            }
            faults.insert(peer, fault);
        }
    }

    /// Exchanges states with one peer on a new thread, until the caller drops the result.
    pub(super) fn connect(
        self: &Arc<Self>,
        key: Keypair,
        index: usize,
        peer: &Peers,
    ) -> io::Result<Arc<Peers>> {
        let connection = Arc::new(peer.with_timeout(TIMEOUT));
        let (this, peer) = (Arc::clone(self), Arc::downgrade(&connection));
        thread::Builder::new().name("ballots".into()).spawn(move || {
            let (mut height, mut synced_at) = (0, Instant::now());
            while let Some(peer) = peer.upgrade() {
                let (sent_revision, wants_all) =
                    (this.own.lock().1, synced_at.elapsed() > FULL_SYNC_INTERVAL);
                if wants_all {
                    synced_at = Instant::now();
                }
                let response =
                    peer.request_first::<Gossip>(&key, PATH, &this.state_after(height, wants_all));
                this.record_fault(index, PeerFault::of(&response, key.x_only_public_key().0));
                let Ok(response) = response else {
                    thread::sleep(RETRY_INTERVAL);
                    continue;
                };
                height = response.height;
                this.put(index.to_string(), response);
                this.changed.wait_while_for(
                    &mut this.own.lock(),
                    |(_, revision)| *revision == sent_revision,
                    HEARTBEAT_INTERVAL,
                );
            }
        })?;
        Ok(connection)
    }
}
