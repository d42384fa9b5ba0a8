//! Decides which transaction a worker executes next.
//!
//! Workers take transactions in block order. Three kinds of transactions are held back: those that
//! a hint puts after another one, those whose class runs [serially](conflict), and those that read a
//! value of a transaction that is being executed again. The ordered commit validates all values, so
//! every other conflict is found there.
//!
//! There is no coordinator. Each worker chooses its next task in this order:
//!
//! 1. commit transactions that it has taken itself
//! 2. execute a transaction that its last one has freed, whose inputs are in its caches
//! 3. execute a transaction that another worker has freed, or that is suspected
//! 4. execute the next transaction of its batch
//! 5. take a new batch, in block order
//! 6. commit transactions that other workers have taken
//! 7. read ahead, if reads are slow; otherwise [take over](Scheduler::take_over) from the batch of another worker
//!
//! A worker commits what it has executed because the data is in its caches. If reads are slow, this
//! matters little, and other workers may be waiting for reads. Then a batch is one transaction, and
//! workers first commit whatever they can. They also do so while a worker is in a long execution.
//!
//! *Progress.* Either a running worker owns the next transaction to commit, or the holder of the commit
//! role can take it. The holder executes it on final values, and never waits. Therefore a queue or a
//! waiting list may lose or repeat an entry: this only costs time.

mod ahead;
mod claimed_batches;
mod commit_role;
mod conflict;
mod parking;
mod permits;
mod status;
mod takeover;
mod waiting;

use std::{cmp::Reverse, collections::BinaryHeap, ops::Range};

use crate::{
    block::position::{TxIndex, Version},
    hooks::{Hooks, Site},
    sync::{
        Alone, Mutex,
        atomic::{
            AtomicBool, AtomicU32, AtomicUsize,
            Ordering::{Acquire, Relaxed, SeqCst},
        },
    },
};

pub(crate) use ahead::Ahead;
pub(crate) use claimed_batches::{ClaimedBatches, Forecast};
pub(crate) use commit_role::CommitRole;
pub(crate) use conflict::{Classes, Conflicts};
pub(crate) use permits::{Permits, ReleaseOnDrop, Seat};
pub(crate) use status::CommitClaim;
use status::Status;
pub(crate) use waiting::Freed;
use waiting::Waiters;

/// Only this many transactions after the committed ones may have started. This bounds the memory that
/// speculation uses, because a transaction has one record and one version of each location, however
/// often it is executed. The plan's long transactions may also start, about five for each worker at most.
pub(crate) const WINDOW: u32 = if cfg!(feature = "model") { 3 } else { 4096 };

/// The maximum number of speculative executions of a transaction, interrupted ones included. After
/// that, the commit executes it once on final values.
///
/// Without this bound, each new execution of a transaction can cause new executions of later ones. In a
/// chain of dependent transactions, their number would grow exponentially with the length.
pub(crate) const MAX_SPECULATIONS: u32 = if cfg!(feature = "model") { 3 } else { 16 };

/// How often a transaction that started early may be executed before its turn. Each earlier transaction can invalidate
/// it again, and its worker takes no other work meanwhile.
const MAX_EARLY_SPECULATIONS: u32 = 2;

/// The scheduling state of one transaction.
#[derive(Debug, Default)]
struct Entry {
    status: Status,
    waiters: Waiters,
    /// The number of speculative executions, counted by the transaction's owner.
    speculations: AtomicU32,
    /// Whether a worker was asked to read ahead for it.
    deferred: AtomicBool,
}

impl Entry {
    /// Whether the worker that claimed the transaction is done with it, but has no useful result.
    fn is_left_to_commit(&self) -> bool {
        // Relaxed, because a wrong answer only costs time.
        let was_started = || self.waiters.waits() || self.speculations.load(Relaxed) > 0;
        self.status.is_suspect() || self.status.is_pending() && was_started()
    }
}

