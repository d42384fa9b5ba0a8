//! An operator's part in the consensus on final blocks (ADR 0073). It uses no socket, disk or clock.
//!
//! Operators send each other their whole state, so a lost message needs no special repair. The same state is on the disk.
//! The caller must store it before it shows any part to a peer or a node.

mod attendance;
mod ballots;
mod context;
mod tendermint;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, mem, time::Duration};

use alloy_primitives::B256;
use bitcoin::{XOnlyPublicKey, key::Keypair, secp256k1::schnorr::Signature};
use serde::{Deserialize, Serialize};

pub(crate) use self::attendance::Member;
use self::{attendance::Attendance, ballots::Ballots, tendermint::Tendermint};
use crate::certificate::{Ballot, Certificate, Certificates, Decision, Step, Uncertified};

/// An operator that is silent for this time counts as absent.
const SILENCE: Duration = Duration::from_secs(3);
/// Bounds the work that one message causes. The largest group keeps fewer ballots.
const MAX_BALLOTS: usize = 4_096;
/// No sum with a lower round overflows.
const MAX_ROUND: u32 = 1 << 30;

/// What an operator knows.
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

/// What the operator's own nodes say about the next decision.
pub(crate) trait Judge {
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
    running: Option<Tendermint>,
    /// The time of each peer's last message.
    heard: BTreeMap<XOnlyPublicKey, Duration>,
    /// The time from which the operator signs. Its disk may be a backup, so it first learns its own ballots from its peers.
    signs_from: Option<Duration>,
    /// Whether the operator has signed since its state was stored.
    pub(crate) is_unsaved: bool,
    attendance: Attendance,
}

impl Voter {
    pub(crate) fn new(key: Keypair, certificates: Certificates) -> Self {
        let (ballots, running, heard, signs_from, is_unsaved) = Default::default();
        Self {
            key,
            own: key.x_only_public_key().0,
            certificates,
            ballots,
            running,
            heard,
            signs_from,
            is_unsaved,
            attendance: Attendance::default(),
        }
    }

    pub(crate) const fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    pub(crate) const fn is_voting(&self) -> bool {
        self.running.is_some()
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
        others.filter(|it| self.heard.get(it).is_none_or(|last| *last + SILENCE < now)).collect()
    }

    /// What is known about each key that votes at the next height.
    pub(crate) fn members(&self) -> Vec<Member> {
        let keys = self.certificates.validators().keys();
        let heard_at = |key| {
            if key == self.own { Some(self.attendance.now) } else { self.heard.get(&key).copied() }
        };
        keys.iter().map(|it| self.attendance.member(*it, heard_at(*it), keys.len())).collect()
    }

    pub(crate) fn add_certificates(
        &mut self,
        certificates: &[Certificate],
    ) -> Result<(), Uncertified> {
        for certificate in certificates {
            for key in self.certificates.double_voters(certificate) {
                self.attendance.note_double_vote(key, certificate.height);
            }
        }
        let before = self.certificates.rank();
        let added = self.certificates.add(certificates);
        if let Some(last) =
            self.certificates.after(0).last().filter(|_| self.certificates.rank() > before)
        {
            self.attendance.note_decision(self.certificates.validators().keys());
            last.signatures.keys().for_each(|it| self.attendance.note_vote(*it, last.height));
            (self.ballots, self.running) = Default::default();
        }
        added
    }

