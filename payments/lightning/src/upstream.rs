//! Sends requests to Bitcoin Core for LDK, and names the failures of all sources of blocks.

use std::{thread, time::Duration};

use bitcoin::{Network, constants::genesis_block};
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::{Value, json};
use warpline_http::{
    Client, Header, Request, Response, Route, RouteFailure, RouteFailures, Settings, shown,
};
use warpline_limits::FileLimit;
use warpline_till::routes::lightning::node::*;

use crate::options::Login;

/// The longest answer in bytes. Bitcoin Core lists its whole mempool in one.
const MAX_RESPONSE_BYTES: u64 = 1 << 28;
/// The code of JSON-RPC for a missing method.
pub(crate) const METHOD_NOT_FOUND: i64 = -32_601;
/// Hexadecimal digits that are no transaction. Their rejection shows that a source takes broadcasts.
pub(crate) const NO_TRANSACTION: &str = "00";

/// Why a chain source cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The options name no source.
    #[error("no bitcoin node or server is set")]
    Missing,
    /// The source does not answer.
    #[error(transparent)]
    Request(#[from] Box<warpline_http::Error>),
    /// An Electrum server does not answer.
    #[error(transparent)]
    Electrum(#[from] Box<warpline_till::SourceError>),
    /// The source refuses the request, for example because it gets too many.
    #[error("{url} answers with the status {status}")]
    Refused {
        /// The URL of the source, without its secrets.
        url: String,
        /// The HTTP status.
        status: u16,
    },
    /// The cookie of Bitcoin Core cannot be read.
    #[error("cannot read {path}, so the bitcoin node may be stopped: {reason}")]
    Cookie {
        /// The file.
        path: String,
        /// The reason.
        reason: std::io::Error,
    },
    /// Bitcoin Core refuses the login.
    #[error("the bitcoin node at {0} refuses the user name or password")]
    Login(String),
    /// The answer has an unexpected form.
    #[error("{0} gives no usable answer")]
    Format(String),
    /// A server has sent a block that would be cheap to forge.
    #[error("{0} has sent a block header with too little proof of work: choose another server")]
    LittleWork(String),
    /// The source belongs to another bitcoin network.
    #[error("{url} is not on the network {expected}")]
    Network {
        /// The URL of the source, without its secrets.
        url: String,
        /// The network of the node.
        expected: Network,
    },
    /// The source lacks the newest blocks.
    #[error("{url} has only reached block {height}")]
    Behind {
        /// The URL of the source, without its secrets.
        url: String,
        /// The height of its newest block.
        height: u32,
    },
    /// One route of a server fails.
    #[error(transparent)]
    Route(Box<RouteFailure>),
    /// LDK has sent a request that its proxy does not know.
    #[error("the Lightning node's proxy cannot answer `{0}`: report this as a bug")]
    Unsupported(String),
}

/// A Bitcoin Core node.
pub(crate) struct BitcoinCore {
    client: Client,
    url: String,
    login: Login,
    network: Network,
    failures: RouteFailures,
}

/// A response of JSON-RPC.
#[derive(Deserialize)]
struct Reply<T> {
    result: Option<T>,
    error: Option<Value>,
}

/// The relevant fields of `getblockchaininfo`.
pub(crate) struct BlockchainInfo {
    pub(crate) height: u32,
    pub(crate) is_pruned: bool,
}

impl BitcoinCore {
    pub(crate) fn new(host: &str, port: u16, login: Login, network: Network) -> Self {
        let defaults = Settings::within(Duration::from_secs(60));
        let client = Client::new(Settings { max_bytes: MAX_RESPONSE_BYTES, ..defaults });
        let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
        let host = if is_bare_ipv6 { format!("[{host}]") } else { host.to_owned() };
        Self {
            client,
            url: format!("http://{host}:{port}"),
            login,
            network,
            failures: RouteFailures::default(),
        }
    }

    pub(crate) fn name(&self) -> String {
        shown(&self.url)
    }

    /// The methods that fail now.
    pub(crate) fn failures(&self) -> Vec<RouteFailure> {
        self.failures.list()
    }

    /// Sends a call of LDK. A garbled result becomes an error, because LDK would pause for five minutes after it.
    pub(crate) fn forward(&self, method: &str, body: &[u8]) -> Result<Response, SourceError> {
        let Some(&method) = NEEDED.iter().find(|route| route.name == method) else {
            return self.send(body);
        };
        let answer = self.send(body).and_then(|answer| {
            let is_hex = |text: &str| text.bytes().all(|digit| digit.is_ascii_hexdigit());
            let is_data = |result: Option<Value>| match result {
                Some(Value::String(text)) => is_hex(&text),
                Some(result) => result.is_object(),
                None => method == OUTPUT,
            };
            let works = match method {
                // A mempool is too large for a tree of values.
                MEMPOOL => works(&answer, |txids: Option<Vec<IgnoredAny>>| txids.is_some()),
                _ => works(&answer, is_data),
            };
            works.then_some(answer).ok_or_else(|| SourceError::Format(self.name()))
        });
        self.failures.record(&self.url, method, &answer);
        answer
    }

    /// Tries all methods, or only those that have failed. A refusal of the parameters shows a method too.
    pub(crate) fn try_methods(&self, only_failed: bool) {
        let genesis = genesis_block(self.network);
        let txid = genesis.txdata[0].compute_txid();
        for &method in NEEDED {
            let params = match method {
                _ if only_failed && !self.failures.contains(&self.url, method) => continue,
                HEADER => json!([genesis.block_hash()]),
                BLOCK => json!([genesis.block_hash(), 0]),
                BLOCK_HASH => json!([0]),
                OUTPUT => json!([txid, 0]),
                MEMPOOL_ENTRY | TRANSACTION => json!([txid]),
                BROADCAST => json!([NO_TRANSACTION]),
                _ => json!([]),
            };
            drop(self.call(method, params));
        }
    }

    /// The result of a call; null if the node refuses it.
    fn call(&self, method: Route, params: Value) -> Result<Value, SourceError> {
        let call = json!({ "id": 0, "method": method.name, "params": params });
        let answer = self.forward(method.name, call.to_string().as_bytes())?;
        let reply = serde_json::from_slice::<Reply<Value>>(&answer.body).ok();
        Ok(reply.and_then(|reply| reply.result).unwrap_or_default())
    }

    /// `None` if the node has seen too few transactions.
    pub(crate) fn estimate_btc_per_kvb(&self, blocks: u16) -> Result<Option<f64>, SourceError> {
        // LDK Node asks in this way for the rates of urgent claims.
        let mode = if blocks <= 6 { "CONSERVATIVE" } else { "ECONOMICAL" };
        let estimate = self.call(FEES, json!([blocks, mode]))?;
        match estimate["feerate"].as_f64() {
            None if !estimate["errors"].is_array() => Err(SourceError::Format(self.name())),
            rate => Ok(rate),
        }
    }

    pub(crate) fn mempool_min_btc_per_kvb(&self) -> Result<f64, SourceError> {
        let rate = self.call(MEMPOOL_INFO, json!([]))?["mempoolminfee"].as_f64();
        rate.ok_or_else(|| SourceError::Format(self.name()))
    }

    /// Sends a JSON-RPC request, with the password that the cookie has now.
    fn send(&self, body: &[u8]) -> Result<Response, SourceError> {
        let login = match &self.login {
            Login::Password(user, password) => format!("{user}:{password}"),
            Login::Cookie(path) => {
                let cookie = FileLimit::KEY.read_text(path);
                let error =
                    |reason| SourceError::Cookie { path: path.display().to_string(), reason };
                cookie.map_err(error)?.trim().to_owned()
            }
        };
        let request = Request::post(&self.url, body).header(Header::basic(login));
        match post(&self.client, &request)? {
            Response { status: 401 | 403, .. } => Err(SourceError::Login(shown(&self.url))),
            answer => Ok(answer),
        }
    }

    /// The blocks of the node. Fails if it is on another network, or still downloads blocks.
    pub(crate) fn blockchain_info(&self) -> Result<BlockchainInfo, SourceError> {
        let url = self.name();
        let info = self.call(CHAIN, json!([])).map_err(|error| match error {
            SourceError::Format(server) => {
                let cause = "its answer is unusable".to_owned();
                SourceError::Route(Box::new(RouteFailure { server, route: CHAIN, cause }))
            }
            error => error,
        })?;
        let number = |name: &str| u32::try_from(info[name].as_u64()?).ok();
        let Some((height, headers)) = number("blocks").zip(number("headers")) else {
            return Err(SourceError::Format(url));
        };
        if info["chain"] != self.network.to_core_arg() {
            return Err(SourceError::Network { url, expected: self.network });
        }
        // On regtest, Bitcoin Core also reports an initial block download after a day without
        // blocks.
        let is_in_ibd = info["initialblockdownload"] == true && self.network != Network::Regtest;
        if is_in_ibd || headers > height.saturating_add(2) {
            return Err(SourceError::Behind { url, height });
        }
        Ok(BlockchainInfo { height, is_pruned: info["pruned"] == true })
    }
}

/// Whether an answer has a result of the expected form, or an error about the call's parameters.
fn works<T: DeserializeOwned>(answer: &Response, has_form: impl Fn(Option<T>) -> bool) -> bool {
    serde_json::from_slice(&answer.body).is_ok_and(|reply: Reply<T>| match reply.error {
        Some(error) => error["code"] != METHOD_NOT_FOUND,
        None => has_form(reply.result),
    })
}

/// Sends a POST request, and retries if the server is busy. All requests of LDK are idempotent.
pub(crate) fn post(client: &Client, request: &Request) -> Result<Response, SourceError> {
    let send = || client.send(request).map_err(|error| Box::new(error).into());
    for _ in 0..2 {
        match send() {
            Ok(Response { status: 502..=504, .. }) => thread::sleep(Duration::from_millis(100)),
            result => return result,
        }
    }
    send()
}
