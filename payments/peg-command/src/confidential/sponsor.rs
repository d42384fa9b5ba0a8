//! `warpline confidential sponsor`: runs a [`Sponsor`] for the listed accounts.
//!
//! It stores nothing. The pool's nonces keep a repeated call from running twice.

use std::{
    collections::{HashMap, HashSet},
    net::SocketAddr,
    path::PathBuf,
    sync::Arc,
    thread::{self, sleep},
    time::{Duration, Instant},
};

use alloy_primitives::{Address, B256, U256};
use alloy_sol_types::SolCall as _;
use anyhow::{Context as _, anyhow, bail, ensure};
use axum::{
    Json, Router,
    extract::{DefaultBodyLimit, State},
    http::{StatusCode, header},
    middleware::map_response,
    response::Response,
    routing::{get, post},
};
use clap::Args;
use parking_lot::Mutex;
use serde_json::{Value, json};
use warpline_coin::{
    ChainNode, ChainNodeError, Fate,
    confidential::{Contract::executeCall, Pool},
    outbox::{Call, Calls, Depth, Intent, OutboxError},
};
use warpline_input::table::{self, Encoding};
use warpline_primitives::Key;
use warpline_server::Responses;
use warpline_terminal::{Printer, signals};

use super::{
    money::{open_pool, require_version_2},
    rows::read_accounts,
    send::{SignedCall, explain},
};
use crate::{
    account::AccountArgs,
    advice::{note, warn},
    key::{Accounts, read_key},
    pay::destination::account,
    progress::POLL_INTERVAL,
};

/// The highest gas limit of one call. Without a bound, a contract wallet could burn any amount in its check of the signature.
const MAX_GAS: u64 = 2_500_000;
const MAX_CONNECTIONS: usize = 500;
const MAX_REQUEST_BYTES: usize = 16 << 10;
const DAY: Duration = Duration::from_secs(24 * 3_600);

#[derive(Args, Debug)]
pub struct SponsorArgs {
    /// A CSV file whose column `account` lists whom you sponsor. A list for `pay-list` fits. Changes need no restart.
    file: PathBuf,
    /// The encoding of a list that is not UTF-8, such as windows-1252 or windows-1250.
    #[arg(long, value_name = "NAME", value_parser = table::encoding)]
    encoding: Option<&'static Encoding>,
    /// Where wallets reach you. Port 0 chooses a free port.
    #[arg(long, value_name = "ADDR:PORT", default_value = "127.0.0.1:8660")]
    listen: SocketAddr,
    /// The most calls of one account in 24 hours. A restart resets the counts.
    #[arg(long, value_name = "NUMBER", default_value_t = 20)]
    calls_per_day: usize,
    /// The address of the pool.
    #[arg(long, env = "WARPLINE_POOL", value_name = "ADDRESS", value_parser = account)]
    pool: Address,
    #[command(flatten)]
    account: AccountArgs,
}

/// A relayer of meta-transactions: it passes a user's signed call to `execute` of the [`Pool`], and pays the gas.
struct Sponsor {
    pool: Pool,
    key: Key,
    calls: Calls,
    file: PathBuf,
    encoding: Option<&'static Encoding>,
    /// The last readable content of that file.
    allowlist: Mutex<Vec<Address>>,
    calls_per_day: usize,
    /// When each account's transactions of the last day were sent.
    send_times: Mutex<HashMap<Address, Vec<Instant>>>,
    /// The accounts with a call in progress. A second copy of a call would revert, and still cost gas.
    in_flight: Mutex<HashSet<Address>>,
}

pub(super) fn serve(args: &SponsorArgs) -> anyhow::Result<()> {
    let (key, node) =
        (Accounts::of(&read_key(&args.account.key)?).wallet, ChainNode::new(&args.account.rpc));
    let (pool, _) = open_pool(&node, args.pool)?;
    require_version_2(&pool)?;
    let address = pool.address;
    let calls = Calls::in_memory(node, key).taking_over(move |call| {
        call.to == address.into() && call.input.starts_with(&executeCall::SELECTOR)
    });
    let sponsor = Sponsor {
        calls,
        pool,
        key,
        file: args.file.clone(),
        encoding: args.encoding,
        allowlist: read_accounts(&args.file, args.encoding)?.into(),
        calls_per_day: args.calls_per_day,
        send_times: Mutex::default(),
        in_flight: Mutex::default(),
    };
    sponsor.check_health()?;
    let sponsor = Arc::new(sponsor);
    let calls = sponsor.calls.clone();
    calls.pending().context("cannot read the sponsor's pending transactions")?;
    thread::spawn(move || {
        loop {
            // The health check reports a failure that lasts.
            drop(calls.poll_if_due());
            sleep(POLL_INTERVAL);
        }
    });
    let submit = |State(sponsor), Json(call): Json<SignedCall>| {
        respond(sponsor, StatusCode::UNPROCESSABLE_ENTITY, move |it| {
            Ok(json!({ "transaction": it.submit(&call)? }))
        })
    };
    let health = |State(sponsor)| {
        respond(sponsor, StatusCode::SERVICE_UNAVAILABLE, |it| {
            it.check_health().map(|()| json!({}))
        })
    };
    // The wallet page is on another site. Only a signature authorises a call, so CORS allows any origin.
    let cors = [header::ACCESS_CONTROL_ALLOW_ORIGIN, header::ACCESS_CONTROL_ALLOW_HEADERS]
        .map(|it| (it, "*"));
    let routes = Router::new()
        .route("/calls", post(submit).options(StatusCode::NO_CONTENT))
        .route("/health", get(health))
        .layer(DefaultBodyLimit::max(MAX_REQUEST_BYTES))
        .layer(map_response(move |it: Response| std::future::ready((cors.clone(), it))))
        .with_state(sponsor);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let served = runtime.block_on(async {
        let (signal, listener) =
            (signals::first()?, tokio::net::TcpListener::bind(args.listen).await);
        let listener = listener.with_context(|| {
            format!(
                "the sponsor cannot listen at {}: choose another address with --listen",
                args.listen
            )
        })?;
        Printer::new(true).line(format_args!("sponsor: http://{}", listener.local_addr()?))?;
        tokio::select! {
            never = warpline_server::serve(listener, routes, MAX_CONNECTIONS, Responses::Free) => match never {},
            _ = signal => Ok(()),
        }
    });
    runtime.shutdown_background();
    served
}

