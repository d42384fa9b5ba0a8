//! Carries the voters' states between operators. A request has the state of one, and its answer that of the other.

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

use crate::{peers::Peers, voter::Gossip};

pub(crate) const PATH: &str = "/ballots";
/// The longest time between two messages to a peer.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// The time after a failed request.
const RETRY: Duration = Duration::from_millis(250);
/// A peer answers from its memory, so a longer wait means a broken connection.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The time between two exchanges of all certificates. Heights alone do not show a split.
pub(super) const COMPARISON: Duration = Duration::from_secs(3);
/// The refusal of an operator with an older description. Released operators send no code with it.
pub(crate) const OLDER_RULES: &str = "this operator runs without version 3 of peg.toml";

/// Why a peer adds no vote.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct PeerFault {
    pub(crate) kind: FaultKind,
    message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FaultKind {
    OwnKey,
    OtherRules,
    NoAnswer,
}

impl PeerFault {
    fn of(answer: &Result<Gossip, String>, own: XOnlyPublicKey) -> Option<Self> {
        let (kind, message) = match answer {
            Ok(it) if it.from == own => (
                FaultKind::OwnKey,
                "a peer has this operator's key: stop the second process, or remove this operator from its own --peer",
            ),
            Ok(_) => return None,
            Err(it) => (
                if it.contains(OLDER_RULES) { FaultKind::OtherRules } else { FaultKind::NoAnswer },
                it.as_str(),
            ),
        };
        Some(Self { kind, message: message.to_owned() })
    }
}

#[derive(Debug)]
pub(crate) struct Mailbox {
    /// By the index of the peer.
    pub(super) faults: Mutex<BTreeMap<usize, PeerFault>>,
    /// The unread state from each connection. A later state replaces an earlier one.
    unread: Mutex<BTreeMap<String, Gossip>>,
    arrived: Condvar,
    /// The own state, and a number that rises when peers need it at once.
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

    pub(super) fn await_mail(&self, patience: Duration) {
        self.arrived.wait_while_for(&mut self.unread.lock(), |it| it.is_empty(), patience);
    }

    pub(super) fn publish(&self, gossip: Gossip, has_signed: bool) {
        let (own, edition) = &mut *self.own.lock();
        if has_signed || gossip.height != own.height {
            *edition += 1;
            self.changed.notify_all();
        }
        *own = gossip;
    }

    /// The own state, for a peer that has the decision at `height`.
    pub(crate) fn state_after(&self, height: u64, wants_all: bool) -> Gossip {
        let mut own = self.own.lock().0.clone();
        own.certificates.retain(|it| wants_all || it.height > height);
        own.wants_all = wants_all;
        own
    }

    fn note(&self, peer: usize, fault: Option<PeerFault>) {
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
        let link = Arc::new(peer.with_timeout(TIMEOUT));
        let (this, peer) = (Arc::clone(self), Arc::downgrade(&link));
        thread::Builder::new().name("ballots".into()).spawn(move || {
            let (mut height, mut compared_at) = (0, Instant::now());
            while let Some(peer) = peer.upgrade() {
                let (sent, wants_all) = (this.own.lock().1, compared_at.elapsed() > COMPARISON);
                if wants_all {
                    compared_at = Instant::now();
                }
                let answer =
                    peer.ask_first::<Gossip>(&key, PATH, &this.state_after(height, wants_all));
                this.note(index, PeerFault::of(&answer, key.x_only_public_key().0));
                let Ok(answer) = answer else {
                    thread::sleep(RETRY);
                    continue;
                };
                height = answer.height;
                this.put(index.to_string(), answer);
                this.changed.wait_while_for(
                    &mut this.own.lock(),
                    |(_, edition)| *edition == sent,
                    HEARTBEAT,
                );
            }
        })?;
        Ok(link)
    }
}
