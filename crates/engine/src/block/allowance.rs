//! The gas that the speculation of a block may waste.
//!
//! Nobody pays for a discarded execution. So speculation draws its gas from an allowance, and only the commit of its
//! result pays that gas back. At any time:
//!
//! ```text
//! allowance = undrawn + held by workers + spent on uncommitted results + discarded
//! ```
//!
//! The gas is that of instructions and precompiles. A worker checks its share before each slice, and the last
//! instruction of a slice can cost more. So the discarded gas exceeds the allowance by at most one instruction for each
//! worker. Without gas, a transaction is left to the commit.
//!
//! A long precompile cannot stop half-way, so the allowance also limits such [`Step`]s. Early in a block, only a proof may
//! start, and it needs a *ticket*. There is one ticket less than there are workers, so one worker stays free to commit.
//! Outdated steps then overlap, and do not delay the commit one after the other.

use std::time::Instant;

use crate::{
    hooks::Hooks,
    sync::atomic::{AtomicI64, Ordering::Relaxed},
    vm::{SLICE, Step},
};

/// A smaller block counts as this much gas, so that each worker can hold some slices.
const LEAST_GAS: u64 = 64 * SLICE;
/// A ticket admits a proof of this many slices at once. That covers a pairing check of six pairs.
const TICKET_SLICES: u64 = 16;
/// Speculation may start a step of this many slices at once, without a ticket.
const SHORT_SLICES: u64 = 4;
/// A longer step may have this much more gas for each microsecond that the block has taken. The slowest precompiles
/// run twice as fast, so an outdated step adds at most half to the block's time.
const GAS_PER_MICROSECOND: u64 = 20;

/// The allowance of one block.
#[derive(Debug)]
pub(crate) struct Allowance {
    /// Relaxed, because it orders nothing else.
    undrawn: AtomicI64,
    /// The gas that the block is said to use.
    stated: u64,
    /// The most gas that the block counts as, if it uses more than is stated.
    limit: u64,
    workers: usize,
    /// The whole allowance. Relaxed, as `undrawn`.
    granted: AtomicI64,
    /// The gas that a worker draws at once, so that few transactions touch `undrawn`.
    portion: i64,
    /// The gas between two checkpoints.
    pub(crate) slice: u64,
    /// The free tickets. A discarded long step makes the count negative. Relaxed, because the count guards no data.
    tickets: AtomicI64,
    gas_per_microsecond: u64,
    started: Instant,
}

/// A worker's gas. A dropped share returns its gas to the allowance.
#[derive(Debug)]
pub(crate) struct Share<'a> {
    pub(crate) allowance: &'a Allowance,
    /// Negative after an instruction that cost more than was left.
    held: i64,
    has_ticket: bool,
}

impl Allowance {
    /// The allowance of a block of `gas`: that much for each two `workers`, rounded up.
    pub(crate) fn new(gas: u64, workers: usize, hooks: &Hooks) -> Self {
        let all = for_workers(gas, workers);
        Self {
            stated: gas,
            limit: gas,
            workers,
            granted: AtomicI64::new(signed(all)),
            undrawn: AtomicI64::new(signed(all)),
            portion: signed(all) / signed(8 * workers as u64),
            slice: hooks.gas(SLICE).max(1),
            gas_per_microsecond: hooks.gas(GAS_PER_MICROSECOND),
            tickets: AtomicI64::new(signed(workers as u64) - 1),
            started: Instant::now(),
        }
    }

    /// This allowance, which may [grow](Self::grows_at) to that of a block of `limit` gas.
    pub(crate) const fn up_to(mut self, limit: u64) -> Self {
        self.limit = limit;
        self
    }

