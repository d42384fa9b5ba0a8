//! The options of a node's JSON-RPC servers.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use clap::{Args, ValueEnum, builder::PossibleValue};
use warpline_node::config::{AuthRpcConfig, HttpConfig, Namespace, RpcConfig, RpcLimits, WsConfig};

#[derive(Args, Debug)]
pub(super) struct RpcArgs {
    #[command(flatten)]
    http: HttpArgs,
    #[command(flatten)]
    ws: WsArgs,
    #[command(flatten)]
    authrpc: AuthRpcArgs,
    #[command(flatten)]
    limits: LimitArgs,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "JSON-RPC over HTTP")]
struct HttpArgs {
    /// Serve JSON-RPC over HTTP.
    #[arg(long = "http")]
    http: bool,
    /// Address to listen on.
    #[arg(long = "http.addr", value_name = "ADDR", default_value_t = HttpConfig::default().addr)]
    http_addr: IpAddr,
    /// Port to listen on; 0 for any free port.
    #[arg(long = "http.port", value_name = "PORT", default_value_t = HttpConfig::default().port)]
    http_port: u16,
    /// Namespaces of the methods to serve.
    #[arg(
        long = "http.api",
        value_name = "NAME,...",
        value_delimiter = ',',
        default_value = "eth,net,web3"
    )]
    http_api: Vec<Api>,
    /// Origins of web pages that may send requests (CORS); `*` for all.
    #[arg(long = "http.corsdomain", value_name = "ORIGIN,...", value_delimiter = ',')]
    http_corsdomain: Vec<String>,
    /// Host names that clients may use for this server; `*` for all.
    #[arg(
        long = "http.vhosts",
        value_name = "HOST,...",
        value_delimiter = ',',
        default_value = "localhost"
    )]
    http_vhosts: Vec<String>,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "JSON-RPC over WebSockets")]
struct WsArgs {
    /// Serve JSON-RPC over WebSockets.
    #[arg(long = "ws")]
    ws: bool,
    /// Address to listen on. HTTP and WebSockets can share an address and port.
    #[arg(long = "ws.addr", value_name = "ADDR", default_value_t = WsConfig::default().addr)]
    ws_addr: IpAddr,
    /// Port to listen on; 0 for any free port.
    #[arg(long = "ws.port", value_name = "PORT", default_value_t = WsConfig::default().port)]
    ws_port: u16,
    /// Namespaces of the methods to serve.
    #[arg(
        long = "ws.api",
        value_name = "NAME,...",
        value_delimiter = ',',
        default_value = "eth,net,web3"
    )]
    ws_api: Vec<Api>,
    /// Origins of web pages that may connect; `*` for all.
    #[arg(long = "ws.origins", value_name = "ORIGIN,...", value_delimiter = ',')]
    ws_origins: Vec<String>,
}

/// Each option starts the server, so that command lines for Reth work.
#[derive(Args, Debug)]
#[command(next_help_heading = "Engine API, for a consensus client that decides on the chain")]
#[group(id = "consensus", multiple = true)]
struct AuthRpcArgs {
    /// Serve the Engine API. The other options of this group do so, too.
    #[arg(long = "authrpc")]
    authrpc: bool,
    /// Address to listen on [default: 127.0.0.1].
    #[arg(long = "authrpc.addr", value_name = "ADDR")]
    authrpc_addr: Option<IpAddr>,
    /// Port to listen on; 0 for any free port [default: 8551].
    #[arg(long = "authrpc.port", value_name = "PORT")]
    authrpc_port: Option<u16>,
    /// The file with the JWT secret that the consensus client uses, too. If it does not exist, the node
    /// creates it [default: `jwt.hex` in the directory of the database].
    #[arg(long = "authrpc.jwtsecret", value_name = "FILE")]
    authrpc_jwtsecret: Option<PathBuf>,
}

impl AuthRpcArgs {
    const fn is_enabled(&self) -> bool {
        self.authrpc
            || self.authrpc_addr.is_some()
            || self.authrpc_port.is_some()
            || self.authrpc_jwtsecret.is_some()
    }

    fn config(&self, directory: &Path) -> AuthRpcConfig {
        let default = AuthRpcConfig::default();
        let secret = || directory.join(&default.jwtsecret);
        AuthRpcConfig {
            enabled: self.is_enabled(),
            addr: self.authrpc_addr.unwrap_or(default.addr),
            port: self.authrpc_port.unwrap_or(default.port),
            jwtsecret: self.authrpc_jwtsecret.clone().unwrap_or_else(secret),
        }
    }
}