impl AsRef<Waiters> for Entry {
    fn as_ref(&self) -> &Waiters {
        &self.waiters
    }
}

/// The scheduler of one block.
#[derive(Debug)]
pub(crate) struct Scheduler {
    /// One entry per transaction.
    entries: Vec<Entry>,
    pub(crate) conflicts: Conflicts,
    /// The first transaction that no worker has taken.
    cursor: Alone<AtomicU32>,
    /// The first transaction that no idle worker has tried to take over.
    swept: Alone<AtomicU32>,
    /// The number of committed transactions.
    committed: Alone<AtomicU32>,
    /// Transactions to look at before new ones: freed ones and suspects.
    ready: Mutex<BinaryHeap<Reverse<TxIndex>>>,
    /// The length of `ready`, readable without the lock.
    ready_len: AtomicUsize,
    /// Whether a worker holds the commit role.
    committing: Alone<AtomicBool>,
    /// The number of workers in a long execution that is not final. Relaxed, because a wrong number only costs time.
    long: Alone<AtomicU32>,
    /// The version of the last transaction that does not fit into the block. It is stored before `committed` reaches it.
    unfit: AtomicU32,
    halted: AtomicBool,
    parking: parking::Parking,
    /// The permits to run, if there are more workers than threads may run.
    permits: Option<Permits>,
    ahead: ahead::Queue,
    pub(crate) hooks: Hooks,
}

impl Scheduler {
    /// A scheduler for a block with this number of transactions.
    pub(crate) fn new(transactions: usize, hooks: Hooks, permits: Option<Permits>) -> Self {
        Self {
            entries: (0..transactions).map(|_| Entry::default()).collect(),
            conflicts: Conflicts::default(),
            cursor: Alone(AtomicU32::new(0)),
            swept: Alone(AtomicU32::new(0)),
            committed: Alone(AtomicU32::new(0)),
            ready: Mutex::default(),
            ready_len: AtomicUsize::new(0),
            committing: Alone(AtomicBool::new(false)),
            long: Alone(AtomicU32::new(0)),
            unfit: AtomicU32::new(Version::FIRST.0),
            halted: AtomicBool::new(false),
            parking: parking::Parking::default(),
            permits,
            ahead: ahead::Queue::default(),
            hooks,
        }
    }

    /// A scheduler for the same block, after the transactions before `first` were committed without
    /// workers. It remembers how often each transaction was executed. There must be no permits.
    pub(crate) fn resume_at(self, first: TxIndex) -> Self {
        let resumed = Self::new(self.entries.len(), self.hooks, None);
        for (entry, before) in resumed.entries.iter().zip(&self.entries) {
            entry.speculations.store(before.speculations.load(Relaxed), Relaxed);
        }
        for tx in (0..first.0).map(TxIndex) {
            resumed.entries[tx.get()].status.commit();
            waiting::close(&resumed.entries, tx, &resumed.hooks);
        }
        resumed.cursor.store(first.0, Relaxed);
        resumed.committed.store(first.0, Relaxed);
        resumed
    }

    /// The end of the block: one after the last transaction.
    fn end(&self) -> TxIndex {
        TxIndex::new(self.entries.len())
    }

    /// The next transaction to commit. All earlier ones are committed.
    pub(crate) fn next_commit(&self) -> TxIndex {
        TxIndex(self.committed.load(SeqCst))
    }

    /// The version of the last committed transaction.
    pub(crate) fn last_final(&self) -> Version {
        Version(self.committed.load(SeqCst))
    }

    /// Whether the block is finished or was halted.
    pub(crate) fn is_over(&self) -> bool {
        self.is_halted() || self.next_commit() == self.end()
    }

    /// Whether the workers must stop.
    pub(crate) fn is_halted(&self) -> bool {
        // Sequentially consistent, like everything that workers check before they sleep.
        self.halted.load(SeqCst)
    }

    /// Stops all workers.
    pub(crate) fn halt(&self) {
        self.halted.store(true, SeqCst);
        self.wake();
    }

