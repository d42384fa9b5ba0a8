//! The wallet page that `warpline peg operate --page` serves (docs/sidechain/wallet-page.md, `docs/design/peg.md#the-wallet-page`).
//!
//! The page's scripts hold no key: a browser wallet signs. The operator answers their requests, and
//! connects only to the servers that its own flags name. A semaphore bounds the work that visitors
//! can cause, so that the operator keeps signing.

mod api;
mod files;
mod movements;
mod relay;
mod testing;

use std::{sync::Arc, time::Duration};

use alloy_primitives::Address;
use anyhow::{Context as _, ensure};
use axum::{
    Json, Router,
    extract::{DefaultBodyLimit, Request},
    http::{HeaderValue, Method, StatusCode, Uri, header},
    middleware::{Next, from_fn},
    response::{IntoResponse, Response},
    routing::post,
};
use bitcoin::Network;
use clap::Args;
use serde_json::json;
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};
use warpline_federation::{ChainNode, ChainNodeError, Description, DescriptionError, Operator};
use warpline_http::{Rpc, Settings};

pub use self::testing::test_accounts;
use crate::pay::swap::Hub;

/// The most requests of visitors that run at once.
const MAX_CONCURRENT_REQUESTS: usize = 8;
/// The timeout for a semaphore permit, and for a relayed request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The longest request in bytes. It has room for the largest transaction of a mempool, in hexadecimal.
const MAX_REQUEST_BYTES: usize = 300 << 10;
/// The longest answer of the node that the relay passes on, in bytes.
const MAX_RESPONSE_BYTES: u64 = 4 << 20;
/// The routes that allow cross-origin requests. None of them trusts its caller.
const CORS_PATHS: [&str; 8] = [
    "/status",
    "/requests",
    "/addresses",
    "/handovers",
    "/metrics",
    "/health",
    "/ready",
    relay::PATH,
];

#[derive(Args, Debug)]
#[command(next_help_heading = "Wallet page")]
pub(crate) struct PageArgs {
    /// Serve a wallet page for users at the address of `--listen`.
    #[arg(long)]
    page: bool,
    /// The node that answers the page's visitors, so that they put no load on the signer's node [default: --rpc].
    #[arg(long = "page.rpc", value_name = "URL", requires = "page", value_parser = http_url)]
    page_rpc: Option<String>,
    /// The hub through which the page pays Lightning invoices.
    #[arg(long = "page.hub", value_name = "URL", requires = "page", value_parser = http_url)]
    page_hub: Option<String>,
    /// The lending market from which the page borrows.
    #[arg(long = "page.market", value_name = "ACCOUNT", requires = "page", value_parser = contract_address)]
    page_market: Option<Address>,
    /// A stablecoin that the page shows and spends, beside the market's own. Repeat the option for several.
    #[arg(long = "page.token", value_name = "ADDRESS", requires = "page", value_parser = contract_address)]
    page_token: Vec<Address>,
    /// The confidential pool in which the page keeps a private balance.
    #[arg(long = "page.pool", value_name = "ADDRESS", requires = "page", value_parser = contract_address)]
    page_pool: Option<Address>,
    /// A shop without HTTPS whose invoice links the page may read. Links with HTTPS always work.
    #[arg(long = "page.shop", value_name = "URL", requires = "page", value_parser = origin)]
    page_shop: Option<String>,
    /// Offer three accounts with public keys, for which the operator signs. Only on regtest.
    #[arg(long = "page.test-accounts", requires = "page")]
    page_test_accounts: bool,
    /// The server of `warpline peg demo` that gives test bitcoin and sample invoices. Only on regtest.
    #[arg(long = "page.faucet", value_name = "URL", requires = "page", value_parser = http_url)]
    page_faucet: Option<String>,
}

/// Validates an HTTP or HTTPS URL.
pub(crate) fn http_url(url: &str) -> Result<String, &'static str> {
    origin(url).map(|_| url.to_owned())
}

