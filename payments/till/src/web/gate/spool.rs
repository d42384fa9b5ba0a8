//! Copies the body of a sold response into the database, and from there to the buyer. Memory holds
//! one row at a time.
//!
//! The paywall (gate) keeps the body so that a retry gets it without a second payment. A *row* is
//! one chunk of it.

use std::{io, time::Duration};

use axum::{
    body::{Body, BodyDataStream, Bytes, HttpBody as _},
    http::header::CONTENT_TYPE,
    response::Response,
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout_at},
};
use tokio_stream::{Stream, StreamExt as _, wrappers::ReceiverStream};

use crate::{
    Shop,
    ledger::responses::{self, BodyKey},
    store::StoreError,
};

/// The longest body that the gate keeps, in bytes.
const MAX_BYTES: usize = 16 << 20;
/// The size of a chunk. With its key it stays within 256 KiB, because redb rounds allocations up to
/// a power of two.
const ROW_BYTES: usize = 255 << 10;
/// A body of unknown length that takes longer than this is streamed to the buyer.
const STREAM_AFTER: Duration = Duration::from_secs(2);

/// How much of a response body the gate has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum BodyState {
    /// The database has all of it.
    Stored { rows: u32 },
    /// The buyer's connection has taken all of it, and the gate has no copy.
    Passed,
    /// It has broken off, or has not ended yet.
    Partial,
}

type Buyer = mpsc::Sender<io::Result<Bytes>>;

pub(super) struct Spool {
    shop: Shop,
    /// The database key of the body.
    pub(super) place: BodyKey,
    /// The upstream body; `None` at its end.
    source: Option<BodyDataStream>,
    rows: u32,
    /// The buffered bytes after the stored rows.
    pub(super) tail: Vec<u8>,
    /// Whether the body is being stored. It is not if it is too long, or if the space for responses
    /// is full.
    is_kept: bool,
    buyer: Option<Buyer>,
}

/// The first `rows` of a body.
pub(super) fn stored(
    shop: Shop,
    place: BodyKey,
    rows: u32,
) -> impl Stream<Item = io::Result<Bytes>> {
    tokio_stream::iter(1..=rows).map(move |number| {
        let row = shop.ledger().response_row(place, number).map_err(io::Error::other)?;
        row.map(Bytes::from).ok_or_else(|| io::Error::other("the answer has expired"))
    })
}

impl Spool {
    /// Takes the body of `response`, and reads all of it unless it is a stream or too long. `None` if it breaks off.
    pub(super) async fn read(
        shop: &Shop,
        response: &mut Response,
    ) -> Result<Option<Self>, StoreError> {
        let length = response.body().size_hint().exact();
        let has_events = response
            .headers()
            .get(CONTENT_TYPE)
            .is_some_and(|it| it.as_bytes().starts_with(b"text/event-stream"));
        let deadline = length
            .is_none()
            .then(|| Instant::now() + if has_events { Duration::ZERO } else { STREAM_AFTER });
        let mut spool = Self {
            shop: shop.clone(),
            place: (shop.now().time, rand::random()),
            source: Some(std::mem::take(response.body_mut()).into_data_stream()),
            rows: 0,
            tail: Vec::new(),
            is_kept: length.is_none_or(|it| it <= MAX_BYTES as u64)
                && shop.ledger().has_room_for_responses()?,
            buyer: None,
        };
        while let Some(source) = spool.source.as_mut().filter(|_| spool.tail.len() <= ROW_BYTES) {
            let next = match deadline {
                Some(deadline) => timeout_at(deadline, source.next()).await,
                None => Ok(source.next().await),
            };
            match next {
                Ok(Some(Ok(data))) => spool.push(&data).await?,
                Ok(Some(Err(_))) => return Ok(None),
                Ok(None) => spool.source = None,
                Err(_) => break,
            }
        }
        Ok(Some(spool))
    }

    async fn push(&mut self, data: &[u8]) -> Result<(), StoreError> {
        self.tail.extend_from_slice(data);
        self.is_kept &= self.rows as usize * ROW_BYTES + self.tail.len() <= MAX_BYTES;
        while self.is_kept && self.tail.len() > ROW_BYTES {
            self.rows += 1;
            let (place, number, row) =
                (self.place, self.rows, Vec::from_iter(self.tail.drain(..ROW_BYTES)));
            self.shop.store().write(move |it| responses::put_row(it, place, number, &row)).await?;
        }
        Ok(())
    }

    /// How much of the body the gate has. [`BodyState::Stored`] counts `tail` as the last row,
    /// which the caller must store together with the status and the headers.
    pub(super) const fn extent(&self) -> BodyState {
        if self.source.is_none() && self.is_kept {
            BodyState::Stored { rows: self.rows + 1 }
        } else {
            BodyState::Partial
        }
    }

    /// The length of the body, if it is completely in memory.
    pub(super) fn short_length(&self) -> Option<usize> {
        (self.source.is_none() && self.rows == 0).then_some(self.tail.len())
    }

    /// The body for the buyer. A [partial](BodyState::Partial) one needs [`finish`](Self::finish).
    pub(super) fn body(&mut self) -> Body {
        let (buyer, rest) = mpsc::channel(1);
        self.buyer = (self.extent() == BodyState::Partial).then_some(buyer);
        let tail = tokio_stream::once(Ok(self.tail.clone().into()));
        Body::from_stream(
            stored(self.shop.clone(), self.place, self.rows)
                .chain(tail)
                .chain(ReceiverStream::new(rest)),
        )
    }

    /// Streams the rest of the body. After the buyer disconnects, it keeps storing for `max_wait`.
    pub(super) async fn finish(&mut self, max_wait: Duration) -> Result<BodyState, StoreError> {
        let buyer = self.buyer.take().unwrap_or_else(|| mpsc::channel(1).0);
        let mut has_all = !buyer.is_closed();
        let copy = async {
            while let Some(source) = self.source.as_mut().filter(|_| has_all || self.is_kept) {
                match source.next().await {
                    Some(Ok(data)) => {
                        if self.is_kept {
                            self.push(&data).await?;
                        }
                        has_all &= buyer.send(Ok(data)).await.is_ok();
                    }
                    Some(Err(_)) => break,
                    None => self.source = None,
                }
            }
            Ok(())
        };
        let copied = tokio::select! {
            copied = copy => copied,
            () = async { buyer.closed().await; sleep(max_wait).await } => Ok(()),
        };
        if self.source.is_some() {
            // Without the error, a truncated chunked body would look complete. Sending fails only
            // if the buyer has disconnected.
            _ = buyer.send(Err(io::Error::other("the answer has broken off"))).await;
        }
        copied.map(|()| {
            if self.source.is_none() && has_all && !self.is_kept {
                BodyState::Passed
            } else {
                self.extent()
            }
        })
    }
}
