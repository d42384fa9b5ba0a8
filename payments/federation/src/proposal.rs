//! Proposes [acceptances](crate::Acceptance) and [sweeps](warpline_peg::Sweep), and collects the
//! signatures of the operators.
//!
//! After a [handover](warpline_peg::Handover), the former operators must still sign for deposits to
//! their addresses.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use alloy_consensus::crypto::secp256k1::recover_signer;
use alloy_primitives::{B256, Signature, U256};
use bitcoin::{FeeRate, Txid, XOnlyPublicKey};
use warpline_chain::OperatorChange;
use warpline_peg::{Anchor, Group, PegIn, RECLAIM_BLOCKS, Terms, Unsigned};

use crate::{
    Acceptance, ChainFault, Operator,
    error::OperatorError,
    operator::requests::SentAcceptance,
    peer_error::{PeerError, PeerErrors, RefusalCode},
    peers::{OnResponse, SignedAcceptance, SignedSweep, Signers},
};

/// The most peg-ins that are considered for a sweep. No transaction has room for more.
const MAX_PEG_INS: usize = 1_000;
/// The most plans in a round: the best one, one with the others' fee rate, and one without former operators.
const MAX_PLANS: u32 = 3;

impl Operator {
    /// Lets the operators accept the open requests that pay for a sweep. Returns the hash of the transaction,
    /// or `None` if there is no such request, or if the last acceptance still waits for a block.
    ///
    /// # Errors
    /// Fails if too few operators agree, or if a node does not answer.
    pub fn propose_acceptance(&self, peers: &dyn Signers) -> Result<Option<B256>, OperatorError> {
        self.chain.tend(&self.account);
        let at = self.newest()?;
        let (position, ids) = {
            let mut requests = self.proposer.requests.lock();
            requests.update(&*self.chain, &at)?;
            if requests.open().len() == 0 {
                *self.proposer.sent.lock() = None;
                return Ok(None);
            }
            let inputs = self.policy_inputs(&at, &[])?;
            (requests.position, requests.select(&*self.chain, &at, &self.policy(&inputs))?.ids)
        };
        let mut sent = self.proposer.sent.lock();
        sent.take_if(|it| ids.first().is_none_or(|id| it.censored().is_some_and(|it| it != *id)));
        if ids.is_empty() || sent.as_mut().is_some_and(|it| it.is_pending(position, &ids, at.block))
        {
            return Ok(None);
        }
        let acceptance = Acceptance { position, ids };
        let (digest, signature) = self.sign_acceptance(&acceptance)?;
        let own = SignedAcceptance { operator: self.public_key(), signature };
        // The contract expects the signatures sorted by the signers' addresses.
        let (mut signatures, group) = (BTreeMap::new(), self.accepting_group(&at)?);
        let add = |SignedAcceptance { operator, signature }| {
            let account = crate::account(&operator);
            // The contract accepts only the recovery ids 27 and 28.
            let has_valid_v = matches!(signature.last(), Some(27 | 28));
            let parsed = Signature::from_raw(&signature).ok().filter(|_| has_valid_v);
            let signer = parsed.and_then(|it| recover_signer(&it, digest).ok());
            if signer != Some(account) {
                // The digest covers the requests as the signer's node has them, so a mismatch
                // suggests that this node is on another branch.
                let message = format!("the signature of {operator} is wrong");
                return Err(PeerError { message, code: RefusalCode::OtherBranch });
            }
            if !group.keys().contains(&operator) {
                return Err(format!("the contract has no operator {operator}").into());
            }
            signatures.insert(account, signature);
            Ok(operator)
        };
        collect_quorum(
            std::slice::from_ref(&group),
            own,
            |on_response| peers.accept(&self.key, &acceptance, on_response),
            add,
        )?;
        let signatures = signatures.into_values().collect();
        let transaction = self.chain.accept(&self.account, acceptance.ids.clone(), signatures)?;
        *sent = Some(SentAcceptance::after(sent.take(), position, acceptance.ids, at.block));
        Ok(Some(transaction))
    }

