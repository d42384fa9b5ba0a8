//! An operator's part in a [handover](warpline_peg::Handover) (`docs/design/peg.md#handovers`).
//!
//! The operator's administrator votes for a new set. The operator then proposes and signs this
//! handover, and no other.

use std::{
    io,
    path::{Path, PathBuf},
    slice,
    sync::Arc,
};

use alloy_primitives::B256;
use bitcoin::{Txid, XOnlyPublicKey, secp256k1::schnorr::Signature};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use warpline_format::Newer;
use warpline_limits::FileLimit;
use warpline_peg::{Group, Handover, Peg, Unsigned};

use crate::{
    HandoverError, Operator, Peers,
    error::OperatorError,
    peers::{SignedSweep, Signers, is_same_url},
    proposal::collect_quorum,
    verifier::{Verified, record::replace_file},
    version::with_path,
};

const VERSION: u32 = 1;

/// An administrator's instruction to its own operator: the next operator set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Vote {
    /// The [custody id](crate::Description::custody_id) of the peg.
    pub custody: B256,
    /// The number of handovers so far. The vote ends with the next one.
    pub handovers: u32,
    /// The wanted operators; `None` withdraws an earlier vote.
    pub operators: Option<Group>,
    /// The URLs of further operators. They stay after the handover.
    pub peers: Vec<String>,
    /// The time in Unix milliseconds. It protects against the replay of an earlier vote.
    pub time_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    vote: Vote,
}

/// The last vote, and its file.
#[derive(Debug, Default)]
pub(crate) struct VoteStore {
    path: Option<PathBuf>,
    pub(crate) vote: Mutex<Vote>,
    /// The peers of all votes.
    peers: Mutex<Option<Peers>>,
    /// Why the last proposal of the handover has failed.
    pub(crate) last_error: Mutex<Option<String>>,
}

impl VoteStore {
    fn add_peers(&self, urls: &[String]) {
        let (mut peers, new) = (self.peers.lock(), Peers::new(urls.to_vec()));
        *peers = Some(peers.as_ref().map_or_else(|| new.clone(), |it| it.merged_with(&new)));
    }
}

