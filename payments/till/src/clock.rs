//! The time of a shop.

use std::{
    fmt,
    sync::Arc,
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use jiff::{Timestamp, civil::Date, tz::TimeZone};
use parking_lot::Mutex;

/// The clock ignores a drift from the system time up to this size.
const TOLERANCE_S: u64 = 5;
/// How long a larger difference must last before the clock follows.
const JUMP_DELAY_S: u64 = 60;

/// Wall-clock time, and a monotonic time for durations.
#[derive(Clone)]
pub struct Clock {
    source: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// Whether the clock follows `source` backwards. Otherwise it stands still until `source`
    /// catches up.
    takes_corrections: bool,
    /// The last wall-clock time, and the sum of all backward corrections.
    latest: Arc<Mutex<(u64, u64)>>,
}

impl Clock {
    /// A clock that reads the time from `source`, in Unix seconds. It never goes back.
    pub fn new(source: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self { source: Arc::new(source), takes_corrections: false, latest: Arc::default() }
    }

    /// The clock of the machine. If its time jumps, this clock follows after a minute, also backwards. So a short
    /// mistake does not end all invoices.
    pub fn system() -> Self {
        // The monotonic instant and the system time of the last synchronisation, and the instant
        // since which the two clocks have disagreed.
        let state = Mutex::new((Instant::now(), wall(), None::<Instant>));
        let clock = Self::new(move || {
            let (agreed, time, differs_since) = &mut *state.lock();
            let (elapsed, machine) = (*time + agreed.elapsed().as_secs(), wall());
            if elapsed.abs_diff(machine) <= TOLERANCE_S {
                *differs_since = None;
                return elapsed;
            }
            if differs_since.get_or_insert_with(Instant::now).elapsed().as_secs() < JUMP_DELAY_S {
                return elapsed;
            }
            (*agreed, *time, *differs_since) = (Instant::now(), machine, None);
            machine
        });
        Self { takes_corrections: true, ..clock }
    }

    /// The time in Unix seconds.
    pub fn now(&self) -> u64 {
        self.read().0
    }

    /// Monotonic seconds, for timeouts and ages within this process. They ignore backward
    /// corrections. They include forward jumps, because a suspend looks like one.
    pub fn steady(&self) -> u64 {
        let (now, corrections) = self.read();
        now.saturating_add(corrections)
    }

    /// Whether a Unix time has passed on the machine, whose jump this clock has not followed yet.
    pub(crate) fn lags_behind(&self, time: u64) -> bool {
        self.takes_corrections && (self.now() + TOLERANCE_S..wall()).contains(&time)
    }

    fn read(&self) -> (u64, u64) {
        let mut latest = self.latest.lock();
        let now = (self.source)();
        if self.takes_corrections || now > latest.0 {
            *latest = (now, latest.1 + latest.0.saturating_sub(now));
        }
        *latest
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clock").field("now", &self.now()).finish_non_exhaustive()
    }
}

fn wall() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |it| it.as_secs())
}

pub(crate) fn timestamp(unix_s: u64) -> Timestamp {
    let time = i64::try_from(unix_s).ok().and_then(|it| Timestamp::from_second(it).ok());
    time.unwrap_or(Timestamp::MAX)
}

pub(crate) fn date(unix_s: u64, zone: &TimeZone) -> Date {
    zone.to_datetime(timestamp(unix_s)).date()
}

/// The first second of a day, in Unix seconds. Days before 1970 start at 0.
pub(crate) fn start(date: Date, zone: &TimeZone) -> u64 {
    let beyond = if date.year() > 1970 { u64::MAX } else { 0 };
    let start = date.to_zoned_datetime(zone.clone()).map(|it| it.timestamp().as_second());
    start.map_or(beyond, |it| u64::try_from(it).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_correction_moves_only_the_time_of_day() {
        let source = Arc::new(Mutex::new(0));
        let machine = Arc::clone(&source);
        let clock = Clock { takes_corrections: true, ..Clock::new(move || *machine.lock()) };
        let at = |time| {
            *source.lock() = time;
            (clock.now(), clock.steady())
        };
        assert_eq!([9_000, 1_000, 1_005].map(at), [(9_000, 9_000), (1_000, 9_000), (1_005, 9_005)]);
        assert_eq!([900, 2_000, u64::MAX].map(|it| clock.lags_behind(it)), [false, true, false]);
    }
}
