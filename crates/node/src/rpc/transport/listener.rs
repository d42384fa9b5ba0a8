//! Listens at the configured addresses, and limits the number of connections.

use std::{
    collections::BTreeSet,
    io,
    net::SocketAddr,
    pin::pin,
    sync::{Arc, LazyLock},
    time::Duration,
};

use hyper::{StatusCode, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use jsonrpsee::server::{Methods, RegisterMethodError, StopHandle};
use tokio::{net::TcpListener, sync::Semaphore};
use warpline_format::resources::FileShares;

#[cfg(unix)]
use super::ipc;
use super::{
    calls::SendAll,
    endpoint::{Endpoint, Offers, Site},
    flow_control::FlowControl,
    refusal::Refusal,
    stream::{Place, Stream},
    token::{Secret, SecretError},
    unsent::ServerUnsent,
};
use crate::{
    config::{DevServer, Namespace, RpcConfig, RpcLimits},
    dialect::Dialect,
    server_task,
};

/// Maximum number of connections above the limit that wait for an error response. The server closes
/// further ones without a response.
const MAX_REFUSED_CONNECTIONS: usize = 64;

/// Pause after a connection could not be accepted. The usual cause is a lack of file descriptors,
/// and an immediate retry would only keep a core busy.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Time without a complete request head after which an HTTP connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The file descriptors of all clients of this process. The database and the consensus client have their own.
static CLIENT_FILES: LazyLock<Arc<Semaphore>> =
    LazyLock::new(|| Arc::new(Semaphore::new(FileShares::current().clients)));

/// Why the servers did not start.
#[derive(Debug, thiserror::Error)]
pub enum RpcServerError {
    /// The address cannot be used.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The configured address.
        address: SocketAddr,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The HTTP and WebSocket servers share an address but offer different methods.
    #[error("the HTTP and WebSocket servers share {address}, so they must offer the same methods")]
    DifferentMethods {
        /// The shared address.
        address: SocketAddr,
    },
    /// The secret of the consensus client is missing.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// Two methods have the same name. This is a bug in the node.
    #[error(transparent)]
    Register(#[from] RegisterMethodError),
}

/// The addresses at which the servers listen.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::rpc) struct Addresses {
    pub(in crate::rpc) http: Option<SocketAddr>,
    pub(in crate::rpc) ws: Option<SocketAddr>,
}

/// Starts the servers that `config` enables. They run until `stopped`.
pub(in crate::rpc) async fn listen(
    config: &RpcConfig,
    site: &Site,
    methods: &Methods,
    send_all: &SendAll,
    stopped: &StopHandle,
) -> Result<Addresses, RpcServerError> {
    let (http, ws) = (&config.http, &config.ws);
    let http_address = http.enabled.then(|| http.socket());
    let ws_address = ws.enabled.then(|| if ws.with_http { http.socket() } else { ws.socket() });
    let offers = Offers { config, methods, send_all, stopped, dialect: site.dialect };
    let endpoint = |http, ws| Arc::new(Endpoint::new(config, http, ws).of_site(config, site));

    // With port 0 each server gets a port of its own, unless they must share one.
    let can_share = |at: &SocketAddr| at.port() != 0 || ws.with_http;
    let shared = http_address.filter(|at| Some(*at) == ws_address && can_share(at));
    if let Some(address) = shared
        && BTreeSet::from_iter(&http.api) != BTreeSet::from_iter(&ws.api)
    {
        return Err(RpcServerError::DifferentMethods { address });
    }
    let mut bound = Addresses::default();
    if let Some(address) = http_address {
        let endpoint = endpoint(Some(offers.http()?), shared.map(|_| offers.ws()).transpose()?);
        let address =
            bind(address, Arc::clone(&endpoint), Places::of_clients(config), stopped).await?;
        listen_further(&site.server, address, &endpoint, offers).await?;
        bound = Addresses { http: Some(address), ws: shared.map(|_| address) };
    }
    if let Some(address) = ws_address.filter(|_| shared.is_none()) {
        bound.ws = Some(
            bind(address, endpoint(None, Some(offers.ws()?)), Places::of_clients(config), stopped)
                .await?,
        );
    }
    Ok(bound)
}

/// Listens at the other addresses of a node whose HTTP server has the address `first`.
async fn listen_further(
    server: &DevServer,
    first: SocketAddr,
    endpoint: &Arc<Endpoint>,
    offers: Offers<'_>,
) -> Result<(), RpcServerError> {
    let Offers { config, stopped, .. } = offers;
    for ip in &server.more_addresses {
        bind(
            SocketAddr::new(*ip, first.port()),
            Arc::clone(endpoint),
            Places::of_clients(config),
            stopped,
        )
        .await?;
    }
    let Some(path) = &server.ipc else { return Ok(()) };
    let failed = |error: io::Error| {
        let message = format!("the IPC socket {}: {error}", path.display());
        RpcServerError::Listen { address: first, source: io::Error::new(error.kind(), message) }
    };
    #[cfg(unix)]
    {
        let endpoint = Arc::new(Endpoint::new(config, None, Some(offers.ipc()?)));
        let socket = ipc::Listener::bind(path).map_err(failed)?;
        let places = Places::of_clients(config);
        server_task::spawn(stopped, accept_ipc(socket, places, endpoint, stopped.clone()));
        Ok(())
    }
    #[cfg(not(unix))]
    {
        let advice = "this system has no Unix sockets: use HTTP or WebSocket";
        Err(failed(io::Error::new(io::ErrorKind::Unsupported, advice)))
    }
}

/// Starts the server of the Engine API, which also offers the usual methods. It runs until `stopped`.
pub(in crate::rpc) async fn listen_for_consensus(
    config: &RpcConfig,
    methods: &Methods,
    send_all: &SendAll,
    stopped: &StopHandle,
) -> Result<SocketAddr, RpcServerError> {
    /// A block of 8 MB, in hexadecimal, with an access list.
    const MAX_REQUEST_SIZE: u32 = 64;
    let secret = Secret::open(&config.authrpc.jwtsecret)?;
    let mut config = config.clone();
    config.http.api = vec![Namespace::Engine, Namespace::Eth, Namespace::Net, Namespace::Web3];
    config.ws.api.clone_from(&config.http.api);
    config.http.page = false;
    let max_request_size = config.rpc.max_request_size.max(MAX_REQUEST_SIZE);
    config.rpc = RpcLimits { max_request_size, ..config.rpc };
    let offers = Offers { config: &config, methods, send_all, stopped, dialect: Dialect::Geth };
    let endpoint =
        Endpoint::new(&config, Some(offers.http()?), Some(offers.ws()?)).only_for(secret);
    let files = Arc::new(Semaphore::new(FileShares::current().private_port));
    bind(
        config.authrpc.socket(),
        Arc::new(endpoint),
        Places { files, ..Places::of_clients(&config) },
        stopped,
    )
    .await
}

async fn bind(
    address: SocketAddr,
    endpoint: Arc<Endpoint>,
    places: Places,
    stopped: &StopHandle,
) -> Result<SocketAddr, RpcServerError> {
    let failed = |source| RpcServerError::Listen { address, source };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    let (http, ws) = endpoint.protocols();
    tracing::info!(%address, http, ws, "listening");
    server_task::spawn(stopped, accept(listener, places, endpoint, stopped.clone()));
    Ok(address)
}

/// The connections that a server may have.
struct Places {
    served: Arc<Semaphore>,
    refused: Arc<Semaphore>,
    files: Arc<Semaphore>,
}

impl Places {
    fn of_clients(config: &RpcConfig) -> Self {
        Self {
            served: Arc::new(Semaphore::new(config.rpc.max_connections as usize)),
            files: Arc::clone(&CLIENT_FILES),
            refused: Arc::new(Semaphore::new(MAX_REFUSED_CONNECTIONS)),
        }
    }

    /// Takes a place for a new connection, and returns whether to serve or to refuse it. `None` if
    /// all places are taken.
    fn take(&self) -> Option<(Place, bool)> {
        let take = |places: &Arc<Semaphore>| Arc::clone(places).try_acquire_owned().ok();
        let served = take(&self.served).map(|place| (place, true));
        let (place, is_served) =
            served.or_else(|| take(&self.refused).map(|place| (place, false)))?;
        Some(([place, take(&self.files)?], is_served))
    }
}

/// Returns the new connection, or `None` after [`ACCEPT_PAUSE`].
async fn or_pause<T>(accepted: io::Result<T>) -> Option<T> {
    if let Err(error) = &accepted {
        tracing::warn!(%error, "cannot accept a connection");
        tokio::time::sleep(ACCEPT_PAUSE).await;
    }
    accepted.ok()
}

async fn accept(
    listener: TcpListener,
    places: Places,
    endpoint: Arc<Endpoint>,
    stopped: StopHandle,
) {
    let unsent = ServerUnsent::default();
    let mut stop = pin!(stopped.clone().shutdown());
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = &mut stop => return,
        };
        let Some((tcp, _)) = or_pause(accepted).await else { continue };
        let Some((place, is_served)) = places.take() else { continue };
        // Otherwise a response waits until the client acknowledges the previous one. A failure
        // makes responses slower, not wrong.
        let _ = tcp.set_nodelay(true);
        let flow_control = FlowControl::new(unsent.clone());
        let stream = Stream::new(tcp, flow_control.clone(), place);
        let endpoint = is_served.then(|| Arc::clone(&endpoint));
        spawn_connection(stream, flow_control, endpoint, stopped.clone());
    }
}

