//! The production operators meet a sequencer that stalls for hours after a block with a payment.
//!
//! They certify a repetition of the last decision. A real node then removes the later blocks, which
//! [`World::obey_repetition`] imitates.

use std::sync::Arc;

use warpline_peg::Version;

use super::{
    event_log::EventLog,
    ledger::{Block, Transaction},
    users::USERS,
    world::{MACHINES, World},
};
use crate::operator::lateness::LATE_S;

/// The validators are the first three machines, and two must sign.
const VALIDATORS: usize = 3;
const HOURS: u64 = LATE_S + 600;

impl World {
    fn working() -> Self {
        let mut worlds = (0..).map(|seed| Self::new(Version::V3, seed, None, EventLog::default()));
        let mut world = worlds.find(|it| it.options.description.rules().is_countersigned).unwrap();
        assert!(world.finalizes_within(8));
        world
    }

    fn head(&self) -> Arc<Block> {
        Arc::clone(&self.nodes[self.sequencer].disk.head)
    }

    /// Lets the sequencer make a block that no other node gets for now.
    fn hide_block(&mut self, has_payment: bool) -> Arc<Block> {
        if has_payment {
            self.send(Transaction { from: USERS[0], to: USERS[1], ..Default::default() });
        }
        self.machines[self.sequencer].is_partitioned = true;
        self.step().unwrap();
        self.head()
    }

    /// Lets time pass in which only the operators work. Then the sequencer is back.
    fn stall(&mut self, seconds: u64) {
        // The operators' monotonic clock runs four times as fast as `now`.
        for _ in 0..seconds / 60 {
            self.now += 60;
            self.connect_operators();
            self.run_votes().unwrap();
        }
        self.machines[self.sequencer].is_partitioned = false;
    }

    fn restart_operator(&mut self, at: usize) {
        self.signers[at].start(&self.options.description);
    }

    /// Restarts an operator without its file `signer.stall`.
    fn make_forget(&mut self, at: usize) {
        self.signers[at].stop();
        self.signers[at].folder.stall = None;
        self.restart_operator(at);
    }

    fn height(&self) -> u64 {
        self.nodes[self.sequencer].countersigned().unwrap().certificates.read().height()
    }

    /// Whether a block after the present head becomes final within so many steps.
    fn finalizes_within(&mut self, steps: u32) -> bool {
        let (head, sequencer) = (self.head().number(), self.sequencer);
        (0..steps).any(|_| {
            self.step().unwrap();
            self.nodes[sequencer].finalized().number() > head
        })
    }

    fn await_repetition(&mut self) {
        let height = self.height();
        assert!(!self.finalizes_within(5), "a late block is final");
        assert!(self.height() > height, "the operators repeat no decision");
    }

    fn obey_repetition(&mut self) {
        for node in self.nodes.iter_mut().take(MACHINES) {
            let block = node.finalized();
            let disk = &mut node.disk;
            disk.observed.head = Arc::clone(&block);
            disk.abandoned_heads.push(std::mem::replace(&mut disk.head, block));
        }
    }
}

#[test]
fn a_payment_that_appears_hours_late_never_becomes_final() {
    let mut world = World::working();
    let hidden = world.hide_block(true);
    world.stall(HOURS);
    world.await_repetition();
    // A sequencer of an older release ignores the repetition. The operators stay firm for longer than their patience.
    assert!(!world.finalizes_within(40));
    world.obey_repetition();
    assert!(world.finalizes_within(5));
    assert!(!world.head().contains(&hidden));
}

#[test]
fn a_short_stall_or_an_empty_block_discards_nothing() {
    for (has_payment, seconds) in [(true, LATE_S - 600), (false, HOURS)] {
        let mut world = World::working();
        world.hide_block(has_payment);
        world.stall(seconds);
        let height = world.height();
        assert!(world.finalizes_within(2));
        assert!(world.height() <= height + 2);
    }
}

#[test]
fn an_outage_of_the_operators_discards_nothing() {
    // The processes either restart, or wake up with their memory.
    for restarts in [true, false] {
        let mut world = World::working();
        world.hide_block(true);
        world.now += HOURS;
        (0..VALIDATORS).filter(|_| restarts).for_each(|at| world.restart_operator(at));
        // Their first polls find nodes that have not caught up yet.
        world.stall(120);
        assert!(world.finalizes_within(3));
    }
}

#[test]
fn operators_that_have_seen_a_stall_refuse_its_block_after_an_outage() {
    for (restarts, outage_s) in [(true, 0), (true, 5 * HOURS), (false, 5 * HOURS)] {
        let mut world = World::working();
        let hidden = world.hide_block(true);
        world.stall(HOURS);
        world.now += outage_s;
        // The second restart finds nodes that have the late block already.
        for _ in 0..2 {
            (0..VALIDATORS).filter(|_| restarts).for_each(|at| world.restart_operator(at));
            assert!(!world.finalizes_within(20), "a late block is final");
        }
        world.obey_repetition();
        assert!(world.finalizes_within(5));
        assert!(!world.head().contains(&hidden));
    }
}

#[test]
fn a_quorum_refuses_a_late_block_although_one_operator_has_forgotten_the_stall() {
    let mut world = World::working();
    world.hide_block(true);
    world.stall(HOURS);
    world.make_forget(0);
    world.await_repetition();
    assert!(!world.finalizes_within(40));
    // This is the manual's way to keep the late blocks.
    world.make_forget(1);
    assert!(world.finalizes_within(10));
}

/// An operator that has forgotten the stall votes like one of an older release.
#[test]
fn an_operator_gives_way_if_no_quorum_refuses_the_block() {
    let mut world = World::working();
    let hidden = world.hide_block(true);
    world.stall(HOURS);
    world.make_forget(0);
    world.machines[1].is_partitioned = true;
    let height = world.height();
    assert!(!world.finalizes_within(20));
    assert_eq!(world.height(), height, "one operator has discarded a block");
    assert!(world.finalizes_within(40));
    assert!(world.nodes[world.sequencer].finalized().contains(&hidden));
}
