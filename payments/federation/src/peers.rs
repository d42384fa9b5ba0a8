//! An HTTP client for the other operators.
//!
//! A request goes to all peers at once, each on a thread. The caller returns when it has enough
//! responses. The abandoned threads end at their timeout, and a peer with several of them gets no
//! new request.
//!
//! A *round* asks all peers to sign one [sweep](warpline_peg::Sweep),
//! [acceptance](crate::Acceptance) or [handover](warpline_peg::Handover).

use std::{
    fmt,
    sync::{Arc, mpsc},
    thread::{self, JoinHandle},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use alloy_primitives::Bytes;
use bitcoin::{
    hashes::{Hash as _, HashEngine as _, sha256},
    key::{Keypair, XOnlyPublicKey},
    secp256k1::{Message, schnorr::Signature},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;
use warpline_http::{Client, Failure, Header, Reach, Request, Settings, shown};
use warpline_peg::{Handover, Sweep};

use crate::{description::SECP, peer_error::PeerError};

/// The header with the key of the asking operator, and its signature over path and body.
pub(crate) const SIGNATURE_HEADER: &str = "x-operator";
/// The request timeout. It is long, because a peer may have to query its own nodes.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The time that the other peers get after the first good answer, and the shortest time for a round.
const GRACE_PERIOD: Duration = Duration::from_secs(5);
/// A peer gets no new request while this many abandoned ones are open.
const MAX_ABANDONED: usize = 4;

/// The operators' signed sidechain transaction that moves withdrawal requests into the queue of
/// [peg-outs](warpline_peg::PegOut). Their senders can then no longer cancel them.
///
/// This type is the proposal that the operators sign.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acceptance {
    /// The position of the first one in the queue.
    pub position: u64,
    /// The requests, in the order of their payment.
    pub ids: Vec<u64>,
}

/// An operator's signatures for a sweep.
#[derive(Debug, Serialize, Deserialize)]
pub struct SignedSweep {
    pub(crate) operator: XOnlyPublicKey,
    pub(crate) signatures: Vec<Signature>,
}

/// An operator's signature for an acceptance.
#[derive(Debug, Serialize, Deserialize)]
pub struct SignedAcceptance {
    pub(crate) operator: XOnlyPublicKey,
    pub(crate) signature: Bytes,
}

/// A callback for each peer's result. It returns whether enough responses have arrived.
pub(crate) type OnResponse<'a, T> = &'a mut dyn FnMut(Result<T, PeerError>) -> bool;

/// The operators that the owner of `key` asks for signatures. A call ends when `on_response` has enough.
pub trait Signers {
    /// Asks for the signatures of a sweep.
    fn sign(&self, key: &Keypair, sweep: &Sweep, on_response: OnResponse<'_, SignedSweep>);

    /// Asks for the signatures of an acceptance.
    fn accept(
        &self,
        key: &Keypair,
        acceptance: &Acceptance,
        on_response: OnResponse<'_, SignedAcceptance>,
    );

    /// Asks for the signatures of a handover.
    fn hand_over(
        &self,
        key: &Keypair,
        handover: &Handover,
        on_response: OnResponse<'_, SignedSweep>,
    );
}

/// How the last request to a peer has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerResult {
    /// The peer's URL, without its secrets.
    pub url: String,
    /// Whether the peer has answered, even with a refusal; `None` before the first result.
    pub is_reachable: Option<bool>,
    /// The refusal or the failure.
    pub error: Option<String>,
    /// The time of the last answer, in seconds since 1970.
    pub answered_at: Option<u64>,
}

/// The other operators, at the addresses where they answer. Clones share their results.
#[derive(Clone)]
pub struct Peers {
    peers: Vec<Arc<Peer>>,
    client: Client,
    /// How long a request waits for peers that are not known to be slow.
    round_timeout: Duration,
}

struct Peer {
    url: String,
    state: Mutex<PeerState>,
}

#[derive(Default)]
struct PeerState {
    last: PeerResult,
    /// The time that the last signatures have taken.
    latency: Duration,
    abandoned: Vec<JoinHandle<()>>,
}

struct PeerRequest {
    path: String,
    signature_header: Option<String>,
    body: Option<String>,
    is_for_signatures: bool,
}

impl PeerRequest {
    fn new(key: Option<&Keypair>, path: &str, body: Option<String>) -> Self {
        let signature_header =
            key.map(|key| sign(key, path, body.as_deref().unwrap_or_default().as_bytes()));
        Self { path: path.to_owned(), signature_header, body, is_for_signatures: false }
    }
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.urls()).finish()
    }
}

