//! Connects an operator's [`Voter`] to its disk, its nodes and its peers.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use bitcoin::key::Keypair;
use parking_lot::Mutex;

use super::{
    candidates::Candidates,
    gossip::{COMPARISON, Mailbox},
};
use crate::{
    Operator, Peers,
    certificate::Certificates,
    chain::source::Candidate,
    description::Description,
    error::OperatorFailure,
    fault::ChainFault,
    verifier::record::{read_record, write_record},
    voter::{Gossip, Member, Voter},
};

/// The time between two looks at the node: while there is nothing to decide, and during a vote.
const LOOKS: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(25)];
/// The operator is not ready if a block waits longer for its certificate.
const PATIENCE: Duration = Duration::from_secs(20);

/// A node in the operator's process.
#[doc(hidden)]
pub trait OwnNode: Send + Sync {
    /// The answer of `eth_getCandidate`.
    fn candidate(&self) -> Option<serde_json::Value>;
    /// Why the node is not ready.
    fn problem(&self) -> Option<String>;
}

#[derive(Debug)]
pub(crate) struct Countersigner {
    pub(crate) voter: Mutex<Voter>,
    path: Option<PathBuf>,
    own_node: Option<Weak<dyn OwnNode>>,
    /// The height of the last certificate that was sent to the node.
    sent: AtomicU64,
    /// When the voter and the node have last exchanged all certificates.
    compared_at: Mutex<Duration>,
    /// A copy for the status, since the voter can wait for a node.
    pub(super) members: Mutex<Vec<Member>>,
    pub(crate) mailbox: Arc<Mailbox>,
    /// Why no block becomes final.
    stalled: Mutex<Option<String>>,
}

impl Countersigner {
    pub(super) fn new(key: Keypair, description: &Description) -> Self {
        let voter = Voter::new(key, Certificates::new(description));
        Self {
            mailbox: Mailbox::new(voter.gossip()),
            voter: Mutex::new(voter),
            path: None,
            own_node: None,
            sent: AtomicU64::new(0),
            compared_at: Mutex::default(),
            members: Mutex::default(),
            stalled: Mutex::default(),
        }
    }

    /// The node's own problem comes first, because it is usually the cause.
    pub(super) fn stalled(&self) -> Option<String> {
        let problem = self.own_node.as_ref().and_then(|it| it.upgrade()?.problem());
        problem
            .map(|it| format!("the operator's node is not ready: {it}"))
            .or_else(|| self.stalled.lock().clone())
    }
}

impl Operator {
    /// Looks for new blocks without a request, and reports the node's health, while `node` exists.
    #[doc(hidden)]
    #[must_use]
    pub fn with_own_node(mut self, node: Option<&Arc<dyn OwnNode>>) -> Self {
        self.countersigner.own_node = node.map(Arc::downgrade);
        self.verifier.has_own_node = node.is_some();
        self
    }

    /// Keeps the ballots and certificates in the file at `path`.
    pub(super) fn open_ballots(&mut self, path: &Path) -> io::Result<()> {
        self.countersigner.path = Some(path.to_owned());
        let Some(stored) = read_record(path, self.bitcoin.description().custody_id())? else {
            return Ok(());
        };
        let invalid = |text| {
            io::Error::new(io::ErrorKind::InvalidData, format!("{}: {text}", path.display()))
        };
        if !self.bitcoin.description().is_countersigned() {
            return Err(invalid(
                "this operator has used version 3 of peg.toml: get the current file".to_owned(),
            ));
        }
        self.resume_ballots(&stored)
            .map_err(|error| invalid(format!("{error}, or move this file aside")))
    }

    pub(crate) fn resume_ballots(&self, stored: &Gossip) -> Result<(), OperatorFailure> {
        let voter = &mut *self.countersigner.voter.lock();
        voter.receive(stored, Duration::ZERO).map_err(ChainFault::from)?;
        self.publish(voter)
    }

