//! Connects the options of a command with the JSON-RPC client.

use anyhow::{Context as _, bail};
use warpline_http::{Error, Failure, Fault, Overload, Rpc, Settings};
use warpline_input::Endpoint;
use warpline_replay::{JsonRpc, Overloaded, RpcAnswer, RpcFault, RpcRequest, TransportError};

use super::args::Link;

/// The error code of reth for an answer beyond its limit.
const RESPONSE_TOO_BIG: i64 = -32008;
const RAISE_LIMIT: &str = "raise the node's limit (reth: --rpc.max-response-size)";

/// A client for a node. Threads can share it.
pub(crate) struct Http {
    rpc: Rpc,
    has_fetch_options: bool,
}

impl Http {
    /// Creates a client for the node at `endpoint`. It connects at the first request.
    ///
    /// # Errors
    /// If the URL or a header is malformed, or TLS is not available.
    pub(crate) fn open(endpoint: &Endpoint, link: &Link) -> anyhow::Result<Self> {
        let Link { timeout, retries, reconnects, first_delay, batch, max_bytes, .. } = *link;
        let usual = Settings::within(link.deadline);
        let settings =
            Settings { timeout, retries, reconnects, first_delay, batch, max_bytes, ..usual };
        let mut rpc = Rpc::new(&endpoint.url, settings).time_per_call(link.time_per_call);
        for header in &endpoint.headers {
            rpc = rpc.header(header.parse().with_context(|| format!("{} @FILE", link.url_option))?);
        }
        for header in &link.headers {
            rpc = rpc.header(header.parse().context(link.header_option)?);
        }
        match rpc.check() {
            Err(Error { url, failure: Failure::Scheme, .. }) => bail!(
                "{url}: {} needs a URL that starts with http:// or https://, or with ws:// or wss://",
                link.url_option
            ),
            checked => checked?,
        }
        Ok(Self { rpc, has_fetch_options: link.has_fetch_options })
    }

    fn with_advice(&self, error: Error) -> TransportError {
        match error.failure {
            _ if !self.has_fetch_options => error.into(),
            Failure::TooLong { .. } => format!("{error}: raise --rpc-max-mib").into(),
            Failure::Timeout => format!("{error}: raise --rpc-timeout").into(),
            Failure::Status { status: 429, .. } => {
                format!("{error}: try a lower --fetch-ahead").into()
            }
            _ => error.into(),
        }
    }
}

impl JsonRpc for Http {
    fn send(&self, requests: &[RpcRequest]) -> Result<Vec<RpcAnswer>, TransportError> {
        let calls: Vec<_> = requests.iter().map(|it| (it.method, &it.params)).collect();
        let answers = self.rpc.send(&calls).map_err(|error| self.with_advice(error))?;
        let advised = |mut fault: Fault| {
            if fault.code == RESPONSE_TOO_BIG {
                fault.message = format!("{}: {RAISE_LIMIT}", fault.message);
            }
            fault_of(fault)
        };
        Ok(answers.into_iter().map(|answer| answer.map_err(advised)).collect())
    }

    fn send_heavy(&self, request: RpcRequest) -> Result<Vec<RpcAnswer>, TransportError> {
        let (outcome, overload) = self.rpc.send_heavy((request.method, &request.params));
        let outcome = outcome.map_err(|error| match error.failure {
            // More time would only let an old witness take more of the node's memory.
            Failure::Timeout if request.method == "debug_executionWitness" => {
                format!("{error}: replay old blocks with --state traces, or raise --rpc-timeout")
                    .into()
            }
            _ => self.with_advice(error),
        });
        let message = match (outcome, overload) {
            (Ok(Err(fault)), Some(Overload::Size)) => {
                format!("{fault}: {RAISE_LIMIT}")
            }
            (Ok(Err(fault)), Some(Overload::Work)) => fault.to_string(),
            (Err(error), Some(_)) => error.to_string(),
            (outcome, _) => return Ok(vec![outcome?.map_err(fault_of)]),
        };
        let is_too_much_work = overload == Some(Overload::Work);
        Err(Overloaded { method: request.method, message, is_too_much_work }.into())
    }
}

/// The error code of a reverted call.
const REVERTED: i64 = 3;

fn fault_of(Fault { code, message, data, .. }: Fault) -> RpcFault {
    match data {
        // A forked development node splits the message at its last `: 0x`, and gives its client that output.
        // So nothing may follow the data.
        Some(data) if code == REVERTED => RpcFault { code, message: format!("{message}: {data}") },
        _ => RpcFault { code, message },
    }
}
