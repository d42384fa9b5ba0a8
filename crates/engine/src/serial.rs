//! Measures the part of an execution that more cores would not shorten.
//!
//! That is all time outside the pool, the longest item of each divided job, and the ordered commit. Waiting for a
//! dependency does not count, so the result is a lower bound.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

thread_local! {
    /// While this thread measures: the time in the pool, and the serial time within it.
    static TIMES: Cell<Option<(Duration, Duration)>> = const { Cell::new(None) };
}

/// Calls `execute`, which uses an engine with at least two threads. Returns its result and its serial time.
#[doc(hidden)]
pub fn serial_time<T>(execute: impl FnOnce() -> T) -> (T, Duration) {
    TIMES.set(Some(Default::default()));
    let start = Instant::now();
    let (result, elapsed) = (execute(), start.elapsed());
    let (shared, serial) = TIMES.take().unwrap_or_default();
    (result, elapsed.saturating_sub(shared.saturating_sub(serial)))
}

pub(crate) fn is_measured() -> bool {
    TIMES.get().is_some()
}

pub(crate) fn note(shared: Duration, serial: Duration) {
    TIMES.set(TIMES.get().map(|before| (before.0 + shared, before.1 + serial)));
}

/// The commits of a measured execution.
///
/// With few workers, the holder of the commit role often executes a transaction itself, and needs no validation. With
/// many, each transaction would have a result, so each counts with the mean time of those that had one.
#[derive(Debug, Default)]
pub(crate) struct CommitTimes {
    all: u32,
    timed: u32,
    time: Duration,
}

impl CommitTimes {
    pub(crate) fn add(&mut self, had_result: bool, time: Duration) {
        self.all += 1;
        if had_result {
            (self.timed, self.time) = (self.timed + 1, self.time + time);
        }
    }

    /// Without any result, one worker has done everything in `elapsed`.
    pub(crate) fn note(self, elapsed: Duration) {
        note(
            Duration::ZERO,
            (self.time * self.all).checked_div(self.timed).unwrap_or(elapsed).min(elapsed),
        );
    }
}