/// The scheme, host and port of a URL, in a form that is safe within a content security policy.
fn origin(url: &str) -> Result<String, &'static str> {
    let read = || {
        let uri: Uri = url.parse().ok()?;
        let scheme = uri.scheme_str().filter(|it| matches!(*it, "http" | "https"))?;
        let host = uri.authority()?.as_str().rsplit('@').next()?;
        let is_plain = host.chars().all(|it| it.is_ascii_alphanumeric() || "-_.:[]".contains(it));
        is_plain.then(|| format!("{scheme}://{host}"))
    };
    read().ok_or("expected a URL such as http://127.0.0.1:9743")
}

fn contract_address(text: &str) -> Result<Address, String> {
    crate::pay::destination::account(text).map_err(|error| error.to_string())
}

impl PageArgs {
    /// Refuses test accounts and the faucet on every network but regtest.
    pub(crate) fn check(&self, network: Network) -> anyhow::Result<()> {
        ensure!(
            network == Network::Regtest || !(self.page_test_accounts || self.page_faucet.is_some()),
            "--page.test-accounts and --page.faucet work only on regtest, but the peg is on `{network}`: \
             anybody can spend from test accounts"
        );
        Ok(())
    }

    /// The operator's routes, which browsers may call, and with `--page` those of the page.
    pub(crate) fn routes(
        &self,
        peg: &Description,
        rpc: &str,
        operator: Arc<Operator>,
    ) -> anyhow::Result<Router> {
        self.check(peg.network)?;
        let mut routes = warpline_federation::routes(Arc::clone(&operator));
        if self.page {
            match self.page_rpc.as_deref().map(|url| peg.check_node(&ChainNode::new(url))) {
                // The node may start later.
                Some(Err(DescriptionError::Unreadable(error))) => {
                    tracing::warn!(%error, "cannot check the chain of --page.rpc");
                }
                checked => {
                    checked.transpose().context("--page.rpc")?;
                }
            }
            let rpc = self.page_rpc.as_deref().unwrap_or(rpc);
            let settings =
                Settings { max_bytes: MAX_RESPONSE_BYTES, retries: 0, ..Settings::within(TIMEOUT) };
            let page = Page {
                peg: peg.clone(),
                operator,
                node: ChainNode::new(rpc),
                rpc: Rpc::new(rpc, settings),
                hub: self.page_hub.as_deref().map(Hub::new),
                market: self.page_market,
                tokens: self.page_token.clone(),
                pool: self.page_pool,
                has_test_accounts: self.page_test_accounts,
                faucet: self.page_faucet.clone(),
                permits: Arc::new(Semaphore::new(MAX_CONCURRENT_REQUESTS)),
            };
            let mut api_routes =
                api::routes().merge(movements::routes()).route(relay::PATH, post(relay::relay));
            if self.page_test_accounts {
                api_routes = api_routes.merge(testing::account_routes());
            }
            if self.page_faucet.is_some() {
                api_routes = api_routes.merge(testing::faucet_routes());
            }
            let api_routes = api_routes.layer(DefaultBodyLimit::max(MAX_REQUEST_BYTES));
            // On a test network, the gas sponsor of confidential payments runs on the visitor's own
            // machine.
            let sponsors = (self.page_test_accounts && self.page_pool.is_some())
                .then_some("http://127.0.0.1:*");
            let files = files::routes(
                &[self.page_shop.as_deref(), sponsors],
                peg.to_toml(),
                self.page_pool.is_some(),
            );
            routes = routes.merge(api_routes.with_state(Arc::new(page))).merge(files);
        }
        Ok(routes.layer(from_fn(cors)))
    }
}

/// What the routes of the page share.
struct Page {
    peg: Description,
    operator: Arc<Operator>,
    node: ChainNode,
    /// The same node, with the limits of the relay.
    rpc: Rpc,
    hub: Option<Hub>,
    market: Option<Address>,
    tokens: Vec<Address>,
    pool: Option<Address>,
    has_test_accounts: bool,
    faucet: Option<String>,
    permits: Arc<Semaphore>,
}

