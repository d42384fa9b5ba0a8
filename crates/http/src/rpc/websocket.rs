//! JSON-RPC over WebSocket. A connection carries one request at a time.
//!
//! soketto is asynchronous, but its futures never wait here, because the socket blocks.

use std::{
    io::{self, Read, Write},
    net::{TcpStream, ToSocketAddrs as _},
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{FutureExt as _, io::AllowStdIo};
use parking_lot::Mutex;
use soketto::{
    Receiver, Sender, base, connection,
    handshake::{self, ServerResponse, client::Header},
};
use ureq::http::Uri;

use crate::{Failure, Request, Response, client::failure, settings::CONNECT};

/// Servers close a connection that leaves their pings unanswered, so an older one is not used.
const MAX_IDLE: Duration = Duration::from_secs(15);

/// The idle connections to one server, with the times of their last use.
#[derive(Default)]
pub(super) struct Sockets(Mutex<Vec<(Instant, Socket)>>);

struct Socket {
    sender: Sender<AllowStdIo<Box<dyn Stream>>>,
    receiver: Receiver<AllowStdIo<Box<dyn Stream>>>,
    deadline: Arc<Mutex<Instant>>,
}

trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

/// A stream whose reads and writes end at a deadline, even if the server sends a byte now and then.
struct Timed {
    stream: TcpStream,
    deadline: Arc<Mutex<Instant>>,
}

impl Sockets {
    /// Sends the body of `request` once, and reads an answer of at most `limit` bytes.
    pub(super) fn attempt(
        &self,
        request: &Request,
        time: Duration,
        limit: u64,
    ) -> Result<Response, Failure> {
        let deadline = Instant::now() + time;
        self.0.lock().retain(|(used, _)| used.elapsed() < MAX_IDLE);
        let idle = self.0.lock().pop();
        let mut socket = match idle {
            Some((_, socket)) => socket,
            None => Socket::open(request, deadline, limit)?,
        };
        *socket.deadline.lock() = deadline;
        let mut body = Vec::new();
        let exchange = async {
            socket.sender.send_text(String::from_utf8_lossy(&request.body)).await?;
            socket.sender.flush().await?;
            socket.receiver.receive_data(&mut body).await
        };
        exchange.now_or_never().ok_or(Failure::Timeout)?.map_err(|error| match error {
            connection::Error::MessageTooLarge { .. }
            | connection::Error::Codec(base::Error::PayloadTooLarge { .. }) => {
                Failure::TooLong { limit }
            }
            connection::Error::Io(error) => failure(error.into(), request),
            error => Failure::Connection(io::Error::other(error)),
        })?;
        self.0.lock().push((Instant::now(), socket));
        Ok(Response { status: 200, retry_after: None, body })
    }

    /// Closes the idle connections. After a failure they may be broken, or hold a late answer.
    pub(super) fn close(&self) {
        self.0.lock().clear();
    }
}

impl Socket {
    fn open(request: &Request, deadline: Instant, limit: u64) -> Result<Self, Failure> {
        let target = request.target()?;
        let stream = connect(&target, deadline).map_err(|error| failure(error.into(), request))?;
        let deadline = Arc::new(Mutex::new(deadline));
        let stream = Timed { stream, deadline: Arc::clone(&deadline) };
        let authority = target.authority().ok_or(Failure::Url)?;
        let stream: Box<dyn Stream> = match target.scheme_str() {
            Some("ws") => Box::new(stream),
            #[cfg(feature = "tls")]
            Some("wss") => {
                let tls = crate::tls::for_websocket(authority.host())?;
                Box::new(rustls::StreamOwned::new(tls, stream))
            }
            _ => return Err(Failure::Scheme),
        };
        let headers = request.headers();
        let headers: Vec<_> = headers
            .iter()
            .map(|it| Header { name: &it.name, value: it.value.as_bytes() })
            .collect();
        let path = target.path_and_query().map_or("/", |path| path.as_str());
        let mut client = handshake::Client::new(AllowStdIo::new(stream), authority.as_str(), path);
        client.set_headers(&headers);
        let answer = client.handshake().now_or_never().ok_or(Failure::Timeout)?;
        let answer = answer.map_err(|error| match error {
            handshake::Error::Io(error) => failure(error.into(), request),
            error => Failure::Connection(io::Error::other(request.quote(&error.to_string()))),
        })?;
        if let ServerResponse::Redirect { status_code: status, .. }
        | ServerResponse::Rejected { status_code: status } = answer
        {
            let body = client.take_buffer().to_vec();
            return Err(Response { status, retry_after: None, body }.refusal(request));
        }
        let mut builder = client.into_builder();
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        builder.set_max_message_size(limit);
        builder.set_max_frame_size(limit);
        let (sender, receiver) = builder.finish();
        Ok(Self { sender, receiver, deadline })
    }
}

fn connect(target: &Uri, deadline: Instant) -> io::Result<TcpStream> {
    let host = target.host().unwrap_or_default().trim_matches(['[', ']']);
    let usual = if target.scheme_str() == Some("wss") { 443 } else { 80 };
    let mut last = io::ErrorKind::AddrNotAvailable.into();
    for address in (host, target.port_u16().unwrap_or(usual)).to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, left(deadline)?.min(CONNECT)) {
            Ok(stream) => return stream.set_nodelay(true).map(|()| stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn left(deadline: Instant) -> io::Result<Duration> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(left) }
}

impl Read for Timed {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(Some(left(*self.deadline.lock())?))?;
        self.stream.read(bytes)
    }
}

impl Write for Timed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.set_write_timeout(Some(left(*self.deadline.lock())?))?;
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}