impl Peers {
    /// The operators at these URLs.
    pub fn new(urls: Vec<String>) -> Self {
        let settings = Settings { reach: Reach::Redirected, ..Settings::within(TIMEOUT) };
        let peers = urls.into_iter().map(|url| Arc::new(Peer { url, state: Mutex::default() }));
        Self { peers: peers.collect(), client: Client::new(settings), round_timeout: TIMEOUT }
    }

    /// The URLs without their secrets, in the order of all answers.
    pub fn urls(&self) -> Vec<String> {
        self.peers.iter().map(|it| shown(&it.url)).collect()
    }

    /// How the last request to each peer has ended.
    pub fn results(&self) -> Vec<PeerResult> {
        let result =
            |it: &Arc<Peer>| PeerResult { url: shown(&it.url), ..it.state.lock().last.clone() };
        self.peers.iter().map(result).collect()
    }

    /// What the operators know: their treasury, and what waits. An error is a message for the user.
    pub fn status(&self) -> Vec<Result<Value, String>> {
        self.request_all(None, "/status", None)
    }

    /// The same peers, with a timeout that fits into the proposer's time slot `turn`.
    pub(crate) fn for_turn(&self, turn: Duration) -> Self {
        Self { round_timeout: turn.clamp(GRACE_PERIOD, TIMEOUT), ..self.clone() }
    }

    /// The same URLs, with their own results and this limit for each request.
    pub(crate) fn with_timeout(&self, timeout: Duration) -> Self {
        let client =
            Client::new(Settings { reach: Reach::Redirected, ..Settings::within(timeout) });
        Self { client, ..Self::new(self.peers.iter().map(|it| it.url.clone()).collect()) }
    }

    /// Asks the first peer, on the caller's thread.
    pub(crate) fn request_first<T: DeserializeOwned>(
        &self,
        key: &Keypair,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, PeerError> {
        self.peers[0].call(&self.client, &PeerRequest::new(Some(key), path, Some(json(body))))
    }

    /// These peers, followed by those of `others` that have another URL.
    pub(crate) fn merged_with(&self, others: &Self) -> Self {
        let is_new = |it: &&Arc<Peer>| self.peers.iter().all(|own| !is_same_url(&own.url, &it.url));
        let peers = self.peers.iter().chain(others.peers.iter().filter(is_new)).cloned().collect();
        Self { peers, ..self.clone() }
    }

    pub(crate) fn split_by_peer(&self) -> Vec<Self> {
        self.peers.iter().map(|it| Self { peers: vec![Arc::clone(it)], ..self.clone() }).collect()
    }

    /// Asks all peers, with GET if there is no body. The first good answer starts the others' [`GRACE_PERIOD`].
    pub(crate) fn request_all<T: DeserializeOwned + Send + 'static>(
        &self,
        key: Option<&Keypair>,
        path: &str,
        body: Option<String>,
    ) -> Vec<Result<T, String>> {
        let (start, mut responses) = (Instant::now(), Vec::new());
        self.broadcast(PeerRequest::new(key, path, body), |index, response| {
            let remaining =
                if response.is_ok() { GRACE_PERIOD + start.elapsed() * 2 } else { TIMEOUT };
            responses.push((index, response.map_err(|it| it.message)));
            Some(remaining)
        });
        responses.sort_by_key(|(index, _)| *index);
        responses.into_iter().map(|(_, response)| response).collect()
    }

