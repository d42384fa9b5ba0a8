//! Passes the body of a sold response to the buyer, and copies it into the database. Memory holds
//! one row at a time.
//!
//! The paywall (gate) keeps the body so that a retry gets it without a second payment. A *row* is
//! one chunk of it. A *stream* is a body without a length that the buyer gets before it has ended.

use std::{future::poll_fn, io, pin::Pin, time::Duration};

use axum::{
    body::{Body, Bytes, HttpBody as _},
    response::Response,
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until, timeout_at},
};
use tokio_stream::{Stream, StreamExt as _, wrappers::ReceiverStream};

use super::{
    GateError, headers,
    service::{ServiceError, UpstreamInfo},
    usage::{End, Usage},
};
use crate::{
    Shop,
    ledger::responses::{self, BodyKey, Room},
    store::StoreError,
};

/// The longest body that the gate keeps, in bytes.
const MAX_BYTES: usize = 16 << 20;
/// The longest [media](Shape::Media) that it keeps. Frameworks give a validator to any response,
/// also to a short one that differs each time.
const MAX_MEDIA_BYTES: usize = 16 << 10;
/// The size of a chunk. With its key it stays within 256 KiB, because redb rounds allocations up to
/// a power of two.
const ROW_BYTES: usize = 255 << 10;
/// Thousands of streams can be open, and each has a row in memory.
const STREAM_ROW_BYTES: usize = 7 << 10;
/// A body without a length that ends within this time is a document. The gate keeps it despite
/// `no-store`, and waits for it if the charge could not be lowered after a failure.
const DOCUMENT_TIME: Duration = Duration::from_secs(2);
/// The wait if the charge can be lowered. It gives a quick document its exact receipt.
const METERED_WAIT: Duration = Duration::from_millis(50);
/// Clients disconnect at an event such as `[DONE]`. The last report can follow it within this time.
const REPORT_GRACE: Duration = Duration::from_millis(250);
/// A service can time out on a buyer who reads slowly. After the buyer has held up the body for so
/// long in all, a break counts as the buyer's stop, and is not free.
const MAX_STALL: Duration = Duration::from_secs(5);

/// How much of a response body the gate has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum BodyState {
    /// The database has all of it.
    Stored { rows: u32 },
    /// The buyer's connection has taken all that the buyer has paid for, and the gate has no copy.
    Passed,
    /// It has broken off, or has not ended yet.
    Partial,
}

/// What the head of a response says about its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    /// It has a length.
    Document,
    /// It answers a safe request, and has a validator. A repetition fetches it again.
    Media,
    /// It has no length, and may be a document or a stream.
    Open,
    /// It has no length, and the service marks it as a stream.
    Live,
}

impl Shape {
    fn of(response: &Response, room: Room) -> Self {
        let (headers, length) = (response.headers(), response.body().size_hint().exact());
        match length {
            None if UpstreamInfo::of(response).announces_report || headers::is_live(headers) => {
                Self::Live
            }
            _ if room == Room::Downloads && headers::has_validator(headers) => Self::Media,
            Some(_) => Self::Document,
            None => Self::Open,
        }
    }

    const fn can_be_stream(self) -> bool {
        matches!(self, Self::Open | Self::Live)
    }
}

pub(super) struct Spool {
    shop: Shop,
    /// The database key of the body.
    pub(super) place: (Room, BodyKey),
    pub(super) usage: Usage,
    shape: Shape,
    /// The upstream body; `None` at its end.
    source: Option<Body>,
    rows: u32,
    /// The buffered bytes after the stored rows.
    pub(super) tail: Vec<u8>,
    /// How many more bytes the gate would keep. `None` if it keeps no copy, for example because the
    /// body is too long, or the space for responses is full.
    room_bytes: Option<usize>,
    /// Set for `no-store` without a length: after this time, the body is not to be kept.
    disposable_at: Option<Instant>,
    buyer: Option<mpsc::Sender<io::Result<Bytes>>>,
    /// Whether the buyer has disconnected before the last byte.
    has_lost_bytes: bool,
}

/// The first `rows` of a body.
pub(super) fn stored(
    shop: Shop,
    place: (Room, BodyKey),
    rows: u32,
) -> impl Stream<Item = io::Result<Bytes>> {
    tokio_stream::iter(1..=rows).map(move |number| {
        let row = shop.ledger().response_row(place, number).map_err(io::Error::other)?;
        row.map(Bytes::from).ok_or_else(|| io::Error::other("the answer has expired"))
    })
}

