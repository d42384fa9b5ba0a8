//! Carries the voters' states between operators. A request has the state of one, and its answer that of the other.

use std::{collections::BTreeMap, io, sync::Arc, thread, time::Duration};

use bitcoin::key::Keypair;
use parking_lot::{Condvar, Mutex};

use crate::{peers::Peers, voter::Gossip};

pub(crate) const PATH: &str = "/ballots";
/// The longest time between two messages to a peer.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// The time after a failed request.
const RETRY: Duration = Duration::from_millis(250);
/// A peer answers from its memory, so a longer wait means a broken connection.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Mailbox {
    /// The unread state from each connection. A later state replaces an earlier one.
    unread: Mutex<BTreeMap<String, Gossip>>,
    arrived: Condvar,
    /// The own state, and a number that rises when peers need it at once.
    own: Mutex<(Gossip, u64)>,
    changed: Condvar,
}

impl Mailbox {
    pub(super) fn new(own: Gossip) -> Arc<Self> {
        let (unread, arrived, changed) = Default::default();
        Arc::new(Self { unread, arrived, own: Mutex::new((own, 0)), changed })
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
    pub(crate) fn state_after(&self, height: u64) -> Gossip {
        let mut own = self.own.lock().0.clone();
        own.certificates.retain(|it| it.height > height);
        own
    }

    /// Exchanges states with one peer on a new thread, until the caller drops the result.
    pub(super) fn connect(self: &Arc<Self>, key: Keypair, peer: &Peers) -> io::Result<Arc<Peers>> {
        let link = Arc::new(peer.with_timeout(TIMEOUT));
        let (this, peer) = (Arc::clone(self), Arc::downgrade(&link));
        thread::Builder::new().name("ballots".into()).spawn(move || {
            let (mut height, mut has_failed) = (0, false);
            while let Some(peer) = peer.upgrade() {
                let sent = this.own.lock().1;
                match peer.ask_first::<Gossip>(&key, PATH, &this.state_after(height)) {
                    Ok(answer) => {
                        (height, has_failed) = (answer.height, false);
                        this.put(format!("{:?}", thread::current().id()), answer);
                        this.changed.wait_while_for(
                            &mut this.own.lock(),
                            |(_, edition)| *edition == sent,
                            HEARTBEAT,
                        );
                    }
                    Err(error) => {
                        if !std::mem::replace(&mut has_failed, true) {
                            tracing::warn!(%error, "cannot exchange ballots with a peer");
                        }
                        thread::sleep(RETRY);
                    }
                }
            }
        })?;
        Ok(link)
    }
}
