//! Bounds the work that an invalid block can cause, by the gas that the workers have spent.
//!
//! A transaction has its *turn* when the results of all earlier ones are taken. Sequential execution would run it too,
//! so that transaction never waits. Any other transaction may be in vain:
//!
//! 1. Its worker takes results after each [`STRIDE`] of gas, so a failure ends all later transactions soon.
//! 2. It waits for its turn once the finished transactions have more gas than the block may have.
//! 3. It starts a step that cannot stop only if the [allowance](crate::block::allowance) admits it. Nothing runs
//!    twice, so each worker loses at most its last step, and always has a ticket.
//!
//! No deadlock: each worker follows the block order until all batches are claimed, apart from early starts. The calling
//! thread makes none. So a worker that does not wait runs the first unfinished transaction, or reaches it next.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use crate::{
    block::{allowance::Allowance, cancel::EarlyEnd},
    hooks::Hooks,
    sync::{self, Alone},
    vm::{SLICE, Step},
};

/// The gas that a worker computes before it takes results.
const STRIDE: u64 = 8 * SLICE;

/// The progress of all workers. All accesses are relaxed, because an old value only costs time.
#[derive(Debug)]
pub(super) struct Pace {
    /// The lowest transaction that has failed so far.
    failed: AtomicUsize,
    /// The transaction that has its turn.
    turn: Alone<AtomicUsize>,
    /// The gas of the finished transactions, as it counts against the block's limit.
    spent: Alone<AtomicU64>,
    gas_limit: u64,
    /// Only its limits on steps apply.
    allowance: Allowance,
}

/// One worker's part in the [`Pace`].
pub(super) struct Pacer<'p> {
    pace: &'p Pace,
    /// Takes the finished results, unless another worker does.
    take: &'p dyn Fn(),
    early_end: EarlyEnd<'p>,
    pub(super) transaction: usize,
    /// The gas that instructions and precompiles have spent in this transaction.
    pub(super) computed_gas: u64,
    /// The gas that this worker has computed since its last report.
    stride: u64,
    /// The gas of the transactions that it has finished since then.
    finished: u64,
    is_overfull: bool,
}

impl Pace {
    /// The pace of workers that begin with the transaction `first`.
    pub(super) fn new(first: usize, gas_limit: u64) -> Self {
        Self {
            failed: AtomicUsize::new(usize::MAX),
            turn: Alone(AtomicUsize::new(first)),
            spent: Alone(AtomicU64::new(0)),
            gas_limit,
            allowance: Allowance::new(0, 1, &Hooks::none()),
        }
    }

    /// Ends `transaction` and all later ones.
    pub(super) fn fail(&self, transaction: usize) {
        self.failed.fetch_min(transaction, Relaxed);
    }

    /// Whether `transaction` or an earlier one has failed.
    pub(super) fn has_failed(&self, transaction: usize) -> bool {
        self.failed.load(Relaxed) <= transaction
    }

    pub(super) fn turn(&self) -> usize {
        self.turn.load(Relaxed)
    }

    pub(super) fn give_turn(&self, transaction: usize) {
        self.turn.store(transaction, Relaxed);
    }

    pub(super) fn pacer<'p>(&'p self, take: &'p dyn Fn(), early_end: EarlyEnd<'p>) -> Pacer<'p> {
        Pacer {
            pace: self,
            take,
            early_end,
            transaction: 0,
            computed_gas: 0,
            stride: 0,
            finished: 0,
            is_overfull: false,
        }
    }
}

impl Pacer<'_> {
    /// Whether the result of the transaction is no longer needed.
    pub(super) fn is_halted(&self) -> bool {
        self.pace.has_failed(self.transaction) || self.early_end.reason().is_some()
    }

    /// Begins `transaction`, whose preparation takes as long as `gas`. Returns `false` if it is halted.
    pub(super) fn begin(&mut self, transaction: usize, gas: u64) -> bool {
        self.transaction = transaction;
        self.computed_gas = 0;
        self.stride += gas;
        self.admits(Step::plain(gas))
    }

    /// Counts gas that the transaction has computed.
    pub(super) const fn count(&mut self, gas: u64) {
        self.computed_gas = self.computed_gas.saturating_add(gas);
        self.stride = self.stride.saturating_add(gas);
    }

    /// Ends the transaction, which takes `gas` of the block's limit.
    pub(super) fn end(&mut self, gas: u64) {
        self.finished = self.finished.saturating_add(gas);
        // An EVM without checkpoints counts nothing, and no EVM counts the gas of call data.
        self.stride = self.stride.max(self.finished / 32);
    }

    /// Waits until the transaction may start `step`. Returns `false` if it is halted.
    pub(super) fn admits(&mut self, step: Step) -> bool {
        if step.gas <= SLICE && self.stride < STRIDE && !self.is_overfull {
            return !self.is_halted();
        }
        loop {
            self.report();
            if self.is_halted() {
                return false;
            }
            if self.pace.turn() == self.transaction
                || !self.is_overfull && self.pace.allowance.admits_with_ticket(step)
            {
                return true;
            }
            sync::nap();
        }
    }

    /// Adds this worker's gas to that of the block, and takes results.
    pub(super) fn report(&mut self) {
        let finished = std::mem::take(&mut self.finished);
        let spent = self.pace.spent.fetch_add(finished, Relaxed).saturating_add(finished);
        self.is_overfull = spent > self.pace.gas_limit;
        self.stride = 0;
        (self.take)();
    }
}
