//! Decides whether a running transaction continues: at each read, and at each [checkpoint](crate::vm::Checkpoint).
//!
//! An execution on outdated values can compute until its gas ends. After its [youth](YOUTH), these rules keep it from
//! delaying the commit:
//!
//! 1. A suspected execution compares its slots.
//! 2. An execution has its *turn* when all earlier transactions are committed. It then compares all that it has read,
//!    because suspicion is only a hint, and covers no balances. It ends if it no longer fits into the block.
//! 3. Before its turn, it starts a long precompile or hash only if the [allowance](crate::block::allowance) admits it.
//! 4. While it is long, other workers commit in its place. If they are all busy too, it gives up and commits.
//! 5. It lets earlier transactions have its permit.

use std::time::{Duration, Instant};

use smallvec::SmallVec;
use warpline_primitives::StateSource;

use super::WorkerDb;
use crate::{
    BalanceUse,
    block::position::{TxIndex, Version},
    hooks::Site,
    parallel::{
        memory::{AccountRead, Changed, SlotRead},
        mode::{Interrupted, Interruption, Mode},
    },
    sync,
    vm::{Checkpoint, SLICE, Supervisor},
};

/// An execution is long from this many slices on.
const LONG_SLICES: u64 = 4;
/// For this time, an execution needs only gas for its next slice. Most transactions end sooner, and the other checks would
/// draw the scheduler's cache lines from core to core.
const YOUTH: Duration = Duration::from_micros(if cfg!(feature = "model") { 0 } else { 100 });
/// The least gas for which a long execution lets the commit wait for another worker. Most transactions end sooner.
const PATIENCE: u64 = 16 * SLICE;
/// The most accounts that an execution compares again at each checkpoint of its turn.
const MAX_SHIFTED: usize = 16;

/// What the checkpoints of one execution have found.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The gas that instructions and precompiles have spent.
    gas: u64,
    /// The naps before long steps. Each counts as a slice against the execution's patience.
    naps: u64,
    is_long: bool,
    /// The start of a [young](YOUTH) execution.
    young_since: Option<Instant>,
    /// The most gas that a checkpoint has granted.
    longest_step: u64,
    /// The next transaction to commit, while no worker commits it, and the gas at which the execution gives up for it.
    neglected: Option<(TxIndex, u64)>,
    /// The number of account reads that were compared in the execution's turn; `None` before.
    compared: Option<usize>,
    /// The number of slot reads, and the length of the recorded program, at the last comparison.
    compared_slots: usize,
    compared_steps: usize,
    /// The compared reads whose balance is not the final one. The execution may still come to depend on it.
    shifted: SmallVec<usize, 4>,
    /// The time that the execution has waited to start long steps.
    pub(super) waited: Duration,
}

