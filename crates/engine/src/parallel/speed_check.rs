//! Measures whether several workers are faster than one.
//!
//! The holder of the commit role adds up how long the committed transactions took to execute. If
//! that sum does not exceed the elapsed time, a single worker would be as fast, without the
//! overhead of speculation. This happens if all transactions depend on each other, or if other
//! programs use the cores.
//!
//! A large loss ends the parallel execution at once, because a hostile block can lose much in few commits. Only the
//! time of discarded executions counts for that: a worker that starts late, or that the system has delayed, is no reason to
//! discard all results.

use std::time::{Duration, Instant};

/// The number of commits between two comparisons.
const COMMITS: u32 = 32;
/// The number of slow comparisons in a row that end the parallel execution. One is not enough: while a
/// long transaction runs, the other workers execute later ones ahead.
const PATIENCE: u32 = 2;
/// The parallel execution is slow if it takes longer than this percentage of the summed execution times.
const SLOW_PERCENT: u32 = 95;
/// The most time that the workers may lose in slow comparisons, if they have gained it before. Short transactions give
/// thousands of comparisons, and some of them are slow by chance.
const MAX_CREDIT: Duration = Duration::from_millis(2);
/// The loss that ends the parallel execution at once, if it also exceeds half of the summed execution times.
const LARGE_LOSS: Duration = Duration::from_millis(1);
/// Each discarded execution casts doubt on this many results that wait for their commit.
const WASTE_WEIGHT: u32 = 2;
/// After a loss, one worker continues alone for this many times as long.
const REST: u32 = 4;

/// Compares the execution times of committed transactions with the elapsed time.
#[derive(Debug)]
pub(crate) struct SpeedCheck {
    started: Instant,
    /// The execution time of all commits.
    useful: Duration,
    /// The time of discarded executions.
    wasted: Duration,
    /// The same at the first slow comparison. Each conflicting class wastes some time until it waits.
    first_waste: Option<Duration>,
    /// When the last comparison was made.
    since: Instant,
    commits: u32,
    /// The execution time of these commits.
    executing: Duration,
    /// Whether a worker executed a long transaction ahead during these commits.
    works_ahead: bool,
    /// The most time of results that have waited for their commit at a slow comparison.
    most_ahead: Duration,
    /// How many of the last comparisons in a row were slow.
    slow: u32,
    /// The time that the workers have gained, and not lost again.
    credit: Duration,
}

impl SpeedCheck {
    pub(crate) fn start() -> Self {
        let started = Instant::now();
        Self {
            started,
            useful: Duration::ZERO,
            wasted: Duration::ZERO,
            first_waste: None,
            since: started,
            commits: 0,
            executing: Duration::ZERO,
            works_ahead: false,
            most_ahead: Duration::ZERO,
            slow: 0,
            credit: Duration::ZERO,
        }
    }

    /// Adds a committed transaction that `took` so long to execute. Returns whether one worker would be
    /// faster.
    ///
    /// `works_ahead` says whether a worker has started a later, long transaction. Its time counts only
    /// when it is committed, so there is no comparison until then. `results_ahead` counts the results that wait
    /// for their commit.
    pub(crate) fn is_slow_after(
        &mut self,
        took: Duration,
        works_ahead: bool,
        results_ahead: impl FnOnce() -> u32,
    ) -> bool {
        self.commits += 1;
        self.executing += took;
        self.useful += took;
        self.works_ahead |= works_ahead;
        // Most commits need no look at the clock.
        if self.commits < COMMITS && self.wasted <= LARGE_LOSS.max(self.useful / 2) {
            return false;
        }
        let now = Instant::now();
        if self.has_large_loss(now) {
            return true;
        }
        if self.commits < COMMITS {
            return false;
        }
        let elapsed = now - self.since;
        if elapsed > self.allowed() {
            self.add_results_ahead(results_ahead());
        }
        self.compare(elapsed);
        self.since = now;
        self.gives_up()
    }

    /// Adds the time of discarded executions.
    pub(crate) fn add_waste(&mut self, took: Duration) {
        self.wasted += took;
    }

    /// The earliest time at which the workers should return, after they have stopped now. So their losses stay a small
    /// part of the block's time, however often its samples mislead.
    pub(crate) fn end_of_rest(&self) -> Instant {
        let now = Instant::now();
        now + self.loss(now) * REST
    }

    /// How much longer the workers have taken than the committed executions.
    fn loss(&self, now: Instant) -> Duration {
        (now - self.started).saturating_sub(self.useful)
    }

    fn has_large_loss(&self, now: Instant) -> bool {
        self.wasted.min(self.loss(now)) > LARGE_LOSS.max(self.useful / 2)
    }

