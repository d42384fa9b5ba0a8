//! Asks a wallet service through its Nostr relays (NIP-01, NIP-47). All functions block.

use std::{
    io::ErrorKind,
    str::FromStr,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::{Duration, Instant},
};

use nostr::{
    nips::{nip04, nip44, nip47::NostrWalletConnectUri},
    prelude::{Event, EventBuilder, FinalizeEvent as _, Keys, Kind, Tag},
};
use parking_lot::Mutex;
use serde::Deserialize as _;
use serde_json::{Value, json};
use tungstenite::{Message, WebSocket, protocol::WebSocketConfig};
use warpline_http::{Connection, shown};

use crate::chain::now;

/// The time for a connection, and for an answer.
const PATIENCE: Duration = Duration::from_secs(10);
const PAYMENT_PATIENCE: Duration = Duration::from_secs(60);
const MAX_MESSAGE_BYTES: usize = 1 << 20;
const MAX_IDLE: usize = 4;
const INFO: u16 = 13_194;
const RESPONSE: u16 = 23_195;
const NOTIFICATIONS: [u16; 2] = [23_196, 23_197];

/// The string that a wallet gives out. It has a secret, so it cannot be printed.
#[derive(Clone)]
pub struct WalletAddress(NostrWalletConnectUri);

impl FromStr for WalletAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text: String = text.split_whitespace().collect();
        let rest = text
            .trim_matches(['"', '\'', '\u{feff}'])
            .split_once("walletconnect:")
            .map(|(_, it)| it.trim_start_matches('/'));
        let uri = rest.and_then(|it| {
            NostrWalletConnectUri::parse(format!("nostr+walletconnect://{it}")).ok()
        });
        uri.map(Self).ok_or("expected the whole string from your wallet: nostr+walletconnect://KEY?relay=URL&secret=SECRET")
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    /// The wallet cannot have the request.
    #[error("{0}")]
    Unsent(String),
    #[error("the wallet does not answer ({0}). Check that it runs, and that both clocks are right")]
    Unanswered(String),
    #[error("the wallet answers {code} ({message})")]
    Refused { code: String, message: String },
}

impl CallError {
    pub(super) fn is(&self, codes: &[&str]) -> bool {
        matches!(self, Self::Refused { code, .. } if codes.contains(&&**code))
    }
}

pub(super) struct Relays {
    uri: NostrWalletConnectUri,
    keys: Keys,
    /// Counts the changes of the relay.
    current: AtomicUsize,
    idle: Mutex<Vec<Session>>,
    /// The methods that the wallet has announced.
    pub(super) announced: Mutex<Vec<String>>,
}

pub(super) struct Session {
    socket: WebSocket<Connection>,
    has_nip44: bool,
    /// The wallet's clock in its last answer, in Unix seconds.
    time: u64,
}

impl Relays {
    pub(super) fn new(WalletAddress(uri): WalletAddress) -> Self {
        Self {
            keys: Keys::new(uri.secret.clone()),
            uri,
            current: 0.into(),
            idle: Mutex::default(),
            announced: Mutex::default(),
        }
    }

    /// Returns the result, and the wallet's Unix time. A payment is sent at most once, and so only on a new connection.
    pub(super) fn call(&self, method: &str, params: &Value) -> Result<(Value, u64), CallError> {
        let is_payment = method == "pay_invoice";
        let mut idle = if is_payment { None } else { self.idle.lock().pop() };
        loop {
            let (is_new, mut session) =
                (idle.is_none(), idle.take().map_or_else(|| self.connect(), Ok)?);
            let request = json!({"method": method, "params": params});
            let mut answer = match self.exchange(
                &mut session,
                &request,
                if is_payment { PAYMENT_PATIENCE } else { PATIENCE },
            ) {
                Ok(answer) => answer,
                // Relays close idle connections.
                Err(_) if !is_new => continue,
                Err(cause) => {
                    self.current.fetch_add(1, Relaxed);
                    return Err(CallError::Unanswered(cause));
                }
            };
            let (time, mut idle) = (session.time, self.idle.lock());
            idle.push(session);
            idle.truncate(MAX_IDLE);
            return match &answer["error"] {
                error if error["code"].is_string() => Err(CallError::Refused {
                    code: short(&error["code"]),
                    message: short(&error["message"]),
                }),
                _ if answer["result"].is_object() => Ok((answer["result"].take(), time)),
                _ => Err(CallError::Unanswered("its answer has no result".to_owned())),
            };
        }
    }

    fn connect(&self) -> Result<Session, CallError> {
        let (first, mut causes) = (self.current.load(Relaxed), Vec::new());
        for at in first..first + self.uri.relays.len() {
            let url = self.uri.relays[at % self.uri.relays.len()].as_str();
            match self.open(url) {
                Ok(session) => {
                    self.current.store(at, Relaxed);
                    return Ok(session);
                }
                Err(cause) => causes.push(format!("the relay {} fails ({cause})", shown(url))),
            }
        }
        Err(CallError::Unsent(causes.join("; ")))
    }

