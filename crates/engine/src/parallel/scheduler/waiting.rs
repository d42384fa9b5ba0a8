//! Lists of the transactions that wait for another one.
//!
//! A transaction waits for at most one other, so the lists need no memory of their own: each
//! transaction stores the head of its own list, and a link to the next waiter on the list that it
//! has joined.
//!
//! A transaction that is on a list cannot join another one, because its link is in use. It stays
//! pending until the first list frees it, or until the commit role takes it.

use smallvec::SmallVec;

use crate::{
    block::position::TxIndex,
    hooks::{Hooks, Site},
    sync::atomic::{
        AtomicBool, AtomicU32,
        Ordering::{AcqRel, Acquire, Release},
    },
};

/// The end of a list.
const NONE: u32 = u32::MAX;
/// The head of a transaction that is settled, so that others need not wait for it.
const CLOSED: u32 = u32::MAX - 1;

/// One transaction's part in the waiting lists.
#[derive(Debug)]
pub(super) struct Waiters {
    head: AtomicU32,
    link: AtomicU32,
    /// Whether the transaction is on a list.
    waits: AtomicBool,
}

impl Default for Waiters {
    fn default() -> Self {
        let none = || AtomicU32::new(NONE);
        Self { head: none(), link: none(), waits: AtomicBool::new(false) }
    }
}

impl Waiters {
    /// Whether the transaction waits for another one.
    pub(super) fn waits(&self) -> bool {
        self.waits.load(Acquire)
    }
}

/// Transactions that no longer wait, in block order.
pub(crate) type Freed = SmallVec<TxIndex, 4>;

/// Puts `waiter` on the list of `on`. Returns `false` if `on` is settled, so that there is nothing to
/// wait for.
pub(super) fn wait(
    lists: &[impl AsRef<Waiters>],
    waiter: TxIndex,
    on: TxIndex,
    hooks: &Hooks,
) -> bool {
    let head = &lists[on.get()].as_ref().head;
    let Waiters { link, waits, .. } = lists[waiter.get()].as_ref();
    if waits.swap(true, AcqRel) {
        return true;
    }
    let mut first = head.load(Acquire);
    loop {
        if first == CLOSED {
            waits.store(false, Release);
            return false;
        }
        link.store(first, Release);
        hooks.at(Site::Link, waiter);
        match head.compare_exchange_weak(first, waiter.0, AcqRel, Acquire) {
            Ok(_) => return true,
            Err(now) => first = now,
        }
    }
}

/// Closes the list of `settled`, and returns the transactions that were on it.
pub(super) fn close(lists: &[impl AsRef<Waiters>], settled: TxIndex, hooks: &Hooks) -> Freed {
    let mut freed = Freed::new();
    let mut next = lists[settled.get()].as_ref().head.swap(CLOSED, AcqRel);
    while next != NONE && next != CLOSED {
        let waiter = TxIndex(next);
        hooks.at(Site::Unlink, waiter);
        freed.push(waiter);
        let Waiters { link, waits, .. } = lists[waiter.get()].as_ref();
        next = link.load(Acquire);
        // Only now, because the transaction may then join another list and overwrite its link.
        waits.store(false, Release);
    }
    freed.sort_unstable();
    freed
}

/// Opens the list of a transaction that is executed again.
pub(super) fn reopen(lists: &[impl AsRef<Waiters>], again: TxIndex) {
    // Only the owner of `again` opens its list. A list that is open already does not change.
    let head = &lists[again.get()].as_ref().head;
    let _ = head.compare_exchange(CLOSED, NONE, AcqRel, Acquire);
}