    /// The operators that the contract knows. It learns of a handover only after the confirmations.
    fn accepting_group(&self, at: &Anchor) -> Result<Group, OperatorError> {
        let (generation, peg) =
            (self.chain.slot(OperatorChange::generation_slot(), at)?, self.bitcoin.present_peg());
        let found = peg.generations().find(|it| U256::from(it.generation()) == generation);
        Ok(found.ok_or(ChainFault::Unconfirmed(at.block))?.operators().clone())
    }

    /// Lets the operators sign the next sweep, and sends it. Returns the identifier of the transaction, or
    /// `None` if there is nothing to do.
    ///
    /// # Errors
    /// Fails if too few operators agree, or if a node does not answer.
    pub fn propose_sweep(&self, peers: &dyn Signers) -> Result<Option<Txid>, OperatorError> {
        let anchor = self.newest()?;
        self.bitcoin.update()?;
        let mut waiting = self.sweepable_peg_ins()?;
        let inputs = self.policy_inputs(&anchor, &waiting)?;
        let policy = self.sweep_policy(&inputs)?;
        let Some(mut rate) = policy.next_fee_rate() else { return Ok(None) };
        let Some(mut sweep) = policy.plan(anchor, &waiting, rate)? else { return Ok(None) };
        let mut plans = 1;
        loop {
            let mut unsigned = self.approve_sweep(&sweep)?;
            let signed = self.collect_signatures(&mut unsigned, |on_response| {
                peers.sign(&self.key, &sweep, on_response)
            });
            let send = |()| Ok(self.bitcoin.node().send(&unsigned.complete()?)?);
            let error = match signed.and_then(send) {
                Ok(id) => return Ok(Some(id)),
                Err(error) => error,
            };
            let peg = &inputs.peg;
            match &error {
                // Offline former operators block only the deposits to their addresses.
                OperatorError::Signatures { .. }
                    if unsigned.signers().is_met_by(unsigned.signed()) =>
                {
                    waiting.retain(|it| peg.holder(it).operators().is_met_by(unsigned.signed()));
                }
                // The peers may estimate other fees, or run a release that refuses to sweep direct
                // payments to the treasury's address. The retry adapts to both.
                OperatorError::Signatures { refusals, .. } => {
                    rate = compromise_fee_rate(sweep.fee_rate, refusals.codes());
                    waiting.retain(|it| it.terms != Terms::treasury());
                }
                // The broadcast may have failed because former operators have double-spent a
                // deposit to their address in the mempool. Retry without their deposits.
                _ => waiting.retain(|it| peg.holder(it).generation() == peg.generation()),
            }
            match policy.plan(anchor, &waiting, rate) {
                Ok(Some(next)) if next != sweep && plans < MAX_PLANS => {
                    sweep = next;
                    plans += 1;
                }
                _ => return Err(error),
            }
        }
    }