    fn gives_up(&self) -> bool {
        self.slow >= PATIENCE && self.credit.is_zero()
    }

    fn allowed(&self) -> Duration {
        self.executing * SLOW_PERCENT / 100
    }

    /// While one worker commits dependent transactions, the others may execute independent ones far ahead. Only a new
    /// record counts, so results that turn out wrong can mislead for one window of the scheduler at most.
    fn add_results_ahead(&mut self, results: u32) {
        let doubt = (self.wasted - *self.first_waste.get_or_insert(self.wasted)) * WASTE_WEIGHT;
        let ahead = (self.executing / COMMITS * results).saturating_sub(doubt);
        self.executing += ahead.saturating_sub(self.most_ahead);
        self.most_ahead = self.most_ahead.max(ahead);
    }

    fn compare(&mut self, elapsed: Duration) {
        let allowed = self.allowed();
        let is_slow = !self.works_ahead && elapsed > allowed;
        self.credit = (self.credit + allowed).saturating_sub(elapsed).min(MAX_CREDIT);
        self.slow = if is_slow { self.slow + 1 } else { 0 };
        (self.commits, self.executing, self.works_ahead) = (0, Duration::ZERO, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    /// Adds commits that took `executing` together, over a time of `elapsed`.
    fn commits(speed_check: &mut SpeedCheck, executing: Duration, elapsed: Duration) -> bool {
        speed_check.executing = executing;
        speed_check.compare(elapsed);
        speed_check.gives_up()
    }

    #[test]
    fn only_lasting_slowness_ends_the_parallel_execution() {
        let mut speed_check = SpeedCheck::start();
        assert!(!commits(&mut speed_check, 2 * MILLISECOND, MILLISECOND), "two workers were busy");
        assert!(!commits(&mut speed_check, MILLISECOND, MILLISECOND), "slow once");
        assert!(!commits(&mut speed_check, 2 * MILLISECOND, MILLISECOND));
        assert!(!commits(&mut speed_check, MILLISECOND, MILLISECOND), "slow once again");
        assert!(commits(&mut speed_check, MILLISECOND, 3 * MILLISECOND), "slow twice in a row");
    }

    #[test]
    fn the_workers_may_lose_a_part_of_what_they_have_gained() {
        let mut speed_check = SpeedCheck::start();
        assert!(!commits(&mut speed_check, 100 * MILLISECOND, 50 * MILLISECOND));
        // Each of these loses 0.55 ms.
        let slow = [(); 4].map(|()| commits(&mut speed_check, MILLISECOND, MILLISECOND * 3 / 2));
        assert_eq!(slow, [false, false, false, true]);
    }

    #[test]
    fn a_loss_is_large_only_after_waste_and_beside_little_useful_work() {
        let delayed = SpeedCheck { wasted: MILLISECOND / 10, ..SpeedCheck::start() };
        assert!(!delayed.has_large_loss(delayed.started + 100 * MILLISECOND));
        let is_large = |useful_ms: u32, elapsed_ms: u32| {
            let check = SpeedCheck {
                useful: useful_ms * MILLISECOND,
                wasted: elapsed_ms * MILLISECOND,
                ..SpeedCheck::start()
            };
            check.has_large_loss(check.started + elapsed_ms * MILLISECOND)
        };
        assert!(!is_large(0, 1) && is_large(0, 2));
        assert!(!is_large(100, 150) && is_large(100, 151));
    }

    #[test]
    fn results_ahead_count_while_their_number_grows() {
        let mut speed_check = SpeedCheck::start();
        let gives_up = [20, 40, 60, 10, 60].map(|results| {
            speed_check.executing = MILLISECOND;
            speed_check.add_results_ahead(results);
            speed_check.compare(MILLISECOND * 3 / 2);
            speed_check.gives_up()
        });
        assert_eq!(gives_up, [false, false, false, false, true]);
        speed_check.add_waste(MILLISECOND);
        speed_check.executing = MILLISECOND;
        speed_check.add_results_ahead(120);
        assert_eq!(speed_check.executing, MILLISECOND, "the waste casts doubt on the new ones");
    }

    #[test]
    fn a_long_transaction_ahead_prevents_the_comparison() {
        let mut speed_check = SpeedCheck::start();
        for _ in 0..3 {
            speed_check.works_ahead = true;
            assert!(!commits(&mut speed_check, MILLISECOND, 2 * MILLISECOND));
        }
        assert!(!commits(&mut speed_check, MILLISECOND, 2 * MILLISECOND));
        assert!(commits(&mut speed_check, MILLISECOND, 2 * MILLISECOND));
    }
}
