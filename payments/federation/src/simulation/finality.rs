//! Simulates the Tendermint finality of a version 3 peg: votes, commit certificates, the limit on
//! disk losses, and manual repairs. Each node's guard tracks its final block.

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
    /// The machine that has last lost a disk, and an upper bound for the block numbers that were on
    /// that disk.
    loss: Option<(usize, u64)>,
    /// The finalized block at the last repair check, and the number of checks since it has changed.
    last_check: (B256, u32),
}

impl World {
    /// Lets the operators vote, and each node exchange certificates with the sequencer.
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
            if self.hostile_heads.is_none()
                && self.is_connected(at, self.sequencer)
                && !self.is_delayed()
                && let (Some(own), Some(sequencer)) =
                    (self.nodes[at].countersigned(), self.nodes[self.sequencer].countersigned())
            {
                for (from, to) in [(&own, &sequencer), (&sequencer, &own)] {
                    let certificates = from.certificates.read().after(0).to_vec();
                    to.certify(&certificates).unwrap();
                }
            }
            let node = &mut self.nodes[at];
            if node.countersigned().is_some() {
                node.guard.note_anchor(&Branch(&node.disk.head)).unwrap();
                let block = node.finalized();
                self.note_final(block.hash)?;
                self.nodes[at].disk.observed.keep(&block)?;
            }
        }
        Ok(())
    }

    fn run_vote(&mut self, at: usize, now: Duration) -> Result<bool, Violation> {
        let voting_operator = |world: &Self, at: usize| {
            world.signers[at]
                .operator
                .clone()
                .filter(|it| it.bitcoin.description().rules().is_countersigned)
        };
        let Some(operator) = voting_operator(self, at) else { return Ok(false) };
        for peer in (0..SIGNERS).filter(|it| *it != at) {
            if let Some(other) = voting_operator(self, peer)
                .filter(|_| self.is_connected(at, peer) && !self.is_delayed())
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
            self.event_log.count("voter", at, fault);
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
            self.event_log.note(format_args!("  {block:?} is final"));
            *last = Arc::clone(block);
        }
        require(block.header.timestamp <= self.now + 15, Violation::FutureBlock)
    }

    /// Whether a machine may lose its disk. The fault model allows one loss at a time: the previous
    /// machine must first finalize a later block.
    pub(super) fn tolerates_loss(&mut self, at: usize) -> bool {
        let has_recovered = |(last, number): (usize, u64)| {
            last == at
                || self.nodes[last]
                    .guard
                    .record()
                    .final_block()
                    .is_some_and(|it| it.number > number)
        };
        let is_tolerated = self.finality.loss.is_none_or(has_recovered);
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
    pub(super) fn repair_finality(&mut self) {
        for at in 0..MACHINES {
            if matches!(self.machines[at].refusal, Some(Refusal::Description(_))) {
                self.wipe_and_restart(
                    at,
                    if at == self.sequencer {
                        "procedure NewSequencer"
                    } else {
                        "procedure EmptyAfterWrongDescription"
                    },
                );
            }
        }
        let Some(block) = self.finality.block.clone() else { return };
        let (hash, stalled_checks) = &mut self.finality.last_check;
        (*hash, *stalled_checks) =
            (block.hash, if *hash == block.hash { *stalled_checks + 1 } else { 0 });
        let head = &self.nodes[self.sequencer].disk.head;
        // The sequencer's head references a reorged bitcoin block, and the final block references
        // another one.
        let is_on_stale_branch = self.names_replaced_block(self.sequencer)
            && head.credits().up_to != block.credits().up_to;
        match self.finality.last_check.1 {
            2 if is_on_stale_branch
                && self.nodes.iter().filter(|it| it.disk.head.contains(&block)).count() > 1 =>
            {
                self.wipe_and_restart(self.sequencer, "procedure NewSequencer")
            }
            5.. => self.list_replaced_blocks(),
            _ => {}
        }
    }

    fn wipe_and_restart(&mut self, at: usize, procedure: &str) {
        self.event_log.add(procedure, 1);
        self.event_log.note(format_args!("  {procedure} at {at}"));
        self.nodes[at].stop();
        self.nodes[at].disk = Disk::new(&self.genesis);
        self.restart(at);
    }
}
