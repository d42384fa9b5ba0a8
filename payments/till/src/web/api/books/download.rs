//! Sends a file while a thread writes it. The statement of a large shop has hundreds of megabytes.

use std::{
    io::{self, Write},
    mem,
};

use axum::{
    body::Body,
    http::header::CONTENT_TYPE,
    response::{IntoResponse as _, Response},
};
use tokio::{sync::mpsc, task::spawn_blocking};
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};

use crate::{store::StoreError, web::api::error::ApiError};

const PART_BYTES: usize = 1 << 20;

enum Part {
    More(Vec<u8>),
    Last(Vec<u8>),
}

struct Parts {
    part: Vec<u8>,
    sender: mpsc::Sender<Result<Part, ApiError>>,
}

impl Write for Parts {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() == PART_BYTES {
            let part = Part::More(mem::take(&mut self.part));
            self.sender.blocking_send(Ok(part)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
        let count = bytes.len().min(PART_BYTES - self.part.len());
        self.part.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// An error within the first part is the answer. A later one breaks the connection, so that the client
/// does not take the file for complete.
pub(super) async fn download(
    content_type: &'static str,
    write: impl FnOnce(&mut dyn Write) -> Result<(), ApiError> + Send + 'static,
) -> Result<Response, ApiError> {
    let (sender, mut receiver) = mpsc::channel(1);
    spawn_blocking(move || {
        let mut parts = Parts { part: Vec::new(), sender };
        let written = write(&mut parts);
        // Sending fails only if the client has left.
        drop(parts.sender.blocking_send(written.map(|()| Part::Last(parts.part))));
    });
    let body = match receiver.recv().await.ok_or(StoreError::Stopped)?? {
        Part::Last(file) => Body::from(file),
        first @ Part::More(_) => {
            let parts = tokio_stream::once(Ok(first)).chain(ReceiverStream::new(receiver));
            Body::from_stream(parts.map(|part| {
                part.map(|(Part::More(bytes) | Part::Last(bytes))| bytes)
                    .inspect_err(|error| tracing::error!(%error, "a download was broken off"))
            }))
        }
    };
    Ok(([(CONTENT_TYPE, content_type)], body).into_response())
}
