//! Reads the rest of an upload that the paywall (gate) has answered early.
//!
//! A server that closes a connection with unread data resets it, and the client loses the response
//! (RFC 9112, 9.6).

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use axum::{
    body::{Body, BodyDataStream, HttpBody as _},
    extract::Request,
    http::header::EXPECT,
};
use tokio::{runtime::Handle, time::timeout};
use tokio_stream::{Stream, StreamExt as _};

/// A body up to this size fits the socket buffers, and needs no draining.
const SMALL_BYTES: u64 = 64 << 10;
/// How long the gate discards data, as nginx's `lingering_time` does.
const LINGER: Duration = Duration::from_secs(30);

/// A request body that reads and discards its rest in the background when it is dropped.
struct Lingering(BodyDataStream);

/// Makes a large body drain itself when it is dropped. With `Expect: 100-continue` that is not
/// needed, because the client waits for a response before it uploads.
pub(super) fn linger(request: Request) -> Request {
    let is_small = request.body().size_hint().upper().is_some_and(|it| it <= SMALL_BYTES);
    if is_small || request.headers().contains_key(EXPECT) {
        return request;
    }
    request.map(|it| Body::from_stream(Lingering(it.into_data_stream())))
}

impl Stream for Lingering {
    type Item = <BodyDataStream as Stream>::Item;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Pin::new(&mut self.0).poll_next(context)
    }
}

impl Drop for Lingering {
    fn drop(&mut self) {
        let mut rest = std::mem::replace(&mut self.0, Body::empty().into_data_stream());
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(timeout(LINGER, async move { rest.all(|it| it.is_ok()).await }));
        }
    }
}