/// An HTTP status, and a message for the visitor.
struct ApiError(StatusCode, String);

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.0, Json(json!({ "error": self.1 }))).into_response()
    }
}

impl From<anyhow::Error> for ApiError {
    /// Keeps the URLs of the operator's own servers out of the response.
    fn from(error: anyhow::Error) -> Self {
        let message = match error.downcast_ref() {
            Some(ChainNodeError::Connection { .. }) => {
                "the chain's node does not answer".to_owned()
            }
            _ if error.is::<warpline_http::Error>() => error.to_string(),
            _ => return Self(StatusCode::BAD_REQUEST, error.to_string()),
        };
        tracing::debug!("a visitor of the page gets no answer: {error:#}");
        Self(StatusCode::SERVICE_UNAVAILABLE, message)
    }
}

impl Page {
    /// Runs `work` on a blocking thread. The thread holds the semaphore permit, because a client's
    /// disconnect does not cancel it.
    async fn run<T: Send + 'static>(
        self: Arc<Self>,
        work: impl FnOnce(&Self) -> anyhow::Result<T> + Send + 'static,
    ) -> Result<Json<T>, ApiError> {
        let busy = || ApiError(StatusCode::SERVICE_UNAVAILABLE, "the operator is busy".to_owned());
        let permit = timeout(TIMEOUT, Arc::clone(&self.permits).acquire_owned()).await;
        let permit = permit.map_err(|_| busy())?;
        let task = spawn_blocking(move || {
            let _permit = permit;
            work(&self)
        });
        Ok(Json(task.await.map_err(|_| busy())??))
    }

    /// The ID of the peg's chain. A `peg.toml` of version 1 has none, so the node is asked.
    fn chain_id(&self) -> anyhow::Result<u64> {
        Ok(self.peg.chain_id().map_or_else(|| self.node.chain_id(), Ok)?)
    }

    fn hub(&self) -> anyhow::Result<&Hub> {
        self.hub
            .as_ref()
            .context("this operator offers no hub, so the page cannot pay by Lightning")
    }
}

/// Answers the preflight of browsers for the public routes, and lets other sites read their answers (CORS).
async fn cors(request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let is_prefix =
        |it: &&str| path.strip_prefix(it).is_some_and(|it| it.is_empty() || it.starts_with('/'));
    if !CORS_PATHS.iter().any(is_prefix) {
        return next.run(request).await;
    }
    let mut response = if request.method() == Method::OPTIONS {
        let allowed = [
            (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST"),
            (header::ACCESS_CONTROL_ALLOW_HEADERS, "*"),
            (header::ACCESS_CONTROL_MAX_AGE, "86400"),
        ];
        (StatusCode::NO_CONTENT, allowed).into_response()
    } else {
        next.run(request).await
    };
    response
        .headers_mut()
        .insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    response
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct CommandLine {
        #[command(flatten)]
        page: PageArgs,
    }

    fn parse(line: &str) -> Result<PageArgs, clap::Error> {
        CommandLine::try_parse_from(format!("operate {line}").split(' ')).map(|it| it.page)
    }

    #[test]
    fn test_accounts_and_the_faucet_work_only_on_regtest() {
        for flag in ["--page.test-accounts", "--page.faucet http://127.0.0.1:1"] {
            let args = parse(&format!("--page {flag}")).unwrap();
            args.check(Network::Regtest).unwrap();
            for network in [Network::Bitcoin, Network::Signet, Network::Testnet, Network::Testnet4]
            {
                assert!(args.check(network).unwrap_err().to_string().contains("only on regtest"));
            }
            assert!(parse(flag).unwrap_err().to_string().contains("--page"));
        }
    }

    #[test]
    fn the_address_of_a_shop_cannot_change_the_policy() {
        assert_eq!(origin("http://u:p@127.0.0.1:80/till/").unwrap(), "http://127.0.0.1:80");
        for url in ["http://a;script-src", "http://*", "data:text", "a.example"] {
            origin(url).expect_err(url);
        }
    }
}