/// Serves each client of the Unix socket as a WebSocket in memory, so the same limits apply.
#[cfg(unix)]
async fn accept_ipc(
    socket: ipc::Listener,
    places: Places,
    endpoint: Arc<Endpoint>,
    stopped: StopHandle,
) {
    let unsent = ServerUnsent::default();
    let mut stop = pin!(stopped.clone().shutdown());
    loop {
        let accepted = tokio::select! {
            accepted = socket.accept() => accepted,
            () = &mut stop => return,
        };
        let Some(client) = or_pause(accepted).await else { continue };
        let Some((place, true)) = places.take() else { continue };
        let flow_control = FlowControl::new(unsent.clone());
        let socket = ipc::translate(client, endpoint.screen, flow_control.clone());
        let stream = Stream::new(socket, flow_control.clone(), place);
        let endpoint = Some(Arc::clone(&endpoint));
        spawn_connection(stream, flow_control, endpoint, stopped.clone());
    }
}

/// rustc compiles an async function in the crate that polls it. This plain function keeps the HTTP server in this
/// crate, which is optimised for speed, and saves a copy in each crate that starts a node.
#[inline(never)]
fn spawn_connection(
    stream: Stream,
    flow_control: FlowControl,
    endpoint: Option<Arc<Endpoint>>,
    stopped: StopHandle,
) {
    server_task::spawn(
        &stopped.clone(),
        serve(stream, flow_control, endpoint, IDLE_TIMEOUT, stopped),
    );
}

