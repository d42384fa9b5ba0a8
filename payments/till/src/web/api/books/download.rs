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

const CHUNK_BYTES: usize = 1 << 20;

enum Chunk {
    More(Vec<u8>),
    Last(Vec<u8>),
}

struct ChunkWriter {
    chunk: Vec<u8>,
    sender: mpsc::Sender<Result<Chunk, ApiError>>,
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.chunk.len() == CHUNK_BYTES {
            let chunk = Chunk::More(mem::take(&mut self.chunk));
            self.sender.blocking_send(Ok(chunk)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
        let count = bytes.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Streams the output of `write`. An error within the first chunk becomes the response. A later one
/// aborts the connection, so that the file does not look complete.
pub(super) async fn download(
    content_type: &'static str,
    write: impl FnOnce(&mut dyn Write) -> Result<(), ApiError> + Send + 'static,
) -> Result<Response, ApiError> {
    let (sender, mut receiver) = mpsc::channel(1);
    spawn_blocking(move || {
        let mut chunks = ChunkWriter { chunk: Vec::new(), sender };
        let written = write(&mut chunks);
        // Sending fails only if the client has left.
        drop(chunks.sender.blocking_send(written.map(|()| Chunk::Last(chunks.chunk))));
    });
    let body = match receiver.recv().await.ok_or(StoreError::Stopped)?? {
        Chunk::Last(file) => Body::from(file),
        first @ Chunk::More(_) => {
            let chunks = tokio_stream::once(Ok(first)).chain(ReceiverStream::new(receiver));
            Body::from_stream(chunks.map(|chunk| {
                chunk
                    .map(|(Chunk::More(bytes) | Chunk::Last(bytes))| bytes)
                    .inspect_err(|error| tracing::error!(%error, "a download was broken off"))
            }))
        }
    };
    Ok(([(CONTENT_TYPE, content_type)], body).into_response())
}
