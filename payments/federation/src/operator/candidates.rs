//! The decisions for which an operator votes, by its own two nodes.

use std::cell::OnceCell;

use alloy_primitives::B256;
use bitcoin::{BlockHash, hashes::Hash as _};
use warpline_chain::split_signature;

use crate::{
    certificate::{Certificates, Decision, Validators},
    chain::source::Candidate,
    error::OperatorFailure,
    fault::ChainFault,
    follower::replaced::named_blocks,
    history::credits::Reorg,
    verifier::{identity::Identity, trail::Nodes},
    voter::Judge,
};

/// How far a block may be ahead of the operator's clock, in seconds. Followers have the same bound.
const MAX_AHEAD_S: u64 = 15;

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
    /// Checks that a block of the node descends from all final ones, and is not from the future.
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
        match it.timestamp.saturating_sub(self.time) {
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

    /// The operators of the last confirmed handover, unless they vote already.
    fn successors(&self) -> Option<Validators> {
        let (history, present) = (self.nodes.bitcoin.history(), self.earlier.validators());
        let peg = history.deposit_peg();
        let next = Validators { handovers: peg.generation(), operators: peg.operators().clone() };
        (next.handovers >= present.handovers && next != *present).then_some(next)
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
        let named = named_blocks(
            self.newest.finalized.block,
            |number| block(number).map(|it| it.up_to()),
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
            validators: self.successors(),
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
            && (decision.validators.is_none() || decision.validators == self.successors())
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
