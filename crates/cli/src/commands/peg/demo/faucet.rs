//! The demo's faucet: an HTTP server that gives test bitcoin and coins, and makes invoices to pay.

use std::{
    io,
    net::TcpListener,
    ops::RangeInclusive,
    sync::{Arc, OnceLock},
};

use alloy_primitives::Address as Account;
use anyhow::{Context as _, anyhow, ensure};
use axum::{
    Json, Router,
    body::Bytes,
    extract::{DefaultBodyLimit, Path, State},
    http::StatusCode,
    routing::{get, post},
};
use bitcoin::{Address, Amount, Network, script::Builder};
use serde::Deserialize;
use serde_json::{Value, json};
use warpline_coin::{ChainNode, outbox::Calls};
use warpline_primitives::Key;

use super::{
    chain::address,
    lightning::Peer,
    market::{Market, PRICE, pay},
    network::Bitcoin,
    parts::Parts,
    tills::Shop,
};

/// The longest request in bytes.
const MAX_BODY: usize = 16 << 10;
/// The amounts in satoshis: from the dust limit to the peg's largest deposit, and up to the hub's limit.
const BITCOIN_SAT: RangeInclusive<u64> = 546..=100_000_000;
const COINS_SAT: RangeInclusive<u64> = 1..=10_000_000;
const INVOICE_SAT: RangeInclusive<u64> = 1..=1_000_000;
const USUAL_INVOICE_SAT: u64 = 4_200;
/// The coins that the faucet keeps for the gas of price reports.
const KEPT: Amount = Amount::from_sat(1_000_000);

pub(super) struct Faucet {
    pub(super) parts: Arc<Parts>,
    pub(super) bitcoin: Arc<Bitcoin>,
    pub(super) node: ChainNode,
    pub(super) key: Key,
    pub(super) outbox: Calls,
    pub(super) shop: Shop,
    pub(super) peer: Peer,
}

/// Empty until the demo is ready.
pub(super) type Slot = Arc<OnceLock<Faucet>>;

/// A route, with the members of its request.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
enum FaucetRequest {
    Address {},
    Balance { address: String },
    Bitcoin { address: String, amount_sat: u64 },
    Coins { account: Account, amount_sat: u64 },
    Dollars { account: Account },
    Invoice { amount_sat: Option<u64> },
    Lightning { amount_sat: Option<u64> },
    LightningBalance {},
    Pay { bolt11: String },
}

/// Serves the price of bitcoin at once, and the other routes when the returned slot is filled. Needs a Tokio runtime.
pub(super) fn serve(listener: TcpListener) -> io::Result<Slot> {
    let slot = Slot::default();
    let routes = Router::new()
        .route("/rate", get(async || Json(json!({ "price": PRICE }))))
        .route("/{name}", post(answer))
        .layer(DefaultBodyLimit::max(MAX_BODY))
        .with_state(Arc::clone(&slot));
    listener.set_nonblocking(true)?;
    tokio::spawn(axum::serve(tokio::net::TcpListener::from_std(listener)?, routes).into_future());
    Ok(slot)
}

async fn answer(
    State(slot): State<Slot>,
    Path(name): Path<String>,
    body: Bytes,
) -> (StatusCode, Json<Value>) {
    let granted = tokio::task::spawn_blocking(move || {
        let faucet = slot.get()?;
        Some(read(&name, &body).and_then(|request| faucet.grant(request)))
    });
    let (status, error) = match granted.await {
        Ok(Some(Ok(answer))) => return (StatusCode::OK, Json(answer)),
        Ok(Some(Err(error))) => (StatusCode::BAD_REQUEST, format!("{error:#}")),
        Ok(None) => (StatusCode::SERVICE_UNAVAILABLE, "the demo is still starting".to_owned()),
        Err(panic) => (StatusCode::INTERNAL_SERVER_ERROR, panic.to_string()),
    };
    (status, Json(json!({ "error": error })))
}

fn read(name: &str, body: &[u8]) -> anyhow::Result<FaucetRequest> {
    let members: serde_json::Map<_, _> = match body.trim_ascii() {
        [] => serde_json::Map::new(),
        body => serde_json::from_slice(body).context("expected a JSON object")?,
    };
    FaucetRequest::deserialize(json!({ name: members })).with_context(|| format!("POST /{name}"))
}

impl Faucet {
    fn grant(&self, request: FaucetRequest) -> anyhow::Result<Value> {
        let Self { parts, bitcoin, node, key, outbox, shop, peer } = self;
        let invoiced = |sat: Option<u64>| within(sat.unwrap_or(USUAL_INVOICE_SAT), INVOICE_SAT);
        Ok(match request {
            FaucetRequest::Address {} => {
                let script = Builder::new().push_slice(rand::random::<[u8; 32]>()).into_script();
                json!({ "address": Address::p2wsh(&script, Network::Regtest) })
            }
            FaucetRequest::Balance { address: text } => {
                json!({ "balance_sat": bitcoin.balance(&address(&text)?)?.to_sat() })
            }
            FaucetRequest::Bitcoin { address: text, amount_sat } => {
                let paid = bitcoin.pay(&address(&text)?, within(amount_sat, BITCOIN_SAT)?)?;
                json!({ "transaction": paid.txid })
            }
            FaucetRequest::Coins { account, amount_sat } => {
                let amount = within(amount_sat, COINS_SAT)?;
                ensure!(
                    node.balance(key.address)? >= amount + KEPT,
                    "the faucet has too few coins left: deposit test bitcoin instead"
                );
                json!({ "transaction": pay(parts, outbox, account, amount)? })
            }
            FaucetRequest::Dollars { account } => {
                json!({ "transaction": Market::of(*key).give(parts, outbox, account)? })
            }
            FaucetRequest::Invoice { amount_sat } => shop.invoice(invoiced(amount_sat)?)?,
            FaucetRequest::Lightning { amount_sat } => {
                json!({ "bolt11": peer.invoice(parts, invoiced(amount_sat)?)? })
            }
            FaucetRequest::LightningBalance {} => json!({ "balance_msat": peer.balance_msat() }),
            FaucetRequest::Pay { bolt11 } => {
                let invoice = bolt11.trim().parse();
                peer.pay(
                    parts,
                    &invoice.map_err(|_| anyhow!("expected a Lightning invoice (BOLT 11)"))?,
                )?;
                json!({})
            }
        })
    }
}

fn within(sat: u64, allowed: RangeInclusive<u64>) -> anyhow::Result<Amount> {
    let (min, max) = (allowed.start(), allowed.end());
    ensure!(allowed.contains(&sat), "`amount_sat` must be from {min} to {max}, but is {sat}");
    Ok(Amount::from_sat(sat))
}
