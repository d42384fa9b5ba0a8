//! Proposes and validates the values of the finality consensus, from an operator's bitcoin node and
//! sidechain node.
//!
//! Each value is a [decision](crate::certificate::Decision) that finalizes a
//! [candidate](crate::chain::source::Candidate).

use std::cell::OnceCell;

use alloy_primitives::B256;
use bitcoin::{BlockHash, hashes::Hash as _};
use warpline_chain::split_signature;
use warpline_peg::Anchor;

use super::lateness::Objection;
use crate::{
    certificate::{Certificates, Decision, Reorg, Validators},
    chain::source::Candidate,
    error::OperatorError,
    fault::ChainFault,
    follower::replaced::referenced_blocks,
    history::operators::change_to,
    verifier::{identity::Identity, walk::Nodes},
    voter::DecisionSource,
};

/// How far a block may be ahead of the operator's clock, in seconds. Followers have the same bound.
const MAX_AHEAD_S: u64 = 15;
/// How far it may be behind, in seconds. Deadlines in contracts follow the time of blocks.
const MAX_AGE_S: u64 = 300;

/// An operator's nodes at one moment.
pub(super) struct Candidates<'a> {
    pub(super) nodes: Nodes<'a>,
    pub(super) certificates: Certificates,
    pub(super) newest: Candidate,
    /// The operator's clock, in seconds since 1970.
    pub(super) time: u64,
    pub(super) objection: Option<Objection>,
    pub(super) reorg: OnceCell<Option<Reorg>>,
}

