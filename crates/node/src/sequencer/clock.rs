//! The time of new blocks.

use std::{
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;

/// The time of new blocks, in seconds since 1970. Development tools move it. Clones share the time.
#[derive(Clone, Debug, Default)]
pub struct Clock(Arc<Mutex<Times>>);

#[derive(Clone, Copy, Debug, Default)]
struct Times {
    /// The difference to the clock of the machine, in seconds.
    offset: i64,
    /// The time of the next block, if a client has set it.
    next: Option<u64>,
    /// The time that a client has set since the last block. It takes the place of the head's timestamp, which
    /// may be later.
    floor: Option<u64>,
}

/// What happens if the clock is not ahead of the head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    /// The next block has the time of the head.
    Steady,
    /// The next block is a second later than the head.
    Rising,
    /// As `Rising`, unless a client has chosen the time. Contracts under test may divide by the time between
    /// two blocks.
    RisingUnlessChosen,
    /// As `Steady`, but as `Rising` if the clock is behind the head.
    Anvil,
}

/// The state of a clock in a snapshot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shown {
    time: u64,
    next: Option<u64>,
    floor: Option<u64>,
}

impl Times {
    fn now(&self) -> u64 {
        machine_time().saturating_add_signed(self.offset)
    }

    fn set(&mut self, time: u64) {
        self.offset = time.checked_signed_diff(machine_time()).unwrap_or(i64::MAX);
    }
}

impl Clock {
    /// A clock that shows `time` now.
    pub fn at(time: u64) -> Self {
        let clock = Self::default();
        clock.set(time);
        clock
    }

    /// The time in seconds.
    pub fn now(&self) -> u64 {
        self.0.lock().now()
    }

    /// Sets the time.
    pub fn set(&self, time: u64) {
        self.0.lock().set(time);
    }

    /// Moves the clock forward. Returns the difference to the clock of the machine, in seconds.
    pub fn advance(&self, seconds: u64) -> i64 {
        let times = &mut self.0.lock();
        times.offset = times.offset.saturating_add_unsigned(seconds);
        times.offset
    }

    /// Sets the time, and forgets a time that a client has chosen for the next block. With `is_floor`, the next
    /// block may be earlier than the head.
    pub(crate) fn restart_at(&self, time: u64, is_floor: bool) {
        let times = &mut self.0.lock();
        times.set(time);
        (times.next, times.floor) = (None, is_floor.then_some(time));
    }

    /// The earliest time that a client can choose for the child of a block with the timestamp `parent`.
    pub(crate) fn earliest(&self, parent: u64) -> u64 {
        self.0.lock().floor.unwrap_or(parent)
    }

    /// The timestamp for the child of a block with the timestamp `parent`. An `interval` in seconds takes the
    /// place of the clock.
    pub(super) fn time_after(&self, parent: u64, interval: Option<u64>, pace: Pace) -> u64 {
        let times = self.0.lock();
        let last = times.floor.unwrap_or(parent);
        let after_interval = interval.map(|interval| last.saturating_add(interval));
        let wanted = times.next.or(after_interval).unwrap_or_else(|| times.now());
        let rises = match pace {
            Pace::Steady => false,
            Pace::Rising => true,
            Pace::RisingUnlessChosen => times.next.or(times.floor).is_none(),
            Pace::Anvil => wanted < last,
        };
        wanted.max(last.saturating_add(rises.into()))
    }

    /// The time of the next block, if it is made now.
    pub fn next(&self) -> u64 {
        let times = self.0.lock();
        times.next.unwrap_or_else(|| times.now())
    }

    /// Sets the time of the next block. The clock continues from there.
    pub fn set_next(&self, time: u64) {
        self.0.lock().next = Some(time);
    }

    pub(crate) fn shown(&self) -> Shown {
        let times = self.0.lock();
        Shown { time: times.now(), next: times.next, floor: times.floor }
    }

    /// Lets the clock continue from a snapshot.
    pub(crate) fn restore(&self, Shown { time, next, floor }: Shown) {
        let times = &mut self.0.lock();
        times.set(time);
        (times.next, times.floor) = (next, floor);
    }

    /// Whether the clock differs from that of the machine.
    pub(crate) fn is_shifted(&self) -> bool {
        self.0.lock().offset != 0
    }

    /// Shows `time`, or else that of the machine.
    pub(crate) fn reset(&self, time: Option<u64>) {
        let mut times = Times::default();
        if let Some(time) = time {
            times.set(time);
        }
        *self.0.lock() = times;
    }

    /// Continues from the time of a new block, if a client has chosen it.
    pub(super) fn follow(&self, time: u64) {
        let times = &mut self.0.lock();
        times.floor = None;
        if times.next.take().is_some() {
            times.set(time);
        }
    }
}

fn machine_time() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
