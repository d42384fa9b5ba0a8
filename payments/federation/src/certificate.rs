//! The Tendermint messages that finalize blocks: decided values, signed ballots and commit
//! certificates (`docs/design/finality.md#the-protocol`).
//!
//! `peg.toml` names the first validators, and only a [decision](crate::certificate::Decision) with
//! a change replaces them. So a verifier needs only `peg.toml`, each certificate with a change, and
//! the last one.

mod rank;

use std::collections::BTreeMap;

use alloy_eips::eip4895::Withdrawal;
use alloy_primitives::{B256, keccak256};
use alloy_sol_types::SolValue as _;
use bitcoin::{
    XOnlyPublicKey,
    key::Keypair,
    secp256k1::{Message, schnorr::Signature},
};
use serde::{Deserialize, Serialize};
use warpline_peg::{Anchor, Group};

pub(crate) use self::rank::Rank;
use crate::description::{Description, SECP, sorted_key_words};

/// A deep Bitcoin reorg: the stale bitcoin blocks that finalized sidechain blocks reference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Reorg {
    /// The last referenced block that is still in Bitcoin's best chain; zero if there is none.
    pub(crate) base: B256,
    /// The height after `base`. Each stale block counts as this height.
    pub(crate) height: u32,
    /// Each stale block, with the credits of the first sidechain block that references it.
    pub(crate) stale: Vec<(B256, Vec<Withdrawal>)>,
}

/// The operators that vote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Validators {
    /// The number of operator rotations before this set.
    pub(crate) handovers: u32,
    pub(crate) operators: Group,
}

impl Validators {
    pub(crate) fn keys(&self) -> &[XOnlyPublicKey] {
        self.operators.keys()
    }

    /// The votes that a decision needs: the threshold of the operators' bitcoin multisig, and at
    /// least a majority.
    pub(crate) fn quorum(&self) -> usize {
        self.operators.threshold().max(self.keys().len() / 2 + 1)
    }

    /// The fewest operators without whom there is no quorum.
    pub(crate) fn blocking_minority(&self) -> usize {
        self.keys().len() - self.quorum() + 1
    }
}

/// A value of the consensus.
///
/// It can carry a *change*: a new validator set or a deep Bitcoin reorg. Each change starts an
/// *epoch*, whose number is the count of earlier changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Decision {
    /// This block and its ancestors become final.
    pub(crate) finalized: Anchor,
    /// The operators of the next heights.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) validators: Option<Validators>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reorg: Option<Reorg>,
}

impl Decision {
    pub(crate) const fn has_change(&self) -> bool {
        self.validators.is_some() || self.reorg.is_some()
    }

    pub(crate) fn id(&self) -> B256 {
        let validators = self.validators.as_ref().map_or(B256::ZERO, |it| {
            keccak256(
                (it.handovers, it.operators.threshold() as u64, sorted_key_words(it.keys()))
                    .abi_encode_params(),
            )
        });
        let reorg = self.reorg.as_ref().map_or(B256::ZERO, |it| {
            let root = alloy_consensus::proofs::calculate_withdrawals_root;
            let stale: Vec<_> =
                it.stale.iter().map(|(block, credits)| (*block, root(credits))).collect();
            keccak256((it.base, it.height, stale).abi_encode_params())
        });
        keccak256(
            (self.finalized.block, B256::new(self.finalized.hash), validators, reorg)
                .abi_encode_params(),
        )
    }
}

/// The steps of a round, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Step {
    Proposal,
    Prevote,
    Precommit,
}

/// An operator's proposal, prevote or precommit at one height.
///
/// A *polka* is a quorum of prevotes for one value in one round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Ballot {
    pub(crate) round: u32,
    pub(crate) step: Step,
    /// The id of a decision; `None` for a nil vote.
    pub(crate) value: Option<B256>,
    /// In a proposal: an earlier round in which a quorum has prevoted for the value.
    pub(crate) polka: Option<u32>,
    pub(crate) signer: XOnlyPublicKey,
}

/// The precommits of a quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Certificate {
    pub(crate) height: u64,
    pub(crate) round: u32,
    pub(crate) decision: Decision,
    pub(crate) signatures: BTreeMap<XOnlyPublicKey, Signature>,
}

impl Certificate {
    const fn rank(&self, epoch: usize) -> Rank {
        Rank { epoch, has_change: self.decision.has_change(), height: self.height }
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "no quorum of this peg's operators has signed certificate {0}, or an earlier one is missing: compare peg.toml with theirs"
)]
pub(crate) struct Uncertified(pub(crate) u64);

/// Verified certificates: each one with a change, and the last one.
#[derive(Clone, Debug)]
pub(crate) struct Certificates {
    /// The id of the peg. Each ballot signs it, which prevents a replay on another chain.
    peg: B256,
    first: Validators,
    /// The index of each certificate is its epoch.
    list: Vec<Certificate>,
}

impl Certificates {
    pub(crate) fn new(description: &Description) -> Self {
        let first = Validators { handovers: 0, operators: description.operators.clone() };
        Self { peg: description.id(), first, list: Vec::new() }
    }

    /// The height of the last decision; 0 before the first.
    pub(crate) fn height(&self) -> u64 {
        self.list.last().map_or(0, |it| it.height)
    }

