//! Fault injection for mock servers: latency and rate limiting.

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    extract::Request,
    http::StatusCode,
    middleware::{self, Next},
    response::IntoResponse as _,
};
use parking_lot::Mutex;

/// How a server treats requests. At first, it answers each at once. Clones control the same server.
#[derive(Clone, Debug, Default)]
pub struct Faults(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    delay: Duration,
    refuse_each: u64,
    requests: u64,
}

impl Faults {
    /// Delays each answer.
    pub fn delay(&self, delay: Duration) {
        self.0.lock().delay = delay;
    }

    /// Refuses each request whose number is a multiple of `count`: 1 refuses all, and 0 none.
    pub fn refuse_each(&self, count: u64) {
        self.0.lock().refuse_each = count;
    }

    /// The number of requests so far, with the refused ones.
    pub fn requests(&self) -> u64 {
        self.0.lock().requests
    }

    /// Gives these faults to an HTTP server. It refuses with the status 429.
    pub fn apply(&self, routes: Router) -> Router {
        let faults = self.clone();
        routes.layer(middleware::from_fn(move |request: Request, next: Next| {
            let faults = faults.clone();
            async move {
                match faults.admit().await {
                    true => next.run(request).await,
                    false => StatusCode::TOO_MANY_REQUESTS.into_response(),
                }
            }
        }))
    }

    /// Counts and delays a request. Returns whether the server answers it.
    pub(crate) async fn admit(&self) -> bool {
        let (delay, is_refused) = {
            let mut state = self.0.lock();
            state.requests += 1;
            (state.delay, state.requests.is_multiple_of(state.refuse_each))
        };
        tokio::time::sleep(delay).await;
        !is_refused
    }

    pub(crate) fn refuses_all(&self) -> bool {
        self.0.lock().refuse_each == 1
    }
}