impl Operator {
    /// Keeps this operator's [`Vote`] in the file at `path`. The file is created when it is needed.
    ///
    /// # Errors
    /// Fails if the file is unreadable or damaged, has a newer format, or belongs to another peg.
    pub fn with_votes(mut self, path: &Path) -> io::Result<Self> {
        self.vote_store.path = Some(path.to_owned());
        let bytes = match FileLimit::CONFIG.read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(self),
            bytes => bytes.map_err(|it| with_path(path, &it))?,
        };
        let invalid = |what: &str| {
            let message = format!(
                "{} {what}: move it aside, and repeat `warpline peg replace`",
                path.display()
            );
            io::Error::new(io::ErrorKind::InvalidData, message)
        };
        let version = serde_json::from_slice::<serde_json::Value>(&bytes)
            .ok()
            .and_then(|it| it["version"].as_u64());
        let version =
            version.and_then(|it| it.try_into().ok()).ok_or_else(|| invalid("is damaged"))?;
        Newer::check(path, version, VERSION).map_err(io::Error::other)?;
        let Stored { vote, .. } =
            serde_json::from_slice(&bytes).map_err(|_| invalid("is damaged"))?;
        if vote.custody != self.bitcoin.description().custody_id() {
            return Err(invalid("belongs to another peg"));
        }
        self.vote_store.add_peers(&vote.peers);
        *self.vote_store.vote.get_mut() = vote;
        Ok(self)
    }

    /// Replaces this operator's vote. A handover that it has already signed stays valid until
    /// another transaction spends the treasury.
    ///
    /// # Errors
    /// Fails with a [`HandoverError`], or if this operator could not sign the handover now.
    pub fn vote(&self, mut vote: Vote) -> Result<(), OperatorError> {
        self.bitcoin.update()?;
        let peg = self.bitcoin.present_peg();
        if let Some(operators) = &vote.operators {
            let key = self.public_key();
            if !peg.operators().keys().contains(&key) && !operators.keys().contains(&key) {
                return Err(HandoverError::Stranger(key).into());
            }
            let at = self.newest()?;
            let inputs = self.policy_inputs(&at, &[])?;
            let (treasury, rate) = (inputs.facts.treasury, self.policy(&inputs).fee_rate());
            self.check_handover(&Handover::new(treasury, operators.clone(), at, rate))?;
        }
        let mut stored = self.vote_store.vote.lock();
        let is_current = vote.custody == self.bitcoin.description().custody_id()
            && vote.handovers == peg.generation();
        if !is_current || vote.time_ms <= stored.time_ms {
            return Err(HandoverError::Stale.into());
        }
        for url in std::mem::replace(&mut vote.peers, stored.peers.clone()) {
            if !vote.peers.iter().any(|it| is_same_url(it, &url)) {
                vote.peers.push(url);
            }
        }
        if let Some(path) = &self.vote_store.path {
            let file = Stored { version: VERSION, vote: vote.clone() };
            replace_file(path, &file)
                .map_err(|it| HandoverError::File(with_path(path, &it).to_string()))?;
        }
        self.vote_store.add_peers(&vote.peers);
        (*stored, *self.vote_store.last_error.lock()) = (vote, None);
        Ok(())
    }

    /// The successors for which this operator has voted.
    pub(crate) fn voted_operators(&self) -> Option<Group> {
        let generation = self.bitcoin.history().peg().generation();
        let vote = self.vote_store.vote.lock();
        vote.operators.clone().filter(|_| vote.handovers == generation)
    }

    /// `peers`, and those of this operator's votes.
    pub(crate) fn with_voted_peers(&self, peers: &Peers) -> Peers {
        self.vote_store
            .peers
            .lock()
            .as_ref()
            .map_or_else(|| peers.clone(), |added| peers.merged_with(added))
    }

    /// The keys that share deposit addresses: present, recent and wanted operators.
    pub(crate) fn known_operator_keys(&self) -> Vec<XOnlyPublicKey> {
        let mut keys = self.voted_operators().map(|it| it.keys().to_vec()).unwrap_or_default();
        keys.extend(
            self.bitcoin.history().sweepable_generations().flat_map(|it| it.operators().keys()),
        );
        keys
    }

    /// The keys whose sweep proposals this operator signs. They exclude those that its vote
    /// removes, which could otherwise block the handover with endless sweeps.
    pub(crate) fn proposers(&self) -> Vec<XOnlyPublicKey> {
        let present = self.bitcoin.present_peg().operators().keys().to_vec();
        let mut staying = self.voted_operators().map(|it| it.keys().to_vec()).unwrap_or_default();
        staying.retain(|it| present.contains(it));
        if staying.is_empty() { present } else { staying }
    }

    /// Signs the handover for which this operator has voted. A current operator signs only after
    /// all new keys have signed, so a mistyped key cannot receive the treasury.
    pub(crate) fn sign_handover(
        &self,
        handover: &Handover,
    ) -> Result<Vec<Signature>, OperatorError> {
        let (mut unsigned, peg) = self.approve_handover(handover)?;
        if peg.operators().keys().contains(&self.public_key()) {
            for key in handover.newcomers(&peg).iter().flat_map(Group::keys) {
                let consent = handover.consents.iter().find(|(signer, _)| signer == key);
                unsigned.add(*key, vec![consent.ok_or(HandoverError::NoConsent)?.1])?;
            }
        }
        Ok(unsigned.sign(&self.key))
    }

    /// Validates a handover against the vote and the nodes. It records the anchored block on disk,
    /// so that a restart cannot make the operator sign on a conflicting branch. Also returns the
    /// current peg.
    fn approve_handover(&self, handover: &Handover) -> Result<(Unsigned, Arc<Peg>), OperatorError> {
        let (unsigned, verified) = self.check_handover(handover)?;
        let vote = self.vote_store.vote.lock().clone();
        let wanted = vote.operators.filter(|_| vote.handovers == verified.peg.generation());
        if wanted.as_ref() != Some(&handover.operators) {
            return Err(wanted.map_or(HandoverError::NotWanted, HandoverError::OtherVote).into());
        }
        self.verifier.commit(self.nodes(), &verified)?;
        Ok((unsigned, verified.peg))
    }

    fn check_handover(&self, handover: &Handover) -> Result<(Unsigned, Verified), OperatorError> {
        let verified = self.verifier.verify(self.nodes(), Some(&handover.anchor))?;
        verified.identity.peg_id.ok_or(HandoverError::OldChain)?;
        let inputs = self.policy_inputs_at(&verified, &[])?;
        Ok((
            self.policy(&inputs).judge_handover(handover, self.bitcoin.description().tag())?,
            verified,
        ))
    }

    /// Lets the operators sign the handover for which this one has voted, and sends it. Returns its identifier;
    /// `None` without a vote, or if the handover must wait. The status then has the reason.
    pub fn propose_handover(&self, peers: &dyn Signers) -> Option<Txid> {
        let voted_ms = self.vote_store.vote.lock().time_ms;
        let operators = self.voted_operators()?;
        let send = || {
            let anchor = self.newest()?;
            let inputs = self.policy_inputs(&anchor, &[])?;
            let plan = self.sweep_policy(&inputs)?.plan_handover(anchor, operators)?;
            let Some(mut handover) = plan else { return Ok(None) };
            let (mut unsigned, peg) = self.approve_handover(&handover)?;
            if let Some(newcomers) = handover.newcomers(&peg) {
                handover.consents =
                    self.collect_consents(peers, &handover, newcomers, &mut unsigned)?;
            }
            self.collect_signatures(&mut unsigned, |on_response| {
                peers.hand_over(&self.key, &handover, on_response)
            })?;
            Ok(Some(self.bitcoin.node().send(&unsigned.complete()?)?))
        };
        let sent: Result<_, OperatorError> = send();
        // A vote that has arrived during the round must not show the failure of the earlier one.
        let vote = self.vote_store.vote.lock();
        if vote.time_ms == voted_ms {
            *self.vote_store.last_error.lock() = sent.as_ref().err().map(ToString::to_string);
        }
        sent.ok().flatten()
    }

    /// Adds the signatures of all newcomers to `unsigned`, and returns them.
    fn collect_consents(
        &self,
        peers: &dyn Signers,
        handover: &Handover,
        newcomers: Group,
        unsigned: &mut Unsigned,
    ) -> Result<Vec<(XOnlyPublicKey, Signature)>, OperatorError> {
        let own = SignedSweep { operator: self.public_key(), signatures: unsigned.sign(&self.key) };
        let mut consents = Vec::new();
        let add = |SignedSweep { operator, signatures }| {
            unsigned.add(operator, signatures.clone()).map_err(|error| error.to_string())?;
            // Forward only the new keys' signatures. The proposer withholds its own until the
            // transaction is complete.
            if newcomers.keys().contains(&operator) {
                consents.extend(signatures.first().map(|it| (operator, *it)));
            }
            Ok(operator)
        };
        collect_quorum(
            slice::from_ref(&newcomers),
            own,
            |on_response| peers.hand_over(&self.key, handover, on_response),
            add,
        )
        .map_err(|error| match error {
            OperatorError::Signatures { signed, needed, refusals } => {
                HandoverError::Newcomers { signed, needed, refusals: refusals.to_string() }.into()
            }
            other => other,
        })?;
        Ok(consents)
    }
}