impl<S: StateSource> WorkerDb<'_, S> {
    /// The link from an EVM's checkpoints to its database.
    pub(crate) fn supervisor(&self) -> Supervisor<Self> {
        Supervisor {
            slice: self.share.allowance.slice,
            check: Self::check,
            count: Self::count,
            recorder: Some(|db| &mut db.recorder),
        }
    }

    /// Whether the allowance has gas for the first slice of a speculative execution.
    pub(crate) fn can_speculate(&mut self) -> bool {
        self.share.covers(self.share.allowance.slice)
    }

    /// Pays the gas of a committed speculative execution back to the allowance.
    pub(crate) fn pay_back(&mut self, gas: u64) {
        self.share.pay_back(gas);
    }

    /// Notes the start of the execution. A seeded schedule has no youth.
    pub(crate) fn started_at(&mut self, start: Instant) {
        self.progress.young_since = (!self.scheduler.hooks.is_seeded()).then_some(start);
    }

    /// Ends the execution that [`start`](Self::start) has prepared.
    pub(crate) fn end(&mut self) {
        if std::mem::take(&mut self.progress.is_long) {
            self.scheduler.end_long();
            if let Some(Interruption::Outdated(_) | Interruption::CommitIsDue) = self.interruption {
                self.share.allowance.note_lost(self.progress.longest_step);
            }
            self.share.end_step();
        }
    }

    /// The gas that the execution has spent on instructions and precompiles.
    pub(crate) const fn computed_gas(&self) -> u64 {
        self.progress.gas
    }

    fn count(&mut self, gas: u64) {
        self.progress.gas += gas;
        if !matches!(self.mode, Mode::Final(_)) {
            self.share.spend(gas);
        }
    }

    fn check(&mut self, at: &Checkpoint<'_>) -> Result<(), Interrupted> {
        if let Mode::Final(_) = self.mode {
            // After refunds, or without its state gas, at least half of this gas counts for the block.
            if self.share.allowance.grows_at(self.progress.gas / 2) {
                self.scheduler.offer_again();
            }
            return self.check_halted();
        }
        self.progress.young_since.take_if(|start| at.step.gas > SLICE || start.elapsed() >= YOUTH);
        if self.progress.young_since.is_none() {
            self.give_way(at)?;
        }
        if self.share.covers(at.step.gas) {
            Ok(())
        } else {
            self.interrupt(Interruption::AwaitsCommit)
        }
    }

    /// Applies the rules of this module to an execution that is not final.
    fn give_way(&mut self, at: &Checkpoint<'_>) -> Result<(), Interrupted> {
        let allowance = self.share.allowance;
        let is_long = self.progress.gas.saturating_add(at.step.gas) > LONG_SLICES * allowance.slice;
        if is_long && !self.progress.is_long {
            self.progress.is_long = true;
            self.scheduler.begin_long();
        }
        let is_speculative = self.mode == Mode::Speculative;
        self.parent.give_way(if is_speculative { self.version } else { Version(u32::MAX) });
        loop {
            if self.has_turn(at)? {
                self.share.end_step();
                break;
            }
            if self.share.admits_step(at.step, self.progress.naps > 0) {
                break;
            }
            if !is_speculative {
                return self.interrupt(Interruption::Halted);
            }
            let start = Instant::now();
            self.parent.without_permit(sync::nap);
            self.progress.waited += start.elapsed();
            self.progress.naps += 1;
        }
        self.progress.longest_step = self.progress.longest_step.max(at.step.gas);
        Ok(())
    }

    /// Interrupts the execution if it should end. Otherwise returns whether it has its turn. It has then taken the same
    /// path as an execution on final values.
    fn has_turn(&mut self, at: &Checkpoint<'_>) -> Result<bool, Interrupted> {
        self.scheduler.hooks.at(Site::Checkpoint, self.version);
        self.check_halted()?;
        self.check_outdated()?;
        if self.mode != Mode::Speculative || self.scheduler.last_final().next() != self.version {
            return self.check_commit().map(|()| false);
        }
        if self.scheduler.is_unfit(self.version) {
            return self.interrupt(Interruption::CommitIsDue);
        }
        match self.compare(at) {
            Ok(()) => Ok(true),
            Err(changed) => self.interrupt(Interruption::Outdated(changed)),
        }
    }

    /// Compares the reads so far with the final values. Slots that the execution reads in its turn are final, unless they come
    /// from a copy. While it has such an input, each new guard can fail.
    fn compare(&mut self, at: &Checkpoint<'_>) -> Result<(), Changed> {
        let unchecked = self.progress.compared_slots..;
        let is_recorded = |read: &SlotRead| read.sharing.is_recorded();
        let has_new_copy = self.reads.slots[unchecked].iter().any(is_recorded);
        let program = self.recorder.program().len();
        if self.progress.compared.is_none()
            || has_new_copy
            || program != self.progress.compared_steps
        {
            self.validate_slots()?;
        }
        self.progress.compared_slots = self.reads.slots.len();
        self.progress.compared_steps = program;
        let Self { memory, reads, progress, version, beneficiary, plain_nonces, .. } = self;
        let new =
            progress.compared.replace(reads.accounts.len()).unwrap_or(0)..reads.accounts.len();
        for index in std::mem::take(&mut progress.shifted).into_iter().chain(new) {
            let mut read: AccountRead = reads.accounts[index];
            if let Some(account) = at.journal.get(&read.address) {
                read.note(at.balances, account, *plain_nonces);
            }
            let shift = memory.validate_account(&read, *version, |_, now| now);
            let shift = shift.ok_or(Changed::Account)?;
            // The memory lacks the fees that the beneficiary is owed.
            let lacks_fees = read.address == *beneficiary;
            if lacks_fees && read.balance == BalanceUse::Exact {
                return Err(Changed::Account);
            }
            if lacks_fees || !shift.balance.is_zero() {
                progress.shifted.push(index);
            }
        }
        if progress.shifted.len() > MAX_SHIFTED { Err(Changed::Account) } else { Ok(()) }
    }

    /// Checks that the present values of the slots would have led the execution to the same point.
    fn validate_slots(&mut self) -> Result<(), Changed> {
        let so_far = (&self.reads.slots[..], self.recorder.program());
        self.memory.validate_slots(so_far, self.version, &mut self.registers).map(drop)
    }

    /// Interrupts a long execution if the next transaction could be committed, and no worker does so. The execution
    /// waits for at least as much gas as it has spent, because giving up loses that gas.
    fn check_commit(&mut self) -> Result<(), Interrupted> {
        let progress = &mut self.progress;
        if !progress.is_long || !self.scheduler.can_commit() {
            progress.neglected = None;
            return Ok(());
        }
        let (next, now) = (self.scheduler.next_commit(), progress.gas + progress.naps * SLICE);
        match progress.neglected.filter(|(tx, _)| *tx == next) {
            Some((_, until)) if now >= until => return self.interrupt(Interruption::CommitIsDue),
            Some(_) => {}
            None => progress.neglected = Some((next, now + PATIENCE.max(progress.gas))),
        }
        Ok(())
    }

    /// Interrupts a transaction if a slot has changed since it read it. The rest of such an execution
    /// would be in vain.
    pub(super) fn check_outdated(&mut self) -> Result<(), Interrupted> {
        let Some(tx) = self.version.transaction().filter(|_| self.mode == Mode::Speculative) else {
            return Ok(());
        };
        if !self.scheduler.take_suspicion(tx) {
            return Ok(());
        }
        self.was_suspected = true;
        match self.validate_slots() {
            Err(changed) => self.interrupt(Interruption::Outdated(changed)),
            Ok(()) => Ok(()),
        }
    }

    /// Interrupts a transaction whose result is no longer needed, so that a cancellation or a failure
    /// need not wait for its end.
    pub(super) fn check_halted(&mut self) -> Result<(), Interrupted> {
        let halted = match self.mode {
            Mode::Speculative => self.scheduler.is_halted() || self.early_end.reason().is_some(),
            // Reading ahead is useless once the transaction is committed.
            Mode::Ahead | Mode::Guessing(_) => {
                self.scheduler.is_halted()
                    || self.scheduler.last_final() >= self.version
                    || self.early_end.reason().is_some()
            }
            Mode::Final(_) => self.early_end.reason().is_some(),
        };
        if halted { self.interrupt(Interruption::Halted) } else { Ok(()) }
    }
}