    /// Whether other transactions may read what `tx` wrote.
    pub(crate) fn is_settled(&self, tx: TxIndex) -> bool {
        self.entries[tx.get()].status.is_settled()
    }

    // The commit role.

    /// Takes the commit role if it is free and the next transaction can be committed.
    pub(crate) fn try_enter_commit(&self) -> Option<CommitRole<'_>> {
        if !self.can_commit()
            || self.hooks.spuriously(Site::EnterCommit, self.next_commit())
            || self.committing.swap(true, SeqCst)
        {
            return None;
        }
        Some(CommitRole::new(self))
    }

    /// Whether the commit role is free and the next transaction can be committed.
    pub(crate) fn can_commit(&self) -> bool {
        let next = self.next_commit();
        next < self.end()
            && !self.committing.load(SeqCst)
            && self.entries[next.get()].status.is_committable()
    }

    /// Notes that the commit will skip `tx`, whatever its result is.
    pub(crate) fn mark_unfit(&self, tx: TxIndex) {
        self.unfit.store(tx.version().0, Relaxed);
    }

    /// Whether the commit will skip the transaction of `version`, which is the next one.
    pub(crate) fn is_unfit(&self, version: Version) -> bool {
        self.unfit.load(Relaxed) == version.0
    }

    /// Whether a worker is in a long execution. Others then commit its earlier transactions for it.
    pub(crate) fn has_long(&self) -> bool {
        self.long.load(Relaxed) > 0
    }

    /// Notes that the caller's execution has become long.
    pub(crate) fn begin_long(&self) {
        self.long.fetch_add(1, Relaxed);
    }

    /// Notes that the caller's long execution has ended.
    pub(crate) fn end_long(&self) {
        self.long.fetch_sub(1, Relaxed);
    }

    // Execution.

    /// The next transaction for the worker that has `claimed` these batches.
    pub(crate) fn next(
        &self,
        claimed: &mut ClaimedBatches,
        forecast: &impl Forecast,
    ) -> Option<TxIndex> {
        let next = self.next_in_order(claimed, forecast)?;
        if !self.hooks.spuriously(Site::Next, next) {
            return Some(next);
        }
        let mut others = Freed::from([next]);
        let ahead = 1..self.hooks.look_ahead(next);
        others.extend(ahead.map_while(|_| self.next_in_order(claimed, forecast)));
        let last = others.pop();
        self.push(others);
        last
    }

    fn next_in_order(
        &self,
        claimed: &mut ClaimedBatches,
        forecast: &impl Forecast,
    ) -> Option<TxIndex> {
        if self.ready_len.load(Acquire) > 0 {
            let mut ready = self.ready.lock();
            let next = ready.pop();
            self.ready_len.store(ready.len(), SeqCst);
            if let Some(Reverse(tx)) = next {
                return Some(tx);
            }
        }
        loop {
            while let Some(tx) = claimed.next() {
                if !self.is_held_back(tx, forecast) {
                    return Some(tx);
                }
            }
            claimed.add(self.take_batch(forecast)?);
        }
    }

    /// Takes the next transactions that no worker has taken.
    fn take_batch(&self, forecast: &impl Forecast) -> Option<Range<TxIndex>> {
        let mut start = self.cursor.load(SeqCst);
        loop {
            let limit = self.end().min(self.window_end(self.next_commit()));
            if start >= limit.0 {
                return None;
            }
            let end = forecast.batch_end(TxIndex(start), limit);
            match self.cursor.compare_exchange(start, end.0, SeqCst, SeqCst) {
                Ok(_) => return Some(TxIndex(start)..end),
                Err(now) => start = now,
            }
        }
    }

    /// Puts `tx` on a waiting list if it should start later: after the transaction that a hint names,
    /// or after the one before it in a class that runs serially.
    ///
    /// In such a class, `tx` waits until the one before it is committed. Waiting only for its execution is not
    /// enough: one wrong value would make all later executions of the class wrong.
    fn is_held_back(&self, tx: TxIndex, forecast: &impl Forecast) -> bool {
        let hinted = forecast.starts_after(tx).filter(|on| !self.is_settled(*on));
        if hinted.is_some_and(|on| self.wait(tx, on)) {
            return true;
        }
        let previous = self.conflicts.predecessor(tx).filter(|on| *on >= self.next_commit());
        previous.is_some_and(|on| self.wait(tx, on))
    }

    /// Whether a new batch can be taken.
    fn has_fresh(&self) -> bool {
        let next = TxIndex(self.cursor.load(SeqCst));
        next < self.end() && next < self.window_end(self.next_commit())
    }

    /// The first transaction that may not start while `next` is the next to commit.
    fn window_end(&self, next: TxIndex) -> TxIndex {
        TxIndex(next.0.saturating_add(self.hooks.window(next.0, WINDOW)))
    }

    /// Takes `tx` for execution, if it is pending.
    pub(crate) fn claim(&self, tx: TxIndex) -> bool {
        self.hooks.at(Site::Claim, tx);
        self.entries[tx.get()].status.claim()
    }

    /// Counts a speculative execution of `tx`, which the caller owns and is about to execute. Returns
    /// `false` after too many. The caller should then leave the transaction to its batch or to the commit.
    pub(crate) fn may_speculate(&self, tx: TxIndex) -> bool {
        // Relaxed, because only the owner counts.
        let speculations = &self.entries[tx.get()].speculations;
        let so_far = speculations.load(Relaxed);
        let awaits_turn = so_far >= MAX_EARLY_SPECULATIONS && tx.0 >= self.cursor.load(SeqCst);
        let may = !awaits_turn && so_far < self.hooks.speculations(MAX_SPECULATIONS);
        if may {
            speculations.store(so_far + 1, Relaxed);
        }
        may
    }

    /// The number of speculative executions of `tx`, which the caller owns.
    pub(crate) fn speculations(&self, tx: TxIndex) -> u32 {
        self.entries[tx.get()].speculations.load(Relaxed)
    }

    /// Takes `tx` for another check, if it is executed and suspected.
    pub(crate) fn claim_suspect(&self, tx: TxIndex) -> bool {
        self.hooks.at(Site::ClaimSuspect, tx);
        self.entries[tx.get()].status.claim_suspect()
    }

    /// Lets other transactions wait for `tx` again, because its owner executes it again.
    pub(crate) fn reopen(&self, tx: TxIndex) {
        self.hooks.at(Site::Reopen, tx);
        waiting::reopen(&self.entries, tx);
    }

    /// Ends an execution or a check of `tx` by its owner. Returns the transactions that waited for it,
    /// or `None` if `tx` was suspected meanwhile. It then stays with the owner.
    pub(crate) fn finish(&self, tx: TxIndex) -> Option<Freed> {
        if self.hooks.spuriously(Site::Finish, tx) {
            return None;
        }
        self.entries[tx.get()].status.finish().then(|| self.free_waiters(tx))
    }

    /// Like [`finish`](Self::finish), even if `tx` is suspected. The commit validates it.
    pub(crate) fn finish_anyway(&self, tx: TxIndex) -> Freed {
        self.entries[tx.get()].status.finish_anyway();
        self.free_waiters(tx)
    }

    /// Frees the transactions that wait for `tx`. If its class runs serially, they wait for its
    /// commit instead.
    ///
    /// No worker is woken to commit `tx`. Its owner commits it: at once if it took `tx` itself, and
    /// otherwise when it finds nothing else to do. If the commit role is taken at that moment, its
    /// holder wakes sleepers when it gives the role back.
    fn free_waiters(&self, tx: TxIndex) -> Freed {
        if self.hooks.spuriously(Site::FreeWaiters, tx) {
            self.suspect([TxIndex(self.hooks.pick(tx.0, self.end().0))]);
        }
        if self.conflicts.runs_serially(tx) {
            return Freed::new();
        }
        waiting::close(&self.entries, tx, &self.hooks)
    }

    /// Gives `tx` up, so that it is pending again. Wakes no worker, for the same reason as
    /// `free_waiters`.
    pub(crate) fn release(&self, tx: TxIndex) {
        self.hooks.at(Site::Release, tx);
        self.entries[tx.get()].status.release();
    }

    /// Lets `tx`, which has no owner, wait for `on`. Returns `false` if `on` is settled.
    pub(crate) fn wait(&self, tx: TxIndex, on: TxIndex) -> bool {
        self.hooks.at(Site::Wait, tx);
        let waits = waiting::wait(&self.entries, tx, on, &self.hooks);
        if waits {
            self.defer(tx);
        }
        waits
    }

    /// Adds transactions that workers should look at before new ones.
    pub(crate) fn push(&self, txs: impl IntoIterator<Item = TxIndex>) {
        let mut ready = self.ready.lock();
        let before = ready.len();
        for tx in txs {
            // The bound matters to tests that repeat entries: a worker that always finds an entry here
            // never gives its permit back.
            if self.hooks.spuriously(Site::Repeat, tx) && ready.len() < self.entries.len() {
                ready.push(Reverse(tx));
            }
            if !self.hooks.spuriously(Site::Lose, tx) {
                ready.push(Reverse(tx));
            }
        }
        let has_grown = ready.len() > before;
        self.ready_len.store(ready.len(), SeqCst);
        drop(ready);
        if has_grown {
            self.wake();
        }
    }

    /// Marks transactions that may have read outdated values, so that workers check those that were
    /// executed.
    pub(crate) fn suspect(&self, txs: impl IntoIterator<Item = TxIndex>) {
        let mut executed = txs.into_iter().filter(|tx| {
            if self.hooks.drops_suspicion(tx.0) {
                return false;
            }
            self.hooks.at(Site::Suspect, *tx);
            self.entries[tx.get()].status.suspect()
        });
        if let Some(first) = executed.next() {
            self.push(std::iter::once(first).chain(executed));
        }
    }

    /// Whether `tx`, which the caller is executing, was suspected since the last call.
    pub(crate) fn take_suspicion(&self, tx: TxIndex) -> bool {
        self.entries[tx.get()].status.take_suspicion()
    }

    /// Waits until there may be work.
    pub(crate) fn idle(&self, seat: Option<Seat<'_>>) {
        if self.hooks.spuriously(Site::Park, self.next_commit()) {
            return;
        }
        match seat {
            Some(seat) => seat.wait_for_work(self),
            None => self.parking.wait(|| self.has_work(), &self.hooks),
        }
    }

    /// Whether a worker that has finished its batch can do something.
    fn has_work(&self) -> bool {
        self.is_over()
            || self.ready_len.load(SeqCst) > 0
            || self.has_fresh()
            || !self.unswept().is_empty()
            || self.can_commit()
            || !self.ahead.is_empty()
    }

    /// A seat for another worker; `None` if all workers may run.
    pub(crate) fn seat(&self) -> Option<Seat<'_>> {
        self.permits.as_ref().map(|permits| permits.seat(Some(self)))
    }

    /// Whether a worker sleeps, or is about to.
    fn anybody_sleeps(&self) -> bool {
        match &self.permits {
            Some(permits) => permits.anybody_is_idle(),
            None => self.parking.anybody_sleeps(),
        }
    }

    /// Wakes workers that sleep, after work has become visible.
    fn wake(&self) {
        self.hooks.at(Site::Wake, self.next_commit());
        match &self.permits {
            Some(permits) => permits.wake(self),
            None => self.parking.wake(),
        }
    }
}

#[cfg(all(test, feature = "model"))]
mod model;
#[cfg(test)]
mod test_plan;
#[cfg(all(test, not(feature = "model")))]
mod tests;