impl Spool {
    /// Takes the body of `response`, and reads all of it unless it is a stream or too long.
    /// `can_lower` says whether the payment's amount can change after the head has left.
    pub(super) async fn read(
        shop: &Shop,
        response: &mut Response,
        room: Room,
        usage: Usage,
        can_lower: bool,
    ) -> Result<Self, GateError> {
        let (shape, start) = (Shape::of(response, room), Instant::now());
        let disposable_at = match shape {
            Shape::Document | Shape::Media => None,
            Shape::Open => Some(start + DOCUMENT_TIME),
            Shape::Live => Some(start),
        };
        let length = response.body().size_hint().exact();
        let max_bytes = if shape == Shape::Media { MAX_MEDIA_BYTES } else { MAX_BYTES };
        let fits = length.is_none_or(|it| it <= max_bytes as u64);
        let mut spool = Self {
            shop: shop.clone(),
            place: (room, (shop.now().time, rand::random())),
            usage,
            shape,
            source: Some(std::mem::take(response.body_mut())),
            rows: 0,
            tail: Vec::new(),
            room_bytes: fits.then_some(max_bytes),
            disposable_at: disposable_at.filter(|_| headers::is_no_store(response.headers())),
            buyer: None,
            has_lost_bytes: false,
        };
        let deadline = match (shape, can_lower) {
            _ if length.is_some() => None,
            (Shape::Live, true) => return Ok(spool),
            (Shape::Open, true) => Some(start + METERED_WAIT),
            _ => Some(start + DOCUMENT_TIME),
        };
        // A fixed payment waits for the first byte of a stream, so that an empty failure is free.
        let enough_bytes = if shape == Shape::Live { 0 } else { ROW_BYTES };
        while spool.source.is_some() && spool.tail.len() <= enough_bytes {
            let data = match deadline {
                Some(deadline) => timeout_at(deadline, spool.next()).await,
                None => Ok(spool.next().await),
            };
            let Ok(data) = data else { break };
            spool.push(&data?).await?;
        }
        Ok(spool)
    }

    /// The data of the next frame, which may be empty. Cancelling this loses nothing.
    async fn next(&mut self) -> Result<Bytes, ServiceError> {
        let Some(source) = &mut self.source else { return Ok(Bytes::new()) };
        let frame = poll_fn(|context| Pin::new(&mut *source).poll_frame(context)).await;
        let is_last = frame.is_none() || source.is_end_stream();
        let frame = frame.transpose().map_err(|_| ServiceError::Broken)?;
        if let Some(trailers) = frame.as_ref().and_then(|it| it.trailers_ref()) {
            self.usage.read_trailers(trailers)?;
        }
        let data = frame.and_then(|it| it.into_data().ok()).unwrap_or_default();
        self.usage.read_data(&data)?;
        if is_last {
            self.source = None;
        }
        Ok(data)
    }

    async fn push(&mut self, data: &[u8]) -> Result<(), StoreError> {
        self.tail.extend_from_slice(data);
        self.room_bytes = (self.room_bytes.and_then(|it| it.checked_sub(data.len())))
            .filter(|_| !self.is_disposable());
        let is_streaming = self.buyer.is_some() && self.shape.can_be_stream();
        let row_bytes = if is_streaming { STREAM_ROW_BYTES } else { ROW_BYTES };
        if self.tail.len() > row_bytes {
            self.check_room()?;
        }
        while self.room_bytes.is_some() && self.tail.len() > row_bytes {
            self.rows += 1;
            let rest = self.tail.split_off(row_bytes);
            let (place, number, row) =
                (self.place, self.rows, std::mem::replace(&mut self.tail, rest));
            self.shop.store().write(move |it| responses::put_row(it, place, number, &row)).await?;
        }
        Ok(())
    }

    /// Gives up the copy if its room is full, unless rows are stored already. Call it before you
    /// store the response. Most small reads are never stored, and so need no such query.
    pub(super) fn check_room(&mut self) -> Result<(), StoreError> {
        if self.rows == 0
            && self.room_bytes.is_some()
            && !self.shop.ledger().has_room_for_responses(self.place.0)?
        {
            self.room_bytes = None;
        }
        Ok(())
    }