/// Serves a connection until it is closed or becomes a WebSocket. Without an `endpoint`, every
/// request is refused.
async fn serve(
    stream: Stream,
    flow_control: FlowControl,
    endpoint: Option<Arc<Endpoint>>,
    idle_timeout: Duration,
    stopped: StopHandle,
) {
    let upgrade = &stream.upgrade();
    let service = service_fn(|request| {
        let (endpoint, flow_control) = (endpoint.clone(), flow_control.clone());
        async move {
            match endpoint {
                // With a boxed error, rustc cannot prove that the task may move between threads.
                Some(endpoint) => {
                    let response = endpoint.respond(request, flow_control).await;
                    let response = response.map_err(io::Error::other)?;
                    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
                        upgrade.get_or_init(|| endpoint.screen);
                    }
                    Ok::<_, io::Error>(response)
                }
                None => Ok(Refusal::TooManyConnections.response()),
            }
        }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(idle_timeout);
    let connection = http.serve_connection(TokioIo::new(stream), service).with_upgrades();
    let mut connection = pin!(connection);
    let served = tokio::select! {
        served = &mut connection => served,
        () = stopped.shutdown() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = served {
        tracing::debug!(%error, "connection failed");
    }
}

#[cfg(test)]
mod tests {
    use jsonrpsee::server::stop_channel;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::{
        super::stream::{WRITE_TIMEOUT, tests::connect},
        *,
    };

    #[tokio::test]
    async fn the_port_is_closed_before_the_server_has_stopped() {
        let (config, (stopped, server)) = (RpcConfig::default(), stop_channel());
        let endpoint = Arc::new(Endpoint::new(&config, None, None));
        let address =
            bind(([127, 0, 0, 1], 0).into(), endpoint, Places::of_clients(&config), &stopped)
                .await
                .unwrap();
        drop(stopped);
        assert!(!server_task::tests::listens_after_stop(server, address).await);
    }

    #[tokio::test]
    async fn a_connection_without_a_complete_request_is_closed() {
        for sent in [&b""[..], b"POST / HT"] {
            let (stream, mut client) = connect(WRITE_TIMEOUT).await;
            let (stopped, _stop) = stop_channel();
            client.write_all(sent).await.unwrap();
            let idle_timeout = Duration::from_millis(20);
            serve(stream, FlowControl::default(), None, idle_timeout, stopped).await;
            let mut received = Vec::new();
            assert_eq!(client.read_to_end(&mut received).await.unwrap(), 0);
        }
    }
}
