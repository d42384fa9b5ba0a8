//! Gives idle workers the transactions that others have claimed, but not executed.
//!
//! Batches follow from gas limits, so one batch can have most of a block's work.

use std::ops::Range;

use super::{Forecast, Scheduler};
use crate::{block::position::TxIndex, sync::atomic::Ordering::SeqCst};

impl Scheduler {
    /// A transaction of another worker's batch that has not started. Idle workers examine each transaction once.
    pub(crate) fn take_over(&self, forecast: &impl Forecast) -> Option<TxIndex> {
        loop {
            let tx = TxIndex(self.unswept().next()?);
            let entry = &self.entries[tx.get()];
            if self.swept.fetch_max(tx.next().0, SeqCst) <= tx.0
                && entry.status.is_pending()
                && !entry.is_left_to_commit()
                && !self.is_held_back(tx, forecast)
            {
                return Some(tx);
            }
        }
    }

    /// The claimed transactions that no idle worker has examined. With permits, a batch has no rest.
    pub(super) fn unswept(&self) -> Range<u32> {
        if self.permits.is_some() {
            return 0..0;
        }
        self.swept.load(SeqCst).max(self.next_commit().0)..self.cursor.load(SeqCst)
    }

    /// The number of uncommitted transactions with a first result that nobody doubts, in classes that do not wait.
    pub(crate) fn results_ahead(&self) -> u32 {
        let claimed = (self.next_commit().0..self.cursor.load(SeqCst)).map(TxIndex);
        let independent =
            claimed.filter(|tx| !self.conflicts.runs_serially(*tx) && self.speculations(*tx) == 1);
        let statuses = independent.map(|tx| &self.entries[tx.get()].status);
        statuses.map(|status| u32::from(status.is_settled() && !status.is_suspect())).sum()
    }

    /// Offers the transactions again that workers have left to the commit, after the allowance has grown.
    pub(crate) fn offer_again(&self) {
        let claimed = (self.next_commit().0..self.cursor.load(SeqCst)).map(TxIndex);
        self.push(claimed.filter(|tx| !self.entries[tx.get()].waiters.waits()));
    }
}
