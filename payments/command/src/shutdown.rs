//! Lets the gate finish its sales before it stops, so that a restart makes none of them uncertain.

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
const GRACE: Duration = Duration::from_secs(8);
/// The time in which the last answers reach their sockets.
const FLUSH: Duration = Duration::from_millis(200);

/// Each open request holds this for reading. No request starts while a writer waits.
static REQUESTS: RwLock<()> = RwLock::const_new(());

/// Lets [`wait`] wait for the requests to these routes.
pub(crate) fn delay_for(routes: Router) -> Router {
    routes.layer(middleware::from_fn(async |request: Request, next: Next| {
        let _open = REQUESTS.read().await;
        next.run(request).await
    }))
}

/// Waits for a signal to stop, and then for the open requests.
pub(crate) async fn wait() -> anyhow::Result<()> {
    warpline_terminal::signals::wait().await?;
    if REQUESTS.try_write().is_err()
        && let Ok(_closed) = timeout(GRACE, REQUESTS.write()).await
    {
        sleep(FLUSH).await;
    }
    Ok(())
}