    /// Takes the state of a peer, or the own one from the disk. `now` is a monotonic time.
    pub(crate) fn receive(&mut self, gossip: &Gossip, now: Duration) -> Result<(), Uncertified> {
        self.attendance.now = now;
        self.add_certificates(&gossip.certificates).inspect_err(|error| {
            if self.certificates.validators().keys().contains(&gossip.from) {
                self.attendance.note_refusal(gossip.from, error);
            }
        })?;
        if gossip.height <= self.certificates.height()
            && self.certificates.validators().keys().contains(&gossip.from)
        {
            self.heard.insert(gossip.from, now);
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
                self.attendance.note_double_vote(ballot.signer, gossip.height + 1);
            }
            if ballot.value.is_some() {
                self.attendance.note_vote(ballot.signer, gossip.height + 1);
            }
            self.ballots.signed.push((*ballot, *signature));
        }
        if own(&self.ballots) != before {
            self.running = None;
        }
        self.ballots
            .values
            .extend(gossip.values.iter().take(MAX_BALLOTS).map(|it| (it.id(), it.clone())));
        self.conclude();
        Ok(())
    }

    fn is_well_formed(&self, it: &Ballot) -> bool {
        let fits_step = match it.step {
            Step::Proposal => {
                it.signer == self.certificates.proposer(it.round) && it.polka < Some(it.round)
            }
            Step::Prevote | Step::Precommit => it.polka.is_none(),
        };
        // The value zero has the digest of a vote against all.
        fits_step && it.round < MAX_ROUND && it.value != Some(B256::ZERO)
    }

    /// Signs what is due at the next height, and decides it if a quorum has precommitted.
    pub(crate) fn step(&mut self, judge: &impl Judge, now: Duration) {
        self.attendance.now = now;
        let absent = self.absent(now);
        if !self.may_sign(absent.len(), now)
            || (!self.is_voting() && self.ballots.signed.is_empty() && judge.proposal().is_none())
        {
            return;
        }
        let Self { key, own, certificates, ballots, .. } = self;
        let running =
            self.running.get_or_insert_with(|| Tendermint::new(*own, certificates, ballots, now));
        loop {
            let before = running.round();
            let is_valid = |id| ballots.values.get(&id).is_some_and(|it| judge.approves(it));
            running.advance(ballots, certificates.validators(), is_valid, now);
            let round = running.round();
            let is_proposed =
                ballots.iter().any(|it| (it.round, it.step) == (round, Step::Proposal));
            if running.awaits_proposal() && running.unsigned.is_empty() && !is_proposed {
                let proposer = certificates.proposer(round);
                if absent.contains(&proposer) {
                    running.skip_proposer();
                } else if proposer == *own
                    && let Some(decision) = judge.proposal()
                {
                    running.propose(decision.id());
                    ballots.values.insert(decision.id(), decision);
                }
            }
            let count = ballots.signed.len();
            for ballot in mem::take(&mut running.unsigned) {
                // After a restart, the driver repeats steps. The first ballot of each step stands.
                if ballots.last_of(*own) < Some((ballot.round, ballot.step)) {
                    ballots.signed.push((ballot, certificates.sign(&ballot, key)));
                    self.is_unsaved = true;
                    if ballot.value.is_some() {
                        self.attendance.note_vote(*own, certificates.height() + 1);
                    }
                }
            }
            if ballots.signed.len() == count && round == before {
                return self.conclude();
            }
        }
    }

    /// After a start, the operator waits for all peers, or for a quorum and then for [`SILENCE`].
    fn may_sign(&mut self, absent: usize, now: Duration) -> bool {
        let validators = self.certificates.validators();
        if !validators.keys().contains(&self.own) {
            return false;
        }
        if absent == 0 {
            self.signs_from = Some(now);
        } else if absent < validators.blocking() {
            self.signs_from.get_or_insert(now + SILENCE);
        }
        self.signs_from.is_some_and(|from| from <= now)
    }

    fn conclude(&mut self) {
        if let Some(certificate) = self.ballots.certificate(&self.certificates) {
            return self.add_certificates(&[certificate]).expect("each ballot was verified");
        }
        let validators = self.certificates.validators();
        let (round, valid) = match &self.running {
            Some(running) => (running.round(), running.valid_round()),
            None => (self.ballots.started(validators).pop_last().unwrap_or(0), None),
        };
        self.ballots.prune(round, valid, validators);
    }
}
