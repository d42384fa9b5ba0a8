//! An operator's Tendermint voter, which finalizes blocks (`docs/design/finality.md#the-protocol`).
//! It uses no socket, disk or clock.
//!
//! Operators send each other their whole state, so a lost message needs no special repair. The same state is on the disk.
//! The caller must store it before it shows any part to a peer or a node.

mod ballots;
mod context;
mod participation;
mod tendermint;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, mem, time::Duration};

use alloy_primitives::B256;
use bitcoin::{XOnlyPublicKey, key::Keypair, secp256k1::schnorr::Signature};
use serde::{Deserialize, Serialize};

pub(crate) use self::participation::VoterStatus;
use self::{ballots::Ballots, participation::Participation, tendermint::Tendermint};
use crate::certificate::{Ballot, Certificate, Certificates, Decision, Step, Uncertified};

/// An operator that is silent for this time counts as absent.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);
/// Bounds the work that one message causes. An honest voter keeps fewer ballots, even in the
/// largest validator set.
const MAX_BALLOTS: usize = 4_096;
/// Bounds round numbers, so that arithmetic on them cannot overflow.
const MAX_ROUND: u32 = 1 << 30;

/// A voter's whole state, as sent to peers and stored on disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Gossip {
    pub(crate) from: XOnlyPublicKey,
    /// The height of the last decision. The ballots are for the next one.
    pub(crate) height: u64,
    pub(crate) certificates: Vec<Certificate>,
    ballots: Vec<(Ballot, Signature)>,
    values: Vec<Decision>,
    /// Whether the answer should have all certificates, whatever their heights.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) wants_all: bool,
}

/// Proposes and validates values, from the operator's own nodes.
pub(crate) trait DecisionSource {
    /// `None` if there is nothing to decide.
    fn proposal(&self) -> Option<Decision>;
    /// Whether the operator can vote for `decision` now.
    fn approves(&self, decision: &Decision) -> bool;
}

#[derive(Debug)]
pub(crate) struct Voter {
    key: Keypair,
    own: XOnlyPublicKey,
    certificates: Certificates,
    ballots: Ballots,
    /// `None` while there is nothing to decide.
    consensus: Option<Tendermint>,
    /// The time of each peer's last message.
    last_heard: BTreeMap<XOnlyPublicKey, Duration>,
    /// The time from which the operator signs. A disk restored from a backup may lack ballots that
    /// it has sent. To avoid equivocating, it first waits for its peers to send those back.
    signs_from: Option<Duration>,
    /// Whether the operator has signed since its state was stored.
    pub(crate) is_unsaved: bool,
    participation: Participation,
}

impl Voter {
    pub(crate) fn new(key: Keypair, certificates: Certificates) -> Self {
        let (ballots, consensus, last_heard, signs_from, is_unsaved) = Default::default();
        Self {
            key,
            own: key.x_only_public_key().0,
            certificates,
            ballots,
            consensus,
            last_heard,
            signs_from,
            is_unsaved,
            participation: Participation::default(),
        }
    }

    pub(crate) const fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    pub(crate) const fn is_voting(&self) -> bool {
        self.consensus.is_some()
    }

    /// The highest block number that a ballot of the next height names.
    pub(crate) fn highest_proposed(&self) -> u64 {
        self.ballots.values.values().map(|it| it.finalized.block).max().unwrap_or(0)
    }

    pub(crate) fn gossip(&self) -> Gossip {
        Gossip {
            from: self.own,
            height: self.certificates.height(),
            certificates: self.certificates.after(0).to_vec(),
            ballots: self.ballots.signed.clone(),
            values: self.ballots.values.values().cloned().collect(),
            wants_all: false,
        }
    }

    /// The other operators that have not answered lately.
    pub(crate) fn absent(&self, now: Duration) -> Vec<XOnlyPublicKey> {
        let others =
            self.certificates.validators().keys().iter().copied().filter(|it| *it != self.own);
        others
            .filter(|it| self.last_heard.get(it).is_none_or(|last| *last + PEER_TIMEOUT < now))
            .collect()
    }

    /// What is known about each key that votes at the next height.
    pub(crate) fn members(&self) -> Vec<VoterStatus> {
        let keys = self.certificates.validators().keys();
        let heard_at = |key| {
            if key == self.own {
                Some(self.participation.now)
            } else {
                self.last_heard.get(&key).copied()
            }
        };
        keys.iter().map(|it| self.participation.member(*it, heard_at(*it), keys.len())).collect()
    }

    pub(crate) fn add_certificates(
        &mut self,
        certificates: &[Certificate],
    ) -> Result<(), Uncertified> {
        for certificate in certificates {
            for key in self.certificates.double_voters(certificate) {
                self.participation.note_double_vote(key, certificate.height);
            }
        }
        // The rank is the sort key of the last certificate. It grows with each new decision.
        let before = self.certificates.rank();
        let added = self.certificates.add(certificates);
        if let Some(last) =
            self.certificates.after(0).last().filter(|_| self.certificates.rank() > before)
        {
            self.participation.note_decision(self.certificates.validators().keys());
            last.signatures.keys().for_each(|it| self.participation.note_vote(*it, last.height));
            (self.ballots, self.consensus) = Default::default();
        }
        added
    }

