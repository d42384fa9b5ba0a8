//! Runs an operator's finality [`Voter`], and connects it to the disk, the nodes and the peers.
//!
//! To *countersign* is to finalize sidechain blocks with Tendermint.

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
    gossip::{FULL_SYNC_INTERVAL, Mailbox},
    lateness::{Objection, Poll, Watch},
};
use crate::{
    Operator, Peers,
    certificate::Certificates,
    chain::source::Candidate,
    description::Description,
    error::OperatorError,
    fault::ChainFault,
    verifier::record::{read_record, write_record},
    voter::{Gossip, Voter, VoterStatus},
};

/// The intervals at which the voter polls the node.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(100);
const VOTING_POLL_INTERVAL: Duration = Duration::from_millis(25);
/// The operator is not ready if a block waits longer for its certificate.
const FINALITY_TIMEOUT: Duration = Duration::from_secs(20);
const STALL_EXTENSION: &str = "stall";

/// A node in the operator's process.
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
    sent_height: AtomicU64,
    /// When the voter and the node have last exchanged all certificates.
    synced_at: Mutex<Duration>,
    /// A copy of each validator's liveness for `GET /status`, which must not wait for the voter's
    /// lock during calls to the node.
    pub(super) members: Mutex<Vec<VoterStatus>>,
    pub(crate) mailbox: Arc<Mailbox>,
    pub(crate) watch: Mutex<Watch>,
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
            sent_height: AtomicU64::new(0),
            synced_at: Mutex::default(),
            members: Mutex::default(),
            watch: Mutex::default(),
            stalled: Mutex::default(),
        }
    }

    /// Why no block becomes final. A problem of the in-process node takes precedence, because it is
    /// usually the cause.
    pub(super) fn stalled(&self) -> Option<String> {
        let problem = self.own_node.as_ref().and_then(|it| it.upgrade()?.problem());
        problem
            .map(|it| format!("the operator's node is not ready: {it}"))
            .or_else(|| self.stalled.lock().clone())
    }
}

impl Operator {
    /// Polls the in-process `node` directly instead of over HTTP, and reports its health.
    #[must_use]
    pub fn with_own_node(mut self, node: Option<&Arc<dyn OwnNode>>) -> Self {
        self.countersigner.own_node = node.map(Arc::downgrade);
        self.verifier.has_own_node = node.is_some();
        self
    }

    /// Keeps the ballots and certificates in the file at `path`, and what the operator has seen of
    /// a stall beside it.
    pub(super) fn open_ballots(&mut self, path: &Path) -> io::Result<()> {
        let peg = self.bitcoin.description().custody_id();
        self.countersigner.path = Some(path.to_owned());
        let lack = read_record(&path.with_extension(STALL_EXTENSION), peg)?.flatten();
        *self.countersigner.watch.get_mut() = Watch::resume(lack);
        let Some(stored) = read_record(path, peg)? else { return Ok(()) };
        let invalid = |text| {
            io::Error::new(io::ErrorKind::InvalidData, format!("{}: {text}", path.display()))
        };
        if !self.bitcoin.description().rules().is_countersigned {
            return Err(invalid(
                "this operator has used version 3 of peg.toml: get the current file".to_owned(),
            ));
        }
        self.resume_ballots(&stored)
            .map_err(|error| invalid(format!("{error}, or move this file aside")))
    }

    pub(crate) fn resume_ballots(&self, stored: &Gossip) -> Result<(), OperatorError> {
        let voter = &mut *self.countersigner.voter.lock();
        voter.receive(stored, Duration::ZERO).map_err(ChainFault::from)?;
        self.publish(voter)
    }

