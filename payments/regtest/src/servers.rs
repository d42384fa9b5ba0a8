//! Mock servers for a simulated bitcoin chain, with injected latency and rate limiting.

use std::{io, net::SocketAddr, sync::Arc};

use tokio::{net::TcpListener, task::JoinSet};

use crate::{Faults, chain::SharedChain, electrum, rpc};

/// An HTTP server and an Electrum server. They end when this is dropped.
#[derive(Debug)]
pub struct Servers {
    http: SocketAddr,
    electrum: SocketAddr,
    faults: Faults,
    _tasks: JoinSet<()>,
}

impl Servers {
    pub(crate) async fn start(chain: SharedChain) -> io::Result<Self> {
        let listen = || TcpListener::bind(("127.0.0.1", 0));
        let (for_http, for_electrum) = (listen().await?, listen().await?);
        let (http, electrum) = (for_http.local_addr()?, for_electrum.local_addr()?);
        let (faults, mut tasks) = (Faults::default(), JoinSet::new());
        let routes = faults.apply(rpc::routes(Arc::clone(&chain)));
        // `axum::serve` returns only if the listener breaks.
        tasks.spawn(async move { drop(axum::serve(for_http, routes).await) });
        tasks.spawn(electrum::serve(for_electrum, chain, faults.clone()));
        Ok(Self { http, electrum, faults, _tasks: tasks })
    }

    /// The URL of Esplora's API, and of Bitcoin Core's JSON-RPC.
    pub fn http(&self) -> String {
        format!("http://{}", self.http)
    }

    /// The URL of the Electrum server.
    pub fn electrum(&self) -> String {
        format!("tcp://{}", self.electrum)
    }

    /// The faults of both servers.
    pub const fn faults(&self) -> &Faults {
        &self.faults
    }
}
