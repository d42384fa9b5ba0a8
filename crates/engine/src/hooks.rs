//! Decision points: the places where the parallel path chooses between several correct continuations.
//!
//! Each decision point has a name, a [`Site`], and calls [`Hooks`]. Without the feature `testing`,
//! `Hooks` has no fields and does nothing, so that the compiler removes it. With the feature, it
//! can delay a worker, change its choice, or make it panic. See `testing.rs`.

/// A decision point. At some of them, a test can *choose* something unlikely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Site {
    /// A worker looks for a task.
    Choose,
    /// A worker could take the commit role. *Choice*: it does not.
    EnterCommit,
    /// The holder of the commit role looks at the next transaction. *Choice*: it gives the role back.
    BeginCommit,
    /// The holder is about to mark a transaction as final.
    Commit,
    /// The transaction is final, and its waiters are free.
    Committed,
    /// The validation of a transaction at its commit failed.
    Restart,
    /// A worker could keep a transaction that it has freed. *Choice*: it leaves it to others.
    Keep,
    /// The scheduler gives a transaction to a worker. *Choice*: it gives later ones first.
    Next,
    /// A transaction is added to the queue. *Choice*: it is lost.
    Lose,
    /// The same. *Choice*: it is added twice.
    Repeat,
    /// A worker claims a pending transaction.
    Claim,
    /// A worker claims a suspected transaction.
    ClaimSuspect,
    /// An execution starts.
    Execute,
    /// An execution that is not final asks for more gas.
    Checkpoint,
    /// An execution has ended.
    Executed,
    /// The result of an execution is published.
    Kept,
    /// A transaction is about to be marked as executed. *Choice*: as if it were suspected.
    Finish,
    /// A transaction is marked as executed, and its waiters are about to be freed. *Choice*: another
    /// transaction is suspected without a reason.
    FreeWaiters,
    /// A worker gives a transaction up.
    Release,
    /// A transaction is executed again, so that others can wait for it.
    Reopen,
    /// A transaction starts to wait for another one.
    Wait,
    /// The transaction is about to be added to the waiting list.
    Link,
    /// A waiter is about to be removed from a closed list.
    Unlink,
    /// A transaction is suspected.
    Suspect,
    /// The reads of a transaction are compared. *Choice*: its class learns of a conflict.
    Validate,
    /// One read is compared.
    Compare,
    /// A value is looked up.
    Lookup,
    /// A value of the parent state is about to be added to the memory.
    Insert,
    /// A value was found and is still locked.
    Found,
    /// A value was read and is about to be recorded.
    Record,
    /// A speculative execution reads a slot. *Choice*: it records the slot, and may get a wrong value.
    Misread,
    /// A read checks whether the account's storage was wiped.
    Wipes,
    /// A location is about to be written.
    Publish,
    /// The location is locked.
    Change,
    /// A transaction is executed only to read ahead. *Choice*: it is not.
    ReadAhead,
    /// A worker releases its permit to read the parent state.
    ReleasePermit,
    /// The worker has read, and wants a permit.
    AcquirePermit,
    /// A worker has found no task. *Choice*: it looks again at once.
    Park,
    /// The worker has announced that it sleeps.
    Announced,
    /// The worker holds the lock and is about to sleep.
    Sleep,
    /// Work has become visible, and sleepers are about to be woken.
    Wake,
    /// A transaction was committed. *Choice*: the calling thread continues alone.
    HandOver,
    /// The calling thread has executed a transaction alone. *Choice*: the other workers return.
    TakeBack,
}

#[cfg(feature = "testing")]
pub(crate) use crate::testing::Hooks;

#[cfg(not(feature = "testing"))]
pub(crate) use off::Hooks;

#[cfg(not(feature = "testing"))]
mod off {
    use super::Site;

    /// What happens at decision points: nothing.
    #[derive(Clone, Debug)]
    pub(crate) struct Hooks;

    // A field would cost time at every decision point.
    const _: () = assert!(size_of::<Hooks>() == 0);

    impl Hooks {
        /// Hooks that do nothing.
        #[inline]
        pub(crate) const fn none() -> Self {
            Self
        }

        /// The hooks for one block.
        #[inline]
        pub(crate) const fn of_run(&self) -> Self {
            Self
        }

        /// Passes the decision point `site` with a transaction.
        #[inline]
        pub(crate) fn at(&self, _site: Site, _tx: impl Into<u32>) {}

        /// Like [`at`](Self::at). Returns whether to choose the unlikely continuation.
        #[inline]
        pub(crate) fn spuriously(&self, _site: Site, _tx: impl Into<u32>) -> bool {
            false
        }

        /// The number of transactions from which the scheduler chooses one for a worker.
        #[inline]
        pub(crate) fn look_ahead(&self, _tx: impl Into<u32>) -> u32 {
            1
        }

        /// A number below `count`, for unlikely choices.
        #[inline]
        pub(crate) const fn pick(&self, _tx: u32, _count: u32) -> u32 {
            0
        }

        /// The length of the window after `committed` commits.
        #[inline]
        pub(crate) const fn window(&self, _committed: u32, usual: u32) -> u32 {
            usual
        }

        /// How often a worker repeats a suspected transaction.
        #[inline]
        pub(crate) const fn rounds(&self, usual: usize) -> usize {
            usual
        }

        /// How often a transaction may be executed speculatively.
        #[inline]
        pub(crate) const fn speculations(&self, usual: u32) -> u32 {
            usual
        }

        /// A bound on the gas that an execution spends without a checkpoint.
        #[inline]
        pub(crate) const fn gas(&self, usual: u64) -> u64 {
            usual
        }

        /// Whether a seed decides the schedule, so that the clock must not.
        #[inline]
        pub(crate) const fn is_seeded(&self) -> bool {
            false
        }

        /// Whether the block learns from each execution before it, even from one with its own number.
        #[inline]
        pub(crate) const fn learns_from_all(&self) -> bool {
            false
        }

        /// Whether to break the validation of `tx`.
        #[inline]
        pub(crate) const fn skips_validation(&self, _tx: u32) -> bool {
            false
        }

        /// Whether to ignore suspicion of `tx`.
        #[inline]
        pub(crate) const fn drops_suspicion(&self, _tx: u32) -> bool {
            false
        }
    }
}