#[derive(Args, Debug)]
#[command(next_help_heading = "JSON-RPC limits")]
struct LimitArgs {
    /// Maximum size of a request, in MB.
    #[arg(long = "rpc.max-request-size", value_name = "MB", default_value_t = RpcLimits::default().max_request_size, value_parser = clap::value_parser!(u32).range(1..))]
    max_request_size: u32,
    /// Maximum size of a response, in MB.
    #[arg(long = "rpc.max-response-size", value_name = "MB", default_value_t = RpcLimits::default().max_response_size, value_parser = clap::value_parser!(u32).range(1..))]
    max_response_size: u32,
    /// Maximum number of connections to each server.
    #[arg(long = "rpc.max-connections", value_name = "N", default_value_t = RpcLimits::default().max_connections, value_parser = clap::value_parser!(u32).range(1..))]
    max_connections: u32,
    /// Maximum number of subscriptions on each connection.
    #[arg(long = "rpc.max-subscriptions-per-connection", value_name = "N", default_value_t = RpcLimits::default().max_subscriptions_per_connection)]
    max_subscriptions_per_connection: u32,
    /// Maximum number of logs in a response; 0 for no limit.
    #[arg(long = "rpc.max-logs-per-response", value_name = "N", default_value_t = RpcLimits::default().max_logs_per_response)]
    max_logs_per_response: usize,
    /// Maximum number of blocks that a log query searches; 0 for no limit.
    #[arg(long = "rpc.max-blocks-per-filter", value_name = "N", default_value_t = RpcLimits::default().max_blocks_per_filter)]
    max_blocks_per_filter: u64,
    /// Maximum number of addresses in a log filter, and of topics at one position; 0 for no limit [default: 1000].
    #[arg(long = "rpc.logquerylimit", value_name = "N")]
    log_query_limit: Option<usize>,
    /// Maximum number of installed filters.
    #[arg(long = "rpc.max-filters", value_name = "N", default_value_t = RpcLimits::default().max_filters)]
    max_filters: usize,
    /// Maximum number of calls in a batch.
    #[arg(long = "rpc.max-batch", value_name = "N", default_value_t = RpcLimits::default().max_batch, value_parser = clap::value_parser!(u32).range(1..))]
    max_batch: u32,
    /// Maximum gas of a call [default: 50000000; since Amsterdam, 150000000].
    #[arg(long = "rpc.gascap", value_name = "GAS", value_parser = clap::value_parser!(u64).range(1..))]
    gascap: Option<u64>,
    /// Maximum time to execute a call, in seconds.
    #[arg(long = "rpc.evm-timeout", value_name = "S", default_value_t = RpcLimits::default().evm_timeout, value_parser = clap::value_parser!(u64).range(1..))]
    evm_timeout: u64,
    /// Maximum time for any other request, in seconds.
    #[arg(long = "rpc.timeout", value_name = "S", default_value_t = RpcLimits::default().timeout, value_parser = clap::value_parser!(u64).range(1..))]
    timeout: u64,
    /// Number of threads that answer requests; 0 for two for each core.
    #[arg(long = "rpc.threads", value_name = "N", default_value_t = RpcLimits::default().threads)]
    rpc_threads: usize,
    /// Maximum number of requests of each kind that wait for a thread.
    #[arg(long = "rpc.max-waiting", value_name = "N", default_value_t = RpcLimits::default().max_waiting)]
    max_waiting: usize,
}

/// A value of `--http.api` and `--ws.api`.
#[derive(Clone, Copy, Debug)]
enum Api {
    All,
    One(Namespace),
}

impl Api {
    const fn namespaces(&self) -> &[Namespace] {
        match self {
            Self::All => &Namespace::ALL,
            Self::One(namespace) => std::slice::from_ref(namespace),
        }
    }
}

impl ValueEnum for Api {
    fn value_variants<'a>() -> &'a [Self] {
        static VALUES: LazyLock<Vec<Api>> =
            LazyLock::new(|| [&[Api::All][..], &Namespace::ALL.map(Api::One)].concat());
        &VALUES
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(PossibleValue::new(match self {
            Self::All => "all",
            Self::One(namespace) => namespace.name(),
        }))
    }
}

impl RpcArgs {
    /// Whether a consensus client decides on the chain.
    pub(super) const fn has_consensus(&self) -> bool {
        self.authrpc.is_enabled()
    }

    pub(super) fn config(&self, directory: &Path) -> RpcConfig {
        let namespaces =
            |apis: &[Api]| apis.iter().flat_map(|api| api.namespaces()).copied().collect();
        let Self { http, ws, limits, .. } = self;
        RpcConfig {
            http: HttpConfig {
                enabled: http.http,
                addr: http.http_addr,
                port: http.http_port,
                api: namespaces(&http.http_api),
                corsdomain: http.http_corsdomain.clone(),
                vhosts: http.http_vhosts.clone(),
                page: false,
            },
            ws: WsConfig {
                enabled: ws.ws,
                addr: ws.ws_addr,
                port: ws.ws_port,
                with_http: false,
                api: namespaces(&ws.ws_api),
                origins: ws.ws_origins.clone(),
            },
            authrpc: self.authrpc.config(directory),
            rpc: RpcLimits {
                max_request_size: limits.max_request_size,
                max_response_size: limits.max_response_size,
                max_connections: limits.max_connections,
                max_subscriptions_per_connection: limits.max_subscriptions_per_connection,
                max_logs_per_response: limits.max_logs_per_response,
                max_blocks_per_filter: limits.max_blocks_per_filter,
                log_query_limit: limits
                    .log_query_limit
                    .unwrap_or(RpcLimits::default().log_query_limit),
                max_filters: limits.max_filters,
                max_batch: limits.max_batch,
                gascap: limits.gascap.unwrap_or(RpcLimits::default().gascap),
                amsterdam_gascap: limits.gascap.unwrap_or(RpcLimits::default().amsterdam_gascap),
                evm_timeout: limits.evm_timeout,
                timeout: limits.timeout,
                threads: limits.rpc_threads,
                max_waiting: limits.max_waiting,
            },
        }
    }
}
