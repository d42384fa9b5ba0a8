//! The receivers of committed steps: an observer and an access list.

use alloy_eip7928::BlockAccessList;
use revm::state::EvmState;
use warpline_primitives::{CommitObserver, CommitStep, StateDiff};

use crate::{
    InvalidBlock,
    block::{
        access_list::{FeePayment, ListBuilder, ListSink, merged},
        fees::Fees,
    },
    vm::Commit,
};

/// The receivers of each committed step, in block order.
#[derive(Default)]
pub(crate) struct Sinks<'o> {
    pub(crate) observer: Option<&'o mut dyn CommitObserver>,
    pub(crate) list: ListSink<'o>,
    /// The fees owed to the beneficiary before each transaction; `None` if not needed. Only the
    /// parallel path fills this.
    pub(crate) owed: Option<&'o mut Vec<Fees>>,
}

impl<'o> Sinks<'o> {
    /// An optional observer, and a new access list if `builds_list`.
    pub(crate) fn new(observer: Option<&'o mut dyn CommitObserver>, builds_list: bool) -> Self {
        let list =
            if builds_list { ListSink::Builder(ListBuilder::default()) } else { ListSink::Nobody };
        Self { observer, list, owed: None }
    }

    /// Whether a receiver needs the beneficiary's account after each transaction.
    pub(crate) const fn follow_fees(&self) -> bool {
        self.observer.is_some() || self.list.listens()
    }

    /// Receives the commits of a step before or after the transactions.
    pub(crate) fn step(
        &mut self,
        step: CommitStep,
        commits: Vec<Commit>,
    ) -> Result<(), InvalidBlock> {
        if let Some(observer) = &mut self.observer {
            for commit in &commits {
                observer.on_commit(step, &commit.diff());
            }
        }
        if self.list.listens() {
            let journals = commits.into_iter().filter_map(Commit::into_journal);
            self.list.step(&merged(journals), None)?;
        }
        Ok(())
    }

    /// Receives a transaction: its journal, the changes for the observer, and a deferred fee that
    /// is part of neither.
    pub(crate) fn transaction(
        &mut self,
        index: usize,
        state: &EvmState,
        changes: Option<Box<StateDiff>>,
        fee: Option<FeePayment>,
    ) -> Result<(), InvalidBlock> {
        self.list.step(state, fee)?;
        if let Some(changes) = changes {
            self.observe(index, *changes, fee);
        }
        Ok(())
    }

    /// Passes the changes of a transaction to the observer only.
    pub(crate) fn observe(
        &mut self,
        index: usize,
        mut changes: StateDiff,
        fee: Option<FeePayment>,
    ) {
        let Some(observer) = &mut self.observer else { return };
        if let Some(FeePayment { beneficiary, before, after }) = fee
            && before != after
        {
            let entry = changes.account_mut(beneficiary);
            entry.account = after;
            entry.storage_wiped = after.is_none();
        }
        observer.on_commit(CommitStep::Transaction(index), &changes);
    }

    /// The new access list, if one was built. A given list is now proven.
    pub(crate) fn finish(self) -> Result<Option<BlockAccessList>, InvalidBlock> {
        Ok(self.list.finish()?)
    }
}

/// An observer of a block whose execution may start again. It gets each step only once.
pub(crate) struct Resumable<'o> {
    observer: &'o mut dyn CommitObserver,
    /// The number of steps that the observer got.
    delivered: usize,
    /// The number of steps in the present attempt.
    position: usize,
}

impl<'o> Resumable<'o> {
    pub(crate) fn new(observer: &'o mut dyn CommitObserver) -> Self {
        Self { observer, delivered: 0, position: 0 }
    }

    /// The execution starts, possibly again.
    pub(crate) fn restarted(&mut self) -> &mut Self {
        self.position = 0;
        self
    }
}

impl CommitObserver for Resumable<'_> {
    fn on_commit(&mut self, step: CommitStep, changes: &StateDiff) {
        self.position += 1;
        if self.position > self.delivered {
            self.delivered = self.position;
            self.observer.on_commit(step, changes);
        }
    }
}