impl Candidates<'_> {
    /// Checks that the node's candidate descends from all finalized blocks and from no refused one,
    /// and that its timestamp is close to the operator's clock.
    pub(super) fn check(&self, it: &Candidate) -> Result<(), OperatorError> {
        let (decided, anchored) =
            (self.certificates.finalized(), self.nodes.bitcoin.history().last_anchor());
        if let Some(missing) = decided
            .into_iter()
            .chain(anchored)
            .find(|due| due.block >= it.finalized.block && *due != it.finalized)
        {
            return Err(ChainFault::Behind(missing).into());
        }
        if let Some(late) =
            self.objection.filter(|late| late.is_firm && late.block <= it.candidate.block)
        {
            return Err(ChainFault::Late(late.block).into());
        }
        let age_s = self.time.saturating_sub(it.timestamp);
        match it.timestamp.saturating_sub(self.time) {
            _ if age_s > MAX_AGE_S && it.candidate != it.finalized => {
                Err(ChainFault::Past { block: it.candidate.block, age_s }.into())
            }
            ..=MAX_AHEAD_S => Ok(()),
            ahead_s => Err(ChainFault::Future { block: it.candidate.block, ahead_s }.into()),
        }
    }

    /// Whether `decision` finalizes the valid candidate `it`, and advances finality, changes the
    /// epoch, or repeats the last decision because of a late block.
    fn is_valid_for(&self, decision: &Decision, it: &Candidate) -> bool {
        let decided = self.certificates.finalized();
        let is_repetition = self.objection.is_some() && decided == Some(it.candidate);
        decision.finalized == it.candidate
            && (decision.has_change() || is_repetition || it.candidate.block > decided.map_or(0, |it| it.block))
            && self.check(it).is_ok()
            // A node that has the last decided block is on this peg's chain. For any other node,
            // check the chain id, the genesis block and the contract.
            && (decided == Some(it.finalized) || Identity::check(self.nodes, &it.candidate, None).is_ok())
    }

    /// The next validator set, if the peg contract has other operators after `block`.
    ///
    /// Each decision applies one handover, so that all certificates agree on the epoch. Only the
    /// first decision jumps to the newest set: after an upgrade to version 3, the sets in between
    /// may be offline.
    fn successors(&self, block: &Anchor) -> Result<Option<Validators>, OperatorError> {
        let (present, peg) = (self.certificates.validators(), self.nodes.bitcoin.present_peg());
        let groups = peg
            .generations()
            .map(|it| Validators { handovers: it.generation(), operators: it.operators().clone() });
        // The contract stores only addresses, so the public keys come from the handovers on
        // Bitcoin. `later` has the newest set first.
        let later =
            Vec::from_iter(groups.filter(|it| it.handovers >= present.handovers && it != present));
        for group in &later {
            if self.is_in_contract(group, block)? {
                return Ok(if self.certificates.height() == 0 {
                    Some(group)
                } else {
                    later.last()
                }
                .cloned());
            }
        }
        Ok(None)
    }

    fn is_in_contract(&self, group: &Validators, block: &Anchor) -> Result<bool, OperatorError> {
        // Start with the last slot, the handover count, which is the most likely to differ.
        for (slot, value) in
            Vec::from_iter(change_to(group.handovers, &group.operators).storage()).into_iter().rev()
        {
            if self.nodes.chain.slot(slot, block)? != value {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn reorg(&self) -> &Option<Reorg> {
        // The error can be dropped here, because the operator's status reports a failing node.
        self.reorg.get_or_init(|| self.find_reorg().ok().flatten())
    }

    /// The deep Bitcoin reorg that finalized blocks are affected by, unless a certificate has it
    /// already.
    fn find_reorg(&self) -> Result<Option<Reorg>, OperatorError> {
        let (Nodes { bitcoin, chain }, referenced) = (self.nodes, self.newest.bitcoin_block);
        let is_known = || bitcoin.history().height_of(referenced).is_some();
        if is_known() || bitcoin.progress().failure.is_some() {
            return Ok(None);
        }
        let header = bitcoin.node().header(BlockHash::from_byte_array(referenced.0))?;
        if header.is_none_or(|(height, _)| height > bitcoin.height()) || is_known() {
            return Ok(None);
        }
        let block = |number| {
            Ok::<_, OperatorError>(chain.block(number)?.ok_or(ChainFault::Broken(number))?)
        };
        // The zero hash references no bitcoin block, so it cannot be the reorg's base.
        let is_stale =
            |hash: B256| hash.is_zero() || bitcoin.history().height_on_bitcoin(hash).is_none();
        // The search can overshoot the oldest block of a node from a snapshot.
        let oldest = chain.last_missing_block()? + 1;
        let referenced = referenced_blocks(
            self.newest.finalized.block,
            |number| block(number.max(oldest)).map(|it| it.up_to()),
            is_stale,
        )?;
        let Some((first, _)) = referenced.first() else { return Ok(None) };
        let base = block(first - 1)?.up_to();
        let height = bitcoin.history().height_on_bitcoin(base).ok_or(ChainFault::Broken(*first))?
            + u32::from(!base.is_zero());
        let stale = referenced.iter().filter(|(_, hash)| !hash.is_zero()).map(|(number, hash)| {
            block(*number).map(|it| (*hash, split_signature(&it.withdrawals).0.to_vec()))
        });
        Ok(Some(Reorg { base, height, stale: stale.collect::<Result<_, _>>()? }))
    }
}

impl DecisionSource for Candidates<'_> {
    fn proposal(&self) -> Option<Decision> {
        let it = match self.objection {
            Some(Objection { is_firm: true, is_due: false, .. }) => return None,
            Some(Objection { is_firm: true, .. }) => {
                self.nodes.chain.candidate(Some(self.newest.finalized.block)).ok()?
            }
            _ => self.newest,
        };
        let decision = Decision {
            finalized: it.candidate,
            validators: self.successors(&it.candidate).ok()?,
            reorg: self.reorg().clone(),
        };
        self.is_valid_for(&decision, &it).then_some(decision)
    }

    fn approves(&self, decision: &Decision) -> bool {
        let candidate = match decision.finalized.block {
            number if number < self.newest.candidate.block => {
                self.nodes.chain.candidate(Some(number))
            }
            _ => Ok(self.newest),
        };
        candidate.is_ok_and(|it| self.is_valid_for(decision, &it))
            && self.successors(&decision.finalized).is_ok_and(|it| it == decision.validators)
            && (decision.reorg.is_none() || decision.reorg == *self.reorg())
    }
}

/// An operator whose node is down still votes nil, so that the rounds of the others advance.
impl DecisionSource for Option<Candidates<'_>> {
    fn proposal(&self) -> Option<Decision> {
        self.as_ref()?.proposal()
    }

    fn approves(&self, decision: &Decision) -> bool {
        self.as_ref().is_some_and(|it| it.approves(decision))
    }
}