    /// Whether the service wants no copy, and wants to notice a disconnect.
    pub(super) fn is_disposable(&self) -> bool {
        self.disposable_at.is_some_and(|it| it <= Instant::now())
    }

    pub(super) fn is_media(&self) -> bool {
        self.shape == Shape::Media
    }

    pub(super) fn is_stream(&self) -> bool {
        self.source.is_some() && self.shape.can_be_stream()
    }

    /// How much of the body the gate has. [`BodyState::Stored`] counts `tail` as the last row,
    /// which the caller must store together with the status and the headers.
    pub(super) const fn extent(&self) -> BodyState {
        match (&self.source, self.room_bytes) {
            (None, Some(_)) => BodyState::Stored { rows: self.rows + 1 },
            (None, None) if self.buyer.is_some() && !self.has_lost_bytes => BodyState::Passed,
            _ => BodyState::Partial,
        }
    }

    /// The length of the body, if it is completely in memory.
    pub(super) fn short_length(&self) -> Option<usize> {
        (self.source.is_none() && self.rows == 0).then_some(self.tail.len())
    }

    /// The body for the buyer. A [partial](BodyState::Partial) one needs [`pass`](Self::pass) and
    /// [`close`](Self::close).
    pub(super) fn body(&mut self) -> Body {
        let (buyer, rest) = mpsc::channel(1);
        self.buyer = (self.extent() == BodyState::Partial).then_some(buyer);
        let tail = if self.room_bytes.is_some() {
            self.tail.clone()
        } else {
            std::mem::take(&mut self.tail)
        };
        Body::from_stream(
            stored(self.shop.clone(), self.place, self.rows)
                .chain(tokio_stream::once(Ok(tail.into())))
                .chain(ReceiverStream::new(rest)),
        )
    }

    /// Passes the rest of the body on. `has_head` says whether the buyer's connection has taken the
    /// response. After a disconnect, this goes on for at most `max_wait`.
    pub(super) async fn pass(&mut self, has_head: bool, max_wait: Duration) -> End {
        let buyer = self.buyer.clone().unwrap_or_else(|| mpsc::channel(1).0);
        let (mut left_at, mut stall) = (None, Duration::ZERO);
        self.has_lost_bytes = !has_head;
        while self.source.is_some() {
            let stop_at = left_at.map(|it| self.stop_at(it, max_wait));
            let data = tokio::select! {
                biased;
                () = buyer.closed(), if left_at.is_none() => {
                    left_at = Some(Instant::now());
                    continue;
                }
                () = async { sleep_until(stop_at.unwrap_or_else(Instant::now)).await }, if stop_at.is_some() => return End::Stopped,
                data = self.next() => data,
            };
            let data = match data {
                Ok(data) => data,
                Err(error) => {
                    tracing::warn!(%error, "a sold answer ends early");
                    return if stall > MAX_STALL { End::Stopped } else { End::Broken };
                }
            };
            if !data.is_empty() {
                let start = Instant::now();
                self.has_lost_bytes |= buyer.send(Ok(data.clone())).await.is_err();
                stall += start.elapsed();
            }
            if self.room_bytes.is_some()
                && let Err(error) = self.push(&data).await
            {
                tracing::error!(%error, "cannot keep a sold answer");
                self.room_bytes = None;
            }
        }
        End::Whole
    }

    /// When the gate disconnects from the service, if the buyer has disconnected at `left_at`.
    fn stop_at(&self, left_at: Instant, max_wait: Duration) -> Instant {
        match self.disposable_at {
            Some(at) => at.max(left_at + REPORT_GRACE),
            None if self.room_bytes.is_some() || self.usage.metered().is_some() => {
                left_at + max_wait
            }
            None => left_at,
        }
    }

    /// Ends the connection to the service, unless the body has ended. The future ends the buyer's
    /// body.
    pub(super) fn close(self) -> impl Future<Output = ()> {
        let (buyer, is_whole) = (self.buyer, self.source.is_none());
        async move {
            if let Some(buyer) = buyer.filter(|_| !is_whole) {
                // Without the error, a truncated chunked body would look complete. Sending fails
                // only if the buyer has disconnected.
                _ = buyer.send(Err(io::Error::other("the answer has broken off"))).await;
            }
        }
    }
}