    fn open(&self, relay: &str) -> Result<Session, String> {
        let url = url::Url::parse(relay).map_err(text)?;
        let scheme = if url.scheme() == "ws" { "tcp" } else { "ssl" };
        let server = format!(
            "{scheme}://{}:{}",
            url.host_str().unwrap_or_default(),
            url.port_or_known_default().unwrap_or_default()
        );
        let stream =
            Connection::open(&server, Instant::now() + PATIENCE).map_err(|it| text(it.failure))?;
        let limits = WebSocketConfig::default()
            .max_message_size(Some(MAX_MESSAGE_BYTES))
            .max_frame_size(Some(MAX_MESSAGE_BYTES));
        let (socket, _) =
            tungstenite::client::client_with_config(url.as_str(), stream, Some(limits))
                .map_err(text)?;
        let mut session = Session { socket, has_nip44: false, time: 0 };
        if let Some(info) = self
            .subscribe(&mut session, "info", json!({"kinds": [INFO], "limit": 1}))?
            .filter(|it| it.kind.as_u16() == INFO)
        {
            session.has_nip44 = info.tags.iter().any(|it| matches!(it.as_slice(), [name, all, ..] if name == "encryption" && all.contains("nip44_v2")));
            *self.announced.lock() = info.content.split([' ', ',']).map(str::to_owned).collect();
        }
        session.send(&json!(["CLOSE", "info"]))?;
        Ok(session)
    }

    /// Returns the last stored event. Afterwards, the relay misses no new one.
    fn subscribe(
        &self,
        session: &mut Session,
        name: &str,
        mut filter: Value,
    ) -> Result<Option<Event>, String> {
        filter["authors"] = json!([self.uri.public_key]);
        session.send(&json!(["REQ", name, filter]))?;
        let mut stored = None;
        loop {
            let message = session.receive(name)?.ok_or("timed out")?;
            if message[0] == "EOSE" {
                return Ok(stored);
            }
            stored = self.event_in(&message).or(stored);
        }
    }

    fn exchange(
        &self,
        session: &mut Session,
        request: &Value,
        patience: Duration,
    ) -> Result<Value, String> {
        let NostrWalletConnectUri { secret, public_key, .. } = &self.uri;
        session.socket.get_ref().set_deadline(Instant::now() + patience);
        let content = match session.has_nip44 {
            true => nip44::encrypt(secret, public_key, request.to_string(), nip44::Version::V2),
            false => nip04::encrypt(secret, public_key, request.to_string()),
        };
        let mut event = EventBuilder::new(Kind::WalletConnectRequest, content.map_err(text)?)
            .tag(Tag::public_key(*public_key));
        // A relay must not deliver a payment days later.
        let end = (now() + 10 * PAYMENT_PATIENCE.as_secs()).to_string();
        for tag in [
            (patience == PAYMENT_PATIENCE).then_some(["expiration", &end]),
            session.has_nip44.then_some(["encryption", "nip44_v2"]),
        ]
        .into_iter()
        .flatten()
        {
            event = event.tag(Tag::parse(tag).map_err(text)?);
        }
        let event = event.finalize(&self.keys).map_err(text)?;
        let name = event.id.to_hex();
        self.subscribe(session, &name, json!({"kinds": [RESPONSE], "#e": [name]}))?;
        session.send(&json!(["EVENT", event]))?;
        loop {
            let answer = self.event_in(&session.receive(&name)?.ok_or("timed out")?);
            if let Some(answer) = answer.filter(|it| {
                it.kind.as_u16() == RESPONSE && it.tags.event_ids().any(|id| id == event.id)
            }) {
                // The next use notices a broken connection.
                let _ = session.send(&json!(["CLOSE", name]));
                session.time = answer.created_at.as_secs();
                return self.decrypt(&answer);
            }
        }
    }

    /// The event in a message, if the wallet has signed it.
    fn event_in(&self, message: &Value) -> Option<Event> {
        Event::deserialize(&message[2])
            .ok()
            .filter(|it| it.pubkey == self.uri.public_key && it.verify().is_ok())
    }

    fn decrypt(&self, event: &Event) -> Result<Value, String> {
        let NostrWalletConnectUri { secret, public_key, .. } = &self.uri;
        let plain = match event.content.contains("?iv=") {
            true => nip04::decrypt(secret, public_key, &event.content),
            false => nip44::decrypt(secret, public_key, &event.content),
        };
        serde_json::from_str(&plain.map_err(text)?).map_err(text)
    }

    /// A connection for [`notification`](Self::notification).
    pub(super) fn listen(&self) -> Option<Session> {
        let mut session = self.connect().ok()?;
        self.subscribe(
            &mut session,
            "news",
            json!({"kinds": NOTIFICATIONS, "#p": [self.keys.public_key()]}),
        )
        .ok()?;
        Some(session)
    }

    /// Waits a second for the next notification.
    pub(super) fn notification(&self, session: &mut Session) -> Result<Option<Value>, String> {
        session.socket.get_ref().set_deadline(Instant::now() + Duration::from_secs(1));
        Ok(session.receive("news")?.and_then(|it| self.decrypt(&self.event_in(&it)?).ok()))
    }
}

impl Session {
    fn send(&mut self, message: &Value) -> Result<(), String> {
        self.socket.send(Message::text(message.to_string())).map_err(text)
    }

    /// The next message about a subscription, or the event of that name; `None` at the deadline.
    fn receive(&mut self, name: &str) -> Result<Option<Value>, String> {
        loop {
            let message: Value = match self.socket.read() {
                Err(tungstenite::Error::Io(it))
                    if matches!(it.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock) =>
                {
                    return Ok(None);
                }
                message => {
                    serde_json::from_slice(&message.map_err(text)?.into_data()).unwrap_or_default()
                }
            };
            match message[0].as_str().filter(|_| message[1] == name) {
                Some("CLOSED") => return Err(format!("the relay refuses: {}", short(&message[2]))),
                Some("OK") if message[2] == false => {
                    return Err(format!("the relay refuses: {}", short(&message[3])));
                }
                Some("EVENT" | "EOSE") => return Ok(Some(message)),
                _ => {}
            }
        }
    }
}

fn text(error: impl ToString) -> String {
    error.to_string()
}

/// A server's words, for logs and pages.
fn short(words: &Value) -> String {
    words.as_str().unwrap_or_default().chars().filter(|it| !it.is_control()).take(200).collect()
}