    fn round<T: DeserializeOwned + Send + 'static>(
        &self,
        peer_request: PeerRequest,
        on_response: OnResponse<'_, T>,
    ) {
        let peer_request = PeerRequest { is_for_signatures: true, ..peer_request };
        self.broadcast(peer_request, |_, response| (!on_response(response)).then_some(TIMEOUT));
    }

    /// Gives `on_response` each peer's index and answer. `on_response` returns the longest time to wait for the rest, or
    /// `None` if it has enough.
    fn broadcast<T: DeserializeOwned + Send + 'static>(
        &self,
        peer_request: PeerRequest,
        mut on_response: impl FnMut(usize, Result<T, PeerError>) -> Option<Duration>,
    ) {
        let (peer_request, (sender, responses)) = (Arc::new(peer_request), mpsc::channel());
        let start = |(index, peer): (usize, &Arc<Peer>)| {
            let (client, peer_request, reply) =
                (self.client.clone(), Arc::clone(&peer_request), sender.clone());
            let started =
                peer.spawn(move |it| _ = reply.send((index, it.call(&client, &peer_request))));
            started.map_err(|error| _ = sender.send((index, Err(error)))).ok()
        };
        let mut threads: Vec<_> = self.peers.iter().enumerate().map(start).collect();
        drop(sender);
        let latencies = self.peers.iter().map(|it| it.state.lock().latency * 2);
        let mut deadline = Some(Instant::now() + latencies.fold(self.round_timeout, Duration::max));
        while let Some(end) = deadline
            && let Ok((index, response)) =
                responses.recv_timeout(end.saturating_duration_since(Instant::now()))
        {
            threads[index] = None;
            deadline =
                on_response(index, response).map(|remaining| end.min(Instant::now() + remaining));
        }
        for (index, (peer, thread)) in self.peers.iter().zip(threads).enumerate() {
            let Some(thread) = thread else { continue };
            peer.state.lock().abandoned.push(thread);
            if deadline.is_some() {
                on_response(index, Err(peer.record_failure(Failure::Timeout)));
            }
        }
    }
}

impl Signers for Peers {
    fn sign(&self, key: &Keypair, sweep: &Sweep, on_response: OnResponse<'_, SignedSweep>) {
        self.round(PeerRequest::new(Some(key), "/sweeps", Some(json(sweep))), on_response);
    }

    fn accept(
        &self,
        key: &Keypair,
        acceptance: &Acceptance,
        on_response: OnResponse<'_, SignedAcceptance>,
    ) {
        self.round(
            PeerRequest::new(Some(key), "/acceptances", Some(json(acceptance))),
            on_response,
        );
    }

    fn hand_over(
        &self,
        key: &Keypair,
        handover: &Handover,
        on_response: OnResponse<'_, SignedSweep>,
    ) {
        self.round(PeerRequest::new(Some(key), "/handovers", Some(json(handover))), on_response);
    }
}

impl Peer {
    fn spawn(
        self: &Arc<Self>,
        task: impl FnOnce(&Self) + Send + 'static,
    ) -> Result<JoinHandle<()>, PeerError> {
        let open = {
            let mut state = self.state.lock();
            state.abandoned.retain(|it| !it.is_finished());
            state.abandoned.len()
        };
        if open >= MAX_ABANDONED {
            return Err(self.record_failure(format_args!("no answer to the last {open} questions")));
        }
        let peer = Arc::clone(self);
        let started = thread::Builder::new().name("peer".into()).spawn(move || task(&peer));
        started.map_err(|error| self.record_failure(error))
    }

    /// Notes that the peer does not answer, and returns the message.
    fn record_failure(&self, reason: impl fmt::Display) -> PeerError {
        let error = format!("{}: {reason}", shown(&self.url));
        let last = &mut self.state.lock().last;
        (last.is_reachable, last.error) = (Some(false), Some(error.clone()));
        error.into()
    }

    fn call<T: DeserializeOwned>(
        &self,
        client: &Client,
        peer_request: &PeerRequest,
    ) -> Result<T, PeerError> {
        let mut request = match peer_request.body.as_deref() {
            None => Request::get(&self.url),
            Some(body) => Request::post(&self.url, body),
        };
        if let Some(signature_header) = peer_request.signature_header.as_deref() {
            request = request.header(Header::new(SIGNATURE_HEADER, signature_header));
        }
        let (request, start) = (request.path(peer_request.path.as_str()), Instant::now());
        let response = client.send(&request);
        // A reverse proxy answers with 502 or 504 for a peer that is down.
        let is_reachable = response.as_ref().is_ok_and(|it| !matches!(it.status, 502 | 504));
        let response =
            response.map_err(|error| PeerError::from(error.to_string())).and_then(|response| {
                let url = shown(&self.url);
                if !response.is_success() {
                    let message = format!("{url} answers with {}", response.refusal(&request));
                    return Err(PeerError::read(message, &response.body));
                }
                serde_json::from_slice(&response.body).map_err(|error| {
                    let cause = request.quote(&error.to_string());
                    format!("{url} does not answer as an operator, so check the URL: {cause}")
                        .into()
                })
            });
        let mut state = self.state.lock();
        state.last.is_reachable = Some(is_reachable);
        state.last.error = response.as_ref().err().map(|it| it.message.clone());
        if is_reachable {
            state.last.answered_at =
                SystemTime::now().duration_since(UNIX_EPOCH).ok().map(|it| it.as_secs());
        }
        if peer_request.is_for_signatures && response.is_ok() {
            state.latency = start.elapsed();
        }
        response
    }
}