    /// Votes until `is_stopped` returns true.
    pub(crate) fn run_voter_loop(&self, peers: &Peers, is_stopped: impl Fn() -> bool) {
        let Countersigner { voter, mailbox, stalled, .. } = &self.countersigner;
        let (start, mut connections) = (Instant::now(), Vec::new());
        let (mut last_finalized, mut progressed_at) = (0, Instant::now());
        while !is_stopped() {
            let new = self.with_voted_peers(peers).split_by_peer().split_off(connections.len());
            connections.extend(
                (connections.len()..)
                    .zip(&new)
                    .map_while(|(index, peer)| mailbox.connect(self.key, index, peer).ok()),
            );
            let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            let polled = self.countersign(start.elapsed(), time);
            let (absent, is_voting, proposed) = {
                let voter = voter.lock();
                (voter.absent(start.elapsed()), voter.is_voting(), voter.highest_proposed())
            };
            // A node that gets no blocks has nothing to finalize, but the peers' ballots show what it lacks.
            let is_idle =
                |it: &Candidate| it.candidate == it.finalized && proposed <= it.candidate.block;
            if let Ok(it) = &polled
                && (is_idle(it) || it.finalized.block != last_finalized)
            {
                last_finalized = it.finalized.block;
                progressed_at = Instant::now();
            }
            let reason = (progressed_at.elapsed() > FINALITY_TIMEOUT).then(|| {
                let absent: Vec<_> = absent.iter().map(ToString::to_string).collect();
                let cause = match polled {
                    Err(error) => error.to_string(),
                    Ok(it) if proposed > it.candidate.block => {
                        format!("the node lacks block {proposed}: let it --follow the sequencer")
                    }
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
            let interval = if is_voting { VOTING_POLL_INTERVAL } else { IDLE_POLL_INTERVAL };
            mailbox.wait_for_message(interval);
        }
    }

    /// Reads the peers' messages, and signs the due ballots. `now` is monotonic, and `time` is in
    /// Unix seconds. Returns the node's candidate.
    pub(crate) fn countersign(&self, now: Duration, time: u64) -> Result<Candidate, OperatorError> {
        let voter = &mut *self.countersigner.voter.lock();
        for gossip in self.countersigner.mailbox.take() {
            // A peer with wrong certificates counts as absent, and the voter reports it.
            let _ = voter.receive(&gossip, now);
        }
        self.publish(voter)?;
        let polled = self.sync_all_certificates(voter, now).and_then(|()| self.poll_node(voter));
        let certificates = voter.certificates().clone();
        let rank = certificates.rank();
        let polled = polled.and_then(|newest| {
            let poll = Poll {
                newest,
                now,
                time,
                height: rank.height,
                has_quorum: voter.absent(now).len() < certificates.validators().blocking_minority(),
                reads_bitcoin: self.bitcoin.progress().failure.is_none(),
            };
            Ok((newest, self.watch_node(poll)?))
        });
        let source = polled.as_ref().ok().map(|&(newest, objection)| Candidates {
            nodes: self.nodes(),
            certificates,
            newest,
            time,
            objection,
            reorg: Default::default(),
        });
        voter.step(&source, now);
        self.publish(voter)?;
        if voter.certificates().rank() > rank {
            self.poll_node(voter)?;
        }
        if let Some(source) = &source {
            source.check(&source.newest)?;
        }
        polled.map(|(newest, _)| newest)
    }

    fn watch_node(&self, poll: Poll) -> Result<Option<Objection>, OperatorError> {
        let mut watch = self.countersigner.watch.lock();
        let objection = watch.observe(&*self.chain, poll)?;
        watch.store(|lack| {
            let Some(path) = &self.countersigner.path else { return Ok(()) };
            let peg = self.bitcoin.description().custody_id();
            write_record(&path.with_extension(STALL_EXTENSION), peg, lack)
        })?;
        Ok(objection)
    }

    /// Periodically exchanges all certificates with the node, which resolves conflicting decisions
    /// at one height.
    fn sync_all_certificates(&self, voter: &mut Voter, now: Duration) -> Result<(), OperatorError> {
        let mut synced_at = self.countersigner.synced_at.lock();
        if now > *synced_at + FULL_SYNC_INTERVAL {
            *synced_at = now;
            voter.add_certificates(&self.chain.certificates(0)?).map_err(ChainFault::from)?;
            self.chain.send_certificates(voter.certificates().after(0))?;
        }
        Ok(())
    }

    /// Polls the node's candidate, and syncs new certificates in both directions.
    fn poll_node(&self, voter: &mut Voter) -> Result<Candidate, OperatorError> {
        let Countersigner { own_node, sent_height, .. } = &self.countersigner;
        let found = own_node
            .as_ref()
            .and_then(|it| serde_json::from_value(it.upgrade()?.candidate()?).ok());
        let (found, own) =
            (found.map_or_else(|| self.chain.candidate(None), Ok)?, voter.certificates());
        if found.height > own.height() {
            voter
                .add_certificates(&self.chain.certificates(own.height())?)
                .map_err(ChainFault::from)?;
        } else if sent_height.swap(own.height(), Relaxed) < own.height()
            || found.height < own.height()
        {
            // An in-process node shares the certificates with the operator. It still needs this
            // request to wake up and apply them.
            self.chain.send_certificates(own.after(found.height))?;
        }
        Ok(found)
    }

    /// Fsyncs new ballots, and only then publishes the voter's state. A ballot that is sent but
    /// lost in a crash would let the operator equivocate (`docs/design/finality.md#the-protocol`).
    fn publish(&self, voter: &mut Voter) -> Result<(), OperatorError> {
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
