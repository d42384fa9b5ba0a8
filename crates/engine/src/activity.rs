//! A log of which worker executed which transaction, and when.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Collects the [`Activity`]s of an execution. Times are relative to the creation of the log.
///
/// Sequential executions, and executions that only read ahead, do not write to the log.
#[derive(Debug)]
pub struct ActivityLog {
    start: Instant,
    activities: Mutex<Vec<Activity>>,
}

/// One execution of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Activity {
    /// The index of the worker; 0 is the calling thread.
    pub worker: usize,
    /// The index of the transaction in the block.
    pub transaction: usize,
    /// When the execution began.
    pub start: Duration,
    /// When the execution ended.
    pub end: Duration,
    /// The gas used, after refunds; `None` if the execution was interrupted.
    pub gas_used: Option<u64>,
    /// The gas that instructions and precompiles have spent, also in an interrupted execution. `None` for the
    /// transactions that one worker executes alone, after a handover. It is 0 without
    /// [`BlockVm::supervise`](crate::BlockVm::supervise).
    pub computed_gas: Option<u64>,
    /// Whether its result is part of the block's result.
    pub counts: bool,
}

impl Default for ActivityLog {
    fn default() -> Self {
        Self { start: Instant::now(), activities: Mutex::default() }
    }
}

impl ActivityLog {
    /// The time since the log was made.
    pub(crate) fn now(&self) -> Duration {
        self.start.elapsed()
    }

    /// Adds the activities of one worker.
    pub(crate) fn add(&self, activities: Vec<Activity>) {
        self.activities.lock().extend(activities);
    }

    /// Adds an execution that ends now.
    pub(crate) fn add_one(
        &self,
        worker: usize,
        transaction: usize,
        start: Duration,
        gas_used: Option<u64>,
        computed_gas: Option<u64>,
    ) {
        let end = self.now();
        let activity =
            Activity { worker, transaction, start, end, gas_used, computed_gas, counts: false };
        self.activities.lock().push(activity);
    }

    /// The activities in order of their start. For each transaction, the last complete execution
    /// counts.
    pub fn into_activities(self) -> Vec<Activity> {
        let mut activities = self.activities.into_inner();
        activities.sort_unstable_by_key(|it| (it.start, it.worker));
        let transactions = activities.iter().map(|it| it.transaction + 1).max().unwrap_or(0);
        let mut last: Vec<Option<usize>> = vec![None; transactions];
        for (index, activity) in activities.iter().enumerate() {
            if activity.gas_used.is_some() {
                let last = &mut last[activity.transaction];
                // Executions of the same transaction never overlap, because it has one owner at a
                // time.
                if last.is_none_or(|other| activities[other].end <= activity.end) {
                    *last = Some(index);
                }
            }
        }
        for index in last.into_iter().flatten() {
            activities[index].counts = true;
        }
        activities
    }
}
