//! Tries each route of a source at the start, and each failing route until it works again.
//!
//! A trial runs beside the watcher, so a route that hangs delays no payment. Some routes are needed
//! only for a rare event, such as a cancelled payment. The owner must hear of them before that event.

use std::time::Duration;

use warpline_http::{Route, RouteFailures};

use crate::{Clock, sources::routes::is_essential, waiting::blocking};

/// The time between two checks for work. They send no requests.
const TICK: Duration = Duration::from_millis(200);
/// The seconds from a new failure to its trial. They double up to [`MAX_DELAY`].
const FIRST_DELAY_S: u64 = 5;
const MAX_DELAY: Duration = Duration::from_secs(600);

/// The result of a request for one route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tried {
    /// The route works, or cannot be tried.
    Done,
    Failed,
    /// The server limits this client, so further requests must wait.
    Limited,
}

/// Tries the `needed` routes of one source. `connect` returns the blocking function for one round of
/// requests, which records its results in `failures`.
pub(super) async fn run<Try>(
    clock: Clock,
    needed: Vec<Route>,
    failures: RouteFailures,
    connect: impl Fn() -> Try,
) where
    Try: Fn(Route) -> Tried + Send + 'static,
{
    let failing = || Vec::from_iter(failures.list().into_iter().map(|failure| failure.route));
    let mut untried = needed;
    let mut known = Vec::new();
    let mut delay_s = FIRST_DELAY_S;
    let mut due_at = 0;
    loop {
        for failure in failures.list().iter().filter(|failure| !known.contains(&failure.route)) {
            // The watcher reports a source that it cannot use.
            if !is_essential(failure.route) {
                tracing::warn!("{failure}");
            }
            delay_s = FIRST_DELAY_S;
            due_at = due_at.min(clock.steady() + delay_s);
        }
        known = failing();
        let has_work = !untried.is_empty() || !known.is_empty();
        if has_work && due_at <= clock.steady() {
            let mut routes = untried.clone();
            routes.extend(known.iter().filter(|route| !untried.contains(route)));
            routes.sort_by_key(|&route| !is_essential(route));
            let try_route = connect();
            let tried = blocking(move || try_in_order(routes, try_route)).await;
            untried.retain(|route| !tried.contains(route));
            due_at = clock.steady() + delay_s;
            delay_s = warpline_http::backoff(Duration::from_secs(delay_s), 1, MAX_DELAY).as_secs();
        }
        tokio::time::sleep(TICK).await;
    }
}

/// Returns the routes that need no further first trial.
fn try_in_order(routes: Vec<Route>, try_route: impl Fn(Route) -> Tried) -> Vec<Route> {
    let may_continue = |&route: &Route| match try_route(route) {
        Tried::Done => true,
        // A source that is down fails at each route, and one message suffices.
        Tried::Failed => !is_essential(route),
        Tried::Limited => false,
    };
    routes.into_iter().take_while(may_continue).collect()
}
