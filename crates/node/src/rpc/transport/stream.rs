//! The stream of a connection, with flow control and a time limit for writes.

use std::{
    fmt::Debug,
    io,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::OwnedSemaphorePermit,
    time::{Sleep, sleep},
};

use super::{flow_control::FlowControl, messages::MessageAssembler, precheck::Precheck};

/// Time after which a client that reads nothing is disconnected.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// A TCP stream, or the stream in memory that stands for a client of the Unix socket.
pub(super) trait Socket:
    AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin + 'static
{
}

impl<S: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin + 'static> Socket for S {}

/// The permits of a connection: one for its server's connection limit, and one for its file
/// descriptor.
pub(super) type ConnectionPermits = [OwnedSemaphorePermit; 2];

/// A connection. It holds its permits until it closes, also after an upgrade to WebSocket.
#[derive(Debug)]
pub(super) struct Stream {
    socket: Box<dyn Socket>,
    flow_control: FlowControl,
    write_timeout: Duration,
    /// Runs while a write waits for the client to read.
    write_timer: Option<Pin<Box<Sleep>>>,
    upgrade: Arc<OnceLock<Precheck>>,
    /// After the upgrade to WebSocket, joins frames into messages and checks their limits.
    messages: Option<MessageAssembler>,
    _permits: ConnectionPermits,
}

impl Stream {
    pub(super) fn new(
        socket: impl Socket,
        flow_control: FlowControl,
        permits: ConnectionPermits,
    ) -> Self {
        let write_timeout = WRITE_TIMEOUT;
        Self {
            socket: Box::new(socket),
            flow_control,
            write_timeout,
            write_timer: None,
            upgrade: Arc::default(),
            messages: None,
            _permits: permits,
        }
    }

    /// Returns the cell that takes the limits for messages when the connection becomes a WebSocket.
    pub(super) fn upgrade(&self) -> Arc<OnceLock<Precheck>> {
        Arc::clone(&self.upgrade)
    }

    fn socket(self: Pin<&mut Self>) -> Pin<&mut dyn Socket> {
        Pin::new(&mut *self.get_mut().socket)
    }

    /// Reports the outcome of a write to the flow control, and fails if the client read nothing for
    /// too long.
    fn after_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if let Poll::Ready(result) = &written {
            this.write_timer = None;
            this.flow_control.sent(*result.as_ref().unwrap_or(&0));
            return written;
        }
        this.flow_control.blocked();
        let timer = this.write_timer.get_or_insert_with(|| Box::pin(sleep(this.write_timeout)));
        timer.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.flow_control.must_wait(context) {
            return Poll::Pending;
        }
        let Some(&precheck) = self.upgrade.get() else {
            return self.socket().poll_read(context, buffer);
        };
        let Self { socket, messages, .. } = self.get_mut();
        let messages = messages.get_or_insert_with(|| MessageAssembler::new(precheck));
        loop {
            let pulled = messages.pull(buffer.initialize_unfilled())?;
            if pulled > 0 {
                buffer.advance(pulled);
                return Poll::Ready(Ok(()));
            }
            let mut received = ReadBuf::new(buffer.initialize_unfilled());
            ready!(Pin::new(&mut *socket).poll_read(context, &mut received))?;
            if received.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
            messages.push(received.filled_mut())?;
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = self.as_mut().socket().poll_write(context, bytes);
        self.after_write(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = self.as_mut().socket().poll_write_vectored(context, slices);
        self.after_write(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket().poll_shutdown(context)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::{TcpListener, TcpStream},
        sync::Semaphore,
        time::timeout,
    };

    use super::{super::flow_control::MAX_OPEN_CALLS, *};

    const SHORT: Duration = Duration::from_millis(20);

    /// Both ends of a connection.
    pub(in super::super) async fn connect(write_timeout: Duration) -> (Stream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (tcp, _) = listener.accept().await.unwrap();
        let permits = [(); 2].map(|()| Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap());
        let stream = Stream::new(tcp, FlowControl::default(), permits);
        (Stream { write_timeout, ..stream }, client)
    }

    #[tokio::test]
    async fn a_client_that_never_reads_is_disconnected() {
        let (mut stream, _client) = connect(Duration::from_millis(50)).await;
        let bytes = vec![0; 1 << 20];
        let error = loop {
            if let Err(error) = stream.write_all(&bytes).await {
                break error;
            }
        };
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn no_call_starts_while_responses_are_unread() {
        let (mut stream, mut client) = connect(WRITE_TIMEOUT).await;
        let flow_control = stream.flow_control.clone();
        let bytes = vec![0; 20 << 20];
        let mut dropped = flow_control.new_response();
        dropped.add(bytes.len());
        drop(dropped);
        drop(timeout(SHORT, flow_control.start_call()).await.unwrap());

        flow_control.new_response().finish(bytes.len());
        assert!(timeout(SHORT, flow_control.start_call()).await.is_err());
        assert!(timeout(SHORT, flow_control.start_batch()).await.is_err());

        let reading =
            tokio::spawn(async move { tokio::io::copy(&mut client, &mut tokio::io::sink()).await });
        let write = async {
            stream.write_all(&bytes).await?;
            // The frame header of the message.
            stream.write_all(&[0; 10]).await
        };
        let (written, _call) = tokio::join!(write, flow_control.start_call());
        written.unwrap();
        assert!(timeout(SHORT, flow_control.start_batch()).await.is_ok());
        drop(stream);
        reading.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn nothing_is_read_while_many_calls_are_open() {
        let (mut stream, mut client) = connect(WRITE_TIMEOUT).await;
        client.write_all(&[1]).await.unwrap();
        let flow_control = stream.flow_control.clone();
        let calls: Vec<_> = (0..MAX_OPEN_CALLS)
            .map(|_| {
                let flow_control = flow_control.clone();
                tokio::spawn(async move {
                    let _call = flow_control.start_call().await;
                    std::future::pending::<()>().await;
                })
            })
            .collect();
        while flow_control.open_calls() < MAX_OPEN_CALLS {
            tokio::task::yield_now().await;
        }
        assert!(timeout(SHORT, stream.read_u8()).await.is_err());
        let reader = tokio::spawn(async move { stream.read_u8().await });
        tokio::task::yield_now().await;
        calls[0].abort();
        assert_eq!(reader.await.unwrap().unwrap(), 1);
        calls.iter().for_each(tokio::task::JoinHandle::abort);
    }
}