/// Runs `work` on a thread, which a client that hangs up does not stop.
async fn respond(
    sponsor: Arc<Sponsor>,
    failure: StatusCode,
    work: impl FnOnce(&Sponsor) -> anyhow::Result<Value> + Send + 'static,
) -> (StatusCode, Json<Value>) {
    let result = tokio::task::spawn_blocking(move || work(&sponsor)).await;
    match result.unwrap_or_else(|it| Err(it.into())) {
        Ok(answer) => (StatusCode::OK, Json(answer)),
        Err(error) => {
            // The causes can quote the list or the node's address, so they stay in the log.
            warn(format_args!("{error:#}"));
            let of_outbox = match error.downcast_ref() {
                Some(OutboxError::Node(error)) => Some(error),
                _ => None,
            };
            let (status, text) = match of_outbox.or_else(|| error.downcast_ref()) {
                Some(ChainNodeError::Connection { .. }) => (
                    StatusCode::SERVICE_UNAVAILABLE,
                    "the sponsor's node does not answer".to_owned(),
                ),
                _ => (failure, error.to_string()),
            };
            (status, Json(json!({ "error": text })))
        }
    }
}

impl Sponsor {
    fn reload(&self) -> anyhow::Result<()> {
        *self.allowlist.lock() = read_accounts(&self.file, self.encoding)
            .context("the sponsor cannot read its list, and keeps the last one")?;
        Ok(())
    }

    fn check_health(&self) -> anyhow::Result<()> {
        let (node, sender) = (&self.pool.node, self.key.address);
        ensure!(
            node.funds(sender)? >= node.gas_price()?.saturating_mul(U256::from(2 * MAX_GAS)),
            "the sponsor's account {sender} needs more coins for gas"
        );
        if let Some(concern) = self.calls.concerns().list().pop() {
            return Err(anyhow!(concern).context("a transaction of the sponsor gets into no block"));
        }
        self.reload()
    }

    /// Returns the transaction once a block has it.
    fn submit(&self, call: &SignedCall) -> anyhow::Result<B256> {
        ensure!(
            call.pool == self.pool.address,
            "this sponsor serves the pool {}",
            self.pool.address
        );
        let owner = executeCall::abi_decode_validate(&call.input)
            .ok()
            .context("`input` is no call of the pool's `execute`")?
            .owner;
        // The estimate checks the signature first, so anonymous clients can neither probe the list nor use up an account's calls.
        match self
            .pool
            .node
            .estimate(&json!({ "from": self.key.address, "to": call.pool, "input": call.input }))
        {
            Err(error @ ChainNodeError::Refused { .. }) => return Err(explain(error)),
            estimate => estimate?,
        };
        self.reload().unwrap_or_else(|it| warn(format_args!("{it:#}")));
        ensure!(self.allowlist.lock().contains(&owner), "{owner} is not on this sponsor's list");
        ensure!(self.in_flight.lock().insert(owner), "your last call still waits for a block");
        let included = self.send(owner, call).and_then(|it| self.await_inclusion(it));
        self.in_flight.lock().remove(&owner);
        included.inspect(|it| note(format_args!("sent a call of {owner}: {it}")))
    }

    fn send(&self, owner: Address, call: &SignedCall) -> anyhow::Result<B256> {
        let mut send_times = self.send_times.lock();
        let times = send_times.entry(owner).or_default();
        times.retain(|it| it.elapsed() < DAY);
        ensure!(
            times.len() < self.calls_per_day,
            "this sponsor sends {} calls of an account in 24 hours: try again later",
            self.calls_per_day
        );
        let check = |it: &Intent| {
            let is_small = it.gas_limit().is_some_and(|it| it <= MAX_GAS);
            ensure!(is_small, "this sponsor pays at most {MAX_GAS} gas for a call");
            Ok(())
        };
        let call = Call::new(call.pool, U256::ZERO, call.input.clone());
        let id = self.calls.ensure_if(call, None, check).map_err(|error| {
            match error.downcast_ref() {
                Some(ChainNodeError::Refused { .. }) => error.context(
                    "the sponsor's node refuses the transaction: the sponsor may lack coins",
                ),
                _ => error,
            }
        })?;
        times.push(Instant::now());
        Ok(id)
    }

    fn await_inclusion(&self, id: B256) -> anyhow::Result<B256> {
        loop {
            match self.calls.wait(id, Depth::Included, POLL_INTERVAL) {
                Ok(Fate::Included(receipt)) => return Ok(receipt.transaction_hash),
                Ok(Fate::Replaced) => {
                    bail!("another transaction of the sponsor's key has taken the nonce: try again")
                }
                // The health check reports a failure that lasts.
                _ => sleep(POLL_INTERVAL),
            }
        }
    }
}