pub(crate) fn is_same_url(one: &str, other: &str) -> bool {
    one.trim_end_matches('/') == other.trim_end_matches('/')
}

/// Serialization cannot fail for the bodies of these requests.
fn json(body: &impl Serialize) -> String {
    serde_json::to_string(body).unwrap_or_default()
}

pub(crate) fn sign(key: &Keypair, path: &str, body: &[u8]) -> String {
    let signature = SECP.sign_schnorr_no_aux_rand(&message(path, body), key);
    format!("{} {signature}", key.x_only_public_key().0)
}

/// Whether one of the operators has signed a request.
pub(crate) fn is_signed(
    operators: &[XOnlyPublicKey],
    header: &str,
    path: &str,
    body: &[u8],
) -> bool {
    let parsed = header.split_once(' ').and_then(|(key, signature)| {
        Some((key.parse::<XOnlyPublicKey>().ok()?, signature.parse::<Signature>().ok()?))
    });
    parsed.is_some_and(|(key, signature)| {
        operators.contains(&key)
            && SECP.verify_schnorr(&signature, &message(path, body), &key).is_ok()
    })
}

fn message(path: &str, body: &[u8]) -> Message {
    let mut engine = sha256::Hash::engine();
    engine.input(b"warpline operator ");
    engine.input(path.as_bytes());
    engine.input(b" ");
    engine.input(body);
    Message::from_digest(sha256::Hash::from_engine(engine).to_byte_array())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use axum::{Router, routing::get};

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_hanging_peer_holds_up_no_round_and_keeps_few_threads() {
        // The kernel completes connections to this socket, but no program reads them.
        let hanging = TcpListener::bind("127.0.0.1:0").unwrap();
        let working = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let urls = [hanging.local_addr(), working.local_addr()]
            .map(|it| format!("http://{}", it.unwrap()));
        tokio::spawn(
            axum::serve(working, Router::new().route("/status", get(async || "7"))).into_future(),
        );
        let peers = Peers::new(urls.to_vec());
        for round in 1..=20 {
            let mut last = None;
            peers.round::<u8>(PeerRequest::new(None, "/status", None), &mut |response| {
                last = response.ok();
                last.is_some()
            });
            assert_eq!(last, Some(7));
            assert_eq!(peers.peers[0].state.lock().abandoned.len(), round.min(MAX_ABANDONED));
        }
        let reachable: Vec<_> = peers.results().iter().map(|it| it.is_reachable).collect();
        assert_eq!(reachable, [Some(false), Some(true)]);

        let zero_timeout =
            Peers { round_timeout: Duration::ZERO, ..Peers::new(urls[..1].to_vec()) };
        assert_eq!(
            zero_timeout.status(),
            [Err(format!("{}: {}", zero_timeout.urls()[0], Failure::Timeout))]
        );
    }

    #[test]
    fn only_operators_can_ask() {
        let key = |byte| Keypair::from_seckey_slice(&SECP, &[byte; 32]).unwrap();
        let operators = [key(1).x_only_public_key().0];
        let header = sign(&key(1), "/sweeps", b"{}");
        assert!(is_signed(&operators, &header, "/sweeps", b"{}"));
        assert!(!is_signed(&operators, &header, "/sweeps", b"{ }"));
        assert!(!is_signed(&operators, &header, "/acceptances", b"{}"));
        assert!(!is_signed(&operators, &sign(&key(2), "/sweeps", b"{}"), "/sweeps", b"{}"));
        assert!(!is_signed(&operators, "", "/sweeps", b"{}"));
    }
}
