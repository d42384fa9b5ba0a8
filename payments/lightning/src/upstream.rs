//! Sends requests to Bitcoin Core or to Esplora servers for LDK, and checks each source of blocks.

use std::{
    collections::HashSet,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use bitcoin::{
    BlockHash, Network,
    consensus::encode::serialize_hex,
    constants::genesis_block,
    hashes::{Hash as _, sha256},
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use warpline_http::{Client, Connection, Header, Reach, Request, Response, Settings, shown};
use warpline_limits::FileLimit;

use crate::options::Login;

/// The time for one request to a public server, with its retries. LDK waits for 10 seconds.
const SERVER_TIME: Duration = Duration::from_secs(8);
/// The longest answer in bytes. Bitcoin Core lists its whole mempool in one.
const MAX_ANSWER: u64 = 1 << 28;
/// The most transactions that are remembered as sent.
const MAX_SENT: usize = 1_000;

/// Why a source of news about the bitcoin network cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SourceError {
    /// The options name no source.
    #[error("no bitcoin node or server is set")]
    Missing,
    /// The source does not answer.
    #[error(transparent)]
    Request(#[from] Box<warpline_http::Error>),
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
    #[error("{0} gives no usable answer about its blocks")]
    Format(String),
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
}

/// A Bitcoin Core node.
pub(crate) struct Core {
    client: Client,
    url: String,
    login: Login,
    network: Network,
}

/// The blocks of a Bitcoin Core node.
pub(crate) struct Blocks {
    pub(crate) height: u32,
    pub(crate) is_pruned: bool,
}

impl Core {
    pub(crate) fn new(host: &str, port: u16, login: Login, network: Network) -> Self {
        let usual = Settings::within(Duration::from_secs(60));
        let client = Client::new(Settings { max_bytes: MAX_ANSWER, ..usual });
        let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
        let host = if is_bare_ipv6 { format!("[{host}]") } else { host.to_owned() };
        Self { client, url: format!("http://{host}:{port}"), login, network }
    }

    /// Sends a JSON-RPC request, with the password that the cookie has now.
    pub(crate) fn send(&self, body: &[u8]) -> Result<Response, SourceError> {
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
    pub(crate) fn blocks(&self) -> Result<Blocks, SourceError> {
        let call = json!({ "id": 0, "method": "getblockchaininfo", "params": [] });
        let answer = self.send(call.to_string().as_bytes())?;
        let answer: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let (info, url) = (&answer["result"], shown(&self.url));
        let number = |name: &str| u32::try_from(info[name].as_u64()?).ok();
        let Some((height, headers)) = number("blocks").zip(number("headers")) else {
            return Err(SourceError::Format(url));
        };
        if info["chain"] != self.network.to_core_arg() {
            return Err(SourceError::Network { url, expected: self.network });
        }
        // On regtest, a day without blocks also counts as a download.
        let downloads = info["initialblockdownload"] == true && self.network != Network::Regtest;
        if downloads || headers > height.saturating_add(2) {
            return Err(SourceError::Behind { url, height });
        }
        Ok(Blocks { height, is_pruned: info["pruned"] == true })
    }
}

/// Esplora servers, of which one is in use.
pub(crate) struct Esplora {
    client: Client,
    urls: Vec<String>,
    network: Network,
    /// The position of the server in use, which has passed [`check`](Self::check).
    current: Mutex<Option<usize>>,
    /// The height of LDK's newest block.
    pub(crate) height: AtomicU32,
    /// The number of requests so far. Retries after a refusal do not count.
    pub(crate) requests: AtomicU64,
    /// The number of different transactions that were sent.
    pub(crate) broadcasts: AtomicU64,
    /// The hashes of these transactions. LDK repeats some of them twice a minute.
    sent: Mutex<HashSet<sha256::Hash>>,
    /// Why no server has answered the last request.
    pub(crate) failure: Mutex<Option<String>>,
}

impl Esplora {
    pub(crate) fn new(urls: Vec<String>, network: Network) -> Self {
        let usual = Settings::within(SERVER_TIME);
        let client = Client::new(Settings { retries: 2, reach: Reach::Redirected, ..usual });
        Self {
            client,
            urls,
            network,
            current: Mutex::default(),
            height: AtomicU32::default(),
            requests: AtomicU64::default(),
            broadcasts: AtomicU64::default(),
            sent: Mutex::default(),
            failure: Mutex::default(),
        }
    }

    /// The hash of the newest block.
    pub(crate) fn tip(&self) -> Result<BlockHash, SourceError> {
        let answer = self.send("/blocks/tip/hash", None)?;
        answer.text().trim().parse().map_err(|_| SourceError::Format("Esplora".to_owned()))
    }

    /// Sends a GET request, or posts a transaction, to the first server that answers.
    pub(crate) fn send(&self, path: &str, body: Option<&[u8]>) -> Result<Response, SourceError> {
        let current = *self.current.lock();
        let mut result = Err(SourceError::Missing);
        for step in 0..self.urls.len() {
            let position = (current.unwrap_or(0) + step) % self.urls.len();
            let url = &self.urls[position];
            let checked = if current == Some(position) { Ok(()) } else { self.check(url) };
            result = checked.and_then(|()| self.ask(url, path, body));
            if result.is_ok() {
                *self.current.lock() = Some(position);
                break;
            }
        }
        *self.failure.lock() = result.as_ref().err().map(ToString::to_string);
        if let (Some(body), Ok(_)) = (body, &result) {
            let mut sent = self.sent.lock();
            if sent.len() >= MAX_SENT {
                sent.clear();
            }
            self.broadcasts.fetch_add(sent.insert(sha256::Hash::hash(body)).into(), Relaxed);
        }
        result
    }

    /// The URL of the first server that can be used.
    pub(crate) fn choose(&self) -> Result<&str, SourceError> {
        let mut error = SourceError::Missing;
        for (position, url) in self.urls.iter().enumerate() {
            match self.check(url) {
                Ok(()) => {
                    *self.current.lock() = Some(position);
                    return Ok(url);
                }
                // One server of another network must not hide that the others can come back.
                Err(SourceError::Network { .. }) if position > 0 => {}
                Err(failure) => error = failure,
            }
        }
        Err(error)
    }

    /// Refuses a server of another network, or one that lags. LDK would take its answers for a
    /// reorganisation, and close channels.
    fn check(&self, url: &str) -> Result<(), SourceError> {
        let text = |path| Ok::<_, SourceError>(self.ask(url, path, None)?.text().trim().to_owned());
        let format = || SourceError::Format(shown(url));
        let first: BlockHash = text("/block-height/0")?.parse().map_err(|_| format())?;
        if first != genesis_block(self.network).block_hash() {
            return Err(SourceError::Network { url: shown(url), expected: self.network });
        }
        let height: u32 = text("/blocks/tip/height")?.parse().map_err(|_| format())?;
        match height < self.height.load(Relaxed) {
            true => Err(SourceError::Behind { url: shown(url), height }),
            false => Ok(()),
        }
    }

    fn ask(&self, url: &str, path: &str, body: Option<&[u8]>) -> Result<Response, SourceError> {
        let request =
            body.map_or_else(|| Request::get(url), |it| Request::new("POST", url).body(it));
        let request = request.path(path);
        self.requests.fetch_add(1, Relaxed);
        let answer = match body {
            Some(_) => post(&self.client, &request)?,
            None => self.client.send(&request).map_err(Box::new)?,
        };
        // A refused transaction and an unknown one are answers. All else is a failure of the server.
        if answer.is_success() || matches!(answer.status, 400 | 404) {
            return Ok(answer);
        }
        Err(SourceError::Refused { url: shown(url), status: answer.status })
    }
}

/// Refuses an Electrum server of another network, or one that lacks the block at `height`.
pub(crate) fn check_electrum(url: &str, network: Network, height: u32) -> Result<(), SourceError> {
    /// The longest answer of an Electrum server to these questions, in bytes.
    const MAX_LINE: u64 = 1 << 16;
    let connection = Connection::open(url, Instant::now() + SERVER_TIME).map_err(Box::new)?;
    let (mut connection, url) = (BufReader::new(connection), shown(url));
    let mut ask = |method: &str, params: Value| {
        let call = json!({ "jsonrpc": "2.0", "id": 0, "method": method, "params": params });
        connection.get_mut().write_all(format!("{call}\n").as_bytes()).ok()?;
        let mut line = String::new();
        connection.by_ref().take(MAX_LINE).read_line(&mut line).ok()?;
        Some(serde_json::from_str::<Value>(&line).ok()?.get_mut("result")?.take())
    };
    let found = ask("server.version", json!(["warpline", "1.4"])).and_then(|_| {
        let first = ask("blockchain.block.header", json!([0]))?.as_str()?.to_owned();
        let tip = ask("blockchain.headers.subscribe", json!([]))?.get("height")?.as_u64()?;
        Some((first, u32::try_from(tip).ok()?))
    });
    match found {
        None => Err(SourceError::Format(url)),
        Some((first, _)) if first != serialize_hex(&genesis_block(network).header) => {
            Err(SourceError::Network { url, expected: network })
        }
        Some((_, tip)) if tip < height => Err(SourceError::Behind { url, height: tip }),
        Some(_) => Ok(()),
    }
}

/// Sends a POST request, and repeats it if the server is busy. All requests of LDK can be repeated.
fn post(client: &Client, request: &Request) -> Result<Response, SourceError> {
    let send = || client.send(request).map_err(|error| Box::new(error).into());
    for _ in 0..2 {
        match send() {
            Ok(Response { status: 502..=504, .. }) => thread::sleep(Duration::from_millis(100)),
            result => return result,
        }
    }
    send()
}
