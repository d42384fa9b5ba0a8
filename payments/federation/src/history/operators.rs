//! The operator sets that have held the [treasury](warpline_peg::Treasury). Each
//! [handover](warpline_peg::Handover) starts a new [generation](warpline_peg::Peg::generation).

use std::sync::Arc;

use warpline_chain::OperatorChange;
use warpline_peg::{FORMER_BLOCKS, Group, HandoverProof, Peg};

use super::History;
use crate::config::account;

/// A handover in a block.
#[derive(Debug)]
pub(super) struct MinedHandover {
    pub(super) height: u32,
    pub(super) proof: HandoverProof,
    /// The peg after it.
    pub(super) peg: Arc<Peg>,
}

impl MinedHandover {
    pub(super) fn change(&self) -> OperatorChange {
        change_to(self.peg.generation(), self.peg.operators())
    }
}

/// The update of the peg contract's operator set for this generation.
pub(crate) fn change_to(generation: u32, operators: &Group) -> OperatorChange {
    let threshold = u8::try_from(operators.threshold()).unwrap_or(u8::MAX);
    OperatorChange::new(generation, threshold, operators.keys().iter().map(account).collect())
}

impl History {
    /// The operators that hold the treasury after the last sweep in a block.
    pub(crate) fn peg(&self) -> &Arc<Peg> {
        self.peg_after(u32::MAX)
    }

    /// The operators that hold the treasury after the sweep with this number.
    pub(crate) fn peg_after(&self, sweep: u32) -> &Arc<Peg> {
        let last = self.sweeps.iter().take(sweep as usize).next_back();
        let generation = last.map_or(0, |it| it.generation);
        self.handovers[..generation].last().map_or(&self.first_peg, |it| &it.peg)
    }

    fn confirmed_handovers(&self) -> impl DoubleEndedIterator<Item = &MinedHandover> {
        self.handovers.iter().filter(|it| Some(it.height) <= self.final_height())
    }

    /// The operators of new deposit addresses: those of the last handover with enough confirmations.
    pub(crate) fn deposit_peg(&self) -> &Arc<Peg> {
        self.confirmed_handovers().next_back().map_or(&self.first_peg, |it| &it.peg)
    }

    /// The handovers that lead to [`deposit_peg`](Self::deposit_peg), oldest first.
    pub(crate) fn proofs(&self) -> Vec<HandoverProof> {
        self.confirmed_handovers().map(|it| it.proof.clone()).collect()
    }

    /// The last height at which sweeps take in deposits to this generation; `None` for the present one.
    pub(crate) fn sweep_deadline_of(&self, generation: u32) -> Option<u32> {
        self.handovers.get(generation as usize).map(|it| it.height.saturating_add(FORMER_BLOCKS))
    }

    /// The generations whose addresses users may pay. They include those of recently reorged
    /// handovers: a user may already have such an address, and the payment can confirm before the
    /// handover confirms again.
    pub(crate) fn watched_generations(&self) -> impl Iterator<Item = &Peg> {
        let is_recent =
            |it: &&MinedHandover| it.height.saturating_add(FORMER_BLOCKS) >= self.next_height();
        self.sweepable_generations()
            .chain(self.reorged_handovers.iter().filter(is_recent).map(|it| &*it.peg))
    }

    /// The generations whose deposit addresses work, newest first.
    pub(crate) fn sweepable_generations(&self) -> impl Iterator<Item = &Peg> {
        let is_open = |it: &&Peg| {
            self.sweep_deadline_of(it.generation())
                .is_none_or(|last| last + 1 >= self.next_height())
        };
        self.peg().generations().take_while(is_open)
    }
}
