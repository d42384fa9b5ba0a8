//! A seller on a chain.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use alloy_primitives::{Address, address};
use axum::http::HeaderMap;
use serde_json::Value;
use tempfile::TempDir;
use warpline_money::Msat;
use warpline_primitives::Key;
use warpline_till::{AttachedPayments as _, Bill, Clock, Cost, Held, store::Store};
use warpline_voucher::{Chain, Claims, Vouchers, VouchersConfig};

use crate::{
    node::{KEYS, Node},
    payer::{Payer, REQUIRED, RESPONSE, read},
};

pub(crate) const RECEIVER: Address = address!("0x00000000000000000000000000000000000055aa");
/// The price of a request, in thousandths of a satoshi.
pub(crate) const PRICE: u64 = 5_000;
/// How long payers wait for a withdrawal, in seconds.
pub(crate) const DELAY_S: u64 = 86_400;
/// The file for watchers.
const CLAIMS: &str = "claims.json";

pub(crate) struct World {
    pub(crate) node: Node,
    pub(crate) vouchers: Vouchers,
    pub(crate) store: Store,
    directory: TempDir,
    clock: Arc<AtomicU64>,
}

fn bill() -> Bill {
    let price = Msat::new(PRICE);
    Bill {
        url: "http://gate.example/forecast".to_owned(),
        bitcoin: Some(Cost { price, least: price }),
        value: Some(price),
        issued: Vec::new(),
        first: None,
    }
}

/// The headers with which a seller asks for the price.
pub(crate) fn offer(vouchers: &Vouchers) -> HeaderMap {
    vouchers.offer(&bill()).unwrap()
}

/// Sends a payment, and charges nothing yet.
pub(crate) async fn hold(vouchers: &Vouchers, mut payment: HeaderMap) -> Held {
    vouchers.hold(&mut payment, &bill()).await.unwrap()
}

impl World {
    /// `None` if there is no program for the node.
    pub(crate) async fn new() -> Self {
        let node = Node::start();
        let directory = tempfile::tempdir().unwrap();
        let clock = Arc::new(AtomicU64::new(4_000_000_000));
        let store = Store::open(&directory.path().join("till.redb")).unwrap();
        let seconds = Arc::clone(&clock);
        let time = Clock::new(move || seconds.load(Ordering::Relaxed));
        let vouchers = open(&node.url, store.clone(), &directory.path().join(CLAIMS), time).await;
        Self { node, vouchers, store, directory, clock }
    }

    /// Lets time pass for the seller, and on the chain.
    pub(crate) fn advance(&self, seconds: u64) {
        self.clock.fetch_add(seconds, Ordering::Relaxed);
        self.node.advance(seconds);
    }

    /// A payer with a deposit. `salt` distinguishes channels.
    pub(crate) fn payer(&self, salt: u64, deposit: u64) -> Payer {
        let payer = Payer::new(Key::new(KEYS[1]), &offer(&self.vouchers), salt);
        payer.deposit(&self.node, deposit);
        payer
    }

    /// The claims in the file for watchers.
    pub(crate) fn claims(&self) -> Claims {
        let path = self.directory.path().join(CLAIMS);
        self.vouchers.claims().write(&path).unwrap();
        Claims::read(&path).unwrap()
    }

    pub(crate) async fn pay(&self, payment: HeaderMap) -> Result<u64, Value> {
        pay(&self.vouchers, payment).await
    }

    /// Sends a payment that must be refused, and returns the reason.
    pub(crate) async fn refused(&self, payment: HeaderMap) -> String {
        let error = self.pay(payment).await.unwrap_err()["error"].as_str().unwrap().to_owned();
        error.strip_prefix("invalid_batch_settlement_evm_").unwrap().to_owned()
    }
}

/// Opens the vouchers of a seller, whose key is the first one.
pub(crate) async fn open(node: &str, store: Store, claims: &Path, clock: Clock) -> Vouchers {
    open_with(Key::new(KEYS[0]), node, store, claims, clock).await
}

/// Opens the vouchers of a seller with another account for fees.
pub(crate) async fn open_with(
    key: Key,
    node: &str,
    store: Store,
    claims: &Path,
    clock: Clock,
) -> Vouchers {
    let chain = Chain::connect(warpline_coin::ChainNode::new(node), key).unwrap();
    let config = VouchersConfig::new(RECEIVER, DELAY_S, claims.to_owned());
    Vouchers::open(config, store, chain, clock, None).await.unwrap()
}

/// Sends a payment. Returns the total that the payer then owes, or the refusal.
pub(crate) async fn pay(vouchers: &Vouchers, payment: HeaderMap) -> Result<u64, Value> {
    let state = &receipt(vouchers, payment).await?["extra"]["channelState"];
    Ok(state["chargedCumulativeAmount"].as_str().unwrap().parse().unwrap())
}

/// Sends a payment, and charges the whole price. Returns the receipt, or the refusal.
pub(crate) async fn receipt(vouchers: &Vouchers, payment: HeaderMap) -> Result<Value, Value> {
    let settled = match hold(vouchers, payment).await {
        Held::Paid(hold) => hold.charge().await,
        Held::Done(receipt) => Ok(receipt),
        Held::Refused(unpaid) => Err(unpaid),
    };
    settled
        .map(|receipt| read(&receipt, RESPONSE))
        .map_err(|unpaid| read(&unpaid.headers, REQUIRED))
}
