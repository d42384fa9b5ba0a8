//! Rate limiting for requests that create invoices.

use std::time::Instant;

use parking_lot::Mutex;

/// A token bucket whose burst size equals its rate per second.
#[derive(Debug)]
pub(crate) struct RateLimiter {
    per_second: f64,
    /// The available tokens, and the time of the last refill.
    tokens: Mutex<(f64, Instant)>,
}

impl RateLimiter {
    pub(crate) fn new(per_second: u32) -> Self {
        let per_second = per_second.into();
        Self { per_second, tokens: Mutex::new((per_second, Instant::now())) }
    }

    /// Takes a token. Returns `false` if there is none.
    pub(crate) fn allows(&self) -> bool {
        let (tokens, refilled_at) = &mut *self.tokens.lock();
        let refill = refilled_at.elapsed().as_secs_f64() * self.per_second;
        *tokens = (*tokens + refill).min(self.per_second);
        *refilled_at = Instant::now();
        let is_allowed = *tokens >= 1.0;
        if is_allowed {
            *tokens -= 1.0;
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_actions_than_allowed_are_refused() {
        let limit = RateLimiter::new(3);
        let start = Instant::now();
        let allowed = (0..1_000).filter(|_| limit.allows()).count();
        let most = 4.0 + start.elapsed().as_secs_f64() * 3.0;
        assert!(allowed >= 3 && allowed as f64 <= most, "{allowed}");
    }
}
