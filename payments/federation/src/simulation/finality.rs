//! What version 3 of a peg adds to a run: votes, certificates, the tolerance for faults, and its few repairs.

use std::{sync::Arc, time::Duration};

use alloy_primitives::B256;
use warpline_node::peg::Refusal;

use super::{
    ledger::Block,
    node::{Branch, Disk},
    operators::SIGNERS,
    oracle::{Violation, require},
    world::{MACHINES, World},
};

/// The exchanges of ballots in one step.
const TICKS: u64 = 10;
const TICK_MS: u64 = 400;

#[derive(Default)]
pub(super) struct Finality {
    /// The newest block that any program has called final.
    pub(super) block: Option<Arc<Block>>,
    /// The machine that has last lost a disk, and the highest number of any block on it.
    loss: Option<(usize, u64)>,
    /// The final block at the people's last look, and the number of looks since it has changed.
    seen: (B256, u32),
}

impl World {
    /// Lets the operators vote, and each node exchange certificates with the maker.
    pub(super) fn run_votes(&mut self) -> Result<(), Violation> {
        for tick in 0..TICKS {
            let now = Duration::from_millis((self.now * TICKS + tick) * TICK_MS);
            let mut is_voting = false;
            for at in 0..SIGNERS {
                is_voting |= self.run_vote(at, now)?;
            }
            if !is_voting {
                break;
            }
        }
        for at in (0..MACHINES).chain(0..MACHINES) {
            if self.shown.is_none()
                && self.is_connected(at, self.maker)
                && !self.is_delayed()
                && let (Some(own), Some(maker)) =
                    (self.nodes[at].countersigned(), self.nodes[self.maker].countersigned())
            {
                for (from, to) in [(&own, &maker), (&maker, &own)] {
                    let certificates = from.certificates.read().after(0).to_vec();
                    to.certify(&certificates).unwrap();
                }
            }
            let node = &mut self.nodes[at];
            if node.countersigned().is_some() {
                node.guard.note_anchor(&Branch(&node.disk.head)).unwrap();
                let block = node.finalized();
                self.note_final(block.hash)?;
                self.nodes[at].disk.witness.keep(&block)?;
            }
        }
        Ok(())
    }

    fn run_vote(&mut self, at: usize, now: Duration) -> Result<bool, Violation> {
        let votes = |world: &Self, at: usize| {
            world.signers[at]
                .operator
                .clone()
                .filter(|it| it.bitcoin.description().is_countersigned())
        };
        let Some(operator) = votes(self, at) else { return Ok(false) };
        for peer in (0..SIGNERS).filter(|it| *it != at) {
            if let Some(other) =
                votes(self, peer).filter(|_| self.is_connected(at, peer) && !self.is_delayed())
            {
                operator
                    .countersigner
                    .mailbox
                    .put(peer.to_string(), other.countersigner.mailbox.state_after(0, false));
            }
        }
        if let Err(error) = operator.countersign(now, self.time_at(at))
            && let Some(fault) = error.fault()
        {
            self.journal.count("voter", at, fault);
        }
        let voter = operator.countersigner.voter.lock();
        voter.certificates().finalized().map_or(Ok(()), |it| self.note_final(it.hash.into()))?;
        Ok(voter.is_voting())
    }

    /// Checks that all final blocks are on one branch, and that none is from the future.
    fn note_final(&mut self, hash: B256) -> Result<(), Violation> {
        let block = &self.oracle.blocks[&hash];
        let last = self.finality.block.get_or_insert_with(|| Arc::clone(block));
        if !last.contains(block) {
            require(block.contains(last), Violation::FinalBlockLeft)?;
            self.journal.note(format_args!("  {block:?} is final"));
            *last = Arc::clone(block);
        }
        require(block.header.timestamp <= self.now + 15, Violation::FutureBlock)
    }

    /// Whether a machine may lose a disk. Another one may do so when this one has a later final block again.
    pub(super) fn tolerates_loss(&mut self, at: usize) -> bool {
        let is_mended = |(last, number): (usize, u64)| {
            last == at
                || self.nodes[last]
                    .guard
                    .record()
                    .final_block()
                    .is_some_and(|it| it.number > number)
        };
        let is_tolerated = self.finality.loss.is_none_or(is_mended);
        if is_tolerated {
            let highest = self
                .nodes
                .iter()
                .map(|it| it.disk.head.number())
                .chain(self.finality.loss.map(|it| it.1))
                .max();
            self.finality.loss = Some((at, highest.unwrap()));
        }
        is_tolerated
    }

    /// The steps of `docs/sidechain/repair.md`. None brings a lost block back.
    pub(super) fn mend_finality(&mut self) {
        for at in 0..MACHINES {
            if matches!(self.conditions[at].refusal, Some(Refusal::Description(_))) {
                self.start_anew(
                    at,
                    if at == self.maker {
                        "procedure NewSequencer"
                    } else {
                        "procedure EmptyAfterWrongDescription"
                    },
                );
            }
        }
        let Some(block) = self.finality.block.clone() else { return };
        let (hash, looks) = &mut self.finality.seen;
        (*hash, *looks) = (block.hash, if *hash == block.hash { *looks + 1 } else { 0 });
        let head = &self.nodes[self.maker].disk.head;
        // Bitcoin has replaced a block that only the maker has seen.
        let is_astray =
            self.names_replaced_block(self.maker) && head.credits().up_to != block.credits().up_to;
        match self.finality.seen.1 {
            2 if is_astray
                && self.nodes.iter().filter(|it| it.disk.head.contains(&block)).count() > 1 =>
            {
                self.start_anew(self.maker, "procedure NewSequencer")
            }
            5.. => self.list_replaced_blocks(),
            _ => {}
        }
    }

    fn start_anew(&mut self, at: usize, procedure: &str) {
        self.journal.add(procedure, 1);
        self.journal.note(format_args!("  {procedure} at {at}"));
        self.nodes[at].stop();
        self.nodes[at].disk = Disk::new(&self.genesis);
        self.restart(at);
    }
}