    /// Notes that the block uses at least `gas`. Beyond its stated gas, the block counts as four to eight times as much.
    /// Returns whether the allowance has grown, which happens once for each doubling.
    pub(crate) fn grows_at(&self, gas: u64) -> bool {
        if gas <= self.stated {
            return false;
        }
        let ahead = gas.saturating_mul(4).checked_next_power_of_two().unwrap_or(u64::MAX);
        let all = signed(for_workers(ahead.min(self.limit), self.workers));
        let grow = |granted: i64| (granted < all).then_some(all);
        let Ok(granted) = self.granted.try_update(Relaxed, Relaxed, grow) else { return false };
        self.undrawn.fetch_add(all - granted, Relaxed);
        true
    }

    /// An empty share for a worker.
    pub(crate) const fn share(&self) -> Share<'_> {
        Share { allowance: self, held: 0, has_ticket: false }
    }

    /// Withdraws all tickets if a discarded execution had a long step. `gas` is the gas of its longest step.
    pub(crate) fn note_lost(&self, gas: u64) {
        if gas > SHORT_SLICES * self.slice {
            self.tickets.store(i64::MIN, Relaxed);
        }
    }

    /// Whether a worker with a ticket may start `step`.
    pub(crate) fn admits_with_ticket(&self, step: Step) -> bool {
        self.has_time_for(step.gas, if step.may_be_proof { TICKET_SLICES } else { SHORT_SLICES })
    }

    /// Whether the block has run long enough for a step of `gas`, of which `free` slices do not count.
    fn has_time_for(&self, gas: u64, free: u64) -> bool {
        let beyond = gas.saturating_sub(free * self.slice);
        beyond == 0
            || u128::from(beyond)
                <= self.started.elapsed().as_micros() * u128::from(self.gas_per_microsecond)
    }
}

impl Share<'_> {
    /// Whether speculation may start `step`. The commit, or the end of the block, may have to wait for it.
    ///
    /// An execution that `has_waited` gets no ticket: the step that has just returned one may be outdated.
    pub(crate) fn admits_step(&mut self, step: Step, has_waited: bool) -> bool {
        self.end_step();
        let allowance = self.allowance;
        if allowance.has_time_for(step.gas, SHORT_SLICES) {
            return true;
        }
        let take = |free: i64| (free > 0).then(|| free - 1);
        self.has_ticket = !has_waited
            && allowance.admits_with_ticket(step)
            && allowance.tickets.try_update(Relaxed, Relaxed, take).is_ok();
        self.has_ticket
    }

    /// Returns the ticket of the last step, if it had one.
    pub(crate) fn end_step(&mut self) {
        if std::mem::take(&mut self.has_ticket) {
            self.allowance.tickets.fetch_add(1, Relaxed);
        }
    }

    /// Draws until the worker holds `gas`. Returns `false` if the allowance has too little.
    pub(crate) fn covers(&mut self, gas: u64) -> bool {
        let missing = signed(gas) - self.held;
        if missing <= 0 {
            return true;
        }
        let Allowance { undrawn, portion, .. } = self.allowance;
        let drawn = |left: i64| missing.max(*portion).min(left);
        let draw = |left| (left >= missing).then(|| left - drawn(left));
        undrawn.try_update(Relaxed, Relaxed, draw).map(|left| self.held += drawn(left)).is_ok()
    }

    /// Takes the gas that an execution has spent.
    pub(crate) fn spend(&mut self, gas: u64) {
        self.held -= signed(gas);
    }

    /// Pays back the gas of an execution whose result is committed.
    pub(crate) fn pay_back(&mut self, gas: u64) {
        self.held += signed(gas);
        let Allowance { undrawn, portion, .. } = self.allowance;
        if self.held > 2 * portion {
            undrawn.fetch_add(std::mem::replace(&mut self.held, *portion) - portion, Relaxed);
        }
    }
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        self.allowance.undrawn.fetch_add(self.held, Relaxed);
    }
}

fn for_workers(gas: u64, workers: usize) -> u64 {
    gas.max(LEAST_GAS).saturating_mul(workers.div_ceil(2) as u64)
}

