//! Exchanges the certificates of a peg's operators with another node, in both directions.
//!
//! So a sequencer learns of decisions from its followers, and never has to reach an operator.

use alloy_primitives::{B256, U64};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::{task::spawn_blocking, time::sleep};
use warpline_chain::PegError;
use warpline_replay::JsonRpc;

use super::{Connection, INTERVAL, RETRY, range::ask};
use crate::ChainReader;

pub(crate) const GET: &str = "eth_getCertificates";
pub(crate) const SEND: &str = "eth_sendCertificates";

/// The number of exchanges from one comparison of all certificates to the next.
const COMPARISON_ROUNDS: u64 = 12;

/// The answer of [`GET`].
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Known {
    /// The height of the node's last decision.
    pub(crate) height: u64,
    pub(crate) certificates: Value,
}

/// Gives each of the two nodes what it lacks. Does nothing on a chain without countersignatures.
pub(crate) fn exchange(
    reader: &ChainReader,
    other: &Connection,
    compares_all: bool,
) -> Result<(), PegError> {
    let Some(own) = reader.view().certified().cloned() else { return Ok(()) };
    let Some(rules) = own.rules() else { return Ok(()) };
    let after = |height| if compares_all { 0 } else { height };
    let known: Option<Known> = ask(other, GET, json!([U64::from(after(own.height()))]))?;
    let known = known.ok_or("that node runs without version 3 of peg.toml")?;
    own.add(&known.certificates)?;
    if own.height() > after(known.height) {
        ask::<()>(other, SEND, json!([rules.certificates(after(known.height))]))?;
    }
    Ok(())
}

/// Repeats the [`exchange`] until the task is cancelled.
pub(crate) async fn share(reader: &ChainReader, other: Connection) {
    let mut has_failed = false;
    for round in 0_u64.. {
        let (reader, other) = (reader.clone(), Connection::clone(&other));
        // Heights alone do not show that two sides disagree about a handover.
        let compares_all = has_failed || round.is_multiple_of(COMPARISON_ROUNDS);
        let result = spawn_blocking(move || exchange(&reader, &other, compares_all)).await;
        let error = result.unwrap_or_else(|error| Err(error.into())).err();
        if let Some(error) = error.as_ref().filter(|_| !has_failed) {
            tracing::warn!(%error, "cannot exchange certificates with another node");
        }
        has_failed = error.is_some();
        sleep(if has_failed { RETRY } else { INTERVAL }).await;
    }
}

/// Waits until the other node says that operators make the blocks of this chain final.
pub(crate) async fn until_countersigned(reader: &ChainReader, other: Connection) {
    loop {
        let (view, other) = (reader.view(), Connection::clone(&other));
        let check = move || is_countersigned(&other, view.hash(0)?.unwrap_or_default());
        if let Ok(Ok(true)) = spawn_blocking(check).await {
            return;
        }
        sleep(RETRY).await;
    }
}

/// An older description cannot verify a certificate. The genesis block at least rules out the URL of another peg.
fn is_countersigned(other: &impl JsonRpc, genesis: B256) -> Result<bool, PegError> {
    if ask::<Option<Known>>(other, GET, json!([U64::MAX]))?.is_none() {
        return Ok(false);
    }
    let block: Value = ask(other, "eth_getBlockByNumber", json!(["0x0", false]))?;
    Ok(block["hash"] == json!(genesis))
}

#[cfg(test)]
mod tests {
    use warpline_replay::{RpcAnswer, RpcRequest, TransportError};

    use super::*;

    struct Node(Value);

    impl JsonRpc for Node {
        fn send(&self, requests: &[RpcRequest]) -> Result<Vec<RpcAnswer>, TransportError> {
            let block = json!({ "hash": B256::ZERO });
            let answer = if requests[0].method == GET { &self.0 } else { &block };
            Ok(vec![Ok(serde_json::value::to_raw_value(answer).unwrap())])
        }
    }

    #[test]
    fn only_a_node_of_the_same_chain_announces_newer_rules() {
        let newer = Node(json!({ "height": 7, "certificates": [] }));
        assert!(is_countersigned(&newer, B256::ZERO).unwrap());
        assert!(!is_countersigned(&newer, B256::with_last_byte(1)).unwrap());
        assert!(!is_countersigned(&Node(Value::Null), B256::ZERO).unwrap());
    }
}
