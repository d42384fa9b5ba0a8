//! The verified Tendermint proposals and votes of one height. Pruning bounds their number, even
//! with Byzantine voters.

use std::collections::{BTreeMap, BTreeSet};

use alloy_primitives::B256;
use bitcoin::{XOnlyPublicKey, secp256k1::schnorr::Signature};

use crate::certificate::{Ballot, Certificate, Certificates, Decision, Step, Validators};

#[derive(Debug, Default)]
pub(super) struct Ballots {
    /// In the order of their arrival.
    pub(super) signed: Vec<(Ballot, Signature)>,
    pub(super) values: BTreeMap<B256, Decision>,
}

impl Ballots {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Ballot> {
        self.signed.iter().map(|(ballot, _)| ballot)
    }

    /// The last round and step in which an operator has signed.
    pub(super) fn last_of(&self, signer: XOnlyPublicKey) -> Option<(u32, Step)> {
        self.iter().filter(|it| it.signer == signer).map(|it| (it.round, it.step)).max()
    }

    /// The round and the value of an operator's last precommit for a value.
    pub(super) fn lock_of(&self, signer: XOnlyPublicKey) -> Option<(u32, B256)> {
        let precommits = self.iter().filter(|it| it.signer == signer && it.step == Step::Precommit);
        precommits.filter_map(|it| Some((it.round, it.value?))).max()
    }

    /// Each round and value for which a quorum has voted in this step.
    pub(super) fn quorums(&self, step: Step, validators: &Validators) -> BTreeSet<(u32, B256)> {
        self.supported_by(validators.quorum(), |it| {
            Some((it.round, it.value.filter(|_| it.step == step)?))
        })
    }

    /// The rounds to which a lagging operator skips: those with votes of a blocking minority, the
    /// fewest validators without whom there is no quorum (Tendermint's f + 1). Byzantine voters
    /// alone cannot start such a round.
    pub(super) fn started(&self, validators: &Validators) -> BTreeSet<u32> {
        self.supported_by(validators.blocking_minority(), |it| {
            (it.step != Step::Proposal).then_some(it.round)
        })
    }

    /// Groups the ballots by `key`, and returns the groups with at least `count` distinct signers.
    fn supported_by<K: Ord>(
        &self,
        count: usize,
        key: impl Fn(&Ballot) -> Option<K>,
    ) -> BTreeSet<K> {
        let mut signers = BTreeMap::<K, BTreeSet<_>>::new();
        for (key, signer) in self.iter().filter_map(|it| Some((key(it)?, it.signer))) {
            signers.entry(key).or_default().insert(signer);
        }
        signers.into_iter().filter(|(_, it)| it.len() >= count).map(|(key, _)| key).collect()
    }

    /// The certificate that follows `certificates`, if a quorum has precommitted.
    pub(super) fn certificate(&self, certificates: &Certificates) -> Option<Certificate> {
        self.quorums(Step::Precommit, certificates.validators()).into_iter().find_map(
            |(round, value)| {
                let signed = self.signed.iter().filter(|(it, _)| {
                    (it.round, it.step, it.value) == (round, Step::Precommit, Some(value))
                });
                let signatures = signed.map(|(it, signature)| (it.signer, *signature)).collect();
                Some(Certificate {
                    height: certificates.height() + 1,
                    round,
                    decision: self.values.get(&value)?.clone(),
                    signatures,
                })
            },
        )
    }

    /// Keeps what a lagging or restored peer needs: the rounds around `round`, and each operator's
    /// last round and lock. It also keeps each polka that justifies a lock, a proposal or `valid`,
    /// which is Tendermint's `validRound`.
    pub(super) fn prune(&mut self, round: u32, valid: Option<u32>, validators: &Validators) {
        let last_and_lock: BTreeMap<_, _> = validators
            .keys()
            .iter()
            .map(|it| (*it, (self.last_of(*it), self.lock_of(*it))))
            .collect();
        let started = self.started(validators);
        let is_current = |it: &Ballot| {
            let (last, lock) = last_and_lock[&it.signer];
            it.round.abs_diff(round) <= 1
                || (it.round > round && started.contains(&it.round))
                || last.is_some_and(|(last, _)| last == it.round)
                || (it.step == Step::Precommit && lock.is_some_and(|(lock, _)| lock == it.round))
        };
        let cited = self
            .iter()
            .filter(|it| is_current(it))
            .flat_map(|it| it.polka.into_iter().chain([it.round]));
        let cited: BTreeSet<_> = cited.chain(valid).collect();
        let (polkas, mut slots) = (self.quorums(Step::Prevote, validators), BTreeSet::new());
        self.signed.retain(|(it, _)| {
            let is_in_polka = it.step == Step::Prevote
                && it.value.is_some_and(|value| polkas.contains(&(it.round, value)));
            (is_current(it) && slots.insert((it.round, it.step, it.signer)))
                || (is_in_polka && cited.contains(&it.round))
        });
        self.values.retain(|id, _| self.signed.iter().any(|(it, _)| it.value == Some(*id)));
    }
}
