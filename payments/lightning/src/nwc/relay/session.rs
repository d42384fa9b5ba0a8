//! One connection to a Nostr relay (NIP-01). All functions block.

use std::{
    io::ErrorKind,
    time::{Duration, Instant},
};

use serde_json::Value;
use tungstenite::{Message, WebSocket, protocol::WebSocketConfig};
use warpline_http::Connection;

const MAX_MESSAGE_BYTES: usize = 1 << 20;

pub(in crate::nwc) struct Session {
    socket: WebSocket<Connection>,
}

impl Session {
    pub(super) fn open(relay: &str, timeout: Duration) -> Result<Self, String> {
        let url = url::Url::parse(relay).map_err(error_text)?;
        let scheme = if url.scheme() == "ws" { "tcp" } else { "ssl" };
        let server = format!(
            "{scheme}://{}:{}",
            url.host_str().unwrap_or_default(),
            url.port_or_known_default().unwrap_or_default()
        );
        let stream = Connection::open(&server, Instant::now() + timeout)
            .map_err(|it| error_text(it.failure))?;
        let limits = WebSocketConfig::default()
            .max_message_size(Some(MAX_MESSAGE_BYTES))
            .max_frame_size(Some(MAX_MESSAGE_BYTES));
        let (socket, _) =
            tungstenite::client::client_with_config(url.as_str(), stream, Some(limits))
                .map_err(error_text)?;
        Ok(Self { socket })
    }

    /// Sets the deadline of the next calls.
    pub(super) fn set_timeout(&self, time: Duration) {
        self.socket.get_ref().set_deadline(Instant::now() + time);
    }

    pub(super) fn send(&mut self, message: &Value) -> Result<(), String> {
        self.socket.send(Message::text(message.to_string())).map_err(error_text)
    }

    /// The next message for the subscription `name`, or the rejection of the event whose id is `name`; `None` at the
    /// deadline.
    pub(super) fn receive(&mut self, name: &str) -> Result<Option<Value>, String> {
        loop {
            let message: Value = match self.socket.read() {
                Err(tungstenite::Error::Io(it))
                    if matches!(it.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock) =>
                {
                    return Ok(None);
                }
                message => serde_json::from_slice(&message.map_err(error_text)?.into_data())
                    .unwrap_or_default(),
            };
            match message[0].as_str().filter(|_| message[1] == name) {
                Some("CLOSED") => {
                    return Err(format!("the relay refuses: {}", sanitize(&message[2])));
                }
                Some("OK") if message[2] == false => return Ok(Some(message)),
                Some("EVENT" | "EOSE") => return Ok(Some(message)),
                _ => {}
            }
        }
    }
}

pub(super) fn error_text(error: impl ToString) -> String {
    error.to_string()
}

/// Untrusted text for logs and pages: without control characters, and truncated.
pub(super) fn sanitize(value: &Value) -> String {
    value.as_str().unwrap_or_default().chars().filter(|it| !it.is_control()).take(200).collect()
}