    /// Adds this operator's signatures to a transaction, and then those that `request_peers` collects from
    /// the peers.
    pub(crate) fn collect_signatures(
        &self,
        unsigned: &mut Unsigned,
        request_peers: impl FnOnce(OnResponse<'_, SignedSweep>),
    ) -> Result<(), OperatorError> {
        let own = SignedSweep { operator: self.public_key(), signatures: unsigned.sign(&self.key) };
        let groups: Vec<_> = unsigned.groups().to_vec();
        collect_quorum(&groups, own, request_peers, |SignedSweep { operator, signatures }| {
            unsigned
                .add(operator, signatures)
                .map(|()| operator)
                .map_err(|error| error.to_string().into())
        })
    }

    /// The candidate peg-ins for the next sweep. Dust must not displace the others.
    fn sweepable_peg_ins(&self) -> Result<Vec<PegIn>, OperatorError> {
        let mut waiting = {
            let history = self.bitcoin.history();
            history.waiting(history.next_height().saturating_sub(RECLAIM_BLOCKS.into()))
        };
        waiting.retain(|it| it.terms != Terms::treasury());
        let reported = self.addresses.paid();
        let outpoints: Vec<_> = reported.iter().map(|(outpoint, _)| *outpoint).collect();
        let found = self.bitcoin.node().unspent(&outpoints)?;
        for ((outpoint, terms), found) in reported.into_iter().zip(found) {
            match found {
                Some((output, _)) => waiting.push(PegIn { outpoint, value: output.value, terms }),
                // A sweep or its owner has spent it.
                None => self.addresses.mark_unsweepable(&outpoint),
            }
        }
        waiting.extend(self.bitcoin.strays());
        let mut seen = BTreeSet::new();
        waiting.retain(|it| it.check_size(&self.limits).is_ok() && seen.insert(it.outpoint));
        if waiting.len() > MAX_PEG_INS {
            // Keep the oldest peg-ins in one half, and the largest of the rest in the other: the
            // oldest may all be too small for the present fees.
            waiting[MAX_PEG_INS / 2..].sort_by_key(|it| Reverse(it.value));
            waiting.truncate(MAX_PEG_INS);
        }
        Ok(waiting)
    }
}

/// Gives signatures to `add`, which returns their signer, until each group has enough. A wrong or repeated
/// one counts as a refusal, so one operator cannot stop the others with it.
pub(crate) fn collect_quorum<T>(
    groups: &[Group],
    own: T,
    request_peers: impl FnOnce(OnResponse<'_, T>),
    mut add: impl FnMut(T) -> Result<XOnlyPublicKey, PeerError>,
) -> Result<(), OperatorError> {
    let (mut signers, mut refusals) = (BTreeSet::new(), Vec::<PeerError>::new());
    let mut on_response = |response: Result<T, PeerError>| {
        match response.and_then(&mut add) {
            Ok(signer) if signers.insert(signer) => {}
            Ok(signer) => refusals.push(format!("{signer} has signed already").into()),
            Err(refusal) => refusals.push(refusal),
        }
        groups.iter().all(|it| it.is_met_by(&signers))
    };
    if !on_response(Ok(own)) {
        request_peers(&mut on_response);
    }
    let Some(index) = groups.iter().position(|it| !it.is_met_by(&signers)) else { return Ok(()) };
    let (signed, absent): (Vec<&XOnlyPublicKey>, _) =
        groups[index].keys().iter().partition(|it| signers.contains(it));
    // The errors have only URLs. With several operator sets, the user also needs the missing keys.
    if index > 0 || signed.len() < signers.len() {
        refusals.extend(absent.iter().map(|key| PeerError::from(format!("{key} has not signed"))));
    }
    let (signed, needed) = (signed.len(), groups[index].threshold());
    Err(OperatorError::Signatures { signed, needed, refusals: PeerErrors(refusals) })
}

/// The rate that most of the refusing operators would sign, as close to `own` as possible. It is only a
/// hint: the proposer's own policy bounds the plan.
fn compromise_fee_rate(own: FeeRate, refusals: impl Iterator<Item = RefusalCode>) -> FeeRate {
    let accepted_range = |code| match code {
        RefusalCode::FeeRate { min_sat_per_kwu: min, max_sat_per_kwu: max } if min <= max => {
            Some(min..=max)
        }
        _ => None,
    };
    let ranges: Vec<_> = refusals.filter_map(accepted_range).collect();
    let own = own.to_sat_per_kwu();
    let ends = ranges.iter().flat_map(|it| [*it.start(), *it.end()]);
    let support = |rate: &u64| ranges.iter().filter(|it| it.contains(rate)).count();
    let best = ends.max_by_key(|rate| (support(rate), Reverse(rate.abs_diff(own))));
    FeeRate::from_sat_per_kwu(best.unwrap_or(own))
}

#[cfg(test)]
mod tests {
    use warpline_peg::Refusal;

    use super::*;

    #[test]
    fn a_second_plan_has_the_rate_that_most_operators_sign() {
        let rate = FeeRate::from_sat_per_kwu;
        let refusal = |&(min, max): &(u64, u64)| {
            RefusalCode::of(&Refusal::FeeRate {
                min: rate(min),
                max: rate(max),
                found: rate(5_000),
            })
        };
        for (ranges, expected) in [
            (vec![], 5_000),
            (vec![(9, 1)], 5_000),
            (vec![(300, 1_500), (300, 4_000)], 1_500),
            (vec![(6_000, 20_000), (7_000, 30_000), (0, 1)], 7_000),
        ] {
            assert_eq!(
                compromise_fee_rate(rate(5_000), ranges.iter().map(refusal)),
                rate(expected)
            );
        }
    }
}