    /// Takes the state of a peer, or the own one from the disk. `now` is a monotonic time.
    pub(crate) fn receive(&mut self, gossip: &Gossip, now: Duration) -> Result<(), Uncertified> {
        self.participation.now = now;
        self.add_certificates(&gossip.certificates).inspect_err(|error| {
            if self.certificates.validators().keys().contains(&gossip.from) {
                self.participation.note_refusal(gossip.from, error);
            }
        })?;
        if gossip.height <= self.certificates.height()
            && self.certificates.validators().keys().contains(&gossip.from)
        {
            self.last_heard.insert(gossip.from, now);
        }
        if gossip.height != self.certificates.height() {
            return Ok(());
        }
        let own = |ballots: &Ballots| (ballots.last_of(self.own), ballots.lock_of(self.own));
        let before = own(&self.ballots);
        for (ballot, signature) in gossip.ballots.iter().take(MAX_BALLOTS) {
            if self.ballots.iter().any(|it| it == ballot) {
                continue;
            }
            if !self.is_well_formed(ballot) || !self.certificates.is_signed(ballot, signature) {
                break;
            }
            if self.ballots.iter().any(|it| {
                (it.round, it.step, it.signer) == (ballot.round, ballot.step, ballot.signer)
            }) {
                self.participation.note_double_vote(ballot.signer, gossip.height + 1);
            }
            if ballot.value.is_some() {
                self.participation.note_vote(ballot.signer, gossip.height + 1);
            }
            self.ballots.signed.push((*ballot, *signature));
        }
        if own(&self.ballots) != before {
            self.consensus = None;
        }
        self.ballots
            .values
            .extend(gossip.values.iter().take(MAX_BALLOTS).map(|it| (it.id(), it.clone())));
        self.commit_or_prune();
        Ok(())
    }

    fn is_well_formed(&self, it: &Ballot) -> bool {
        let fits_step = match it.step {
            Step::Proposal => {
                it.signer == self.certificates.proposer(it.round) && it.polka < Some(it.round)
            }
            Step::Prevote | Step::Precommit => it.polka.is_none(),
        };
        // A zero value would have the same digest as a nil vote.
        fits_step && it.round < MAX_ROUND && it.value != Some(B256::ZERO)
    }

    /// Signs what is due at the next height, and decides it if a quorum has precommitted.
    pub(crate) fn step(&mut self, source: &impl DecisionSource, now: Duration) {
        self.participation.now = now;
        let absent = self.absent(now);
        if !self.may_sign(absent.len(), now)
            || (!self.is_voting() && self.ballots.signed.is_empty() && source.proposal().is_none())
        {
            return;
        }
        let Self { key, own, certificates, ballots, .. } = self;
        let consensus =
            self.consensus.get_or_insert_with(|| Tendermint::new(*own, certificates, ballots, now));
        loop {
            let before = consensus.round();
            let is_valid = |id| ballots.values.get(&id).is_some_and(|it| source.approves(it));
            consensus.advance(ballots, certificates.validators(), is_valid, now);
            let round = consensus.round();
            let is_proposed =
                ballots.iter().any(|it| (it.round, it.step) == (round, Step::Proposal));
            if consensus.awaits_proposal() && consensus.unsigned.is_empty() && !is_proposed {
                let proposer = certificates.proposer(round);
                if absent.contains(&proposer) {
                    consensus.skip_proposer();
                } else if proposer == *own
                    && let Some(decision) = source.proposal()
                {
                    consensus.propose(decision.id());
                    ballots.values.insert(decision.id(), decision);
                }
            }
            let count = ballots.signed.len();
            for ballot in mem::take(&mut consensus.unsigned) {
                // After a restart, the Tendermint state machine repeats steps. A second ballot for
                // a step would be an equivocation.
                if ballots.last_of(*own) < Some((ballot.round, ballot.step)) {
                    ballots.signed.push((ballot, certificates.sign(&ballot, key)));
                    self.is_unsaved = true;
                    if ballot.value.is_some() {
                        self.participation.note_vote(*own, certificates.height() + 1);
                    }
                }
            }
            if ballots.signed.len() == count && round == before {
                return self.commit_or_prune();
            }
        }
    }

    /// After a start, the operator waits for all peers, or for a quorum and then for [`PEER_TIMEOUT`].
    fn may_sign(&mut self, absent: usize, now: Duration) -> bool {
        let validators = self.certificates.validators();
        if !validators.keys().contains(&self.own) {
            return false;
        }
        if absent == 0 {
            self.signs_from = Some(now);
        } else if absent < validators.blocking_minority() {
            self.signs_from.get_or_insert(now + PEER_TIMEOUT);
        }
        self.signs_from.is_some_and(|from| from <= now)
    }

    /// Builds the certificate if a quorum has precommitted, and otherwise prunes the ballots.
    fn commit_or_prune(&mut self) {
        if let Some(certificate) = self.ballots.certificate(&self.certificates) {
            return self.add_certificates(&[certificate]).expect("each ballot was verified");
        }
        let validators = self.certificates.validators();
        let (round, valid) = match &self.consensus {
            Some(consensus) => (consensus.round(), consensus.valid_round()),
            None => (self.ballots.started(validators).pop_last().unwrap_or(0), None),
        };
        self.ballots.prune(round, valid, validators);
    }
}
