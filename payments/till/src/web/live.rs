//! Tells open pages that their subject has changed. `live.js` then loads the page again.

use std::{convert::Infallible, sync::Arc};

use axum::{
    http::StatusCode,
    response::{
        IntoResponse as _, Response,
        sse::{Event, KeepAlive, Sse},
    },
};
use tokio::sync::Semaphore;
use tokio_stream::{StreamExt as _, wrappers::WatchStream};

use crate::Shop;

/// One permit for each open event stream (SSE). Further pages poll.
#[derive(Clone)]
pub(super) struct Streams(Arc<Semaphore>);

impl Streams {
    /// A stream keeps its connection, so a quarter of the server's `connections` stays free. Otherwise the open pages
    /// would keep each new payer waiting.
    pub(super) fn within(connections: usize) -> Self {
        Self(Arc::new(Semaphore::new(connections * 3 / 4)))
    }

    /// Sends an event for each change of `subject`, such as an invoice or a transfer. The page loads itself again when
    /// the connection opens, so it misses no change.
    pub(super) fn open(self, shop: &Shop, subject: u128) -> Response {
        let Ok(permit) = self.0.try_acquire_owned() else {
            return StatusCode::SERVICE_UNAVAILABLE.into_response();
        };
        let changes = WatchStream::from_changes(shop.ledger().waiting.subscribe(subject));
        let events = changes.map(move |()| {
            // The permit lives as long as the stream.
            let _permit = &permit;
            Ok::<_, Infallible>(Event::default().data("changed"))
        });
        // nginx would otherwise hold the events back.
        let unbuffered = [("x-accel-buffering", "no")];
        (unbuffered, Sse::new(events).keep_alive(KeepAlive::default())).into_response()
    }
}
