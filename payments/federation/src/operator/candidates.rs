//! The decisions for which an operator votes, by its own two nodes.

use std::cell::OnceCell;

use alloy_primitives::B256;
use bitcoin::{BlockHash, hashes::Hash as _};
use warpline_chain::split_signature;
use warpline_peg::Anchor;

use crate::{
    certificate::{Certificates, Decision, Validators},
    chain::source::Candidate,
    error::OperatorFailure,
    fault::ChainFault,
    follower::replaced::named_blocks,
    history::{credits::Reorg, operators::change_to},
    verifier::{identity::Identity, trail::Nodes},
    voter::Judge,
};

/// How far a block may be ahead of the operator's clock, in seconds. Followers have the same bound.
const MAX_AHEAD_S: u64 = 15;
/// How far it may be behind, in seconds. Deadlines in contracts follow the time of blocks.
const MAX_AGE_S: u64 = 300;

/// An operator's nodes at one moment.
pub(super) struct Candidates<'a> {
    pub(super) nodes: Nodes<'a>,
    pub(super) earlier: Certificates,
    pub(super) newest: Candidate,
    /// The operator's clock, in seconds since 1970.
    pub(super) time: u64,
    pub(super) reorg: OnceCell<Option<Reorg>>,
}

impl Candidates<'_> {
    /// Checks that a block of the node descends from all final ones, and is neither from the future nor from the past.
    pub(super) fn check(&self, it: &Candidate) -> Result<(), OperatorFailure> {
        let (decided, anchored) =
            (self.earlier.finalized(), self.nodes.bitcoin.history().last_anchor());
        if let Some(lacking) = decided
            .into_iter()
            .chain(anchored)
            .find(|due| due.block >= it.finalized.block && *due != it.finalized)
        {
            return Err(ChainFault::Behind(lacking).into());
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

    /// Whether `decision` is for the block of `it`, and says something new.
    fn fits(&self, decision: &Decision, it: &Candidate) -> bool {
        let decided = self.earlier.finalized();
        decision.finalized == it.candidate
            && (decision.has_change() || it.candidate.block > decided.map_or(0, |it| it.block))
            && self.check(it).is_ok()
            // Without a decided block, nothing else shows that the node has this peg's chain.
            && (decided == Some(it.finalized) || Identity::check(self.nodes, &it.candidate, None).is_ok())
    }

    /// The operators that the contract names after `block`, unless they vote already.
    ///
    /// Each decision takes one handover, so that all certificates agree on the number of changes. Only the first one takes
    /// all, because a peg that has moved to version 3 may have lost the groups in between.
    fn successors(&self, block: &Anchor) -> Result<Option<Validators>, OperatorFailure> {
        let (present, peg) = (self.earlier.validators(), self.nodes.bitcoin.present_peg());
        let groups = peg
            .generations()
            .map(|it| Validators { handovers: it.generation(), operators: it.operators().clone() });
        // The contract has only accounts, and Bitcoin has their keys. The newest group comes first.
        let later =
            Vec::from_iter(groups.filter(|it| it.handovers >= present.handovers && it != present));
        for group in &later {
            if self.is_named(group, block)? {
                return Ok(
                    if self.earlier.height() == 0 { Some(group) } else { later.last() }.cloned()
                );
            }
        }
        Ok(None)
    }

    fn is_named(&self, group: &Validators, block: &Anchor) -> Result<bool, OperatorFailure> {
        // The last slot has the number of handovers, which usually decides.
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
        // The operator's status reports a node that fails.
        self.reorg.get_or_init(|| self.find_reorg().ok().flatten())
    }

    /// The stale bitcoin blocks that the final block and its ancestors name, unless a certificate has them.
    fn find_reorg(&self) -> Result<Option<Reorg>, OperatorFailure> {
        let (Nodes { bitcoin, chain }, named) = (self.nodes, self.newest.bitcoin_block);
        let is_known = || bitcoin.history().height_of(named).is_some();
        if is_known() || bitcoin.progress().failure.is_some() {
            return Ok(None);
        }
        let header = bitcoin.node().header(BlockHash::from_byte_array(named.0))?;
        if header.is_none_or(|(height, _)| height > bitcoin.height()) || is_known() {
            return Ok(None);
        }
        let block = |number| {
            Ok::<_, OperatorFailure>(chain.block(number)?.ok_or(ChainFault::Broken(number))?)
        };
        // A block that names the hash zero changes nothing, so it cannot be the base.
        let is_stale =
            |hash: B256| hash.is_zero() || bitcoin.history().height_on_bitcoin(hash).is_none();
        // The search can overshoot the oldest block of a node from a snapshot.
        let oldest = chain.last_missing()? + 1;
        let named = named_blocks(
            self.newest.finalized.block,
            |number| block(number.max(oldest)).map(|it| it.up_to()),
            is_stale,
        )?;
        let Some((first, _)) = named.first() else { return Ok(None) };
        let base = block(first - 1)?.up_to();
        let height = bitcoin.history().height_on_bitcoin(base).ok_or(ChainFault::Broken(*first))?
            + u32::from(!base.is_zero());
        let stale = named.iter().filter(|(_, hash)| !hash.is_zero()).map(|(number, hash)| {
            block(*number).map(|it| (*hash, split_signature(&it.withdrawals).0.to_vec()))
        });
        Ok(Some(Reorg { base, height, stale: stale.collect::<Result<_, _>>()? }))
    }
}

impl Judge for Candidates<'_> {
    fn proposal(&self) -> Option<Decision> {
        let decision = Decision {
            finalized: self.newest.candidate,
            validators: self.successors(&self.newest.candidate).ok()?,
            reorg: self.reorg().clone(),
        };
        self.fits(&decision, &self.newest).then_some(decision)
    }

    fn approves(&self, decision: &Decision) -> bool {
        let candidate = match decision.finalized.block {
            number if number < self.newest.candidate.block => {
                self.nodes.chain.candidate(Some(number))
            }
            _ => Ok(self.newest),
        };
        candidate.is_ok_and(|it| self.fits(decision, &it))
            && self.successors(&decision.finalized).is_ok_and(|it| it == decision.validators)
            && (decision.reorg.is_none() || decision.reorg == *self.reorg())
    }
}

/// An operator whose node is away still votes against each new value, so that the rounds of the others go on.
impl Judge for Option<Candidates<'_>> {
    fn proposal(&self) -> Option<Decision> {
        self.as_ref()?.proposal()
    }

    fn approves(&self, decision: &Decision) -> bool {
        self.as_ref().is_some_and(|it| it.approves(decision))
    }
}
