//! The time of new blocks.

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;

/// A block may be this far ahead of the clock of a node that takes it, in seconds. Geth allowed as much before the
/// merge.
pub(crate) const MAX_AHEAD_S: u64 = 15;
/// The largest step of the wall clock that new blocks follow.
const MAX_STEP: Duration = Duration::from_secs(5);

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
    /// `None` on a development node, which follows each jump.
    guard: Option<Guard>,
}

/// Compares the wall clock with the monotonic one. A chain cannot go back, so one block after a jump would stop it.
#[derive(Clone, Copy, Debug)]
struct Guard {
    /// The latest time that the wall clock has plausibly shown, and when.
    wall: Duration,
    at: Instant,
}

impl Guard {
    /// The time for new blocks, if the two clocks show these times.
    fn time(&mut self, wall: Duration, at: Instant) -> Duration {
        let elapsed = at.saturating_duration_since(self.at);
        let expected = self.wall.saturating_add(elapsed);
        // Both clocks can drift apart by 0.1 %.
        if wall.saturating_sub(expected) > MAX_STEP + elapsed / 1000 {
            return expected;
        }
        *self = Self { wall: wall.max(expected), at };
        wall
    }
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
    fn machine_time(&mut self) -> u64 {
        let wall = wall_time();
        self.guard.as_mut().map_or(wall, |guard| guard.time(wall, Instant::now())).as_secs()
    }

    fn now(&mut self) -> u64 {
        self.machine_time().saturating_add_signed(self.offset)
    }

    fn set(&mut self, time: u64) {
        self.offset = time.checked_signed_diff(self.machine_time()).unwrap_or(i64::MAX);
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

    /// Makes this clock ignore forward jumps of the machine's clock.
    pub(super) fn guard(&self) {
        self.0.lock().guard = Some(Guard { wall: wall_time(), at: Instant::now() });
    }

    pub(super) fn is_guarded(&self) -> bool {
        self.0.lock().guard.is_some()
    }

    /// The seconds by which the clock of the machine has jumped ahead.
    pub(super) fn ignored_jump(&self) -> Option<u64> {
        let jump = wall_time().as_secs().saturating_sub(self.0.lock().machine_time());
        (jump > 0).then_some(jump)
    }

    /// Accepts a jump up to the `timestamp` of a block that another node has made.
    pub(super) fn believe(&self, timestamp: u64) {
        let times = &mut *self.0.lock();
        let wall = Duration::from_secs(timestamp.saturating_sub_signed(times.offset));
        if let Some(guard) =
            times.guard.as_mut().filter(|it| wall > it.wall.saturating_add(it.at.elapsed()))
        {
            *guard = Guard { wall, at: Instant::now() };
        }
    }

    /// By how many seconds a block of another node is ahead of the clock of the machine, if that is too much.
    pub(crate) fn too_early(&self, timestamp: u64) -> Option<u64> {
        let now = wall_time().as_secs().saturating_add_signed(self.0.lock().offset);
        timestamp.checked_sub(now).filter(|ahead| *ahead > MAX_AHEAD_S)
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
        let mut times = self.0.lock();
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
        let mut times = self.0.lock();
        times.next.unwrap_or_else(|| times.now())
    }

    /// Sets the time of the next block. The clock continues from there.
    pub fn set_next(&self, time: u64) {
        self.0.lock().next = Some(time);
    }

    pub(crate) fn shown(&self) -> Shown {
        let mut times = self.0.lock();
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

fn wall_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_jump_into_the_future_is_ignored() {
        let (start, seconds) = (Instant::now(), Duration::from_secs);
        let mut guard = Guard { wall: seconds(1000), at: start };
        // The monotonic clock, the wall clock, and the time of a block.
        for (elapsed, wall, expected) in [
            (1, 1001, 1001),
            (2, 1006, 1006),
            (3, 999_000, 1007),
            (9, 999_006, 1013),
            (10, 1014, 1014),
            (11, 5, 5),
            (12, 1016, 1016),
            (100_012, 101_066, 101_066),
        ] {
            assert_eq!(
                guard.time(seconds(wall), start + seconds(elapsed)),
                seconds(expected),
                "{elapsed}"
            );
        }
    }
}
