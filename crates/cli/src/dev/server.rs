//! The options of `warpline dev` for its server.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use clap::Args;
use warpline_node::config::{HttpConfig, Namespace, RpcConfig, RpcLimits, WsConfig};

/// Origins whose pages may send requests: local ones, and the wallets that a browser has installed.
/// Any other page could spend from the accounts.
const ORIGINS: [&str; 8] = [
    "http://localhost",
    "http://localhost:*",
    "https://localhost",
    "https://localhost:*",
    "http://127.0.0.1",
    "http://127.0.0.1:*",
    "chrome-extension://*",
    "moz-extension://*",
];

/// The size of a request with `--no-request-size-limit`, in MB. The server counts bytes in 32 bits.
const LARGEST_REQUEST_MB: u32 = 4_095;

#[derive(Args, Debug)]
#[command(next_help_heading = "Server")]
pub(super) struct ServerArgs {
    /// Port to listen on; 0 for any free port.
    #[arg(long, short, value_name = "PORT", default_value_t = 8545)]
    port: u16,
    /// Address to listen on.
    #[arg(long, value_name = "ADDR", env = "ANVIL_IP_ADDR", default_value_t = Ipv4Addr::LOCALHOST.into())]
    host: IpAddr,
    /// An origin whose web pages may send requests, besides those on localhost [under the name anvil, default: *].
    #[arg(long, value_name = "ORIGIN")]
    allow_origin: Option<String>,
    /// Take requests above 15 MB.
    #[arg(long)]
    no_request_size_limit: bool,
    /// Serve no page at `/`.
    #[arg(long)]
    no_ui: bool,
}

impl ServerArgs {
    pub(super) fn rpc(&self, mut limits: RpcLimits, follows_anvil: bool) -> RpcConfig {
        let api: Vec<_> = Namespace::ALL.into_iter().chain(Namespace::DEV).collect();
        let mut origins: Vec<_> = ORIGINS.map(str::to_owned).into();
        origins.extend(self.allow_origin.clone().or_else(|| follows_anvil.then(|| "*".to_owned())));
        // Other machines and containers use names that this one does not know.
        let host = if self.host.is_loopback() && !follows_anvil { "localhost" } else { "*" };
        if self.no_request_size_limit {
            limits.max_request_size = LARGEST_REQUEST_MB;
        }
        RpcConfig {
            http: HttpConfig {
                enabled: true,
                addr: self.host,
                port: self.port,
                api: api.clone(),
                corsdomain: origins.clone(),
                vhosts: vec![host.to_owned()],
                page: !self.no_ui,
            },
            ws: WsConfig { enabled: true, with_http: true, api, origins, ..WsConfig::default() },
            rpc: limits,
            ..RpcConfig::default()
        }
    }

    /// The last line of the start-up output. Tools wait for it, and read the port.
    pub(super) fn addresses(&self, first: SocketAddr) -> String {
        format!("Listening on {}", SocketAddr::new(self.host, first.port()))
    }
}