    /// Votes until `is_stopped` returns true.
    pub(crate) fn keep_countersigning(&self, peers: &Peers, is_stopped: impl Fn() -> bool) {
        let Countersigner { voter, mailbox, stalled, .. } = &self.countersigner;
        let (start, mut links, mut progress) = (Instant::now(), Vec::new(), (0, Instant::now()));
        while !is_stopped() {
            let new = self.with_added(peers).each().split_off(links.len());
            links.extend(
                (links.len()..)
                    .zip(&new)
                    .map_while(|(index, peer)| mailbox.connect(self.key, index, peer).ok()),
            );
            let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            let looked = self.countersign(start.elapsed(), time);
            let (absent, is_voting) = {
                let voter = voter.lock();
                (voter.absent(start.elapsed()), voter.is_voting())
            };
            if let Ok(it) = &looked
                && (it.candidate == it.finalized || it.finalized.block != progress.0)
            {
                progress = (it.finalized.block, Instant::now());
            }
            let reason = (progress.1.elapsed() > PATIENCE).then(|| {
                let absent: Vec<_> = absent.iter().map(ToString::to_string).collect();
                let cause = match looked {
                    Err(error) => error.to_string(),
                    Ok(_) if absent.is_empty() => {
                        "no quorum has the same block: check each operator's node and clock"
                            .to_owned()
                    }
                    Ok(_) => format!(
                        "these operators do not answer, so check them and --peer: {}",
                        absent.join(", ")
                    ),
                };
                format!("no block becomes final: {cause}")
            });
            match (std::mem::replace(&mut *stalled.lock(), reason.clone()), reason) {
                (None, Some(reason)) => tracing::error!("{reason}"),
                (Some(_), None) => tracing::info!("blocks become final again"),
                _ => {}
            }
            mailbox.await_mail(LOOKS[usize::from(is_voting)]);
        }
    }

    /// Reads the peers' messages, and signs what is due. `now` is monotonic, and `time` is in seconds since 1970.
    /// Returns the node's position.
    pub(crate) fn countersign(
        &self,
        now: Duration,
        time: u64,
    ) -> Result<Candidate, OperatorFailure> {
        let voter = &mut *self.countersigner.voter.lock();
        for gossip in self.countersigner.mailbox.take() {
            // A peer with wrong certificates counts as absent, and the voter reports it.
            let _ = voter.receive(&gossip, now);
        }
        self.publish(voter)?;
        let looked = self.compare(voter, now).and_then(|()| self.look(voter));
        let earlier = voter.certificates().clone();
        let rank = earlier.rank();
        let judge = looked.as_ref().ok().map(|it| Candidates {
            nodes: self.nodes(),
            earlier,
            newest: *it,
            time,
            reorg: Default::default(),
        });
        voter.step(&judge, now);
        self.publish(voter)?;
        if voter.certificates().rank() > rank {
            self.look(voter)?;
        }
        judge.iter().try_for_each(|it| it.check(&it.newest))?;
        looked
    }

    /// Exchanges all certificates with the node now and then.
    fn compare(&self, voter: &mut Voter, now: Duration) -> Result<(), OperatorFailure> {
        let mut compared_at = self.countersigner.compared_at.lock();
        if now > *compared_at + COMPARISON {
            *compared_at = now;
            voter.add_certificates(&self.chain.certificates(0)?).map_err(ChainFault::from)?;
            self.chain.send_certificates(voter.certificates().after(0))?;
        }
        Ok(())
    }

    /// Asks the node for its position, and gives each of the two the certificates of the other.
    fn look(&self, voter: &mut Voter) -> Result<Candidate, OperatorFailure> {
        let Countersigner { own_node, sent, .. } = &self.countersigner;
        let found = own_node
            .as_ref()
            .and_then(|it| serde_json::from_value(it.upgrade()?.candidate()?).ok());
        let (found, own) =
            (found.map_or_else(|| self.chain.candidate(None), Ok)?, voter.certificates());
        if found.height > own.height() {
            voter
                .add_certificates(&self.chain.certificates(own.height())?)
                .map_err(ChainFault::from)?;
        } else if sent.swap(own.height(), Relaxed) < own.height() || found.height < own.height() {
            // A node in the same process has the certificate already, and the request wakes it.
            self.chain.send_certificates(own.after(found.height))?;
        }
        Ok(found)
    }

    /// Stores new signatures, and only then shows the voter's state to others.
    fn publish(&self, voter: &mut Voter) -> Result<(), OperatorFailure> {
        let gossip = voter.gossip();
        *self.countersigner.members.lock() = voter.members();
        if let Some(path) = self.countersigner.path.as_ref().filter(|_| voter.is_unsaved) {
            write_record(path, self.bitcoin.description().custody_id(), &gossip)?;
        }
        self.bitcoin.certify(&gossip.certificates).map_err(ChainFault::from)?;
        self.countersigner.mailbox.publish(gossip, std::mem::take(&mut voter.is_unsaved));
        Ok(())
    }
}
