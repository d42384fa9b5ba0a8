//! The state of one transaction, in one word.
//!
//! ```text
//!              claim                 finish               begin_commit
//!   Pending ----------> Executing ----------> Executed ----------------> Committing
//!      ^  \                |  ^                  |                        |     |
//!      |   \   release     |  |  claim_suspect   |     restart            |     | commit
//!      +----\--------------+  +------------------+  <---------------------+     v
//!            \                                       (back to Executing)     Committed
//!             +---- begin_commit: straight to Executing, by the holder of the commit role
//! ```
//!
//! The worker that moves a transaction to `Executing` or `Committing` owns the transaction's data
//! until it moves the transaction on.
//!
//! `SUSPECT` is a flag beside the state: a value has changed that the transaction may have read. The
//! flag is a hint to check the transaction early, and never decides anything.

use crate::sync::atomic::{
    AtomicU32,
    Ordering::{AcqRel, Acquire, SeqCst},
};

const PENDING: u32 = 0;
const EXECUTING: u32 = 1;
const EXECUTED: u32 = 2;
const COMMITTING: u32 = 3;
const COMMITTED: u32 = 4;
const STATE: u32 = 0x7;
const SUSPECT: u32 = 0x8;

/// The state word. A move that gives the transaction's data to another thread releases it, and a move
/// that takes the data acquires it. `finish` is sequentially consistent, so that a worker that is
/// about to sleep either sees it or is seen; see [`Parking`](super::parking::Parking).
#[derive(Debug, Default)]
pub(super) struct Status(AtomicU32);

/// What the holder of the commit role can do with the next transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum CommitClaim {
    /// It was executed. The holder validates and commits it.
    Executed,
    /// It was not executed. The holder executes it on final values.
    Pending,
    /// Another worker is executing it.
    Busy,
}

impl Status {
    /// Takes a pending transaction for execution.
    pub(super) fn claim(&self) -> bool {
        self.advance(|state| state == PENDING, EXECUTING).is_some()
    }

    /// Takes an executed transaction that is suspected.
    pub(super) fn claim_suspect(&self) -> bool {
        let word = self.0.load(Acquire);
        word == EXECUTED | SUSPECT
            && self.0.compare_exchange(word, EXECUTING, AcqRel, Acquire).is_ok()
    }

    /// Takes the next transaction in block order for the commit role.
    pub(super) fn begin_commit(&self) -> CommitClaim {
        if self.advance(|state| state == EXECUTED, COMMITTING).is_some() {
            CommitClaim::Executed
        } else if self.claim() {
            CommitClaim::Pending
        } else {
            CommitClaim::Busy
        }
    }

    /// Whether [`begin_commit`](Self::begin_commit) would succeed.
    pub(super) fn is_committable(&self) -> bool {
        matches!(self.0.load(SeqCst) & STATE, PENDING | EXECUTED)
    }

    /// Whether no worker is executing the transaction or has executed it.
    pub(super) fn is_pending(&self) -> bool {
        self.0.load(Acquire) & STATE == PENDING
    }

    /// Whether the transaction was executed, and probably with outdated values.
    pub(super) fn is_suspect(&self) -> bool {
        self.0.load(Acquire) == EXECUTED | SUSPECT
    }

    /// Whether other transactions may read what this one wrote.
    pub(super) fn is_settled(&self) -> bool {
        self.0.load(Acquire) & STATE >= EXECUTED
    }

    /// Ends an execution. Returns `false` if the transaction was suspected meanwhile. The flag is then
    /// cleared, and the transaction stays with the caller, which must check it again.
    #[must_use]
    pub(super) fn finish(&self) -> bool {
        if self.0.compare_exchange(EXECUTING, EXECUTED, SeqCst, Acquire).is_ok() {
            return true;
        }
        self.0.fetch_and(!SUSPECT, AcqRel);
        false
    }

    /// Ends an execution even if the transaction is suspected. The commit validates it.
    pub(super) fn finish_anyway(&self) {
        self.0.store(EXECUTED, SeqCst);
    }

    /// Gives an execution up, so that a worker can claim the transaction again.
    pub(super) fn release(&self) {
        self.0.store(PENDING, SeqCst);
    }

    /// Goes back from `Committing` to `Executing` after a failed validation.
    pub(super) fn restart(&self) {
        self.0.store(EXECUTING, SeqCst);
    }

    /// Makes the transaction final.
    pub(super) fn commit(&self) {
        self.0.store(COMMITTED, SeqCst);
    }

    /// Sets the flag. Returns whether the transaction was executed, so that a worker should check it.
    pub(super) fn suspect(&self) -> bool {
        let before = self.0.fetch_or(SUSPECT, AcqRel);
        before == EXECUTED
    }

    /// Clears the flag, for the owner of a running transaction. Returns whether it was set.
    pub(super) fn take_suspicion(&self) -> bool {
        // Most calls find no flag, and need no write.
        self.0.load(Acquire) & SUSPECT != 0 && self.0.fetch_and(!SUSPECT, AcqRel) & SUSPECT != 0
    }

    /// Moves to `to` if the state satisfies `from`, and clears the flag.
    fn advance(&self, from: impl Fn(u32) -> bool, to: u32) -> Option<u32> {
        let step = |word: u32| from(word & STATE).then_some(to);
        self.0.try_update(AcqRel, Acquire, step).ok()
    }
}