    pub(crate) fn finalized(&self) -> Option<Anchor> {
        self.list.last().map(|it| it.decision.finalized)
    }

    /// The operators of the next height.
    pub(crate) fn validators(&self) -> &Validators {
        self.validators_of(self.list.len())
    }

    fn validators_of(&self, epoch: usize) -> &Validators {
        self.list[..epoch]
            .iter()
            .rev()
            .find_map(|it| it.decision.validators.as_ref())
            .unwrap_or(&self.first)
    }

    /// The proposer of a round at the next height.
    pub(crate) fn proposer(&self, round: u32) -> XOnlyPublicKey {
        let keys = self.validators().keys();
        keys[usize::try_from(self.height().wrapping_add(round.into()) % keys.len() as u64)
            .unwrap_or(0)]
    }

    /// The certificates above `height`. Two peers that have decided one height differently must
    /// exchange the whole list, `after(0)`: the [winning certificate](rank) may not be above the
    /// other peer's height.
    pub(crate) fn after(&self, height: u64) -> &[Certificate] {
        &self.list[self.list.iter().take_while(|it| it.height <= height).count()..]
    }

    /// The sort key of the last certificate: its epoch, then whether it has a change, then its
    /// height.
    pub(crate) fn rank(&self) -> Rank {
        self.list.last().map_or_else(Rank::default, |it| it.rank(self.list.len() - 1))
    }

    pub(crate) fn reorgs(&self) -> impl Iterator<Item = &Reorg> {
        self.list.iter().filter_map(|it| it.decision.reorg.as_ref())
    }

    /// Verifies and adds the certificates that supersede the last known one.
    pub(crate) fn add(&mut self, certificates: &[Certificate]) -> Result<(), Uncertified> {
        for new in certificates {
            let last = self.rank();
            let is_known =
                self.list.iter().any(|it| (it.height, &it.decision) == (new.height, &new.decision));
            if is_known || new.rank(last.next_epoch()) <= last {
                continue;
            }
            let has_same_change = self.list.last().is_some_and(|it| {
                (&it.decision.validators, &it.decision.reorg)
                    == (&new.decision.validators, &new.decision.reorg)
            });
            match (0..=last.next_epoch()).rfind(|epoch| self.is_certified(new, *epoch)) {
                Some(epoch) if new.rank(epoch).supersedes(last, has_same_change) => {
                    self.list.truncate(epoch);
                    debug_assert_eq!(self.list.len(), epoch, "a certificate's index is its epoch");
                    self.list.push(new.clone());
                }
                None if new.height > last.height => return Err(Uncertified(new.height)),
                _ => {}
            }
        }
        Ok(())
    }

    /// The keys that have signed both `other` and the last certificate, if these decide one height differently.
    pub(crate) fn double_voters(&self, other: &Certificate) -> Vec<XOnlyPublicKey> {
        let conflicting = self.list.last().filter(|it| {
            it.height == other.height
                && it.decision != other.decision
                && self.is_certified(other, self.rank().epoch)
        });
        conflicting
            .iter()
            .flat_map(|it| it.signatures.keys())
            .filter(|it| other.signatures.contains_key(it))
            .copied()
            .collect()
    }

    fn is_certified(
        &self,
        Certificate { height, round, decision, signatures }: &Certificate,
        epoch: usize,
    ) -> bool {
        let value = Some(decision.id());
        let precommit =
            |signer| Ballot { round: *round, step: Step::Precommit, value, polka: None, signer };
        signatures.len() >= self.validators_of(epoch).quorum()
            && signatures
                .iter()
                .all(|(key, it)| self.is_signed_at((epoch, *height), &precommit(*key), it))
    }

    /// The epoch and the height of the next decision.
    fn next(&self) -> (usize, u64) {
        (self.rank().next_epoch(), self.height() + 1)
    }

    /// Signs a ballot of the next height.
    pub(crate) fn sign(&self, ballot: &Ballot, key: &Keypair) -> Signature {
        SECP.sign_schnorr_no_aux_rand(&self.digest(self.next(), ballot), key)
    }

    /// Verifies a ballot of the next height.
    pub(crate) fn is_signed(&self, ballot: &Ballot, signature: &Signature) -> bool {
        self.is_signed_at(self.next(), ballot, signature)
    }

    fn is_signed_at(
        &self,
        at @ (epoch, _): (usize, u64),
        ballot: &Ballot,
        signature: &Signature,
    ) -> bool {
        self.validators_of(epoch).keys().contains(&ballot.signer)
            && SECP.verify_schnorr(signature, &self.digest(at, ballot), &ballot.signer).is_ok()
    }

    /// The digest commits to the epoch, so a relay cannot omit a certificate with a change.
    fn digest(&self, (epoch, height): (usize, u64), ballot: &Ballot) -> Message {
        let (value, polka) =
            (ballot.value.unwrap_or_default(), ballot.polka.map_or(0, |it| u64::from(it) + 1));
        let words = (
            keccak256("warpline ballot"),
            self.peg,
            epoch as u64,
            height,
            ballot.round,
            ballot.step as u32,
            value,
            polka,
        );
        Message::from_digest(keccak256(words.abi_encode_params()).0)
    }
}