/// `gas`, limited so that sums cannot overflow. A development chain can have any gas limit.
fn signed(gas: u64) -> i64 {
    gas.min(1 << 56).cast_signed()
}

#[cfg(all(test, not(feature = "model")))]
mod tests {
    use super::*;

    #[test]
    fn only_committed_gas_can_be_spent_again() {
        let allowance = Allowance::new(4_000_000, 2, &Hooks::none());
        let [mut one, mut other] = [(); 2].map(|()| allowance.share());
        assert!(!one.covers(4_000_001));
        assert!(one.covers(3_000_000));
        one.spend(3_000_000);
        assert!(!other.covers(1_000_001) && other.covers(1_000_000));
        other.pay_back(3_000_000);
        drop(other);
        assert!(!one.covers(4_000_001) && one.covers(4_000_000));
    }

    #[test]
    fn the_allowance_of_an_understated_block_grows_up_to_its_gas_limit() {
        let allowance = Allowance::new(2_000_000, 2, &Hooks::none()).up_to(9_000_000);
        assert!(!allowance.grows_at(2_000_000) && !allowance.share().covers(2_000_001));
        assert!(allowance.grows_at(2_000_001) && !allowance.grows_at(2_000_002));
        assert!(allowance.share().covers(8_000_004) && !allowance.share().covers(9_000_000));
        assert!(allowance.grows_at(3_000_000) && !allowance.grows_at(u64::MAX));
        assert!(!allowance.share().covers(9_000_001) && allowance.share().covers(9_000_000));
    }

    #[test]
    fn a_worker_in_debt_gets_no_gas() {
        let allowance = Allowance::new(0, 1, &Hooks::none());
        let mut share = allowance.share();
        assert!(share.covers(1));
        share.spend(LEAST_GAS + 1);
        assert!(!share.covers(1));
        drop(share);
        assert!(!allowance.share().covers(1));
    }

    /// A pairing check of six pairs.
    const PROOF: Step = Step { gas: 45_000 + 6 * 34_000, may_be_proof: true };

    /// The allowance of a block that stays young.
    fn without_clock(workers: usize) -> Allowance {
        Allowance { gas_per_microsecond: 0, ..Allowance::new(u64::MAX, workers, &Hooks::none()) }
    }

    #[test]
    fn a_young_block_admits_a_proof_but_no_endless_step() {
        let allowance = Allowance::new(u64::MAX, 64, &Hooks::none());
        assert!(allowance.share().admits_step(PROOF, false));
        assert!(!allowance.share().admits_step(Step { gas: 1 << 50, ..PROOF }, false));
    }

    #[test]
    fn a_ticket_admits_no_hash_that_is_as_long_as_a_proof() {
        let allowance = without_clock(2);
        assert!(allowance.admits_with_ticket(PROOF));
        assert!(!allowance.admits_with_ticket(Step::plain(PROOF.gas)));
        assert!(!allowance.share().admits_step(Step::plain(PROOF.gas), false));
    }

    #[test]
    fn a_lost_long_step_withdraws_all_tickets() {
        let allowance = without_clock(64);
        let mut share = allowance.share();
        for (lost, admits) in [(SLICE, true), (PROOF.gas, false)] {
            allowance.note_lost(lost);
            assert_eq!(share.admits_step(PROOF, false), admits);
        }
    }

    #[test]
    fn one_worker_stays_out_of_long_steps() {
        let allowance = without_clock(3);
        let mut shares = [(); 3].map(|()| allowance.share());
        assert_eq!(shares.each_mut().map(|it| it.admits_step(PROOF, false)), [true, true, false]);
        assert!(shares[2].admits_step(Step::plain(SHORT_SLICES * SLICE), true));
        shares[0].end_step();
        assert!(!shares[2].admits_step(PROOF, true));
        assert!(shares[2].admits_step(PROOF, false));
    }
}
