//! Limits how often strangers make invoices.

use std::time::Instant;

use parking_lot::Mutex;

/// Allows a number of actions per second on average, and as many at once.
#[derive(Debug)]
pub(crate) struct Limit {
    per_second: f64,
    /// The actions that are left, and when they were counted.
    left: Mutex<(f64, Instant)>,
}

impl Limit {
    pub(crate) fn new(per_second: u32) -> Self {
        let per_second = per_second.into();
        Self { per_second, left: Mutex::new((per_second, Instant::now())) }
    }

    /// Counts an action. Returns `false` if there were too many.
    pub(crate) fn allows(&self) -> bool {
        let (left, counted) = &mut *self.left.lock();
        let earned = counted.elapsed().as_secs_f64() * self.per_second;
        *left = (*left + earned).min(self.per_second);
        *counted = Instant::now();
        let is_allowed = *left >= 1.0;
        if is_allowed {
            *left -= 1.0;
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_actions_than_allowed_are_refused() {
        let limit = Limit::new(3);
        let start = Instant::now();
        let allowed = (0..1_000).filter(|_| limit.allows()).count();
        let most = 4.0 + start.elapsed().as_secs_f64() * 3.0;
        assert!(allowed >= 3 && allowed as f64 <= most, "{allowed}");
    }
}
