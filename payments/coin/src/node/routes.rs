//! The methods that payments need of a chain's node, and what the failure of each may stop.
//!
//! Methods that have a substitute and that many nodes lack are not listed: `eth_getCertificates`,
//! `eth_getHeaderAndWithdrawals`, `eth_getRawTransactionByHash` and `eth_getTransactionBySenderAndNonce`.

use std::thread;

use alloy_primitives::{Address, B256, Bytes, U64, U256};
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::{Value, json};
use warpline_http::{Fault, Route, RouteFailure};

use self::NodeUse::{Coins, Tokens, Transactions};
use crate::{Block, ChainNode, ChainNodeError, Receipt};

/// What a program does with a node. It decides which routes the program needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeUse {
    /// It takes payments with coins.
    Coins,
    /// It takes payments with stablecoins.
    Tokens,
    /// It sends transactions, and calls contracts.
    Transactions,
}

/// A route, and a request that tries it and changes nothing.
struct Needed {
    route: Route,
    uses: &'static [NodeUse],
    params: fn() -> Value,
    ask: fn(&ChainNode, &'static str, Value),
}

const ALL: &[NodeUse] = &[Coins, Tokens, Transactions];
const LATE_EXPIRY: &str = "an invoice expires only after the chain has a later block";
const NO_TRANSACTION: &str = "no new transaction is sent";
/// Only the comparison with `peg.toml` needs this method.
const STORAGE: &str = "eth_getStorageAt";

const fn needed<T: DeserializeOwned>(
    name: &'static str,
    without: &'static str,
    uses: &'static [NodeUse],
    params: fn() -> Value,
) -> Needed {
    Needed { route: Route { name, without }, uses, params, ask: ask_as::<T> }
}

/// The request itself records its failure.
fn ask_as<T: DeserializeOwned>(node: &ChainNode, method: &'static str, params: Value) {
    drop(node.ask::<T>(method, params));
}

static NEEDED: [Needed; 16] = [
    needed::<U64>("eth_chainId", "payments on the chain wait", ALL, || json!([])),
    needed::<Block>("eth_getBlockByNumber", "payments on the chain wait", ALL, || {
        json!(["finalized", false])
    }),
    needed::<Bytes>(
        "eth_getCode",
        "the chain's contracts cannot be checked, and payments that use them wait",
        ALL,
        || json!([Address::ZERO, "latest"]),
    ),
    needed::<B256>(
        STORAGE,
        "the chain cannot be compared with its peg, and its payments wait",
        ALL,
        || json!([Address::ZERO, "0x0", "latest"]),
    ),
    needed::<Syncing>("eth_syncing", LATE_EXPIRY, &[Coins, Tokens], || json!([])),
    needed::<U64>("eth_blockNumber", LATE_EXPIRY, &[Coins, Tokens], || json!([])),
    needed::<U256>(
        "eth_getBalance",
        "payments with coins wait, and no new transaction is sent",
        &[Coins, Transactions],
        || json!([Address::ZERO, "latest"]),
    ),
    needed::<Vec<IgnoredAny>>(
        "eth_getLogs",
        "payments with stablecoins wait",
        &[Tokens],
        || json!([{ "address": Address::ZERO, "fromBlock": "latest", "toBlock": "latest" }]),
    ),
    needed::<Bytes>(
        "eth_call",
        "stablecoins, swaps, vouchers and withdrawals wait",
        &[Tokens, Transactions],
        || json!([{ "to": Address::ZERO }, "latest"]),
    ),
    needed::<U64>(
        "eth_getTransactionCount",
        "no transaction is sent or booked, and further payments to a swept account wait",
        &[Transactions],
        || json!([Address::ZERO, "latest"]),
    ),
    needed::<U64>(
        "eth_estimateGas",
        NO_TRANSACTION,
        &[Transactions],
        || json!([{ "from": Address::ZERO, "to": Address::ZERO }]),
    ),
    // These bytes are no transaction, so a node that has the method refuses them.
    needed::<B256>("eth_sendRawTransaction", "signed transactions wait", &[Transactions], || {
        json!(["0x"])
    }),
    needed::<U256>(
        "eth_gasPrice",
        "the price of gas follows from the newest block and `eth_maxPriorityFeePerGas`",
        &[Transactions],
        || json!([]),
    ),
    needed::<U256>(
        "eth_maxPriorityFeePerGas",
        "the tip follows from the newest block and `eth_gasPrice`",
        &[Transactions],
        || json!([]),
    ),
    needed::<Option<Receipt>>(
        "eth_getTransactionReceipt",
        "the result of a transaction comes from its block",
        &[Transactions],
        || json!([B256::ZERO]),
    ),
    needed::<Option<Vec<Receipt>>>(
        "eth_getBlockReceipts",
        "a transaction whose receipt the node has forgotten stays uncertain",
        &[Transactions],
        || json!([B256::ZERO]),
    ),
];

/// The answer to `eth_syncing`.
#[derive(Deserialize)]
#[serde(untagged)]
enum Syncing {
    Flag(bool),
    Progress {},
}

/// The listed route with this name.
pub(super) fn find(method: &str) -> Option<Route> {
    NEEDED.iter().map(|needed| needed.route).find(|route| route.name == method)
}

/// Whether the node lacks the method. Such an error says nothing about the call.
pub(super) fn is_lacking(fault: &Fault) -> bool {
    const ABSENCES: [&str; 6] =
        ["not found", "not exist", "not supported", "unsupported", "not allowed", "disabled"];
    let message = fault.message.to_ascii_lowercase();
    // A contract can revert with any words.
    let is_revert = fault.code == 3 || message.contains("revert");
    let lacks_method =
        message.contains("method") && ABSENCES.iter().any(|phrase| message.contains(phrase));
    fault.code == -32601 || lacks_method && !is_revert
}

impl ChainNode {
    /// The routes that this connection needs for `uses`.
    pub fn routes(&self, uses: &[NodeUse]) -> Vec<Route> {
        let is_needed = |needed: &&Needed| {
            needed.uses.iter().any(|wanted| uses.contains(wanted))
                && (needed.route.name != STORAGE || self.is_checked())
        };
        NEEDED.iter().filter(is_needed).map(|needed| needed.route).collect()
    }

    /// Sends a harmless request to each of `routes`, which updates the [failures](Self::route_failures).
    pub fn try_routes(&self, routes: &[Route]) {
        // The check of the chain can fail for lack of a route, and these answers decide about no money.
        let node = &self.unchecked();
        // A route that hangs must not delay the others.
        thread::scope(|scope| {
            for needed in NEEDED.iter().filter(|needed| routes.contains(&needed.route)) {
                scope.spawn(move || (needed.ask)(node, needed.route.name, (needed.params)()));
            }
        });
    }

    /// The routes whose last request has failed, on this connection or a clone. It asks the node nothing.
    pub fn route_failures(&self) -> Vec<RouteFailure> {
        self.failures.list()
    }

    /// Whether the node knows that it lacks blocks.
    pub fn is_syncing(&self) -> Result<bool, ChainNodeError> {
        Ok(!matches!(self.ask("eth_syncing", json!([]))?, Syncing::Flag(false)))
    }
}
