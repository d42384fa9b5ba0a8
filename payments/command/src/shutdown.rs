//! Graceful shutdown: the paywall drains its requests, so that no payment is left with an unknown
//! outcome.

use std::time::Duration;

use axum::{
    Router,
    extract::Request,
    middleware::{self, Next},
};
use tokio::{
    sync::RwLock,
    time::{sleep, timeout},
};

/// Docker kills a process ten seconds after SIGTERM.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(8);
/// The time in which the last answers reach their sockets.
const FLUSH_DELAY: Duration = Duration::from_millis(200);

/// Each open request holds this for reading. No request starts while a writer waits.
static REQUESTS: RwLock<()> = RwLock::const_new(());

/// Lets [`wait`] wait for the requests to these routes.
pub(crate) fn track_requests(routes: Router) -> Router {
    routes.layer(middleware::from_fn(async |request: Request, next: Next| {
        let _open = REQUESTS.read().await;
        next.run(request).await
    }))
}

/// Waits for a signal to stop, and then for the open requests.
pub(crate) async fn wait() -> anyhow::Result<()> {
    warpline_terminal::signals::wait().await?;
    if REQUESTS.try_write().is_err()
        && let Ok(_closed) = timeout(DRAIN_TIMEOUT, REQUESTS.write()).await
    {
        sleep(FLUSH_DELAY).await;
    }
    Ok(())
}
